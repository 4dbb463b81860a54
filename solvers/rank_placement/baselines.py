"""The orders that launchers and schedulers use."""

from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Answer, Run


def by_leaf(instance: RankPlacement, run: Run) -> Answer:
    """Return the order of topology-aware schedulers."""
    order = instance.grouping.best_fit() if instance.grouping else instance.allocation.by_leaf()
    return Answer(plan=OrderPlan.of(instance.allocation, order))


def by_name(instance: RankPlacement, run: Run) -> Answer:
    """Return the order of a sorted node list."""
    return Answer(plan=OrderPlan.of(instance.allocation, instance.allocation.by_name()))


def as_given(instance: RankPlacement, run: Run) -> Answer:
    """Return the user's order."""
    return Answer(plan=OrderPlan.of(instance.allocation, instance.allocation.as_given()))
