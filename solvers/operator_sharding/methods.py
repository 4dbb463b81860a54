"""The methods of operator sharding, in the order in which `auto` asks whether they fit."""

from planner.models.operator_sharding.certificate import Eliminated
from planner.models.operator_sharding.instance import OperatorSharding
from planner.solvers.contract import Answer, Method
from planner.solvers.operator_sharding import baselines, milp, pricing
from planner.solvers.operator_sharding.elimination import elimination_of

_ROOM = "planner.solvers.operator_sharding"
_STAGES = "`model.gnn.pipeline` asks for stages; take `layer_level`"
_WIDE = "the graph is too wide for exact tables, which pins and fewer mesh dimensions shrink"


def recheck_seconds(instance: OperatorSharding, answer: Answer) -> float:
    """Return about how long the re-check of an answer takes."""
    seconds = 2e-4 * len(instance.view.nodes)
    proof = answer.certificate
    if isinstance(proof, Eliminated):
        is_exact = proof.readers is None
        one = pricing.pass_seconds(elimination_of(instance)) if is_exact else 1.0
        seconds += one * (len(proof.cases) + 1) / 2
    return seconds


def _not_exact(instance: OperatorSharding, *, has_limit: bool) -> str | None:
    if instance.pipeline:
        return _STAGES
    if not elimination_of(instance).is_narrow:
        return _WIDE
    if instance.limits.memory is None:
        return "there is no memory limit; take `elimination`" if has_limit else None
    return None if has_limit else "there is a memory limit; take `memory_price`"


def _not_relaxed(instance: OperatorSharding) -> str | None:
    if instance.pipeline:
        return _STAGES
    if elimination_of(instance).is_narrow:
        return "exact tables fit; take `elimination` or `memory_price`"
    if pricing.tightest(instance) is None:
        return "too many tensors are alive at once; take `milp`, or pin some operators"
    return None


def _milp_fits(instance: OperatorSharding) -> str | None:
    if milp.columns(instance.costs) <= milp.QUICK_COLUMNS or _not_relaxed(instance):
        return "the graph is too wide to eliminate"
    return None


def _baseline(name: str, summary: str) -> Method:
    return Method(
        name=name,
        proves="baseline",
        summary=summary,
        entry=f"{_ROOM}.baselines:{name}",
        refuses=lambda x: _STAGES if x.pipeline else baselines.cannot_run(name, x),
    )


METHODS = (
    Method(
        name="elimination",
        proves="exact",
        summary="Minimises one operator out after the other; equal layers are worked out once.",
        entry=f"{_ROOM}.pricing:solve",
        refuses=lambda instance: _not_exact(instance, has_limit=False),
        fits=lambda instance: "exact, and no memory limit couples the operators",
        wins_on="llama3_8b",
    ),
    Method(
        name="memory_price",
        proves="bounded",
        summary="Eliminates with a price on memory, splices plans, and splits into cases.",
        entry=f"{_ROOM}.pricing:solve",
        refuses=lambda instance: _not_exact(instance, has_limit=True),
        fits=lambda instance: "a price turns the memory limit into a few eliminations",
        wins_on="llama3_8b_tight",
    ),
    Method(
        name="milp",
        proves="exact",
        summary="The integer programme in PuLP; the duals of its relaxation are the proof.",
        entry=f"{_ROOM}.milp:solve",
        isolated=True,
        opening=f"{_ROOM}.baselines:opening",
        refuses=lambda instance: _STAGES if instance.pipeline else milp.refuses(instance),
        fits=_milp_fits,
    ),
    Method(
        name="relaxed_elimination",
        proves="bounded",
        summary="Eliminates with the moves of much-read tensors priced for pairs of readers.",
        entry=f"{_ROOM}.pricing:solve",
        refuses=_not_relaxed,
        fits=lambda instance: "too wide for exact tables and too large for the MILP",
        wins_on="unfused_attention",
    ),
    Method(
        name="layer_level",
        proves="exact",
        summary="Tries every number of pipeline stages of a GNN, as in GNNPipe.",
        entry=f"{_ROOM}.layer_level:solve",
        refuses=lambda instance: None if instance.pipeline else "there is no `model.gnn.pipeline`",
        fits=lambda instance: "the instance asks for stages",
        wins_on="gnn_pipeline",
    ),
    _baseline("data_parallel", "Splits the batch everywhere; parameters are replicated."),
    _baseline("fully_sharded", "Splits the batch everywhere, and parameters too, as FSDP does."),
    _baseline("megatron", "Tensor parallel on the last mesh dimension, data parallel on others."),
    _baseline("megatron_sequence", "As `megatron`, with norms and sums split along the sequence."),
    _baseline("per_dimension", "Solves each mesh dimension alone and stitches the answers."),
    _baseline("propagate", "Gives each operator in turn what is cheapest after those before it."),
)
