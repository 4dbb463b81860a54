"""First-fit search for the start times of one more periodic demand in a fixed schedule.

Prefix sums over the slots that lack a qubit test all starts of a shape (a protocol's qubit
reservations) at once. P is the number of qubit pools and H the hyperperiod.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.compiled.shape import Shape, levels_of
from planner.models.entanglement_scheduling.view import View

Mask = np.ndarray[tuple[int], np.dtype[np.bool_]]


def find_starts(
    view: View, free: IntArray, shape: Shape, period: int, jitter: int | None
) -> IntArray | None:
    """Return starts of all repetitions of one more demand beside a schedule, or `None`.

    The search is complete without a jitter limit and with zero jitter. Under any other limit it
    tries only strictly periodic starts, which satisfy every limit.

    Parameters
    ----------
    free
        (P, H): qubits of each pool that the schedule leaves free in each slot.
    period
        Slots; a divisor of H.
    jitter
        Limit in slots, or `None`.

    """
    if shape.length > period:
        return None
    fits = fitting_starts(free, shape)
    slack = period - shape.length
    by_window = np.reshape(fits, (-1, period))
    if jitter is not None:
        last = period if view.wraps else slack + 1
        phases = np.flatnonzero(np.logical_and.reduce(by_window, axis=0)[:last])
        return (
            None
            if not len(phases)
            else _absolute_starts(np.full(len(by_window), phases[0]), period)
        )
    if not view.wraps:
        inside = by_window[:, : slack + 1]
        return _absolute_starts(inside.argmax(axis=1), period) if inside.any(axis=1).all() else None
    return _cyclic_starts(fits, period, slack)


def fitting_starts(free: IntArray, shape: Shape) -> Mask:
    """Return the slots in which one repetition can start, modulo the hyperperiod, (H,)."""
    slots = free.shape[1]
    fits = np.ones(slots, dtype=bool)
    for pool, levels in levels_of(shape).items():
        for level, spans in enumerate(levels):
            lacking = free[pool] <= level
            if not lacking.any():
                continue
            # No shape is longer than its period, so it wraps around at most once.
            padded = np.concatenate([[False], lacking, lacking[: shape.length]])
            lacking_before = padded.cumsum(dtype=np.int32)
            for begin, end in spans.tolist():
                fits &= lacking_before[end : end + slots] == lacking_before[begin : begin + slots]
    return fits


def _cyclic_starts(fits: Mask, period: int, slack: int) -> IntArray | None:
    """Return the earliest starts for the first release at which every window has one."""
    count = len(fits) // period
    fits_before = np.append(0, np.cumsum(np.tile(fits, 2)))
    opens = np.arange(period)[:, None] + np.arange(count) * period
    has_start = fits_before[opens + slack + 1] > fits_before[opens]
    releases = np.flatnonzero(has_start.all(axis=1))
    if not len(releases):
        return None
    release = int(releases[0])
    feasible_starts = np.flatnonzero(np.tile(fits, 2))
    opens = release + np.arange(count) * period
    return feasible_starts[np.searchsorted(feasible_starts, opens)]


def _absolute_starts(offsets: IntArray, period: int) -> IntArray:
    """Return start slots, given the offset of each repetition in its window."""
    return offsets + np.arange(len(offsets)) * period
