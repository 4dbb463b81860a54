"""Multiple-choice knapsack ILP of per-layer shardings, and the duals of its LP relaxation.

x(class, option) counts the layers of a class with a sharding option, and the binary u(group) marks
a process group in use. The schedule and buffer sizes are fixed by a `Branch`.

minimise    forward + backward + once
such that   sum over options of x(class, option) = layers of the class           (assignment)
            sum of x * bytes <= memory left                                      (memory)
            forward >= micro-batches * sum of x * seconds, backward likewise      (passes)
            forward >= micro-batches * compute time, where communication hides behind it
            x(class, option) <= layers * u(group) for each group of the option,
            sum of u <= communicators, where their number is limited             (communicators)
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.options import (
    BACKWARD,
    FORWARD,
    GATHER,
    ONCE,
    SCATTER,
    STATE,
    LayerOptions,
)
from planner.models.hierarchical_sharding.proofs.lagrangian import (
    BufferSizes,
    has_overlap,
    state_budget,
)
from planner.models.hierarchical_sharding.view import TIE, View
from planner.solvers.contract import Run
from planner.solvers.hierarchical_sharding.common.branches import Branch, Branches, branch_options

ROW_SCALE = 1e4
"""Right-hand side of scaled rows, so that the solver's absolute tolerance is below `TIE`."""
FEASIBILITY_TOLERANCE = TIE / 2
"""Relative excess over a limit that is accepted, so that an exact fit is feasible."""


@dataclass(frozen=True, slots=True)
class ClassColumns:
    """The options of one layer class that become variables."""

    layers: int
    terms: FloatArray
    """Their rows of `LayerOptions.terms`."""
    groups: Sequence[frozenset[Hashable]]
    """Groups of more than one device by option; empty where their number is not limited."""


def class_columns(
    options: LayerOptions, rows: IntArray, groups: Sequence[frozenset[Hashable]]
) -> ClassColumns:
    """Return the columns of some options of a class."""
    return ClassColumns(options.layer.count, options.terms[rows], groups)


