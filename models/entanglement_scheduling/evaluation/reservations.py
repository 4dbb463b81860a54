"""The evaluator of standing reservations.

A reservation permanently holds memories (communication qubits) along one route of a demand, so the
plan has no timetable. A demand is admitted if it has a reservation, and the rates of its
reservations add up.

Metrics report the rates and fidelities that `costs.reservation_physics` predicts. Constraints apply
to the promised values, which are the predictions less a safety margin.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Evaluation, Violation
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.costs.bursts import predicted, promised_in_plan
from planner.models.entanglement_scheduling.costs.reservation_physics import MARGINS, Delivery
from planner.models.entanglement_scheduling.costs.reservations import SCOPE, candidates_of
from planner.models.entanglement_scheduling.costs.reserved_route import (
    memories_held,
    nodes_of,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.allocation import (
    allocation_metrics,
    budget_violations,
)
from planner.models.entanglement_scheduling.evaluation.metrics import admission_flags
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
"""The meaning of each violation code that is specific to this module, and an example."""


def evaluate_reservations(instance: EntanglementScheduling, plan: ReservationPlan) -> Evaluation:
    """Return the objective, metrics and violations; a malformed plan gets only violations."""
    view = instance.view
    if not instance._allows_reservations:
        return in_other_mode(view)

    objective = objective_of(view, None)  # It has no value yet.
    if malformed := tuple(route_violations(view, plan)):
        return Evaluation(objectives=(objective,), metrics={}, violations=malformed)

    served = by_demand(plan)
    held = memories_held(view, plan.reservations)  # By node.
    deliveries = delivered(view, plan).values()

    # The throughput credits each admitted demand with its requested rate, even if it gets more.
    # The goodput is what the reservations are predicted to deliver.
    requested = math.fsum(view.rate[plan.demand])
    metrics: dict[str, Any] = {
        "admitted": len(served),
        "offered": len(view.demands),
        "served": admission_flags(view, plan.demand),
        "throughput": requested,
        "offered_throughput": math.fsum(view.rate),
        "requested_throughput": requested,
        "goodput": math.fsum(delivery.rate for delivery in deliveries),
        "demands": [view.demands[demand].name for demand in served],
        "delivered_rate": [delivery.rate for delivery in deliveries],
        "fidelity_decohered": [delivery.fidelity for delivery in deliveries],
        "memories": held.tolist(),
        "memories_held": int(held.sum()),
        **allocation_metrics(view, held),
    }

    # The scope names a class of plans, so that a plan is compared only with bounds that hold there.
    is_in_scope = all(
        _covers_a_candidate(view, demand, reservations) for demand, reservations in served.items()
    )
    violations = (
        *mandatory_violations(view, plan.demand),
        *_service_violations(view, plan),
        *_memory_violations(view, held),
    )
    return Evaluation(
        objectives=(objective.model_copy(update={"value": value_of(view, plan)}),),
        metrics=metrics,
        violations=violations,
        scope=SCOPE if is_in_scope else "other reservations",
    )


def _covers_a_candidate(view: View, demand: int, reservations: list[Reservation]) -> bool:
    """Return whether a demand holds, at every node, at least the memories of one of its candidates.

    A candidate is one of the smallest sets of reservations that serve the demand. Solvers prove
    their bounds over the enumerated candidates. Such a bound is also valid for plans that only hold
    more memories.
    """
    held = memories_held(view, reservations)
    return any((candidate.held <= held).all() for candidate in candidates_of(view, demand))


def in_other_mode(view: View) -> Evaluation:
    """Return the evaluation of a kind of plan that the instance does not allow."""
    if view.instance.workload.kind == "requests":
        wanted = "an allocation"
    elif view.instance.mode == "reservations":
        wanted = "reservations"
    else:
        wanted = "a timetable"

    wrong = Violation(code="mode-mismatch", constraint="mode", where=f"it asks for {wanted}")
    return Evaluation(objectives=(objective_of(view, None),), metrics={}, violations=(wrong,))


def value_of(view: View, plan: ReservationPlan) -> float:
    """Return the objective value of the admitted demands."""
    return math.fsum(demand_values(view)[plan.demand])


def by_demand(plan: ReservationPlan) -> dict[int, list[Reservation]]:
    """Return the reservations of each admitted demand, in the order of the workload."""
    served: dict[int, list[Reservation]] = {demand: [] for demand in plan.demand.tolist()}
    for reservation in plan.reservations:
        served[reservation.demand].append(reservation)
    return served


def _grouped(plan: ReservationPlan, deliveries: Sequence[Delivery]) -> dict[int, list[Delivery]]:
    """Return one delivery per reservation of a plan by demand, in the order of the workload."""
    groups: dict[int, list[Delivery]] = {demand: [] for demand in plan.demand.tolist()}
    for reservation, delivery in zip(plan.reservations, deliveries, strict=True):
        groups[reservation.demand].append(delivery)
    return groups


def delivered(view: View, plan: ReservationPlan) -> dict[int, Delivery]:
    """Return the predicted total rate and mean fidelity of each admitted demand."""
    totals = {}
    for demand, predictions in _grouped(plan, predicted(view, plan.reservations)).items():
        rates, fidelities = zip(*predictions, strict=True)
        totals[demand] = Delivery(math.fsum(rates), float(np.average(fidelities, weights=rates)))
    return totals


def route_violations(view: View, plan: ReservationPlan) -> Iterator[Violation]:
    """Yield the reservations that cannot be evaluated."""
    for index, reservation in enumerate(plan.reservations):
        defect = _route_defect(view, reservation)
        if defect is not None:
            where = f"reservations[{index}] {defect}"
            yield Violation(code="reservation-route", constraint="plan", where=where)


def _route_defect(view: View, reservation: Reservation) -> str | None:
    """Return what is wrong with a reservation's demand, links or settings; `None` if nothing."""
    offered = view.network.settings  # For each link, its operating points of rate and fidelity.
    links, settings = reservation.links, reservation.settings
    if reservation.demand >= len(view.demands) or max(links) >= len(offered):
        return "names a demand or link that does not exist"

    has_valid_settings = len(settings) == len(links) and all(
        setting < len(offered[link]) for link, setting in zip(links, settings, strict=True)
    )
    if not has_valid_settings:
        return "does not name one existing setting of each link"
    if not nodes_of(view, reservation):  # This lists nodes only for a valid route.
        return "is no loopless route between the demand's nodes"
    return None


