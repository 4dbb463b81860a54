"""The method `search`: the best of the usual orders."""

from planner.models.rank_placement.certificate import CountingCertificate, counting_bound
from planner.models.rank_placement.instance import RankPlacement
from planner.models.rank_placement.plan import OrderPlan
from planner.solvers.contract import Answer, Run
from planner.solvers.rank_placement.groups import solve_on_groups


def solve(instance: RankPlacement, run: Run) -> Answer:
    """Return the best order found, with a bound."""
    if instance.grouping:
        return solve_on_groups(instance.grouping, run)
    return _on_cables(instance, run)


def _on_cables(instance: RankPlacement, run: Run) -> Answer:
    job = instance.allocation
    order = instance.cables.best_of([job.as_given(), job.by_name(), job.by_leaf()])
    proof = CountingCertificate(value=counting_bound(instance)[1])
    return Answer(plan=OrderPlan.of(job, order), certificate=proof)
