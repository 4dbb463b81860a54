"""The evaluator of standing reservations."""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.models.base.evaluation import Evaluation, Violation
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.costs.reservation_physics import Delivery
from planner.models.entanglement_scheduling.costs.reservations import (
    SCOPE,
    candidates_of,
    memories_held,
    nodes_of,
    predicted,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.allocation import (
    allocation_metrics,
    budget_violations,
)
from planner.models.entanglement_scheduling.evaluation.objective import (
    mandatory_violations,
    objective_of,
)
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_field
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Reservation, ReservationPlan
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "mode-mismatch": ("`mode` does not allow this kind of plan.", "a timetable for `reservations`"),
    "reservation-route": (
        "A reservation has no valid demand, route or link settings.",
        "links that do not meet",
    ),
}


def evaluate_reservations(instance: EntanglementScheduling, plan: ReservationPlan) -> Evaluation:
    """Return predicted rates and fidelities; constraints apply to these less their margins."""
    view = instance.view
    if not instance._allows_reservations:
        return in_other_mode(view)
    unknown = objective_of(view, None)
    if malformed := tuple(route_violations(view, plan)):
        return Evaluation(objectives=(unknown,), metrics={}, violations=malformed)
    served, held = by_demand(plan), memories_held(view, plan.reservations)
    deliveries = [delivered(view, own) for own in served.values()]
    requested = math.fsum(view.rate[plan.demand])
    metrics: dict[str, Any] = {
        "admitted": len(served),
        "offered": len(view.demands),
        "throughput": requested,
        "offered_throughput": math.fsum(view.rate),
        "requested_throughput": requested,
        "goodput": math.fsum(each.rate for each in deliveries),
        "demands": [view.demands[demand].name for demand in served],
        "delivered_rate": [each.rate for each in deliveries],
        "fidelity_decohered": [each.fidelity for each in deliveries],
        "memories": held.tolist(),
        "memories_held": int(held.sum()),
        **allocation_metrics(view, held),
    }
    # A bound also covers reservations that hold at least the memories of some candidate.
    is_in_scope = all(
        any((each.held <= memories_held(view, own)).all() for each in candidates_of(view, demand))
        for demand, own in served.items()
    )
    return Evaluation(
        objectives=(unknown.model_copy(update={"value": value_of(view, plan)}),),
        metrics=metrics,
        violations=(*mandatory_violations(view, plan.demand), *_limit_violations(view, plan)),
        scope=SCOPE if is_in_scope else "other reservations",
    )


def in_other_mode(view: View) -> Evaluation:
    """Return the evaluation of a kind of plan that the instance does not allow."""
    wanted = "reservations" if view.instance.mode == "reservations" else "a timetable"
    wanted = "an allocation" if view.instance.workload.kind == "requests" else wanted
    wrong = Violation(code="mode-mismatch", constraint="mode", where=f"it asks for {wanted}")
    return Evaluation(objectives=(objective_of(view, None),), metrics={}, violations=(wrong,))


def value_of(view: View, plan: ReservationPlan) -> float:
    """Return the objective value of the admitted demands."""
    return math.fsum(demand_values(view)[plan.demand])


def by_demand(plan: ReservationPlan) -> dict[int, list[Reservation]]:
    """Return the reservations of each admitted demand, in the order of the workload."""
    served: dict[int, list[Reservation]] = {demand: [] for demand in plan.demand.tolist()}
    for each in plan.reservations:
        served[each.demand].append(each)
    return served


def delivered(view: View, reservations: Sequence[Reservation]) -> Delivery:
    """Return the predicted total rate of some reservations, and the mean fidelity of all pairs."""
    rates, fidelities = zip(*(predicted(view, each) for each in reservations), strict=True)
    return Delivery(math.fsum(rates), float(np.average(fidelities, weights=rates)))


def route_violations(view: View, plan: ReservationPlan) -> Iterator[Violation]:
    """Yield the reservations that cannot be evaluated."""
    offered = view.network.settings
    for index, each in enumerate(plan.reservations):
        hops = zip(each.links, each.settings, strict=True)
        if each.demand >= len(view.demands) or max(each.links) >= len(offered):
            why = "names a demand or link that does not exist"
        elif len(each.settings) != len(each.links) or any(s >= len(offered[k]) for k, s in hops):
            why = "does not name one existing setting of each link"
        elif not nodes_of(view, each):
            why = "is no loopless route between the demand's nodes"
        else:
            continue
        where = f"reservations[{index}] {why}"
        yield Violation(code="reservation-route", constraint="plan", where=where)


def _limit_violations(view: View, plan: ReservationPlan) -> Iterator[Violation]:
    for demand, own in by_demand(plan).items():
        spec, where = view.demands[demand], view.described(demand)
        rate = delivered(view, own).promised().rate
        fidelity = min(predicted(view, each).promised().fidelity for each in own)
        if (lack := spec.rate - rate) > COMBINATORIAL * spec.rate:
            field = f"{spec.field}.rate"
            yield Violation(
                code="rate-missed", constraint=field, where=where, amount=lack, unit="ebit/s"
            )
        if (lack := spec.ends_and_fidelity[2] - fidelity) > 0:
            field = f"{spec.field}.min_fidelity"
            yield Violation(code="fidelity-too-low", constraint=field, where=where, amount=lack)
    network, held = view.network, memories_held(view, plan.reservations)
    yield from budget_violations(view.with_qubits(np.maximum(held, network.minimum)))
    for node, excess in enumerate((held - network.communication).tolist()):
        if excess > 0:
            field, where = pool_field(view, 2 * node), network.names[node]
            yield Violation(
                code="pool-exceeded", constraint=field, where=where, amount=excess, unit="qubits"
            )
