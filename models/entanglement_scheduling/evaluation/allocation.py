"""Memory allocation: the communication qubits that a plan gives each node under a budget."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Metric, Violation
from planner.models.entanglement_scheduling.compiled.network import apportion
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
"""Most starts within a period that are tried for a rejected demand."""


def peak_occupation(view: View, rows: Timetable, pools: int) -> IntArray:
    """Return the most qubits of each pool that a timetable holds at once, (pools,)."""
    peak = np.zeros(pools, dtype=np.int64)
    for used, count in occupations(view, rows):
        peak[used] = count.max(axis=1)
    return peak


def with_allocation(view: View, rows: Timetable) -> View:
    """Return the view in which each node has its peak use, or its minimum if that is more."""
    if not view.network.spare:
        return view
    peak = peak_occupation(view, rows, len(view.pools))
    return view.with_qubits(np.maximum(peak[::2], view.network.minimum))


def allocation_metrics(view: View, needed: IntArray) -> dict[str, Metric]:
    """Return the allocation of a plan that holds `needed` qubits, (n,); none without a budget."""
    if (budget := view.instance.topology.qubit_budget) is None:
        return {}
    allocation = np.maximum(needed, view.network.minimum)
    use = needed if needed.any() else allocation
    return {
        "routers": list(view.network.names),
        "allocation": allocation.tolist(),
        "qubits_needed": int(allocation.sum()),
        "full_allocation": apportion(allocation, budget, use.astype(float)).tolist(),
    }


def budget_violations(allocated: View) -> Iterator[Violation]:
    """Yield a violation if a view from `with_allocation` exceeds `topology.qubit_budget`."""
    budget = allocated.instance.topology.qubit_budget
    total = allocated.network.communication.sum()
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

    `held` is the qubits in use, (P, H). `None` if it has no protocol or too few storage qubits.
    """
    period, pools = view.demands[demand].period, np.arange(len(view.pools))
    busiest = held.reshape(len(pools), -1, period).max(axis=1)
    allocation = np.maximum(held[::2].max(axis=1), view.network.minimum)
    budgets = []
    for shape in view.shapes[demand]:
        profile, last = shape.profile(pools, shape.length), period - shape.length
        for start in range(0, last + 1, 1 + last // MAX_PHASES):
            peak = (busiest[:, start : start + shape.length] + profile).max(axis=1)
            if (peak[1::2] <= view.network.storage).all():
                budgets.append(int(np.maximum(peak[::2], allocation).sum()))
    return min(budgets, default=None)
