"""The variables of the RCPSP in `timetable`: their domains, decoding and warm start."""

from collections import Counter
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.cp_model import load_cp_model
from planner.solvers.entanglement_scheduling.common.jobs import Job, JobSet, Starts
from planner.solvers.entanglement_scheduling.formulation.scarce_pools import ScarcePool


@dataclass(frozen=True, slots=True)
class IntervalModel:
    """A CP-SAT model with its decision variables."""

    model: Any
    jobs: JobSet
    admit: list[list[Any]]
    """Per job, the literal of each mode."""
    start: list[list[Any]]
    """Per job, the start of each repetition; only the first if it is strictly periodic."""
    offset: list[Any]
    """Per job, the slot in which its first window begins: 0, or a variable in cyclic time."""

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


def new_variables(jobs: JobSet, *, strict: bool) -> IntervalModel:
    """Return a model without constraints; with `strict`, every job is strictly periodic."""
    model = load_cp_model().CpModel()
    admit = [[model.new_bool_var("") for _ in job.modes] for job in jobs.jobs]
    cp = IntervalModel(model, jobs, admit, start=[], offset=[])

    for job in jobs.jobs:
        count, period = jobs.hyperperiod // job.period, job.period
        offset, last = 0, slack_of(job)
        if strict or job.jitter == 0 or count == 1:
            count = 1
            if jobs.wraps:
                last = period - 1
        elif jobs.wraps:
            offset = model.new_int_var(0, period - 1, "")
            last += period - 1
        cp.offset.append(offset)
        cp.start.append(
            [model.new_int_var(k * period, k * period + last, "") for k in range(count)]
        )
    return cp


def slack_of(job: Job) -> int:
    """Return the slots of a period that the shortest mode leaves free."""
    return job.period - min(mode.length for mode in job.modes)


class Span(NamedTuple):
    """An optional interval that holds some qubits of a pool, such as one for each lane."""

    begins: list[Any]
    """Its start, and the start one hyperperiod earlier if it may wrap around."""
    size: int
    literal: Any
    qubits: int


def spans_of(cp: IntervalModel, pool: ScarcePool) -> list[Span]:
    """Return the intervals in which any repetition of any mode would hold a pool."""
    jobs = cp.jobs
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
    return spans
