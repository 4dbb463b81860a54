"""Load balancing by greedy construction and local search: the methods `quick` and `balance`.

A placement [L, G, c] holds the expert in each of c slots of G GPUs in L layers. An expert in
several slots has several replicas, which share its load. Both methods minimise the *peak*, the
highest load of a GPU divided by its speed, summed over the layers. If `view.sums_steps`, there is
one peak for each step of the recording. The stages are:

1. `quick_placement`: the greedy replication and packing of DeepSeek's EPLB, then a few swaps.
2. `improve_placement`, only in `balance`: other assignments of expert groups to nodes, and iterated
   local search.
3. If each step has its own peak, a descent on the expected peak of a step.
4. `finish_answer`: the price of and limits on *moves*, which are the replicas that GPUs have to
   fetch given the current placement, and the replicas' shares of the tokens.

The constants are tuning values.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import refuse
from planner.models.base.readable import counted
from planner.models.expert_placement.costs.loads import peaks, split_peaks
from planner.models.expert_placement.costs.replicas import by_expert
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.peaks.layers import (
    layer_bounds,
    load_bound,
    peak_bounds,
)
from planner.models.expert_placement.proofs.peaks.node_groups import (
    assignment_bounds,
    experts_of,
    group_assignments,
)
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, bool_option, effort, method
from planner.solvers.expert_placement.common.greedy import eplb_placement
from planner.solvers.expert_placement.common.pins import (
    pinned_group_mask,
    repair_layer_pins,
    repair_pins,
)
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.search.load.iterated_search import iterated_local_search
from planner.solvers.expert_placement.search.load.migration import plan_migration
from planner.solvers.expert_placement.search.load.packing_batch import PackingBatch
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate
from planner.solvers.expert_placement.search.load.replica_layout import replications
from planner.solvers.expert_placement.search.load.step_search import (
    STEADY_SLACK,
    minimise_step_load,
    reduce_step_peaks,
)
from planner.solvers.expert_placement.search.load.subproblems import Subproblems
from planner.solvers.expert_placement.search.load.swaps import descend
from planner.solvers.rebalancing.policy import preserve_slots
from planner.solvers.rebalancing.search import QUICK, THOROUGH, Effort

ITERATIONS = 120
"""Iterations of the local search at `effort` 1."""
ITERATIONS_PER_RESTART = 10
"""A descent on the peaks of the steps gets at most one restart for this many iterations."""
RESTART_WORK = 20
"""Limit on restarts times slots, per iteration. At `effort` 1, over 2,400 slots leave none."""
SEARCH_TIME_SHARE = 0.85
"""Share of a time limit for the search that precedes `finish_answer`."""
SEARCH_TIME_SHARE_WITH_MOVES = 0.3
"""The same if moves count, since `finish_answer` then has a search of its own."""
TOTAL_LOAD_TIME_SHARE = 0.3
"""Share of the search time for balancing the total loads, if each step has its own peak."""
TOTAL_LOAD_DIVISOR = 5
"""That balancing gets the iterations divided by this."""
RULE_GAP = 1e-4
"""Relative gap at which a large layer stops under a *replica rule*, where iterations are slow.

Such a rule is a serving engine's way to choose among replicas, and makes their shares unequal.
"""
LARGE_LAYER_SLOTS = 32
"""Slots of a layer above which `RULE_GAP` applies."""
GROUP_ASSIGNMENTS = 8
"""Number of assignments of groups to nodes that are packed, in order of their lower bounds."""
REGROUPING_DIVISOR = 12
"""Each of these packings gets the iterations divided by this."""
MIN_REGROUPING_GAIN = 1e-4
"""An assignment of groups is packed only if its bound promises this relative gain."""
CATCH_UP_ITERATIONS = 12
"""Iterations that `quick` spends on layers that are still worse than EPLB's."""


@method
def quick(view: View, run: Run) -> Answer:
    """Return EPLB's placement after a few swaps, or with several steps after a short descent."""
    placed = quick_placement(view, run)
    if view.sums_steps and not view.counts_moves:
        placed = minimise_step_load(view, [placed], run, depth=QUICK)

    proof, _ = peak_certificate(view, run)
    return finish_answer(view, placed, proof, run, QUICK)


