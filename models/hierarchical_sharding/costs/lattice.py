"""Enumeration of shardings as chains in the divisor lattice of the fanouts.

A sharding is a chain s_q | s_p | s_g | s_o | n of degree vectors (secondary copy, parameters,
gradients, optimizer state, fanouts). Divisibility holds level by level, so the chains of a machine
are the Cartesian product of those of its levels. The order of enumeration breaks ties.
"""

import functools
import itertools
import math
from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.pareto import running_minima
from planner.models.hierarchical_sharding.frameworks.rules import expressible
from planner.models.hierarchical_sharding.hierarchy.divisors import (
    DegreeVectors,
    PlanBatch,
    Vector,
    batch_of,
    divisors,
    vectors_of,
)

BATCH_SIZE = 1 << 16
"""Target number of plans per batch, so that its columns stay in the cache."""
EXPANSION_SIZE = BATCH_SIZE // 8
"""Plans that are combined with their secondary copies at a time."""


@functools.cache
def chain_count(fanout: Vector, *, secondary: bool) -> int:
    """Return the number of chains, with or without secondary copies, without listing them."""
    length = 4 if secondary else 3
    total = 1
    for children in fanout:
        ending_at = dict.fromkeys(divisors(children), 1)
        for _ in range(length - 1):
            ending_at = {b: sum(ending_at[a] for a in ending_at if b % a == 0) for b in ending_at}
        total *= sum(ending_at.values())
    return total


def all_chains(fanout: Vector, *, secondary: bool) -> Iterator[PlanBatch]:
    """Yield every chain; a batch combines those of the inner levels with some of the outer ones."""
    inner, outer_levels = _split_levels(fanout, secondary=secondary)
    if not outer_levels:
        yield PlanBatch(*inner.copy())
        return
    outer_chains = itertools.product(*(level.T for level in reversed(outer_levels)))
    outer_per_batch = math.ceil(BATCH_SIZE / inner.shape[1])
    while block := list(itertools.islice(outer_chains, outer_per_batch)):
        yield PlanBatch(*_product(np.sum(block, axis=1).T, inner))


def _product(outer: IntArray, inner: IntArray) -> IntArray:
    """Return the Cartesian product of two sets of chains [fields, chains], `inner` fastest."""
    return (outer[:, :, None] + inner[:, None, :]).reshape(len(inner), -1)


@functools.lru_cache(maxsize=16)
def _split_levels(fanout: Vector, *, secondary: bool) -> tuple[IntArray, list[IntArray]]:
    """Return the product of as many inner levels as fit into a batch, and the remaining levels."""
    # A vector's index is in mixed radix, so the contributions of the levels add up.
    inner, *outer = (
        stride * _level_digits(divisors(children), secondary=secondary)
        for children, stride in zip(fanout, vectors_of(fanout).stride, strict=True)
    )
    while outer and inner.shape[1] * outer[0].shape[1] <= BATCH_SIZE:
        inner = _product(outer.pop(0), inner)
    return inner, outer


def _level_digits(degrees: tuple[int, ...], *, secondary: bool) -> IntArray:
    """Return one level's chains as positions in `degrees`, one row per field of `PlanBatch`."""
    chains = [
        (p, q, g, o, o // g, o // p)
        for o in degrees
        for g in divisors(o)
        for p in divisors(g)
        for q in (divisors(p) if secondary else (p,))
    ]
    return np.ascontiguousarray(np.searchsorted(degrees, chains).T)


def undominated_chains(vectors: DegreeVectors, gather_time: FloatArray) -> Iterator[PlanBatch]:
    """Yield every chain except those whose secondary copy is dominated.

    A copy affects only memory and the backward all-gather, which takes `gather_time` by vector. So
    it is useful only if it is faster than having no copy, and than every smaller copy.
    """
    by_memory = np.lexsort((gather_time, -vectors.product))
    copies = []
    for degrees in vectors.table:
        # The first divisor is s_p itself, which stands for no copy.
        candidates = by_memory[(degrees % vectors.table == 0).all(axis=1)[by_memory]]
        copies.append(candidates[running_minima(gather_time[candidates])])
    lengths, all_copies = np.array(list(map(len, copies))), np.concatenate(copies)
    ends = np.cumsum(lengths)
    for batch in all_chains(vectors.fanout, secondary=False):
        for plans in split_batch(batch, EXPANSION_SIZE):
            repeats = lengths[plans.parameters]
            rows = np.repeat(np.arange(len(plans)), repeats)
            offsets = ends[plans.parameters] - np.cumsum(repeats)
            secondary = all_copies[offsets[rows] + np.arange(len(rows))]
            yield replace(plans.take(rows), secondary=secondary)


def split_batch(plans: PlanBatch, size: int) -> list[PlanBatch]:
    """Return the plans in order, in batches of at most `size`."""
    return [plans.take(slice(start, start + size)) for start in range(0, len(plans), size)]


def framework_plans(vectors: DegreeVectors, framework: str, *, secondary: bool) -> PlanBatch:
    """Return the chains that a framework can express, without visiting the whole lattice."""
    plans = _mesh_plans(vectors) if framework == "fsdp2" else block_plans(vectors)
    supported = expressible(framework, vectors, plans, keep=False)
    supported |= expressible(framework, vectors, plans, keep=True)
    if not secondary:
        supported &= plans.secondary == plans.parameters
    return plans.take(supported)


def block_plans(vectors: DegreeVectors) -> PlanBatch:
    """Return the chains in which every state is sharded over consecutive ranks."""
    blocks = np.flatnonzero(vectors.is_block)
    table = vectors.table[blocks]
    divides = (table[None, :, :] % table[:, None, :] == 0).all(axis=2)
    chains = np.arange(len(blocks))[:, None]
    for _ in ("parameters", "gradients", "optimizer"):
        row, multiple = np.nonzero(divides[chains[:, -1]])
        chains = np.hstack([chains[row], multiple[:, None]])
    q, p, g, o = blocks[chains].T
    return batch_of(vectors, p, q, g, o)


def _mesh_plans(vectors: DegreeVectors) -> PlanBatch:
    """Return the chains with one mesh for all states, and a copy over consecutive ranks of it."""
    meshes, copies = [np.arange(len(vectors))], [np.arange(len(vectors))]
    for degrees, digits, stride in zip(
        vectors.table.T, vectors.digits, vectors.stride, strict=True
    ):
        # The copy has the mesh's degrees below this level, a proper divisor at it, and 1 above.
        for digit, divisor in enumerate(digits):
            meshes.append(np.flatnonzero((degrees % divisor == 0) & (degrees > divisor)))
            copies.append(meshes[-1] % stride + digit * stride)
    mesh = np.concatenate(meshes)
    return batch_of(vectors, mesh, np.concatenate(copies), mesh, mesh)
