"""The method `search`: on cables, or on groups."""

from planner.models.rank_placement.instance import RankPlacement
from planner.solvers.contract import Answer, Run
from planner.solvers.rank_placement.cables import solve_on_cables
from planner.solvers.rank_placement.groups import solve_on_groups


def solve(instance: RankPlacement, run: Run) -> Answer:
    """Return the best order found, with a bound."""
    if instance.grouping:
        return solve_on_groups(instance.grouping, run)
    return solve_on_cables(instance, run)