@method
def solve(view: View, run: Run) -> Answer:
    """Return the placement of `quick`, improved by local search. This is the method `balance`."""
    iterations = int(ITERATIONS * effort(run))
    proof, _ = peak_certificate(view, run)
    wants_steady = _steady_option(view, run)
    search_run = run.part(SEARCH_TIME_SHARE_WITH_MOVES if view.counts_moves else SEARCH_TIME_SHARE)

    initial = quick_placement(view, search_run)
    if view.price:
        # Moves have a price, and the longer search may leave no time for the descent that saves
        # them. So finish the initial placement now, and report it to the run.
        early_answer = finish_answer(view, initial, proof, run, QUICK)
        run.report("search", answer=early_answer, bound=proof.bound)

    if _short_descent_suffices(view, run):
        best = minimise_step_load(view, [initial], search_run, depth=QUICK)
    else:
        best = improve_placement(view, initial, iterations, search_run)

    # The option `steady` trades a little of the objective for lower peaks in the single steps.
    steadied = best
    if wants_steady and not search_run.stopping():
        steadied = reduce_step_peaks(view, best, initial, search_run)

    # A run that is stopped early makes no such trade.
    stopped_by = search_run.stopping()
    placed = best if stopped_by else steadied

    answer = replace(finish_answer(view, placed, proof, run), stopped_by=stopped_by)
    if view.price:
        answer = run.better(answer, proof.bound)  # Takes the early answer if that is better.

    steadied_layers = int((placed != best).any(axis=(1, 2)).sum())
    if steadied_layers:
        answer = replace(answer, notes=(*answer.notes, _steady_note(steadied_layers)))
    return answer


def _steady_note(layers: int) -> str:
    return (
        f"In {counted(layers, 'layer')} the peak was raised by up to "
        f"{100 * STEADY_SLACK:g} % to reduce load variation between steps; the option "
        "`steady=false` gives the smallest gap."
    )


def _short_descent_suffices(view: View, run: Run) -> bool:
    """Return whether one short descent on the peaks of the steps replaces the full search.

    On a large model, the thorough descents gain little that carries over to future steps.
    """
    wants_more_effort = not run.budget.is_default_effort or effort(run) > 1
    if wants_more_effort:
        return False

    has_side_constraints = view.groups or view.counts_moves or view.planning_rule
    if has_side_constraints:
        return False

    is_large = _restarts(view, ITERATIONS) == 0
    return view.sums_steps and is_large


