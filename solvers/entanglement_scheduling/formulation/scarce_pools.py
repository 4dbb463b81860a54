"""Presolve: removal of redundant pool constraints, and decomposition into connected components."""

import math
from collections.abc import Collection
from dataclasses import dataclass, replace

from planner.solvers.entanglement_scheduling.common.jobs import JobSet, Segments, max_overlap

PoolUsage = dict[tuple[int, int], Segments]
"""(job index, mode index) -> intervals on one pool."""


@dataclass(frozen=True, slots=True)
class ScarcePool:
    """A qubit pool whose capacity constraint can be violated."""

    pool: int
    capacity: int
    held: PoolUsage


def scarce_pools(jobs: JobSet, busy: Collection[int] = ()) -> list[ScarcePool]:
    """Return the pools whose capacity constraints are neither trivial nor dominated.

    On a pool of one qubit, a gap in which no other job fits counts as reserved, and the pool is
    dominated if all its intervals lie within those of another such pool. Pools in `busy` also have
    fixed reservations, and are kept unchanged.
    """
    usage: dict[int, PoolUsage] = {}
    for index, job in enumerate(jobs.jobs):
        for mode_index, mode in enumerate(job.modes):
            for pool, spans in mode.held:
                usage.setdefault(pool, {})[index, mode_index] = spans
    pools = []
    for pool, held in sorted(usage.items()):
        capacity = jobs.capacity[pool]
        if pool in busy:
            pools.append(ScarcePool(pool, capacity, held))
            continue
        if capacity == 1:
            held = _close_unusable_gaps(held)
        if _peak_demand(held) > capacity:
            pools.append(ScarcePool(pool, capacity, held))
    return _undominated(pools, busy)


def _peak_demand(held: PoolUsage) -> int:
    """Return the sum over the jobs of their peak use in any mode."""
    peak: dict[int, int] = {}
    for (index, _), spans in held.items():
        peak[index] = max(peak.get(index, 0), max_overlap(spans))
    return sum(peak.values())


def _close_unusable_gaps(held: PoolUsage) -> PoolUsage:
    """Return the intervals, with the gaps closed that are too short for any other job."""
    shortest_of: dict[int, int] = {}
    for (index, _), spans in held.items():
        shortest = min(end - begin for begin, end in spans)
        shortest_of[index] = min(shortest_of.get(index, shortest), shortest)
    min_gap = {
        index: min((size for other, size in shortest_of.items() if other != index), default=0)
        for index in shortest_of
    }
    return {
        (index, mode_index): _close_gaps(spans, min_gap[index])
        for (index, mode_index), spans in held.items()
    }


def _close_gaps(spans: Segments, min_gap: int) -> Segments:
    closed = [spans[0]]
    for begin, end in spans[1:]:
        if 0 <= begin - closed[-1][1] < min_gap:
            closed[-1] = (closed[-1][0], end)
        else:
            closed.append((begin, end))
    return tuple(closed)


def _undominated(pools: list[ScarcePool], busy: Collection[int]) -> list[ScarcePool]:
    kept: list[ScarcePool] = []
    for pool in sorted(pools, key=lambda pool: -sum(map(_total_length, pool.held.values()))):
        if pool.pool in busy or not any(_dominates(other, pool) for other in kept):
            kept.append(pool)
    return sorted(kept, key=lambda pool: pool.pool)


def _total_length(spans: Segments) -> int:
    return sum(end - begin for begin, end in spans)


def _dominates(large: ScarcePool, small: ScarcePool) -> bool:
    if large.capacity > 1 or small.capacity > 1:
        return False
    return all(
        key in large.held and all(_inside(span, large.held[key]) for span in spans)
        for key, spans in small.held.items()
    )


def _inside(span: tuple[int, int], spans: Segments) -> bool:
    return any(begin <= span[0] and span[1] <= end for begin, end in spans)


def independent_components(jobs: JobSet) -> list[JobSet]:
    """Return the components of jobs that share scarce pools, smallest first, by union-find.

    A component gets the hyperperiod of its own periods if that loses no schedule: if all its jobs
    are strictly periodic, or if time is not cyclic and no positive jitter limit couples consecutive
    cycles. The first cycle of any schedule can then be repeated.
    """
    parent = list(range(len(jobs.jobs)))

    def root(index: int) -> int:
        while parent[index] != index:
            parent[index] = parent[parent[index]]
            index = parent[index]
        return index

    for pool in scarce_pools(jobs):
        users = [index for index, _ in pool.held]
        for index in users[1:]:
            parent[root(index)] = root(users[0])
    members: dict[int, list[int]] = {}
    for index in range(len(jobs.jobs)):
        members.setdefault(root(index), []).append(index)
    components = [
        _with_own_hyperperiod(jobs.restricted_to([jobs.jobs[index] for index in indices]))
        for indices in members.values()
    ]
    return sorted(components, key=lambda component: component.repetitions)


def _with_own_hyperperiod(component: JobSet) -> JobSet:
    periodic = all(job.jitter == 0 for job in component.jobs)
    plain = not component.wraps and all(job.jitter in (None, 0) for job in component.jobs)
    if not periodic and not plain:
        return component
    return replace(component, hyperperiod=math.lcm(*(job.period for job in component.jobs)))
