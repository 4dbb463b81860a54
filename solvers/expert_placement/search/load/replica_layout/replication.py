"""Greedy choice of the experts' numbers of replicas, if a replica rule makes shares unequal.

Each of n independent layers has E experts, and `width` slots on G GPUs. Each GPU, as a *rank*,
sends tokens, and the serving engine's *replica rule* decides which replica gets them. Under the
rule `Nearest`, that is a replica on the rank's own GPU, else the first one in its node, else any
one.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.replica_rules import (
    Nearest,
    ReplicaRule,
)


def replications(rule: ReplicaRule, weights: FloatArray, width: int) -> Iterator[IntArray]:
    """Yield several choices [n, width] of each replica's expert, for the loads `weights` [n, E].

    More replicas can raise an expert's largest share. Under `Nearest` with two nodes of 8 GPUs, 8
    replicas in one node take 1/8 each. Of 9 replicas, some node has at most 4, and its first one
    serves at least 5 of the 16 ranks. Each choice therefore replicates greedily, but skips some
    replica counts.
    """
    # For each number of replicas from 1 to G, `largest_share` is a lower bound on the share of the
    # heaviest replica, whatever the layout.
    counts = np.arange(1, len(rule.node_of_gpu) + 1)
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

    counts: IntArray = np.ones(weights.shape, dtype=np.int64)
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
        increase_of_busiest = increase[rows, busiest]
        spare_slot = np.minimum(slots_left, 1)
        added = np.where(can_increase, increase_of_busiest, spare_slot)
        counts[rows, expert] += added
        slots_left -= added

    experts = np.tile(np.arange(weights.shape[1]), len(rows))
    return experts.repeat(counts.ravel()).reshape(len(rows), width)
