"""The headline of an answer: which demands a plan serves, and how it compares with the baselines.

A `Headline` holds the parts from which the answer's text is assembled: the decision, the baselines
of its table, a remark, and labelled rows of details. There is one for each kind of plan:

- A timetable is compared with earliest deadline first (EDF) and with plain reservations.
- Standing reservations, in which each demand keeps its own memories, are compared with plain
  reservations: shortest routes in order of arrival, which is what a user gets without planning.
- An allocation of memories for random requests is compared with an even allocation.

Timetable and reservations are the two modes, and the answer also says if the other mode does
better. Planning the baselines and finding why demands are rejected take time, so both are deferred
to `Headline.refined`. Rigid tasks are given by their qubit usage alone, and have no fidelity.

A demand's rate counts delivered pairs if `view.counts_pairs`, and otherwise attempts, which may
fail. Standing reservations need the former. `instance._against_reservations()` names a feature of
the instance that rules them out, such as a jitter limit, or returns `None`.

A bound may hold only for some plans, such as those that use the candidate protocols which the
planner computed ("offered protocols"). `outcome.bound_scope` then names these plans.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.quantities import DURATION
from planner.models.base.readable import Aside, counted, readable
from planner.models.base.rounding import COMBINATORIAL, agrees
from planner.models.entanglement_scheduling.costs.reservation_physics import RATE_SHARE
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.reservations import value_of
from planner.models.entanglement_scheduling.input.defaults import SWAP_TIME
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    ReservationPlan,
    by_kind,
)
from planner.models.entanglement_scheduling.reporting.causes import cause_of, in_mode_of, mean_use
from planner.models.entanglement_scheduling.reporting.question import span
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.baselines.tuned import (
    in_best_periods,
    may_choose_periods,
)
from planner.solvers.entanglement_scheduling.common.answers import admits_mandatory
from planner.solvers.entanglement_scheduling.common.edf.plans import edf_plan
from planner.solvers.entanglement_scheduling.common.sizes import suits_edf
from planner.solvers.entanglement_scheduling.search.reservations.greedy import (
    EMPTY,
    best_answer,
    plain_plan,
)
from planner.solvers.headline import HIGHER, LOWER, Baseline, Figures, Headline, Outcome, joined

EDF = "earliest deadline first"
NO_BASELINE = (
    "There is no baseline: plain reservations cannot be used here, and the published scheduler "
    "would leave some communication qubits idle."
)
MAX_LISTED = 8
"""Most demands that a row names."""
EXPLAINED = 4
"""Most rejected demands whose cause the answer gives."""
NOTABLE_GAP = 1.2
"""Ratio of requested to admitted value above which other protocols are mentioned; tuning value."""
MAX_COMPARED = 1_000
"""Demands up to which baselines are planned for comparison."""

_MORE = ("more", "fewer")
_UNITS = {"throughput": "{} ebit/s", "demands": "{} served", "weight": "a weight of {}"}
_GAINS = {
    "throughput": (_MORE, "pairs"),
    "goodput": (_MORE, "delivered pairs"),
    "latency": (LOWER, "total latency"),
    "demands": (_MORE, "demands"),
    "weight": (HIGHER, "total weight"),
}
"""By objective, the words for a better and a worse value, and for the quantity."""

Row = tuple[str, str]
"""A label and its text; an empty label continues the row above."""
ServingPlan = EntanglementPlan | ReservationPlan


def _reservations(
    instance: EntanglementScheduling, plan: ReservationPlan, outcome: Outcome
) -> Headline:
    """Return the headline of standing reservations."""
    view = instance.view
    parts = _serving(view, plan, outcome, "with standing reservations")
    if len(plan.demand):
        parts = replace(parts, exports=("sequence",))
    return _with_comparison(view, plan, parts, outcome, other_mode="timetable")


def _allocation(
    instance: EntanglementScheduling, plan: AllocationPlan, outcome: Outcome
) -> Headline:
    """Return the headline of an allocation of memories for random requests."""
    memories = f"{plan.memories.sum():,} memories"
    routers = counted(len(plan.routers), "router")
    if instance.view.network.spare > 0:
        decision = f"Share {memories} among {routers}, {span(plan.memories)} each"
        reason = ""
        baselines = [Baseline(name="an even allocation", method="even")]
    else:
        decision = f"Keep the {memories} of the {routers}"
        reason = "no `topology.qubit_budget` leaves any to allocate"
        baselines = []

    unlimited = f"{span([outcome.metrics['grants_without_refusals']])} requests/h would be granted"
    limit_row = ("limit", f"With unlimited memories, {unlimited}.")
    return Headline(
        decision=decision,
        reason=reason,
        baselines=baselines,
        comparative=_MORE,
        gain="{difference} requests granted than with {baseline}",
        plan_note="estimated",
        details=[limit_row, *_unused_budget_rows(outcome.metrics)],
        exports=("sequence",),
    )


@by_kind(reservations=_reservations, allocation=_allocation)
def headline(
    instance: EntanglementScheduling, plan: EntanglementPlan, outcome: Outcome
) -> Headline:
    """Return the headline of a timetable; `by_kind` passes other plans to their own functions."""
    view = instance.view
    admitted = len(plan.demand)
    slots = counted(view.hyperperiod, "slot")
    cycle = slots if view.is_rigid else readable(view.hyperperiod * view.slot, DURATION)
    parts = _serving(view, plan, outcome, f"in a cycle of {cycle}")

    details = list(parts.details)
    if admitted and not view.is_rigid:
        details.append(("cycle", f"{slots} of {readable(view.slot, DURATION)}"))
    if admitted and view.counts_pairs:
        details.append(("margin", Aside(_margins(view, plan, outcome.metrics))))

    # Latencies are sums, and comparable only over the same demands.
    is_comparable = outcome.objective != "latency" or all(
        demand.mandatory for demand in view.demands
    )

    # EDF ties each demand to fixed qubits, so it can leave qubits idle at a node that has several.
    # With such nodes, EDF is quoted only if plain reservations, which can use all of a node's
    # qubits, are quoted too.
    has_reservations = view.counts_pairs and not instance._against_reservations()
    is_edf_fair = view.is_rigid or view.network.communication.max() == 1 or has_reservations
    wants_edf = admitted > 0 and is_comparable and is_edf_fair

    # EDF must be quick in the plan's periods, or else be free to choose periods of its own.
    can_run_edf = suits_edf(instance) or may_choose_periods(instance)
    is_too_large = (wants_edf and not can_run_edf) or len(view.demands) > MAX_COMPARED

    # Under a qubit budget, the search has already planned a baseline, which replaces EDF.
    baselines = []
    edf_baseline = None
    even_value = outcome.baselines.get("even_allocation")
    if even_value is not None:
        note = "a timetable with the same periods"
        baselines = [Baseline(name="an even allocation", note=note, value=even_value)]
    elif wants_edf and not is_too_large:
        edf_baseline = partial(_edf_baseline, instance)

    parts = replace(
        parts,
        baselines=baselines,
        is_too_large=is_too_large,
        remark=" ".join(_caveats(view, admitted, outcome)),
        details=details,
    )
    if not is_edf_fair and not baselines and instance._against_reservations():
        parts = _with_remark(parts, NO_BASELINE)
    if below_fidelity := outcome.metrics.get("below_fidelity"):
        subject = "it" if len(view.demands) == 1 else f"{below_fidelity:,}"
        missed = f"{subject} will miss the minimum fidelity"
        parts = replace(parts, decision=f"{parts.decision}, though {missed}")
    return _with_comparison(view, plan, parts, outcome, "reservations", edf_baseline)


def _serving(view: View, plan: ServingPlan, outcome: Outcome, how: str) -> Headline:
    """Return the parts that timetables and reservations share; `how` ends the decision."""
    admitted = sorted(set(plan.demand.tolist()))
    offered = len(view.demands)
    noun = "task" if view.is_rigid else "demand"
    if len(admitted) < offered:
        served = f"{len(admitted):,} of the {counted(offered, noun)}"
    elif offered == 1:
        served = f"the {noun}"
    elif offered == 2:
        served = f"both {noun}s"
    else:
        served = f"all {offered:,} {noun}s"

    comparative, quantity = _GAINS[outcome.objective]
    if outcome.objective == "throughput" and not _counts_pairs(view, plan):
        quantity = "repetitions" if view.is_rigid else "attempts"

    overview = [("served", _listed(view, admitted))]
    if admitted and not view.is_rigid:
        overview.append(("fidelity", f"{span(outcome.metrics['fidelity_decohered'])} at delivery"))
    details: list[Row] = []
    if admitted:
        details = [*_allocation_rows(outcome.metrics), *_unused_budget_rows(outcome.metrics)]

    return Headline(
        decision=f"Serve {served} {how}" if admitted else f"The plan serves no {noun}",
        comparative=comparative,
        gain=f"{{difference}} {quantity} than {{baseline}}",
        failures={"mandatory-missing": "rejects a mandatory demand"},
        bound_note=_bound_note(view, plan, outcome),
        overview=overview,
        details=details,
        exports=None if admitted else (),
    )


def _counts_pairs(view: View, plan: ServingPlan) -> bool:
    """Return whether the plan's rates are of delivered pairs rather than attempts."""
    return view.counts_pairs or isinstance(plan, ReservationPlan)