def _service_violations(view: View, plan: ReservationPlan) -> Iterator[Violation]:
    """Yield the admitted demands whose promised rate or fidelity is below their request."""
    for demand, promises in _grouped(plan, promised_in_plan(view, plan.reservations)).items():
        spec = view.demands[demand]
        where = f"{view.described(demand)}, after {MARGINS}"

        rate_shortfall = spec.rate - math.fsum(promise.rate for promise in promises)
        if rate_shortfall > COMBINATORIAL * spec.rate:
            yield Violation(
                code="rate-missed",
                constraint=f"{spec.field}.rate",
                where=where,
                amount=rate_shortfall,
                unit="ebit/s",
            )

        # Every reservation must reach the fidelity; their mean is not enough.
        _, _, min_fidelity = spec.ends_and_fidelity
        fidelity_shortfall = min_fidelity - min(promise.fidelity for promise in promises)
        if fidelity_shortfall > 0:
            yield Violation(
                code="fidelity-too-low",
                constraint=f"{spec.field}.min_fidelity",
                where=where,
                amount=fidelity_shortfall,
            )


def _memory_violations(view: View, held: IntArray) -> Iterator[Violation]:
    """Yield violations if the memories `held` at the nodes exceed the budget or a node's qubits."""
    network = view.network

    # Under a qubit budget, each node is allocated what it holds, but at least its own minimum.
    allocation = np.maximum(held, network.minimum)
    yield from budget_violations(view.with_qubits(allocation))

    for node, excess in enumerate((held - network.communication_qubits).tolist()):
        if excess > 0:
            communication_pool = 2 * node  # Pool 2 v + 1 has the storage qubits of node v.
            yield Violation(
                code="pool-exceeded",
                constraint=pool_field(view, communication_pool),
                where=network.names[node],
                amount=excess,
                unit="qubits",
            )
