"""Symmetry breaking and dominance rules among periodic jobs with the same qubit usage."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import pairwise

from planner.solvers.entanglement_scheduling.common.jobs import JobSet
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import ScarcePool

Key = tuple[object, ...]


@dataclass(frozen=True, slots=True)
class DominanceRule:
    """A job that rejected jobs, whose periods are multiples of its own, could replace at no loss.

    `others` lists (job index, repetitions). Some optimal schedule admits `job` only if it also
    admits at least `least` of these repetitions, so that the rest are too few to replace it.
    """

    job: int
    others: tuple[tuple[int, int], ...]
    least: int


def identical_pairs(jobs: JobSet, pools: list[ScarcePool]) -> Iterator[tuple[int, int]]:
    """Yield consecutive pairs of job indices within each class of interchangeable jobs."""
    signatures = _signatures(jobs, pools)
    for group in _groups(
        jobs,
        lambda index: (
            *signatures[index],
            jobs.jobs[index].period,
            tuple(mode.value for mode in jobs.jobs[index].modes),
        ),
    ):
        yield from pairwise(group)


def dominance_rules(jobs: JobSet, pools: list[ScarcePool]) -> Iterator[DominanceRule]:
    """Yield the rules that follow from an exchange argument on harmonic periods.

    Jobs with the same usage and longer periods can take over the starts of a job if they have as
    many repetitions in total. Every such exchange admits more jobs, so repeated exchanges end.
    """
    signatures = _signatures(jobs, pools)
    eligible = [
        index
        for index, job in enumerate(jobs.jobs)
        if len(job.modes) == 1 and not job.mandatory and job.jitter in (None, 0)
    ]
    for group in _groups(jobs, lambda index: signatures[index]):
        members = [index for index in group if index in set(eligible)]
        for index in members:
            rule = _dominance_rule(jobs, index, members)
            if rule is not None:
                yield rule


def _dominance_rule(jobs: JobSet, index: int, group: list[int]) -> DominanceRule | None:
    job, count = jobs.jobs[index], jobs.hyperperiod // jobs.jobs[index].period
    others, last = [], count
    for other in sorted(group, key=lambda member: jobs.jobs[member].period):
        rival = jobs.jobs[other]
        share = jobs.hyperperiod // rival.period
        is_as_valuable = rival.modes[0].value * count >= job.modes[0].value * share
        # Shares that divide one another add up to the count exactly as soon as they reach it.
        if share < count and last % share == 0 and is_as_valuable:
            others.append((other, share))
            last = share
    total = sum(share for _, share in others)
    least = total - (count - last)
    return DominanceRule(index, tuple(others), least) if others and least > 0 else None


def _signatures(jobs: JobSet, pools: list[ScarcePool]) -> list[Key]:
    """Return, per job, its limits and its usage of the scarce pools, as a hashable key."""
    held: list[dict[int, list[object]]] = [{} for _ in jobs.jobs]
    for pool in pools:
        for (index, mode_index), spans in pool.held.items():
            held[index].setdefault(mode_index, []).append((pool.pool, spans))
    return [
        (
            job.jitter,
            job.mandatory,
            tuple(
                (mode.length, tuple(held[index].get(mode_index, ())))
                for mode_index, mode in enumerate(job.modes)
            ),
        )
        for index, job in enumerate(jobs.jobs)
    ]


def _groups(jobs: JobSet, key: Callable[[int], Key]) -> Iterator[list[int]]:
    groups: dict[Key, list[int]] = {}
    for index in range(len(jobs.jobs)):
        groups.setdefault(key(index), []).append(index)
    yield from (group for group in groups.values() if len(group) > 1)
