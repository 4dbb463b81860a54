"""The method `chain`: one search for a `model`, another for measured layers."""

from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training import search as by_chains
from planner.solvers.heterogeneous_training.layouts import search as by_layouts


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found and its bound."""
    search = by_layouts if instance.view.has_layouts else by_chains
    answer: Answer = search.solve(instance, run)
    return answer
