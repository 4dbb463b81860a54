"""Admission and starts as a constraint programme of CP-SAT.

Every repetition holds optional intervals: on a pool of one qubit they do not overlap, on a larger
one they stay below its size. Strictly periodic jobs have one phase; see `add_phases`.
"""

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.model.jobs import Job, Jobs, Segments
from planner.solvers.entanglement_scheduling.model.scarce_pools import Pool, scarce_pools
from planner.solvers.entanglement_scheduling.model.symmetry import alike, exchanges

Starts = dict[int, tuple[int, tuple[int, ...]]]
"""Demand -> (alternative, first slot of each repetition)."""
Busy = Mapping[int, Sequence[tuple[int, int, int]]]
"""Pool -> (begin, end, qubits) held by others."""
Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
Own = dict[int, Segments]
"""Pool -> intervals of one way."""


class Span(NamedTuple):
    """An optional interval that holds some qubits of a pool, such as one for each lane."""

    begins: list[Any]
    """Its start, and the start one hyperperiod earlier if it may wrap around."""
    size: int
    literal: Any
    qubits: int


@dataclass(frozen=True, slots=True)
class Built:
    """A model, and its variables that say what is admitted and when it starts."""

    model: Any
    jobs: Jobs
    admit: list[list[Any]]
    """Per job, the literal of each way."""
    start: list[list[Any]]
    """Per job, the start of each repetition; that of the first alone where it has a phase."""

    def starts(self, values: FloatArray) -> Starts:
        """Return what the values of all variables admit."""
        found: Starts = {}
        for job, admit, start in zip(self.jobs.jobs, self.admit, self.start, strict=True):
            chosen = [
                way
                for way, literal in zip(job.ways, admit, strict=True)
                if values[literal.index] > 0.5
            ]
            if chosen:
                times = np.rint([values[each.index] for each in start]).astype(np.int64)
                if len(times) == 1:
                    count = self.jobs.hyperperiod // job.period
                    times = times[0] + np.arange(count) * job.period
                found[job.demand] = (chosen[0].alternative, tuple(times.tolist()))
        return found

    def hint(self, starts: Starts, *, refuse: bool = True) -> None:
        """Begin the search at a schedule; demands that it leaves out are refused if so said."""
        for job, admit, start in zip(self.jobs.jobs, self.admit, self.start, strict=True):
            if job.demand not in starts and not refuse:
                continue
            alternative, times = starts.get(job.demand, (None, ()))
            for way, literal in zip(job.ways, admit, strict=True):
                self.model.add_hint(literal, way.alternative == alternative)
            for each, time in zip(start, times, strict=False):
                self.model.add_hint(each, time)


def build(
    jobs: Jobs,
    *,
    strict: bool = False,
    busy: Busy | None = None,
    conflicts: Sequence[Sequence[int]] = (),
    break_symmetry: bool = True,
) -> Built:
    """Return the model of all schedules.

    Parameters
    ----------
    strict
        Whether every job is strictly periodic.
    busy
        What is held within the hyperperiod by jobs that are not in the model.
    conflicts
        Demands of which at most one can be admitted.
    break_symmetry
        Whether to leave out schedules that differ only in interchangeable demands.
    """
    cp_model = load_cp_model()

    model = cp_model.CpModel()
    admit = [[model.new_bool_var("") for _ in job.ways] for job in jobs.jobs]
    start = [
        _add_starts(model, jobs, job, own, strict)
        for job, own in zip(jobs.jobs, admit, strict=True)
    ]
    built = Built(model, jobs, admit, start)
    for job, own in zip(jobs.jobs, admit, strict=True):
        if job.mandatory:
            model.add_exactly_one(own)
        else:
            model.add_at_most_one(own)
    place = {job.demand: place for place, job in enumerate(jobs.jobs)}
    for group in conflicts:
        members = [place[each] for each in group if each in place]
        if len(members) > 1:
            model.add_at_most_one([literal for each in members for literal in admit[each]])
    pools = scarce_pools(jobs, busy or {})
    for pool in pools:
        _add_room(built, pool)
    periodic = [len(own) == 1 for own in start]
    if all(periodic) and not busy:
        add_phases(built, [pool for pool in pools if pool.capacity == 1])
        pools = [pool for pool in pools if pool.capacity > 1]
    for pool in pools:
        _add_pool(built, pool, (busy or {}).get(pool.pool, ()))
    if break_symmetry and not busy:
        _add_order(built)
    worth = sum(
        way.value * literal
        for job, own in zip(jobs.jobs, admit, strict=True)
        for way, literal in zip(job.ways, own, strict=True)
    )
    (model.minimize if jobs.minimises else model.maximize)(worth)
    return built


