"""The warning that an unmodified Spark would not reach a plan's mean completion time.

Spark has only the rules `fifo` and `fair`, and runs the ready stages of a job in their listed
order. Unless the instance says `scheduler: spark`, a plan may use any rule, and runs the stage with
the longest remaining path first.
"""

from collections.abc import Iterator
from itertools import pairwise

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.job_scheduling.instance import JobScheduling, View
from planner.models.job_scheduling.plan import SPARK_RULES, DispatchPlan
from planner.models.job_scheduling.replay import Replay

WARNINGS = {
    "scheduler-assumed": (
        "The plan needs a rule or an order of stages that Spark does not have.",
        "7 min with `order`, 8.33 min in Spark",
        "Set `scheduler` to `spark` or `custom`.",
    ),
}

MAX_COMPARED_TASKS = 20_000
"""Above this, replaying Spark's rules as well would noticeably slow down every evaluation."""


def warnings(instance: JobScheduling, plan: DispatchPlan, total: int) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan whose completion times add up to `total` ticks."""
    # A user who names the scheduler has already made the choice.
    if instance.scheduler is not None:
        return

    is_spark_rule = plan.rule in SPARK_RULES
    if not is_spark_rule:
        cause = f"Spark has no rule `{plan.rule}`"
    elif _reorders_stages(instance.view):
        cause = "Spark runs a job's stages by ID (as listed), not critical path first"
    else:
        return

    # If it is affordable, simulate Spark too, and warn only if Spark is slower.
    if instance.tasks <= MAX_COMPARED_TASKS:
        rules = (plan.rule,) if is_spark_rule else SPARK_RULES
        outcomes = []
        for rule in rules:
            spark_plan = DispatchPlan(executors=plan.executors, rule=rule)
            outcomes.append((Replay(instance, spark_plan, in_spark=True).total, rule))
        spark_total, best_rule = min(outcomes)
        if spark_total <= total:
            return
        in_spark = readable(instance.view.mean(spark_total), DURATION)
        planned = readable(instance.view.mean(total), DURATION)
        cause += f": with `{best_rule}` its mean completion time is {in_spark} instead of {planned}"

    yield PlanWarning(
        code="scheduler-assumed",
        field="scheduler",
        message=(
            f"{cause}. Set `scheduler: spark`, or `custom` if your scheduler can follow the plan."
        ),
    )


def _reorders_stages(view: View) -> bool:
    """Return whether the view, which sorts stages by longest path, changes their listed order."""
    return any(
        first.job == second.job and first.position > second.position
        for first, second in pairwise(view.stages)
    )
