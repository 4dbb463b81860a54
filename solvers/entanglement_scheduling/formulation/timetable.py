"""CP-SAT model of admission, protocol choice and periodic start times.

Each job has a literal per mode (protocol) and a start per repetition. Its qubit reservations are
optional intervals, under a no-overlap constraint on pools of one qubit and a cumulative constraint
on larger ones. Strictly periodic jobs have a single phase; see `add_phase_constraints`.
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
from planner.solvers.entanglement_scheduling.common.jobs import Job, JobSet, Segments, Starts
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import (
    ScarcePool,
    scarce_pools,
)
from planner.solvers.entanglement_scheduling.formulation.symmetry import (
    dominance_rules,
    identical_pairs,
)

FixedUsage = Mapping[int, Sequence[tuple[int, int, int]]]
"""Pool -> (begin, end, qubits) reserved by jobs outside the model."""
Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]
ModeIntervals = dict[int, Segments]
"""Pool -> intervals of one mode."""


class Span(NamedTuple):
    """An optional interval that holds some qubits of a pool, such as one for each lane."""

    begins: list[Any]
    """Its start, and the start one hyperperiod earlier if it may wrap around."""
    size: int
    literal: Any
    qubits: int


@dataclass(frozen=True, slots=True)
class IntervalModel:
    """A CP-SAT model with its decision variables."""

    model: Any
    jobs: JobSet
    admit: list[list[Any]]
    """Per job, the literal of each mode."""
    start: list[list[Any]]
    """Per job, the start of each repetition; only the first if it is strictly periodic."""

    def starts(self, values: FloatArray) -> Starts:
        """Decode the schedule of a solution."""
        schedule: Starts = {}
        for job, admit, start in zip(self.jobs.jobs, self.admit, self.start, strict=True):
            chosen = [
                mode
                for mode, literal in zip(job.modes, admit, strict=True)
                if values[literal.index] > 0.5
            ]
            if chosen:
                times = np.rint([values[variable.index] for variable in start]).astype(np.int64)
                if len(times) == 1:
                    count = self.jobs.hyperperiod // job.period
                    times = times[0] + np.arange(count) * job.period
                schedule[job.demand] = (chosen[0].alternative, tuple(times.tolist()))
        return schedule

    def hint(self, starts: Starts, *, refuse: bool = True) -> None:
        """Warm-start from a schedule; with `refuse`, absent demands are hinted as rejected."""
        for job, admit, start in zip(self.jobs.jobs, self.admit, self.start, strict=True):
            if job.demand not in starts and not refuse:
                continue
            alternative, times = starts.get(job.demand, (None, ()))
            for mode, literal in zip(job.modes, admit, strict=True):
                self.model.add_hint(literal, mode.alternative == alternative)
            for variable, time in zip(start, times, strict=False):
                self.model.add_hint(variable, time)


def build_model(
    jobs: JobSet,
    *,
    strict: bool = False,
    busy: FixedUsage | None = None,
    conflicts: Sequence[Sequence[int]] = (),
    break_symmetry: bool = True,
) -> IntervalModel:
    """Return the model of all schedules.

    Parameters
    ----------
    strict
        Whether every job is strictly periodic.
    busy
        Reservations of jobs that are not in the model.
    conflicts
        Demands of which at most one can be admitted.
    break_symmetry
        Whether to leave out schedules that differ only in interchangeable demands.
    """
    cp_model = load_cp_model()

    model = cp_model.CpModel()
    admit = [[model.new_bool_var("") for _ in job.modes] for job in jobs.jobs]
    start = [
        _add_starts(model, jobs, job, literals, strict)
        for job, literals in zip(jobs.jobs, admit, strict=True)
    ]
    cp = IntervalModel(model, jobs, admit, start)
    for job, literals in zip(jobs.jobs, admit, strict=True):
        if job.mandatory:
            model.add_exactly_one(literals).with_name("one_protocol")
        else:
            model.add_at_most_one(literals).with_name("one_protocol")
    index_of = {job.demand: index for index, job in enumerate(jobs.jobs)}
    for group in conflicts:
        members = [index_of[demand] for demand in group if demand in index_of]
        if len(members) > 1:
            model.add_at_most_one([literal for member in members for literal in admit[member]])
    pools = scarce_pools(jobs, busy or {})
    for pool in pools:
        _add_energy_cut(cp, pool)
    periodic = [len(variables) == 1 for variables in start]
    if all(periodic) and not busy:
        add_phase_constraints(cp, [pool for pool in pools if pool.capacity == 1])
        pools = [pool for pool in pools if pool.capacity > 1]
    for pool in pools:
        _add_pool_capacity(cp, pool, (busy or {}).get(pool.pool, ()))
    if break_symmetry and not busy:
        _add_symmetry_breaking(cp)
    value = sum(
        mode.value * literal
        for job, literals in zip(jobs.jobs, admit, strict=True)
        for mode, literal in zip(job.modes, literals, strict=True)
    )
    (model.minimize if jobs.minimises else model.maximize)(value)
    return cp


def _add_starts(model: Any, jobs: JobSet, job: Job, admit: list[Any], strict: bool) -> list[Any]:
    """Return a job's start variables, constrained by its windows and its jitter limit."""
    count, period = jobs.hyperperiod // job.period, job.period
    slack = period - min(mode.length for mode in job.modes)
    if strict or job.jitter == 0 or count == 1:
        phase = model.new_int_var(0, period - 1 if jobs.wraps else slack, "")
        if not jobs.wraps:
            _add_deadlines(model, job, admit, [phase], 0)
        return [phase]
    release, last = 0, slack
    if jobs.wraps:
        release, last = model.new_int_var(0, period - 1, ""), slack + period - 1
    starts = [model.new_int_var(k * period, k * period + last, "") for k in range(count)]
    _add_deadlines(model, job, admit, starts, release)
    if jobs.wraps:
        for k, start in enumerate(starts):
            model.add(start - release >= k * period).with_name("window")
    if job.jitter is not None and job.jitter < slack:
        successors = [*starts[1:], starts[0] + jobs.hyperperiod]
        for start, after in zip(starts, successors, strict=True):
            deviation = after - start - period
            model.add_linear_constraint(deviation, -job.jitter, job.jitter).with_name("jitter")
    return starts