def _bound_note(view: View, plan: ServingPlan, outcome: Outcome) -> str:
    """Return the note beside the bound, which names its mode, since the other mode can beat it."""
    # The objectives in `_UNITS` add up the served demands' values, so serving all is optimal.
    is_complete = outcome.metrics["admitted"] == len(view.demands)
    if is_complete and _counts_pairs(view, plan) and outcome.objective in _UNITS:
        return "every demand served"

    # Rigid tasks have only one mode. A scope other than "offered protocols" already implies the
    # mode, since it speaks of reservations or of periods.
    mode = "reservations" if isinstance(plan, ReservationPlan) else "a timetable"
    scope_names_mode = outcome.bound_scope not in (None, "offered protocols")
    if view.is_rigid or scope_names_mode:
        return ""
    return f"in {mode}" if outcome.bound_scope else f"for {mode}"


def _listed(view: View, demands: Sequence[int]) -> str:
    """Return the names of some demands as a phrase, with a count in place of a long tail."""
    if len(demands) <= MAX_LISTED + 1:  # A name is hardly longer than "1 more".
        return joined([view.described(demand) for demand in demands])
    names = [view.described(demand) for demand in demands[:MAX_LISTED]]
    return joined([*names, f"{len(demands) - MAX_LISTED:,} more"])


