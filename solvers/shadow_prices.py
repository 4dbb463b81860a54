"""Shadow prices: the dual values of an LP or SDP, in the units of the objective and the limits.

A shadow price bounds the objective's gain per extra unit of a limit, such as a link's rate. The
solver's dual value is per unit of slack in a constraint (a row) of the scaled model, so

    price = (dual value x slack per unit of the limit + indirect effect) x objective scale.

The indirect effect arises because users can add rows or an objective of their own. Suppose that an
added row contains a link's time, which is load / rate. More rate then loosens that row too, and not
only the link's capacity row. The effect is found in two steps:

1. The expression that users get for the link's time includes a *marker*, which is a variable fixed
   at zero. The marker thus enters every row in which they use that time, and its reduced cost is
   the change in the objective per extra unit of time in those rows.
2. This is multiplied by the derivative of the time by the limit, here -time / rate.

Rows come in named *families*, such as the capacity rows, within which each has a *key*, such as its
link. A family's `Limit` gives, by key, the `slack` per unit of the limit and the `markers`.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.solvers.added_constraints import UNLABELLED
from planner.solvers.engines.names import name_of
from planner.solvers.engines.outcome import Outcome, Status, is_closed
from planner.solvers.engines.pulp_arrays import terms_by_row
from planner.solvers.engines.snapshots import row_key
from planner.solvers.formulation import Formulation, Limit
from planner.solvers.formulation_start import is_integer

_ROW_UNIT = Limit("unit", lambda key: 1.0)
"""For rows without a declared limit: the price is per unit of the row's right-hand side."""
_CONIC_GAP = 1e-4
"""Relative gap up to which an SDP has prices; rounding may stop its solver short of the optimum."""
_CONIC_NOISE = 1e-8
"""The same as an absolute gap, for an optimum of zero."""
Price = tuple[str, object, float, str]
"""The name of a family of rows, the row's key in it, the shadow price, and the price's unit."""


def rows_of(formulation: Formulation) -> list[Any]:
    """Return the constraints of a PuLP or CVXPY model; CP-SAT's have no dual values."""
    if formulation.library == "cpsat":
        return []
    if formulation.library == "pulp":
        return list(formulation.model.constraints())
    return list(formulation.model.constraints)


def why_no_prices(formulation: Formulation, outcome: Outcome) -> str | None:
    """Return why a solver's outcome gives no shadow prices, or `None`."""
    if is_integer(formulation):
        return "an integer model has no shadow prices, as its optimum changes in steps"

    is_optimal = outcome.status is Status.OPTIMAL
    is_conic = formulation.library == "cvxpy"
    if is_conic and outcome.objective is not None and outcome.bound is not None:
        is_optimal = is_optimal or is_closed(
            outcome.objective, outcome.bound, _CONIC_GAP, _CONIC_NOISE
        )
    if not is_optimal:
        return f"shadow prices need a proved optimum, and `{outcome.backend}` reported none"
    return None


def prices(formulation: Formulation, outcome: Outcome, built: Sequence[Any]) -> Iterator[Price]:
    """Yield the shadow price of each row in `formulation.constraints`, and of each added row.

    `formulation.constraints` holds rows by family and then by key. `formulation.scale` converts the
    model's objective to `formulation.unit`.

    `built` lists the rows that the model had before the user added any. Those among them that have
    no name and key are auxiliary, and get no price.
    """
    library = formulation.library
    built_rows = {row_key(library, row) for row in built}
    name_and_key = {}
    for family, rows in formulation.constraints.items():
        for key, row in rows.items():
            name_and_key[row_key(library, row)] = (family, key)

    reduced_costs = _reduced_costs(formulation, outcome)
    for row, label, dual in _duals(formulation, outcome):
        identity = row_key(library, row)
        is_built = identity in built_rows
        if is_built and identity not in name_and_key:
            continue

        # An added row that is in no family is named by its label, and has the key 0.
        name, key = name_and_key.get(identity, (label or UNLABELLED, 0))
        limit = formulation.limits.get(name, _ROW_UNIT) if is_built else _ROW_UNIT
        unit = f"{formulation.unit} per {limit.unit}"

        indirect_effect = 0.0
        if key in limit.markers:
            marker, derivative = limit.markers[key]
            # The derivative is an expression, which is evaluated at the optimum.
            indirect_effect = reduced_costs[marker.id] * derivative.value()

        # A CVXPY constraint may be an array, with one dual value per entry.
        for index, value in np.ndenumerate(dual):
            price = (float(value) * limit.slack(key) + indirect_effect) * formulation.scale
            entry_key = (key, *index) if index else key
            yield name, entry_key, price + 0.0, unit  # Adding zero turns -0.0 into 0.0.


def _reduced_costs(formulation: Formulation, outcome: Outcome) -> dict[int, float]:
    """Return the reduced cost of each variable of a PuLP model, by `id`; zero for other libraries.

    For the costs c, the constraint matrix A and the dual values y, these are c - A^T y.
    """
    reduced_costs: dict[int, float] = defaultdict(float)
    if formulation.library != "pulp":
        return reduced_costs

    for variable, cost in formulation.model.objective.items():
        reduced_costs[variable.id] += cost

    assert outcome.duals is not None
    for terms, dual in zip(terms_by_row(formulation.model), outcome.duals, strict=True):
        for variable_id, coefficient in zip(*terms, strict=True):
            reduced_costs[variable_id] -= dual * coefficient
    return reduced_costs


def _duals(formulation: Formulation, outcome: Outcome) -> Iterator[tuple[Any, str | None, Any]]:
    """Yield each row, its label, and the change in the model's objective per unit of slack."""
    if formulation.library == "pulp":
        from pulp import LpConstraintGE

        # A dual value is per unit of right-hand side, and raising that tightens a >= row.
        assert outcome.duals is not None
        for row, dual in zip(rows_of(formulation), outcome.duals, strict=True):
            yield row, name_of(row), -dual if row.sense == LpConstraintGE else dual
        return

    import cvxpy as cp

    # CVXPY's dual value is the improvement of the objective, which is a decrease when minimising.
    sign = 1 if isinstance(formulation.model.objective, cp.Maximize) else -1
    for row in rows_of(formulation):
        is_scalar_cone = isinstance(row, cp.constraints.Inequality | cp.constraints.Equality)
        # A built-in solver gives no duals to auxiliary rows that it does not need.
        if is_scalar_cone and row.dual_value is not None:
            yield row, row.label, sign * np.reshape(row.dual_value, row.shape)
