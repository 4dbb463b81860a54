"""Greedy packing of replicas onto nodes and GPUs, for equal shares under the rule `Nearest`.

Placements [n, G, c] hold the expert in each of c slots of G GPUs, for n independent layers of E
experts.

Each GPU, as a *rank*, sends tokens. Under `Nearest` they go to a replica on the rank's own GPU,
else to the first one in its node, else to any one. A replica's share therefore depends on where the
other replicas are, and `pack_by_node` first places the experts for which that matters.

`rule.node_of_gpu` [G] is the node of each GPU, in rising order, and `rule.node_sizes` the GPUs per
node.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.replica_rules import (
    Nearest,
)
from planner.models.expert_placement.view import BoolArray

FULL_GPU_SLOWDOWN = 2
"""When nodes are compared, a full GPU counts as this many times slower than any other GPU."""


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
        self.unplaced = sum_by_expert(replica_experts, weights.shape[1]).copy()
        self.replica_load = weights / self.unplaced
        self.placed = np.full((layers, gpus, self.slots_per_gpu), -1)
        self.filled = np.zeros((layers, gpus), dtype=np.int64)

    def place_for_equal_shares(self, rule: Nearest) -> None:
        """Place the experts with three or more replicas, in layouts that favour equal shares."""
        unplaced, filled, replica_load = self.unplaced, self.filled, self.replica_load
        rows = np.arange(len(filled))  # One row per layer.
        load = np.zeros(filled.shape)  # [n, G]

        # The experts with the most replicas go first, and among them the heaviest.
        order = np.lexsort((-self.weights, -unplaced))  # [n, E]
        for expert in order.T:  # [n]: the next expert of every layer.
            unplaced_count = unplaced[rows, expert]
            wanted = np.where(unplaced_count > 2, unplaced_count, 0)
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

        # The loads [n, G] use the shares that the rule really gives the replicas placed so far. A
        # full GPU gets an infinite load, to exclude it.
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

    # Arrange the times as [n, nodes, GPUs of the largest node], padded with infinity. GPUs on the
    # nodes [0, 0, 1, 1, 1] have the positions [0, 1, 0, 1, 2].
    position_in_node = np.arange(len(rule.node_of_gpu)) - np.searchsorted(
        rule.node_of_gpu, rule.node_of_gpu
    )
    times = np.full((len(finish_time), nodes, node_size), np.inf)
    times[:, rule.node_of_gpu, position_in_node] = finish_time

    by_node = _NodeTimes(times)
    fewest_nodes = np.maximum(_ceil_divide(wanted, node_size), 1)
    spread, spread_makespan = by_node.deal(wanted, nodes_used=np.clip(wanted, 1, nodes))
    compact, compact_makespan = by_node.deal(wanted, nodes_used=fewest_nodes)

    # Spreading needs a node for each replica. It is preferred if it finishes no later, or if the
    # compact layout would need several nodes, which makes the shares unequal.
    can_spread = wanted <= nodes
    prefers_spread = (spread_makespan <= compact_makespan) | (wanted > node_size)
    hosts = np.where((can_spread & prefers_spread)[:, None, None], spread, compact)
    return hosts[:, rule.node_of_gpu, position_in_node]


class _NodeTimes:
    """The finish times [n, nodes, GPUs of a node], which are infinite for full GPUs."""

    def __init__(self, times: FloatArray) -> None:
        self.times = times
        self.has_free_slot = np.isfinite(times)
        self.gpu_standing = _standings(times.argsort(axis=2, kind="stable"))
        """Each GPU's position when its node is sorted by time, with 0 for the earliest finish."""

        time_if_full = FULL_GPU_SLOWDOWN * times[self.has_free_slot].max(initial=1.0)
        self.crowding = np.where(self.has_free_slot, times, time_if_full).sum(axis=2)
        """[n, nodes] the summed time of a node's GPUs."""

    def deal(self, wanted: IntArray, nodes_used: IntArray) -> tuple[BoolArray, FloatArray]:
        """Deal `wanted` [n] replicas round-robin to the best `nodes_used` [n] nodes.

        Return whether each GPU gets one, in the shape of `times`, and their latest finish [n].
        """
        times = self.times
        node_size = times.shape[2]

        # Order the nodes by the latest finish of the GPUs that they would use. Ties go to the least
        # crowded node, which leaves free slots for both layouts in later choices.
        per_node = np.clip(_ceil_divide(wanted, nodes_used), 1, node_size)
        would_be_used = self.gpu_standing < per_node[:, None, None]
        latest_finish = np.where(would_be_used, times, 0.0).max(axis=2)  # [n, nodes]
        node_standing = _standings(np.lexsort((self.crowding, latest_finish)))[:, :, None]
        is_node_used = node_standing < nodes_used[:, None, None]

        # With 2 nodes, their best GPUs have the turns 0 and 1, their second best 2 and 3, etc.
        turn = self.gpu_standing * nodes_used[:, None, None] + node_standing
        is_host = is_node_used & (turn < wanted[:, None, None])
        makespan = np.where(is_host, times, 0.0).max(axis=(1, 2))
        return is_host & self.has_free_slot, makespan


def _standings(order: IntArray) -> IntArray:
    """Return each item's position in an order on the last axis: [2, 0, 1] gives [1, 2, 0]."""
    return np.asarray(order.argsort(axis=-1))


def _ceil_divide(dividend: IntArray, divisor: IntArray | int) -> IntArray:
    """Return the quotient, rounded up."""
    return np.asarray(-(-dividend // divisor))
