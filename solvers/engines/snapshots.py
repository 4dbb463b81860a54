"""Snapshots of PuLP, CVXPY and CP-SAT models, which show whether a user has changed one."""

from typing import Any


def snapshot(library: str, model: Any) -> tuple[object, object]:
    """Return the objective and the feasible set, as values that are equal until they change."""
    if library == "cvxpy":  # Its expressions are immutable.
        objective = type(model.objective), model.objective.expr.id
        return objective, [row.id for row in model.constraints]

    if library == "cpsat":
        # Looking at an objective that is not there would create an empty one.
        proto = model.proto
        return proto.has_objective() and str(proto.objective), hash(str(proto))

    rows = [(row.sense, _terms(row)) for row in model.constraints()]
    columns = [(var.lowBound, var.upBound, var.cat) for var in model.variables()]
    cost = None if model.objective is None else _terms(model.objective)
    return (model.sense, cost), (rows, columns, bool(model.sos1 or model.sos2))


def _terms(expression: Any) -> object:
    # Comparing two PuLP variables would make a constraint.
    return list(map(id, expression.keys())), list(expression.values()), expression.constant
