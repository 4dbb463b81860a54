"""Checks of the constraints that a user adds to a model, in the units in which they are written.

Solvers apply absolute tolerances to a scaled program, which may hide a violation of a row with
small terms or a large constant. The tolerances here do not change if a row is multiplied by a
factor. CP-SAT's solutions need no such check, because its arithmetic is exact.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from planner.solvers.engines.names import legal
from planner.solvers.formulation import Formulation

UNLABELLED = "added"
"""The label of an added constraint that has none."""

# Violations that count as rounding errors, relative to the size of a row's terms.
_INTEGER_TOLERANCE = 1e-12
_LINEAR_TOLERANCE = 1e-6
_CONIC_TOLERANCE = 1e-4

# The error of a value near zero. That of a CVXPY variable is relative to its largest entry.
_LINEAR_NOISE = 1e-8
_CONIC_NOISE = 2e-6


def as_constraint(library: str, row: Any) -> Any:
    """Return a constraint that a model accepts, also for a truth value such as `sum([]) <= 1`."""
    if library == "pulp":
        import pulp

        if isinstance(row, pulp.LpConstraint):  # It is a row of the model already.
            return row.copy()
    if not isinstance(row, bool | np.bool_) or library == "cpsat":
        return row

    limit = 1 if row else -1  # `0 <= 1` always holds, and `0 <= -1` never does.
    if library == "pulp":
        return pulp.LpAffineExpression.empty() <= limit

    import cvxpy

    return cvxpy.Constant(0) <= limit


def add_row(formulation: Formulation, row: Any, label: str) -> Any:
    """Add a constraint from `as_constraint` to a model, and return it as the model holds it."""
    model = formulation.model
    if formulation.library == "cvxpy":  # Its problems are immutable, so a new one is built.
        formulation.model = type(model)(model.objective, [*model.constraints, row.set_label(label)])
        return row
    if formulation.library == "cpsat":
        return model.add(row).with_name(label)

    row = model.addConstraint(row)
    # Files need a unique name for each row. PuLP reserves those that begin with `_`.
    row.name = f"{legal(label).lstrip('_') or UNLABELLED}.{row.id}"
    return row


def has_variables(library: str, row: Any) -> bool:
    """Return whether a constraint depends on the solution."""
    if isinstance(row, bool | np.bool_):
        return False
    if library == "pulp":
        return any(row.values())
    return bool(row.variables() if library == "cvxpy" else row.vars)


def first_violation(library: str, rows: Sequence[Any]) -> tuple[Any, float] | None:
    """Return the first row that the variables' current values violate, and by how much."""
    if library == "cpsat":
        return None

    violation_of = _linear_violation if library == "pulp" else _conic_violation
    for row in rows:
        if amount := violation_of(row):
            return row, amount
    return None


def unmet_rows(library: str, rows: Sequence[Any], values: Sequence[tuple[Any, Any]]) -> list[Any]:
    """Return the rows that arithmetic does not show to hold for the `values` of some variables.

    These include the rows with any other variable. PuLP and CVXPY variables keep the values.
    """
    if library == "cpsat":
        by_index = {variable.index: value for variable, value in values}
        return [row for row in rows if not _holds_in_cpsat(row, by_index)]

    attribute = "varValue" if library == "pulp" else "value"
    for variable, value in values:
        setattr(variable, attribute, value)

    known = {variable.id for variable, _ in values}
    holds = _holds_in_pulp if library == "pulp" else _holds_in_cvxpy
    return [row for row in rows if not holds(row, known)]


def _holds_in_pulp(row: Any, known: set[int]) -> bool:
    return all(variable.id in known for variable in row) and not _linear_violation(row)


def _holds_in_cvxpy(row: Any, known: set[int]) -> bool:
    from cvxpy.constraints import Equality, Inequality

    if not all(variable.id in known for variable in row.variables()):
        return False
    # CVXPY also evaluates a function outside its domain, such as `inv_pos` of a negative number.
    if not all(limit.value() for side in row.args for limit in side.domain):
        return False
    if not isinstance(row, Equality | Inequality):
        return bool(row.value())
    return bool(np.isfinite(row.residual).all()) and not _conic_violation(row)


def _holds_in_cpsat(row: Any, values: Mapping[int, int]) -> bool:
    """Return whether a row is linear, and holds for the `values` by index of the variable."""
    if not row.has_linear() or not values.keys() >= set(row.linear.vars):
        return False

    terms = zip(row.linear.vars, row.linear.coeffs, strict=True)
    total = sum(coefficient * values[index] for index, coefficient in terms)
    ends = list(row.linear.domain)  # The two ends of each interval that is allowed.
    return any(low <= total <= high for low, high in zip(ends[::2], ends[1::2], strict=True))


def _linear_violation(row: Any) -> float:
    """Return by how much a PuLP constraint is violated; 0 within the tolerance."""
    residual = float(row.constant)
    tolerance = 0.0
    for variable, coefficient in row.items():
        if variable.isInteger():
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


def _conic_violation(row: Any) -> float:
    """Return the largest violation of an entry of a CVXPY constraint; 0 within the tolerance."""
    from cvxpy.constraints import Equality, Inequality

    if not isinstance(row, Equality | Inequality):  # `solve_cvxpy` has checked a cone as a whole.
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


def _gradients(expression: Any) -> Mapping[Any, Any]:
    """Return a CVXPY expression's gradient by variable; that of `norm_inf` is taken to be 1."""
    try:
        return dict(expression.grad)
    except NotImplementedError:
        return {variable: np.ones((1, expression.size)) for variable in expression.variables()}
