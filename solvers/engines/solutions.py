"""Reads the solution of a model that a user solved: from its variables, a solver or a mapping.

There is one reader for each modelling library: PuLP, CVXPY and CP-SAT. It takes the model and the
`solution` that the user passed to `Formulation.plan`, the method that turns a solved model into a
plan. It returns one flat array of values. Missing or invalid values raise an `InputError` with the
code `solution-invalid`.
"""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.errors import InputError, refuse
from planner.solvers.engines.names import name_of
from planner.solvers.engines.pulp_arrays import columns_of

INPUT_ERRORS = {
    "solution-invalid": (
        "`Formulation.plan` was given no solution, or values that are not a solution of the model.",
        "`plan()` after the solver reported that the model is infeasible",
        "Solve the model first, and check the solver's status.",
    ),
}
"""For each error code of this module: its meaning, an example and the fix."""

ONE = "one"
"""The name of a variable that stands for the constant 1 in some exported model files.

Such a file may scale all variables to suit a solver's tolerances. The value of this one is then the
factor, by which the others must be divided.
"""
TOLERANCE = 1e-4
"""Relative violation that is taken for rounding: solution files may have only six digits."""
_SOLVE_FIRST = "Solve the model first, and check that the solver's status reports a solution."
_WRONG_VALUES = "Check the solver's status, and that the values belong to this model."


def pulp_values(problem: Any, solution: Any) -> FloatArray:
    """Return the values of `columns_of(problem)`, after checking that they are feasible.

    `solution` is `None` to read the variables as they are, or a mapping from their names to values,
    which are first stored in the variables.
    """
    variables = columns_of(problem)
    if solution is not None:
        given = _by_name(solution, [variable.name for variable in variables])
        if ONE in solution:
            [scale] = _by_name(solution, [ONE])
            given /= scale or 1.0
        for variable, value in zip(variables, given.tolist(), strict=True):
            variable.varValue = value

    if any(variable.varValue is None for variable in variables):
        raise _invalid("the variables of the model have no values", _SOLVE_FIRST)

    # Solvers leave values in the variables of an infeasible model too.
    _check_pulp_feasibility(problem, variables)
    return np.array([variable.varValue for variable in variables], dtype=np.float64)


def _check_pulp_feasibility(problem: Any, variables: list[Any]) -> None:
    """Raise `InputError` if the current values violate integrality, a bound or a constraint."""
    for variable in variables:
        value = variable.varValue
        is_fractional = variable.isInteger() and abs(value - round(value)) > TOLERANCE
        excess = max(variable.lowBound - value, value - variable.upBound)
        is_out_of_bounds = excess > TOLERANCE * max(1.0, abs(value))
        if is_fractional or is_out_of_bounds:
            raise _invalid(f"`{variable.name}` cannot be {value:g}", _WRONG_VALUES)

    for row in problem.constraints():
        # The tolerance of a row is relative to its largest term.
        terms = [abs(coefficient * variable.varValue) for variable, coefficient in row.items()]
        if not row.valid(TOLERANCE * max([1.0, *terms])):
            raise _invalid(f"the values violate `{name_of(row) or str(row)[:200]}`", _WRONG_VALUES)


def cvxpy_values(problem: Any, solution: Any) -> FloatArray:
    """Return the values of `problem.variables()`, flattened and concatenated.

    `solution` is `None` to read the variables as they are, or a mapping from their names to values,
    which are first projected onto each variable's domain and stored in it.
    """
    variables = problem.variables()
    if solution is not None:
        _check_names(solution, [variable.name() for variable in variables])
        for variable in variables:
            try:
                value = np.asarray(solution.get(variable.name(), 0.0), dtype=np.float64)
                variable.value = variable.project(np.broadcast_to(value, variable.shape))
            except (TypeError, ValueError):
                message = f"`{variable.name()}` needs numbers of shape {variable.shape}"
                raise _invalid(message, _WRONG_VALUES) from None

    if any(variable.value is None for variable in variables):
        raise _invalid("the variables of the model have no values", _SOLVE_FIRST)
    return np.concatenate([np.ravel(variable.value) for variable in variables])


def cpsat_values(model: Any, solution: Any) -> FloatArray:
    """Return the values of a CP-SAT model's variables, by their index.

    `solution` is the `CpSolver` that solved the model, or a mapping from variable names to values.
    """
    variables = model.proto.variables
    if isinstance(solution, Mapping):
        values = np.rint(_by_name(solution, [variable.name for variable in variables]))
        for variable, value in zip(variables, values.tolist(), strict=True):
            domain = list(variable.domain)  # The ends of its intervals, in increasing order.
            if variable.name and not domain[0] <= value <= domain[-1]:
                raise _invalid(f"`{variable.name}` cannot be {value:g}", _WRONG_VALUES)
        return values

    try:
        values = np.array(list(solution.response_proto.solution), dtype=np.float64)
    except (AttributeError, RuntimeError):
        fix = "Call `solver.solve(model)`, then `plan(solver)`."
        raise _invalid("a CP-SAT model needs the `CpSolver` that solved it", fix) from None

    if not len(values) and len(variables):
        raise _invalid("the solver found no solution", _SOLVE_FIRST)
    if len(values) != len(variables):
        message = f"the solver has {len(values)} values, the model {len(variables)} variables"
        raise _invalid(message, "Solve the model as it is now.")
    return values


def _by_name(solution: Any, names: list[str]) -> FloatArray:
    """Return the value of each of `names` in a mapping.

    A missing name gets 0, since solution files omit zeros. Further names are ignored, since the
    user may have added variables to the model.
    """
    _check_names(solution, names)

    values = np.zeros(len(names))
    for index, name in enumerate(names):
        try:
            values[index] = float(solution.get(name, 0.0))
        except (TypeError, ValueError):
            values[index] = math.nan
        if not math.isfinite(values[index]):
            raise _invalid(f"the value of `{name}` is {solution[name]!r}", "Give a finite number.")
    return values


def _check_names(solution: Any, names: list[str]) -> None:
    """Raise `InputError` unless the solution is a mapping with at least one of the names."""
    if not isinstance(solution, Mapping):
        fix = "Call `plan()` after solving, or give a dict from variable names to values."
        raise _invalid(f"a `{type(solution).__name__}` is not a solution of this model", fix)
    if names and not any(name in solution for name in names):
        fix = f"Use the model's names, such as `{max(names)}`."
        raise _invalid("none of the given names is a variable of the model", fix)


def _invalid(message: str, fix: str) -> InputError:
    return refuse("solution-invalid", message, fix, path="solution")
