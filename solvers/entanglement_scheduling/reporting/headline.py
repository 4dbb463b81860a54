"""The decision of a quantum plan: the demands that it serves, against EDF or plain reservations."""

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
LISTED = 8
"""Demands that a row names."""
EXPLAINED = 4
"""Rejected demands whose cause the answer gives."""
NOTABLE_GAP = 1.2
"""Ratio of the requested to the admitted value, above which a remark names the scope."""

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
ServingPlan = EntanglementPlan | ReservationPlan


def _reservations(
    instance: EntanglementScheduling, plan: ReservationPlan, outcome: Outcome
) -> Headline:
    view = instance.view
    parts = _serving(view, plan, outcome, "with standing reservations")
    if len(plan.demand):
        parts = replace(parts, exports=("sequence",))
    return _with_comparison(view, plan, parts, outcome, other_mode="timetable")


def _allocation(
    instance: EntanglementScheduling, plan: AllocationPlan, outcome: Outcome
) -> Headline:
    has_choice = instance.view.network.spare > 0
    memories = f"{plan.memories.sum():,} memories"
    routers = counted(len(plan.routers), "router")
    decision = f"Share {memories} among {routers}, {span(plan.memories)} each"
    unlimited = f"{span([outcome.metrics['grants_without_refusals']])} requests/h would be granted"
    return Headline(
        decision=decision if has_choice else f"Keep the {memories} of the {routers}",
        reason="" if has_choice else "no `topology.qubit_budget` leaves any to allocate",
        baselines=[Baseline(name="an even allocation", method="even")] if has_choice else [],
        comparative=_MORE,
        gain="{difference} requests granted than with {baseline}",
        plan_note="estimated",
        details=[("limit", f"With unlimited memories, {unlimited}."), *_spare(outcome.metrics)],
        exports=("sequence",),
    )


@by_kind(reservations=_reservations, allocation=_allocation)
def headline(
    instance: EntanglementScheduling, plan: EntanglementPlan, outcome: Outcome
) -> Headline:
    """Return the served demands, and say so if their rates or fidelities will not arrive."""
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
    is_comparable = outcome.objective != "latency" or all(x.mandatory for x in view.demands)
    # The published scheduler pins demands to qubits, which wastes a pool of several. There it is
    # quoted only beside plain reservations, which do use the pool.
    has_reservations = view.counts_pairs and not instance._against_reservations()
    is_fair = view.is_rigid or view.network.communication.max() == 1 or has_reservations
    is_wanted = admitted > 0 and is_comparable and is_fair
    is_schedulable = suits_edf(instance) or may_choose_periods(instance)
    is_too_large = (is_wanted and not is_schedulable) or len(view.demands) > MAX_COMPARED

    baselines, scheduler = [], None
    if (even := outcome.baselines.get("even_allocation")) is not None:
        note = "a timetable with the same periods"
        baselines = [Baseline(name="an even allocation", note=note, value=even)]
    elif is_wanted and not is_too_large:
        scheduler = partial(_scheduler, instance)

    parts = replace(
        parts,
        baselines=baselines,
        is_too_large=is_too_large,
        remark=" ".join(_caveats(view, admitted, outcome)),
        details=details,
    )
    if not (is_fair or baselines) and instance._against_reservations():
        parts = _with_remark(parts, NO_BASELINE)
    if below := outcome.metrics.get("below_fidelity"):
        which = "it" if len(view.demands) == 1 else f"{below:,}"
        missed = f"{which} will miss the minimum fidelity"
        parts = replace(parts, decision=f"{parts.decision}, though {missed}")
    return _with_comparison(view, plan, parts, outcome, "reservations", scheduler)


def _serving(view: View, plan: ServingPlan, outcome: Outcome, how: str) -> Headline:
    """Return what timetables and reservations have in common."""
    admitted = sorted(set(plan.demand.tolist()))
    offered = len(view.demands)
    noun = "task" if view.is_rigid else "demand"
    if len(admitted) < offered:
        served = f"{len(admitted):,} of the {counted(offered, noun)}"
    else:
        served = {1: f"the {noun}", 2: f"both {noun}s"}.get(offered, f"all {offered:,} {noun}s")

    comparative, quantity = _GAINS[outcome.objective]
    if outcome.objective == "throughput" and not _counts_pairs(view, plan):
        quantity = "repetitions" if view.is_rigid else "attempts"

    overview = [("served", _listed(view, admitted))]
    if admitted and not view.is_rigid:
        overview.append(("fidelity", f"{span(outcome.metrics['fidelity_decohered'])} at delivery"))
    return Headline(
        decision=f"Serve {served} {how}" if admitted else f"The plan serves no {noun}",
        comparative=comparative,
        gain=f"{{difference}} {quantity} than {{baseline}}",
        failures={"mandatory-missing": "rejects a mandatory demand"},
        bound_note=_bound_note(view, plan, outcome),
        overview=overview,
        details=[*_allocated(outcome.metrics), *_spare(outcome.metrics)] if admitted else [],
        exports=None if admitted else (),
    )


