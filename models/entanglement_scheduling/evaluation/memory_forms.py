"""Vectorised evaluation of the two kinds of plan that only assign memories, and have no timetable.

An array form encodes a plan as an integer vector, and its `score` returns the objective and
feasibility of a stack of such vectors. Its `axes` name the vector's entries, and `work_size` is the
entries per plan of the largest temporary array.

- `RouteMemories` is for standing reservations, in which a demand keeps its own memories along a
  route. The vector has the size of each reservation. Its link settings are fixed: they come from a
  given plan, `around`, or else from the demand's candidates.
- `Memories` is for random requests. The vector has the memories of each router.
"""

from collections import defaultdict

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import COMBINATORIAL
from planner.models.constraints.rule import Rule
from planner.models.entanglement_scheduling.costs.bursts import promised, shared_burst
from planner.models.entanglement_scheduling.costs.loss_network import equilibrium
from planner.models.entanglement_scheduling.costs.reservations import candidates_of
from planner.models.entanglement_scheduling.costs.reserved_route import (
    memories_held,
    route_name,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluation.quantities import meets_with_routes
from planner.models.entanglement_scheduling.evaluation.requests import per_hour
from planner.models.entanglement_scheduling.evaluation.reservations import evaluate_reservations
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import AllocationPlan, Reservation, ReservationPlan


def _resized(reservation: Reservation, memories: int) -> Reservation:
    return reservation.model_copy(update={"memories": memories})


class RouteMemories(ArrayForm):
    """The size of a reservation on each route of the given plan and of the candidates."""

    quantity = "memories at each end of a route; a demand without any is rejected"
    is_integer = True
    limits = (0, 1_000_000)

    def __init__(self, instance: EntanglementScheduling, around: ReservationPlan) -> None:
        self._view = view = instance.view
        evaluation = evaluate_reservations(instance, around)
        is_malformed = not evaluation.metrics  # Only a well-formed plan gets metrics.
        if is_malformed:
            raise CapabilityError(
                f"the plan does not fit the instance: {evaluation.violations[0].where}"
            )

        # The given plan comes last, so that its link settings replace those of a candidate.
        reservations: list[Reservation] = []
        for demand in range(len(view.demands)):
            for candidate in candidates_of(view, demand):
                reservations += candidate.reservations
        reservations += around.reservations

        # Each route of a demand is represented by a reservation of size 1.
        routes = {}
        for reservation in reservations:
            label = (view.demands[reservation.demand].name, route_name(view, reservation))
            routes[label] = _resized(reservation, 1)
        self._routes = list(routes.values())
        self.axes = {"reservation": list(routes)}

        # (routes, nodes): the memories that a route holds per unit of size.
        held = [memories_held(view, [route]) for route in self._routes]
        self._held = np.reshape(held, (-1, len(view.network.names)))
        self.work_size = max(*self._held.shape, len(view.demands))

        # Of the routes that may share a burst, the positions of those in each burst.
        self._bursts = [shared_burst(view, route) for route in self._routes]
        self._users = defaultdict(list)
        for index, burst in enumerate(self._bursts):
            if burst:
                self._users[burst].append(index)

    def score(self, plans: IntArray) -> Scores:
        """Check the rates, fidelities and qubits of `plans[plan, reservation]`."""
        view = self._view

        # The product is the memories held, as [plan, node]. `affords` tests whether the nodes can
        # have that many, given the network's spare qubits.
        feasible = view.network.affords(plans @ self._held)

        # Add up the promised rates [plan, demand], with one prediction per route and distinct size.
        rate = np.zeros((len(plans), len(view.demands)))
        for route, memories, burst in zip(self._routes, plans.T, self._bursts, strict=True):
            _, _, min_fidelity = view.demands[route.demand].ends_and_fidelity
            others = np.zeros_like(memories)
            if burst:
                others = plans[:, self._users[burst]].sum(axis=1) - memories

            is_used = memories > 0
            cases = zip(memories[is_used].tolist(), others[is_used].tolist(), strict=True)
            for size, beside in set(cases):
                # The promise is the predicted rate and fidelity, less safety margins.
                promise = promised(view, route, size, beside)
                has_size = (memories == size) & (others == beside)
                rate[has_size, route.demand] += promise.rate
                if promise.fidelity < min_fidelity:
                    feasible[has_size] = False

        # Admitted and mandatory demands must get their rates, up to rounding errors.
        admitted = rate > 0
        must_be_served = admitted | [spec.mandatory for spec in view.demands]
        required_rate = np.where(must_be_served, view.rate * (1 - COMBINATORIAL), 0)
        feasible &= (rate >= required_rate).all(axis=1)

        # Each admitted demand adds its value to the objective: 1, its weight or its rate.
        return Scores(admitted @ demand_values(view), feasible)

    def meets(self, rule: Rule, plans: IntArray) -> BoolArray:
        """Check the admissions and the routes that have memories."""
        routes = [(route.demand, route.links) for route in self._routes]
        return meets_with_routes(self._view, rule, routes, plans > 0)

    def plan(self, array: IntArray) -> ReservationPlan:
        """Return the reservations that have memories."""
        sized = map(_resized, self._routes, array.tolist())
        return ReservationPlan(reservations=tuple(route for route in sized if route.memories))

    def array(self, plan: object) -> IntArray:
        """Return the memories of a plan with the same routes and settings."""
        if isinstance(plan, ReservationPlan):
            # Reservations of size 1 are equal if their demand, route and link settings are. Every
            # reservation of the plan must match a different one of `_routes`.
            sizes = {_resized(route, 1): route.memories for route in plan.reservations}
            known_routes = sizes.keys() & self._routes
            if len(known_routes) == len(plan.reservations):
                return np.array([sizes.get(route, 0) for route in self._routes], dtype=np.int64)
        raise CapabilityError("the plan has other routes; give it to `evaluator` as `around`")


class Memories(ArrayForm):
    """The number of memories of each router, for a workload of random requests."""

    quantity = "memories of each router"
    is_integer = True

    def __init__(self, instance: EntanglementScheduling) -> None:
        self._network = instance.view.network
        self._traffic = instance.view.traffic
        self.axes = {"router": self._network.names}
        self.work_size = self._traffic.work_size

    def score(self, plans: IntArray) -> Scores:
        """Predict the grants per hour of `plans[plan, router]`."""
        network = self._network

        allowed = plans.clip(network.minimum, network.communication_qubits)

        # The steady state of the loss network gives the requests that are granted per second, as
        # [plan, pair of caller and destination].
        grants = per_hour(equilibrium(self._traffic, allowed).grants.sum(axis=1))

        # A plan outside a router's limits has no value. One that takes more spare qubits than the
        # network `affords` has a value, but is infeasible.
        in_limits = (plans == allowed).all(axis=1)
        return Scores(np.where(in_limits, grants, np.nan), in_limits & network.affords(plans))

    def plan(self, array: IntArray) -> AllocationPlan:
        """Return the allocation with the routers' names."""
        return AllocationPlan(routers=self._network.names, memories=array)

    def array(self, plan: AllocationPlan) -> IntArray:
        """Return the memories of an allocation to the same routers."""
        if getattr(plan, "routers", None) != self._network.names:
            raise CapabilityError("the plan is no allocation to the routers of this instance")
        return plan.memories