class KnapsackProgram:
    """The ILP of a branch, or its LP relaxation; times are in multiples of `unit` seconds."""

    def __init__(
        self,
        view: View,
        branch: Branch,
        classes: Sequence[ClassColumns],
        unit: float,
        *,
        integer: bool,
    ) -> None:
        from pulp import LpMinimize, LpProblem, lpSum

        self.view, self.branch, self.classes, self.unit = view, branch, classes, unit
        self.problem = LpProblem("mixed_sharding", LpMinimize)
        self.x = [
            [
                self.problem.add_variable(
                    f"x_{index}_{option}",
                    0,
                    columns.layers,
                    cat="Integer" if integer else "Continuous",
                )
                for option in range(len(columns.terms))
            ]
            for index, columns in enumerate(classes)
        ]
        for index, columns in enumerate(classes):
            self.problem += lpSum(self.x[index]) == columns.layers, f"assignment_{index}"
        self._add_memory()
        self.time = self._add_passes() + self._term_sum(ONCE, 1 / unit)
        self.problem += self.time
        if view.communicators is not None and integer:
            self._add_communicators(view.communicators)

    def _term_sum(self, term: int, factor: float) -> Any:
        """Return `factor` times one cost term, summed over all layers, as an expression."""
        from pulp import LpAffineExpression

        pairs = [
            (variable, float(value) * factor)
            for columns, variables in zip(self.classes, self.x, strict=True)
            for variable, value in zip(variables, columns.terms[:, term], strict=True)
            if value
        ]
        return LpAffineExpression(pairs)

    def _add_memory(self) -> None:
        if self.view.memory is None:
            return
        schedule = self.view.schedules[self.branch.schedule]
        budget = state_budget(self.view, schedule, self.branch.case)
        # The budget includes the tolerance `TIE`; half of it is left for the solver's own.
        limit = ROW_SCALE * (budget - FEASIBILITY_TOLERANCE * self.view.memory) / budget
        self.problem += self._term_sum(STATE, ROW_SCALE / budget) <= limit, "memory"

    def _add_passes(self) -> Any:
        """Return the seconds of all micro-batches."""
        schedule = self.view.schedules[self.branch.schedule]
        factor = schedule.microbatches / self.unit
        if not has_overlap(self.view):
            compute = schedule.forward + schedule.backward if self.view.is_step else 0.0
            return (
                self._term_sum(FORWARD, factor)
                + self._term_sum(BACKWARD, factor)
                + compute * factor
            )
        passes = []
        for term, name in ((FORWARD, "forward"), (BACKWARD, "backward")):
            least = getattr(schedule, name) * factor
            passes.append(self.problem.add_variable(name, least))
            self.problem += passes[-1] >= self._term_sum(term, factor), f"pass_{name}"
        return sum(passes)

    def _add_communicators(self, limit: int) -> None:
        from pulp import lpSum

        used: dict[Hashable, Any] = {}
        for index, columns in enumerate(self.classes):
            for option, groups in enumerate(columns.groups):
                for number, group in enumerate(groups):
                    if group not in used:
                        used[group] = self.problem.add_variable(f"u_{len(used)}", cat="Binary")
                    row = self.x[index][option] <= columns.layers * used[group]
                    self.problem += row, f"group_used_{index}_{option}_{number}"
        self.problem += lpSum(used.values()) <= limit, "communicators"

    def choose_buffers(self, options: Sequence[LayerOptions]) -> None:
        """Make the buffer sizes variables, in a branch that reserves no memory for them.

        The program then covers all cases of buffer sizes. `options` are those of the columns.
        """
        from pulp import lpSum

        view = self.view
        if view.memory is None:
            return
        schedule = view.schedules[self.branch.schedule]
        budget = state_budget(view, schedule, self.branch.case)
        memory = self.problem.get_constraint_by_name("memory")
        for name, flag in (("gather", GATHER), ("scatter", SCATTER)):
            buffer = self.problem.add_variable(f"{name}_buffer", 0)
            memory.addInPlace(buffer)
            for index, choices in enumerate(options):
                unit = choices.layer.unit
                case = BufferSizes(unit, 0.0) if name == "gather" else BufferSizes(0.0, unit)
                size = budget - state_budget(view, schedule, case)
                users = lpSum(self.x[index][row] for row in np.flatnonzero(choices.buffers & flag))
                is_needed = self.problem.add_variable(f"needs_{name}_{index}", cat="Binary")
                self.problem += users <= choices.layer.count * is_needed, f"{name}_users_{index}"
                self.problem += (
                    buffer >= ROW_SCALE * size / budget * is_needed,
                    f"{name}_size_{index}",
                )

    def minimise_memory(self, time: float) -> None:
        """Switch to the second objective: least memory within `time` seconds."""
        limit = ROW_SCALE * time / self.unit * (1 + FEASIBILITY_TOLERANCE)
        self.problem += ROW_SCALE * self.time <= limit, "time"
        largest = max(
            float(columns.terms[:, STATE].max()) * columns.layers for columns in self.classes
        )
        self.problem.setObjective(self._term_sum(STATE, 1 / largest))

    def counts(self) -> list[IntArray]:
        """Return how many layers take each option, by class."""
        return [
            np.array([round(variable.varValue) for variable in variables], dtype=np.int64)
            for variables in self.x
        ]

    def totals(self, counts: Sequence[IntArray]) -> FloatArray:
        """Return the terms summed over all layers, 4 entries."""
        by_class = [
            columns.terms.T @ count for columns, count in zip(self.classes, counts, strict=True)
        ]
        total: FloatArray = np.sum(by_class, axis=0)
        return total


def solve_relaxation(branches: Branches, branch: Branch, run: Run) -> None:
    """Solve a branch's LP relaxation, and try its duals as multipliers in all branches.

    If the solver returns no duals, the multipliers stay as they are.
    """
    from planner.solvers.engines.pulp_engine import solve_pulp

    view = branches.view
    classes = [
        class_columns(options, branch_options(view, branch, options), ())
        for options in branches.pruned
    ]
    unit = max(branch.bound, branches.time_scale)
    program = KnapsackProgram(view, branch, classes, unit, integer=False)
    branch.is_relaxation_solved = True
    outcome = solve_pulp(program.problem, run=run)
    if outcome.duals is None:
        return
    rows = [row.name for row in program.problem.constraints()]
    duals = dict(zip(rows, outcome.duals.tolist(), strict=True))
    multipliers = {}
    if view.memory is not None:
        budget = state_budget(view, view.schedules[branch.schedule], branch.case)
        dual = -duals["memory"] * ROW_SCALE / budget * unit
        multipliers["memory"] = max(0.0, dual)
    if has_overlap(view):
        for name in ("forward", "backward"):
            multipliers[name] = min(1.0, max(0.0, duals[f"pass_{name}"]))
    branches.share_multipliers(branch.multipliers.model_copy(update=multipliers))


def tighten_lowest_bound(branches: Branches, run: Run) -> Branch:
    """Solve relaxations until the branch with the lowest bound has its own; return it."""
    while (branch := branches.lowest()).bound < float("inf") and run.stopping() is None:
        if branch.is_relaxation_solved:
            break
        solve_relaxation(branches, branch, run)
    return branch
