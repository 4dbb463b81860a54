"""The operations on a CP-SAT model. Its arithmetic is exact, and its variables hold no values."""

import math
from collections.abc import Mapping, Sequence, Set
from typing import Any, override

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.solvers.engines.cpsat import solve_cpsat
from planner.solvers.engines.names import FOREIGN_VARIABLE
from planner.solvers.engines.outcome import OnSolution, Outcome
from planner.solvers.engines.solutions import cpsat_values
from planner.solvers.libraries.interface import Assignment, IntegerLibrary, Snapshot, Solve
from planner.solvers.run import Run


class CpSat(IntegerLibrary):
    """Constraint programs."""

    has_integer_rows = True

    @override
    def snapshot(self, model: Any) -> Snapshot:
        proto = model.proto
        return Snapshot(
            # Looking at an objective that is not there would create an empty one.
            objective=proto.has_objective() and str(proto.objective),
            rows=[hash(str(row)) for row in proto.constraints],
            domains=dict(enumerate(map(str, proto.variables))),
        )

    @override
    def is_integer(self, model: Any) -> bool:
        return True

    @override
    def rows(self, model: Any) -> list[Any]:
        return []

    @override
    def rows_since(self, earlier: Snapshot, model: Any) -> list[Any]:
        rows = model.proto.constraints  # Only these protocol buffers list a row's variables.
        return [rows[index] for index in range(len(earlier.rows), len(rows))]

    @override
    def as_listed(self, model: Any, row: Any) -> Any:
        return model.proto.constraints[row.index]

    @override
    def label(self, row: Any) -> str | None:
        return str(row.name)

    @override
    def weighted_sum(self, entries: Any, chosen: IntArray, factors: FloatArray) -> Any:
        pairs = zip(chosen.tolist(), factors.tolist(), strict=True)
        return sum(factor * entries[entry] for entry, factor in pairs)

    @override
    def as_row(self, constraint: Any) -> Any:
        return constraint

    @override
    def has_variables(self, row: Any) -> bool:
        return bool(row.vars)

    @override
    def require_own_variables(self, row: Any, model: Any, built: Any) -> None:
        # CP-SAT would take a foreign variable for the one that has its number.
        if any(each.model_proto is not model.proto for each in getattr(row, "vars", ())):
            raise CapabilityError(FOREIGN_VARIABLE)

    @override
    def add_row(self, model: Any, row: Any, label: str) -> tuple[Any, Any]:
        return model, model.add(row).with_name(label)

    @override
    def without_rows(self, model: Any, rows: Sequence[Any]) -> Any:
        copy = model.clone()
        copy.clear_objective()
        # Rows are replaced by empty constraints, so that the others keep their indices.
        for row in rows:
            constraint = copy.proto.constraints[row.index]
            constraint.copy_from(type(constraint)())
        return copy

    @override
    def solve(
        self, backend: str, model: Any, run: Run, report: OnSolution | None, hint: FloatArray | None
    ) -> Outcome:
        if hint is not None:
            model = model.clone()
            model.clear_hints()
            model.proto.solution_hint.vars.extend(range(len(hint)))
            model.proto.solution_hint.values.extend(map(round, hint.tolist()))
        return solve_cpsat(model, run=run, on_solution=report)

    @override
    def read_values(self, model: Any, solution: Any) -> FloatArray:
        return cpsat_values(model, solution)

    @override
    def unmet_rows(self, rows: Sequence[Any], values: Assignment) -> list[Any]:
        by_index = {variable.index: value for variable, value in values}
        return [row for row in rows if not _holds(row, by_index)]

    @override
    def objective_sign(self, model: Any) -> float:
        # CP-SAT stores a maximisation as a minimisation with a negative scaling factor.
        return math.copysign(1, model.proto.objective.scaling_factor)

    @override
    def value_in(self, outcome: Outcome, variable: Any) -> int:
        assert outcome.values is not None
        return round(float(outcome.values[variable.index]))

    @override
    def solve_with_fixed(self, solve: Solve, model: Any, fixed: Assignment, run: Run) -> Outcome:
        restricted = model.clone()
        for variable, value in fixed:
            restricted.add(variable == value)
        return solve(restricted, run)

    @override
    def maximising(self, model: Any, terms: Assignment, dropped: Set[str]) -> Any:
        copy = model.clone()
        for row in copy.proto.constraints:
            if row.name in dropped:
                row.clear_linear()
        copy.maximize(sum(weight * variable for variable, weight in terms))
        return copy


def _holds(row: Any, values: Mapping[int, int]) -> bool:
    """Return whether a row is linear, and holds for the `values` by index of the variable."""
    if not row.has_linear() or not values.keys() >= set(row.linear.vars):
        return False

    terms = zip(row.linear.vars, row.linear.coeffs, strict=True)
    total = sum(coefficient * values[index] for index, coefficient in terms)
    ends = list(row.linear.domain)  # The two ends of each interval that is allowed.
    return any(low <= total <= high for low, high in zip(ends[::2], ends[1::2], strict=True))
