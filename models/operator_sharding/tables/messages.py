"""A bound from minima over single terms, for graphs too wide to eliminate.

Each reader pays a message for the placement that it wants, and the term gets it back. No plan's
cost changes, so the sum of the separate minima is a bound whatever the messages are: the dual of
the local polytope (Werner 2007, A linear programming approach to max-sum problem).
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import upper
from planner.models.operator_sharding.tables.costs import Costs

MOST_READERS = 9
"""Up to so many readers, every way in which they can share moves is tried."""


def message_count(costs: Costs) -> int:
    """Return how many messages there are: one per term, reader and column."""
    return sum(len(term.readers) * term.table.shape[1] for term in costs.terms)


def message_bound(costs: Costs, messages: FloatArray, price: float, capacity: float) -> float:
    """Return seconds that no plan within `capacity` bytes is below, rounded down."""
    beliefs = [each.seconds + price * each.resident for each in costs.variables]
    start, size = 0, 0.0
    for term in costs.terms:
        shape = (len(term.readers), term.table.shape[1])
        own = messages[start : start + math.prod(shape)].reshape(shape)
        start, size = start + own.size, size + float(np.abs(own).max(axis=1).sum())
        refunds = np.full(shape, np.inf)
        for reader, (variable, place) in enumerate(term.readers):
            beliefs[variable] += own[reader, place]
            refunds[reader, place] = -own[reader, place]
        least = _least(term.table * price if term.is_memory else term.table, refunds)
        beliefs[term.source.variable] += least[term.source.place]
    total = math.fsum(belief.min() for belief in beliefs)
    if math.isinf(total):
        return 0.0
    rent = price * (capacity - float(costs.levels[0])) if price else 0.0
    size = 4 * size + abs(total) + abs(rent)
    operations = 32 + 4 * sum(len(term.readers) for term in costs.terms)
    return max(0.0, total - rent - (upper(size, operations) - size))


def _least(table: FloatArray, refunds: FloatArray) -> FloatArray:
    """Return the least cost of a term in each row, over all partitions of its readers."""
    count = len(refunds)
    if count > MOST_READERS:
        return np.asarray(sum((table / count + each).min(axis=1) for each in refunds))
    least: list[FloatArray] = [np.zeros(len(table))]
    for group in range(1, 2**count):
        members = [reader for reader in range(count) if group >> reader & 1]
        best, part = (table + refunds[members].sum(axis=0)).min(axis=1), group
        while (part := (part - 1) & group) > group ^ part:
            best = np.minimum(best, least[part] + least[group ^ part])
        least.append(best)
    return least[-1]
