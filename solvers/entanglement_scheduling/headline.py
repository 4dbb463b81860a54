"""The headline of a result: admitted demands, compared with plain reservations or EDF."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.quantities import DURATION
from planner.models.base.readable import Aside, counted, readable
from planner.models.base.rounding import COMBINATORIAL, agrees
from planner.models.entanglement_scheduling.defaults import SWAP_TIME
from planner.models.entanglement_scheduling.evaluation.allocation import allocation_remark
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.kinds import by_kind
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    ReservationPlan,
)
from planner.models.entanglement_scheduling.proofs.node_use import demand_values
from planner.models.entanglement_scheduling.question import span
from planner.models.entanglement_scheduling.reasons.causes import cause_of, mean_use
from planner.models.entanglement_scheduling.reservations.candidates import candidates_of
from planner.models.entanglement_scheduling.reservations.evaluate import value_of
from planner.models.entanglement_scheduling.reservations.physics import RATE_SHARE
from planner.models.entanglement_scheduling.view import View, compile_view
from planner.solvers.entanglement_scheduling.answers import admits_mandatory
from planner.solvers.entanglement_scheduling.baselines.schedulers import (
    edf_plan,
)
from planner.solvers.entanglement_scheduling.baselines.tuned import (
    in_best_periods,
    may_choose_periods,
)
from planner.solvers.entanglement_scheduling.reservations.greedy import (
    EMPTY,
    best_answer,
    plain_plan,
)
from planner.solvers.entanglement_scheduling.sizes import (
    suits_edf,
)
from planner.solvers.headline import HIGHER, LOWER, Baseline, Figures, Headline, Outcome, joined

EDF = "earliest deadline first"
LISTED = 8
"""Demands that a row of the overview names."""
EXPLAINED = 4
"""Rejected demands whose cause the answer gives."""
NOTABLE_GAP = 1.2
"""Ratio of the requested to the admitted value, above which the headline names the scope."""

MAX_COMPARED = 1_000
"""Demands up to which baselines are planned for comparison."""

_UNITS = {"throughput": " ebit/s", "demands": " served", "weight": " in weight"}
_OUTCOMES = {
    "throughput": "throughput {}",
    "goodput": "goodput {}",
    "latency": "total protocol latency {}",
    "demands": "{} served",
    "weight": "admitted weight {}",
}


def _reservations(
    instance: EntanglementScheduling, plan: ReservationPlan, outcome: Outcome
) -> Headline:
    view, admitted = instance.view, len(plan.demand)
    demands = counted(len(view.demands), "demand")
    parts = Headline(
        decision=f"Admit {admitted:,} of {demands} with standing reservations",
        outcome=_OUTCOMES[outcome.objective],
        comparative=HIGHER,
        remark=allocation_remark(outcome.metrics) if admitted else "",
        overview=list(_overview(view, plan, outcome)),
        exports=("sequence",) if admitted else (),
    )
    return _with_details(view, plan, parts, outcome, other_mode="timetable")


def _allocation(
    instance: EntanglementScheduling, plan: AllocationPlan, outcome: Outcome
) -> Headline:
    has_choice = instance.view.network.spare > 0
    memories = f"{plan.memories.sum():,} memories"
    routers = f"{len(plan.routers):,} routers, {span(plan.memories)} each"
    return Headline(
        decision=f"Share {memories} among {routers}"
        if has_choice
        else f"With {memories} at {routers}",
        outcome="about {} granted",
        baselines=[Baseline(name="an even allocation", method="even")] if has_choice else [],
        comparative=HIGHER,
        remark=allocation_remark(outcome.metrics),
        exports=("sequence",),
    )


@by_kind(reservations=_reservations, allocation=_allocation)
def headline(
    instance: EntanglementScheduling, plan: EntanglementPlan, outcome: Outcome
) -> Headline:
    """Return the admitted demands, and say so if their rates or fidelities will not arrive."""
    view = instance.view
    admitted = len(plan.demand)
    demands = counted(len(view.demands), "task" if view.is_rigid else "demand")
    cycle = counted(view.hyperperiod, "slot")
    is_latency = outcome.objective == "latency"
    is_delivered = admitted and view.counts_pairs and outcome.objective == "throughput"
    # Latencies are sums, and comparable only over the same demands.
    is_comparable = not is_latency or all(demand.mandatory for demand in view.demands)
    # The published scheduler pins demands to qubits, which wastes a pool of several. There it is
    # quoted only beside plain reservations, which do use the pool.
    has_reservations = view.counts_pairs and not instance._against_reservations()
    is_fair = view.is_rigid or view.network.communication.max() == 1 or has_reservations
    is_wanted = admitted > 0 and is_comparable and is_fair
    is_schedulable = suits_edf(instance) or may_choose_periods(instance)
    is_too_large = (is_wanted and not is_schedulable) or len(view.demands) > MAX_COMPARED
    baselines, scheduler = [], None
    if (even := outcome.baselines.get("even_allocation")) is not None:
        baselines = [
            Baseline(name="a timetable of these periods on an even allocation", value=even)
        ]
    elif is_wanted and not is_too_large:
        scheduler = partial(_scheduler, instance)
    decision = f"Admit {admitted:,} of {demands}"
    parts = Headline(
        decision=f"{decision} in a cycle of {cycle}" if admitted else decision,
        outcome="{} delivered as requested" if is_delivered else _OUTCOMES[outcome.objective],
        baselines=baselines,
        is_too_large=is_too_large,
        comparative=LOWER if is_latency else HIGHER,
        failures={"mandatory-missing": "rejects a mandatory demand"},
        remark=_remark(view, admitted, outcome),
        overview=list(_overview(view, plan, outcome)),
        exports=None if admitted else (),
    )
    if admitted and view.counts_pairs:
        parts = replace(parts, details=[("margin", Aside(_margins(view, plan, outcome.metrics)))])
    return _with_details(view, plan, parts, outcome, other_mode="reservations", scheduler=scheduler)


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
        f"smallest in rate {100 * surplus.min():z.2f} %, for {slowest}; "
        f"in fidelity {lead.min():z.4f}, for {noisiest}"
    )


def _with_details(
    view: View,
    plan: EntanglementPlan | ReservationPlan,
    parts: Headline,
    outcome: Outcome,
    other_mode: str,
    scheduler: Callable[[], Baseline] | None = None,
) -> Headline:
    """Return parts that add the baselines and the causes of rejections if there is time."""
    rejected = [] if view.is_rigid else sorted({*range(len(view.demands))} - {*plan.demand})
    # Without time for the causes, the answer says where to find them.
    pointer = [("why not", "`planner explain` gives the cause of every rejection")]

    def refined() -> Headline:
        use, rows = mean_use(view, plan), list(parts.details)
        # `--method formulation` and given plans leave `mode: auto` as it is.
        is_open = isinstance(plan, ReservationPlan) and view.instance.mode != "reservations"
        own = compile_view(view.instance._with_fields(mode="reservations")) if is_open else view
        for j in rejected[:EXPLAINED]:
            label = "why not" if j == rejected[0] else ""
            rows.append((label, f"{view.described(j)}: {cause_of(own, use, j)}"))
        if others := rejected[EXPLAINED:]:
            rows.append(("", f"`planner explain` has {len(others):,} more"))
        baselines = [*parts.baselines, scheduler()] if scheduler else parts.baselines
        compared = _compared(view, replace(parts, baselines=baselines), outcome, other_mode)
        return replace(compared, details=rows)

    return replace(parts, details=[*parts.details, *(pointer if rejected else ())], refined=refined)


def _compared(view: View, parts: Headline, outcome: Outcome, other_mode: str) -> Headline:
    """Return the parts with plain reservations as the baseline, and with the other mode's value."""
    demands = range(len(view.demands))
    if view.instance._against_reservations() or len(demands) > MAX_COMPARED:
        return parts
    plain, remarks = plain_plan(_without_slots(view), demands), []
    unit = _UNITS[outcome.objective]
    if not admits_mandatory(view, plain.demand):
        remarks.append("Plain reservations reject a mandatory demand.")
    elif plain.reservations and parts.is_too_large:
        # A gain over them would pass for one over the scheduler, which is usually far better.
        remarks.append(f"Plain reservations reach {value_of(view, plain):,g}{unit}.")
    elif plain.reservations:
        schedulers = [each for each in parts.baselines if each.plan]
        name = "plain reservations" + (" on an even allocation" if view.network.even else "")
        usual = Baseline(name=name, method="plain_reservations", value=value_of(view, plain))
        parts = replace(parts, baselines=[usual, *schedulers])
    elif outcome.value:
        remarks.append("Plain reservations serve none.")
    other = outcome.baselines.get(other_mode)
    if other is None and other_mode == "reservations":
        for demand in demands:
            candidates_of(view, demand)
        other = best_answer(view, EMPTY, plain_plan(view, demands)).objective
    remarks += _on_other_mode(view, outcome, other_mode, other)
    tight = plain_plan(view, demands, RATE_SHARE)
    is_better = value_of(view, tight) > max(outcome.value, other or 0) * (1 + COMBINATORIAL)
    if is_better and admits_mandatory(view, tight.demand):
        reached = f"{value_of(view, tight):,g}{unit}"
        remarks.append(f"With no margin on their rates, plain reservations may reach {reached}.")
        if value_of(view, plain) <= outcome.value:  # The gain would rest on the margin alone.
            parts = replace(parts, baselines=())
    return _with_remarks(parts, *remarks)


