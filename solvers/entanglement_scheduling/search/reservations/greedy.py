"""First fit for standing reservations: by value per memory, or in arrival order."""

import math
from collections.abc import Iterable
from dataclasses import replace

import numpy as np

from planner.models.entanglement_scheduling.costs.reservations import (
    Route,
    candidates_of,
    memories_held,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import mandatory_violations
from planner.models.entanglement_scheduling.evaluation.reservations import by_demand, value_of
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import ReservationPlan
from planner.models.entanglement_scheduling.proofs.certificate import MemoryCertificate
from planner.models.entanglement_scheduling.protocols.routes import shortest_paths
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run

EMPTY = ReservationPlan(reservations=())
ALWAYS_PLAIN = 200
"""Demands that get a plain reservation even after the deadline; each takes about a millisecond."""


def plain_plan(view: View, demands: Iterable[int], share: float = 1.0) -> ReservationPlan:
    """Reserve shortest routes in turn on an even allocation, each for a `share` of its rate."""
    free, granted = (view.network.even or view.network).communication, []
    for demand in demands:
        source, target, _ = view.demands[demand].ends_and_fidelity
        for links in shortest_paths(view.network, source, target, 1):
            least_held = np.bincount(view.network.ends[list(links)].ravel(), minlength=len(free))
            if (least_held > free).any():
                continue
            route = Route(view, demand, links)
            reservation = route.reserve(route.fewest(share * view.rate[demand], route.most))
            if ((left := free - memories_held(view, [reservation])) >= 0).all():
                free = left
                granted.append(reservation)
    return ReservationPlan(reservations=tuple(granted))


def first_fit(view: View, plan: ReservationPlan) -> ReservationPlan:
    """Move a plan's demands to their smallest candidates that fit, then add other demands."""
    known, value = view.known_reservations, demand_values(view)
    served, held = by_demand(plan), memories_held(view, plan.reservations)

    def priority(demand: int) -> tuple[bool, bool, float]:
        density = value[demand] / known[demand][0].held.sum()
        return demand in served, view.demands[demand].mandatory, density

    for demand in sorted(filter(known.get, sorted(known)), key=priority, reverse=True):
        others = held - memories_held(view, served.get(demand, ()))
        for each in known[demand]:
            if view.network.affords(others + each.held):
                served[demand], held = list(each.reservations), others + each.held
                break
    return ReservationPlan(reservations=tuple(x for j in sorted(served) for x in served[j]))


def best_answer(view: View, *plans: object) -> Answer:
    """Return the best of the reservation plans that admit all mandatory demands after first fit."""
    filled = (first_fit(view, plan) for plan in plans if isinstance(plan, ReservationPlan))
    feasible = (plan for plan in filled if not any(mandatory_violations(view, plan.demand)))
    best = max(feasible, key=lambda plan: (value_of(view, plan), len(plan.demand)), default=None)
    return Answer() if best is None else Answer(plan=best, objective=value_of(view, best))


def initial_solution(instance: EntanglementScheduling, run: Run) -> Answer | None:
    """Report a greedy plan; return it if it serves every demand, or time has run out."""
    view = instance.view
    demands = range(len(view.demands))
    # The baseline comes first, so that a deadline leaves a plan that is at least as good.
    plain = plain_plan(view, (j for j in demands if j < ALWAYS_PLAIN or not run.stopping()))
    for demand in demands:
        if not run.stopping():
            candidates_of(view, demand)
    answer = best_answer(view, EMPTY, plain)
    run.report("insertion", answer=answer)
    if len(view.known_reservations) < len(view.demands):
        return replace(answer, stopped_by=run.stopping())
    if answer.objective != (total := math.fsum(demand_values(view))):
        return None
    duals = np.zeros((1, len(view.network.names)))
    proof = MemoryCertificate(value=total, admitted=((),), left_out=((),), price=duals)
    return replace(answer, certificate=proof)
