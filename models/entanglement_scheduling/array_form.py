"""Vectorised evaluation of many timetables that run the same protocols at different times.

Users who write their own search call this through `planner.evaluator`. `StartSlots` encodes a
timetable as the vector of the start slots of all repetitions, and `score` returns the objective and
feasibility of a stack of such vectors. The protocols are taken from a given plan, `around`. Plans
without a timetable are handed to `RouteMemories` or `Memories`.
"""

from dataclasses import replace
from typing import Any

import numpy as np

from planner.models.base.array_form import ArrayForm, Scores
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.errors import CapabilityError, refuse
from planner.models.constraints.rule import Rule
from planner.models.entanglement_scheduling.compiled.network import COMMUNICATION_POOLS
from planner.models.entanglement_scheduling.evaluate import evaluate
from planner.models.entanglement_scheduling.evaluation.memory_forms import Memories, RouteMemories
from planner.models.entanglement_scheduling.evaluation.pool_limits import pool_violations
from planner.models.entanglement_scheduling.evaluation.quantities import links_of, meets_with_routes
from planner.models.entanglement_scheduling.evaluation.read_plan import parse_plan
from planner.models.entanglement_scheduling.evaluation.regularity import regularity
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import (
    EntanglementPlan,
    Protocol,
    ReservationPlan,
    SchedulePlan,
)


