"""Vectorised evaluation of the memories on each route, with fixed link settings."""

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.costs.reservations import (
    candidates_of,
    memories_held,
    predicted,
)
from planner.models.entanglement_scheduling.evaluation.reservations import evaluate_reservations
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import Reservation, ReservationPlan
from planner.models.entanglement_scheduling.proofs.diagnosis.reservations import route_name
from planner.models.entanglement_scheduling.proofs.node_use import demand_values


def _resized(reservation: Reservation, memories: int) -> Reservation:
    return reservation.model_copy(update={"memories": memories})


class RouteMemories(ArrayForm):
    """The size of a reservation on each route of the given plan and of the candidates."""

    quantity = "memories at each end of a route; a demand without any is rejected"
    is_integer, limits = True, (0, 1_000_000)

    def __init__(self, instance: EntanglementScheduling, around: ReservationPlan) -> None:
        self._view = view = instance.view
        if not (given := evaluate_reservations(instance, around)).metrics:
            raise CapabilityError(
                f"the plan does not fit the instance: {given.violations[0].where}"
            )
        candidates = (
            each.reservations for j in range(len(view.demands)) for each in candidates_of(view, j)
        )
        routes = {
            (view.demands[each.demand].name, route_name(view, each)): _resized(each, 1)
            for group in (*candidates, around.reservations)
            for each in group
        }
        self.axes, self._routes = {"reservation": list(routes)}, list(routes.values())
        held = [memories_held(view, [each]) for each in self._routes]
        self._held = np.reshape(held, (-1, len(view.network.names)))
        self.work_size = max(*self._held.shape, len(view.demands))

    def score(self, plans: IntArray) -> Scores:
        """Check the rates, fidelities and qubits of `plans[plan, reservation]`."""
        view = self._view
        feasible = view.network.affords(plans @ self._held)
        rate = np.zeros((len(plans), len(view.demands)))
        for route, memories in zip(self._routes, plans.T, strict=True):
            for size in set(memories.tolist()) - {0}:
                promise, has_size = predicted(view, route, size).promised(), memories == size
                rate[has_size, route.demand] += promise.rate
                if promise.fidelity < view.demands[route.demand].ends_and_fidelity[2]:
                    feasible[has_size] = False
        is_owed = (rate > 0) | [spec.mandatory for spec in view.demands]
        feasible &= (rate >= is_owed * view.rate * (1 - COMBINATORIAL)).all(axis=1)
        return Scores((rate > 0) @ demand_values(view), feasible)

    def plan(self, array: IntArray) -> ReservationPlan:
        """Return the reservations that have memories."""
        sized = map(_resized, self._routes, array.tolist())
        return ReservationPlan(reservations=tuple(each for each in sized if each.memories))

    def array(self, plan: object) -> IntArray:
        """Return the memories of a plan with the same routes and settings."""
        if isinstance(plan, ReservationPlan):
            sizes = {_resized(each, 1): each.memories for each in plan.reservations}
            if len(sizes.keys() & self._routes) == len(plan.reservations):
                return np.array([sizes.get(route, 0) for route in self._routes], dtype=np.int64)
        raise CapabilityError("the plan has other routes; give it to `evaluator` as `around`")