def _by_node(metrics: Mapping[str, Any], name: str) -> str:
    counts = zip(metrics["routers"], metrics[name], strict=True)
    return ", ".join(f"{count:,} at {node}" for node, count in counts)


def _allocation_rows(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield the communication qubits of each node, if a budget leaves them to the plan."""
    if "allocation" in metrics:
        yield "qubits", _by_node(metrics, "allocation")


def _unused_budget_rows(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield rows that say where to put the qubits of a budget that the plan does not need."""
    needed = metrics.get("qubits_needed", 0)
    budget = sum(metrics.get("full_allocation", ()))
    if needed < budget:
        full = _by_node(metrics, "full_allocation")
        yield "budget", f"The plan needs only {needed:,} of the {budget:,} qubits."
        yield "", Aside(f"To use all, put {full}.")


def _edf_baseline(instance: EntanglementScheduling) -> Baseline:
    """Return earliest deadline first: as published where rates count attempts, otherwise tuned."""
    if not instance.view.counts_pairs:
        return Baseline(name=EDF, method="rcpsp_np_edf", plan=lambda: edf_plan(instance))
    best = in_best_periods(instance)
    return Baseline(name=f"tuned {EDF}", plan=lambda: best.plan, instance=best.instance)


def _margins(view: View, plan: EntanglementPlan, metrics: Mapping[str, Any]) -> str:
    """Return the smallest surplus of an admitted demand in rate, and in delivered fidelity."""
    rate_surplus = metrics["delivered_rate"] / view.rate[plan.demand] - 1
    slowest = view.described(plan.demand[rate_surplus.argmin()])

    requirements = (view.demands[demand].ends_and_fidelity for demand in plan.demand)
    min_fidelities = [fidelity for _, _, fidelity in requirements]
    fidelity_surplus = np.subtract(metrics["fidelity_decohered"], min_fidelities)
    noisiest = view.described(plan.demand[fidelity_surplus.argmin()])
    return (
        f"The smallest surplus in rate is {100 * rate_surplus.min():z.2f} %, for {slowest}. "
        f"The smallest in fidelity is {fidelity_surplus.min():z.4f}, for {noisiest}."
    )


def _with_comparison(
    view: View,
    plan: ServingPlan,
    parts: Headline,
    outcome: Outcome,
    other_mode: str,
    edf_baseline: Callable[[], Baseline] | None = None,
) -> Headline:
    """Add the rejected demands, and a `refined` headline with their causes and the baselines.

    `other_mode` names the mode that the plan does not use. `edf_baseline` plans EDF, if wanted.
    """
    rejected = sorted(set(range(len(view.demands))) - set(plan.demand))
    name_rows = [("rejected", _listed(view, rejected))] if rejected else []

    def refined() -> Headline:
        rejected_rows = name_rows if view.is_rigid else _causes(view, plan, rejected)
        baselines = [*parts.baselines, edf_baseline()] if edf_baseline else parts.baselines
        compared = replace(parts, baselines=baselines, details=[*rejected_rows, *parts.details])
        if view.instance._against_reservations() or len(view.demands) > MAX_COMPARED:
            return compared
        return _with_reservations(view, compared, outcome, other_mode)

    return replace(parts, details=[*name_rows, *parts.details], refined=refined)


def _causes(view: View, plan: ServingPlan, rejected: Sequence[int]) -> list[Row]:
    """Return rows that say why the first demands are rejected, and that name the others."""
    use = mean_use(view, plan)
    view = in_mode_of(view, plan)

    by_cause: dict[str, list[int]] = {}
    for demand in rejected[:EXPLAINED]:
        by_cause.setdefault(cause_of(view, use, demand), []).append(demand)

    texts = [f"{_listed(view, demands)}: {cause}" for cause, demands in by_cause.items()]
    if others := rejected[EXPLAINED:]:
        texts.append(f"also {_listed(view, others)}")
    return [("rejected" if index == 0 else "", text) for index, text in enumerate(texts)]


def _with_reservations(view: View, parts: Headline, outcome: Outcome, other_mode: str) -> Headline:
    """Return the parts with plain reservations as a baseline, and with the other mode's value."""
    demands = range(len(view.demands))
    plain = plain_plan(_view_for_reservations(view), demands)
    parts = _with_plain(view, parts, outcome, plain)

    # If reservations were not solved as well, a greedy plan estimates their value.
    other_value = outcome.baselines.get(other_mode)
    if other_value is None and other_mode == "reservations":
        for demand in demands:
            candidates_of(view, demand)  # Fills the cache that `best_answer` reads.
        other_value = best_answer(view, EMPTY, plain_plan(view, demands)).objective
    if other_value:
        parts = _with_other_mode(parts, outcome, other_mode, other_value)

    # If the plan is of reservations and rejects demands, sharing qubits in time might serve them.
    if other_mode == "timetable" and outcome.metrics["admitted"] < len(demands):
        parts = _with_remark(parts, _timetable_remark(view, outcome))

    # A reservation promises only RATE_SHARE of its predicted rate. Asking for only that share of
    # each demand's rate cancels this safety margin. Say so if the result would beat both modes.
    no_margin = plain_plan(view, demands, share=RATE_SHARE)
    no_margin_value = value_of(view, no_margin)
    beats_both = no_margin_value > max(outcome.value, other_value or 0) * (1 + COMBINATORIAL)
    if beats_both and admits_mandatory(view, no_margin.demand):
        reached = _amount(outcome, no_margin_value)
        remark = f"With no margin on their rates, plain reservations may reach {reached}."
        parts = _with_remark(parts, remark)
        # If the plan matches or beats plain reservations only because of their safety margin,
        # a table of gains would mislead, so it is dropped.
        if value_of(view, plain) <= outcome.value:
            parts = replace(parts, baselines=())
    return parts


def _timetable_remark(view: View, outcome: Outcome) -> str:
    """Return a remark on how much more than standing reservations a timetable could serve."""
    requested = _amount(outcome, demand_values(view).sum())
    if outcome.objective == "demands":
        requested = counted(len(view.demands), "demand")

    remark = f"A timetable (time slots) might serve more, at most what was requested: {requested}."
    if tried := outcome.baselines.get("timetable"):
        best = f"The best timetable (time slots) that was found reaches {_amount(outcome, tried)}"
        remark = f"{best}; none can exceed what was requested, {requested}."
    return f"The bound covers only reservations. {remark}" if outcome.bound_scope else remark


def _with_plain(view: View, parts: Headline, outcome: Outcome, plain: ReservationPlan) -> Headline:
    """Return the parts with a row for plain reservations, or a remark where a row would mislead."""
    if not admits_mandatory(view, plain.demand):
        remark = "Plain reservations reject a mandatory demand, so they are no baseline."
        return _with_remark(parts, remark)

    note = "shortest routes, first come first served"
    if view.network.even:  # It exists if a qubit budget leaves qubits to allocate.
        note = f"{note}, on an even allocation"
    baseline = Baseline(
        name="plain reservations",
        note=note,
        method="plain_reservations",
        value=value_of(view, plain),
        second=len(plain.demand),
    )

    # A baseline that serves nothing is listed only after another one.
    if not plain.reservations:
        cause = "each demand would need communication qubits of its own"
        if parts.baselines:
            return replace(parts, baselines=[*parts.baselines, replace(baseline, note=cause)])
        if outcome.value:
            return _with_remark(parts, f"Plain reservations serve none: {cause}.")
        return parts

    if parts.is_too_large:
        # Without EDF, which is usually far better, a gain over this baseline would mislead.
        reached = _amount(outcome, value_of(view, plain))
        return _with_remark(parts, f"Plain reservations reach {reached}.")

    # Of the earlier baselines, only EDF has a `plan`. An even allocation is dropped.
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
        return _with_remark(parts, f"`--set mode={mode}` does as well, and needs no common clock.")
    return parts


def _amount(outcome: Outcome, value: float) -> str:
    """Return an objective value with its unit."""
    return _UNITS[outcome.objective].format(f"{value:,g}")


def _view_for_reservations(view: View) -> View:
    """Return the view in which to plan plain reservations.

    In schema version 1, a swap lasts one slot by default. Reservations have no slots, so they get
    the default swap time of the hardware instead.
    """
    instance = view.instance
    # The swap time is kept if the user gave it, or if the solve itself may plan reservations.
    if instance._allows_reservations or instance._is_written("hardware.swap"):
        return view
    return replace(view, instance=instance._with_chosen("hardware", swap=SWAP_TIME))


def _with_remark(parts: Headline, remark: str) -> Headline:
    return replace(parts, remark=f"{parts.remark} {remark}".strip())


def _caveats(view: View, admitted: int, outcome: Outcome) -> Iterator[str]:
    """Yield remarks that rates include failed attempts, or that other protocols may serve more."""
    pairs = outcome.metrics.get("goodput")
    if admitted and not view.counts_pairs and isinstance(pairs, float):
        attempts = outcome.metrics["throughput"]
        yield f"Rates count attempts: {attempts:.4g} per second deliver {pairs:.3g} pairs."

    may_admit_more = outcome.bound_scope and not view.is_rigid and admitted < len(view.demands)
    if may_admit_more:
        restriction = "uses one of the protocols that the planner tried"
        if view.instance.limits.periods:
            restriction = f"repeats at the interval chosen here, and {restriction}"
        yield f"The bound assumes that each demand {restriction}."
    if may_admit_more and demand_values(view).sum() > NOTABLE_GAP * outcome.value:
        yield "Other choices might serve more."


def figures(instance: EntanglementScheduling, plan: Plan, outcome: Outcome) -> Figures:
    """Return a short description of the plan, and the metrics that tables show for it."""
    if isinstance(plan, AllocationPlan):
        return Figures(plan=f"{span(plan.memories)} memories per router")

    mode = "reservations" if isinstance(plan, ReservationPlan) else "timetable"
    description = f"{outcome.metrics['admitted']:,} of {len(instance.view.demands):,} by {mode}"
    if isinstance(plan, ReservationPlan):
        description += f", {outcome.metrics['memories_held']:,} memories held"
    return Figures(
        plan=description,
        figures=[outcome.objective, "admitted", "goodput"],
        second=None if outcome.objective == "demands" else "admitted",
        headings={"admitted": "demands"},
    )
