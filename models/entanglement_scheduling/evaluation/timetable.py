"""The timetable: a plan expanded into repetitions and qubit reservations, and the pools' usage."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.shape import Shape, ragged_arange
from planner.models.entanglement_scheduling.view import View


@dataclass(frozen=True, slots=True)
class Reservations:
    """Reservation i holds one qubit of `pool[i]` in the slots [begin, end).

    Slots count from 0. In cyclic time they may lie beyond the hyperperiod.
    """

    pool: IntArray
    begin: IntArray
    end: IntArray
    row: IntArray
    """Row of the plan that holds it."""
    repetition: IntArray
    """Repetition within the hyperperiod, from 0."""
    segment: IntArray
    """Segment of the row's shape."""


@dataclass(frozen=True, slots=True)
class Timetable:
    """One row per admitted demand, with all its repetitions; r rows and m repetitions in total."""

    demand: IntArray
    """(r,): indices in `View.demands`."""
    shapes: tuple[Shape, ...]
    """The shape of each row."""
    period: IntArray
    """(r,): slots."""
    count: IntArray
    """(r,): repetitions within the hyperperiod."""
    start: IntArray
    """(m,): first slot of each repetition, those of row 0 first."""
    end: IntArray
    """(m,): slot after the last of each repetition."""
    held: Reservations

    @property
    def row(self) -> IntArray:
        """(m,): row of each repetition."""
        return np.repeat(np.arange(len(self.count)), self.count)

    @property
    def repetition(self) -> IntArray:
        """(m,): number of each repetition within its row."""
        return ragged_arange(self.count)

    @property
    def length(self) -> IntArray:
        """(r,): slots of each row's protocol."""
        return np.array([shape.length for shape in self.shapes], dtype=np.int64)

    @property
    def lanes(self) -> IntArray:
        """(r,): parallel attempts in each repetition of a row."""
        return np.array([shape.lanes for shape in self.shapes], dtype=np.int64)

    def starts(self, row: int) -> IntArray:
        """Return the starts of one row, (H/p,)."""
        first = int(self.count[:row].sum())
        starts: IntArray = self.start[first : first + int(self.count[row])]
        return starts


def build_timetable(
    view: View, demand: IntArray, shapes: Sequence[Shape], start: IntArray
) -> Timetable:
    """Return the timetable of a non-preemptive plan.

    Parameters
    ----------
    demand
        (r,): indices of the admitted demands.
    shapes
        One per row.
    start
        (sum of H/p,): first slot of each repetition, row after row.
    """
    demand, start = np.asarray(demand, np.int64), np.asarray(start, np.int64)
    period = view.period[demand]
    count = view.hyperperiod // period
    row, repetition = np.repeat(np.arange(len(demand)), count), ragged_arange(count)
    length = np.array([shape.length for shape in shapes], dtype=np.int64)
    pool, begin, end, first, segments = _concatenated_segments(shapes)
    # One entry for every segment of every repetition.
    segment_count = segments[row]
    owner, segment = np.repeat(np.arange(len(row)), segment_count), ragged_arange(segment_count)
    index = first[row[owner]] + segment
    held = Reservations(
        pool=pool[index],
        begin=start[owner] + begin[index],
        end=start[owner] + end[index],
        row=row[owner],
        repetition=repetition[owner],
        segment=segment,
    )
    ends = start + (length[row] if len(row) else 0)
    return Timetable(demand, tuple(shapes), period, count, start, ends, held)


def _concatenated_segments(
    shapes: Sequence[Shape],
) -> tuple[IntArray, IntArray, IntArray, IntArray, IntArray]:
    """Return pool, begin and end of all segments, and each shape's first segment and count."""
    empty = np.zeros(0, np.int64)
    segments = np.array([len(shape.pool) for shape in shapes], dtype=np.int64)
    pool, begin, end = (
        np.concatenate([empty, *(getattr(shape, name) for shape in shapes)])
        for name in ("pool", "begin", "end")
    )
    return pool, begin, end, np.cumsum(segments) - segments, segments


def occupation(view: View, rows: Timetable) -> IntArray:
    """Return how many qubits of each pool are held in each slot of the hyperperiod, (P, H)."""
    return occupied(rows.held, len(view.capacity), view.hyperperiod)


def occupied(held: Reservations, pools: int, hyperperiod: int) -> IntArray:
    """Return how many intervals of each pool cover each slot modulo the hyperperiod, (P, H).

    Parameters
    ----------
    pools
        Number of pools.
    hyperperiod
        Slots; intervals may lie anywhere and be of any length.
    """
    full_cycles, rest = np.divmod(held.end - held.begin, hyperperiod)
    begin = held.begin % hyperperiod
    end = begin + rest
    change = np.zeros((pools, hyperperiod + 1), dtype=np.int64)
    np.add.at(change, (held.pool, begin), 1)
    np.add.at(change, (held.pool, np.minimum(end, hyperperiod)), -1)
    wraps = end > hyperperiod
    change[:, 0] += np.bincount(held.pool[wraps], minlength=pools)
    np.add.at(change, (held.pool[wraps], end[wraps] - hyperperiod), -1)
    change[:, 0] += np.bincount(held.pool, full_cycles, minlength=pools).astype(np.int64)
    usage: IntArray = np.cumsum(change, axis=1)[:, :-1]
    return usage
