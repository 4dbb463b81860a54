"""Combinatorial lower bounds on the peak GPU load, as for makespan on parallel machines.

There are L layers of E experts, and G GPUs with c slots per layer. A layer thus has G c slots
(`view.width`), of which G c - E are *spare* and can hold extra replicas of experts. An expert's
*weight* is its load, which its replicas divide. They take equal shares, unless the plan chooses the
shares or the serving engine's rule (`view.planning_rule`) sets them. A layer's *peak* is the
maximum over the GPUs of load / speed.

The *counting bound* says that the peak is at least the mean load, and at least the heaviest replica
plus the lightest replicas that can fill the other slots of its GPU. Three functions build on it:

1. `peak_bounds` strengthens it if each group of consecutive experts must stay on one node, or if
   *pins* restrict experts to some GPUs.
2. `layer_bounds` applies it to each *step*, a recorded batch or time window, if the objective sums
   the peaks of several steps.
3. `load_bound` adds up the layers, and accounts for a price or a limit on *moves*. A move copies an
   expert to a GPU that does not hold it in the current placement.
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


def share_divisors(view: View, limit: int) -> tuple[FloatArray, FloatArray]:
    """Return the tables `heavy` and `light` [limit] that bound the loads of an expert's replicas.

    If an expert of weight w has at most r replicas, its heaviest replica carries at least
    w / heavy[r - 1], and every replica at least w / light[r - 1].
    """
    counts = np.arange(1.0, limit + 1)
    rule = view.planning_rule
    if view.splits_evenly:
        return counts, counts

    # Without a known lower bound on the shares, a replica may get no tokens.
    if rule is None or not view.fields.limits.distinct_gpus:
        return counts, np.full(limit, np.inf)

    # The running minimum turns bounds for exactly r replicas into bounds for at most r.
    shares = np.minimum.accumulate([rule.share_bounds(count) for count in range(1, limit + 1)])
    with np.errstate(divide="ignore"):
        heavy, light = 1 / shares.T
    return heavy, light


def counting_bound(view: View, weights: FloatArray, speed: FloatArray) -> FloatArray:
    """Return a lower bound [n] on the peak for each row of expert `weights` [n, E].

    The experts and their replicas fill all slots of the GPUs with these speeds.

    The bound compares a placement with greedy replication, in which each round gives one spare slot
    to the expert whose replicas are heaviest:

    1. Let j be the last round after which the placement still has at least as many replicas of
       every expert as greedy replication has.
    2. The expert that the next round would choose then has exactly its greedy number of replicas.
       So one of them is at least as heavy as the heaviest replica after j rounds.
    3. The same GPU holds c - 1 other replicas. As j spare slots are accounted for, only the
       remaining ones can make these lighter.

    This bounds the load of that GPU for a given j. As j is unknown, the bound is the minimum over
    all j, and each pass of the loop handles one.
    """
    slots = view.slots
    distinct_gpus = view.fields.limits.distinct_gpus
    gpus = len(speed)
    spare_slots = gpus * slots - weights.shape[1]
    if not spare_slots:
        return _unreplicated_bound(weights, speed, slots)

    max_replicas = gpus if distinct_gpus else spare_slots + 1
    heavy_divisor, light_divisor = share_divisors(view, max_replicas)
    row_index = np.arange(len(weights))
    replicas = np.ones(weights.shape, dtype=np.int64)
    bound = np.full(len(weights), np.inf)

    for slots_left in range(spare_slots, -1, -1):
        replica_loads = weights / heavy_divisor[replicas - 1]
        gpu_load = replica_loads.max(axis=1)

        # Fill the GPU's other slots as if every expert could get all the remaining spare slots.
        if slots > 1:
            reachable_replicas = np.minimum(replicas + slots_left, max_replicas)
            lightest = np.sort(weights / light_divisor[reachable_replicas - 1], axis=1)
            if distinct_gpus:
                gpu_load += lightest[:, : slots - 1].sum(axis=1)
            else:
                gpu_load += (slots - 1) * lightest[:, 0]
        bound = np.minimum(bound, gpu_load)

        hottest = replica_loads.argmax(axis=1)
        replicas[row_index, hottest] = np.minimum(replicas[row_index, hottest] + 1, max_replicas)

    mean_load = weights.sum(axis=1) / speed.sum()
    return np.asarray(np.maximum(mean_load, bound / speed.max()))


def _unreplicated_bound(weights: FloatArray, speed: FloatArray, slots: int) -> FloatArray:
    """Return the counting bound [n] when every expert has exactly one slot."""
    ascending = np.sort(weights, axis=1)
    descending = ascending[:, ::-1]
    fastest_first = np.sort(speed)[::-1]
    if slots == 1:
        # With one expert per GPU, it is optimal to give heavier experts to faster GPUs.
        return np.asarray((descending / fastest_first).max(axis=1))

    # For each k from 1 to G, some k GPUs hold the k heaviest experts and k (c - 1) others. Their
    # mean load is lowest if they are the fastest GPUs, and the others are the lightest experts.
    k = np.arange(1, len(speed) + 1)
    last_heavy = k - 1
    last_light = k * (slots - 1) - 1
    light_sums = ascending.cumsum(axis=1)
    load_of_k_gpus = descending.cumsum(axis=1)[:, last_heavy] + light_sums[:, last_light]
    bound = (load_of_k_gpus / fastest_first.cumsum()).max(axis=1)

    # A second bound looks at one GPU. If the k heaviest experts are on different GPUs, k (c - 1)
    # other experts share these GPUs, and the heaviest of those weighs at least as much as the
    # k (c - 1)-th lightest expert. If two of the k share a GPU, each has a partner that is at least
    # that heavy too. So some GPU holds one of the k heaviest experts and such a partner. Its other
    # c - 2 slots hold at least the c - 2 lightest experts.
    gpu_load = (descending[:, last_heavy] + ascending[:, last_light]).max(axis=1)
    if slots > 2:
        gpu_load = gpu_load + light_sums[:, slots - 3]
    bound = np.maximum(bound, gpu_load / fastest_first[0])

    # An integer peak allows rounding up. The factor keeps rounding error from adding a token.
    if (speed == 1).all() and (weights == np.rint(weights)).all():
        bound = np.ceil(bound * (1 - 1e-12))
    return np.asarray(bound)


def group_assignments(view: View, *, in_every_order: bool = False) -> IntArray | None:
    """Return all A assignments [A, nodes, groups per node] of groups to nodes; `None` if too many.

    If all nodes are equally fast, assignments that only permute the nodes count as one, unless
    `in_every_order` is set.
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

    The bound is infinite if the assignment violates the pins.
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

    Unless the objective sums the peaks of several steps, there is one step with the total weights.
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

    Moves are forced by experts that no GPU holds, and by slots that a GPU cannot fill.
    """
    # [L, G, E]: the experts that a GPU holds now, and that the pins allow it to keep.
    can_keep = view.held if view.allowed is None else view.held & view.allowed
    lost_experts = (~can_keep.any(axis=1)).sum(axis=1)

    # If a GPU may repeat an expert, a single one can fill all its slots.
    min_experts_per_gpu = view.slots if view.fields.limits.distinct_gpus else 1
    shortfall = np.maximum(min_experts_per_gpu - can_keep.sum(axis=2), 0)  # [L, G]

    total = np.maximum(lost_experts, shortfall.sum(axis=1))
    mean_rounded_up = -(-total // view.gpus)
    return total, np.maximum(shortfall.max(axis=1), mean_rounded_up)


def load_bound(view: View, bounds: FloatArray) -> float:
    """Return the bound on the objective from the layers' bounds [L], rounded down."""
    total = _bound_with_moves(view, bounds) if view.counts_moves else float(bounds.sum())

    # Sums of integers far below 2**53 have no rounding error. Even if `bounds` are integers, the
    # peaks of the current placement can make the total fractional.
    is_integer = total.is_integer() and (bounds == np.rint(bounds)).all()
    if is_integer and total < 2**40 and not view.price:
        return total

    step_additions = view.profile.step_count if view.sums_steps else 0
    return lower(total, view.width + view.layers + step_additions + 8)


