"""Conversion between PuLP models and the sparse matrix form `Linear`."""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.linear import Linear, make_linear


def to_linear(problem: Any) -> Linear:
    """Return a `pulp.LpProblem` as a minimisation over `problem.variables()`, in their order.

    A maximisation is negated. Raises `ValueError` for what the arrays cannot hold: special ordered
    sets, or two variables of one name.
    """
    import pulp
    from scipy import sparse

    if problem.sos1 or problem.sos2:
        raise ValueError("special ordered sets are not supported; write them as binaries")
    variables = problem.variables()
    if len({variable.name for variable in variables}) < len(variables):
        problem.checkDuplicateVars()
    position = {id(variable): index for index, variable in enumerate(variables)}
    cost = np.zeros(len(variables))
    offset = 0.0
    sign = sense_of(problem)
    if problem.objective is not None:
        offset = sign * float(problem.objective.constant)
        for variable, coefficient in problem.objective.items():
            cost[position[id(variable)]] = sign * coefficient
    constraints = problem.constraints()
    data = [float(coefficient) for row in constraints for coefficient in row.values()]
    column = [position[id(variable)] for row in constraints for variable in row]
    start = np.cumsum([0, *(len(row) for row in constraints)])
    shape = (len(constraints), len(variables))
    limits = np.array([-float(row.constant) for row in constraints])
    sense = np.array([row.sense for row in constraints])
    return make_linear(
        cost,
        sparse.csr_array((np.array(data), np.array(column, np.int64), start), shape=shape),
        np.where(sense == pulp.LpConstraintLE, -np.inf, limits),
        np.where(sense == pulp.LpConstraintGE, np.inf, limits),
        np.array([-np.inf if v.lowBound is None else v.lowBound for v in variables], np.float64),
        np.array([np.inf if v.upBound is None else v.upBound for v in variables], np.float64),
        np.array([v.cat == pulp.LpInteger for v in variables], bool),
        offset,
    )


def to_pulp(
    programme: Linear, name: str, rows: Sequence[str] | None = None
) -> tuple[Any, list[Any]]:
    """Return arrays as a `pulp.LpProblem`, and its variables in the order of the columns.

    `rows` names the constraints. `name_variables` gives the variables readable names.
    """
    import pulp

    problem = pulp.LpProblem(name, pulp.LpMinimize)
    limits = zip(programme.col_lower.tolist(), programme.col_upper.tolist(), strict=True)
    variables = [
        problem.add_variable(
            f"column_{column}",
            low if math.isfinite(low) else None,
            high if math.isfinite(high) else None,
            pulp.LpInteger if programme.integral[column] else pulp.LpContinuous,
        )
        for column, (low, high) in enumerate(limits)
    ]

    def expression(columns: Any, coefficients: FloatArray) -> Any:
        terms = zip(columns.tolist(), coefficients.tolist(), strict=True)
        return pulp.LpAffineExpression(
            [(variables[column], coefficient) for column, coefficient in terms]
        )

    matrix = programme.matrix.tocsr()
    matrix.eliminate_zeros()
    # A variable in no row is part of the problem only if the objective lists it.
    is_unused = np.bincount(matrix.indices, minlength=len(variables)) == 0
    listed = np.flatnonzero((programme.cost != 0) | is_unused)
    problem += expression(listed, programme.cost[listed]) + programme.offset
    limits = zip(programme.row_lower.tolist(), programme.row_upper.tolist(), strict=True)
    for row, (low, high) in enumerate(limits):
        span = slice(matrix.indptr[row], matrix.indptr[row + 1])
        total = expression(matrix.indices[span], matrix.data[span])
        label = f"row_{row}" if rows is None else rows[row]
        if low == high:
            problem += total == low, label
            continue
        if math.isfinite(high):
            problem += total <= high, label
        if math.isfinite(low):
            problem += total >= low, f"{label}_lower" if math.isfinite(high) else label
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
    found = [None] * len(variables) if values is None else values.tolist()
    for variable, value in zip(variables, found, strict=True):
        variable.varValue = value
