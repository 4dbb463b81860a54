"""MILP of unsplittable flows on two tiers, in PuLP: the reference formulation.

Identical flows form a class, and n(class, spine) counts those that take a spine:

    minimise    t
    subject to  sum over spines of n(class, spine) = flows of the class      (assignment)
                sum over lanes of m(class, spine, lane) = n(class, spine)    (up and down)
                sum over classes of size * m(class, spine, lane) <= t * rate (each link)

Lanes are parallel links. The CP-SAT model of the method `exact` is faster.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import precheck
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.flow_classes import (
    FlowClasses,
    SpineChoices,
    counts_of_subflows,
    group_flows,
    spine_choices,
    subflows_of_counts,
)
from planner.solvers.flow_splitting.search.fabric.unsplittable import exact_search
from planner.solvers.flow_splitting.search.fabric.unsplittable.exact_search import (
    solve_unsplittable,
)

MAX_CHOICES = 20_000
"""Most choices of flow and spine in a step."""
Variables = dict[tuple[int, ...], Any]


def refuses(instance: FlowSplitting) -> str | None:
    """Return why the method does not support the instance, or `None`."""
    return exact_search.refuses(instance, MAX_CHOICES)


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the best plan of unsplit flows, with its bounds."""
    if (infeasible := precheck(instance, refuses(instance))) is not None:
        return infeasible
    return solve_unsplittable(instance.view, run, solve_by_milp)


def solve_by_milp(state: FabricState) -> None:
    """Solve the MILP of one step with the run's `backend`."""
    from planner.solvers.engines.pulp_engine import solve_pulp

    backend = str(state.run.options.get("backend", "highs"))
    program = AssignmentMilp(group_flows(state.flows), state.fabric, state.bound)
    hint = program.hint(state.best)
    outcome = solve_pulp(program.problem, run=state.run, backend=backend, hint=hint)
    state.record(outcome)
    if outcome.values is not None:
        state.submit_subflows(program.subflows())
    if outcome.bound is not None:
        state.submit_milp_bound(outcome.bound * program.reference, backend)


class AssignmentMilp:
    """The integer program of one step; times are relative to `reference`, a lower bound."""

    def __init__(self, classes: FlowClasses, fabric: Fabric, reference: float) -> None:
        from pulp import LpMinimize, LpProblem

        self.classes, self.fabric = classes, fabric
        self.ways: SpineChoices = spine_choices(classes, fabric)
        self.reference = reference
        self.problem = LpProblem("whole_flows", LpMinimize)
        self.time = self.problem.add_variable("time", lowBound=1.0)
        self.problem += self.time
        self.counts = self._count_variables()
        assignment_block(self.problem, self.classes, self.counts)
        self.lanes: list[Variables] = []
        self.capacity: list[Variables] = []
        sides = (
            ("up", self.classes.source, self.fabric.up),
            ("down", self.classes.target, self.fabric.down),
        )
        for side, end, rate in sides:
            lanes = lane_block(self.problem, self.classes, self.counts, side, (end, rate))
            sizes = self.classes.size / self.reference
            rows = capacity_block(self.problem, lanes, side, (end, rate), sizes, self.time)
            self.capacity.append(rows)
            self.lanes.append(lanes)

    def _count_variables(self) -> Variables:
        return {
            (flow_class, spine): self.problem.add_variable(
                f"n_{flow_class}_{spine}", 0, int(self.classes.count[flow_class]), cat="Integer"
            )
            for flow_class, spine in zip(
                self.ways.flow_class.tolist(), self.ways.spine.tolist(), strict=True
            )
        }

    def hint(self, subflows: Routed) -> dict[str, float]:
        """Return unsplit flows as values of the counts."""
        table = counts_of_subflows(self.classes, self.fabric, subflows)
        return {variable.name: float(table[choice]) for choice, variable in self.counts.items()}

    def subflows(self) -> Routed:
        """Decode the current values of the variables."""
        counts = _integer_values(list(self.counts.values()))
        lanes = [_lanes(self.counts, side) for side in self.lanes]
        return subflows_of_counts(self.fabric, self.classes, self.ways, counts, lanes)


def assignment_block(problem: Any, classes: FlowClasses, counts: Variables) -> None:
    """Every flow takes one spine: the counts of a class sum to its flows."""
    from pulp import lpSum

    by_class: dict[int, list[Any]] = {}
    for (flow_class, _), variable in counts.items():
        by_class.setdefault(flow_class, []).append(variable)
    for flow_class, variables in by_class.items():
        problem += lpSum(variables) == int(classes.count[flow_class]), f"assignment_{flow_class}"


def lane_block(
    problem: Any,
    classes: FlowClasses,
    counts: Variables,
    side: str,
    links: tuple[IntArray, FloatArray],
) -> Variables:
    """Divide each count among the parallel links; return variables by (class, spine, lane)."""
    from pulp import lpSum

    end, rate = links
    lanes: Variables = {}
    for (flow_class, spine), variable in counts.items():
        present = np.flatnonzero(rate[end[flow_class], spine]).tolist()
        if len(present) == 1:
            lanes[flow_class, spine, present[0]] = variable
            continue
        for lane in present:
            lanes[flow_class, spine, lane] = problem.add_variable(
                f"{side}_{flow_class}_{spine}_{lane}",
                0,
                int(classes.count[flow_class]),
                cat="Integer",
            )
        total = lpSum(lanes[flow_class, spine, lane] for lane in present)
        problem += total == variable, f"lanes_{side}_{flow_class}_{spine}"
    return lanes


def capacity_block(
    problem: Any,
    lanes: Variables,
    side: str,
    links: tuple[IntArray, FloatArray],
    sizes: FloatArray,
    time: Any,
) -> Variables:
    """No link is busy for longer than `time`; `sizes` are in rate times the unit of time."""
    from pulp import lpSum

    end, rate = links
    loads: dict[tuple[int, int, int], list[Any]] = {}
    for (flow_class, spine, lane), variable in lanes.items():
        link = int(end[flow_class]), spine, lane
        loads.setdefault(link, []).append(float(sizes[flow_class] / rate[link]) * variable)
    rows: Variables = {link: lpSum(load) <= time for link, load in loads.items()}
    for (leaf, spine, lane), row in rows.items():
        problem += row, f"capacity_{side}_{leaf}_{spine}_{lane}"
    return rows


def _lanes(counts: Variables, lanes: Variables) -> IntArray:
    """Return the lane of each flow, in the order of the counts."""
    by_choice: dict[tuple[int, ...], list[tuple[int, Any]]] = {}
    for (flow_class, spine, lane), variable in lanes.items():
        by_choice.setdefault((flow_class, spine), []).append((lane, variable))
    options = [option for choice in counts for option in by_choice[choice]]
    return np.repeat(
        [lane for lane, _ in options], _integer_values([variable for _, variable in options])
    )


def _integer_values(variables: list[Any]) -> IntArray:
    return np.array([round(variable.varValue) for variable in variables], dtype=np.int64)