def _restarts(view: View, iterations: int) -> int:
    """Return how often a descent restarts: small layers have poor local optima, and are cheap."""
    slots = view.layers * view.width
    return min(iterations // ITERATIONS_PER_RESTART, RESTART_WORK * iterations // slots)


def _steady_option(view: View, run: Run) -> bool:
    """Return the option `steady`, or its default; raises `InputError`."""
    wanted = bool_option(run, "steady")
    if view.fields.objective == "step_load":
        return False  # The objective itself asks for steady loads.
    if wanted is None:
        has_held_out_tokens = view.evaluation is not None
        return view.can_steady and has_held_out_tokens

    if wanted and not view.can_steady:
        message = (
            "it needs `objective: load`, no `split: uneven`, no cost or limit on moves, and a "
            "trace or three steps"
        )
        raise refuse("option-value", message, "Leave it out.", "options.steady")
    return wanted


def counting_certificate(view: View) -> PeakCertificate:
    """Return the certificate of the counting bound, which needs no enumeration."""
    return PeakCertificate(bound=load_bound(view, layer_bounds(view)))


def finish_answer(
    view: View, placed: IntArray, proof: PeakCertificate, run: Run, depth: Effort = THOROUGH
) -> Answer:
    """Return the answer for a placement that was planned without regard to moves.

    If moves have a price or a limit, a descent of the given `depth` from the current placement
    competes with it. The answer has no plan if neither of them meets the limits.
    """
    # Renumber interchangeable GPUs so that the placement needs as few moves as possible.
    placed = relabelled(view, placed)
    if view.counts_moves:
        migrated = plan_migration(view, placed, run, depth=depth)
        if migrated is None:
            return Answer(certificate=proof, notes=(_too_few_moves_note(view),))
        assert view.current is not None
        # An expert that stays on its GPU also keeps its slot there.
        placed = preserve_slots(migrated, view.current)
    return with_shares(view, placed, proof, run)


def _too_few_moves_note(view: View) -> str:
    """Return the note that names the requirement which could not be met within the move limit."""
    if view.allowed is not None:
        requirement = "`pin`"
    elif view.groups:
        requirement = "the groups on their nodes"
    else:
        requirement = "every expert"
    limit = "moves" if view.fields.limits.moves_per_gpu is None else "moves_per_gpu"
    return f"No plan was found that keeps {requirement} within `limits.{limit}`."


def with_shares(view: View, placed: IntArray, proof: PeakCertificate, run: Run) -> Answer:
    """Return the answer for a placement, with the best shares where they may be uneven."""
    if view.fields.split != "uneven":
        return answer_of(view, placed, proof)

    from planner.solvers.expert_placement.common.shares import best_shares

    return answer_of(view, placed, proof, best_shares(view, placed, run))


def quick_placement(view: View, run: Run) -> IntArray:
    """Return [L, G, c]: EPLB's placement, repaired for the constraints and improved by swaps."""
    eplb_placed = eplb_placement(view, view.profile.weights)

    # The work is divided into independent packing problems: one for each layer or, if groups of
    # experts must stay on nodes, for each node of each layer. In their placement `local`, each
    # problem numbers its own experts from 0.
    all_layers = np.arange(view.layers)
    subproblems, local = Subproblems.of(view, all_layers, repair_pins(view, eplb_placed))
    batch = subproblems.batch

    _repack_over_replicated(batch, local)
    placed = subproblems.to_layers(_few_swaps(batch, batch.repair(local)))
    _try_other_starts(view, subproblems, placed)
    _catch_up_with_eplb(view, placed, eplb_placed, run)
    return placed


def _few_swaps(batch: PackingBatch, local: IntArray, steps: int = 4) -> IntArray:
    """Return a placement of the batch after a short descent by swaps."""
    return descend(batch, local, rounds=3, steps=steps)


def _repack_over_replicated(batch: PackingBatch, local: IntArray) -> None:
    """Repack the problems in which an expert has too many replicas, which no swap can repair."""
    expert_count = batch.weights.shape[1]
    most_replicas = by_expert(local, expert_count).max(axis=1)
    over_replicated = np.flatnonzero(most_replicas > batch.max_replicas)
    if len(over_replicated):
        local[over_replicated] = batch[over_replicated].greedy()


def _try_other_starts(view: View, subproblems: Subproblems, placed: IntArray) -> None:
    """Improve `placed` in place from starts that allow for what EPLB ignores."""
    batch = subproblems.batch
    has_unequal_speeds = np.ptp(view.speed) > 0
    has_pins = view.allowed is not None  # Pins restrict experts to some GPUs.
    if has_unequal_speeds or has_pins:
        subproblems.keep_if_better(_few_swaps(batch, batch.greedy()), placed)

    # Under a replica rule, try the numbers of replicas that suit the rule.
    if batch.rule is not None:
        for replica_experts in replications(batch.rule, batch.weights, batch.gpus * batch.slots):
            local = _few_swaps(batch, batch.pack(replica_experts), steps=batch.gpus)
            subproblems.keep_if_better(local, placed)


def _catch_up_with_eplb(view: View, placed: IntArray, eplb_placed: IntArray, run: Run) -> None:
    """Improve in place the layers that the repairs have left worse than EPLB's."""
    # EPLB is judged with equal shares, which an engine can use if it runs EPLB itself. `placed` is
    # judged with the shares of the engine's replica rule.
    weights = view.profile.weights
    eplb_peaks = peaks(weights, eplb_placed, view.speed) * (1 + 1e-12)  # Allows for rounding.
    worse_layers = np.flatnonzero(split_peaks(view, weights, placed) > eplb_peaks)
    if not len(worse_layers):
        return

    subproblems, local = Subproblems.of(view, worse_layers, placed)
    target = eplb_peaks[worse_layers].repeat(subproblems.per_layer)
    local = iterated_local_search(subproblems.batch, local, target, CATCH_UP_ITERATIONS, run)
    subproblems.keep_if_better(local, placed)


def improve_placement(view: View, initial: IntArray, iterations: int, run: Run) -> IntArray:
    """Return `initial` [L, G, c], the result of `quick_placement`, improved by local search."""
    if not view.sums_steps:
        return _search_total_loads(view, initial, iterations, run)

    # A short search suffices: the variation between steps hides a slight imbalance of the totals.
    start = _search_total_loads(
        view, initial, iterations // TOTAL_LOAD_DIVISOR, run.part(TOTAL_LOAD_TIME_SHARE)
    )

    # If moves count, `finish_answer` descends on the steps, but it leaves groups on their nodes.
    later_descent_suffices = view.counts_moves and not view.groups
    if later_descent_suffices:
        return start
    return minimise_step_load(view, [initial, start], run, restarts=_restarts(view, iterations))


def _search_total_loads(view: View, initial: IntArray, iterations: int, run: Run) -> IntArray:
    """Return `initial` with lower peaks for the loads summed over all steps.

    A layer stops once it is within the run's relative gap of its lower bound.
    """
    gap = run.budget.gap
    has_usual_effort = iterations <= ITERATIONS
    if view.planning_rule and has_usual_effort and view.width > LARGE_LAYER_SLOTS:
        gap = max(gap, RULE_GAP)
    target = peak_bounds(view) * (1 + gap)

    placed = initial.copy()
    if view.groups:
        _reassign_groups(view, placed, target, iterations // REGROUPING_DIVISOR, run)

    subproblems, local = Subproblems.of(view, np.arange(view.layers), placed)
    subproblems.keep_if_better(subproblems.improve(local, target, iterations, run), placed)
    return placed


def _reassign_groups(
    view: View, placed: IntArray, target: FloatArray, iterations: int, run: Run
) -> None:
    """Improve `placed` in place by packing other assignments of the groups to the nodes.

    Each packing is searched for `iterations`, or until it reaches the `target` [L] of its layer.
    """
    assignments, bounds = _promising_assignments(view, target, iterations, run)
    # Try each layer's most promising assignment, then its second, and so on.
    for rank in range(bounds.shape[1]):
        current_peaks = split_peaks(view, view.profile.weights, placed)
        layers = np.flatnonzero(bounds[:, rank] * (1 + MIN_REGROUPING_GAIN) < current_peaks)
        if not len(layers) or run.stopping():
            return

        layers, node_experts = _feasible_node_experts(
            view, layers, assignments[layers, rank], placed
        )
        if len(layers):
            subproblems = Subproblems(view, layers, node_experts)
            local = subproblems.improve(subproblems.batch.greedy(), target, iterations, run)
            subproblems.keep_if_better(local, placed)


def _promising_assignments(
    view: View, target: FloatArray, iterations: int, run: Run
) -> tuple[IntArray, FloatArray]:
    """Return k assignments [L, k, nodes, groups per node] and their lower bounds [L, k].

    In each layer the assignment with the lowest bound comes first.
    """
    assignments = group_assignments(view)
    if assignments is not None:
        bounds = assignment_bounds(view, assignments)
        order = np.argsort(bounds, axis=1, kind="stable")[:, :GROUP_ASSIGNMENTS]
        return assignments[order], np.take_along_axis(bounds, order, axis=1)

    # There are too many assignments to list. Find one, and let the target stand in for its bound.
    packed = _pack_groups_on_nodes(view, target, iterations, run)
    return packed[:, None], target[:, None]


def _pack_groups_on_nodes(view: View, target: FloatArray, iterations: int, run: Run) -> IntArray:
    """Return [L, nodes, groups per node], by packing groups onto nodes like experts onto GPUs."""
    group_loads = view.profile.weights.reshape(view.layers, view.groups, -1).sum(axis=2)
    node_speed = np.tile(view.speed.reshape(view.nodes, -1).sum(axis=1), (view.layers, 1))
    batch = PackingBatch(group_loads, node_speed, view.groups // view.nodes, distinct=False)
    return iterated_local_search(batch, batch.greedy(), target, iterations, run)


def _feasible_node_experts(
    view: View, layers: IntArray, assignments: IntArray, placed: IntArray
) -> tuple[IntArray, IntArray]:
    """Return the `layers` whose assignment of groups can satisfy the pins, and their experts.

    `assignments` is [layers, nodes, groups per node], and the experts are [layers, nodes, m].
    """
    if view.allowed is None:
        return layers, experts_of(view, assignments)

    feasible_layers = []
    node_experts = []
    for layer, assignment in zip(layers.tolist(), assignments, strict=True):
        allowed = pinned_group_mask(view, layer, assignment)  # By [GPU, expert].
        has_valid_placement = repair_layer_pins(view, layer, placed[layer], allowed) is not None
        if not has_valid_placement:
            continue

        is_on_node = allowed.reshape(view.nodes, -1, view.experts).any(axis=1)
        _, experts = np.nonzero(is_on_node)
        feasible_layers.append(layer)
        node_experts.append(experts.reshape(view.nodes, -1))
    return np.array(feasible_layers), np.array(node_experts)
