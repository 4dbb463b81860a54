"""The methods of operator sharding, in the order in which `auto` considers them.

Variable elimination is exact if the graph is *narrow*, which means that its tables stay within
their size limits. A *wide* graph needs the MILP, or elimination with *relaxed* costs, which couple
only one or two consumers of a tensor at a time and give a lower bound. An instance with a
`pipeline` asks only for the number of pipeline stages of a graph neural network (GNN).

In a `Method`, `refuses` returns why it cannot run, and `fits` why `auto` should choose it; `None`
means no reason. `opening` supplies an initial solution, and `wins_on` names an example on which
the method is best. A method runs in a worker process if it is `isolated`, or if there is a time
limit and it is not quick.
"""

from planner.models.operator_sharding.certificate import Eliminated
from planner.models.operator_sharding.instance import OperatorSharding
from planner.solvers.contract import Answer, Method
from planner.solvers.engines.versions import LINEAR_BACKENDS, LINEAR_OPTIONS
from planner.solvers.operator_sharding import baselines, milp, pricing
from planner.solvers.operator_sharding.elimination import elimination_of

_PACKAGE = "planner.solvers.operator_sharding"
_STAGES = "`model.gnn.pipeline` asks for pipeline stages; use `layer_level`"
_WIDE = "the graph is too wide for exact elimination, unless you add pins or merge mesh dimensions"


def verification_seconds(instance: OperatorSharding, answer: Answer) -> float:
    """Return about how long the verification of an answer takes."""
    seconds = 2e-4 * len(instance.view.nodes)
    certificate = answer.certificate
    if isinstance(certificate, Eliminated):
        # Verification repeats the elimination at each leaf of the branch-and-bound tree. Relaxed
        # costs would first have to be built to estimate that time, so one second is assumed.
        is_exact = certificate.readers is None  # Otherwise, the consumers per relaxed cost.
        leaf_seconds = pricing.pass_seconds(elimination_of(instance)) if is_exact else 1.0
        # `cases` lists the n nodes of the binary tree, which has (n + 1) / 2 leaves.
        seconds += leaf_seconds * (len(certificate.cases) + 1) / 2
    return seconds


def _refuses_exact(instance: OperatorSharding, *, is_for_memory_limit: bool) -> str | None:
    """Return why `memory_price` (if `is_for_memory_limit`) or else `elimination` cannot run."""
    if instance.pipeline:
        return _STAGES
    if not elimination_of(instance).is_narrow:
        return _WIDE

    has_memory_limit = instance.limits.memory is not None
    if is_for_memory_limit and not has_memory_limit:
        return "there is no memory limit; use `elimination`"
    if has_memory_limit and not is_for_memory_limit:
        return "there is a memory limit; use `memory_price`"
    return None


def _refuses_relaxed(instance: OperatorSharding) -> str | None:
    if instance.pipeline:
        return _STAGES
    if elimination_of(instance).is_narrow:
        return "exact elimination is possible; use `elimination` or `memory_price`"
    if pricing.tightest_relaxation(instance) is None:  # Even the relaxed tables are too large.
        return "too many tensors are live at once; use `milp`, or pin some operators"
    return None


def _milp_fits(instance: OperatorSharding) -> str | None:
    """Choose the MILP if it is small, or if relaxed elimination cannot run either."""
    if milp.columns(instance.costs) <= milp.MAX_QUICK_COLUMNS or _refuses_relaxed(instance):
        return "the graph is too wide for variable elimination"
    return None


def _baseline(name: str, summary: str) -> Method:
    return Method(
        name=name,
        proves="baseline",
        summary=summary,
        entry=f"{_PACKAGE}.baselines:{name}",
        refuses=lambda instance: (
            _STAGES if instance.pipeline else baselines.cannot_run(name, instance)
        ),
    )


METHODS = (
    Method(
        name="elimination",
        proves="exact",
        summary="Variable elimination: exact; identical layers are computed once.",
        entry=f"{_PACKAGE}.pricing:solve",
        refuses=lambda instance: _refuses_exact(instance, is_for_memory_limit=False),
        fits=lambda instance: "exact, and no memory limit couples the operators",
        wins_on="llama3_8b",
    ),
    Method(
        name="memory_price",
        proves="bounded",
        summary="Variable elimination with Lagrangian relaxation: branch and bound for the memory "
        "limit.",
        entry=f"{_PACKAGE}.pricing:solve",
        refuses=lambda instance: _refuses_exact(instance, is_for_memory_limit=True),
        fits=lambda instance: "the memory limit can be handled by Lagrangian relaxation",
        wins_on="llama3_8b_tight",
    ),
    Method(
        name="milp",
        proves="exact",
        summary="Layout assignment: an ILP in PuLP, whose LP duals are the certificate.",
        entry=f"{_PACKAGE}.milp:solve",
        isolated=True,
        opening=f"{_PACKAGE}.baselines:opening",
        refuses=lambda instance: _STAGES if instance.pipeline else milp.refuses(instance),
        fits=_milp_fits,
        options=LINEAR_OPTIONS,
        backends=LINEAR_BACKENDS,
    ),
    Method(
        name="relaxed_elimination",
        proves="bounded",
        summary="Variable elimination: resharding costs are relaxed to pairs of consumers.",
        entry=f"{_PACKAGE}.pricing:solve",
        is_quick=lambda instance: False,
        opening=f"{_PACKAGE}.baselines:opening",
        refuses=_refuses_relaxed,
        fits=lambda instance: (
            "the graph is too wide for exact elimination and too large for the MILP"
        ),
        wins_on="unfused_attention",
    ),
    Method(
        name="layer_level",
        proves="exact",
        summary="Complete enumeration: every number of pipeline stages of a GNN, as in GNNPipe.",
        entry=f"{_PACKAGE}.layer_level:solve",
        refuses=lambda instance: None if instance.pipeline else "there is no `model.gnn.pipeline`",
        fits=lambda instance: "the instance asks for pipeline stages",
        wins_on="gnn_pipeline",
    ),
    _baseline(
        "data_parallel", "Data parallelism: the batch is sharded and parameters are replicated."
    ),
    _baseline("fully_sharded", "FSDP: the batch and the parameters are sharded over all devices."),
    _baseline(
        "megatron", "Tensor parallel on the last mesh dimension, data parallel on the others."
    ),
    _baseline("megatron_sequence", "As `megatron`, with sequence parallelism."),
    _baseline("per_dimension", "Solves each mesh dimension separately and combines the results."),
    _baseline(
        "propagate",
        "Greedy propagation: each operator takes its cheapest sharding given the earlier ones.",
    ),
)
