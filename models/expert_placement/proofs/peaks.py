"""Combinatorial lower bounds on the peak GPU load, as for makespan on parallel machines.

There are L layers of E experts, and G GPUs with c slots per layer. Of a layer's G c slots
(`view.width`), G c - E are *spare* and can hold extra replicas of experts. An expert's *weight* is
its load, which its replicas divide. A layer's *peak* is the maximum over the GPUs of load / speed.

Each of these functions builds on the one before:

1. `counting_bound` bounds a peak by the mean load, and by the GPU of the heaviest replica.
2. `peak_bounds` strengthens that if experts are restricted to some nodes or GPUs.
3. `layer_bounds` applies it to each recorded batch, if the objective sums their peaks.
4. `load_bound` adds up the layers, and accounts for the cost of changing the current placement.
"""

import math
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.expert_placement.costs.objectives import slot_loads
from planner.models.expert_placement.proofs.partitions import labelled_partitions, partition_count
from planner.models.expert_placement.proofs.pinned import feasible_assignments, pinned_peak_bounds
from planner.models.expert_placement.view import View

MAX_ASSIGNMENTS = 3_000
"""Maximum assignments of groups to nodes that are bounded individually. A tuning value."""
STEP_WORK = 10_000_000
"""Budget for the bounds of single steps, in array elements: about 0.1 s."""
CALL_WORK = 10_000
"""The overhead of one pass of numpy calls, in the unit of `STEP_WORK`."""
EXACT_INTEGER_SUM = 2**40
"""Sums of integers below this are far below 2**53, and so have no rounding error."""


def share_divisors(view: View, limit: int) -> tuple[FloatArray, FloatArray]:
    """Return two tables [limit] of divisors, which bound the loads of an expert's replicas.

    If an expert of weight w has at most r replicas, its heaviest replica carries at least
    w / heavy_divisor[r - 1], and every replica at least w / light_divisor[r - 1].
    """
    counts = np.arange(1.0, limit + 1)
    engine_rule = view.planning_rule  # How the serving engine divides an expert's tokens.
    if view.splits_evenly:
        return counts, counts

    # A replica may get no tokens, unless an engine's rule guarantees it a share. Those guarantees
    # assume that the replicas are on different GPUs.
    if engine_rule is None or not view.fields.limits.distinct_gpus:
        return counts, np.full(limit, np.inf)

    # Row r - 1 bounds the largest and the smallest share of r replicas from below.
    shares_of_exactly = [engine_rule.share_bounds(count) for count in range(1, limit + 1)]
    shares_of_at_most = np.minimum.accumulate(shares_of_exactly)
    with np.errstate(divide="ignore"):
        heavy_divisor, light_divisor = 1 / shares_of_at_most.T
    return heavy_divisor, light_divisor


def counting_bound(view: View, weights: FloatArray, speed: FloatArray) -> FloatArray:
    """Return a lower bound [n] on the peak for each row of expert `weights` [n, E].

    The experts and their replicas fill all slots of the GPUs with these speeds.
    """
    spare_slots = len(speed) * view.slots - weights.shape[1]
    if not spare_slots:
        return _unreplicated_bound(weights, speed, view.slots)

    gpu_load = _load_with_heaviest_replica(view, weights, len(speed), spare_slots)
    mean_load = weights.sum(axis=1) / speed.sum()
    return np.asarray(np.maximum(mean_load, gpu_load / speed.max()))


