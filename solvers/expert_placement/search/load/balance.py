"""Load balancing by greedy construction and local search: the methods `quick` and `balance`.

Both minimise the peak GPU load, summed over layers, in these stages:

- EPLB's greedy replication and packing, followed by a few swaps (`quick_placement`).
- In `balance`, other assignments of expert groups to nodes, and iterated local search.
- If loads vary between steps, descent on the expected per-step peak.
- Limits on moves from the current placement, and token shares (`finish_answer`).

A placement [L, G, c] holds the expert in each of c slots of G GPUs in L layers.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import refuse
from planner.models.base.readable import counted
from planner.models.expert_placement.costs.objectives import by_expert, peaks, split_peaks
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.peaks import (
    assignment_bounds,
    experts_of,
    group_assignments,
    layer_bounds,
    load_bound,
    peak_bounds,
)
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.common.answers import answer_of, bool_option, effort, method
from planner.solvers.expert_placement.common.greedy import eplb_placement, pick
from planner.solvers.expert_placement.common.pins import (
    pinned_group_mask,
    repair_layer_pins,
    repair_pins,
)
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.search.load.migration import plan_migration
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate
from planner.solvers.expert_placement.search.load.replica_layout import replications
from planner.solvers.expert_placement.search.load.step_search import (
    STEADY_SLACK,
    minimise_step_load,
    reduce_step_peaks,
)
from planner.solvers.expert_placement.search.load.swaps import (
    PackingBatch,
    anneal_replica_counts,
    descend,
    iterated_local_search,
)
from planner.solvers.rebalancing.policy import preserve_slots
from planner.solvers.rebalancing.search import QUICK, THOROUGH, Effort

ITERATIONS = 120
"""Iterations of the local search at `effort` 1."""
RULE_GAP = 1e-4
"""Gap at which a large layer stops under a replica rule (slow iterations), unless `effort` > 1."""
GROUP_ASSIGNMENTS = 8
"""Number of assignments of groups to nodes that are packed, in order of their lower bounds."""
CATCH_UP_ITERATIONS = 12
"""Iterations that `quick` spends on layers that are still worse than EPLB's."""
LARGE_LAYER_SLOTS = 32
"""Slots of a layer above which `RULE_GAP` applies."""


@method
def quick(view: View, run: Run) -> Answer:
    """Return EPLB's placement after a few swaps, or with several steps after a short descent."""
    placed = quick_placement(view, run)
    if view.sums_steps and not view.counts_moves:
        placed = minimise_step_load(view, [placed], run, depth=QUICK)
    return finish_answer(view, placed, peak_certificate(view, run)[0], run, QUICK)


@method
def solve(view: View, run: Run) -> Answer:
    """Return the placement of `quick`, improved by local search."""
    iterations, proof = int(ITERATIONS * effort(run)), peak_certificate(view, run)[0]
    wants_steady = _steady_option(view, run)
    search_run = run.part(0.3 if view.counts_moves else 0.85)
    initial = quick_placement(view, search_run)
    if view.price:  # The longer search may leave no time for the descent that saves moves.
        early = finish_answer(view, initial, proof, run, QUICK)
        run.report("search", answer=early, bound=proof.bound)
    if _short_descent_suffices(view, run):
        best = minimise_step_load(view, [initial], search_run, depth=QUICK)
    else:
        best = improve_placement(view, initial, iterations, search_run)
    placed = best
    if wants_steady and not search_run.stopping():
        placed = reduce_step_peaks(view, best, initial, search_run)
    if stopped := search_run.stopping():
        # An interrupted run keeps the plan with the lowest objective.
        placed = best
    answer = replace(finish_answer(view, placed, proof, run), stopped_by=stopped)
    if view.price:
        answer = run.better(answer, proof.bound)
    if changed := int((placed != best).any(axis=(1, 2)).sum()):
        note = (
            f"In {counted(changed, 'layer')} the peak was raised by up to "
            f"{100 * STEADY_SLACK:g} % to reduce load variation between steps; the option "
            "`steady=false` gives the smallest gap."
        )
        answer = replace(answer, notes=(*answer.notes, note))
    return answer


def _short_descent_suffices(view: View, run: Run) -> bool:
    """Return whether to skip the thorough descents, whose gain barely carries over to later steps.

    That holds for models too large for restarts, without groups, moves or a replica rule.
    """
    if not run.budget.is_default_effort or effort(run) > 1:
        return False
    if view.groups or view.counts_moves or view.planning_rule:
        return False
    return view.sums_steps and _restarts(view, ITERATIONS) == 0


