"""Validation and qubit reservations of preemptive schedules.

Each repetition of a protocol (a job) runs in pieces, which must cover it once and in order. A qubit
that holds a pair stays reserved during the pauses.
"""

from collections.abc import Sequence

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


def preempted_timetable(
    view: View, plan: PreemptedPlan, shapes: Sequence[Shape]
) -> Timetable | Violation:
    """Return the timetable of a preemptive plan, or the first violation among its pieces.

    A segment [b, e) of a shape is held from where slot b runs to the end of where slot e - 1 runs,
    pauses between them included.
    """
    violation = _column_violation(plan)
    if violation is not None:
        return violation
    length = np.array([shape.length for shape in shapes], dtype=np.int64)
    count = view.hyperperiod // view.period[plan.demand]
    first = np.cumsum(count) - count
    if not ((plan.row >= 0) & (plan.row < len(count))).all():
        return _shape_violation("row", "a piece belongs to no row")
    if not ((plan.repetition >= 0) & (plan.repetition < count[plan.row])).all():
        return _shape_violation("repetition", "a piece belongs to no repetition")
    job = first[plan.row] + plan.repetition
    order = np.lexsort((plan.start, job))
    pieces = _Pieces(job[order], plan.begin[order], plan.end[order], plan.start[order])
    violation = _piece_violation(view, plan, pieces, np.repeat(length, count))
    if violation is not None:
        return violation
    first_piece = np.searchsorted(pieces.job, np.arange(int(count.sum())))
    rigid = build_timetable(view, plan.demand, shapes, pieces.start[first_piece])
    return Timetable(
        demand=rigid.demand,
        shapes=rigid.shapes,
        period=rigid.period,
        count=count,
        start=rigid.start,
        end=pieces.time(np.arange(int(count.sum())), np.repeat(length, count) - 1) + 1,
        held=_reservations_with_pauses(rigid, pieces, first),
    )


def with_pauses(protocol: Protocol, begin: IntArray, start: IntArray) -> Protocol:
    """Return a protocol whose operation times include the pauses, starting in slot 0.

    Parameters
    ----------
    begin, start
        (pieces,): first slot of each piece within the protocol, and the slot it runs in; in order.

    """
    job = np.zeros(len(begin), dtype=np.int64)
    pieces = _Pieces(job, begin, begin, start - start[0])

    def moved(operation: Operation) -> Operation:
        slots = np.array([operation.start, operation.start + operation.duration - 1])
        first, last = pieces.time(np.zeros(2, dtype=np.int64), slots).tolist()
        return operation.model_copy(update={"start": first, "duration": last + 1 - first})

    return Protocol(operations=tuple(moved(operation) for operation in protocol.operations))


class _Pieces:
    """The pieces of all jobs, sorted by job and start; jobs are numbered across all rows."""

    def __init__(self, job: IntArray, begin: IntArray, end: IntArray, start: IntArray) -> None:
        self.job, self.begin, self.end, self.start = job, begin, end, start

    def time(self, job: IntArray, slot: IntArray) -> IntArray:
        """Map slots of the jobs' protocols to slots of the schedule."""
        width = 1 + max(int(self.begin.max(initial=0)), int(slot.max(initial=0)))
        piece = np.searchsorted(self.job * width + self.begin, job * width + slot, side="right") - 1
        times: IntArray = self.start[piece] + slot - self.begin[piece]
        return times


def _reservations_with_pauses(rigid: Timetable, pieces: _Pieces, first: IntArray) -> Reservations:
    held = rigid.held
    job = first[held.row] + held.repetition
    offset = rigid.start[job]
    begin = pieces.time(job, held.begin - offset)
    end = pieces.time(job, held.end - offset - 1) + 1
    return Reservations(held.pool, begin, end, held.row, held.repetition, held.segment)


def _column_violation(plan: PreemptedPlan) -> Violation | None:
    columns = {name: len(getattr(plan, name)) for name in ("row", "repetition", "begin", "end")}
    for name, entries in columns.items():
        if entries != len(plan.start):
            return _shape_violation(name, f"{entries} entries for {len(plan.start)} pieces")
    return None


def _piece_violation(
    view: View, plan: PreemptedPlan, pieces: _Pieces, length: IntArray
) -> Violation | None:
    """Return a violation for the first job whose pieces leave a gap or overlap, if any."""
    is_first = np.append(True, pieces.job[1:] != pieces.job[:-1])[: len(pieces.job)]
    is_last = np.append(is_first[1:], True)[: len(pieces.job)]
    expected_begin = np.where(is_first, 0, np.append(0, pieces.end[:-1])[: len(pieces.job)])
    broken = (pieces.begin != expected_begin) | (pieces.end <= pieces.begin)
    broken |= is_last & (pieces.end != length[pieces.job])
    covered = np.zeros(len(length), dtype=bool)
    covered[pieces.job] = True
    missing = np.unique(np.append(np.flatnonzero(~covered), pieces.job[broken]))
    if len(missing):
        where = f"{_job_name(view, plan, int(missing[0]))}: not every slot runs once, in order"
        return Violation(code="pieces-missing", constraint="plan.begin", where=where)
    stop = pieces.start + pieces.end - pieces.begin
    clash = np.flatnonzero(~is_first[1:] & (pieces.start[1:] < stop[:-1]))
    if len(clash):
        where = f"{_job_name(view, plan, int(pieces.job[clash[0]]))}: two pieces run at once"
        return Violation(code="pieces-overlapping", constraint="plan.start", where=where)
    return None


def _job_name(view: View, plan: PreemptedPlan, job: int) -> str:
    count = view.hyperperiod // view.period[plan.demand]
    row = int(np.searchsorted(np.cumsum(count), job, side="right"))
    name = view.demands[int(plan.demand[row])].name
    return f"{name}, repetition {job - int(count[:row].sum())}"


def _shape_violation(column: str, where: str) -> Violation:
    return Violation(code="plan-shape", constraint=f"plan.{column}", where=where)
