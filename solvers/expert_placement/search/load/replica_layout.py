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
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import by_expert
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

FULL_GPU_SLOWDOWN = 2
"""When nodes are compared, a full GPU counts as this many times slower than any other GPU."""


def swap_ranges(rule: ReplicaRule, placed: IntArray, ids: IntArray | None = None) -> IntArray:
    """Return [n, G, c, 2]: the lowest and highest GPU that each replica can move to.

    No share changes while all replicas of `placed` [n, G, c] stay in their ranges and none joins
    another of its expert on a GPU. `ids` [n, E] are the experts' numbers in the model, if they
    differ from those in `placed`.
    """
    # `replicas` lists the slots of all replicated experts, sorted by layer, expert and GPU. Its
    # arrays, and the masks below, have one entry per replica.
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
        is_unrestricted = _count_per_expert(replicas, has_unequal_share) == 0

    ranges = np.tile([0, last_gpu], (placed.size, 1))
    ranges[replicas.slot[~is_unrestricted]] = limits[~is_unrestricted]

    # An expert with two replicas on one GPU does not move at all.
    is_duplicate = ~replicas.first_in(replicas.gpu)
    is_fixed = _count_per_expert(replicas, is_duplicate) > 0
    ranges[replicas.slot[is_fixed]] = replicas.gpu[is_fixed, None]
    return ranges.reshape(*placed.shape, 2)


def _count_per_expert(replicas: Replicas, mask: BoolArray) -> FloatArray:
    """Return, for each replica, for how many replicas of its expert the mask is true.

    For replicas of the experts [3, 3, 3, 7, 7], the mask [1, 0, 1, 0, 0] gives [2, 2, 2, 0, 0].
    """
    return run_totals(replicas.is_first, mask)


