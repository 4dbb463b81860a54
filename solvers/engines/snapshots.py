"""Snapshots of PuLP, CVXPY and CP-SAT models, which show whether a user has changed one."""

from typing import Any, NamedTuple


class Snapshot(NamedTuple):
    """Values that compare equal as long as that part of a model is the same."""

    objective: object
    constraints: object
    """With the bounds and types of the variables."""


def snapshot(library: str, model: Any) -> Snapshot:
    """Return the current state of a model."""
    if library == "cvxpy":  # Its expressions are immutable.
        objective = type(model.objective), model.objective.expr.id
        return Snapshot(objective, [row.id for row in model.constraints])
    if library == "cpsat":
        # Looking at an objective that is not there would create an empty one.
        proto = model.proto
        return Snapshot(proto.has_objective() and str(proto.objective), hash(str(proto)))
    rows = [(row.sense, _terms(row)) for row in model.constraints()]
    columns = [(each.lowBound, each.upBound, each.cat) for each in model.variables()]
    cost = None if model.objective is None else _terms(model.objective)
    return Snapshot((model.sense, cost), (rows, columns, bool(model.sos1 or model.sos2)))


def _terms(expression: Any) -> object:
    # Comparing two PuLP variables would make a constraint.
    return list(map(id, expression.keys())), list(expression.values()), expression.constant
