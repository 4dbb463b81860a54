"""The table of methods for expert placement, in the order in which `auto` tries them.

Each `Method` names its entry point, and has predicates on the instance:

- `refuses` returns why the method does not support the instance, or `None` if it does.
- `fits` returns why `auto` selects the method, or `None` if a later method is better.
- `follows` says whether `auto` also runs the method after another one has left a gap.
- `is_quick` says whether it can keep a time limit without a worker process.
- `isolated` is a plain flag, for a method that always runs in the worker process.

`opening` names a function that reports an initial solution, in case the worker has no plan at the
time limit. `wins_on` names a shipped instance on which the method beats all others.

The predicates read `instance.view`, in which `slots` are those of one GPU in one layer, and `width`
those of a whole layer. The limits on sizes are tuning values.
"""

from collections.abc import Callable

from planner.models.expert_placement.input.fields import LOAD_OBJECTIVES
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.proofs import packings, partitions, replica_sets, step_packings
from planner.models.expert_placement.proofs.certificate import (
    PartitionCertificate,
    PeakCertificate,
    WindowCertificate,
)
from planner.models.expert_placement.proofs.shared_replicas import check_seconds
from planner.solvers.contract import Answer, Method

_HERE = "planner.solvers.expert_placement"
_INITIAL_SOLUTION = f"{_HERE}.search.initial_solution:report_initial_solution"
_EFFORT = "Multiplier for the search length; 1 by default."
_PARTITIONING_OBJECTIVES = ("affinity", "max_link", "fan_out")

# The largest instances that the exact methods accept.
_MAX_PACKING_WIDTH = 96
_MAX_PACKING_COUPLED_SLOTS = 1024
_MAX_PACKING_STEPS = 64
_MAX_EXFLOW_ROWS = 500_000

# The largest instances that count as quick.
_MAX_QUICK_SLOTS = 1000
_MAX_QUICK_RECORDS = 500_000
_MAX_QUICK_VITERBI_WORK = 2e7

Refusal = Callable[[ExpertPlacement], str | None]


def _supports(objectives: tuple[str, ...], extra_check: Refusal = lambda instance: None) -> Refusal:
    """Return a check that refuses other objectives, and then applies `extra_check`."""

    def refuses(instance: ExpertPlacement) -> str | None:
        if instance.objective not in objectives:
            return f"it supports {', '.join(objectives)}, not {instance.objective}"
        return extra_check(instance)

    return refuses


def _refuses_pins(instance: ExpertPlacement) -> str | None:
    return None if instance.view.allowed is None else "it does not support `pin`"


