"""Memory allocation: the communication qubits that a schedule gives each node under a budget."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.evaluation import Violation
from planner.models.entanglement_scheduling.evaluation.pool_limits import occupations
from planner.models.entanglement_scheduling.evaluation.timetable import Rows
from planner.models.entanglement_scheduling.view import View

VIOLATIONS = {
    "qubit-budget-exceeded": (
        "The nodes' peak use of communication qubits adds up to more than the budget.",
        "7 of 6 qubits",
    ),
}


def allocated(view: View, rows: Rows) -> View:
    """Return the view in which each node has its peak use, or its minimum if that is more."""
    if not view.network.spare:
        return view
    peak = np.zeros_like(view.capacity)
    for pools, count in occupations(view, rows):
        peak[pools] = count.max(axis=1)
    return view.with_qubits(np.maximum(peak[::2], view.network.minimum))


def budget_violations(view: View, rows: Rows) -> Iterator[Violation]:
    """Yield an allocation above `topology.qubit_budget`; the amount is the excess."""
    budget = view.instance.topology.qubit_budget
    if budget is not None and (total := allocated(view, rows).network.communication.sum()) > budget:
        yield Violation(
            code="qubit-budget-exceeded",
            constraint="topology.qubit_budget",
            where=f"the nodes need {total} communication qubits",
            amount=float(total - budget),
            unit="qubits",
        )