def _load_with_heaviest_replica(
    view: View, weights: FloatArray, gpus: int, spare_slots: int
) -> FloatArray:
    """Return a load [n] that some GPU reaches, however the spare slots are used.

    Greedy replication gives one spare slot per round to the expert with the heaviest replicas.
    Compare any placement with it:

    1. The placement follows the first j rounds, in that it has all the replicas that they add. Take
       the largest such j.
    2. It does not follow the next round, if there is one. So the expert with the heaviest replicas
       gets no further slot, and some GPU holds a replica that heavy.
    3. That GPU holds c - 1 other replicas. At best, their experts get all the slots that are left.
    4. As j is unknown, the bound is the minimum over all j.

    For example, take the weights 9, 7 and 2, and two GPUs with two slots. With j = 0, a GPU has at
    least 9 + 2 / 2. With j = 1, the 9 is halved, and a GPU has at least 7 + 2. The bound is 9.
    """
    other_slots = view.slots - 1
    distinct_gpus = view.fields.limits.distinct_gpus  # Whether a GPU holds an expert at most once.
    max_replicas = gpus if distinct_gpus else spare_slots + 1
    heavy_divisor, light_divisor = share_divisors(view, max_replicas)

    row_index = np.arange(len(weights))
    replicas = np.ones(weights.shape, dtype=np.int64)  # Of each expert, after j rounds.
    bound = np.full(len(weights), np.inf)
    for j in range(spare_slots + 1):
        # Step 2: the heaviest replica.
        replica_loads = weights / heavy_divisor[replicas - 1]
        gpu_load = replica_loads.max(axis=1)

        # Step 3: the lightest replicas that could fill the other slots.
        if other_slots > 0:
            slots_left = spare_slots - j
            reachable_replicas = np.minimum(replicas + slots_left, max_replicas)
            lightest = np.sort(weights / light_divisor[reachable_replicas - 1], axis=1)
            if distinct_gpus:
                gpu_load += lightest[:, :other_slots].sum(axis=1)
            else:
                gpu_load += other_slots * lightest[:, 0]
        bound = np.minimum(bound, gpu_load)

        # The next greedy round.
        hottest = replica_loads.argmax(axis=1)
        replicas[row_index, hottest] = np.minimum(replicas[row_index, hottest] + 1, max_replicas)
    return bound


def _unreplicated_bound(weights: FloatArray, speed: FloatArray, slots: int) -> FloatArray:
    """Return the counting bound [n] when every expert has exactly one slot."""
    ascending = np.sort(weights, axis=1)
    fastest_first = np.sort(speed)[::-1]
    if slots == 1:
        # With one expert per GPU, it is optimal to give heavier experts to faster GPUs.
        return np.asarray((ascending[:, ::-1] / fastest_first).max(axis=1))

    bound = np.maximum(
        _mean_load_of_heavy_gpus(ascending, fastest_first, slots),
        _load_with_heavy_pair(ascending, len(speed), slots) / fastest_first[0],
    )

    # An integer peak allows rounding up. The factor keeps rounding error from adding a token.
    if (speed == 1).all() and (weights == np.rint(weights)).all():
        bound = np.ceil(bound * (1 - 1e-12))
    return np.asarray(bound)


def _mean_load_of_heavy_gpus(
    ascending: FloatArray, fastest_first: FloatArray, slots: int
) -> FloatArray:
    """Return a bound [n] on the peak, from the GPUs that hold the heaviest experts.

    For each k from 1 to G, some k GPUs hold the k heaviest experts and k (c - 1) others. Their mean
    load is lowest if they are the fastest GPUs, and the others are the lightest experts.
    """
    k = np.arange(1, len(fastest_first) + 1)
    descending = ascending[:, ::-1]
    heavy_total = descending.cumsum(axis=1)[:, k - 1]
    light_total = ascending.cumsum(axis=1)[:, k * (slots - 1) - 1]
    return np.asarray(((heavy_total + light_total) / fastest_first.cumsum()).max(axis=1))


def _load_with_heavy_pair(ascending: FloatArray, gpus: int, slots: int) -> FloatArray:
    """Return a load [n] that some GPU reaches, because a heavy expert gets a heavy partner.

    For each k from 1 to G, let `heavy` be the k-th largest weight, and `partner` the k (c - 1)-th
    smallest, which is at most `heavy`.

    1. If two of the k heaviest experts share a GPU, these two weigh at least `heavy` + `partner`.
    2. Otherwise their k GPUs hold k (c - 1) other experts, of which one weighs at least `partner`.
       Again, two experts on one GPU weigh at least `heavy` + `partner`.
    3. The remaining c - 2 slots of that GPU hold at least the c - 2 smallest weights.

    For the weights 1, 5, 5 and 5 on two GPUs with two slots, k = 2 gives the load 5 + 5.
    """
    k = np.arange(1, gpus + 1)
    descending = ascending[:, ::-1]
    heavy = descending[:, k - 1]
    partner = ascending[:, k * (slots - 1) - 1]
    gpu_load = (heavy + partner).max(axis=1)

    remaining_slots = slots - 2
    if remaining_slots > 0:
        gpu_load = gpu_load + ascending.cumsum(axis=1)[:, remaining_slots - 1]
    return np.asarray(gpu_load)


