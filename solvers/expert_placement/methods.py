"""The table of methods for expert placement, in the order in which `auto` tries them.

Each `Method` names its entry point, and has predicates on the instance:

- `refuses` returns why the method does not support the instance, or `None` if it does.
- `fits` returns why `auto` selects the method, or `None` if a later method is better.
- `follows` says whether `auto` also runs the method after another one has left a gap.
- `is_quick` says whether it can keep a time limit without a worker process.
- `isolated` is a plain flag, for a method that always runs in the worker process.

`opening` names a function that reports an initial solution, in case the worker has no plan at the
time limit. `wins_on` names a shipped instance on which the method beats all others.
`duplicates_auto` marks a method that answers the same question as `auto`, which never selects it.
"""

from collections.abc import Callable

from planner.models.expert_placement.evaluation.quantities import expert_rules, trial_breaks_rules
from planner.models.expert_placement.input.fields import LOAD_OBJECTIVES
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.proofs import partitions
from planner.models.expert_placement.proofs.certificate import (
    PartitionCertificate,
    PeakCertificate,
    WindowCertificate,
)
from planner.models.expert_placement.proofs.shared_replicas import check_seconds
from planner.solvers.contract import Answer, Method
from planner.solvers.engines.versions import LINEAR_BACKENDS, LINEAR_OPTIONS
from planner.solvers.expert_placement.common.applicability import (
    fits_packing,
    is_small_instance,
    may_close_gap,
    refuses_assignment,
    refuses_current,
    refuses_eplb,
    refuses_exflow,
    refuses_packing,
    refuses_pins,
    refuses_viterbi,
)

_HERE = "planner.solvers.expert_placement"
_INITIAL_SOLUTION = f"{_HERE}.search.initial_solution:report_initial_solution"
_EFFORT = "Multiplier for the search length; 1 by default."
_PARTITIONING_OBJECTIVES = ("affinity", "max_link", "fan_out")
_MAX_QUICK_VITERBI_WORK = 2e7
"""The most work for which `viterbi` counts as quick."""

Refusal = Callable[[ExpertPlacement], str | None]


def _supports(objectives: tuple[str, ...], extra_check: Refusal = lambda instance: None) -> Refusal:
    """Return a check that refuses other objectives, and then applies `extra_check`."""

    def refuses(instance: ExpertPlacement) -> str | None:
        if instance.objective not in objectives:
            return f"it supports {', '.join(objectives)}, not {instance.objective}"
        return extra_check(instance)

    return refuses


