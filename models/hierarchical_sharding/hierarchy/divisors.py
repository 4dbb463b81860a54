"""Mixed-radix indexing of sharding degree vectors, and batches of plans as arrays of indices.

A machine has fanout n_l at level l, innermost first. A degree vector s shards a state s_l ways at
level l, where s_l divides n_l. Index 0 is full replication, and the last index is full sharding. A
plan has the vectors s_p, s_q, s_g, s_o for parameters, secondary copy, gradients and optimizer.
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

    Vector number i has the digit `i // stride[l] % len(divisors(n_l))` at level l.
    """

    def __init__(self, fanout: Sequence[int]) -> None:
        self.fanout = tuple(fanout)
        self.digits = tuple(divisors(children) for children in fanout)
        radix = [len(digits) for digits in self.digits]
        self.stride = np.concatenate(([1], np.cumprod(radix)))[:-1].astype(np.int64)
        grids = np.meshgrid(*[np.array(digits) for digits in reversed(self.digits)], indexing="ij")
        self.table: IntArray = np.stack([grid.ravel() for grid in reversed(grids)], axis=1)
        """One row per vector, one column per level."""

    def __len__(self) -> int:
        return len(self.table)

    @functools.cached_property
    def product(self) -> FloatArray:
        """Shard count of each vector, which is the size of its process group."""
        result: FloatArray = self.table.prod(axis=1).astype(np.float64)
        return result

    @functools.cached_property
    def inner(self) -> FloatArray:
        """Members below each level: the product of s over the levels further in."""
        ones = np.ones((len(self.table), 1), dtype=np.int64)
        below = np.cumprod(np.hstack([ones, self.table[:, :-1]]), axis=1)
        result: FloatArray = below.astype(np.float64)
        return result

    @functools.cached_property
    def sizes(self) -> FloatArray:
        """The distinct products, in increasing order."""
        return np.unique(self.product)

    @functools.cached_property
    def size_index(self) -> IntArray:
        """Index of each vector's product in `sizes`."""
        return np.searchsorted(self.sizes, self.product)

    @functools.cached_property
    def is_block(self) -> NDArray[np.bool_]:
        """Whether the groups of each vector consist of consecutive ranks."""
        full = self.table == np.array(self.fanout)
        # Beyond the first level that is not full, every level must be 1.
        above_partial = np.cumsum(~full, axis=1) - ~full > 0
        result: NDArray[np.bool_] = ~(above_partial & (self.table > 1)).any(axis=1)
        return result

    def has_rings_apart(self, plans: "PlanBatch") -> NDArray[np.bool_]:
        """Return the plans whose rings inside and between shard groups share no level."""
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
        """Return the indices of vectors, given one per row."""
        digits = [np.searchsorted(d, table[:, level]) for level, d in enumerate(self.digits)]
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
    """The quotient s_o / s_g."""
    optimizer_parameters: IntArray
    """The quotient s_o / s_p."""

    def __len__(self) -> int:
        return len(self.parameters)

    @property
    def zero_stages(self) -> IntArray:
        """How many of optimizer state, gradients and parameters each plan shards."""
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
    quotients = [vectors.indices(vectors.table[o] // vectors.table[inner]) for inner in (g, p)]
    return PlanBatch(p, q, g, o, *quotients)


def as_batch(vectors: DegreeVectors, sharding: Sharding) -> PlanBatch:
    """Return a well-formed sharding as a batch of one plan."""
    states = (sharding.parameters, sharding.secondary, sharding.gradients, sharding.optimizer)
    return batch_of(vectors, *(np.array([vectors.index(vector)]) for vector in states))
