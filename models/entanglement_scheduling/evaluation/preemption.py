"""Validation and qubit reservations of preemptive schedules.

Each repetition is a job; jobs are numbered row after row. A job runs in pieces: a piece executes
the protocol's slots [begin, end), from the schedule's slot `start` on. The pieces of a job must
cover its protocol once and in order.

In a plan, `demand` has an entry per row. The columns `row`, `repetition`, `begin`, `end` and
`start` have an entry per piece.

`preempted_timetable` checks this, builds the timetable as if no job paused, and then stretches each
qubit reservation over the pauses within it, since a qubit that holds a pair stays occupied.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.evaluation.timetable import (
    Reservations,
    Timetable,
    build_timetable,
)
from planner.models.entanglement_scheduling.plan import Operation, PreemptedPlan, Protocol
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "pieces-missing": (
        "The pieces of a preempted repetition do not cover its protocol exactly once, in order.",
        "slots 0 to 3 and 5 to 7",
    ),
    "pieces-overlapping": ("Two pieces of a repetition run at once.", "both from slot 4 on"),
}


@dataclass(frozen=True, slots=True)
class _Pieces:
    """The pieces of all jobs, sorted by job and start; each array has one entry per piece."""

    job: IntArray
    begin: IntArray
    end: IntArray
    start: IntArray

    def schedule_slot(self, job: IntArray, slot: IntArray) -> IntArray:
        """Return the slots of the schedule in which jobs run the given slots of their protocols."""
        # Find each job's last piece with begin <= slot. The key job * width + slot sorts like the
        # pair (job, slot), so one binary search serves all jobs.
        width = 1 + max(int(self.begin.max(initial=0)), int(slot.max(initial=0)))
        piece = np.searchsorted(self.job * width + self.begin, job * width + slot, side="right") - 1

        times: IntArray = self.start[piece] + slot - self.begin[piece]
        return times


def preempted_timetable(
    view: View, plan: PreemptedPlan, shapes: Sequence[Shape]
) -> Timetable | Violation:
    """Return the timetable of a preemptive plan, or the first violation among its pieces.

    `shapes` gives the length and the qubit usage of each row's protocol, without pauses.
    """
    repetitions = view.hyperperiod // view.period[plan.demand]
    violation = _column_violation(plan, repetitions)
    if violation is not None:
        return violation

    # Sort the pieces by job and then by start, and check that they cover each job.
    first_job = np.cumsum(repetitions) - repetitions  # By row.
    job = first_job[plan.row] + plan.repetition
    order = np.lexsort((plan.start, job))
    pieces = _Pieces(job[order], plan.begin[order], plan.end[order], plan.start[order])

    protocol_length = np.array([shape.length for shape in shapes], dtype=np.int64)
    job_length = np.repeat(protocol_length, repetitions)
    violation = _piece_violation(view, plan, pieces, job_length)
    if violation is not None:
        return violation

    jobs = np.arange(len(job_length))
    first_piece = np.searchsorted(pieces.job, jobs)
    unpaused = build_timetable(view, plan.demand, shapes, pieces.start[first_piece])
    return replace(
        unpaused,
        end=pieces.schedule_slot(jobs, job_length - 1) + 1,
        held=_reservations_with_pauses(unpaused, pieces, first_job),
    )


def with_pauses(protocol: Protocol, begin: IntArray, start: IntArray) -> Protocol:
    """Return a protocol whose operation times include the pauses, starting in slot 0.

    Parameters
    ----------
    begin, start
        (pieces,): first slot of each piece within the protocol, and the slot it runs in; in order.

    """
    # Treat the pieces as those of one job. `schedule_slot` never reads `end`, so any value will do.
    job = np.zeros(len(begin), dtype=np.int64)
    pieces = _Pieces(job, begin, end=begin, start=start - start[0])

    def moved(operation: Operation) -> Operation:
        slots = np.array([operation.start, operation.start + operation.duration - 1])
        first, last = pieces.schedule_slot(np.zeros(2, dtype=np.int64), slots).tolist()
        return operation.model_copy(update={"start": first, "duration": last + 1 - first})

    return Protocol(operations=tuple(moved(operation) for operation in protocol.operations))


def _reservations_with_pauses(
    unpaused: Timetable, pieces: _Pieces, first_job: IntArray
) -> Reservations:
    """Stretch each reservation from where its first slot runs to where its last slot runs."""
    # Each reservation holds one qubit in the schedule's slots [begin, end), for the job with its
    # `row` and `repetition`.
    held = unpaused.held
    job = first_job[held.row] + held.repetition
    job_start = unpaused.start[job]

    # Subtracting `job_start` gives slots within the protocol. `end` is exclusive, so map the last
    # slot before it: a pause that follows the reservation must not lengthen it.
    begin = pieces.schedule_slot(job, held.begin - job_start)
    end = pieces.schedule_slot(job, held.end - job_start - 1) + 1
    return replace(held, begin=begin, end=end)


def _column_violation(plan: PreemptedPlan, repetitions: IntArray) -> Violation | None:
    """Return a violation if the plan's columns differ in length, or name a job that is missing."""
    for name in ("row", "repetition", "begin", "end"):
        entries = len(getattr(plan, name))
        if entries != len(plan.start):
            return _shape_violation(name, f"{entries} entries for {len(plan.start)} pieces")

    if not ((plan.row >= 0) & (plan.row < len(repetitions))).all():
        return _shape_violation("row", "a piece belongs to no row")
    if not ((plan.repetition >= 0) & (plan.repetition < repetitions[plan.row])).all():
        return _shape_violation("repetition", "a piece belongs to no repetition")
    return None


