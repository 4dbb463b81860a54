"""First fit for standing reservations: by value per memory, or in arrival order.

`plain_plan` is the baseline, in which demands take their shortest route in order of arrival.
`first_fit` improves any plan with the candidates, which are the precomputed sets of reservations
that serve one demand, smallest first. Arrays of memories have an entry per node.
"""

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Literal

import numpy as np

from planner.models.entanglement_scheduling.costs.bursts import (
    Claim,
    are_compatible,
    burst_loads,
    claim_of,
)
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.costs.reserved_route import memories_held
from planner.models.entanglement_scheduling.costs.route_sizing import Route
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.objective import mandatory_violations
from planner.models.entanglement_scheduling.evaluation.reservations import by_demand, value_of
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Reservation, ReservationPlan
from planner.models.entanglement_scheduling.proofs.certificate import MemoryCertificate
from planner.models.entanglement_scheduling.protocols.paths import shortest_paths
from planner.models.entanglement_scheduling.view import View
from planner.solvers.contract import Answer, Run

EMPTY = ReservationPlan(reservations=())
ALWAYS_PLAIN = 200
"""Demands that get a plain reservation even after the deadline; each takes about a millisecond."""

Obstacle = Literal["qubits", "fidelity", "rate"]
"""What a route lacks for a reservation; `qubits` means that not even the smallest one fits."""


def plain_plan(view: View, demands: Iterable[int], share: float = 1.0) -> ReservationPlan:
    """Reserve the shortest route of each demand in turn, for a `share` of the demand's rate.

    A demand is rejected if too few memories are left. A qubit budget is allocated evenly.
    """
    free_memories = (view.network.evenly_allocated or view.network).communication_qubits
    granted = []
    claims: list[Claim] = []
    for demand in demands:
        source, target, _ = view.demands[demand].ends_and_fidelity
        for links in shortest_paths(view.network, source, target, 1):
            # Skip the costly sizing if not even one memory per link end is free.
            link_ends = view.network.ends[list(links)].ravel()
            if (np.bincount(link_ends, minlength=len(free_memories)) > free_memories).any():
                continue

            route = Route(view, demand, links)
            for reservation in _smallest_reservations(route, share * view.rate[demand], claims):
                remaining = free_memories - memories_held(view, [reservation])
                claim = claim_of(view, [reservation])
                if (remaining >= 0).all() and are_compatible([claim, *claims]):
                    free_memories = remaining
                    granted.append(reservation)
                    if claim.memories:
                        claims.append(claim)
                    break
    return ReservationPlan(reservations=tuple(granted))


def plain_obstacles(view: View) -> set[Obstacle]:
    """Return what keeps the demands from their shortest routes, if `plain_plan` serves none."""
    qubits = (view.network.evenly_allocated or view.network).communication_qubits
    obstacles: set[Obstacle] = set()
    for demand, spec in enumerate(view.demands):
        source, target, _ = spec.ends_and_fidelity
        for links in shortest_paths(view.network, source, target, 1):
            nodes, link_ends = np.unique(view.network.ends[list(links)], return_counts=True)
            most = int((qubits[nodes] // link_ends).min())
            if not most:
                obstacles.add("qubits")
            elif Route(view, demand, links).fewest(rate=0, limit=most) > most:
                obstacles.add("fidelity")
            else:
                obstacles.add("rate")
    return obstacles


def _smallest_reservations(route: Route, rate: float, claims: list[Claim]) -> list[Reservation]:
    """Return the smallest reservation for a rate, or one per shared burst, the smaller first."""
    routes = [route]
    if route.may_share_burst:
        loads = burst_loads(claims)
        routes = [one_way.beside(loads[burst]) for burst, one_way in route.by_burst().items()]

    # `route.most` is the largest size that the route can hold. If none suffices, the size is one
    # more, for which the memories are not free.
    reservations = [each.reserve(each.fewest(rate, limit=route.most)) for each in routes]
    return sorted(reservations, key=lambda reservation: reservation.memories)


def first_fit(view: View, plan: ReservationPlan) -> ReservationPlan:
    """Move a plan's demands to their smallest candidates that fit, then add other demands.

    Only candidates that have been computed already are used.
    """
    # By demand, the list of its candidates. The `held` of each is the memories that it takes.
    candidates = view.known_reservations
    value = demand_values(view)
    served = by_demand(plan)  # The reservations of each admitted demand.
    in_use = memories_held(view, plan.reservations)
    claims = {demand: claim_of(view, served[demand]) for demand in view.twins & served.keys()}

    def priority(demand: int) -> tuple[bool, bool, float]:
        value_per_memory = value[demand] / candidates[demand][0].held.sum()
        return demand in served, view.demands[demand].mandatory, value_per_memory

    servable = [demand for demand in sorted(candidates) if candidates[demand]]
    for demand in sorted(servable, key=priority, reverse=True):
        used_by_others = in_use - memories_held(view, served.get(demand, ()))
        rivals = [claim for other, claim in claims.items() if other != demand and claim.memories]
        for candidate in candidates[demand]:
            if candidate.claim.memories and not are_compatible([candidate.claim, *rivals]):
                continue
            # `affords` tests whether some allocation of the qubit budget provides these memories.
            if view.network.affords(used_by_others + candidate.held):
                served[demand] = list(candidate.reservations)
                in_use = used_by_others + candidate.held
                if demand in view.twins:
                    claims[demand] = candidate.claim
                break

    reservations = [reservation for demand in sorted(served) for reservation in served[demand]]
    return ReservationPlan(reservations=tuple(reservations))


def best_answer(view: View, *plans: object) -> Answer:
    """Return the best of the reservation plans that admit all mandatory demands after first fit.

    Arguments that are not reservation plans are skipped. Among plans of equal value, that with the
    most reservations wins; `plan.demand` has the demand of each reservation.
    """
    filled = (first_fit(view, plan) for plan in plans if isinstance(plan, ReservationPlan))
    feasible = [plan for plan in filled if not any(mandatory_violations(view, plan.demand))]
    if not feasible:
        return Answer()

    best = max(feasible, key=lambda plan: (value_of(view, plan), len(plan.demand)))
    return Answer(plan=best, objective=value_of(view, best))


def initial_solution(instance: EntanglementScheduling, run: Run) -> Answer | None:
    """Report a greedy plan; return it if it serves every demand that it can, or time is up."""
    view = instance.view
    demands = range(len(view.demands))

    # The baseline comes first, so that a deadline leaves a plan that is at least as good.
    until_deadline = (j for j in demands if j < ALWAYS_PLAIN or not run.stopping())
    plain = plain_plan(view, until_deadline)
    for demand in demands:
        if not run.stopping():
            candidates_of(view, demand)  # Fills `view.known_reservations`.

    answer = best_answer(view, EMPTY, plain)
    run.report("insertion", answer=answer)
    was_cut_short = len(view.known_reservations) < len(view.demands)
    if was_cut_short:
        return replace(answer, stopped_by=run.stopping())

    values = demand_values(view)
    total_value = math.fsum(values[demand] for demand in demands if candidates_of(view, demand))
    if answer.objective != total_value:
        return None

    # Zero duals certify that no plan exceeds the value of all demands that have a candidate. The
    # certificate is a branch-and-bound tree with a single leaf, in which nothing is fixed.
    duals = np.zeros((1, len(view.network.names)))
    proof = MemoryCertificate(value=total_value, admitted=((),), left_out=((),), price=duals)
    return replace(answer, certificate=proof)
