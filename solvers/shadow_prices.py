"""Shadow prices: the dual values of an LP or SDP, in the units of the objective and the limits."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.formulation import Formulation, Limit

UNLABELLED = "added"
"""The label of an added constraint that has none."""
_OWN_UNIT = Limit("unit", lambda key: 1.0)
Price = tuple[str, object, float, str]


def rows_of(formulation: Formulation) -> list[Any]:
    """Return the constraints of a PuLP or CVXPY model; CP-SAT's have no dual values."""
    rows: Any = [] if formulation.library == "cpsat" else formulation.model.constraints
    return list(rows() if formulation.library == "pulp" else rows)


def why_no_prices(formulation: Formulation, outcome: Outcome) -> str | None:
    """Return why a solver's outcome gives no shadow prices, or `None`."""
    library = formulation.library
    if library == "cpsat" or (library == "pulp" and formulation.model.isMIP()):
        return "an integer model has no shadow prices, as its optimum changes in steps"
    if outcome.status is not Status.OPTIMAL:
        return f"shadow prices need a proved optimum, and `{outcome.backend}` reported none"
    return None


def prices(formulation: Formulation, outcome: Outcome, built: Sequence[Any]) -> Iterator[Price]:
    """Yield the prices of the keyed rows, and of all that are not among the `built` ones."""
    families, internal = formulation.constraints, set(map(id, built))
    keys = {id(row): (name, key) for name, rows in families.items() for key, row in rows.items()}
    reduced = _reduced_costs(formulation, outcome)
    for row, label, dual in _duals(formulation, outcome):
        if id(row) in internal and id(row) not in keys:
            continue
        name, key = keys.get(id(row), (label or UNLABELLED, 0))
        limit = formulation.limits.get(name, _OWN_UNIT) if id(row) in internal else _OWN_UNIT
        marker, derivative = limit.markers.get(key, (None, None))
        indirect = reduced[marker.name] * derivative.value() if marker is not None else 0.0
        for index, value in np.ndenumerate(dual):
            # Adding zero turns a negative zero into a plain one.
            price = (float(value) * limit.slack(key) + indirect) * formulation.scale + 0.0
            unit = f"{formulation.unit} per {limit.unit}"
            yield name, (key, *index) if index else key, price, unit


def _reduced_costs(formulation: Formulation, outcome: Outcome) -> dict[str, float]:
    """Return the reduced cost of each variable of a PuLP model by name, and zero for any other."""
    costs: dict[str, float] = defaultdict(float)
    if formulation.library == "pulp":
        assert outcome.duals is not None
        rows = zip(rows_of(formulation), -outcome.duals, strict=True)
        for expression, factor in ((formulation.model.objective, 1.0), *rows):
            for variable, coefficient in expression.items():
                costs[variable.name] += factor * coefficient
    return costs


def _duals(formulation: Formulation, outcome: Outcome) -> Iterator[tuple[Any, str | None, Any]]:
    """Yield each row, its label, and the gain of the model's objective per unit of slack."""
    if formulation.library == "pulp":
        from pulp import LpConstraintGE

        assert outcome.duals is not None
        for row, dual in zip(rows_of(formulation), outcome.duals, strict=True):
            yield row, row.name, -dual if row.sense == LpConstraintGE else dual
        return
    import cvxpy as cp

    sign = 1 if isinstance(formulation.model.objective, cp.Maximize) else -1
    for row in rows_of(formulation):
        if isinstance(row, cp.constraints.Inequality | cp.constraints.Equality):
            yield row, row.label, sign * np.reshape(row.dual_value, row.shape)
