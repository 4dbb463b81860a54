"""The comparison of a plan with plain reservations, and with the mode that it does not use.

Demands for entangled pairs are served in one of two *modes*. A timetable shares qubits in time,
whereas standing reservations give each demand memories of its own. *Plain reservations* take
shortest routes in order of arrival, which is what a user gets without planning.

The comparisons add rows of baselines, and remarks, to the `Headline` from which the answer's text
is assembled. All objectives here are maximised, and `outcome.value` is that of the plan.
"""

from dataclasses import replace

from planner.models.base.readable import Aside, counted
from planner.models.base.rounding import COMBINATORIAL, agrees
from planner.models.entanglement_scheduling.costs.reservation_physics import RATE_SHARE
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.reservations import value_of
from planner.models.entanglement_scheduling.input.defaults import SWAP_TIME
from planner.models.entanglement_scheduling.plan import ReservationPlan
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.common.answers import admits_mandatory
from planner.solvers.entanglement_scheduling.search.reservations.greedy import (
    EMPTY,
    best_answer,
    plain_obstacles,
    plain_plan,
)
from planner.solvers.headline import Baseline, Headline, Outcome

UNITS = {"throughput": "{} ebit/s", "demands": "{} served", "weight": "a weight of {}"}
"""By objective, how a value is written."""
OBSTACLES = {
    "qubits": "lack a second communication qubit at a repeater",
    "fidelity": "miss the fidelity",
    "rate": "miss the rate",
}
"""Why shortest routes get no reservation."""


def with_reservations(view: View, parts: Headline, outcome: Outcome, other_mode: str) -> Headline:
    """Return the parts with plain reservations as a baseline, and with the other mode's value."""
    demands = range(len(view.demands))
    plain = plain_plan(_view_for_reservations(view), demands)
    parts = _with_plain(view, parts, outcome, plain)

    other_value = _other_mode_value(view, outcome, other_mode)
    if other_value:
        parts = _with_other_mode(parts, outcome, other_mode, other_value)

    # If the plan is of reservations and rejects demands, sharing qubits in time might serve them.
    if other_mode == "timetable" and outcome.metrics["admitted"] < len(demands):
        parts = with_remark(parts, timetable_remark(view, outcome))

    best_of_both_modes = max(outcome.value, other_value or 0)
    return _with_margin_warning(view, parts, outcome, plain, best_of_both_modes)


def _other_mode_value(view: View, outcome: Outcome, mode: str) -> float | None:
    """Return the other mode's objective value; for unsolved reservations, a greedy estimate."""
    solved = outcome.baselines.get(mode)
    if solved is not None or mode != "reservations":
        return solved

    demands = range(len(view.demands))
    for demand in demands:
        candidates_of(view, demand)  # Fills the cache that `best_answer` reads.

    # `best_answer` extends both plans by first fit, and takes the better. The table's plain plan
    # may assume another swap time than `view`, so it cannot serve as a start.
    return best_answer(view, EMPTY, plain_plan(view, demands)).objective


def _with_margin_warning(
    view: View, parts: Headline, outcome: Outcome, plain: ReservationPlan, best_value: float
) -> Headline:
    """Add a remark if plain reservations would beat `best_value` without their safety margin.

    A reservation promises only `RATE_SHARE` of its predicted rate. If it is asked for that share of
    a demand's rate, its predicted rate need only equal the demand's, which leaves no margin.
    """
    no_margin = plain_plan(view, range(len(view.demands)), share=RATE_SHARE)
    no_margin_value = value_of(view, no_margin)
    is_better = no_margin_value > best_value * (1 + COMBINATORIAL)
    if not (is_better and admits_mandatory(view, no_margin.demand)):
        return parts

    reached = _amount(outcome, no_margin_value)
    remark = f"With no margin on their rates, plain reservations reach {reached}."
    parts = with_remark(parts, remark)

    # A table of gains would mislead if the plan owes its lead to the margin, so it is dropped.
    leads_only_by_margin = value_of(view, plain) <= outcome.value
    return replace(parts, baselines=()) if leads_only_by_margin else parts


