"""Memory allocation: the communication qubits that a plan gives each node under a budget.

With `topology.qubit_budget`, the input gives each node only a minimum of communication qubits, and
the rest of the budget is spare. A plan does not state how it divides the budget. Instead, each node
is allocated its peak use, or its minimum if that is more, and the sum must be within the budget.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Metric, Violation
from planner.models.entanglement_scheduling.compiled.network import (
    COMMUNICATION_POOLS,
    STORAGE_POOLS,
    apportion,
)
from planner.models.entanglement_scheduling.evaluation.pool_limits import occupations
from planner.models.entanglement_scheduling.evaluation.timetable import Timetable
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "qubit-budget-exceeded": (
        "The nodes' peak use of communication qubits adds up to more than the budget.",
        "7 of 6 qubits",
    ),
}
MAX_PHASES = 64
"""Most starts within a period that `budget_to_admit` tries."""


def peak_occupation(view: View, timetable: Timetable, pools: int) -> IntArray:
    """Return the most qubits of each pool that a timetable holds at once, (pools,)."""
    peak = np.zeros(pools, dtype=np.int64)
    # Each batch is an array of pools, and `in_use` has their qubits by [pool of the batch, slot].
    for batch, in_use in occupations(view, timetable):
        peak[batch] = in_use.max(axis=1)
    return peak


def with_allocation(view: View, timetable: Timetable) -> View:
    """Return the view with the timetable's allocation; it is unchanged without spare qubits."""
    if not view.network.spare_qubits:
        return view
    peak = peak_occupation(view, timetable, len(view.pools))
    communication_peak = peak[COMMUNICATION_POOLS]
    return view.with_qubits(np.maximum(communication_peak, view.network.minimum))


def allocation_metrics(view: View, needed: IntArray) -> dict[str, Metric]:
    """Return the allocation for a peak use of `needed` qubits, (n,); nothing without a budget.

    `full_allocation` also hands out the unused part of the budget, favouring the busier nodes.
    """
    budget = view.instance.topology.qubit_budget
    if budget is None:
        return {}

    allocation = np.maximum(needed, view.network.minimum)
    # The unused qubits are apportioned by peak use, or by the allocation if no node uses any.
    weights = needed if needed.any() else allocation
    return {
        "routers": list(view.network.names),
        "allocation": allocation.tolist(),
        "qubits_needed": int(allocation.sum()),
        "full_allocation": apportion(allocation, budget, weights.astype(float)).tolist(),
    }


def budget_violations(allocated: View) -> Iterator[Violation]:
    """Yield a violation if a view from `with_allocation` exceeds `topology.qubit_budget`."""
    budget = allocated.instance.topology.qubit_budget
    total = allocated.network.communication_qubits.sum()
    if budget is not None and total > budget:
        yield Violation(
            code="qubit-budget-exceeded",
            constraint="topology.qubit_budget",
            where=f"the nodes need {total} communication qubits",
            amount=float(total - budget),
            unit="qubits",
        )


def budget_to_admit(view: View, held: IntArray, demand: int) -> int | None:
    """Return a budget with which one more demand fits, strictly periodic, beside a schedule.

    `held` (P, H) is the qubits that the schedule has in use. The result is the smallest over the
    demand's protocols and the starts that are tried. It is `None` if the demand has no protocol, or
    if the storage qubits, which no budget adds to, are always too few.
    """
    allocation = np.maximum(held[COMMUNICATION_POOLS].max(axis=1), view.network.minimum)
    budgets = [
        int(np.maximum(peak[COMMUNICATION_POOLS], allocation).sum())
        for peak in _peaks_with(view, held, demand)
        if (peak[STORAGE_POOLS] <= view.network.storage_qubits).all()
    ]
    return min(budgets, default=None)


def qubits_to_admit(view: View, held: IntArray, demand: int) -> IntArray:
    """Return the fewest further qubits (P,) found with which a demand fits beside a schedule.

    The starts are those of `budget_to_admit`. The result is zero if the demand has no protocol.
    """
    peaks = _peaks_with(view, held, demand)
    shortfalls = (np.maximum(peak - view.pool_qubits, 0) for peak in peaks)
    return min(shortfalls, key=np.sum, default=np.zeros_like(view.pool_qubits))


def _peaks_with(view: View, held: IntArray, demand: int) -> Iterator[IntArray]:
    """Yield the peak use (P,) while a demand runs, for each protocol and start that is tried."""
    period = view.demands[demand].period
    pools = np.arange(len(view.pools))

    # The demand runs at the same offset in every period, so the busiest period counts: (P, period).
    busiest = held.reshape(len(pools), -1, period).max(axis=1)

    for shape in view.shapes[demand]:
        protocol_use = shape.profile(pools, shape.length)  # (P, length)
        latest_start = period - shape.length
        step = 1 + max(latest_start, 0) // MAX_PHASES
        for start in range(0, latest_start + 1, step):
            yield (busiest[:, start : start + shape.length] + protocol_use).max(axis=1)