def _ranges_within_node(rule: Nearest, replicas: Replicas) -> IntArray:
    """Return the ranges [replicas, 2] that keep each replica in its node.

    An expert's first replica in a node is that node's *leader*. If the expert spans several nodes,
    the leader also serves the node's ranks that have no replica, so it has to remain the first. For
    example, with replicas on GPUs 2 and 5 of 8, the ranges are then 0 to 2 and 3 to 7.
    """
    node = rule.node[replicas.gpu]
    lowest = np.searchsorted(rule.node, node)
    highest = lowest + rule.node_sizes[node] - 1

    # In the list of replicas, each leader is followed by its expert's other replicas in that node.
    # For every replica in such a run, find the leader's GPU and the number of its followers.
    is_leader = replicas.first_in(node)
    leader_gpu = replicas.gpu[run_heads(is_leader)]
    followers = run_totals(is_leader, ~is_leader)

    spans_nodes = _count_per_expert(replicas, is_leader) > 1
    order_matters = spans_nodes & (followers > 0)
    lowest = np.where(order_matters & ~is_leader, leader_gpu + 1, lowest)
    highest = np.where(order_matters & is_leader, replicas.gpu, highest)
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

    More replicas can raise an expert's largest share. Under `Nearest` with two nodes of 8 GPUs, 8
    replicas in one node take 1/8 each. Of 9 replicas, some node has at most 4, and its first one
    serves at least 5 of the 16 ranks. Each choice therefore replicates greedily, but skips some
    replica counts.
    """
    # For each number of replicas from 1 to G, `largest_share` is a lower bound on the share of the
    # heaviest replica, whatever the layout.
    counts = np.arange(1, len(rule.node) + 1)
    largest_share, _ = np.array([rule.share_bounds(count) for count in counts.tolist()]).T
    best_with_fewer = np.minimum.accumulate(np.append(np.inf, largest_share[:-1]))

    # Each mask selects the usable counts of one choice.
    beats_smaller_counts = largest_share < best_with_fewer
    allows_equal_shares = np.isclose(largest_share * counts, 1)
    masks = [beats_smaller_counts, allows_equal_shares]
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
    packing = _Packing(weights, replica_experts, speed)
    packing.place_for_equal_shares(rule)
    packing.place_the_rest(rule)
    return packing.placed


class _Packing:
    """A partial placement, which grows in all n layers at once.

    Attributes
    ----------
    placed
        [n, G, c] the expert in each slot, or -1.
    filled
        [n, G] the number of slots in use.
    unplaced
        [n, E] the number of each expert's replicas that `place_for_equal_shares` has not placed.
    replica_load
        [n, E] the load of each of an expert's replicas, if their shares are equal.
    """

    def __init__(self, weights: FloatArray, replica_experts: IntArray, speed: FloatArray) -> None:
        layers, gpus = speed.shape
        self.weights = weights
        self.speed = speed
        self.slots_per_gpu = replica_experts.shape[1] // gpus
        self.unplaced = by_expert(replica_experts, weights.shape[1]).copy()
        self.replica_load = weights / self.unplaced
        self.placed = np.full((layers, gpus, self.slots_per_gpu), -1)
        self.filled = np.zeros((layers, gpus), dtype=np.int64)

    def place_for_equal_shares(self, rule: Nearest) -> None:
        """Place the experts with three or more replicas, whose shares depend on the layout."""
        unplaced, filled, replica_load = self.unplaced, self.filled, self.replica_load
        rows = np.arange(len(filled))
        load = np.zeros(filled.shape)

        # The experts with the most replicas go first, and among them the heaviest.
        order = np.lexsort((-self.weights, -unplaced))  # [n, E]
        for expert in order.T:  # [n]: the next expert of every layer.
            wanted = np.where(unplaced[rows, expert] > 2, unplaced[rows, expert], 0)
            if not wanted.any():
                break
            finish_time = (load + replica_load[rows, expert, None]) / self.speed
            finish_time[filled >= self.slots_per_gpu] = np.inf
            is_host = _choose_gpus(rule, finish_time, wanted)

            row, gpu = np.nonzero(is_host)
            self.placed[row, gpu, filled[row, gpu]] = expert[row]
            filled[row, gpu] += 1
            load[row, gpu] += replica_load[row, expert[row]]
            unplaced[rows, expert] -= is_host.sum(axis=1)

    def place_the_rest(self, rule: Nearest) -> None:
        """Give each remaining replica, heaviest first, to the GPU that would finish it first."""
        placed, filled, speed = self.placed, self.filled, self.speed
        rows = np.arange(len(filled))

        # The loads follow from the true shares. A full GPU gets an infinite load, to exclude it.
        load = slot_loads(self.weights, placed, rule.shares(placed)).sum(axis=2)
        load[filled == self.slots_per_gpu] = np.inf

        # Each layer has a queue of replicas, and these queues stand one after another in `queues`.
        heaviest_first = np.argsort(-self.replica_load, axis=1, kind="stable")
        copies = np.take_along_axis(self.unplaced, heaviest_first, axis=1)
        queues = heaviest_first.ravel().repeat(copies.ravel())
        queue_length = self.unplaced.sum(axis=1)
        queue_start = queue_length.cumsum() - queue_length

        has_unequal_speeds = np.ptp(speed) > 0
        for position in range(queue_length.max()):
            row = rows[queue_length > position]  # The layers that still have a replica to place.
            expert = queues[queue_start[row] + position]
            added_load = self.replica_load[row, expert]
            if has_unequal_speeds:
                gpu = ((load[row] + added_load[:, None]) / speed[row]).argmin(axis=1)
            else:
                gpu = load[row].argmin(axis=1)

            slot = filled[row, gpu]
            placed[row, gpu, slot] = expert
            filled[row, gpu] = slot + 1
            load[row, gpu] += np.where(slot + 1 < self.slots_per_gpu, added_load, np.inf)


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
    node_size = int(rule.node_sizes.max())

    # Arrange the times as [n, nodes, GPUs of the largest node].
    position_in_node = np.arange(len(rule.node)) - np.searchsorted(rule.node, rule.node)
    times = np.full((len(finish_time), nodes, node_size), np.inf)
    times[:, rule.node, position_in_node] = finish_time

    by_node = _NodeTimes(times)
    fewest_nodes = np.maximum(_ceil_divide(wanted, node_size), 1)
    spread, spread_makespan = by_node.deal(wanted, nodes_used=np.clip(wanted, 1, nodes))
    compact, compact_makespan = by_node.deal(wanted, nodes_used=fewest_nodes)

    # Spreading needs a node for each replica. It is preferred if it finishes no later, or if the
    # compact layout would need several nodes, which makes the shares unequal.
    can_spread = wanted <= nodes
    prefers_spread = (spread_makespan <= compact_makespan) | (wanted > node_size)
    hosts = np.where((can_spread & prefers_spread)[:, None, None], spread, compact)
    return hosts[:, rule.node, position_in_node]


class _NodeTimes:
    """The finish times [n, nodes, GPUs of a node], which are infinite for full GPUs."""

    def __init__(self, times: FloatArray) -> None:
        self.times = times
        self.has_free_slot = np.isfinite(times)
        self.gpu_place = _places(times.argsort(axis=2, kind="stable"))
        """Each GPU's place in its node, with 0 for the earliest finish."""

        time_if_full = FULL_GPU_SLOWDOWN * times[self.has_free_slot].max(initial=1.0)
        self.crowding = np.where(self.has_free_slot, times, time_if_full).sum(axis=2)
        """[n, nodes] the summed time of a node's GPUs."""

    def deal(self, wanted: IntArray, nodes_used: IntArray) -> tuple[BoolArray, FloatArray]:
        """Deal `wanted` [n] replicas round-robin to the best `nodes_used` [n] nodes.

        Return whether each GPU gets one, in the shape of `times`, and their latest finish [n].
        """
        times = self.times
        node_size = times.shape[2]

        # Rank the nodes by the latest finish of the GPUs that they would use. Ties go to the least
        # crowded node, which leaves free slots for both layouts in later choices.
        per_node = np.clip(_ceil_divide(wanted, nodes_used), 1, node_size)
        would_be_used = self.gpu_place < per_node[:, None, None]
        latest_finish = np.where(would_be_used, times, 0.0).max(axis=2)  # [n, nodes]
        node_place = _places(np.lexsort((self.crowding, latest_finish)))[:, :, None]
        is_node_used = node_place < nodes_used[:, None, None]

        # With 2 nodes, their best GPUs have the turns 0 and 1, their second best 2 and 3, etc.
        turn = self.gpu_place * nodes_used[:, None, None] + node_place
        is_host = is_node_used & (turn < wanted[:, None, None])
        makespan = np.where(is_host, times, 0.0).max(axis=(1, 2))
        return is_host & self.has_free_slot, makespan


def _places(order: IntArray) -> IntArray:
    """Return each item's place in an order, along the last axis: [2, 0, 1] gives [1, 2, 0]."""
    return np.asarray(order.argsort(axis=-1))


def _ceil_divide(dividend: IntArray, divisor: IntArray | int) -> IntArray:
    """Return the quotient, rounded up."""
    return np.asarray(-(-dividend // divisor))