def _on_other_mode(view: View, outcome: Outcome, mode: str, value: float | None) -> Iterator[str]:
    reached = f"{value or 0:,g}{_UNITS[outcome.objective]}"
    if value and value > outcome.value * (1 + COMBINATORIAL):
        yield f"`--set mode={mode}` does better, with at least {reached}."
    elif value and mode in outcome.baselines:
        yield f"The best plan found with `mode: {mode}` has {reached}."
    elif value and agrees(value, outcome.value):
        yield f"`--set mode={mode}` does as well, and needs no common clock."
    if outcome.metrics["admitted"] != len(view.demands) and mode == "timetable":
        yield "A better timetable is not ruled out."


def _without_slots(view: View) -> View:
    """Return the baseline's view: the default swap of version 1 is a slot, which it has not."""
    instance = view.instance
    if instance._allows_reservations or instance._is_written("hardware.swap"):
        return view
    return replace(view, instance=instance._with_chosen("hardware", swap=SWAP_TIME))


def _with_remarks(parts: Headline, *remarks: str) -> Headline:
    return replace(parts, remark=" ".join(filter(None, (parts.remark, *remarks))))


def _overview(
    view: View, plan: EntanglementPlan | ReservationPlan, outcome: Outcome
) -> Iterator[tuple[str, str]]:
    admitted = set(plan.demand.tolist())
    rejected = set(range(len(view.demands))) - admitted
    for label, indices in (("admitted", sorted(admitted)), ("rejected", sorted(rejected))):
        more = [f"{len(indices) - LISTED:,} more"] if len(indices) > LISTED else []
        if indices:
            yield label, joined([*map(view.described, indices[:LISTED]), *more])
    if not isinstance(plan, ReservationPlan):
        yield "cycle", readable(view.hyperperiod * view.slot, DURATION)
    if admitted and not view.is_rigid:
        yield "fidelity", f"{span(outcome.metrics['fidelity_decohered'])} at delivery"


