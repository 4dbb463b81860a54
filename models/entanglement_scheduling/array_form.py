"""Vectorised evaluation of admissions and start slots, with a fixed protocol for each demand."""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.evaluation.allocation import peak_occupation
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_violations
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.requests import Memories
from planner.models.entanglement_scheduling.evaluation.timetable import Reservations, Timetable
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    EntanglementPlan,
    Protocol,
    ReservationPlan,
    SchedulePlan,
)
from planner.models.entanglement_scheduling.reservation_arrays import RouteMemories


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