def _with_plain(view: View, parts: Headline, outcome: Outcome, plain: ReservationPlan) -> Headline:
    """Return the parts with a row for plain reservations, or a remark where a row would mislead."""
    if not admits_mandatory(view, plain.demand):
        remark = "Plain reservations reject a mandatory demand, so they are no baseline."
        return with_remark(parts, remark)

    note = "shortest routes, first come first served"
    if not plain.reservations:
        found = plain_obstacles(_view_for_reservations(view))
        causes = [text for obstacle, text in OBSTACLES.items() if obstacle in found]
        note = f"shortest routes {' or '.join(causes or ['do not exist'])}"
    if view.network.evenly_allocated:
        note = f"{note}, on an even allocation"
    baseline = Baseline(
        name="plain reservations",
        note=note,
        method="plain_reservations",
        value=value_of(view, plain),
        second=len(plain.demand),  # The second figure of its row: the demands served.
    )

    if not plain.reservations:
        return _with_empty_baseline(parts, outcome, baseline)

    # A large instance lacks the baseline of an earliest-deadline-first (EDF) timetable. That is
    # usually far better than plain reservations, so a gain over these alone would mislead.
    if parts.is_too_large:
        reached = _amount(outcome, value_of(view, plain))
        return with_remark(parts, f"Plain reservations reach {reached}.")

    # Of the earlier rows, EDF stays, and a timetable on an even allocation of qubits is dropped.
    edf_baselines = [other for other in parts.baselines if _is_edf(other)]
    return replace(parts, baselines=[baseline, *edf_baselines])


def _is_edf(baseline: Baseline) -> bool:
    """Return whether an earlier row is EDF, the only one with a function that computes its plan."""
    return bool(baseline.plan)


def _with_empty_baseline(parts: Headline, outcome: Outcome, baseline: Baseline) -> Headline:
    """Report that plain reservations serve no demand; the baseline's note says why.

    A gain over zero is undefined, so this baseline can only follow another one in the table.
    """
    if parts.baselines:
        return replace(parts, baselines=[*parts.baselines, baseline])
    if not outcome.value:  # The plan achieves nothing either, so there is nothing to compare.
        return parts
    return with_remark(parts, f"Plain reservations serve none: {baseline.note}.")


def _with_other_mode(parts: Headline, outcome: Outcome, mode: str, value: float) -> Headline:
    """Add how the objective `value` of the other mode compares with that of the plan."""
    reached = _amount(outcome, value)
    if value > outcome.value * (1 + COMBINATORIAL):
        return replace(parts, reason=f"`--set mode={mode}` does better, with at least {reached}")
    was_solved = mode in outcome.baselines
    if was_solved:
        aside = Aside(f"The best plan found with `mode: {mode}` has {reached}.")
        return replace(parts, details=[*parts.details, ("other mode", aside)])

    # The other mode was not solved, so `value` is the greedy estimate for reservations. Unlike a
    # timetable, these need no time slots that all nodes agree on.
    if agrees(value, outcome.value):
        return with_remark(parts, f"`--set mode={mode}` does as well, and needs no common clock.")
    return parts


def timetable_remark(view: View, outcome: Outcome) -> str:
    """Return a remark on how much more than standing reservations a timetable could serve."""
    requested = _amount(outcome, demand_values(view).sum())
    if outcome.objective == "demands":
        requested = counted(len(view.demands), "demand")

    # A solve replaces `mode: auto` by the mode of its plan, so the user's input decides.
    written = view.instance._written or {}
    is_mode_given = view.instance._is_written("mode") and written.get("mode") != "auto"

    remark = f"No timetable (time slots) can exceed what was requested, {requested}."
    if tried := outcome.baselines.get("timetable"):
        best = f"The best timetable (time slots) that was found reaches {_amount(outcome, tried)}"
        remark = f"{best}; none can exceed what was requested, {requested}."
    elif is_mode_given:
        remark = f"Your `mode: reservations` excludes timetables. {remark}"

    # `bound_scope` is set if the bound holds only for some plans.
    return f"The bound covers only reservations. {remark}" if outcome.bound_scope else remark


def with_remark(parts: Headline, remark: str) -> Headline:
    """Return the parts with a sentence added to their remark."""
    return replace(parts, remark=f"{parts.remark} {remark}".strip())


def _amount(outcome: Outcome, value: float) -> str:
    """Return an objective value with its unit."""
    return UNITS[outcome.objective].format(f"{value:,g}")


def _view_for_reservations(view: View) -> View:
    """Return the view in which to plan plain reservations.

    Files of schema version 1 keep their old default, under which a swap lasts one slot of the
    timetable. Reservations have no slots, so they get the current default, `SWAP_TIME`, instead.
    """
    instance = view.instance
    # The swap time is kept if the user gave it, or if the solve itself may plan reservations.
    if instance._allows_reservations or instance._is_written("hardware.swap"):
        return view
    return replace(view, instance=instance._with_chosen("hardware", swap=SWAP_TIME))