def _add_starts(model: Any, jobs: Jobs, job: Job, admit: list[Any], strict: bool) -> list[Any]:
    """Return the start of each repetition, or of the first, within its window."""
    count, period = jobs.hyperperiod // job.period, job.period
    slack = period - min(way.length for way in job.ways)
    if strict or job.jitter == 0 or count == 1:
        phase = model.new_int_var(0, period - 1 if jobs.wraps else slack, "")
        if not jobs.wraps:
            _add_ends(model, job, admit, [phase], 0)
        return [phase]
    release, last = 0, slack
    if jobs.wraps:
        release, last = model.new_int_var(0, period - 1, ""), slack + period - 1
    starts = [model.new_int_var(k * period, k * period + last, "") for k in range(count)]
    _add_ends(model, job, admit, starts, release)
    if jobs.wraps:
        for k, each in enumerate(starts):
            model.add(each - release >= k * period)
    if job.jitter is not None and job.jitter < slack:
        again = [*starts[1:], starts[0] + jobs.hyperperiod]
        for each, after in zip(starts, again, strict=True):
            model.add_linear_constraint(after - each, period - job.jitter, period + job.jitter)
    return starts


def _add_ends(model: Any, job: Job, admit: list[Any], starts: list[Any], release: Any) -> None:
    """End every repetition within its window, whichever way is chosen."""
    for way, literal in zip(job.ways, admit, strict=True):
        for k, each in enumerate(starts):
            last = (k + 1) * job.period - way.length
            if not isinstance(release, int) or each.proto.domain[1] > last:
                model.add(each - release <= last).only_enforce_if(literal)


def _add_room(built: Built, pool: Pool) -> None:
    """Bound the slots that all repetitions hold of a pool."""
    whole = pool.capacity * built.jobs.hyperperiod
    terms, most = [], 0
    for (place, option), held in pool.held.items():
        count = built.jobs.hyperperiod // built.jobs.jobs[place].period
        work = count * sum(end - begin for begin, end in held)
        terms.append(work * built.admit[place][option])
        most += work
    if most > whole:
        built.model.add(sum(terms) <= whole)