def group_assignments(view: View, *, in_every_order: bool = False) -> IntArray | None:
    """Return all A assignments [A, nodes, groups per node] of groups to nodes; `None` if too many.

    A *group* is a range of consecutive experts that must stay on one node. If all nodes are equally
    fast, assignments that only permute the nodes count as one, unless `in_every_order` is set.
    """
    groups_per_node = view.groups // view.nodes
    node_speeds = view.speed.reshape(view.nodes, -1)
    ignores_order = bool((node_speeds == node_speeds[0]).all()) and not in_every_order
    if ignores_order and groups_per_node == 1:
        return np.arange(view.groups).reshape(1, -1, 1)
    if partition_count(view.nodes, groups_per_node) > MAX_ASSIGNMENTS:
        return None

    assignments = labelled_partitions(view.nodes, groups_per_node)
    if not ignores_order:
        return assignments

    # Of all orders of the nodes, keep the one in which their first groups ascend.
    first_groups = assignments[:, :, 0]
    return assignments[(np.diff(first_groups) > 0).all(axis=1)]


def experts_of(view: View, groups: IntArray) -> IntArray:
    """Return the experts [..., m x size of a group] of some groups [..., m]."""
    members = np.arange(view.experts).reshape(view.groups, -1)
    return members[groups].reshape(*groups.shape[:-1], -1)


def assignment_bounds(view: View, assignments: IntArray) -> FloatArray:
    """Return [L, A]: the counting bound of the worst node in each of the `group_assignments`.

    The bound is infinite if the assignment violates the *pins*, which restrict experts to the GPUs
    in `view.allowed`.
    """
    # A node's bound depends only on its set of groups and on its type, the speeds of its GPUs.
    node_speeds = view.speed.reshape(view.nodes, -1)
    node_types, type_of_node = np.unique(node_speeds, axis=0, return_inverse=True)
    node_groups = assignments.reshape(-1, assignments.shape[2])
    group_sets, set_of_node = np.unique(node_groups, axis=0, return_inverse=True)

    # Compute each distinct bound once, as a table [L, group sets, node types].
    set_weights = view.profile.weights[:, experts_of(view, group_sets)]
    weights = set_weights.reshape(view.layers * len(group_sets), -1)
    bounds = np.stack([counting_bound(view, weights, speed) for speed in node_types], axis=1)
    table = bounds.reshape(view.layers, len(group_sets), len(node_types))

    set_by_assignment = set_of_node.reshape(assignments.shape[:2])  # [A, nodes]
    node_bounds = table[:, set_by_assignment, type_of_node.ravel()]  # [L, A, nodes]
    worst_node_bounds = node_bounds.max(axis=2)
    if view.allowed is not None:
        worst_node_bounds[~feasible_assignments(view, assignments)] = np.inf
    return np.asarray(worst_node_bounds)


def slot_weights(view: View) -> FloatArray:
    """Return each layer's expert weights, padded with a zero for each slot that stays empty."""
    empty_slots = 0 if view.fills_slots else view.width - view.experts
    return np.pad(view.profile.weights, ((0, 0), (0, empty_slots)))


def peak_bounds(view: View) -> FloatArray:
    """Return a lower bound [L] on each layer's peak of the total load, up to rounding."""
    bound = _unpinned_bounds(view)
    return bound if view.allowed is None else np.maximum(bound, pinned_peak_bounds(view))


