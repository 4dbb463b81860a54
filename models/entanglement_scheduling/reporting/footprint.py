"""The memories and routes of any kind of plan, for maps and graphs."""

import itertools
from collections import defaultdict
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.costs.loss_network import equilibrium
from planner.models.entanglement_scheduling.costs.reserved_route import memories_held, predicted
from planner.models.entanglement_scheduling.evaluation.allocation import with_allocation
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.requests import per_hour
from planner.models.entanglement_scheduling.evaluation.reservations import by_demand
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    Link,
    ReservationPlan,
    by_kind,
)
from planner.models.entanglement_scheduling.view import View


class Route(NamedTuple):
    """The links that serve a demand, or the random requests between two nodes."""

    name: str
    links: list[int]
    rate: float
    """Requested pairs per second, or granted requests per hour."""


class Footprint(NamedTuple):
    """The communication qubits of each node, and the routes in use."""

    memories: IntArray
    routes: list[Route]

    def carried(self, links: int) -> FloatArray:
        """Return the summed rates of the routes on each link."""
        rates = np.zeros(links)
        for route in self.routes:
            rates[route.links] += route.rate
        return rates


def _of_reservations(view: View, plan: ReservationPlan) -> Footprint:
    """Return a route for each reservation; those of a demand share its rate in proportion."""
    routes = []
    for demand, reservations in by_demand(plan).items():
        rates = np.array([predicted(view, reservation).rate for reservation in reservations])
        shares = view.rate[demand] * rates / rates.sum()
        for reservation, rate in zip(reservations, shares, strict=True):
            routes.append(Route(view.described(demand), list(reservation.links), rate))

    memories = np.maximum(memories_held(view, plan.reservations), view.network.minimum)
    return Footprint(memories, routes)


def _of_allocation(view: View, plan: AllocationPlan) -> Footprint:
    """Return the routes of the random requests, with the grants of both directions together."""
    network = view.network

    # Requests take the shortest of parallel links. The links are visited from the longest down, so
    # that link overwrites the others.
    link_between = {
        frozenset(network.names[node] for node in network.ends[index]): index
        for index in np.argsort(-network.length)
    }

    grants = per_hour(equilibrium(view.traffic, plan.memories[None]).grants[0])
    rate_by_route = defaultdict[tuple[str, ...], float](float)
    for route, rate in zip(view.traffic.routes, grants, strict=True):
        undirected = tuple(min(route, route[::-1]))  # A route and its reverse get the same key.
        rate_by_route[undirected] += rate

    routes = []
    for nodes, total in rate_by_route.items():
        if total:
            links = [link_between[frozenset(hop)] for hop in itertools.pairwise(nodes)]
            routes.append(Route(f"{nodes[0]}-{nodes[-1]}", links, total))
    return Footprint(plan.memories, routes)


@by_kind(reservations=_of_reservations, allocation=_of_allocation)
def footprint(view: View, plan: EntanglementPlan) -> Footprint:
    """Return the footprint of a well-formed plan; rigid tasks have no routes."""
    parsed = parse_plan(view, plan)
    if parsed.rows is None:
        raise CapabilityError("the plan does not match its instance")

    routes = []
    for demand, protocol in zip(plan.demand, parsed.protocols, strict=False):
        links = sorted({step.link for step in protocol.operations if isinstance(step, Link)})
        routes.append(Route(view.described(demand), links, view.demands[demand].requested_rate))
    return Footprint(with_allocation(view, parsed.rows).network.communication, routes)
