"""The linear constraints of a CVXPY problem as a matrix, for a solver that CVXPY does not know."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.solvers.engines.polytope import Polytope


def is_linear_in(row: Any, variables: Sequence[Any]) -> bool:
    """Return whether a constraint is a linear inequality or equation in these variables alone."""
    from cvxpy.constraints import Equality, Inequality

    if not isinstance(row, Equality | Inequality) or not row.expr.is_affine():
        return False
    known_ids = {variable.id for variable in variables}
    return all(variable.id in known_ids for variable in row.variables())


def polytope_of(rows: Sequence[Any], variables: Sequence[Any]) -> Polytope:
    """Return linear constraints with one row per entry, over the concatenated vector variables."""
    import cvxpy as cp

    if not rows:
        columns = sum(variable.size for variable in variables)
        return Polytope(np.zeros((0, columns)), np.zeros(0), np.zeros(0, bool))

    # CVXPY orders the columns by first appearance, which this objective decides. It would list
    # equations first, so they are compiled as inequalities.
    objective = cp.Minimize(cp.sum(cp.hstack(variables)))
    is_equation = [isinstance(row, cp.constraints.Equality) for row in rows]
    inequalities = [row.expr <= 0 for row in rows]
    data, _, _ = cp.Problem(objective, inequalities).get_problem_data(cp.SCS, ignore_dpp=True)

    sizes = [row.size for row in rows]
    return Polytope(data["A"].toarray(), data["b"], np.repeat(is_equation, sizes))


def put_duals(rows: Sequence[Any], duals: FloatArray) -> None:
    """Store the multipliers of the rows of `polytope_of` in the constraints."""
    first = 0
    for row in rows:
        entries = duals[first : first + row.size]
        row.dual_variables[0].save_value(entries.reshape(row.shape, order="F"))
        first += row.size
