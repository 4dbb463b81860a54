"""Plain reservations: an even allocation, shortest routes and arrival order."""

from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.solvers.contract import Answer, Run
from planner.solvers.entanglement_scheduling.search.reservations.greedy import plain_plan


def plain_reservations(instance: EntanglementScheduling, run: Run) -> Answer:
    """Reserve the shortest route of each demand in turn, where its memories are free."""
    return Answer(plan=plain_plan(instance.view, range(len(instance.view.demands))))
