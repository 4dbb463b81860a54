"""Conversion between PuLP models and the sparse matrix form `Linear`.

A `Linear` is the program

    minimise    cost @ x + offset
    subject to  row_lower <= matrix @ x <= row_upper,   col_lower <= x <= col_upper,

in which the variables marked `integral` are integers. An absent bound is infinite there, and `None`
in PuLP.
"""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.linear import Linear, make_linear

_ROUNDING = 1e-9
"""The violation of a row or a bound that is taken for a rounding error."""


def to_linear(problem: Any) -> Linear:
    """Return a `pulp.LpProblem` as a minimisation over `problem.variables()`, in their order.

    A maximisation is negated. Raises `ValueError` for special ordered sets, and PuLP's own error if
    two variables have the same name.
    """
    import pulp
    from scipy import sparse

    if problem.sos1 or problem.sos2:
        raise ValueError("special ordered sets are not supported; write them as binaries")
    variables = problem.variables()
    if len({variable.name for variable in variables}) < len(variables):
        problem.checkDuplicateVars()  # Raises PuLP's error.

    # Variables are keyed by `id`, because `==` on PuLP variables builds a constraint.
    column_of = {id(variable): column for column, variable in enumerate(variables)}

    cost = np.zeros(len(variables))
    offset = 0.0
    sign = sense_of(problem)
    if problem.objective is not None:
        offset = sign * float(problem.objective.constant)
        for variable, coefficient in problem.objective.items():
            cost[column_of[id(variable)]] = sign * coefficient

    # The constraints, one after the other, are the matrix in CSR form.
    constraints = problem.constraints()
    coefficients = [float(coefficient) for row in constraints for coefficient in row.values()]
    columns = [column_of[id(variable)] for row in constraints for variable in row]
    row_starts = np.cumsum([0, *(len(row) for row in constraints)])
    matrix = sparse.csr_array(
        (np.array(coefficients), np.array(columns, np.int64), row_starts),
        shape=(len(constraints), len(variables)),
    )

    # PuLP stores a constraint as `terms + constant`, compared with zero.
    rhs = np.array([-float(row.constant) for row in constraints])
    sense = np.array([row.sense for row in constraints])

    col_lower = [-np.inf if var.lowBound is None else var.lowBound for var in variables]
    col_upper = [np.inf if var.upBound is None else var.upBound for var in variables]
    return make_linear(
        cost,
        matrix,
        row_lower=np.where(sense == pulp.LpConstraintLE, -np.inf, rhs),
        row_upper=np.where(sense == pulp.LpConstraintGE, np.inf, rhs),
        col_lower=np.array(col_lower, np.float64),
        col_upper=np.array(col_upper, np.float64),
        integrality=np.array([var.cat == pulp.LpInteger for var in variables], bool),
        offset=offset,
    )


def to_pulp(program: Linear, name: str, rows: Sequence[str] | None = None) -> tuple[Any, list[Any]]:
    """Return arrays as a `pulp.LpProblem`, and its variables in the order of the columns.

    `rows` has a name for each row; the default is `row_0`, `row_1` and so on.
    """
    import pulp

    problem = pulp.LpProblem(name, pulp.LpMinimize)
    column_bounds = zip(program.col_lower.tolist(), program.col_upper.tolist(), strict=True)
    variables = [
        problem.add_variable(
            f"column_{column}",
            low if math.isfinite(low) else None,
            high if math.isfinite(high) else None,
            pulp.LpInteger if program.integral[column] else pulp.LpContinuous,
        )
        for column, (low, high) in enumerate(column_bounds)
    ]

    def expression(columns: Any, coefficients: FloatArray) -> Any:
        terms = zip(columns.tolist(), coefficients.tolist(), strict=True)
        return pulp.LpAffineExpression(
            [(variables[column], coefficient) for column, coefficient in terms]
        )

    matrix = program.matrix.tocsr()
    matrix.eliminate_zeros()

    # PuLP drops a variable that occurs nowhere, so the objective lists those that are in no row,
    # even at a cost of 0.
    is_unused = np.bincount(matrix.indices, minlength=len(variables)) == 0
    in_objective = np.flatnonzero((program.cost != 0) | is_unused)
    problem += expression(in_objective, program.cost[in_objective]) + program.offset

    # PuLP has no ranged constraints, so a row with two finite sides becomes two constraints.
    row_bounds = zip(program.row_lower.tolist(), program.row_upper.tolist(), strict=True)
    for row, (low, high) in enumerate(row_bounds):
        entries = slice(matrix.indptr[row], matrix.indptr[row + 1])
        activity = expression(matrix.indices[entries], matrix.data[entries])
        label = f"row_{row}" if rows is None else rows[row]
        if low == high:
            problem += activity == low, label
            continue

        if math.isfinite(high):
            problem += activity <= high, label
        if math.isfinite(low):
            lower_label = f"{label}_lower" if math.isfinite(high) else label
            problem += activity >= low, lower_label
    return problem, variables


def values_of(variables: Sequence[Any]) -> FloatArray:
    """Return the current values of PuLP variables."""
    return np.array([variable.varValue for variable in variables], dtype=np.float64)


def sense_of(problem: Any) -> int:
    """Return 1 for a minimisation and -1 for a maximisation."""
    import pulp

    return -1 if problem.sense == pulp.LpMaximize else 1


def hint_of(problem: Any, hint: dict[str, float]) -> FloatArray:
    """Convert a MIP start by variable name to an array, with NaN for missing variables.

    Raises `ValueError` for a name that no variable has.
    """
    names = [variable.name for variable in problem.variables()]
    unknown = set(hint) - set(names)
    if unknown:
        raise ValueError(f"the hint names {sorted(unknown)[0]}, which is not a variable")
    return np.array([hint.get(name, np.nan) for name in names])


def put_values(problem: Any, values: FloatArray | None) -> None:
    """Set `varValue` of every variable; `None` where there is no solution."""
    variables = problem.variables()
    new_values = [None] * len(variables) if values is None else values.tolist()
    for variable, value in zip(variables, new_values, strict=True):
        variable.varValue = value


def substituted(problem: Any, fixed: Sequence[tuple[Any, float]]) -> Any:
    """Return a copy of a PuLP problem with constants in place of the `fixed` variables.

    Those variables get their values, and the others are shared with the copy.
    """
    import pulp

    for variable, value in fixed:
        variable.varValue = value
    # A value outside its bounds is left to the solver, which then reports the infeasibility.
    constants = {id(variable) for variable, _ in fixed if variable.valid(_ROUNDING)}

    def reduced(expression: Any) -> Any:
        terms = []
        constant = expression.constant
        for variable, coefficient in expression.items():
            if id(variable) in constants:
                constant += coefficient * variable.varValue
            else:
                terms.append((variable, coefficient))
        return pulp.LpAffineExpression(terms, constant)

    copy = pulp.LpProblem("substituted", problem.sense)
    for row in problem.constraints():
        rest = pulp.LpConstraint(reduced(row), row.sense)
        if len(rest) or not rest.valid(_ROUNDING):
            copy.add(rest)
    for variable, value in fixed:
        if id(variable) not in constants:
            copy.add(variable == value)

    # Solvers need a variable, even if all of the problem's are fixed.
    objective = 0 if problem.objective is None else reduced(problem.objective)
    copy.setObjective(objective + copy.add_variable("no_variable", 0, 0))
    return copy
