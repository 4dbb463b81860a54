"""Baseline: exhaustive search under AMSP's cost model (Chen et al. 2023, arXiv 2311.00257, IV).

A degree vector has one sharding factor for each level of the network, innermost first. Let s_p, s_g
and s_o be those of parameters, gradients and optimizer, S_p the product of s_p, n the fanouts of
the levels, V the parameter bytes and A the micro-batches. A step then takes

    A (2 all-gathers + 1 reduce-scatter) of V over s_p
    (A - 1) all-reduces of V / S_p over s_g / s_p
    one all-reduce of V / S_p over n / s_p, and a broadcast, timed as an all-gather, over s_o / s_p

where each factor divides the next, s_g equals s_p or s_o, and a level is only used once all levels
within it are used in full. Parameters, gradients, optimizer states, activations and the reserve
take memory; buffers of gathers are not counted.

In the code, p, g and o are the indices of s_p, s_g and s_o in `DegreeVectors`, where 0 means
replicated and the last index fully sharded. The chosen plan is then evaluated with our cost model.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.costs.collectives import collective_times
from planner.models.hierarchical_sharding.hierarchy.divisors import DegreeVectors, vectors_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import Precisions, Sharding, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE_RTOL, View
from planner.solvers.contract import Answer, Run
from planner.solvers.hierarchical_sharding.common.limits import why_no_single_sharding
from planner.solvers.hierarchical_sharding.search.answers import certified_answer

MAX_VECTORS = 3_000
"""Limit on the degree vectors over consecutive ranks, all pairs of which are tried."""

Factors = tuple[IntArray, IntArray, IntArray]
"""The indices p, g and o, each with one entry per candidate plan."""


def refuses(instance: HierarchicalSharding) -> str | None:
    """Return why AMSP cannot choose, or `None`."""
    reason = why_no_single_sharding(instance)
    vectors = vectors_of(instance.view.layers[0].fanout)
    if reason is None and int(vectors.is_block.sum()) > MAX_VECTORS:
        return "there are too many factors for a brute-force search"
    return reason


def solve(instance: HierarchicalSharding, run: Run) -> Answer:
    """Return AMSP's choice, or its smallest plan if none fits by its own memory estimate."""
    if (reason := refuses(instance)) is not None:
        raise CapabilityError(reason)

    view = instance.view
    vectors = vectors_of(view.layers[0].fanout)
    factors = _factors(vectors)
    # AMSP does not choose the micro-batch size, so it gets the fewest micro-batches.
    schedule = min(range(len(view.schedules)), key=lambda index: view.schedules[index].microbatches)
    time = _times(view, vectors, factors, schedule)
    memory = _memory(view, vectors, factors, schedule)

    fits = (
        np.ones(len(time), bool) if view.memory is None else memory <= view.memory * (1 + TIE_RTOL)
    )
    best = _best(np.where(fits, time, np.inf), memory) if fits.any() else int(memory.argmin())

    s_p, s_g, s_o = (vectors.vector(int(column[best])) for column in factors)
    # AMSP does not choose bit widths, so each collective gets the first that is allowed.
    bits = Precisions.model_validate({name: view.bits(name)[0] for name in COLLECTIVES})
    # `secondary` equal to `parameters` means that the backward pass has no copy of its own.
    sharding = Sharding(parameters=s_p, secondary=s_p, gradients=s_g, optimizer=s_o, bits=bits)

    note = (
        f"AMSP's own cost model predicts {float(time[best]):.6g} s of communication per step and "
        f"{float(memory[best]) / 2**30:.6g} GiB per device."
    )
    if not fits.any():
        note += " No AMSP plan fits by AMSP's own memory estimate; this one is the smallest."
    return certified_answer(instance, run, UniformPlan(sharding=sharding, schedule=schedule), note)


def _factors(vectors: DegreeVectors) -> Factors:
    """Return the indices p, g and o of every choice that AMSP considers."""
    # `is_block` marks the vectors over consecutive ranks, which fill the inner levels first. Take
    # all pairs of them in which s_p divides s_o. `vectors.table` is [vector, level].
    blocks = np.flatnonzero(vectors.is_block)
    p, o = (grid.ravel() for grid in np.meshgrid(blocks, blocks, indexing="ij"))
    divides = (vectors.table[o] % vectors.table[p] == 0).all(axis=1)
    p, o = p[divides], o[divides]

    # Each pair appears twice: with s_g = s_p, and with s_g = s_o.
    return np.tile(p, 2), np.concatenate([p, o]), np.tile(o, 2)


def _times(view: View, vectors: DegreeVectors, factors: Factors, schedule: int) -> FloatArray:
    """Return each candidate's seconds of communication per step, by the formula above."""
    p, g, o = factors
    microbatches = view.schedules[schedule].microbatches
    unsharded = np.zeros_like(p)
    fanouts = np.full_like(p, len(vectors) - 1)

    def seconds(operation: str, inner: IntArray, outer: IntArray) -> FloatArray:
        """Return the time of a collective on the shards of `inner`, over `outer / inner`."""
        group = vectors.indices(vectors.table[outer] // vectors.table[inner])
        total = np.zeros(len(group))
        for layer in view.layers:
            # `sizes` lists the distinct shard counts, and `size_index` locates each vector's there.
            # The table has the seconds by [shard count, vector of the communicating group].
            volumes = view.parameter_bytes * layer.parameters / vectors.sizes
            table = collective_times(
                view.machine_for(operation), vectors, volumes, layer.buckets, operation
            )
            total += layer.count * table[vectors.size_index[inner], group]
        return total

    sharding = 2 * seconds("all_gather", unsharded, p) + seconds("reduce_scatter", unsharded, p)
    accumulation = seconds("all_reduce", p, g)
    sync = seconds("all_reduce", p, fanouts)
    broadcast = seconds("all_gather", p, o)
    return microbatches * sharding + (microbatches - 1) * accumulation + sync + broadcast


def _memory(view: View, vectors: DegreeVectors, factors: Factors, schedule: int) -> FloatArray:
    """Return each candidate's bytes per device by AMSP's estimate."""
    p_shards, g_shards, o_shards = (vectors.product[column] for column in factors)
    per_parameter = (
        view.parameter_bytes / p_shards
        + view.gradient_bytes / g_shards
        + view.optimizer_bytes / o_shards
    )
    return (
        view.parameters * per_parameter
        + view.schedules[schedule].activations
        + view.reserved_memory
    )


def _best(time: FloatArray, memory: FloatArray) -> int:
    """Return the fastest choice, the smallest among equally fast ones."""
    ties = np.flatnonzero(time <= time.min() * (1 + TIE_RTOL))
    return int(ties[memory[ties].argmin()])