METHODS = (
    Method(
        name="packing",
        proves="exact",
        summary="Min-max bin packing: one ILP for replica counts and GPUs, proved by enumeration.",
        entry=f"{_HERE}.search.load.packing:solve",
        isolated=True,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(LOAD_OBJECTIVES, refuses_packing),
        fits=fits_packing,
        follows=may_close_gap,
        wins_on="eplb_readme",
    ),
    Method(
        name="balance",
        proves="bounded",
        summary="Local search: replica counts, their GPUs and the nodes of expert groups.",
        entry=f"{_HERE}.search.load.balance:solve",
        uses_seed=True,
        is_quick=is_small_instance,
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
        # A large instance is quick unless moves from the current placement have a price or a limit,
        # or the objective sums the peak loads of several recorded batches.
        is_quick=lambda instance: (
            is_small_instance(instance)
            or not (instance.view.counts_moves or instance.view.sums_steps)
        ),
        refuses=_supports(LOAD_OBJECTIVES),
    ),
    Method(
        name="assignment",
        proves="exact",
        summary="Linear assignment: one per pair of layers; needs one expert per GPU.",
        entry=f"{_HERE}.search.traffic.exact:assignment",
        is_quick=is_small_instance,
        opening=_INITIAL_SOLUTION,
        refuses=_supports(("affinity",), refuses_assignment),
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
        refuses=_supports(_PARTITIONING_OBJECTIVES, refuses_viterbi),
        fits=lambda instance: "a layer has few enough partitions to enumerate",
        wins_on="mixtral_like",
    ),
    Method(
        name="local_search",
        proves="bounded",
        summary="Annealing and iterated local search: sub-graph, spectral and semidefinite bounds.",
        entry=f"{_HERE}.search.traffic.search:solve",
        uses_seed=True,
        is_quick=is_small_instance,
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
        is_quick=is_small_instance,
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
        refuses=refuses_eplb,
    ),
    Method(
        name="exflow",
        proves="baseline",
        summary="ExFlow: its ILP in PuLP, nodes first; stops after 60 s unless a time limit is "
        "set.",
        entry=f"{_HERE}.baselines.exflow:solve",
        isolated=True,
        refuses=_supports(("affinity",), refuses_exflow),
        options=LINEAR_OPTIONS,
        backends=LINEAR_BACKENDS,
    ),
    Method(
        name="contiguous",
        proves="baseline",
        summary="Experts in index order, the default of serving engines.",
        entry=f"{_HERE}.baselines.placements:contiguous_baseline",
        refuses=refuses_pins,
    ),
    Method(
        name="in_force",
        proves="baseline",
        summary="The current placement, unchanged.",
        entry=f"{_HERE}.baselines.placements:current_baseline",
        refuses=refuses_current,
    ),
    Method(
        name="random",
        proves="baseline",
        summary="Experts in random order; statistics over 20 samples.",
        entry=f"{_HERE}.baselines.placements:random_baseline",
        refuses=refuses_pins,
        uses_seed=True,
    ),
)


_WITHIN_RULES = f"{_HERE}.search.load.within_rules"
FITTING = Method(
    name="balance",
    proves="bounded",
    summary="Local search: an LP repairs each layer, and a descent keeps the `constraints`.",
    entry=f"{_WITHIN_RULES}.fitting:fit",
    uses_seed=True,
    is_quick=is_small_instance,
)
"""The second part of `balance` under `constraints`, with which `auto` ends too."""
REFUTING = Method(
    name="balance",
    proves="bounded",
    summary="Linear program: the `constraints` on one layer.",
    entry=f"{_WITHIN_RULES}.refutation:refute",
)


def needs_fitting(instance: ExpertPlacement, plan: Placement) -> bool:
    """Return whether the plan's trial violates the `constraints`."""
    return trial_breaks_rules(instance.view, expert_rules(instance), plan)


def verification_seconds(instance: ExpertPlacement, answer: Answer) -> float:
    """Return about how many seconds it takes to evaluate a plan and check its certificate.

    The coefficients are rough estimates of the seconds per array element or operation.
    """
    view = instance.view
    proof = answer.certificate

    # Evaluation reads the recorded routing, and works on layers x slots per layer x GPUs.
    seconds = (
        6e-8 * view.profile.trace_or_steps.size
        + 5e-8 * view.layers * view.slots_per_layer * view.gpus
    )

    if isinstance(proof, WindowCertificate):
        # This bounds the traffic between GPUs, and between nodes, in *windows* of consecutive
        # layers. A window without dual `prices` is checked by its eigenvalues, in cubic time.
        eigenproblems = sum(window.prices is None for window in (*proof.gpus, *proof.nodes))
        seconds_per_entry = 1.5e-9 * eigenproblems * view.slots_per_layer + 5e-8 * view.layers
        seconds += seconds_per_entry * view.slots_per_layer**2
    if isinstance(proof, PeakCertificate) and proof.multipliers is not None:
        # This bounds peak loads. Only its Lagrange multipliers, for `step_load`, add to the time.
        seconds += check_seconds(view)
    if isinstance(proof, PartitionCertificate):
        # Checking this enumerates the partitions of each layer's experts among the GPUs.
        seconds += 3e-9 * partitions.work(view)
    return seconds
