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

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.solvers.engines.outcome import Outcome, Status, is_closed
from planner.solvers.formulation import Formulation, Limit, is_integer
from planner.solvers.libraries.interface import UNLABELLED

_ROW_UNIT = Limit("unit", lambda key: 1.0)
"""For rows without a declared limit: the price is per unit of the row's right-hand side."""
_CONIC_GAP = 1e-4
"""Relative gap up to which an SDP has prices; rounding may stop its solver short of the optimum."""
_CONIC_NOISE = 1e-8
"""The same as an absolute gap, for an optimum of zero."""
Price = tuple[str, object, float, str]
"""The name of a family of rows, the row's key in it, the shadow price, and the price's unit."""


def why_no_prices(formulation: Formulation, outcome: Outcome) -> str | None:
    """Return why a solver's outcome gives no shadow prices, or `None`."""
    if is_integer(formulation):
        return "an integer model has no shadow prices, as its optimum changes in steps"

    is_optimal = outcome.status is Status.OPTIMAL
    is_conic = formulation._library.has_interior_solutions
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
    library = formulation._library
    built_rows = {library.row_key(row) for row in built}
    name_and_key = {}
    for family, rows in formulation.constraints.items():
        for key, row in rows.items():
            name_and_key[library.row_key(row)] = (family, key)

    reduced_costs = library.reduced_costs(formulation.model, outcome)
    for row, dual in library.duals(formulation.model, outcome):
        identity = library.row_key(row)
        is_built = identity in built_rows
        if is_built and identity not in name_and_key:
            continue

        # An added row that is in no family is named by its label, and has the key 0.
        name, key = name_and_key.get(identity, (library.label(row) or UNLABELLED, 0))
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