def _remark(view: View, admitted: int, outcome: Outcome) -> str:
    """Return what the value leaves out: failed attempts, decoherence and other protocols."""
    attempts, pairs = outcome.metrics.get("throughput"), outcome.metrics.get("goodput")
    sentences = [spare] if admitted and (spare := allocation_remark(outcome.metrics)) else []
    if admitted and not view.counts_pairs and isinstance(pairs, float):
        sentences.append(
            f"Rates count attempts: {attempts:.4g} per second deliver {pairs:.3g} pairs."
        )
    if below := outcome.metrics.get("below_fidelity"):
        sentences.append(
            f"After decoherence, {below} of {admitted} will miss the minimum fidelity."
        )
    may_admit_more = outcome.bound_scope and not view.is_rigid and admitted < len(view.demands)
    if may_admit_more and demand_values(view).sum() > NOTABLE_GAP * outcome.value:
        choices = "periods or protocols" if view.instance.limits.periods else "protocols"
        sentences.append(f"Other {choices} might serve more.")
    return " ".join(sentences)


def figures(instance: EntanglementScheduling, plan: Plan, outcome: Outcome) -> Figures:
    """Return the objective, with the demands and the pairs per second that are served."""
    if isinstance(plan, AllocationPlan):
        return Figures(plan=f"{span(plan.memories)} memories per router")
    mode = "reservations" if isinstance(plan, ReservationPlan) else "timetable"
    short = f"{outcome.metrics['admitted']:,} of {len(instance.view.demands):,} by {mode}"
    if isinstance(plan, ReservationPlan):
        short += f", {outcome.metrics['memories_held']:,} memories held"
    return Figures(plan=short, figures=[outcome.objective, "admitted", "goodput"])
