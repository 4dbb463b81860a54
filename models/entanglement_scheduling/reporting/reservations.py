"""Standing reservations as a table, and the reason for each demand that a plan rejects."""

from typing import Any

import numpy as np

from planner.models.base.evaluation import Reason
from planner.models.base.table import Column, Table
from planner.models.entanglement_scheduling.costs.reservations import (
    candidates_of,
    memories_held,
    predicted,
    route_name,
)
from planner.models.entanglement_scheduling.evaluation.reservations import route_violations
from planner.models.entanglement_scheduling.input.slot import MAX_DEMANDS
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import ReservationPlan
from planner.models.entanglement_scheduling.proofs.diagnosis.alone import attainable, in_words
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import rejection
from planner.models.entanglement_scheduling.view import View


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
        Column("fidelity", fidelity, label="mean fidelity"),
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
    return {j: rejection(view, j, held, _timetable_hint(view, j)) for j in rejected}


def _timetable_hint(view: View, demand: int) -> str:
    """Return what either mode gives a demand that reservations do not serve even alone."""
    if len(view.demands) > MAX_DEMANDS or candidates_of(view, demand):
        return ""
    nearest = in_words(view, attainable(view, view.demands[demand]))
    return f" {nearest[0].upper()}{nearest[1:]}."