def _refuses_assignment(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if view.slots > 1 or view.fills_slots or not view.is_uniform or instance.limits.peak_to_average:
        return "it needs one slot per GPU, equal distances, no replicas and no load cap"
    return _refuses_pins(instance)


def _refuses_viterbi(instance: ExpertPlacement) -> str | None:
    if partitions.work(instance.view) > partitions.WORK:
        return "the layers have replicas or too many partitions; use `local_search`"
    return None


def _refuses_packing(instance: ExpertPlacement) -> str | None:
    view = instance.view
    # A limit on the total moves couples all layers into one program.
    coupled_slots = 0 if instance.limits.moves is None else view.layers * view.width
    if view.width > _MAX_PACKING_WIDTH or coupled_slots > _MAX_PACKING_COUPLED_SLOTS:
        return (
            "it handles up to 96 slots per layer, and 1024 in total if moves are limited; use "
            "`balance`"
        )
    if view.sums_steps and view.profile.step_count > _MAX_PACKING_STEPS:
        return "it handles up to 64 steps; use `balance`"
    if view.planning_rule and not replica_sets.can_enumerate(view):
        return f"`split: {instance.split}` leaves too many ways to place an expert; use `balance`"
    return None


def _fits_packing(instance: ExpertPlacement) -> str | None:
    if instance.view.sums_steps:
        is_small = _is_small_for_step_load(instance)
    else:
        is_small = _is_small_for_total_load(instance)
    return "a layer has few enough slots for an exact search" if is_small else None


def _is_small_for_total_load(instance: ExpertPlacement) -> bool:
    """Return whether `packing` is fast for an objective with one peak per layer."""
    view = instance.view
    if view.counts_moves or instance.split == "uneven":
        return view.width <= 16 and view.layers * view.width <= 48
    return view.width <= 16


def _is_small_for_step_load(instance: ExpertPlacement) -> bool:
    """Return whether `packing` is fast for an objective with one peak per layer and step.

    The limits are tight. A layer is spared the exact search if its heuristic plan meets the simple
    lower bound of `proofs/peaks/`, and with several steps that seldom happens.
    """
    view = instance.view
    peak_count = view.layers * view.profile.step_count
    if view.gpus <= 4 and view.width <= 10 and peak_count <= 12:
        return True

    # Branch and bound reaches further than the ILP, unless it must try many orders of the GPUs.
    if not step_packings.applies(view) or view.counts_moves:
        return False
    has_few_gpu_orders = view.gpus <= 4 or (view.splits_evenly and len(view.gpu_classes) == 1)
    return has_few_gpu_orders and view.width <= 12 and view.layers <= 4 and peak_count <= 48


def _may_close_gap(instance: ExpertPlacement) -> bool:
    """Return whether `packing` is likely to prove optimal, or improve, the plan of `balance`."""
    view = instance.view
    # With several steps, or with its option `steady`, which is on by default if it applies and
    # tokens are held out, `balance` gives up a little of the objective to suit future traffic.
    plans_for_future = view.sums_steps or (view.evaluation is not None and view.can_steady)
    # With groups on nodes, each node is packed on its own.
    independent_packings = view.nodes if view.groups else 1
    return view.width <= packings.MAX_SLOTS * independent_packings and not plans_for_future


def _refuses_exflow(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if view.fills_slots or view.width != view.experts:
        return "ExFlow supports neither replicas nor empty slots"

    # Each pair of experts with tokens between them has two rows per GPU.
    rows = 2 * view.gpus * int((view.profile.transitions > 0).sum())
    if rows > _MAX_EXFLOW_ROWS:
        return (
            f"its integer program would have {rows:,} rows, above the limit of 500,000; use "
            "`local_search`"
        )
    return _refuses_pins(instance)


def _refuses_eplb(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if not view.fills_slots and view.width > view.experts:
        return "EPLB leaves no slot empty; use `contiguous`"
    return _refuses_pins(instance)


def _refuses_current(instance: ExpertPlacement) -> str | None:
    view = instance.view
    if view.current is None or view.current.shape[2] != view.slots:
        return "it needs a `migration.placement` with the same slots as the plan; use `contiguous`"
    return None


def _is_small(instance: ExpertPlacement) -> bool:
    """Return whether the model and its recording are so small that any heuristic is quick."""
    view = instance.view
    has_few_slots = view.layers * view.width <= _MAX_QUICK_SLOTS
    return has_few_slots and view.profile.records.size <= _MAX_QUICK_RECORDS


METHODS = (
    Method(
        name="packing",
        proves="exact",
        summary="Min-max bin packing: one ILP for replica counts and GPUs, proved by enumeration.",
        entry=f"{_HERE}.search.load.packing:solve",
        isolated=True,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(LOAD_OBJECTIVES, _refuses_packing),
        fits=_fits_packing,
        follows=_may_close_gap,
        wins_on="eplb_readme",
    ),
    Method(
        name="balance",
        proves="bounded",
        summary="Local search: replica counts, their GPUs and the nodes of expert groups.",
        entry=f"{_HERE}.search.load.balance:solve",
        uses_seed=True,
        is_quick=_is_small,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(LOAD_OBJECTIVES),
        fits=lambda instance: "the objective is load balance, and an exact search would take long",
        wins_on="deepseek_like",
        options={
            "effort": _EFFORT,
            "steady": "For `load`: whether to lower `step_load` as well, raising `load` by up to "
            "0.5 %; on by default if tokens are held out.",
        },
    ),
    Method(
        name="quick",
        proves="bounded",
        summary="Greedy packing and local search: EPLB's steps, then a few rounds of moves.",
        entry=f"{_HERE}.search.load.balance:quick",
        duplicates_auto=True,
        opening=_INITIAL_SOLUTION,
        is_quick=lambda instance: (
            _is_small(instance) or not (instance.view.counts_moves or instance.view.sums_steps)
        ),
        refuses=_supports(LOAD_OBJECTIVES),
    ),
    Method(
        name="assignment",
        proves="exact",
        summary="Linear assignment: one per pair of layers; needs one expert per GPU.",
        entry=f"{_HERE}.search.traffic.exact:assignment",
        is_quick=_is_small,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(("affinity",), _refuses_assignment),
        fits=lambda instance: "with one expert per GPU the pairs of layers are independent",
        wins_on="one_expert_per_gpu",
    ),
    Method(
        name="viterbi",
        proves="exact",
        summary="Viterbi algorithm: all partitions of every layer; any distances and load cap.",
        entry=f"{_HERE}.search.traffic.exact:viterbi",
        opening=_INITIAL_SOLUTION,
        is_quick=lambda instance: partitions.work(instance.view) < _MAX_QUICK_VITERBI_WORK,
        refuses=_supports(_PARTITIONING_OBJECTIVES, _refuses_viterbi),
        fits=lambda instance: "a layer has few enough partitions to enumerate",
        wins_on="mixtral_like",
    ),
    Method(
        name="local_search",
        proves="bounded",
        summary="Annealing and iterated local search: sub-graph, spectral and semidefinite bounds.",
        entry=f"{_HERE}.search.traffic.search:solve",
        uses_seed=True,
        is_quick=_is_small,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(_PARTITIONING_OBJECTIVES),
        fits=lambda instance: "a layer has too many partitions to enumerate",
        wins_on="olmoe_like",
        options={
            "effort": _EFFORT,
            "shrinkage": "Whether to denoise the transition counts before searching; on by "
            "default if tokens are held out and a layer has at least 32 experts.",
            "sdp": "Whether to compute the semidefinite bound; by default as far as the time "
            "limit, or about 20 s, allows.",
        },
    ),
    Method(
        name="flow",
        proves="exact",
        summary="Min-cost flow: from experts to GPU slots, with a dual certificate.",
        entry=f"{_HERE}.search.traffic.min_cost_flow:solve",
        is_quick=_is_small,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(("distance",)),
        fits=lambda instance: "costs are linear in the placement",
        wins_on="near_attention",
    ),
    Method(
        name="eplb",
        proves="baseline",
        summary="DeepSeek's EPLB: a reimplementation; hierarchical with `limits.groups_on_nodes`.",
        entry=f"{_HERE}.baselines.placements:eplb",
        refuses=_refuses_eplb,
    ),
    Method(
        name="exflow",
        proves="baseline",
        summary="ExFlow: its ILP in PuLP, nodes first; stops after 60 s unless a time limit is "
        "set.",
        entry=f"{_HERE}.baselines.exflow:solve",
        isolated=True,
        refuses=_supports(("affinity",), _refuses_exflow),
    ),
    Method(
        name="contiguous",
        proves="baseline",
        summary="Experts in index order, the default of serving engines.",
        entry=f"{_HERE}.baselines.placements:contiguous_baseline",
        refuses=_refuses_pins,
    ),
    Method(
        name="in_force",
        proves="baseline",
        summary="The current placement, unchanged.",
        entry=f"{_HERE}.baselines.placements:current_baseline",
        refuses=_refuses_current,
    ),
    Method(
        name="random",
        proves="baseline",
        summary="Experts in random order; statistics over 20 samples.",
        entry=f"{_HERE}.baselines.placements:random_baseline",
        refuses=_refuses_pins,
        uses_seed=True,
    ),
)


def verification_seconds(instance: ExpertPlacement, answer: Answer) -> float:
    """Return about how many seconds it takes to evaluate a plan and check its certificate.

    The coefficients are rough estimates of the seconds per array element or operation.
    """
    view = instance.view
    proof = answer.certificate
    seconds = 6e-8 * view.profile.records.size + 5e-8 * view.layers * view.width * view.gpus

    if isinstance(proof, WindowCertificate):
        # A window of layers without dual `prices` is checked by its eigenvalues, in cubic time.
        eigenproblems = sum(window.prices is None for window in (*proof.gpus, *proof.nodes))
        seconds += (1.5e-9 * eigenproblems * view.width + 5e-8 * view.layers) * view.width**2
    if isinstance(proof, PeakCertificate) and proof.multipliers is not None:
        seconds += check_seconds(view)
    if isinstance(proof, PartitionCertificate):
        seconds += 3e-9 * partitions.work(view)
    return seconds
