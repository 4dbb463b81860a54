"""The GPUs to which a replica can move without changing any share under a replica rule.

Placements [n, G, c] hold the expert in each of c slots of G GPUs, for n independent layers of E
experts. Each GPU, as a *rank*, sends tokens, and the serving engine's *replica rule* decides who
gets them:

- `Nearest`: a replica on the rank's own GPU, else the first one in its node, else any one.
- `ByRank`: of r replicas in the order of their GPUs, rank i takes number i mod r.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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
    # `replicas` lists the slots of all replicated experts, sorted by layer, expert and GPU. Its
    # arrays, and the masks below, have one entry per replica. `slot` indexes the flattened
    # placement, `count` is the expert's number of replicas, and `is_first` marks the first of them.
    replicas = Replicas(placed, ids)
    last_gpu = placed.shape[1] - 1
    if isinstance(rule, Nearest):
        limits = _ranges_within_node(rule, replicas)
        # Two replicas take equal shares anywhere if the nodes are equally large.
        is_unrestricted = (replicas.count == 2) & (np.ptp(rule.node_sizes) == 0)
    else:
        limits = _ranges_keeping_order(replicas, last_gpu)
        # The order does not matter if every replica serves equally many of the G = `rule.ranks`
        # ranks. `senders` is the number that each one serves.
        has_unequal_share = rule.senders(replicas) * replicas.count != rule.ranks
        is_unrestricted = _count_per_expert(replicas, has_unequal_share) == 0

    # All other slots, including those of experts with a single replica, may move anywhere.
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
    # Start with the whole node.
    node = rule.node_of_gpu[replicas.gpu]
    lowest = np.searchsorted(rule.node_of_gpu, node)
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
    is_above = target[:, None] > ranges[..., HIGHEST]
    return np.asarray(is_below | is_above)
