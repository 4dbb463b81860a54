"""Greedy replication, packing and share-preserving swaps under an engine's replica rule.

Placements [n, G, c] hold the expert in each of c slots of G GPUs, for n independent layers of E
experts. An expert in several slots has several replicas. Each GPU, as a *rank*, sends tokens, and
the serving engine's *replica rule* decides which replica gets them:

- `Nearest`: a replica on the rank's own GPU, else the first one in its node, else any one.
- `ByRank`: of r replicas in the order of their GPUs, rank i takes number i mod r.

A replica's *share* of its expert's tokens therefore depends on where the other replicas are. The
local search uses three functions to cope with that: `replications` proposes replica counts,
`pack_by_node` lays replicas out for equal shares, and `swap_ranges` says which swaps keep them.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import by_expert, slot_loads
from planner.models.expert_placement.replica_rules import (
    Nearest,
    ReplicaRule,
    Replicas,
    run_heads,
    run_totals,
)
from planner.models.expert_placement.view import BoolArray

# The last axis of `swap_ranges`.
LOWEST = 0
HIGHEST = 1


def swap_ranges(rule: ReplicaRule, placed: IntArray, ids: IntArray | None = None) -> IntArray:
    """Return [n, G, c, 2]: the lowest and highest GPU that each replica can move to.

    No share changes while all replicas of `placed` [n, G, c] stay in their ranges and none joins
    another of its expert on a GPU. `ids` [n, E] are the experts' numbers in the model, if they
    differ from those in `placed`.
    """
    # `replicas` lists the slots of replicated experts in flat arrays, sorted by layer, expert and
    # GPU. One expert's replicas are thus a run of consecutive entries, whose start `is_first`
    # marks. `run_totals(replicas.is_first, mask)` tells each replica for how many replicas of its
    # expert the mask is true.
    replicas = Replicas(placed, ids)
    last_gpu = placed.shape[1] - 1
    if isinstance(rule, Nearest):
        limits = _ranges_within_node(rule, replicas)
        # Two replicas take equal shares anywhere if the nodes are equally large.
        is_unrestricted = (replicas.count == 2) & (np.ptp(rule.node_sizes) == 0)
    else:
        limits = _ranges_keeping_order(replicas, last_gpu)
        # The order does not matter if every replica serves equally many ranks.
        has_unequal_share = rule.senders(replicas) * replicas.count != rule.ranks
        is_unrestricted = run_totals(replicas.is_first, has_unequal_share) == 0

    ranges = np.tile([0, last_gpu], (placed.size, 1))
    ranges[replicas.slot[~is_unrestricted]] = limits[~is_unrestricted]

    # An expert with two replicas on one GPU does not move at all.
    is_duplicate = ~replicas.first_in(replicas.gpu)
    is_fixed = run_totals(replicas.is_first, is_duplicate) > 0
    ranges[replicas.slot[is_fixed]] = replicas.gpu[is_fixed, None]
    return ranges.reshape(*placed.shape, 2)


def _ranges_within_node(rule: Nearest, replicas: Replicas) -> IntArray:
    """Return the ranges [replicas, 2] that keep each replica in its node."""
    node = rule.node[replicas.gpu]
    lowest = np.searchsorted(rule.node, node)
    highest = lowest + rule.node_sizes[node] - 1

    # A node's first replica of an expert also serves the node's ranks that have no replica. If the
    # expert spans several nodes, that replica has to remain the first: it may only move down, and
    # the node's other replicas must stay above it. The mask `is_first_in_node` divides the list
    # into one run per expert and node, and `run_heads` gives the index of each run's first entry.
    is_first_in_node = replicas.first_in(node)
    spans_nodes = run_totals(replicas.is_first, is_first_in_node) > 1
    has_several_in_node = run_totals(is_first_in_node, ~is_first_in_node) > 0
    order_matters = spans_nodes & has_several_in_node
    gpu_of_first = replicas.gpu[run_heads(is_first_in_node)]
    lowest = np.where(order_matters & ~is_first_in_node, gpu_of_first + 1, lowest)
    highest = np.where(order_matters & is_first_in_node, replicas.gpu, highest)
    return np.column_stack([lowest, highest])


def _ranges_keeping_order(replicas: Replicas, last_gpu: int) -> IntArray:
    """Return the ranges [replicas, 2] that end at the midpoints between an expert's replicas."""
    gpu = replicas.gpu
    previous_gpu = np.roll(gpu, 1)
    next_gpu = np.roll(gpu, -1)
    is_last = np.roll(replicas.is_first, -1)

    lowest = np.where(replicas.is_first, 0, (previous_gpu + gpu) // 2 + 1)
    highest = np.where(is_last, last_gpu, (gpu + next_gpu) // 2)
    return np.column_stack([lowest, highest])


def out_of_range(ranges: IntArray, target: IntArray) -> BoolArray:
    """Return [m, c]: whether the GPUs `target` [m] are outside the `ranges` [m, c, 2]."""
    is_below = target[:, None] < ranges[..., LOWEST]
    return np.asarray(is_below | (target[:, None] > ranges[..., HIGHEST]))


def replications(rule: ReplicaRule, weights: FloatArray, width: int) -> Iterator[IntArray]:
    """Yield several choices [n, width] of each replica's expert, for the loads `weights` [n, E].

    Under a rule, one more replica can raise an expert's largest share. With `Nearest` on two nodes
    of 8 GPUs, 8 replicas in one node take 1/8 each. But 9 replicas must span both nodes, and one of
    them then takes at least 5/16. Each choice therefore replicates greedily, but uses only some
    replica counts.
    """
    # For each number of replicas from 1 to G, `largest_share` is a lower bound on the share of the
    # heaviest replica, whatever the layout.
    counts = np.arange(1, len(rule.node) + 1)
    largest_share, _ = np.array([rule.share_bounds(count) for count in counts.tolist()]).T

    # Each mask over `counts` selects the replica counts of one choice: those with a lower largest
    # share than any smaller count, or those that may get equal shares. Under `Nearest`, two more
    # masks select the counts that fit one of the layouts of `_choose_gpus`.
    best_with_fewer = np.minimum.accumulate(np.append(np.inf, largest_share[:-1]))
    lowers_largest_share = largest_share < best_with_fewer
    has_equal_shares = np.isclose(largest_share * counts, 1)
    masks = [lowers_largest_share, has_equal_shares]
    if isinstance(rule, Nearest):
        fits_in_one_node = counts <= rule.node_sizes.max()
        fits_one_per_node = counts <= len(rule.node_sizes)
        masks += [fits_in_one_node, fits_one_per_node]

    for is_usable in np.unique(masks, axis=0):
        yield _replicate(weights, width, counts[is_usable], largest_share)


def _replicate(
    weights: FloatArray, width: int, usable_counts: IntArray, largest_share: FloatArray
) -> IntArray:
    """Return the expert of each replica [n, width], by greedy replication.

    The expert with the heaviest replica repeatedly rises to the next of the `usable_counts`.
    `largest_share` [G] is the share of an expert's heaviest replica for each count from 1 to G.
    """
    rows = np.arange(len(weights))
    gpus = len(largest_share)
    # `next_count[r]` is the next usable count above r. After the last, it is too large to fit.
    next_index = np.searchsorted(usable_counts, np.arange(width + 1), side="right")
    next_count = np.append(usable_counts, 2 * width)[next_index]

    counts = np.ones(weights.shape, dtype=np.int64)
    slots_left = width - counts.sum(axis=1)
    while slots_left.any():
        increase = next_count[counts] - counts
        fits = increase <= slots_left[:, None]
        heaviest_replica = weights * largest_share[np.minimum(counts, gpus) - 1]
        busiest = np.where(fits, heaviest_replica, -1).argmax(axis=1)
        can_increase = fits[rows, busiest]

        # A slot that no such increase can use does the least harm with the lightest expert.
        lightest = np.where(counts < gpus, weights, np.inf).argmin(axis=1)
        expert = np.where(can_increase, busiest, lightest)
        added = np.where(can_increase, increase[rows, busiest], np.minimum(slots_left, 1))
        counts[rows, expert] += added
        slots_left -= added

    experts = np.tile(np.arange(weights.shape[1]), len(rows))
    return experts.repeat(counts.ravel()).reshape(len(rows), width)


def pack_by_node(
    rule: Nearest, weights: FloatArray, replica_experts: IntArray, speed: FloatArray
) -> IntArray:
    """Return a placement [n, G, c] of the given replicas, laid out for equal shares if possible.

    `replica_experts` [n, G c] is each replica's expert, `weights` [n, E] the experts' loads, and
    `speed` [n, G] the GPUs' speeds.
    """
    layers, gpus = speed.shape
    slots_per_gpu = replica_experts.shape[1] // gpus
    rows = np.arange(layers)
    unplaced = by_expert(replica_experts, weights.shape[1]).copy()  # [n, E] replicas to place
    replica_load = weights / unplaced

    placed = np.full((layers, gpus, slots_per_gpu), -1)
    filled = np.zeros((layers, gpus), dtype=np.int64)
    load = np.zeros((layers, gpus))

    # First place the experts with three or more replicas, whose shares depend on the layout; two
    # replicas get equal shares anywhere on equal nodes. Those with the most replicas go first, and
    # among them the heaviest. In each pass, `expert` [n] is the next expert of every layer.
    for expert in np.lexsort((-weights, -unplaced)).T:
        wanted = np.where(unplaced[rows, expert] > 2, unplaced[rows, expert], 0)
        if not wanted.any():
            break
        finish_time = (load + replica_load[rows, expert, None]) / speed
        finish_time[filled >= slots_per_gpu] = np.inf
        is_host = _choose_gpus(rule, finish_time, wanted)

        row, gpu = np.nonzero(is_host)
        placed[row, gpu, filled[row, gpu]] = expert[row]
        filled[row, gpu] += 1
        load[row, gpu] += replica_load[row, expert[row]]
        unplaced[rows, expert] -= is_host.sum(axis=1)

    # From here on, use the true shares. A full GPU has an infinite load, so it is not chosen.
    load = slot_loads(weights, placed, rule.shares(placed)).sum(axis=2)
    load[filled == slots_per_gpu] = np.inf

    # Queue the other replicas, heaviest first. The queues of all layers are concatenated.
    order = np.argsort(-replica_load, axis=1, kind="stable")
    unplaced_in_order = np.take_along_axis(unplaced, order, axis=1)
    queue = order.ravel().repeat(unplaced_in_order.ravel())
    queue_length = unplaced.sum(axis=1)
    queue_start = queue_length.cumsum() - queue_length

    # Each goes to the GPU that would finish it first.
    has_unequal_speeds = np.ptp(speed) > 0
    for position in range(queue_length.max()):
        row = rows[queue_length > position]
        expert = queue[queue_start[row] + position]
        added_load = replica_load[row, expert]
        if has_unequal_speeds:
            gpu = ((load[row] + added_load[:, None]) / speed[row]).argmin(axis=1)
        else:
            gpu = load[row].argmin(axis=1)

        slot = filled[row, gpu]
        placed[row, gpu, slot] = expert
        filled[row, gpu] = slot + 1
        load[row, gpu] += np.where(slot + 1 < slots_per_gpu, added_load, np.inf)
    return placed


def _choose_gpus(rule: Nearest, finish_time: FloatArray, wanted: IntArray) -> BoolArray:
    """Return [n, G]: whether a GPU gets one of the `wanted` [n] replicas of an expert.

    Two layouts favour equal shares. In the *spread* layout, each replica has a node to itself, and
    serves that node's ranks. The *compact* layout uses as few nodes as possible; if that is one
    node, each replica serves its own rank. In both cases, the remaining ranks divide their tokens
    equally among all replicas.

    `finish_time` [n, G] is each GPU's time with a replica added, and infinite if it has no free
    slot. Such a GPU is never chosen, so some replicas may remain unplaced.
    """
    nodes = len(rule.node_sizes)
    node_size = rule.node_sizes.max()

    # Arrange the times as [n, nodes, GPUs of the largest node].
    position_in_node = np.arange(len(rule.node)) - np.searchsorted(rule.node, rule.node)
    times = np.full((len(finish_time), nodes, node_size), np.inf)
    times[:, rule.node, position_in_node] = finish_time
    has_free_slot = np.isfinite(times)
    # Sorting twice gives each GPU's place in its node's order of times, with 0 for the fastest.
    place_in_node = times.argsort(axis=2, kind="stable").argsort(axis=2)

    # `crowding` [n, nodes] is the summed time of a node's GPUs, in which a full GPU counts as very
    # slow. It breaks ties in favour of the emptiest node, which keeps both layouts possible.
    time_if_full = 2 * times[has_free_slot].max(initial=1.0)
    crowding = np.where(has_free_slot, times, time_if_full).sum(axis=2)

    def layout(nodes_used: IntArray) -> tuple[BoolArray, FloatArray]:
        """Deal the replicas to the best `nodes_used` [n] nodes; return hosts and makespan [n]."""
        # Rank the nodes by the slowest of the GPUs that they would use.
        per_node = np.clip(-(-wanted // nodes_used), 1, node_size)
        would_be_used = place_in_node < per_node[:, None, None]
        slowest = np.where(would_be_used, times, 0.0).max(axis=2)  # [n, nodes]
        best_nodes_first = np.lexsort((crowding, slowest))
        place_of_node = best_nodes_first.argsort(axis=1)[:, :, None]  # [n, nodes, 1]

        # Round-robin: first the fastest GPU of each node used, then the second fastest, and so on.
        turn = place_in_node * nodes_used[:, None, None] + place_of_node
        is_host = (place_of_node < nodes_used[:, None, None]) & (turn < wanted[:, None, None])
        return is_host & has_free_slot, np.where(is_host, times, 0.0).max(axis=(1, 2))

    spread, spread_makespan = layout(np.clip(wanted, 1, nodes))
    compact, compact_makespan = layout(np.maximum(-(-wanted // node_size), 1))

    # Spreading needs a node for each replica. It is preferred if it finishes no later, or if the
    # compact layout would need several nodes, which makes the shares unequal.
    can_spread = wanted <= nodes
    prefers_spread = (spread_makespan <= compact_makespan) | (wanted > node_size)
    hosts = np.where((can_spread & prefers_spread)[:, None, None], spread, compact)
    return hosts[:, rule.node, position_in_node]
