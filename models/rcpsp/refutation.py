"""Verifies a proof by shaving that a project cannot end by a horizon (Martin, Shmoys 1996).

Each activity has a *window* of possible starts, from `early` to `late`, which constraint
propagation shrinks. The proof is a list of *facts*, each a row of three integers:

    (NOT_BEFORE, i, t)   activity i starts at time t or later
    (NOT_AFTER, i, t)    activity i starts at time t or earlier
    (IN_ORDER, i, j)     activity i ends before activity j starts

A fact holds if its negation propagates to a contradiction, and is then added to the windows. The
horizon is refuted when the facts themselves lead to a contradiction. Checking a fact is cheap,
however hard it was to find.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.rcpsp.view import View
from planner.models.rcpsp.windows import (
    Frame,
    Windows,
    initial_windows,
    is_small_enough,
    propagate,
    with_order,
)
from planner.models.rcpsp.windows import frame as frame_of

NOT_BEFORE, NOT_AFTER, IN_ORDER = 0, 1, 2
"""The kinds of facts."""

# These values keep a verification short.
MAX_FACTS = 4000
MAX_WORK = 50_000_000
"""Limit on facts times activities times periods."""


def refuted_value(view: View, horizon: int, facts: IntArray) -> int | None:
    """Return the lower bound on the makespan that `facts` (k, 3) prove, or `None` if they fail.

    The horizon and the facts count in multiples of `view.time_gcd`, the common divisor of all
    durations and lags. The result counts in ordinary periods.

    The caller has checked `is_well_formed`, and that the project has neither a positive cycle of
    lags nor a demand above a capacity.
    """
    if not _refutes(view.divided_by_gcd(), horizon, facts):
        return None
    return (horizon + 1) * view.time_gcd


def fact_limit(view: View, horizon: int) -> int:
    """Return how many facts a refutation may have."""
    return min(MAX_FACTS, MAX_WORK // (view.activities * (horizon + 1)))


def is_well_formed(view: View, horizon: int, facts: IntArray) -> bool:
    """Return whether the facts are well formed, and the proof is small enough to be verified."""
    if not is_small_enough(view, horizon) or len(facts) > fact_limit(view, horizon):
        return False
    if not len(facts):
        return True
    if facts.shape[1] != 3:
        return False

    # The operand is a second activity for an order, and otherwise a time.
    kind, activity, operand = facts.T
    max_operand = np.where(kind == IN_ORDER, view.activities - 1, horizon)
    is_kind = (kind >= NOT_BEFORE) & (kind <= IN_ORDER)
    is_activity = (activity >= 0) & (activity < view.activities)
    is_operand = (operand >= 0) & (operand <= max_operand)
    return bool((is_kind & is_activity & is_operand).all())


def follows(frame: Frame, windows: Windows, fact: list[int]) -> bool:
    """Return whether the negation of a fact propagates to a contradiction."""
    kind, activity, operand = fact
    if kind == NOT_BEFORE:
        negation = [NOT_AFTER, activity, operand - 1]
    elif kind == NOT_AFTER:
        negation = [NOT_BEFORE, activity, operand + 1]
    elif frame.cannot_overlap[activity, operand]:
        negation = [IN_ORDER, operand, activity]
    else:
        # The two activities may overlap, so refuting the reverse order would not prove this one.
        return False
    return propagate(frame, with_fact(frame, windows, negation)) is None


def with_fact(frame: Frame, windows: Windows, fact: list[int]) -> Windows:
    """Return the windows with a fact added, before any propagation."""
    kind, activity, operand = fact
    if kind == IN_ORDER:
        return with_order(frame, windows, activity, operand)

    if kind == NOT_BEFORE:
        early = windows.early.copy()
        early[activity] = max(early[activity], operand)
        return replace(windows, early=early)

    late = windows.late.copy()
    late[activity] = min(late[activity], operand)
    return replace(windows, late=late)


def _refutes(view: View, horizon: int, facts: IntArray) -> bool:
    frame = frame_of(view, horizon)

    # Propagation returns `None` on a contradiction, which completes the proof.
    windows = propagate(frame, initial_windows(frame))
    for fact in facts.tolist():
        if windows is None:
            return True
        if not follows(frame, windows, fact):
            return False
        windows = propagate(frame, with_fact(frame, windows, fact))
    return windows is None