def _add_deadlines(model: Any, job: Job, admit: list[Any], starts: list[Any], release: Any) -> None:
    """End every repetition within its window, whichever mode is chosen."""
    for mode, literal in zip(job.modes, admit, strict=True):
        for k, start in enumerate(starts):
            last = (k + 1) * job.period - mode.length
            if not isinstance(release, int) or start.proto.domain[1] > last:
                model.add(start - release <= last).with_name("window").only_enforce_if(literal)


def _add_energy_cut(cp: IntervalModel, pool: ScarcePool) -> None:
    """Add the redundant constraint that the total qubit time fits into a pool."""
    available = pool.capacity * cp.jobs.hyperperiod
    terms, total_work = [], 0
    for (index, mode_index), held in pool.held.items():
        count = cp.jobs.hyperperiod // cp.jobs.jobs[index].period
        work = count * sum(end - begin for begin, end in held)
        terms.append(work * cp.admit[index][mode_index])
        total_work += work
    if total_work > available:
        cp.model.add(sum(terms) <= available).with_name("energy")


def _add_pool_capacity(
    cp: IntervalModel, pool: ScarcePool, busy: Sequence[tuple[int, int, int]]
) -> None:
    """Keep the intervals of a pool within its size."""
    model, jobs = cp.model, cp.jobs
    spans: list[Span] = []
    for (index, mode_index), held in pool.held.items():
        job, literal = jobs.jobs[index], cp.admit[index][mode_index]
        first, qubits_of = cp.start[index], Counter(held)
        for k in range(jobs.hyperperiod // job.period):
            base, offset = (first[0], k * job.period) if len(first) == 1 else (first[k], 0)
            latest = offset + base.proto.domain[1]
            for (begin, end), qubits in qubits_of.items():
                begins = [base + (offset + begin)]
                if jobs.wraps and latest + end > jobs.hyperperiod:
                    begins.append(base + (offset + begin - jobs.hyperperiod))
                spans.append(Span(begins, end - begin, literal, qubits))
    if jobs.wraps and pool.capacity > 1 and not busy:
        _add_qubit_assignment(model, spans, pool.capacity)
        return
    intervals = [
        model.new_optional_fixed_size_interval_var(begin, span.size, span.literal, "")
        for span in spans
        for begin in span.begins
    ]
    fixed = [model.new_fixed_size_interval_var(b, e - b, "") for b, e, _ in busy]
    if pool.capacity == 1:
        model.add_no_overlap([*intervals, *fixed]).with_name("capacity")
    else:
        levels = [span.qubits for span in spans for _ in span.begins]
        levels += [level for _, _, level in busy]
        model.add_cumulative([*intervals, *fixed], levels, pool.capacity).with_name("capacity")


def _add_qubit_assignment(model: Any, spans: Sequence[Span], capacity: int) -> None:
    """Assign physical qubits to the intervals; in cyclic time, a cumulative is not sufficient."""
    by_qubit: list[list[Any]] = [[] for _ in range(capacity)]
    for span in spans:
        chosen = [model.new_bool_var("") for _ in by_qubit]
        model.add(sum(chosen) == span.qubits * span.literal).with_name("assignment")
        for intervals, literal in zip(by_qubit, chosen, strict=True):
            intervals += [
                model.new_optional_fixed_size_interval_var(begin, span.size, literal, "")
                for begin in span.begins
            ]
    for intervals in by_qubit:
        model.add_no_overlap(intervals).with_name("assignment")


def _add_symmetry_breaking(cp: IntervalModel) -> None:
    """Order identical jobs by admission and first start, and add the dominance rules."""
    model, jobs = cp.model, cp.jobs
    pools = scarce_pools(jobs)
    for first, second in identical_pairs(jobs, pools):
        before, after = sum(cp.admit[first]), sum(cp.admit[second])
        model.add(before >= after)
        for literal in cp.admit[second]:
            model.add(cp.start[first][0] <= cp.start[second][0]).only_enforce_if(literal)
    for exchange in dominance_rules(jobs, pools):
        share = sum(share * cp.admit[other][0] for other, share in exchange.others)
        model.add(share >= exchange.least).only_enforce_if(cp.admit[exchange.job][0])


def add_phase_constraints(cp: "IntervalModel", pools: list[ScarcePool]) -> None:
    """Keep all pairs of strictly periodic jobs apart on pools of one qubit.

    Only the gcd g of two periods matters (Korst, Aarts, Lenstra and Wessels 1991). Intervals of
    lengths l_a and l_b at offsets o_a and o_b never overlap if

        l_a <= (phase_j + o_b - phase_i - o_a) mod g <= g - l_b.

    This takes one variable per job and one domain per pair, however long the hyperperiod is.
    """
    held: dict[tuple[int, int], ModeIntervals] = {}
    for pool in pools:
        for key, spans in pool.held.items():
            held.setdefault(key, {})[pool.pool] = spans
    for first, second in combinations(sorted(held), 2):
        if first[0] == second[0] or not held[first].keys() & held[second].keys():
            continue
        periods = [cp.jobs.jobs[index].period for index, _ in (first, second)]
        free = free_differences(held[first], held[second], math.gcd(*periods))
        if not free.all():
            _add_phase_difference(cp, first, second, free)


def free_differences(first: ModeIntervals, second: ModeIntervals, modulus: int) -> Mask:
    """Return which phase differences, second minus first, are collision-free modulo `modulus`."""
    free = np.ones(modulus, dtype=bool)
    for pool in first.keys() & second.keys():
        for begin, end in first[pool]:
            for start, stop in second[pool]:
                # Forbidden are begin - stop < difference < end - start.
                width = min(modulus, end - begin + stop - start - 1)
                free[(begin - stop + 1 + np.arange(width)) % modulus] = False
    return free


def _add_phase_difference(
    cp: "IntervalModel", first: tuple[int, int], second: tuple[int, int], free: Any
) -> None:
    """Restrict the phase difference of two (job, mode) pairs to the `free` residues."""
    cp_model = load_cp_model()

    model = cp.model
    literals = [cp.admit[index][mode_index] for index, mode_index in (first, second)]
    phases = [cp.start[index][0] for index, _ in (first, second)]
    low, high = -phases[0].proto.domain[1], phases[1].proto.domain[1]
    allowed = low + np.flatnonzero(free[np.arange(low, high + 1) % len(free)])
    if not len(allowed):
        model.add_bool_or([literal.negated() for literal in literals]).with_name("phase")
        return
    edges = np.flatnonzero(np.diff(allowed) > 1)
    spans = zip([allowed[0], *allowed[edges + 1]], [*allowed[edges], allowed[-1]], strict=True)
    domain = cp_model.Domain.from_intervals([[int(b), int(e)] for b, e in spans])
    apart = model.add_linear_expression_in_domain(phases[1] - phases[0], domain)
    apart.with_name("phase").only_enforce_if(*literals)
