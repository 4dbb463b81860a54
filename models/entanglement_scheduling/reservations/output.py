"""Standing reservations as a table, and the reasons for rejections."""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.readable import counted
from planner.models.base.table import Column, Table
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Reservation, ReservationPlan
from planner.models.entanglement_scheduling.reservations.candidates import (
    candidates_of,
    memories_held,
    nodes_of,
    predicted,
    routes_for,
)
from planner.models.entanglement_scheduling.reservations.evaluate import route_violations
from planner.models.entanglement_scheduling.view import View

REASONS = {
    "reservation-rejected": (
        "No standing reservation on the candidate routes serves a demand.",
        "2 more qubits needed at `west`",
    ),
}
MAX_MEMORIES = 5_000
"""Largest reservation that is suggested; a node has at most twice as many qubits."""


def route_name(view: View, reservation: Reservation) -> str:
    """Return `a > west > b`, from the node that requests the reservation."""
    return " > ".join(view.network.names[node] for node in nodes_of(view, reservation))


def reservation_table(instance: EntanglementScheduling, plan: ReservationPlan) -> Table:
    """Return one row per reservation, with its predicted rate and mean fidelity."""
    view = instance.view
    rows = () if any(route_violations(view, plan)) else plan.reservations
    demands = [each.demand for each in rows]
    names = np.array([view.demands[demand].name for demand in demands], dtype=object)
    rate, fidelity = np.reshape([predicted(view, each) for each in rows], (-1, 2)).T
    columns = [
        Column("demand", names, is_shown=view.has_names),
        Column("route", np.array([route_name(view, each) for each in rows], dtype=object)),
        Column("memories", np.array([each.memories for each in rows])),
        Column("requested", view.rate[demands], "ebit/s"),
        Column("predicted", rate, "ebit/s"),
        Column("fidelity", fidelity),
    ]
    return Table.of("reservations", columns)


def explain_reservations(
    instance: EntanglementScheduling, plan: ReservationPlan, _: Any
) -> list[Reason]:
    """Return what would admit each rejected demand beside the plan."""
    return list(rejected_demands(instance.view, plan).values())


def rejected_demands(view: View, plan: ReservationPlan) -> dict[int, Reason]:
    """Return the reason for each demand without a reservation; none for a malformed plan."""
    if any(route_violations(view, plan)):
        return {}
    held = memories_held(view, plan.reservations)
    rejected = np.setdiff1d(range(len(view.demands)), plan.demand).tolist()
    return {demand: _rejection(view, demand, held) for demand in rejected}


def mandatory_reasons(view: View) -> tuple[Reason, ...]:
    """Return the mandatory demands that do not fit alone, or else what admits the last one too."""
    own = {j: candidates_of(view, j) for j, spec in enumerate(view.demands) if spec.mandatory}
    unserved = [j for j in own if not own[j]] or list(own)[-1:]
    held = sum((own[j][0].held for j in own.keys() - unserved), memories_held(view, ()))
    return tuple(_rejection(view, demand, held) for demand in unserved)


def _rejection(view: View, demand: int, held: IntArray) -> Reason:
    spec, network, routes = view.demands[demand], view.network, routes_for(view, demand)
    tried = f"Standing reservations on {counted(len(routes), 'candidate route')}"
    needs = [each.held for each in candidates_of(view, demand)] + [
        memories_held(view, [route.reserve(memories)])
        for route in routes
        if (memories := route.fewest(spec.rate, MAX_MEMORIES)) <= MAX_MEMORIES
    ]
    lack = min(
        (np.maximum(held + need - network.minimum, 0) for need in needs), key=np.sum, default=None
    )
    if not routes:
        field, message = "topology.links", "No links join its nodes."
    elif lack is None and any(route.rate(MAX_MEMORIES) for route in routes):
        field, message = f"{spec.field}.rate", f"{tried} need over {MAX_MEMORIES:,} memories."
    elif lack is None:
        best = max(
            predicted(view, each, route.most).promised().fidelity
            for route in routes
            for each in route.variants
        )
        field = f"{spec.field}.min_fidelity"
        message = f"{tried} promise a fidelity of at most {best:.4f}. Only a timetable distils."
    elif lack.sum() <= network.spare:
        field, message = spec.field, "It fits beside this plan; `auto` would admit more."
    elif view.instance.topology.qubit_budget:
        field, budget = "topology.qubit_budget", (network.minimum + lack).sum()
        message = f"{tried} need a budget of {budget} qubits to add it."
    else:
        field = "topology.communication_qubits"
        more = ", ".join(f"{lack[node]} at {network.names[node]}" for node in np.flatnonzero(lack))
        message = f"{tried} need more communication qubits to add it: {more}."
    where = view.described(demand)
    return Reason(code="reservation-rejected", constraint=field, where=where, message=message)
