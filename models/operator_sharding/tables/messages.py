"""A lower bound on the step time by dual decomposition, for graphs too wide to eliminate.

The step time is a sum of costs of single variables and of *terms*. A term is the cost of resharding
a tensor from its source to its readers: a table with a row for each placement of the source, and a
column for each placement that a reader may need. Readers in the same column pay only once.

A *message* is a cost that is added to a reader's variable for one column, and subtracted from the
term. This changes no plan's total, so minimising each part separately gives a lower bound for any
messages. It is the dual of the local polytope (Werner 2007, A linear programming approach to
max-sum problem). The memory limit is relaxed with a Lagrange multiplier.
"""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import upper
from planner.models.operator_sharding.tables.costs import Costs

MAX_EXACT_READERS = 9
"""A term with n readers takes about 3^n steps to minimise exactly, so n is limited."""


def message_count(costs: Costs) -> int:
    """Return the number of messages: one per term, reader and column."""
    return sum(len(term.readers) * term.table.shape[1] for term in costs.terms)


def message_bound(costs: Costs, messages: FloatArray, price: float, capacity: float) -> float:
    """Return a lower bound on the seconds of every plan that fits in `capacity` bytes.

    `messages` are in seconds, and `price` is the multiplier of memory in seconds per byte.
    """
    # The cost of each value of each variable, to which all other costs are moved.
    value_costs = [variable.seconds + price * variable.resident for variable in costs.variables]

    start = 0
    message_magnitude = 0.0
    for term in costs.terms:
        shape = (len(term.readers), term.table.shape[1])
        term_messages = messages[start : start + math.prod(shape)].reshape(shape)
        start += term_messages.size
        message_magnitude += float(np.abs(term_messages).max(axis=1).sum())

        # A column that none of a reader's values selects keeps an infinite cost.
        reader_costs = np.full(shape, np.inf)
        for reader, (variable, columns) in enumerate(term.readers):
            value_costs[variable] += term_messages[reader, columns]
            reader_costs[reader, columns] = -term_messages[reader, columns]

        table = term.table * price if term.is_memory else term.table
        row_minima = _minimise_over_readers(table, reader_costs)
        value_costs[term.source.variable] += row_minima[term.source.positions]

    total = math.fsum(by_value.min() for by_value in value_costs)
    if math.isinf(total):
        return 0.0

    # Resident bytes cannot exceed the capacity minus the smallest possible peak working set.
    memory_credit = price * (capacity - float(costs.working_sizes[0])) if price else 0.0

    # Messages cancel, so the rounding error scales with their magnitude and not with the total.
    magnitude = 4 * message_magnitude + abs(total) + abs(memory_credit)
    operations = 32 + 4 * sum(len(term.readers) for term in costs.terms)
    rounding_error = upper(magnitude, operations) - magnitude
    return max(0.0, total - memory_credit - rounding_error)


def _minimise_over_readers(table: FloatArray, reader_costs: FloatArray) -> FloatArray:
    """Return, for each row of `table`, a lower bound on the cost over the readers' columns.

    Reader r pays `reader_costs[r, column]`, and each column in use adds `table[row, column]` once.
    """
    count = len(reader_costs)
    if count > MAX_EXACT_READERS:
        # No reader can pay less than if all readers shared its column.
        return np.asarray(sum((table / count + costs).min(axis=1) for costs in reader_costs))

    # Dynamic programming over subsets of readers, as bit masks. A subset either shares one column,
    # or splits into two smaller subsets.
    minima: list[FloatArray] = [np.zeros(len(table))]
    for subset in range(1, 2**count):
        members = [reader for reader in range(count) if subset >> reader & 1]
        best = (table + reader_costs[members].sum(axis=0)).min(axis=1)
        for part, complement in _splits(subset):
            best = np.minimum(best, minima[part] + minima[complement])
        minima.append(best)
    return minima[-1]


def _splits(subset: int) -> Iterator[tuple[int, int]]:
    """Yield each division of a bit mask in two: 111 gives (110, 001), (101, 010) and (100, 011)."""
    part = (subset - 1) & subset
    while part > subset ^ part:
        yield part, subset ^ part
        part = (part - 1) & subset
