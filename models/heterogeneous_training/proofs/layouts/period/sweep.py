"""The period bound: a vectorised proof that no 1F1B pipeline of a configuration takes T seconds.

Critical paths of a configuration's schedule limit the layers that each stage can hold. If no
assignment of stages to GPUs then holds the model, T is a lower bound on the iteration time of every
placement. The limits depend on:

    R   the *round trip*: the time that one micro-batch spends on all stages
    E   the length of a critical path through the forward and backward passes
    z   a stage's *closing* time after its passes: gradient synchronisation and optimizer

`check_interval` applies the limits for one interval of E, and `is_open` sweeps over the intervals.
"""

from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.heterogeneous_training.proofs.layouts.period.budgets import check_interval
from planner.models.heterogeneous_training.proofs.layouts.period.coverage import (
    covers_model,
    usable_limits,
)
from planner.models.heterogeneous_training.proofs.layouts.relaxation import Relaxation

# These three affect the strength and speed of the bound, not its validity.
_MIN_WIDTH = 0.002
"""The proof gives up if it cannot refute an interval of E whose width is this share of T."""
_MAX_INTERVALS = 60
"""It also gives up after this many intervals."""
_ZOOM = 4
"""The factor by which an interval is narrowed or widened."""


def is_open(
    relaxation: Relaxation, seconds: FloatArray, tick: Callable[[], None], precision: float = 0.0
) -> BoolArray:
    """Return for each configuration whether a plan within its time T cannot be ruled out.

    E depends on the plan, and so is unknown. If it is small, each stage has little time for its
    passes. If it is large, little time is left for z. So the range of E is refuted interval by
    interval, from T down to 0. The test of an interval has three outcomes:

    - It is refuted. The sweep goes on with a wider interval below it.
    - It is not refuted, but yields a better bound on R. It is retried with that bound.
    - Neither happens. Its upper part is tried, unless it is already too narrow.

    Parameters
    ----------
    relaxation
        The best-case costs of the configurations.
    seconds
        The time T of each configuration.
    tick
        Called before each interval; it may raise to stop the computation.
    precision
        The relative precision that the caller needs. A coarse one gives up sooner, and so leaves
        more configurations open (not ruled out).
    """
    tolerance = max(_MIN_WIDTH, precision / 2)
    may_have_plan = np.ones(len(seconds), bool)

    # These arrays have one entry per undecided configuration.
    undecided = np.arange(len(seconds))
    high = seconds  # All values of E above it are refuted.
    width = seconds
    round_trip = relaxation.min_round_trip  # A lower bound on R.
    valid_from = np.zeros(len(seconds))  # That bound holds only if E is at least this.

    for _ in range(_MAX_INTERVALS):
        tick()
        low = np.maximum(high - width, valid_from)
        # `may_hold` says whether the stages may still hold the model if `low` <= E <= `high`.
        may_hold, new_round_trip = check_interval(relaxation, seconds, low, high, round_trip)
        is_refuted = ~may_hold
        is_retried = may_hold & (new_round_trip > round_trip * (1 + tolerance))

        is_ruled_out = is_refuted & (low == 0)
        is_too_narrow = may_hold & ~is_retried & (high - low <= tolerance * seconds)
        may_have_plan[undecided[is_ruled_out]] = False
        continues = ~is_ruled_out & ~is_too_narrow
        if not continues.any():
            break

        # Below `valid_from`, only the general bound on R holds.
        leaves_range = is_refuted & (low <= valid_from)
        round_trip = np.where(leaves_range, relaxation.min_round_trip, round_trip)
        valid_from = np.where(leaves_range, 0.0, valid_from)

        # A retry uses the better bound, which holds only within this interval.
        round_trip = np.where(is_retried, new_round_trip, round_trip)
        valid_from = np.where(is_retried, low, valid_from)

        # Choose the next interval.
        zoomed_width = np.where(is_refuted, _ZOOM * width, (high - low) / _ZOOM)
        width = np.where(is_retried, width, zoomed_width)
        high = np.where(is_refuted, low, high)

        if not continues.all():
            relaxation = relaxation.take(continues)
            undecided = undecided[continues]
            seconds = seconds[continues]
            high = high[continues]
            width = width[continues]
            round_trip = round_trip[continues]
            valid_from = valid_from[continues]

    return may_have_plan


def fits_memory(relaxation: Relaxation) -> BoolArray:
    """Return for each configuration whether memory alone lets its stages hold the model."""
    # A *weighting* measures layers, for example by counting them. Its `memory_capacity` is the
    # weight that fits on a stage. Time is ignored, so any stage `can_leave` its cluster, that is,
    # send to another one.
    limits = (weighting.memory_capacity for weighting in relaxation.weightings)
    return covers_model(relaxation, list(usable_limits(relaxation, limits, can_leave=np.True_)))