def _restarts(view: View, iterations: int) -> int:
    """Return how often a descent restarts: small layers have poor local optima, and are cheap."""
    return min(iterations // 10, 20 * iterations // (view.layers * view.width))


def _steady_option(view: View, run: Run) -> bool:
    """Return the option `steady`, or its default; raises `InputError`."""
    wanted = bool_option(run, "steady")
    if view.fields.objective == "step_load":
        return False  # The objective itself asks for steady loads.
    if wanted and not view.can_steady:
        message = (
            "it needs `objective: load`, no `split: uneven`, no cost or limit on moves, and a "
            "trace or three steps"
        )
        raise refuse("option-value", message, "Leave it out.", "options.steady")
    return view.can_steady and view.evaluation is not None if wanted is None else wanted


def counting_certificate(view: View) -> PeakCertificate:
    """Return the certificate of the counting bound, which needs no enumeration."""
    return PeakCertificate(bound=load_bound(view, layer_bounds(view)))


def finish_answer(
    view: View, placed: IntArray, proof: PeakCertificate, run: Run, depth: Effort = THOROUGH
) -> Answer:
    """Apply the limits on moves to a placement that was planned without them; return the answer."""
    placed = relabelled(view, placed)
    if view.counts_moves:
        migrated = plan_migration(view, placed, run, depth=depth)
        if migrated is None:
            kept = "the groups on their nodes" if view.groups else "every expert"
            kept = kept if view.allowed is None else "`pin`"
            limit = "moves" if view.fields.limits.moves_per_gpu is None else "moves_per_gpu"
            note = f"No plan was found that keeps {kept} within `limits.{limit}`."
            return Answer(certificate=proof, notes=(note,))
        assert view.current is not None
        placed = preserve_slots(migrated, view.current)
    return with_shares(view, placed, proof, run)


def with_shares(view: View, placed: IntArray, proof: PeakCertificate, run: Run) -> Answer:
    """Return the answer for a placement, with the best shares where they may be uneven."""
    if view.fields.split != "uneven":
        return answer_of(view, placed, proof)
    from planner.solvers.expert_placement.common.shares import best_shares

    return answer_of(view, placed, proof, best_shares(view, placed, run))


class _Subproblems:
    """Independent packing problems: one per layer, or per layer and node under expert groups.

    `members` [layers, nodes, m] lists the experts of each problem. A *local* placement refers to
    experts by their position in that list.
    """

    def __init__(self, view: View, layers: IntArray, members: IntArray) -> None:
        self.view, self.layers, self.count = view, layers, members.shape[1]
        self.members = members.reshape(len(layers) * self.count, -1)
        weights = view.profile.weights[layers.repeat(self.count)[:, None], self.members]
        speed = np.tile(view.speed.reshape(self.count, -1), (len(layers), 1))
        self.batch = PackingBatch(weights, speed, view.slots, view.fields.limits.distinct_gpus)
        if view.allowed is not None:
            by_node = view.allowed[layers].reshape(len(self.members), -1, view.experts)
            allowed = np.take_along_axis(by_node, self.members[:, None], axis=2)
            self.batch = replace(self.batch, allowed=allowed)
        if rule := view.planning_rule:
            rule = rule.within_node() if view.groups else rule
            self.batch = replace(self.batch, rule=rule, ids=self.members)

    @classmethod
    def of(cls, view: View, layers: IntArray, placed: IntArray) -> tuple["_Subproblems", IntArray]:
        """Return the subproblems of some layers of a placement, and their local placements."""
        count = view.nodes if view.groups else 1
        parts = placed[layers].reshape(len(layers) * count, -1, view.slots)
        is_member = by_expert(parts, view.experts) > 0
        members = np.nonzero(is_member)[1].reshape(len(layers), count, -1)
        return cls(view, layers, members), pick(is_member.cumsum(axis=1) - 1, parts)

    def to_layers(self, local: IntArray) -> IntArray:
        """Return local placements as layers [layers, G, c] with the model's expert ids."""
        return pick(self.members, local).reshape(len(self.layers), self.view.gpus, -1)

    def keep_if_better(self, local: IntArray, placed: IntArray) -> None:
        """Write local placements into `placed`, in the layers whose peak they lower."""
        view, new = self.view, self.to_layers(local)
        weights = view.profile.weights[self.layers]
        is_better = split_peaks(view, weights, new) < split_peaks(
            view, weights, placed[self.layers]
        )
        placed[self.layers[is_better]] = new[is_better]

    def improve(self, local: IntArray, target: FloatArray, iterations: int, run: Run) -> IntArray:
        """Return improved local placements; a layer stops at its peak in `target` [L]."""
        batch = self.batch
        target = target[self.layers].repeat(self.count)
        if batch.slots == 2 and batch.gpus >= 8 and self.view.width > self.view.experts:
            above = np.flatnonzero(batch.peaks(local) > target)
            if len(above):
                local = local.copy()
                local[above] = anneal_replica_counts(
                    batch[above], local[above], iterations * min(batch.gpus, 100), run
                )
        return iterated_local_search(batch, local, target, iterations, run)


def quick_placement(view: View, run: Run) -> IntArray:
    """Return [L, G, c]: EPLB's placement, repaired to meet the constraints and improved by swaps.

    No swap raises a peak. Separating replicas that EPLB puts on one GPU can, so layers that end up
    worse than EPLB's are searched further.
    """
    weights, layers = view.profile.weights, np.arange(view.layers)
    eplb_placed = eplb_placement(view, weights)
    subproblems, local = _Subproblems.of(view, layers, repair_pins(view, eplb_placed))
    batch = subproblems.batch
    crowded = np.flatnonzero(
        by_expert(local, batch.weights.shape[1]).max(axis=1) > batch.max_replicas
    )
    if len(crowded):
        local[crowded] = batch[crowded].greedy()
    placed = subproblems.to_layers(descend(batch, batch.repair(local), rounds=3, steps=4))
    if np.ptp(view.speed) or view.allowed is not None:
        subproblems.keep_if_better(descend(batch, batch.greedy(), rounds=3, steps=4), placed)
    if batch.rule is not None:
        for owner in replications(batch.rule, batch.weights, batch.gpus * batch.slots):
            subproblems.keep_if_better(
                descend(batch, batch.pack(owner), rounds=3, steps=batch.gpus), placed
            )
    # An engine that runs EPLB itself can split evenly, so that is the peak to reach.
    target = peaks(weights, eplb_placed, view.speed) * (1 + 1e-12)
    behind = np.flatnonzero(split_peaks(view, weights, placed) > target)
    if len(behind):
        subproblems, local = _Subproblems.of(view, behind, placed)
        targets = target[behind].repeat(subproblems.count)
        local = iterated_local_search(subproblems.batch, local, targets, CATCH_UP_ITERATIONS, run)
        subproblems.keep_if_better(local, placed)
    return placed


def improve_placement(view: View, initial: IntArray, iterations: int, run: Run) -> IntArray:
    """Return `initial` [L, G, c], the result of `quick_placement`, improved by local search."""
    if not view.sums_steps:
        return _search_total_loads(view, initial, iterations, run)
    # The last digits of the totals' balance are lost in the variation between steps.
    start = _search_total_loads(view, initial, iterations // 5, run.part(0.3))
    if view.counts_moves and not view.groups:
        return start  # `finish_answer` descends from the current placement.
    return minimise_step_load(view, [initial, start], run, restarts=_restarts(view, iterations))


def _search_total_loads(view: View, initial: IntArray, iterations: int, run: Run) -> IntArray:
    """Minimise the peaks of the loads summed over steps, until they are within the gap."""
    gap = run.budget.gap
    if view.planning_rule and iterations <= ITERATIONS and view.width > LARGE_LAYER_SLOTS:
        gap = max(gap, RULE_GAP)
    placed, target = initial.copy(), peak_bounds(view) * (1 + gap)
    if view.groups:
        _reassign_groups(view, placed, target, iterations // 12, run)
    subproblems, local = _Subproblems.of(view, np.arange(view.layers), placed)
    subproblems.keep_if_better(subproblems.improve(local, target, iterations, run), placed)
    return placed


def _reassign_groups(
    view: View, placed: IntArray, target: FloatArray, iterations: int, run: Run
) -> None:
    """Improve `placed` in place by packing other assignments of the groups to the nodes."""
    weights, assignments = view.profile.weights, group_assignments(view)
    if assignments is None:
        # There are too many assignments to list, so pack the groups' total loads instead.
        totals = weights.reshape(view.layers, view.groups, -1).sum(axis=2)
        speed = np.tile(view.speed.reshape(view.nodes, -1).sum(axis=1), (view.layers, 1))
        groups = PackingBatch(totals, speed, view.groups // view.nodes, distinct=False)
        packed = iterated_local_search(groups, groups.greedy(), target, iterations, run)
        candidates = packed[:, None]
        bounds = target[:, None]
    else:
        bounds = assignment_bounds(view, assignments)
        order = np.argsort(bounds, axis=1, kind="stable")[:, :GROUP_ASSIGNMENTS]
        candidates, bounds = assignments[order], np.take_along_axis(bounds, order, axis=1)
    for rank in range(bounds.shape[1]):
        layers = np.flatnonzero(bounds[:, rank] * (1 + 1e-4) < split_peaks(view, weights, placed))
        if not len(layers) or run.stopping():
            return
        layers, members = _feasible_members(view, layers, candidates[layers, rank], placed)
        if not len(layers):
            continue
        subproblems = _Subproblems(view, layers, members)
        subproblems.keep_if_better(
            subproblems.improve(subproblems.batch.greedy(), target, iterations, run), placed
        )


def _feasible_members(
    view: View, layers: IntArray, assignments: IntArray, placed: IntArray
) -> tuple[IntArray, IntArray]:
    """Return the layers whose group assignment satisfies the pins, and each node's experts."""
    if view.allowed is None:
        return layers, experts_of(view, assignments)
    kept, members = [], []
    for layer, assignment in zip(layers.tolist(), assignments, strict=True):
        allowed = pinned_group_mask(view, layer, assignment)
        if repair_layer_pins(view, layer, placed[layer], allowed) is not None:
            is_member = allowed.reshape(view.nodes, -1, view.experts).any(axis=1)
            kept.append(layer)
            members.append(np.nonzero(is_member)[1].reshape(view.nodes, -1))
    return np.array(kept), np.array(members)