def _piece_violation(
    view: View, plan: PreemptedPlan, pieces: _Pieces, job_length: IntArray
) -> Violation | None:
    """Return a violation for the first job whose pieces leave a gap or overlap, if any."""
    # Compare each piece with its neighbours. Without any pieces, `append` would still give one
    # entry, which `[:count]` removes.
    count = len(pieces.job)
    is_first = np.append(True, pieces.job[1:] != pieces.job[:-1])[:count]
    is_last = np.append(is_first[1:], True)[:count]
    previous_end = np.append(0, pieces.end[:-1])[:count]

    # A piece must continue where the previous one ended, and the last must finish the protocol.
    expected_begin = np.where(is_first, 0, previous_end)
    is_broken = (pieces.begin != expected_begin) | (pieces.end <= pieces.begin)
    is_broken |= is_last & (pieces.end != job_length[pieces.job])

    has_pieces = np.zeros(len(job_length), dtype=bool)
    has_pieces[pieces.job] = True
    incomplete = np.unique(np.append(np.flatnonzero(~has_pieces), pieces.job[is_broken]))
    if len(incomplete):
        where = f"{_job_name(view, plan, int(incomplete[0]))}: not every slot runs once, in order"
        return Violation(code="pieces-missing", constraint="plan.begin", where=where)

    # In the schedule, a piece must not start before the job's previous piece has stopped. Entry i
    # compares piece i + 1 with piece i; they are of the same job unless the later one is a first.
    stop = pieces.start + pieces.end - pieces.begin
    starts_too_early = pieces.start[1:] < stop[:-1]
    overlaps = np.flatnonzero(~is_first[1:] & starts_too_early)
    if len(overlaps):
        where = f"{_job_name(view, plan, int(pieces.job[overlaps[0]]))}: two pieces run at once"
        return Violation(code="pieces-overlapping", constraint="plan.start", where=where)
    return None


def _job_name(view: View, plan: PreemptedPlan, job: int) -> str:
    """Return the demand and the repetition of a job, for messages."""
    repetitions = view.hyperperiod // view.period[plan.demand]
    row = int(np.searchsorted(np.cumsum(repetitions), job, side="right"))
    name = view.demands[int(plan.demand[row])].name
    return f"{name}, repetition {job - int(repetitions[:row].sum())}"


def _shape_violation(column: str, where: str) -> Violation:
    return Violation(code="plan-shape", constraint=f"plan.{column}", where=where)
