"""Golden-section search for the best free parameter of a bound by the AM-GM inequality.

For any b > 0, 2 sqrt(x y) <= x / b + y b. A bound that applies this to all edges with one b depends
on the largest right side, so the best b minimises that maximum.
"""

import math

from planner.models.base.arrays import FloatArray

LOG_SEARCH_RADIUS = 40.0
"""Half the width of the interval of log b that `minimax_scale` searches."""
GOLDEN_SECTION_STEPS = 90
"""Enough steps to shrink that interval to the precision of a float."""


def minimax_scale(falling: FloatArray, rising: FloatArray) -> float:
    """Return the b > 0 that minimises max(falling / b + rising b), by golden-section search.

    The function is convex in log b.
    """
    start = 0.5 * math.log(float(falling.max()) / float(rising.max()))
    low, high = start - LOG_SEARCH_RADIUS, start + LOG_SEARCH_RADIUS

    def loss(log_scale: float) -> float:
        return float((falling * math.exp(-log_scale) + rising * math.exp(log_scale)).max())

    golden = (math.sqrt(5) - 1) / 2
    left, right = high - golden * (high - low), low + golden * (high - low)
    at_left, at_right = loss(left), loss(right)
    for _ in range(GOLDEN_SECTION_STEPS):
        # Cut off the interval beyond the worse inner point, and reuse the better one.
        if at_left < at_right:
            high = right
            right, at_right = left, at_left
            left = high - golden * (high - low)
            at_left = loss(left)
        else:
            low = left
            left, at_left = right, at_right
            right = low + golden * (high - low)
            at_right = loss(right)
    return math.exp((low + high) / 2)