def _unpinned_bounds(view: View) -> FloatArray:
    """Return the counting bound [L], strengthened if groups stay on nodes."""
    if not view.groups:
        return counting_bound(view, slot_weights(view), view.speed)

    assignments = group_assignments(view)
    if assignments is not None:
        return np.asarray(assignment_bounds(view, assignments).min(axis=1))

    # With too many assignments to list, treat each group as one expert and each node as one GPU.
    gpu_bound = counting_bound(view, slot_weights(view), view.speed)
    group_weights = view.profile.weights.reshape(view.layers, view.groups, -1).sum(axis=2)
    node_speeds = view.speed.reshape(view.nodes, -1).sum(axis=1)
    node_bound = _unreplicated_bound(group_weights, node_speeds, view.groups // view.nodes)
    return np.maximum(gpu_bound, node_bound)


def step_weights(view: View, limit: int) -> FloatArray:
    """Return the weights [T, L, E] of T <= `limit` steps, adding up consecutive steps if needed.

    A *step* is a recorded batch or time window. Unless the objective sums the peaks of several
    steps, there is one step with the total weights.
    """
    if not view.sums_steps:
        return view.profile.weights[None]

    step_count = view.profile.step_count
    starts = np.linspace(0, step_count, min(limit, step_count), endpoint=False, dtype=np.int64)
    merged = [np.add.reduceat(view.profile.by_step(layer), starts) for layer in range(view.layers)]
    return np.stack(merged, axis=1)


def layer_bounds(view: View) -> FloatArray:
    """Return [L]: the better of `peak_bounds` for the total load and its sum over the steps.

    Steps are merged to stay within `STEP_WORK`. That is valid because the peak of merged steps is
    at most the sum of their peaks.
    """
    affordable_steps = STEP_WORK // _work_per_step(view)
    if not view.sums_steps or affordable_steps < 2:
        return peak_bounds(view)

    step_sum = np.zeros(view.layers)
    for step in step_weights(view, affordable_steps):
        routing = replace(view.profile, trace=None, steps=step[None])
        step_sum += peak_bounds(replace(view, profile=routing))
    return np.maximum(peak_bounds(view), step_sum)


def _work_per_step(view: View) -> int:
    """Estimate the work of one call of `peak_bounds`, in the unit of `STEP_WORK`."""
    # If groups stay on nodes, the counting bound runs for each set of groups that a node can hold.
    # Otherwise `view.groups` is 0, and the whole layer is the only set.
    nodes = view.nodes if view.groups else 1
    group_sets = min(math.comb(view.groups, view.groups // nodes), MAX_ASSIGNMENTS)

    # The counting bound passes over the weights once per spare slot, and a few more times.
    passes = max(view.width - view.experts, 0) // nodes + 3
    elements = passes * view.layers * group_sets * view.experts // nodes

    # The pins add a bound for each set of GPUs that they name, in every layer.
    calls = passes + group_sets + view.layers * min(len(view.fields.pin), view.gpus)
    return elements + CALL_WORK * calls


def needed_moves(view: View) -> tuple[IntArray, IntArray]:
    """Return lower bounds [L] on the moves of any placement: in total, and to a single GPU.

    A *move* copies an expert to a GPU that does not hold it in the current placement. Moves are
    forced by experts that no GPU holds, and by slots that a GPU cannot fill.
    """
    # [L, G, E]: the experts that a GPU holds now, and that the pins allow it to keep.
    can_keep = view.held if view.allowed is None else view.held & view.allowed
    lost_experts = (~can_keep.any(axis=1)).sum(axis=1)

    # If a GPU may repeat an expert, a single one can fill all its slots.
    min_experts_per_gpu = view.slots if view.fields.limits.distinct_gpus else 1
    shortfall = np.maximum(min_experts_per_gpu - can_keep.sum(axis=2), 0)  # [L, G]

    total = np.maximum(lost_experts, shortfall.sum(axis=1))
    return total, np.maximum(shortfall.max(axis=1), _divide_rounding_up(total, view.gpus))


def _divide_rounding_up(dividend: IntArray, divisor: IntArray | int) -> IntArray:
    return -(-dividend // divisor)


def load_bound(view: View, bounds: FloatArray) -> float:
    """Return the bound on the objective from the layers' bounds [L], rounded down."""
    total = _bound_with_moves(view, bounds) if view.counts_moves else float(bounds.sum())

    is_sum_of_integers = total.is_integer() and (bounds == np.rint(bounds)).all()
    if is_sum_of_integers and total < EXACT_INTEGER_SUM and not view.price:
        return total

    # Allow for the rounding errors of the sums over slots, layers and steps, and for a few more.
    step_additions = view.profile.step_count if view.sums_steps else 0
    operations = view.width + view.layers + step_additions + 8
    return lower(total, operations)


def _bound_with_moves(view: View, bounds: FloatArray) -> float:
    """Minimise the layers' bounds plus move penalties over all divisions of the move budget.

    This is a multiple-choice knapsack problem, which dynamic programming solves.
    """
    forced_moves, _ = needed_moves(view)
    budget = view.fields.limits.moves

    # The current loads bound the peak too, but only in layers without forced moves.
    current_bounds = np.where(forced_moves[:, None] == 0, _peaks_by_moves(view), 0.0)

    # costs[l, m] bounds the cost of layer l with m optional moves, beyond the forced ones.
    costs = np.maximum(bounds[:, None], current_bounds)
    costs += view.price * (forced_moves[:, None] + np.arange(costs.shape[1]))

    # If the budget cannot bind, each layer takes its best number of moves.
    if budget is None or budget - forced_moves.sum() >= costs.size:
        return float(costs.min(axis=1).sum())

    # best[b] is the lowest cost of the layers so far with at most b optional moves.
    best = np.zeros(budget - forced_moves.sum() + 1)
    for layer_costs in costs:
        previous = best
        best = previous + layer_costs[0]
        for moves in range(1, min(len(layer_costs), len(best))):
            np.minimum(best[moves:], previous[:-moves] + layer_costs[moves], out=best[moves:])
    return float(best[-1])


def _peaks_by_moves(view: View) -> FloatArray:
    """Return [L, G + 1]: lower bounds on the peak after m = 0 to G moves.

    A GPU that gets no new expert keeps all its experts, and its load falls only if these get more
    replicas elsewhere. So m moves relieve only some of the busiest GPUs, and the next one bounds
    the peak. The last column is 0, and holds for any number of moves.
    """
    current = view.current
    assert current is not None
    bounds = np.zeros((view.layers, view.gpus + 1))
    slot_count_changes = current.shape[2] != view.slots
    if slot_count_changes or _can_shift_load_without_moves(view):
        return bounds

    loads = slot_loads(view.profile.weights, current).sum(axis=2) / view.speed  # [L, G]
    moves = np.arange(view.gpus)
    for layer, busiest_first in enumerate(np.argsort(-loads, axis=1)):
        # If relieving the 1, 2 and 3 busiest GPUs takes 1, 1 and 2 moves, then 0, 1 and 2 moves
        # relieve 0, 2 and 3 GPUs.
        required_moves = _moves_to_relieve(view, layer, busiest_first)
        relieved_gpus = np.searchsorted(required_moves, moves, side="right")

        peak_by_relieved_gpus = np.append(loads[layer, busiest_first], 0.0)
        bounds[layer, :-1] = peak_by_relieved_gpus[relieved_gpus]
    return bounds


def _can_shift_load_without_moves(view: View) -> bool:
    """Return whether the load of a GPU can fall although no expert is copied."""
    if view.width <= view.experts:  # No expert has a second replica to take its load.
        return False
    if not view.fields.limits.distinct_gpus:  # A GPU may change how often it repeats an expert.
        return True
    return not view.splits_evenly


def _moves_to_relieve(view: View, layer: int, busiest_first: IntArray) -> IntArray:
    """Return lower bounds on the moves that relieve the k busiest GPUs, for k = 1 to G."""
    k = np.arange(1, view.gpus + 1)

    # Without spare slots, a move relieves only the GPU on which it replaces an expert.
    if view.width <= view.experts:
        return k

    # Otherwise it may add a replica, which also relieves every GPU that holds the copied expert.
    holders = view.held[layer, busiest_first].cumsum(axis=0)  # [k, E]: among the k busiest GPUs.
    relieved_per_move = 1 + holders.max(axis=1)
    moves = _divide_rounding_up(k, relieved_per_move)

    # Relieving more GPUs never takes fewer moves.
    return np.maximum.accumulate(moves)
