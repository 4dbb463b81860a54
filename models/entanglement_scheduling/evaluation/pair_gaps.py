"""The standard deviation of the time between a demand's consecutive delivered pairs.

Each of the L lanes of a repetition delivers a pair at its end, independently with probability p.
Pairs of one repetition have gaps of zero. With probability q = (1 - p)^L a repetition brings none,
so the next one that delivers is j repetitions later, where j is geometric. That gap is j periods,
plus the difference between the two repetitions' offsets in their periods.

With one lane and equal offsets, the deviation is period * sqrt(1 - p) / p.
"""

import math
from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.protocols.quality import Quality
from planner.models.entanglement_scheduling.view import View

MIN_SUCCESS = 1e-12
"""Success probability below which rounding errors dominate, and the deviation is unknown."""


def pair_gap_deviations(
    view: View, timetable: Timetable, qualities: Sequence[Quality]
) -> list[float | None]:
    """Return the deviation of each admitted demand, in seconds."""
    ends_by_row = np.split(timetable.end, timetable.count.cumsum())
    rows = zip(ends_by_row, timetable.lanes.tolist(), qualities, strict=False)
    return [
        view.slot * gap_deviation(ends, view.hyperperiod, lanes, quality.success)
        if quality.success >= MIN_SUCCESS
        else None
        for ends, lanes, quality in rows
    ]


def gap_deviation(ends: IntArray, cycle: int, lanes: int, success: float) -> float:
    """Return the deviation in slots, for repetitions that have these `ends` in every cycle."""
    period = cycle / len(ends)
    empty = (1 - success) ** lanes

    # The mean square of a gap between repetitions that deliver. The offsets' differences have the
    # mean zero, so their square simply adds to that of the j periods.
    offsets = ends - period * np.arange(len(ends))
    periods_squared = period**2 * (1 + empty) / (1 - empty) ** 2
    lag_weights = empty ** np.arange(len(ends))  # Of j = 1, 2, ..., modulo the repetitions.
    offsets_squared = np.average(_squared_differences(offsets), weights=lag_weights)

    # Only the last pair of a repetition is followed by such a gap.
    pairs_per_repetition = lanes * success
    mean_square = (periods_squared + offsets_squared) * (1 - empty) / pairs_per_repetition
    mean = period / pairs_per_repetition
    return math.sqrt(max(0.0, mean_square - mean**2))


def _squared_differences(values: FloatArray) -> FloatArray:
    """Return the mean squared difference of n cyclic values, at each lag from 1 to n."""
    power = np.abs(np.fft.rfft(values - values[0])) ** 2
    autocorrelation = np.fft.irfft(power, len(values)) / len(values)  # At the lags 0 to n - 1.
    differences: FloatArray = 2 * (autocorrelation[0] - np.roll(autocorrelation, -1))
    return differences
