"""Mixed-radix indexing of sharding degree vectors, and batches of plans as arrays of indices.

A machine has fanout n_l at level l, innermost first. A degree vector s shards a state s_l ways at
level l, where s_l divides n_l. For example, on 4 nodes of 8 GPUs, s = (8, 1) shards within each
node and replicates across the nodes.

All such vectors are numbered, so that costs can be tabulated by index. Index 0 is full replication,
and the last index is full sharding. A plan has the vectors s_p, s_q, s_g and s_o for the
parameters, their secondary copy (as in ZeRO++), the gradients and the optimizer state.
"""

import functools
import math
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.plan import Sharding

Vector = tuple[int, ...]
"""Sharding degrees by level, innermost first."""


@functools.cache
def divisors(number: int) -> tuple[int, ...]:
    """Return the divisors of a number in increasing order."""
    small = [d for d in range(1, math.isqrt(number) + 1) if number % d == 0]
    return tuple(sorted({*small, *(number // d for d in small)}))


class DegreeVectors:
    """Every vector s with s_l dividing the fanout n_l, numbered in mixed radix.

    Vector number i has the digit `i // stride[l] % len(divisors(n_l))` at level l. The digit d
    stands for the degree `digits[l][d]`. With the fanouts (4, 2), the possible degrees are
    (1, 2, 4) and (1, 2), and the strides are 1 and 3. Number 4 has the digits 1 and 1, and so is
    the vector (2, 2).
    """

    def __init__(self, fanout: Sequence[int]) -> None:
        self.fanout = tuple(fanout)
        self.digits = tuple(divisors(children) for children in fanout)
        """The possible degrees of each level, in increasing order."""

        radix = [len(digits) for digits in self.digits]
        self.stride = np.concatenate(([1], np.cumprod(radix)))[:-1].astype(np.int64)
        """The place value of each level in an index."""

        # The last axis of a mesh grid varies fastest, and that must be the innermost level.
        grids = np.meshgrid(*[np.array(digits) for digits in reversed(self.digits)], indexing="ij")
        self.table: IntArray = np.stack([grid.ravel() for grid in reversed(grids)], axis=1)
        """The degrees, shape (vectors, levels)."""

    def __len__(self) -> int:
        return len(self.table)

    @functools.cached_property
    def product(self) -> FloatArray:
        """Shard count of each vector, which is the size of its process group."""
        result: FloatArray = self.table.prod(axis=1).astype(np.float64)
        return result

    @functools.cached_property
    def inner(self) -> FloatArray:
        """The product s_1 ... s_{l-1} of the degrees below level l, shape (vectors, levels)."""
        ones = np.ones((len(self.table), 1), dtype=np.int64)
        below = np.cumprod(np.hstack([ones, self.table[:, :-1]]), axis=1)
        result: FloatArray = below.astype(np.float64)
        return result

    @functools.cached_property
    def sizes(self) -> FloatArray:
        """The distinct shard counts, in increasing order."""
        return np.unique(self.product)

    @functools.cached_property
    def size_index(self) -> IntArray:
        """Index of each vector's product in `sizes`."""
        return np.searchsorted(self.sizes, self.product)

    @functools.cached_property
    def is_block(self) -> NDArray[np.bool_]:
        """Whether the groups of each vector consist of consecutive ranks."""
        # Beyond the first level that is only partly spanned, every degree must be 1. With the
        # fanouts (8, 4), the vector (8, 2) is a block, but (4, 2) skips half of each node. The
        # three arrays below are (vectors, levels).
        is_partial = self.table != np.array(self.fanout)
        partial_levels_below = np.cumsum(is_partial, axis=1) - is_partial
        skips_ranks = (partial_levels_below > 0) & (self.table > 1)
        result: NDArray[np.bool_] = ~skips_ranks.any(axis=1)
        return result

    def has_rings_apart(self, plans: "PlanBatch") -> NDArray[np.bool_]:
        """Return for each plan whether its two kinds of ring collective use different levels.

        One kind runs among the GPUs that share a sharded state, and the other among the replicas of
        a shard. On different levels they use different links, and so can run concurrently. That is
        the case if parameters and gradients are, at each level, replicated or fully sharded.
        """
        splits_no_level = ((self.table == 1) | (self.table == self.fanout)).all(axis=1)
        return np.asarray(splits_no_level[plans.parameters] & splits_no_level[plans.gradients])

    def index(self, vector: Sequence[int]) -> int | None:
        """Return the index of a vector, or `None` if it does not divide the fanouts."""
        if len(vector) != len(self.fanout):
            return None

        position = 0
        for degree, digits, stride in zip(vector, self.digits, self.stride.tolist(), strict=True):
            if degree not in digits:
                return None
            position += digits.index(degree) * stride
        return position

    def indices(self, table: IntArray) -> IntArray:
        """Return the indices of valid vectors, given as an array of shape (vectors, levels)."""
        digits = [
            np.searchsorted(degrees, table[:, level]) for level, degrees in enumerate(self.digits)
        ]
        result: IntArray = np.stack(digits, axis=1) @ self.stride
        return result

    def vector(self, index: int) -> tuple[int, ...]:
        """Return the vector with an index."""
        return tuple(int(degree) for degree in self.table[index])


@functools.lru_cache(maxsize=16)
def vectors_of(fanout: tuple[int, ...]) -> DegreeVectors:
    """Return the degree vectors of a machine, cached."""
    return DegreeVectors(fanout)


@dataclass(frozen=True, slots=True)
class PlanBatch:
    """Shardings as indices into `DegreeVectors`; every column has one entry per plan."""

    parameters: IntArray
    secondary: IntArray
    gradients: IntArray
    optimizer: IntArray
    optimizer_gradients: IntArray
    """The quotient s_o / s_g, over which gradients are reduce-scattered once per step."""
    optimizer_parameters: IntArray
    """The quotient s_o / s_p, over which updated parameters are all-gathered."""

    def __len__(self) -> int:
        return len(self.parameters)

    @property
    def zero_stages(self) -> IntArray:
        """How many of optimizer state, gradients and parameters each plan shards."""
        # Only index 0 is replicated, so the sign of an index is 1 for a sharded state.
        stages: IntArray = np.sign([self.optimizer, self.gradients, self.parameters]).sum(axis=0)
        return stages

    @property
    def states(self) -> tuple[IntArray, IntArray, IntArray, IntArray]:
        """The columns s_p, s_q, s_g and s_o."""
        return self.parameters, self.secondary, self.gradients, self.optimizer

    def take(self, rows: slice | IntArray | NDArray[np.bool_]) -> "PlanBatch":
        """Return some of the plans."""
        return PlanBatch(*[getattr(self, name)[rows] for name in self.__slots__])


def batch_of(
    vectors: DegreeVectors, p: IntArray, q: IntArray, g: IntArray, o: IntArray
) -> PlanBatch:
    """Return the plans with the given indices of s_p, s_q, s_g and s_o."""
    optimizer_gradients = vectors.indices(vectors.table[o] // vectors.table[g])
    optimizer_parameters = vectors.indices(vectors.table[o] // vectors.table[p])
    return PlanBatch(p, q, g, o, optimizer_gradients, optimizer_parameters)


def as_batch(vectors: DegreeVectors, sharding: Sharding) -> PlanBatch:
    """Return a well-formed sharding as a batch of one plan."""
    states = (sharding.parameters, sharding.secondary, sharding.gradients, sharding.optimizer)
    return batch_of(vectors, *(np.array([vectors.index(vector)]) for vector in states))
