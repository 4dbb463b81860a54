"""Even allocation: the same memories at every router, for random requests."""

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.search.requests import even_answer


def even(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the allocation from which the exchange search also starts."""
    return even_answer(instance.view.network)