def _counts_pairs(view: View, plan: ServingPlan) -> bool:
    return view.counts_pairs or isinstance(plan, ReservationPlan)


def _bound_note(view: View, plan: ServingPlan, outcome: Outcome) -> str:
    """Return for which mode the bound holds, since the other one can beat it."""
    is_complete = outcome.metrics["admitted"] == len(view.demands)
    if is_complete and _counts_pairs(view, plan) and outcome.objective in _UNITS:
        return "every demand served"

    mode = "reservations" if isinstance(plan, ReservationPlan) else "a timetable"
    if view.is_rigid or outcome.bound_scope not in (None, "offered protocols"):
        return ""  # The scope names the mode.
    return f"in {mode}" if outcome.bound_scope else f"for {mode}"


def _listed(view: View, demands: Sequence[int]) -> str:
    if len(demands) <= LISTED + 1:  # A name is hardly longer than "1 more".
        return joined([*map(view.described, demands)])
    return joined([*map(view.described, demands[:LISTED]), f"{len(demands) - LISTED:,} more"])


def _by_node(metrics: Mapping[str, Any], name: str) -> str:
    counts = zip(metrics["routers"], metrics[name], strict=True)
    return ", ".join(f"{count:,} at {node}" for node, count in counts)


def _allocated(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield the communication qubits of each node, if a budget leaves them to the plan."""
    if "allocation" in metrics:
        yield "qubits", _by_node(metrics, "allocation")


def _spare(metrics: Mapping[str, Any]) -> Iterator[Row]:
    """Yield where the part of the budget goes that the plan does not need, if there is one."""
    needed = metrics.get("qubits_needed", 0)
    budget = sum(metrics.get("full_allocation", ()))
    if needed < budget:
        full = _by_node(metrics, "full_allocation")
        yield "budget", f"The plan needs only {needed:,} of the {budget:,} qubits."
        yield "", Aside(f"To use all, put {full}.")


def _scheduler(instance: EntanglementScheduling) -> Baseline:
    """Return earliest deadline first: as published where rates count attempts, otherwise tuned."""
    if not instance.view.counts_pairs:
        return Baseline(name=EDF, method="rcpsp_np_edf", plan=lambda: edf_plan(instance))
    best = in_best_periods(instance)
    return Baseline(name=f"tuned {EDF}", plan=lambda: best.plan, instance=best.instance)


def _margins(view: View, plan: EntanglementPlan, metrics: Mapping[str, Any]) -> str:
    """Return the smallest surplus of an admitted demand in rate, and in delivered fidelity."""
    surplus = metrics["delivered_rate"] / view.rate[plan.demand] - 1
    targets = [view.demands[j].ends_and_fidelity[2] for j in plan.demand]
    lead = np.subtract(metrics["fidelity_decohered"], targets)
    slowest, noisiest = (view.described(plan.demand[each.argmin()]) for each in (surplus, lead))
    return (
        f"The smallest surplus in rate is {100 * surplus.min():z.2f} %, for {slowest}. "
        f"The smallest in fidelity is {lead.min():z.4f}, for {noisiest}."
    )


def _with_comparison(
    view: View,
    plan: ServingPlan,
    parts: Headline,
    outcome: Outcome,
    other_mode: str,
    scheduler: Callable[[], Baseline] | None = None,
) -> Headline:
    """Return parts that add the baselines and the causes of rejections if there is time."""
    rejected = sorted({*range(len(view.demands))} - {*plan.demand})
    names = [("rejected", _listed(view, rejected))] if rejected else []

    def refined() -> Headline:
        causes = names if view.is_rigid else _causes(view, plan, rejected)
        baselines = [*parts.baselines, scheduler()] if scheduler else parts.baselines
        compared = replace(parts, baselines=baselines, details=[*causes, *parts.details])
        if view.instance._against_reservations() or len(view.demands) > MAX_COMPARED:
            return compared
        return _with_reservations(view, compared, outcome, other_mode)

    return replace(parts, details=[*names, *parts.details], refined=refined)


def _causes(view: View, plan: ServingPlan, rejected: Sequence[int]) -> list[Row]:
    """Return why the first demands are rejected, and the names of the others."""
    use = mean_use(view, plan)
    view = in_mode_of(view, plan)

    by_cause: dict[str, list[int]] = {}
    for demand in rejected[:EXPLAINED]:
        by_cause.setdefault(cause_of(view, use, demand), []).append(demand)

    texts = [f"{_listed(view, demands)}: {cause}" for cause, demands in by_cause.items()]
    if others := rejected[EXPLAINED:]:
        texts.append(f"also {_listed(view, others)}")
    return [("" if at else "rejected", text) for at, text in enumerate(texts)]


def _with_reservations(view: View, parts: Headline, outcome: Outcome, other_mode: str) -> Headline:
    """Return the parts with plain reservations as a baseline, and with the other mode's value."""
    demands = range(len(view.demands))
    plain = plain_plan(_without_slots(view), demands)
    parts = _with_plain(view, parts, outcome, plain)

    other = outcome.baselines.get(other_mode)
    if other is None and other_mode == "reservations":
        for demand in demands:
            candidates_of(view, demand)
        other = best_answer(view, EMPTY, plain_plan(view, demands)).objective
    if other:
        parts = _with_other_mode(parts, outcome, other_mode, other)
    if other_mode == "timetable" and outcome.metrics["admitted"] < len(demands):
        parts = _with_remark(parts, _timetable_remark(view, outcome))

    tight = plain_plan(view, demands, RATE_SHARE)
    is_better = value_of(view, tight) > max(outcome.value, other or 0) * (1 + COMBINATORIAL)
    if is_better and admits_mandatory(view, tight.demand):
        reached = _amount(outcome, value_of(view, tight))
        remark = f"With no margin on their rates, plain reservations may reach {reached}."
        parts = _with_remark(parts, remark)
        if value_of(view, plain) <= outcome.value:  # The gain would rest on the margin alone.
            parts = replace(parts, baselines=())
    return parts


def _timetable_remark(view: View, outcome: Outcome) -> str:
    """Return how much better than standing reservations a timetable could be at most."""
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
    usual = Baseline(
        name="plain reservations",
        note=f"{note}, on an even allocation" if view.network.even else note,
        method="plain_reservations",
        value=value_of(view, plain),
        second=len(plain.demand),
    )
    if not plain.reservations:
        if parts.baselines:
            return replace(parts, baselines=[*parts.baselines, usual])
        return _with_remark(parts, "Plain reservations serve none.") if outcome.value else parts

    if parts.is_too_large:
        # A gain over them would pass for one over the scheduler, which is usually far better.
        reached = _amount(outcome, value_of(view, plain))
        return _with_remark(parts, f"Plain reservations reach {reached}.")
    schedulers = [each for each in parts.baselines if each.plan]
    return replace(parts, baselines=[usual, *schedulers])


def _with_other_mode(parts: Headline, outcome: Outcome, mode: str, value: float) -> Headline:
    reached = _amount(outcome, value)
    if value > outcome.value * (1 + COMBINATORIAL):
        return replace(parts, reason=f"`--set mode={mode}` does better, with at least {reached}")
    if mode in outcome.baselines:
        found = Aside(f"The best plan found with `mode: {mode}` has {reached}.")
        return replace(parts, details=[*parts.details, ("other mode", found)])
    if agrees(value, outcome.value):
        return _with_remark(parts, f"`--set mode={mode}` does as well, and needs no common clock.")
    return parts


def _amount(outcome: Outcome, value: float) -> str:
    return _UNITS[outcome.objective].format(f"{value:,g}")


def _without_slots(view: View) -> View:
    """Return the baseline's view: the default swap of version 1 is a slot, which it has not."""
    instance = view.instance
    if instance._allows_reservations or instance._is_written("hardware.swap"):
        return view
    return replace(view, instance=instance._with_chosen("hardware", swap=SWAP_TIME))


def _with_remark(parts: Headline, remark: str) -> Headline:
    return replace(parts, remark=f"{parts.remark} {remark}".strip())


def _caveats(view: View, admitted: int, outcome: Outcome) -> Iterator[str]:
    """Yield what the table leaves out: failed attempts, and other protocols."""
    pairs = outcome.metrics.get("goodput")
    if admitted and not view.counts_pairs and isinstance(pairs, float):
        attempts = outcome.metrics["throughput"]
        yield f"Rates count attempts: {attempts:.4g} per second deliver {pairs:.3g} pairs."

    may_admit_more = outcome.bound_scope and not view.is_rigid and admitted < len(view.demands)
    if may_admit_more and demand_values(view).sum() > NOTABLE_GAP * outcome.value:
        choices = "periods or protocols" if view.instance.limits.periods else "protocols"
        yield f"Other {choices} might serve more."


def figures(instance: EntanglementScheduling, plan: Plan, outcome: Outcome) -> Figures:
    """Return the objective, with the demands and the pairs per second that are served."""
    if isinstance(plan, AllocationPlan):
        return Figures(plan=f"{span(plan.memories)} memories per router")
    mode = "reservations" if isinstance(plan, ReservationPlan) else "timetable"
    short = f"{outcome.metrics['admitted']:,} of {len(instance.view.demands):,} by {mode}"
    if isinstance(plan, ReservationPlan):
        short += f", {outcome.metrics['memories_held']:,} memories held"
    second = None if outcome.objective == "demands" else "admitted"
    return Figures(
        plan=short,
        figures=[outcome.objective, "admitted", "goodput"],
        second=second,
        headings={"admitted": "demands"},
    )
