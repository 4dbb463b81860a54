"""Multiple-choice knapsack bound on the qubit-slots of one pool, by dynamic programming.

Within the hyperperiod, after which the schedule repeats, it offers its number of qubits times that
many time slots. The items of the knapsack are the alternatives of the demands. An item's weight is
the qubit-slots that all its repetitions take of the pool, and its value is its objective
coefficient. Start times and all other pools are ignored, so the optimum is an upper bound.
"""

from fractions import Fraction

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import upper
from planner.models.entanglement_scheduling.proofs.utilisation import (
    alternatives_of,
    round_down,
    value_grid,
)
from planner.models.entanglement_scheduling.view import View

MAX_TABLE_CELLS = 300_000_000
"""Largest product of capacity and items, which bounds the time of the dynamic program."""


def knapsack_bound(view: View, pool: int) -> float | None:
    """Return an upper bound on the objective from the capacity of one pool alone.

    Each demand takes one of its alternatives or, unless it is mandatory, none. The result is `None`
    if the mandatory demands do not fit, or the knapsack is too large.
    """
    items = alternatives_of(view)

    # An item consists of segments. Segment s belongs to the item `owner[s]`, and holds one qubit of
    # the pool `pools[s]` for the fraction `share[s]` of the time.
    in_pool = items.pools == pool
    mean_use = np.bincount(items.owner[in_pool], items.share[in_pool], minlength=len(items.demand))

    # Periods divide the hyperperiod, so the qubit-slots are integers up to rounding error.
    qubit_slots = np.rint(mean_use * view.hyperperiod).astype(np.int64)

    # Dividing by the gcd of the weights shrinks the table.
    weight_gcd = int(np.gcd.reduce(qubit_slots)) or 1
    weight = qubit_slots // weight_gcd
    capacity = int(view.pool_qubits[pool]) * view.hyperperiod // weight_gcd
    if (capacity + 1) * len(weight) > MAX_TABLE_CELLS:
        return None

    # If possible, count the values in units of their gcd, so that the sums are exact: the values
    # 0.5 and 0.75 have the gcd 0.25 (`value_grid`), and become 2 and 3.
    integer_value = _integer_values(items.value)
    value = items.value if integer_value is None else integer_value
    best = _solve_knapsack(view, items.demand, weight, value, capacity)
    if best is None:
        return None

    # `upper(x, n)` raises x by the rounding error of n operations. Every objective value is a
    # multiple of the values' gcd, so `round_down` may then lower the bound to such a multiple.
    if integer_value is None:
        return round_down(upper(best, len(weight) + 2), items.value)

    # Otherwise `best` is an exact count of that gcd, and only its conversion to a value rounds.
    value_gcd = value_grid(items.value)
    if value_gcd is None:  # All values are zero.
        return 0.0
    return round_down(upper(float(int(best) * value_gcd), 2), items.value)


def _integer_values(value: FloatArray) -> FloatArray | None:
    """Return the values as multiples of their gcd; `None` if floats cannot sum these exactly."""
    value_gcd = value_grid(value)
    if value_gcd is None:  # All values are zero.
        return np.zeros(len(value))
    if (
        Fraction(float(np.abs(value).sum())) / value_gcd >= 2**52
    ):  # Floats hold integers up to 2^53.
        return None
    multiples: FloatArray = np.rint(value / float(value_gcd))
    return multiples


def _solve_knapsack(
    view: View, demand: IntArray, weight: IntArray, value: FloatArray, capacity: int
) -> float | None:
    """Return the largest value within `capacity`, or `None` if mandatory demands do not fit.

    `demand`, `weight` and `value` have one entry per item.
    """
    # best[c] is the largest value of the demands so far with a total weight of at most c.
    best = np.zeros(capacity + 1)
    for index, spec in enumerate(view.demands):
        # Start from rejecting this demand, if that is allowed, and then try each of its items.
        extended = np.full(capacity + 1, -np.inf) if spec.mandatory else best.copy()
        for item in np.flatnonzero(demand == index).tolist():
            size = int(weight[item])
            if size <= capacity:
                with_item = best[: capacity + 1 - size] + value[item]
                without_item = extended[size:]
                np.maximum(without_item, with_item, out=without_item)
        best = extended
    return float(best[-1]) if np.isfinite(best[-1]) else None