class StartSlots(ArrayForm):
    """The start of each repetition, for all demands that have a protocol.

    Demands that the given plan rejects get the candidate protocol with the least load on its
    busiest pool of qubits. Each demand with a protocol is one row of a template timetable, in which
    all repetitions start in slot 0. Scoring shifts the template by the starts of each plan.

    For each row, the template has its `demand` and its `count` of repetitions. For each entry of
    the vector, it has the `row`, the `repetition` within that row, and the `start` and `end` slots.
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

        # Fix the protocols. Rigid tasks need none, since the input gives their qubit usage.
        _, self._protocols = self._parse(around)
        demands: IntArray
        if view.is_rigid:
            demands = np.arange(len(view.demands))
        else:
            self._add_lightest_protocols()
            demands = np.array(sorted(self._protocols), dtype=np.int64)
        specs = [view.demands[demand] for demand in demands]

        repetitions = (view.hyperperiod // view.period[demands]).sum()
        template, _ = self._parse(self._schedule(demands, np.zeros(repetitions, dtype=np.int64)))
        self._template = template
        # Each row's first entry in the vector; `reduceat` with these indices reduces by row.
        self._first = np.cumsum(template.count) - template.count
        # By row, the limit on the jitter; by demand, whether it must be admitted.
        self._max_jitter = np.array(
            [np.inf if spec.jitter is None else spec.jitter for spec in specs]
        )
        self._mandatory = np.array([spec.mandatory for spec in view.demands])

        # Objectives are sums over demands, and no start changes the validity of a protocol. Each
        # row is therefore evaluated once, alone and strictly periodic. Such a plan lacks the other
        # mandatory demands, so that violation does not count against the row.
        self._value = np.zeros(len(demands))
        self._is_valid = np.zeros(len(demands), dtype=bool)
        for row, spec in enumerate(specs):
            periodic = np.arange(0, view.hyperperiod, spec.period)
            alone = evaluate(instance, self._schedule(demands[[row]], periodic))
            self._value[row] = alone.objectives[0].value
            self._is_valid[row] = all(
                violation.code == "mandatory-missing" for violation in alone.violations
            )

        labels = zip(template.row.tolist(), template.repetition.tolist(), strict=True)
        self.axes = {"repetition": [(specs[row].name, number) for row, number in labels]}
        # The range of an entry. If a timetable may wrap around, a demand's last period may reach
        # into the second hyperperiod.
        self.limits = (-1, 2 * view.hyperperiod - 1)
        # The entries of the largest array that scoring needs for one plan. That has the peak of
        # each pool, or both ends of each interval in which a qubit is held.
        self.work_size = max(len(view.pools), 2 * len(template.held.pool))

    def _add_lightest_protocols(self) -> None:
        """Give each demand without a protocol its candidate of least load, if it has candidates."""
        view = self._view
        for demand in range(len(view.demands)):
            if demand in self._protocols:
                continue
            candidates = view.candidates_of(demand)
            if candidates:
                lightest = min(candidates, key=lambda option: option.shape.load(view.pool_qubits))
                self._protocols[demand] = lightest.protocol

    def score(self, plans: IntArray) -> Scores:
        """Check the periods, jitter and qubits of `plans[plan, repetition]`."""
        view = self._view
        template = self._template
        admitted = self._admitted(plans)  # (plans, rows)
        ends = plans + template.end  # The template starts in slot 0, so its ends are lengths.

        # Every mandatory demand must be admitted.
        admitted_mandatory = (admitted & self._mandatory[template.demand]).sum(axis=1)
        feasible = admitted_mandatory == self._mandatory.sum()

        # Every admitted demand must run within its periods, and within its jitter limit.
        timing = regularity(view, replace(template, start=plans, end=ends))
        # `timing.start_jitter` is (plans, rows), and `timing.excess` is (plans, repetitions).
        # `excess` is the slots by which each repetition leaves its period; take each row's worst.
        in_periods = np.maximum.reduceat(timing.excess, self._first, axis=1) <= 0
        is_served = self._is_valid & in_periods & (timing.start_jitter <= self._max_jitter)
        feasible &= (is_served | ~admitted).all(axis=1)

        # The peak use of qubits, (plans, pools), must fit each pool. Plans that have failed already
        # are left out of this step.
        peak = self._peaks(plans, admitted & feasible[:, None])
        feasible &= (peak <= view.pool_qubits).all(axis=1)

        # Under a qubit budget, each node's capacity includes all spare qubits, since any one node
        # could get them. The nodes' peaks must therefore also fit the budget together, which
        # `affords` tests for each plan.
        if view.network.spare_qubits:
            feasible &= view.network.affords(peak[:, COMMUNICATION_POOLS])

        # If a repetition wraps around the hyperperiod, a peak that fits does not ensure that
        # physical qubits can be assigned. That takes a circular-arc colouring of each such plan.
        is_running = admitted[:, template.row]  # (plans, repetitions)
        wraps = (is_running & (ends > view.hyperperiod)).any(axis=1)
        holds_several_qubits = peak.max(axis=1) > 1  # Otherwise there is nothing to assign.
        for index in np.flatnonzero(feasible & wraps & holds_several_qubits):
            timetable, _ = self._parse(self.plan(plans[index]))
            feasible[index] = not any(pool_violations(view, timetable))

        return Scores(admitted @ self._value, feasible)

    def meets(self, rule: Rule, plans: IntArray) -> BoolArray:
        """Check the admissions and the routes of the fixed protocols."""
        routes = []
        for demand in self._template.demand.tolist():
            protocol = self._protocols.get(demand)  # A rigid task has none.
            routes.append((demand, links_of(protocol) if protocol else []))
        return meets_with_routes(self._view, rule, routes, self._admitted(plans))

    def plan(self, array: IntArray) -> SchedulePlan:
        """Return the schedule of the demands that have all their repetitions."""
        admitted = self._admitted(array)  # (rows,)
        is_running = admitted[self._template.row]  # (repetitions,)
        return self._schedule(self._template.demand[admitted], array[is_running])

    def array(self, plan: EntanglementPlan) -> IntArray:
        """Return the starts of a plan that runs the same protocols."""
        given, protocols = self._parse(plan)
        runs_same_protocols = protocols.items() <= self._protocols.items()
        if not runs_same_protocols:
            raise CapabilityError(
                "the plan runs other protocols; give it to `evaluator` as `around`"
            )

        admitted = np.isin(self._template.demand, given.demand)
        starts = np.full_like(self._template.start, -1)
        starts[admitted[self._template.row]] = given.start
        return starts

    def from_native(self, given: Any) -> Any:
        """Return the vector of starts in a table of `Result.to_frame`; other input is unchanged.

        A demand that does not occur in the table is rejected.
        """
        if "start [slots]" not in list(getattr(given, "columns", ())):
            return given

        demand_of_entry = self._template.demand[self._template.row]
        names = np.array([self._view.demands[demand].name for demand in demand_of_entry])
        starts = np.full(len(names), -1, dtype=object)
        for name, slots in given.groupby("demand", dropna=False)["start [slots]"]:
            is_of_demand = names == str(name)
            count = np.count_nonzero(is_of_demand)
            if count != len(slots):
                message = f"`{name}` has {len(slots)} rows, but {count} repetitions with a protocol"
                raise refuse("plan-table", message, "Give all repetitions of a demand, or none.")
            starts[is_of_demand] = slots.sort_values()
        return starts

    def _admitted(self, starts: IntArray) -> BoolArray:
        """Return for each row whether none of its starts is -1."""
        return np.asarray(np.minimum.reduceat(starts, self._first, axis=-1) >= 0)

    def _peaks(self, plans: IntArray, admitted: BoolArray) -> IntArray:
        """Return the peak use of qubits [plan, pool] by the rows in `admitted[plan, row]`.

        A sweep over the sorted ends of the intervals costs the same for any hyperperiod.
        """
        held = self._template.held
        hyperperiod = self._view.hyperperiod

        # `held` lists the intervals in which the template reserves a qubit, relative to the start
        # of their repetition. Take them pool by pool, which gives arrays of (plans, intervals).
        by_pool = np.argsort(held.pool)
        pool, row = held.pool[by_pool], held.row[by_pool]
        used_pools, first_interval = np.unique(pool, return_index=True)
        start = plans[:, self._first[row] + held.repetition[by_pool]]
        begin, end = start + held.begin[by_pool], start + held.end[by_pool]
        is_held = admitted[:, row]

        # An interval that crosses the end of a hyperperiod holds its qubit when the sweep begins.
        begin_cycle, end_cycle = begin // hyperperiod, end // hyperperiod
        at_outset = np.add.reduceat((end_cycle - begin_cycle) * is_held, first_interval, axis=1)

        # An event is one integer, which sorts by pool, slot and change in use. Its two lowest bits
        # hold that change plus one, so a qubit is released before it is taken in the same slot.
        takes = 4 * (begin + (pool - begin_cycle) * hyperperiod) + 1 + is_held
        releases = 4 * (end + (pool - end_cycle) * hyperperiod) + 1 - is_held
        events = np.sort(np.hstack((takes, releases)), axis=1)

        # The changes of a pool cancel, so one running sum serves all pools.
        in_use = np.cumsum((events & 3) - 1, axis=1)
        peak = np.zeros((len(plans), len(self._view.pools)), dtype=np.int64)
        peak[:, used_pools] = at_outset + np.maximum.reduceat(in_use, 2 * first_interval, axis=1)
        return peak

    def _schedule(self, demand: IntArray, start: IntArray) -> SchedulePlan:
        """Return the plan that runs the fixed protocols of some demands at the given starts."""
        if self._view.is_rigid:
            return SchedulePlan(demand=demand, start=start)

        protocols = tuple(self._protocols[number] for number in demand)
        index = np.arange(len(demand))
        return SchedulePlan(demand=demand, start=start, protocol=index, protocols=protocols)

    def _parse(self, plan: EntanglementPlan) -> tuple[Timetable, dict[int, Protocol]]:
        """Return the timetable of a plan, and the protocol of each admitted demand."""
        if not isinstance(plan, SchedulePlan):
            raise CapabilityError(f"plans of the kind `{plan.kind}` need `evaluate` here")

        parsed = parse_plan(self._view, plan)
        if parsed.rows is None:
            raise CapabilityError(
                f"the plan does not fit the instance: {parsed.violations[0].where}"
            )
        # Rigid tasks have no protocols, so their mapping is empty.
        return parsed.rows, dict(zip(plan.demand.tolist(), parsed.protocols, strict=False))
