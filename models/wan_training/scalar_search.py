"""The verifier's search for the lowest bandwidth at which training reaches a target utilisation.

`overrun(bandwidth)` is the share by which the run takes longer than the target allows; the target
is reached where it is at most 0. Bandwidths are in B/s, from `search.lowest` to `search.highest`.
The rule `continuous` finds the root, and the other rules use a geometric grid of `search.points`.

A `cutoff` is a bandwidth to beat. The result is `None` if no bandwidth reaches the target, and may
be `None` if it would be no better than the cutoff.
"""

import math
from bisect import bisect_left
from collections.abc import Callable

from planner.models.base.rounding import COMBINATORIAL
from planner.models.wan_training.fields import Search

BANDWIDTH_TOLERANCE = 1e-13
"""The relative width of the interval at which the search for a bandwidth stops."""
TARGET_TOLERANCE = 1e-11
"""The relative error that thousands of steps may add up; a target missed by less is reached."""


def grid_bandwidth(
    overrun: Callable[[float], float], search: Search, cutoff: float | None
) -> float | None:
    """Return the first grid point that reaches the target, or for `published` the one before it."""

    def reaches_target(bandwidth: float) -> bool:
        return overrun(bandwidth) <= TARGET_TOLERANCE

    is_published = search.rule == "published"
    ratio = search.highest / search.lowest
    last = search.points - 1
    points: list[float] = [search.lowest * ratio ** (index / last) for index in range(last + 1)]

    # The cutoff is a grid point, up to the rounding tolerance `COMBINATORIAL`. `published` keeps
    # it, since reaching the target there reports the point before.
    if cutoff is not None and is_published:
        points = [point for point in points if point < cutoff * (1 + COMBINATORIAL)]
    elif cutoff is not None:
        points = [point for point in points if point < cutoff * (1 - COMBINATORIAL)]
    if not points or not reaches_target(points[-1]):
        return None

    # More bandwidth never lowers utilisation, so bisection applies.
    first_reaching = bisect_left(points, True, key=reaches_target)
    if is_published:
        return points[max(0, first_reaching - 1)]
    return points[first_reaching]


def continuous_bandwidth(
    overrun: Callable[[float], float], search: Search, cutoff: float | None
) -> float | None:
    """Return the lowest bandwidth in the search range that reaches the target."""
    low, high = search.lowest, search.highest
    allowed_overrun = TARGET_TOLERANCE
    if cutoff is not None:
        # Only a strictly better bandwidth is of interest, so rounding must not pass for a gain.
        high = cutoff * (1 - 2 * BANDWIDTH_TOLERANCE)
        allowed_overrun = 0.0

    if high < low or overrun(high) > allowed_overrun:
        return None
    if overrun(low) <= TARGET_TOLERANCE:
        return low
    return _find_root(overrun, low, high)


def _find_root(overrun: Callable[[float], float], low: float, high: float) -> float:
    """Return the lowest bandwidth without overrun, given that `low` has some and `high` has none.

    This is regula falsi with bisection as a safeguard. The overrun is piecewise linear in
    1 / bandwidth. Once both ends lie on one piece, their chord gives the exact root, and probes
    just above and below it close the interval.
    """
    low_overrun = overrun(low)
    high_overrun = min(overrun(high), 0.0)
    while high > low * (1 + 3 * BANDWIDTH_TOLERANCE):
        chord_root = (low_overrun - high_overrun) / (low_overrun / high - high_overrun / low)
        probes = (
            chord_root * (1 + BANDWIDTH_TOLERANCE),
            chord_root * (1 - BANDWIDTH_TOLERANCE),
            math.sqrt(low * high),
        )
        for probe in probes:
            if low < probe < high:
                probe_overrun = overrun(probe)
                if probe_overrun > 0:
                    low, low_overrun = probe, probe_overrun
                else:
                    high, high_overrun = probe, probe_overrun
    return high
