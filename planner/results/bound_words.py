"""The wording of a bound: how much better a plan could be, and how far the bound can be trusted.

    No plan can lower the step time by more than 13 % (verified, for stages on consecutive GPUs).
    HiGHS reports that the plan is optimal, which is not verified.

A problem may supply its own `wording` for some of these phrases.
"""

import math

from planner.models.base.gains import FACTOR_FROM
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.performance import headline_parts
from planner.results.records import ResultRecord
from planner.results.wording import GIVEN, NO_BOUND, NOT_OPTIMISED, reported_by, scope_words


def validity(result: ResultRecord, *, is_beaten: bool = False) -> str:
    """Return whether the bound is verified, and for which plans it holds.

    `is_beaten` says that a baseline in the table is better than the bound.
    """
    wording = headline_parts(result)
    source = "verified" if result.bound_verified else "not verified"
    if result.bound_source == "solver":
        source = reported_by(result.provenance.solver)

    restrictions = []
    if result.bound_scope is not None:
        if wording and wording.scope_note:
            restrictions.append(wording.scope_note)
        else:
            restrictions.append(f"for {scope_words(result.bound_scope)}")
    if wording and wording.bound_note:
        restrictions.append(wording.bound_note)

    # A baseline need not keep the instance's restrictions, and so can beat its bound. The note must
    # then name some restriction, or the table would seem to contradict itself.
    if is_beaten and not restrictions:
        restrictions.append("for the plans that the instance allows")
    return ", ".join([source, *restrictions])


def bound_sentence(result: ResultRecord) -> str:
    """Return how much any plan can improve the objective, which is not a figure of the table."""
    objective = result.objective
    assert objective is not None
    assert objective.value is not None
    if result.bound is None:
        return NOT_OPTIMISED if result.method == GIVEN else NO_BOUND

    wording = headline_parts(result)
    verb = "lower" if objective.sense == "min" else "raise"
    improvement = f"{verb} the {shown.objective_label(result.problem, objective)}"
    if wording and wording.improvement:
        improvement = wording.improvement
    if result.is_optimal:
        return f"No plan can {improvement} ({validity(result)})."

    if min(result.bound, objective.value) <= 0:
        return "The bound is too weak to tell how much better a plan could be."

    # The problem's phrase may name a function of the objective, rather than the objective itself.
    to_named_quantity = wording.improvement_scale if wording else float
    ratio = to_named_quantity(result.bound) / to_named_quantity(objective.value)
    percent = _rounded_up(100 * abs(ratio - 1))
    return f"No plan can {improvement} by more than {percent} % ({validity(result)})."


def solver_sentence(result: ResultRecord) -> str:
    """Return what a solver claims beyond the verified bound; nothing if both read the same."""
    assert result.solver_bound is not None
    assert result.value is not None

    if math.isclose(result.solver_bound, result.value, rel_tol=CONTINUOUS):
        claim = "that the plan is optimal"
    elif distance := distance_words(result.solver_bound, result.value):
        if result.bound is not None and distance == distance_words(result.bound, result.value):
            return ""
        claim = f"that a plan can be at most {distance} better"
    else:
        claim = "a tighter bound"
    return f"{result.solver_bound_by or 'The solver'} reports {claim}, which is not verified."


def distance_words(bound: float, value: float) -> str:
    """Return how far a bound is from a value, as `12 %` or `2.4x`; nothing if either is zero."""
    low, high = sorted((bound, value))
    if low <= 0:
        return ""
    if high / low >= FACTOR_FROM:  # From this ratio on, a factor replaces the percentage.
        return f"{_rounded_up(high / low)}x"
    return f"{_rounded_up(100 * (high / low - 1))} %"


def _rounded_up(number: float) -> str:
    """Round a number up to two significant digits and at least 0.1, so that 12.3 gives `13`.

    Rounding down would claim more than the bound proves.
    """
    number = max(number, 0.1)
    last_digit_value = 10.0 ** (math.floor(math.log10(number)) - 1)

    # A bound has a tiny safety margin for rounding errors, which must not turn 25 into 26.
    digits = math.ceil(number / last_digit_value * (1 - CONTINUOUS))
    return shown.number(last_digit_value * digits, digits=2)
