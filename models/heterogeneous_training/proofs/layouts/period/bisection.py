"""Galloping search for the longest iteration time that the period bound can refute.

`is_open` tests one time for each configuration. If it refutes the time, that is a lower bound;
otherwise the time is called *open*. The search raises each bound until an open time lies within a
relative `precision` above it.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.proofs.layouts.best_case.sends import NEVER
from planner.models.heterogeneous_training.proofs.layouts.period.sweep import is_open
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation

# These affect only the speed.
_FIRST_GROWTH = 1.2
"""The factor by which the first round of a bisection tries to raise a bound."""
_PROBES_AT_ONCE = 32
"""Testing this many times in one call costs little more than testing one."""


def bisect_bounds(
    relaxation: Relaxation,
    low: FloatArray,
    cutoff: FloatArray,
    precision: float,
    tick: Callable[[], None],
) -> FloatArray:
    """Return the period bound of each configuration, which lies between `low` and `cutoff`.

    Each round tests geometrically spaced times above `low`. Their range starts small, and grows
    from round to round until it reaches a time that is open (galloping search).
    """
    # The time `low` is a valid bound, and at `high` the configuration is open.
    low = low.copy()
    high = np.minimum(cutoff, NEVER)
    growth = _FIRST_GROWTH

    while True:
        unsettled = np.flatnonzero(high > low * (1 + precision))
        if len(unsettled) == 0:
            return low

        # The probes divide the range above `low` into equal ratios. If `growth` is 2, the range
        # ends at 4 `low` at the latest. One probe is then at 2 `low`, and three are at 1.4, 2 and
        # 2.8 times `low`.
        probes = max(_PROBES_AT_ONCE // len(unsettled), 1)
        range_ratio = np.minimum(high[unsettled] / low[unsettled], growth**2)
        exponents = np.arange(1, probes + 1)[:, None] / (probes + 1)
        times = low[unsettled] * range_ratio**exponents  # [probe, configuration]

        repeated = relaxation.take(np.tile(unsettled, probes))
        survives = is_open(repeated, times.ravel(), tick, precision).reshape(times.shape)

        # The lowest open time becomes `high`. All probes below it were refuted, and the highest of
        # them becomes `low`.
        high[unsettled] = np.where(survives, times, high[unsettled]).min(axis=0)
        low[unsettled] = np.where(times < high[unsettled], times, low[unsettled]).max(axis=0)
        growth = min(growth**2, NEVER)
