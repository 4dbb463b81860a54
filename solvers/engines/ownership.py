"""Detects the variables of one formulation in a constraint of another.

PuLP and CP-SAT would take such a variable for the one that has its number, and CVXPY for a new one
that nothing else constrains.
"""

from typing import Any

from planner.models.base.errors import CapabilityError

FOREIGN_VARIABLE = (
    "a variable belongs to another formulation. Each call of `formulate` makes new variables, so "
    "take them all from the `variables` of one formulation."
)


def claim_variables(library: str, model: Any) -> None:
    """Record the model of each CVXPY variable; the other libraries know it themselves."""
    if library == "cvxpy":
        for variable in model.variables():
            variable.built_for = model


def require_own_variables(library: str, model: Any, row: Any) -> None:
    """Raise `CapabilityError` if a constraint has a variable of another model.

    In CVXPY, `model` is the one that has claimed the variables. The user's own belong to any model.
    """
    if library == "pulp":
        model.require_own(row)
        return

    if library == "cvxpy":
        is_own = all(getattr(each, "built_for", model) is model for each in row.variables())
    else:
        is_own = all(each.model_proto is model.proto for each in getattr(row, "vars", ()))
    if not is_own:
        raise CapabilityError(FOREIGN_VARIABLE)
