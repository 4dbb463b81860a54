"""The operations on a PuLP model. Its variables hold the last solution."""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any, override

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import InputError
from planner.solvers.engines.names import legal, name_of
from planner.solvers.engines.outcome import OnSolution, Outcome
from planner.solvers.engines.pulp_arrays import (
    columns_of,
    put_values,
    sense_of,
    terms_by_row,
    values_of,
)
from planner.solvers.engines.pulp_engine import solve_pulp
from planner.solvers.engines.pulp_model import (
    RowSubset,
    Subproblem,
    pulp,
    substituted,
    weighted_sum,
)
from planner.solvers.engines.solutions import TOLERANCE, pulp_values
from planner.solvers.libraries.interface import (
    UNLABELLED,
    Assignment,
    IntegerLibrary,
    Snapshot,
    Solve,
)
from planner.solvers.run import Run

# Violations that count as rounding errors, relative to the size of a row's terms.
_INTEGER_TOLERANCE = 1e-12
_LINEAR_TOLERANCE = 1e-6
_LINEAR_NOISE = 1e-8
"""The error of a value near zero."""


class Pulp(IntegerLibrary):
    """Linear and mixed-integer programs."""

    may_replace_model = False

    @override
    def snapshot(self, model: Any) -> Snapshot:
        cost = None
        if (objective := model.objective) is not None:
            terms = [(variable.id, coefficient) for variable, coefficient in objective.items()]
            cost = terms, objective.constant

        rows = zip(model.constraints(), terms_by_row(model), strict=True)
        return Snapshot(
            objective=(model.sense, cost),
            rows=[(row.sense, terms, row.constant) for row, terms in rows],
            domains={
                variable.id: (variable.lowBound, variable.upBound, variable.isInteger())
                for variable in model.exported_variables()
            },
            has_ordered_sets=model.has_sos(),
        )

    @override
    def is_integer(self, model: Any) -> bool:
        # PuLP's `isMIP` also counts variables that occur nowhere.
        return any(variable.isInteger() for variable in model.exported_variables())

    @override
    def rows(self, model: Any) -> list[Any]:
        return list(model.constraints())

    @override
    def row_key(self, row: Any) -> int:
        return int(row.id)

    @override
    def label(self, row: Any) -> str | None:
        return name_of(row)

    @override
    def weighted_sum(self, entries: Any, chosen: IntArray, factors: FloatArray) -> Any:
        pairs = zip(chosen.tolist(), factors.tolist(), strict=True)
        return pulp.lpSum([factor * entries[entry] for entry, factor in pairs])

    @override
    def as_row(self, constraint: Any) -> Any:
        if isinstance(constraint, pulp.LpConstraint):  # It is a row of the model already.
            return constraint.copy()
        if isinstance(constraint, bool | np.bool_):
            return pulp.LpAffineExpression.empty() <= (1 if constraint else -1)
        return constraint

    @override
    def has_variables(self, row: Any) -> bool:
        return any(row.values())

    @override
    def require_own_variables(self, row: Any, model: Any, built: Any) -> None:
        model.require_own(row)

    @override
    def add_row(self, model: Any, row: Any, label: str) -> tuple[Any, Any]:
        row = model.addConstraint(row)
        # Files need a unique name for each row. PuLP reserves those that begin with `_`.
        row.name = f"{legal(label).lstrip('_') or UNLABELLED}.{row.id}"
        return model, row

    @override
    def without_rows(self, model: Any, rows: Sequence[Any]) -> Any:
        dropped = {row.id for row in rows}
        return RowSubset(model, (row for row in model.constraints() if row.id not in dropped))

    @override
    def solve(
        self, backend: str, model: Any, run: Run, report: OnSolution | None, hint: FloatArray | None
    ) -> Outcome:
        names = (variable.name for variable in columns_of(model))
        start = None if hint is None else dict(zip(names, hint.tolist(), strict=True))
        return solve_pulp(model, run=run, backend=backend, hint=start, on_solution=report)

    @override
    def solve_copy(self, solve: Solve, copy: Any, run: Run) -> Outcome:
        return solve(substituted(copy), run)

    @override
    def read_values(self, model: Any, solution: Any) -> FloatArray:
        return pulp_values(model, solution)

    @override
    def store_values(self, model: Any, values: FloatArray) -> None:
        put_values(model, values)

    @override
    def keeps_rows_after_decoding(self, model: Any, values: FloatArray) -> bool:
        if (values_of(columns_of(model)) == values).all():
            return True
        try:
            pulp_values(model, None)
        except InputError:
            return False
        return True

    @override
    def clear_values(self, model: Any) -> None:
        put_values(model, None)

    @override
    def violation(self, row: Any) -> float:
        residual = float(row.constant)
        tolerance = 0.0
        for variable, coefficient in row.items():
            # A plan may give an integer variable a fractional mean value, which is not rounded.
            fractional_part = abs(variable.varValue - round(variable.varValue))
            if variable.isInteger() and fractional_part <= TOLERANCE:
                # A plan has the rounded value, and a big-M coefficient magnifies the difference.
                term = coefficient * round(variable.varValue)
                tolerance += _INTEGER_TOLERANCE * abs(term)
            else:
                term = coefficient * variable.varValue
                noise = min(abs(term), _LINEAR_NOISE * abs(coefficient))
                tolerance += _LINEAR_TOLERANCE * abs(term) + noise
            residual += term

        # PuLP's sense is -1 for `<=`, 1 for `>=` and 0 for an equation.
        amount = -row.sense * residual if row.sense else abs(residual)
        return amount if amount > tolerance else 0.0

    @override
    def unmet_rows(self, rows: Sequence[Any], values: Assignment) -> list[Any]:
        for variable, value in values:
            variable.varValue = value
        known = {variable.id for variable, _ in values}

        def holds(row: Any) -> bool:
            return all(variable.id in known for variable in row) and not self.violation(row)

        return [row for row in rows if not holds(row)]

    @override
    def duals(self, model: Any, outcome: Outcome) -> Iterator[tuple[Any, Any]]:
        # A dual value is per unit of right-hand side, and raising that tightens a >= row.
        assert outcome.duals is not None
        for row, dual in zip(model.constraints(), outcome.duals, strict=True):
            yield row, -dual if row.sense == pulp.LpConstraintGE else dual

    @override
    def reduced_costs(self, model: Any, outcome: Outcome) -> Mapping[int, float]:
        """For the costs c, the constraint matrix A and the dual values y, these are c - A^T y."""
        reduced_costs: dict[int, float] = defaultdict(float)
        for variable, cost in model.objective.items():
            reduced_costs[variable.id] += cost

        assert outcome.duals is not None
        for terms, dual in zip(terms_by_row(model), outcome.duals, strict=True):
            for variable_id, coefficient in zip(*terms, strict=True):
                reduced_costs[variable_id] -= dual * coefficient
        return reduced_costs

    @override
    def objective_sign(self, model: Any) -> float:
        return sense_of(model)

    @override
    def value_in(self, outcome: Outcome, variable: Any) -> int:
        return round(float(variable.varValue))

    @override
    def solve_with_fixed(self, solve: Solve, model: Any, fixed: Assignment, run: Run) -> Outcome:
        outcome = solve(substituted(model, fixed), run)
        if not outcome.has_solution:
            return outcome
        return replace(outcome, values=values_of(columns_of(model)))

    @override
    def maximising(self, model: Any, terms: Assignment, dropped: Set[str]) -> Any:
        copy = Subproblem(model)
        copy.sense = pulp.LpMaximize
        copy.copy_rows([row for row in model.constraints() if row.name not in dropped])
        copy.setObjective(copy.copy_expression(weighted_sum(terms)))
        return copy


PULP = Pulp()
