"""The master problem of column generation (Dantzig and Wolfe 1960) for the memory limit.

A plan (`Point`) gives each variable, such as an operator, a value, which is its sharding. It has a
step time in `seconds`, and `resident` bytes for parameters, optimizer states and saved tensors.

A *mix* is a convex combination of known plans. The master problem finds the fastest mix that meets
the constraints on average. These are a limit on the resident bytes, and *quotas* from branching.
A quota (`CountSplit`) lets at `most` so many of its `variables` take one of its `values`.

The dual variables of the mix are the multipliers for the next Lagrangian relaxation. Whatever the
multipliers, that relaxation's bound cannot exceed the time of the mix.
"""

import itertools
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.operator_sharding.certificate import CountSplit
from planner.models.operator_sharding.tables.costs import Point
from planner.solvers.contract import Run

_MIN_SHARE = 1e-9
"""Smaller shares are numerical noise of the LP solver."""


class WeightedPlan(NamedTuple):
    """A plan with its share of a mix."""

    share: float
    point: Point


class Mix(NamedTuple):
    """A solution of the master problem."""

    seconds: float
    price: float
    """The dual variable of memory, in seconds per byte."""
    tolls: tuple[float, ...]
    """The dual variable of each quota, in seconds per counted variable."""
    plans: list[WeightedPlan]
    """In ascending order of resident bytes."""


def excess(point: Point, quota: CountSplit) -> int:
    """Return by how many variables a plan exceeds a quota; negative if it stays below."""
    counted_values = set(quota.values)
    count = sum(point.values[variable] in counted_values for variable in quota.variables)
    return count - quota.most


def mix_within_memory(points: list[Point], resident_limit: float) -> Mix:
    """Solve the master problem without quotas. At least one plan must be within the limit.

    With a single constraint, the optimum is a plan that fits, or its mix with one larger and faster
    plan that reaches the limit exactly. All such pairs are tried.
    """
    fitting = [point for point in points if point.resident <= resident_limit]
    fastest = min(fitting, key=lambda point: point.seconds)
    best = Mix(fastest.seconds, price=0.0, tolls=(), plans=[WeightedPlan(1.0, fastest)])

    for small, large in itertools.product(fitting, points):
        if large.resident <= resident_limit or large.seconds >= small.seconds:
            continue

        # On the line from `small` to `large`, each further byte saves `price` seconds. The mix is
        # the point of that line at the limit.
        price = (small.seconds - large.seconds) / (large.resident - small.resident)
        seconds = small.seconds + price * (small.resident - resident_limit)

        # If `small` fills the memory exactly, all its mixes take the same time. Keep the highest
        # price: at a lower one, some larger plan would win on seconds + price * resident.
        if seconds < best.seconds or (seconds == best.seconds and price > best.price):
            share = (resident_limit - small.resident) / (large.resident - small.resident)
            plans = [WeightedPlan(1 - share, small), WeightedPlan(share, large)]
            best = Mix(seconds, price, tolls=(), plans=plans)
    return best


def mix_within_quotas(
    points: list[Point], resident_limit: float, quotas: Sequence[CountSplit], cutoff: float
) -> Mix | None:
    """Solve the master problem as an LP; `None` if HiGHS fails.

    An artificial plan takes `cutoff` seconds and meets all constraints, so that the LP is always
    feasible. It is left out of the mix, which therefore has no plans if nothing is faster.
    """
    from scipy.sparse import csr_array

    from planner.solvers.engines.highs import solve_lp

    # Times are divided by the cutoff and bytes by the limit, to keep the coefficients near 1.
    byte_unit = max(resident_limit, 1.0)
    objective = [point.seconds / cutoff for point in points]
    limit_rows = [[(point.resident - resident_limit) / byte_unit for point in points]]
    for quota in quotas:
        limit_rows.append([excess(point, quota) for point in points])

    # The limit rows must be at most 0, and the last row makes the shares add up to 1.
    # The last column is the artificial plan.
    column_count = len(points) + 1
    matrix = [[*row, 0.0] for row in limit_rows]
    matrix.append([1.0] * column_count)
    row_lower = np.append(np.full(len(limit_rows), -np.inf), 1.0)
    row_upper = np.append(np.zeros(len(limit_rows)), 1.0)
    outcome = solve_lp(
        np.array([*objective, 1.0]),
        csr_array(np.array(matrix)),
        row_lower,
        row_upper,
        np.zeros(column_count),  # The shares range from 0 to infinity.
        np.full(column_count, np.inf),
        run=Run(),
    )
    if outcome.objective is None or outcome.values is None or outcome.duals is None:
        return None

    # The dual of an upper limit is at most 0, so negate it. The last row's dual is not needed.
    scaled_price, *tolls = (np.maximum(-outcome.duals[:-1], 0.0) * cutoff).tolist()
    shares = zip(outcome.values.tolist(), points, strict=False)  # Drops the artificial plan.
    plans = [WeightedPlan(share, point) for share, point in shares if share > _MIN_SHARE]
    plans.sort(key=lambda plan: plan.point.resident)
    return Mix(outcome.objective * cutoff, scaled_price / byte_unit, tuple(tolls), plans)