def _add_pool(built: Built, pool: Pool, busy: Sequence[tuple[int, int, int]]) -> None:
    """Keep the intervals of a pool within its size."""
    model, jobs = built.model, built.jobs
    spans: list[Span] = []
    for (place, option), held in pool.held.items():
        job, literal = jobs.jobs[place], built.admit[place][option]
        first, qubits_of = built.start[place], Counter(held)
        for k in range(jobs.hyperperiod // job.period):
            base, offset = (first[0], k * job.period) if len(first) == 1 else (first[k], 0)
            latest = offset + base.proto.domain[1]
            for (begin, end), qubits in qubits_of.items():
                begins = [base + (offset + begin)]
                if jobs.wraps and latest + end > jobs.hyperperiod:
                    begins.append(base + (offset + begin - jobs.hyperperiod))
                spans.append(Span(begins, end - begin, literal, qubits))
    if jobs.wraps and pool.capacity > 1 and not busy:
        _add_qubits(model, spans, pool.capacity)
        return
    intervals = [
        model.new_optional_fixed_size_interval_var(begin, span.size, span.literal, "")
        for span in spans
        for begin in span.begins
    ]
    fixed = [model.new_fixed_size_interval_var(b, e - b, "") for b, e, _ in busy]
    if pool.capacity == 1:
        model.add_no_overlap([*intervals, *fixed])
    else:
        levels = [span.qubits for span in spans for _ in span.begins]
        levels += [level for _, _, level in busy]
        model.add_cumulative([*intervals, *fixed], levels, pool.capacity)


def _add_qubits(model: Any, spans: Sequence[Span], capacity: int) -> None:
    """Name the qubits of each interval: on a circle, counting them is not enough."""
    by_qubit: list[list[Any]] = [[] for _ in range(capacity)]
    for span in spans:
        chosen = [model.new_bool_var("") for _ in by_qubit]
        model.add(sum(chosen) == span.qubits * span.literal)
        for intervals, literal in zip(by_qubit, chosen, strict=True):
            intervals += [
                model.new_optional_fixed_size_interval_var(begin, span.size, literal, "")
                for begin in span.begins
            ]
    for intervals in by_qubit:
        model.add_no_overlap(intervals)


def _add_order(built: Built) -> None:
    """Look at one of the schedules that differ in who of several alike demands is who."""
    model, jobs = built.model, built.jobs
    pools = scarce_pools(jobs)
    for first, second in alike(jobs, pools):
        before, after = sum(built.admit[first]), sum(built.admit[second])
        model.add(before >= after)
        for literal in built.admit[second]:
            model.add(built.start[first][0] <= built.start[second][0]).only_enforce_if(literal)
    for each in exchanges(jobs, pools):
        share = sum(share * built.admit[other][0] for other, share in each.others)
        model.add(share >= each.least).only_enforce_if(built.admit[each.job][0])


def add_phases(built: "Built", pools: list[Pool]) -> None:
    """Keep all pairs of strictly periodic jobs apart on pools of one qubit.

    Two of them meet through the greatest common divisor g of their periods alone: intervals of
    lengths l_a and l_b at offsets o_a and o_b stay apart if
    l_a <= (phase_j + o_b - phase_i - o_a) mod g <= g - l_b. One variable per job and one domain per
    pair do, however long the hyperperiod.
    """
    held: dict[tuple[int, int], Own] = {}
    for pool in pools:
        for key, spans in pool.held.items():
            held.setdefault(key, {})[pool.pool] = spans
    for first, second in combinations(sorted(held), 2):
        if first[0] == second[0] or not held[first].keys() & held[second].keys():
            continue
        periods = [built.jobs.jobs[place].period for place, _ in (first, second)]
        free = free_differences(held[first], held[second], math.gcd(*periods))
        if not free.all():
            _add_pair(built, first, second, free)


def free_differences(first: Own, second: Own, modulus: int) -> Mask:
    """Return the residues (g,) of phase of the second less phase of the first that are allowed."""
    free = np.ones(modulus, dtype=bool)
    for pool in first.keys() & second.keys():
        for begin, end in first[pool]:
            for start, stop in second[pool]:
                # Forbidden are begin - stop < difference < end - start.
                width = min(modulus, end - begin + stop - start - 1)
                free[(begin - stop + 1 + np.arange(width)) % modulus] = False
    return free


def _add_pair(built: "Built", first: tuple[int, int], second: tuple[int, int], free: Any) -> None:
    cp_model = load_cp_model()

    model = built.model
    literals = [built.admit[place][option] for place, option in (first, second)]
    phases = [built.start[place][0] for place, _ in (first, second)]
    low, high = -phases[0].proto.domain[1], phases[1].proto.domain[1]
    allowed = low + np.flatnonzero(free[np.arange(low, high + 1) % len(free)])
    if not len(allowed):
        model.add_bool_or([literal.negated() for literal in literals])
        return
    edges = np.flatnonzero(np.diff(allowed) > 1)
    spans = zip([allowed[0], *allowed[edges + 1]], [*allowed[edges], allowed[-1]], strict=True)
    domain = cp_model.Domain.from_intervals([[int(b), int(e)] for b, e in spans])
    model.add_linear_expression_in_domain(phases[1] - phases[0], domain).only_enforce_if(*literals)
