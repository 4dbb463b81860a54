"""The optimum over all priority orders of the jobs."""

from itertools import permutations

from planner.models.job_scheduling.evaluate import BY_RANK
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan
from planner.models.job_scheduling.replay import Replay

SCOPES = (BY_RANK,)
"""The plans over which `optimum` is the best: those with a fixed priority for every job."""
_MAX_ENUMERATED_JOBS = 6


def optimum(instance: JobScheduling) -> float | None:
    """Return the best objective of all orders; `None` above six jobs or if none meets the limit."""
    view = instance.view
    if len(view.names) > _MAX_ENUMERATED_JOBS:
        return None

    minimises_executors = instance.objective == "executors"
    fewest = 1 if minimises_executors else instance.executors
    for executors in range(fewest, instance.executors + 1):
        plans = (
            DispatchPlan(executors=executors, rule="order", order=order)
            for order in permutations(view.names)
        )
        best_total = min(Replay(instance, plan).total for plan in plans)
        if best_total <= view.allowed:
            return executors if minimises_executors else view.mean(best_total)
    return None
