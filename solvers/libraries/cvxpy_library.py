"""The operations on a CVXPY model, which is immutable. Its variables hold the last solution."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, override

import cvxpy as cp
import numpy as np
from cvxpy.constraints import Equality, Inequality

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import CapabilityError
from planner.solvers.engines.cvxpy_engine import CLARABEL_TOLERANCES, solve_cvxpy
from planner.solvers.engines.names import FOREIGN_VARIABLE
from planner.solvers.engines.outcome import OnSolution, Outcome
from planner.solvers.engines.solutions import cvxpy_values
from planner.solvers.libraries.interface import Assignment, ModellingLibrary, Snapshot
from planner.solvers.run import Run

_CONIC_TOLERANCE = 1e-4
"""The violation that counts as a rounding error, relative to the size of a row's sides."""
_CONIC_NOISE = 2e-6
"""The error of a value near zero, relative to the largest entry of its variable."""


class Cvxpy(ModellingLibrary):
    """Convex programs."""

    has_interior_solutions = True

    @override
    def snapshot(self, model: Any) -> Snapshot:
        objective = type(model.objective), model.objective.expr.id
        return Snapshot(objective, [row.id for row in model.constraints], domains={})

    @override
    def is_integer(self, model: Any) -> bool:
        return False

    @override
    def rows(self, model: Any) -> list[Any]:
        return list(model.constraints)

    @override
    def label(self, row: Any) -> str | None:
        label: str | None = row.label
        return label

    @override
    def weighted_sum(self, entries: Any, chosen: IntArray, factors: FloatArray) -> Any:
        return factors @ entries[chosen]

    @override
    def as_row(self, constraint: Any) -> Any:
        if isinstance(constraint, bool | np.bool_):
            return cp.Constant(0) <= (1 if constraint else -1)
        return constraint

    @override
    def has_variables(self, row: Any) -> bool:
        return bool(row.variables())

    @override
    def claim_variables(self, model: Any) -> None:
        for variable in model.variables():
            variable.built_for = model

    @override
    def require_own_variables(self, row: Any, model: Any, built: Any) -> None:
        # CVXPY would take a foreign variable for a new one. The user's own belong to any model.
        if any(getattr(each, "built_for", built) is not built for each in row.variables()):
            raise CapabilityError(FOREIGN_VARIABLE)

    @override
    def add_row(self, model: Any, row: Any, label: str) -> tuple[Any, Any]:
        return type(model)(model.objective, [*model.constraints, row.set_label(label)]), row

    @override
    def without_rows(self, model: Any, rows: Sequence[Any]) -> Any:
        dropped = set(map(id, rows))
        kept = [row for row in model.constraints if id(row) not in dropped]
        return type(model)(model.objective, kept)  # The objective's domain is a constraint too.

    @override
    def solve(
        self, backend: str, model: Any, run: Run, report: OnSolution | None, hint: FloatArray | None
    ) -> Outcome:
        options = CLARABEL_TOLERANCES if backend == "clarabel" else None
        return solve_cvxpy(model, run=run, backend=backend, options=options)

    @override
    def read_values(self, model: Any, solution: Any) -> FloatArray:
        return cvxpy_values(model, solution)

    @override
    def clear_values(self, model: Any) -> None:
        for variable in model.variables():
            variable.value = None

    @override
    def violation(self, row: Any) -> float:
        if not isinstance(row, Equality | Inequality):  # `solve_cvxpy` has checked any cone.
            return 0.0

        # Entries are flattened column by column, as in CVXPY's gradients.
        amount = np.ravel(np.abs(row.residual), order="F")
        left, right = (np.abs(side.value) for side in row.args)
        tolerance = _CONIC_TOLERANCE * np.ravel(np.maximum(left, right), order="F")

        # If both sides are near zero, so is that tolerance. Allow for noise in the variables too.
        if (amount > tolerance).any():
            for variable, gradient in _gradients(row.expr).items():
                if gradient is not None:
                    noise = _CONIC_NOISE * np.abs(variable.value).max(initial=1.0)
                    sensitivity = np.ravel(np.sum(abs(gradient), axis=0))
                    tolerance += noise * sensitivity
        return float(amount[amount > tolerance].max(initial=0.0))

    @override
    def unmet_rows(self, rows: Sequence[Any], values: Assignment) -> list[Any]:
        for variable, value in values:
            variable.value = value
        known = {variable.id for variable, _ in values}
        return [row for row in rows if not self._holds(row, known)]

    def _holds(self, row: Any, known: set[int]) -> bool:
        if not all(variable.id in known for variable in row.variables()):
            return False
        # CVXPY also evaluates a function outside its domain, such as `inv_pos` below zero.
        if not all(limit.value() for side in row.args for limit in side.domain):
            return False
        if not isinstance(row, Equality | Inequality):
            return bool(row.value())
        return bool(np.isfinite(row.residual).all()) and not self.violation(row)

    @override
    def duals(self, model: Any, outcome: Outcome) -> Iterator[tuple[Any, Any]]:
        # CVXPY's dual value is the improvement of the objective: a decrease when minimising.
        sign = 1 if isinstance(model.objective, cp.Maximize) else -1
        for row in model.constraints:
            # A built-in solver gives no duals to auxiliary rows that it does not need.
            if isinstance(row, Inequality | Equality) and row.dual_value is not None:
                yield row, sign * np.reshape(row.dual_value, row.shape)


def _gradients(expression: Any) -> Mapping[Any, Any]:
    """Return a CVXPY expression's gradient by variable; that of `norm_inf` is taken to be 1."""
    try:
        return dict(expression.grad)
    except NotImplementedError:
        return {variable: np.ones((1, expression.size)) for variable in expression.variables()}
