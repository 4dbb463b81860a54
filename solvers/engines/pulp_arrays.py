"""Conversion between PuLP models and the sparse matrix form `Linear`.

A `Linear` is the program

    minimise    cost @ x + offset
    subject to  row_lower <= matrix @ x <= row_upper,   col_lower <= x <= col_upper,

in which the variables marked `integral` are integers. An absent bound is infinite.
"""

import math
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.linear import Linear, make_linear


def columns_of(problem: Any) -> list[Any]:
    """Return the variables that occur in a row or the objective, sorted by name.

    This is the order of every array of values. Like PuLP's own solvers and files, it omits unused
    variables.
    """
    return sorted(problem.exported_variables(), key=attrgetter("name"))


def to_linear(problem: Any) -> Linear:
    """Return a `pulp.LpProblem` as a minimisation over `columns_of(problem)`, in their order.

    A maximisation is negated. Raises `ValueError` for special ordered sets, and PuLP's own error if
    two variables have the same name.
    """
    import pulp
    from scipy import sparse

    if problem.has_sos():
        raise ValueError("special ordered sets are not supported; write them as binaries")
    variables = columns_of(problem)
    if len({variable.name for variable in variables}) < len(variables):
        problem.checkDuplicateVars()  # Raises PuLP's error.
    column_of = {variable.id: column for column, variable in enumerate(variables)}

    cost = np.zeros(len(variables))
    offset = 0.0
    sign = sense_of(problem)
    objective = problem.objective
    if objective is not None:
        offset = sign * objective.constant
        for variable, coefficient in objective.items():
            cost[column_of[variable.id]] = sign * coefficient

    # The constraints, one after the other, are the matrix in CSR form.
    coefficients: list[float] = []
    columns: list[int] = []
    row_starts = [0]
    for variable_ids, row_coefficients in terms_by_row(problem):
        columns += map(column_of.__getitem__, variable_ids)
        coefficients += row_coefficients
        row_starts.append(len(columns))
    constraints = problem.constraints()
    matrix = sparse.csr_array(
        (np.array(coefficients), np.array(columns, np.int64), row_starts),
        shape=(len(constraints), len(variables)),
    )

    # PuLP shows a constraint as `terms + constant`, compared with zero.
    rhs = np.array([-row.constant for row in constraints])
    sense = np.array([row.sense for row in constraints])

    return make_linear(
        cost,
        matrix,
        row_lower=np.where(sense == pulp.LpConstraintLE, -np.inf, rhs),
        row_upper=np.where(sense == pulp.LpConstraintGE, np.inf, rhs),
        col_lower=np.array([variable.lowBound for variable in variables], np.float64),
        col_upper=np.array([variable.upBound for variable in variables], np.float64),
        integrality=np.array([variable.isInteger() for variable in variables], bool),
        offset=offset,
    )


def terms_by_row(problem: Any) -> Iterator[tuple[list[int], list[float]]]:
    """Yield the `id` of each variable in a row, and their coefficients, for all rows."""
    # The native rows save PuLP's Python object for each term.
    for row in problem.toRustModel().list_constraints():
        terms = row.items()
        yield [variable.id() for variable, _ in terms], [coefficient for _, coefficient in terms]


def to_pulp(program: Linear, name: str, rows: Sequence[str] | None = None) -> tuple[Any, list[Any]]:
    """Return arrays as a `pulp.LpProblem`, and its variables in the order of the columns.

    `rows` has a name for each row; the default is `row_0`, `row_1` and so on.
    """
    from planner.solvers.engines.pulp_model import Problem, pulp, weighted_sum

    problem = Problem(name)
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
        return weighted_sum((variables[column], coefficient) for column, coefficient in terms)

    matrix = program.matrix.tocsr()
    matrix.eliminate_zeros()

    # A variable that occurs nowhere is no column, so the objective lists those that are in no row,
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
    names = [variable.name for variable in columns_of(problem)]
    unknown = set(hint) - set(names)
    if unknown:
        raise ValueError(f"the hint names {sorted(unknown)[0]}, which is not a variable")
    return np.array([hint.get(name, np.nan) for name in names])


def put_values(problem: Any, values: FloatArray | None) -> None:
    """Set `varValue` of every column; `None` where there is no solution."""
    from planner.solvers.engines.pulp_model import Subproblem

    variables = columns_of(problem)
    new_values = [None] * len(variables) if values is None else values.tolist()
    for variable, value in zip(variables, new_values, strict=True):
        variable.varValue = value

    if isinstance(problem, Subproblem):
        for original, copy in problem.copied.values():
            original.varValue = copy.varValue
