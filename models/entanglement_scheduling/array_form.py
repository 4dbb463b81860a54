"""Vectorised evaluation of many plans, with one array form for each kind of plan.

`StartSlots` scores timetables with a fixed protocol for each demand, `RouteMemories` standing
reservations with fixed link settings, and `Memories` allocations for random requests.
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.base.rounding import COMBINATORIAL
from planner.models.entanglement_scheduling.costs.loss_network import equilibrium
from planner.models.entanglement_scheduling.costs.reservations import (
    candidates_of,
    memories_held,
    predicted,
    route_name,
)
from planner.models.entanglement_scheduling.costs.values import demand_values
from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.evaluation.allocation import peak_occupation
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_violations
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.requests import per_hour
from planner.models.entanglement_scheduling.evaluation.reservations import evaluate_reservations
from planner.models.entanglement_scheduling.evaluation.timetable import Reservations, Timetable
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    AllocationPlan,
    EntanglementPlan,
    Protocol,
    Reservation,
    ReservationPlan,
    SchedulePlan,
)


class StartSlots(ArrayForm):
    """The start of each repetition, for all demands that have a protocol.

    Demands that the given plan rejects get the candidate with the least load on its busiest pool.
    """

    quantity = "first slot of each repetition; -1 leaves it out, and so rejects its demand"
    is_integer = needs_plan = True

    def __new__(cls, instance: EntanglementScheduling, around: object) -> Any:
        """Return the form of standing reservations if the plan is of that kind."""
        if isinstance(around, ReservationPlan):
            return RouteMemories(instance, around)
        return super().__new__(cls)

    @classmethod
    def for_instance(cls, instance: EntanglementScheduling) -> type[ArrayForm]:
        """Return the form of allocations for random requests, which have no timetable."""
        return Memories if instance.workload.kind == "requests" else cls

    def __init__(self, instance: EntanglementScheduling, around: EntanglementPlan) -> None:
        self._view = view = instance.view
        _, self._protocols = self._parse(around)
        for j in () if view.is_rigid else range(len(view.demands)):
            if j not in self._protocols and (candidates := view.candidates_of(j)):
                lightest = min(candidates, key=lambda each: each.shape.load(view.capacity))
                self._protocols[j] = lightest.protocol
        demand = np.flatnonzero(
            [view.is_rigid or j in self._protocols for j in range(len(view.demands))]
        )
        zeros = np.zeros((view.hyperperiod // view.period[demand]).sum(), dtype=np.int64)
        rows, _ = self._parse(self._schedule(demand, zeros))
        self._rows, self._first = rows, np.cumsum(rows.count) - rows.count
        specs = [view.demands[j] for j in demand]
        self._jitter = np.array([np.inf if spec.jitter is None else spec.jitter for spec in specs])
        self._mandatory = np.array([spec.mandatory for spec in view.demands])
        # Objectives are sums over demands, and no start changes the validity of a protocol.
        self._value, self._is_valid = np.zeros(len(demand)), np.zeros(len(demand), dtype=bool)
        for row, spec in enumerate(specs):
            periodic = np.arange(0, view.hyperperiod, spec.period)
            alone = evaluate(instance, self._schedule(demand[[row]], periodic))
            self._value[row] = alone.objectives[0].value
            self._is_valid[row] = all(each.code == "mandatory-missing" for each in alone.violations)
        labels = zip(rows.row.tolist(), rows.repetition.tolist(), strict=True)
        self.axes = {"repetition": [(specs[row].name, k) for row, k in labels]}
        self.limits = (-1, 2 * view.hyperperiod - 1)
        self.work_size = max(len(view.pools) * view.hyperperiod, len(rows.held.pool))

    def score(self, plans: IntArray) -> Scores:
        """Check windows, jitter and qubits of `plans[plan, repetition]`."""
        view, rows, admitted = self._view, self._rows, self._admitted(plans)
        timing = regularity(view, replace(rows, start=plans, end=plans + rows.end))
        in_windows = np.maximum.reduceat(timing.excess, self._first, axis=1) <= 0
        is_served = self._is_valid & in_windows & (timing.start_jitter <= self._jitter)
        feasible = (admitted & self._mandatory[rows.demand]).sum(axis=1) == self._mandatory.sum()
        feasible &= (is_served | ~admitted).all(axis=1)
        peak = self._peaks(plans, admitted & feasible[:, None])
        feasible &= (peak <= view.capacity).all(axis=1)
        if view.network.spare:
            feasible &= view.network.affords(peak[:, ::2])
        # Repetitions that wrap around need a circular-arc colouring, which is a search per plan.
        wraps = (admitted[:, rows.row] & (plans + rows.end > view.hyperperiod)).any(axis=1)
        for index in np.flatnonzero(feasible & wraps & (peak.max(axis=1) > 1)):
            timetable, _ = self._parse(self.plan(plans[index]))
            feasible[index] = not any(pool_violations(view, timetable))
        return Scores(admitted @ self._value, feasible)

    def plan(self, array: IntArray) -> SchedulePlan:
        """Return the schedule of the demands that have all their repetitions."""
        admitted = self._admitted(array)
        return self._schedule(self._rows.demand[admitted], array[admitted[self._rows.row]])

    def array(self, plan: EntanglementPlan) -> IntArray:
        """Return the starts of a plan that runs the same protocols."""
        given, protocols = self._parse(plan)
        if not protocols.items() <= self._protocols.items():
            raise CapabilityError(
                "the plan runs other protocols; give it to `evaluator` as `around`"
            )
        starts = np.full_like(self._rows.start, -1)
        starts[np.isin(self._rows.demand, given.demand)[self._rows.row]] = given.start
        return starts

    def from_native(self, given: Any) -> Any:
        """Read the starts in a table of `Result.to_frame`; a demand without rows is rejected."""
        if "start [slots]" not in list(getattr(given, "columns", ())):
            return given
        names = np.array([self._view.demands[j].name for j in self._rows.demand[self._rows.row]])
        starts = np.full(len(names), -1, dtype=object)
        for name, own in given.groupby("demand", dropna=False)["start [slots]"]:
            if (count := np.count_nonzero(names == str(name))) != len(own):
                message = f"`{name}` has {len(own)} rows, but {count} repetitions with a protocol"
                raise refuse("plan-table", message, "Give all repetitions of a demand, or none.")
            starts[names == str(name)] = own.sort_values()
        return starts

    def _admitted(self, starts: IntArray) -> BoolArray:
        return np.asarray(np.minimum.reduceat(starts, self._first, axis=-1) >= 0)

    def _peaks(self, plans: IntArray, admitted: BoolArray) -> IntArray:
        """Return the peak use [plan, pool], from a timetable with separate pools for each plan."""
        held, pools = self._rows.held, len(self._view.pools)
        plan, at = np.nonzero(admitted[:, held.row])
        row, repetition = held.row[at], held.repetition[at]
        start = plans[plan, self._first[row] + repetition]
        pool, begin, end = (
            plan * pools + held.pool[at],
            start + held.begin[at],
            start + held.end[at],
        )
        stacked = Reservations(pool, begin, end, row, repetition, held.segment[at])
        peak = peak_occupation(self._view, replace(self._rows, held=stacked), len(plans) * pools)
        return peak.reshape(-1, pools)

    def _schedule(self, demand: IntArray, start: IntArray) -> SchedulePlan:
        if self._view.is_rigid:
            return SchedulePlan(demand=demand, start=start)
        protocols, index = tuple(self._protocols[j] for j in demand), np.arange(len(demand))
        return SchedulePlan(demand=demand, start=start, protocol=index, protocols=protocols)

    def _parse(self, plan: EntanglementPlan) -> tuple[Timetable, dict[int, Protocol]]:
        if not isinstance(plan, SchedulePlan):
            raise CapabilityError(f"plans of the kind `{plan.kind}` need `evaluate` here")
        parsed = parse_plan(self._view, plan)
        if parsed.rows is None:
            raise CapabilityError(
                f"the plan does not fit the instance: {parsed.violations[0].where}"
            )
        return parsed.rows, dict(zip(plan.demand.tolist(), parsed.protocols, strict=False))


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


class Memories(ArrayForm):
    """Allocations as arrays, for `planner.evaluator`."""

    quantity = "memories of each router"
    is_integer = True

    def __init__(self, instance: EntanglementScheduling) -> None:
        self._network, self._traffic = instance.view.network, instance.view.traffic
        self.axes = {"router": self._network.names}
        self.work_size = self._traffic.work_size

    def score(self, plans: IntArray) -> Scores:
        """Predict the grants per hour of `plans[plan, router]`."""
        network = self._network
        allowed = plans.clip(network.minimum, network.communication)
        suits = (plans == allowed).all(axis=1)
        grants = per_hour(equilibrium(self._traffic, allowed).grants.sum(axis=1))
        return Scores(np.where(suits, grants, np.nan), suits & network.affords(plans))

    def plan(self, array: IntArray) -> AllocationPlan:
        """Return the allocation with the routers' names."""
        return AllocationPlan(routers=self._network.names, memories=array)

    def array(self, plan: AllocationPlan) -> IntArray:
        """Return the memories of an allocation to the same routers."""
        if getattr(plan, "routers", None) != self._network.names:
            raise CapabilityError("the plan is no allocation to the routers of this instance")
        return plan.memories