def _bound_with_moves(view: View, bounds: FloatArray) -> float:
    """Minimise the layers' bounds plus move penalties over all divisions of the move budget.

    This is a multiple-choice knapsack problem, which dynamic programming solves.
    """
    forced_moves, _ = needed_moves(view)
    budget = view.fields.limits.moves

    # costs[l, m] bounds the cost of layer l with m moves beyond the forced ones. `_peaks_by_moves`
    # gives a second bound on the peak, from the loads of the current placement. It holds only in
    # layers without forced moves.
    current_bounds = np.where(forced_moves[:, None] == 0, _peaks_by_moves(view), 0.0)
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

    # The argument fails if the number of slots changes, or if load can shift between replicas
    # without a move. That can happen if their shares are unequal, or if a GPU may fill more or
    # fewer of its slots with an expert that it already holds.
    has_spare_slots = view.width > view.experts
    can_shift_load = has_spare_slots and not (
        view.fields.limits.distinct_gpus and view.splits_evenly
    )
    if current.shape[2] != view.slots or can_shift_load:
        return bounds

    loads = slot_loads(view.profile.weights, current).sum(axis=2) / view.speed  # [L, G]
    k = np.arange(1, view.gpus + 1)
    for layer, busiest_first in enumerate(np.argsort(-loads, axis=1)):
        # A move relieves the GPU on which it replaces an expert. With spare slots, it may add a
        # replica, and then also relieves every GPU that already holds the copied expert.
        holders = view.held[layer, busiest_first].cumsum(axis=0)  # [k, E] among the k busiest
        max_holders = holders.max(axis=1)
        relieved_per_move = 1 + max_holders if has_spare_slots else 1

        # To relieve the k busiest GPUs takes k / relieved_per_move moves, rounded up. It also takes
        # at least as many as for any smaller k, hence the running maximum.
        moves_to_relieve = np.maximum.accumulate(-(-k // relieved_per_move))

        # For each m, find the busiest GPU that m moves cannot reach; the 0 applies if none is left.
        first_unrelieved = np.searchsorted(moves_to_relieve, np.arange(view.gpus), side="right")
        bounds[layer, :-1] = np.append(loads[layer, busiest_first], 0.0)[first_unrelieved]
    return bounds
