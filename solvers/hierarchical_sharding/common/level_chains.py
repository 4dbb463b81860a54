"""Divisor chains of sharding degrees, and sorted sets of their products over several levels.

At each level of the cluster, a plan shards the parameters s_p ways, their secondary copy s_q ways,
the gradients s_g ways and the optimizer state s_o ways. These degrees form a *chain*: in the order
s_q, s_p, s_g, s_o, each divides the next, and the last divides the level's *fanout*, its number of
members. For example, (2, 4, 4, 8) is a chain for a node of 8 GPUs.

An array of chains has one column per *state*: q, p, g, o, or only p, g, o without a secondary copy.
A *shard count* is the product of a degree over several levels. A tuple of shard counts is itself a
chain, for the product of the fanouts.
"""

import itertools
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.hierarchical_sharding.hierarchy.divisors import divisors


def level_chains(fanout: int, states: int) -> IntArray:
    """Return every chain of divisors of a fanout, each dividing the next, shape (n, states)."""
    degrees = divisors(fanout)
    chains: list[tuple[int, ...]] = [(degree,) for degree in degrees]
    for _ in range(states - 1):
        chains = [
            (*chain, degree) for chain in chains for degree in degrees if degree % chain[-1] == 0
        ]
    return np.array(chains, dtype=np.int64)


def is_chain(shard_counts: IntArray, devices: int) -> bool:
    """Return whether each shard count divides the next, and the last the number of devices."""
    return all(upper % lower == 0 for lower, upper in itertools.pairwise([*shard_counts, devices]))


def by_state(chains: IntArray) -> IntArray:
    """Return the columns of chains in the order p, q, g, o; without a secondary copy, q is p."""
    if chains.shape[1] == 4:
        return chains[:, [1, 0, 2, 3]]  # From q, p, g, o.
    return chains[:, [0, 0, 1, 2]]  # From p, g, o.


class ShardCounts:
    """A sorted set of tuples of shard counts, which gives each tuple a row number.

    It holds the distinct rows of `chains`. `sizes` lists all possible shard counts in increasing
    order.
    """

    def __init__(self, sizes: IntArray, chains: IntArray) -> None:
        self._sizes = sizes
        self._sorted_keys, first = np.unique(self._keys(chains), return_index=True)
        self.table: IntArray = chains[first]
        """One row per chain, one column per state."""

    def __len__(self) -> int:
        return len(self.table)

    def find(self, chains: IntArray) -> IntArray:
        """Return the row of each chain; every one must be there."""
        return np.searchsorted(self._sorted_keys, self._keys(chains))

    def _keys(self, chains: IntArray) -> IntArray:
        """Return one integer per chain, whose digits are the positions of its counts in `sizes`.

        With the sizes [1, 2, 4], the chain (1, 2, 4) has the key 012 in base 3.
        """
        keys = np.zeros(len(chains), dtype=np.int64)
        for column in chains.T:
            keys = keys * len(self._sizes) + np.searchsorted(self._sizes, column)
        return keys


def prefix_shard_counts(
    fanout: Sequence[int], chains_by_level: Sequence[IntArray], states: int
) -> list[ShardCounts]:
    """Return the shard counts reachable over the first 0, 1, 2, ... levels of `fanout`.

    To go from the outermost level inwards, give `fanout` and `chains_by_level` in reverse.
    """
    sizes = np.array(divisors(int(np.prod(fanout))), dtype=np.int64)
    prefixes = [ShardCounts(sizes, np.ones((1, states), dtype=np.int64))]
    for chains in chains_by_level:
        # Every tuple so far times every chain of this level: shape (tuples, chains, states).
        products = prefixes[-1].table[:, None, :] * chains[None, :, :]
        prefixes.append(ShardCounts(sizes, products.reshape(-1, states)))
    return prefixes
