"""Snapshots of PuLP, CVXPY and CP-SAT models, which show whether a user has changed one."""

from typing import Any, NamedTuple

from planner.solvers.engines.pulp_arrays import terms_by_row


class Snapshot(NamedTuple):
    """The parts of a model, as values that are equal until the parts change."""

    objective: object
    rows: list[object]
    domains: dict[int, object]
    """The values that each variable may take, by its index."""
    has_ordered_sets: bool = False

    def extends(self, earlier: "Snapshot") -> bool:
        """Return whether the model differs from an `earlier` one only by new rows and variables."""
        return (
            self.objective == earlier.objective
            and self.has_ordered_sets == earlier.has_ordered_sets
            and self.rows[: len(earlier.rows)] == earlier.rows
            and self.domains.items() >= earlier.domains.items()
        )


def snapshot(library: str, model: Any) -> Snapshot:
    """Return the present state of a model."""
    if library == "cvxpy":  # Its expressions are immutable.
        objective = type(model.objective), model.objective.expr.id
        return Snapshot(objective, [row.id for row in model.constraints], domains={})

    if library == "cpsat":
        proto = model.proto
        return Snapshot(
            # Looking at an objective that is not there would create an empty one.
            objective=proto.has_objective() and str(proto.objective),
            rows=[hash(str(row)) for row in proto.constraints],
            domains=dict(enumerate(map(str, proto.variables))),
        )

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


def rows_since(earlier: Snapshot, library: str, model: Any) -> list[Any]:
    """Return the rows that follow those of an `earlier` snapshot; CP-SAT's as protocol buffers."""
    first = len(earlier.rows)
    if library == "cpsat":
        rows = model.proto.constraints
        return [rows[index] for index in range(first, len(rows))]
    return list(model.constraints() if library == "pulp" else model.constraints)[first:]


def row_key(library: str, row: Any) -> int:
    """Return a number that identifies a row within its model; the libraries overload `==`."""
    return int(row.id) if library == "pulp" else id(row)
