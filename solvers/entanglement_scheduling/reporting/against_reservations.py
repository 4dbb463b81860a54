"""The comparison of a plan with plain reservations, and with the mode that it does not use.

Demands for entangled pairs are served in one of two *modes*. A timetable shares qubits in time,
whereas standing reservations give each demand memories of its own. *Plain reservations* take
shortest routes in order of arrival, which is what a user gets without planning.

The comparisons extend `parts`, the `Headline` from which the answer's text is assembled, by
baselines for its table and by remarks. `outcome.baselines` has the other mode's objective value if
that mode was solved too, and `outcome.value` is that of the plan. All objectives here are
maximised. `COMBINATORIAL` is a relative tolerance for rounding errors.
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
    plain_plan,
)
from planner.solvers.headline import Baseline, Headline, Outcome

UNITS = {"throughput": "{} ebit/s", "demands": "{} served", "weight": "a weight of {}"}
"""By objective, how a value is written."""


def with_reservations(view: View, parts: Headline, outcome: Outcome, other_mode: str) -> Headline:
    """Return the parts with plain reservations as a baseline, and with the other mode's value."""
    demands = range(len(view.demands))
    plain = plain_plan(_view_for_reservations(view), demands)
    parts = _with_plain(view, parts, outcome, plain)

    # If reservations were not solved as well, estimate their value greedily: `best_answer` extends
    # the empty plan and the plain one by first fit, and takes the better.
    other_value = outcome.baselines.get(other_mode)
    if other_value is None and other_mode == "reservations":
        for demand in demands:
            candidates_of(view, demand)  # Fills the cache that `best_answer` reads.
        other_value = best_answer(view, EMPTY, plain_plan(view, demands)).objective
    if other_value:
        parts = _with_other_mode(parts, outcome, other_mode, other_value)

    # If the plan is of reservations and rejects demands, sharing qubits in time might serve them.
    if other_mode == "timetable" and outcome.metrics["admitted"] < len(demands):
        parts = with_remark(parts, timetable_remark(view, outcome))

    # A reservation promises only RATE_SHARE of its predicted rate. Asking for only that share of
    # each demand's rate cancels this safety margin. Say so if the result would beat both modes.
    no_margin = plain_plan(view, demands, share=RATE_SHARE)
    no_margin_value = value_of(view, no_margin)
    beats_both = no_margin_value > max(outcome.value, other_value or 0) * (1 + COMBINATORIAL)
    if beats_both and admits_mandatory(view, no_margin.demand):
        reached = _amount(outcome, no_margin_value)
        remark = f"With no margin on their rates, plain reservations may reach {reached}."
        parts = with_remark(parts, remark)
        # If the plan matches or beats plain reservations only because of their safety margin,
        # a table of gains would mislead, so it is dropped.
        if value_of(view, plain) <= outcome.value:
            parts = replace(parts, baselines=())
    return parts


def _with_plain(view: View, parts: Headline, outcome: Outcome, plain: ReservationPlan) -> Headline:
    """Return the parts with a row for plain reservations, or a remark where a row would mislead."""
    if not admits_mandatory(view, plain.demand):
        remark = "Plain reservations reject a mandatory demand, so they are no baseline."
        return with_remark(parts, remark)

    note = "shortest routes, first come first served"
    # If a budget leaves spare qubits to allocate, `even` is the network with an even allocation.
    if view.network.even:
        note = f"{note}, on an even allocation"
    baseline = Baseline(
        name="plain reservations",
        note=note,
        method="plain_reservations",
        value=value_of(view, plain),
        second=len(plain.demand),  # The second figure of its row: the demands served.
    )

    # A baseline that serves nothing is listed only after another one.
    if not plain.reservations:
        cause = "each demand would need communication qubits of its own"
        if parts.baselines:
            return replace(parts, baselines=[*parts.baselines, replace(baseline, note=cause)])
        if outcome.value:
            return with_remark(parts, f"Plain reservations serve none: {cause}.")
        return parts

    # A large instance lacks the baseline of an earliest-deadline-first (EDF) timetable. That is
    # usually far better than plain reservations, so a gain over these alone would mislead.
    if parts.is_too_large:
        reached = _amount(outcome, value_of(view, plain))
        return with_remark(parts, f"Plain reservations reach {reached}.")

    # An earlier baseline is either EDF, which has a function `plan` to compute it, or a timetable
    # on an even allocation of qubits, which has only a value. Only EDF is kept.
    edf_baselines = [other for other in parts.baselines if other.plan]
    return replace(parts, baselines=[baseline, *edf_baselines])


def _with_other_mode(parts: Headline, outcome: Outcome, mode: str, value: float) -> Headline:
    """Add how the objective `value` of the other mode compares with that of the plan."""
    reached = _amount(outcome, value)
    if value > outcome.value * (1 + COMBINATORIAL):
        return replace(parts, reason=f"`--set mode={mode}` does better, with at least {reached}")
    if mode in outcome.baselines:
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

    remark = f"A timetable (time slots) might serve more, at most what was requested: {requested}."
    if tried := outcome.baselines.get("timetable"):
        best = f"The best timetable (time slots) that was found reaches {_amount(outcome, tried)}"
        remark = f"{best}; none can exceed what was requested, {requested}."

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
