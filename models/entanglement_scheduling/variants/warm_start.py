"""Warm start: maps a plan to a changed network, by the names of the ends of links and demands."""

from collections import defaultdict
from typing import NamedTuple

import numpy as np

from planner.models.base.artefacts import Certificate, Plan
from planner.models.base.matching import REMOVED, Key, UnmatchedPlanError, new_positions
from planner.models.entanglement_scheduling.input.link_settings import LinkSettings
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    Link,
    Operation,
    Protocol,
    ReservationPlan,
)
from planner.models.entanglement_scheduling.view import View


class _NewLink(NamedTuple):
    """Where a link is in the changed network, and whether its ends are written in reverse there."""

    position: int
    is_reversed: bool = False


def carry_over(
    old: EntanglementScheduling,
    new: EntanglementScheduling,
    plan: Plan | None,
    certificate: Certificate | None,
) -> tuple[Plan | None, Certificate | None]:
    """Return the plan in the numbering of the changed instance, and the certificate as it is."""
    if isinstance(plan, AllocationPlan):
        plan = _map_allocation(new.view, plan)
    elif isinstance(plan, ReservationPlan):
        plan = _map_reservations(old.view, new.view, plan)
    elif isinstance(plan, EntanglementPlan):
        plan = _map_timetable(old.view, new.view, plan)
    return plan, certificate


def _map_allocation(new: View, plan: AllocationPlan) -> AllocationPlan:
    memories = dict(zip(plan.routers, plan.memories.tolist(), strict=False))
    routers = new.network.names
    if memories.keys() != set(routers):
        raise UnmatchedPlanError("the network has other routers")
    return AllocationPlan(routers=routers, memories=np.array([memories[name] for name in routers]))


def _map_reservations(old: View, new: View, plan: ReservationPlan) -> ReservationPlan:
    """Return the reservations of the demands that remain."""
    links = _new_links(old, new)
    demands = _new_demands(old, new)

    reservations = []
    for reservation in plan.reservations:
        if reservation.demand in demands:
            route = tuple(links[link].position for link in reservation.links)
            renumbered = {"demand": demands[reservation.demand], "links": route}
            reservations.append(reservation.model_copy(update=renumbered))
    return ReservationPlan(reservations=tuple(reservations))


def _map_timetable(old: View, new: View, plan: EntanglementPlan) -> EntanglementPlan:
    # The periods and their starts are stored by the positions of the demands.
    demands = _new_demands(old, new)
    has_moved = any(before != after for before, after in demands.items())
    if has_moved or not demands.keys() >= set(plan.demand.tolist()):
        raise UnmatchedPlanError("demands of its timetable were moved or removed")

    keeps_periods = np.array_equal(old.period[plan.demand], new.period[plan.demand])
    if not keeps_periods or (old.slot, old.hyperperiod) != (new.slot, new.hyperperiod):
        raise UnmatchedPlanError("its timetable has other periods or slots")

    links = _new_links(old, new)

    def moved(operation: Operation) -> Operation:
        if not isinstance(operation, Link):
            return operation
        link = links[operation.link]
        stored = operation.stored[::-1] if link.is_reversed else operation.stored
        return operation.model_copy(update={"link": link.position, "stored": stored})

    protocols = [Protocol(operations=tuple(map(moved, each.operations))) for each in plan.protocols]
    return plan.model_copy(update={"protocols": tuple(protocols)})


def _new_links(old: View, new: View) -> dict[int, _NewLink]:
    """Map each old link; a removed one gets a number that the evaluator reports as unknown."""
    before = _link_keys(old)
    after = _link_keys(new)
    links: dict[int, _NewLink] = defaultdict(lambda: _NewLink(len(after)))
    for link, position in enumerate(new_positions(before, after).tolist()):
        if position != REMOVED:
            _check_settings(old.network.settings[link], new.network.settings[position])
            links[link] = _NewLink(position, is_reversed=before[link] != after[position])
    return links


def _check_settings(old: LinkSettings, new: LinkSettings) -> None:
    """Refuse a link whose settings have moved; they have no names, so plans give positions."""
    fidelities = [setting.fidelity for setting in new]
    for before, after in zip(old, new, strict=False):
        if before.fidelity != after.fidelity and before.fidelity in fidelities:
            raise UnmatchedPlanError("the settings of a link have moved")


def _link_keys(view: View) -> list[Key]:
    """Return the two ends of each link, and the one that is written first."""
    names = view.network.names
    return [(frozenset((names[a], names[b])), names[a]) for a, b in view.network.ends]


def _new_demands(old: View, new: View) -> dict[int, int]:
    """Return the new position of each demand that remains."""
    positions = new_positions(_demand_keys(old), _demand_keys(new)).tolist()
    return {demand: position for demand, position in enumerate(positions) if position != REMOVED}


def _demand_keys(view: View) -> list[Key]:
    names: dict[int | None, str] = dict(enumerate(view.network.names))
    keys: list[Key] = []
    for index, demand in enumerate(view.demands):
        ends = names.get(demand.source), names.get(demand.target)
        name = None if demand.name in (f"demand{index}", f"task{index}") else demand.name
        keys.append((ends, name, demand.min_fidelity, demand.requested_rate))
    return keys
