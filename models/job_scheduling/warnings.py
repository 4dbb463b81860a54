"""Where an unmodified Spark would not reach a plan's mean completion time."""

from collections.abc import Iterator
from itertools import pairwise

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.job_scheduling.instance import JobScheduling, View
from planner.models.job_scheduling.plan import SPARK_RULES, DispatchPlan, Replay

WARNINGS = {
    "scheduler-assumed": (
        "The plan needs a rule or an order of stages that Spark does not have.",
        "7 min with `order`, 8.33 min in Spark",
        "Set `scheduler` to `spark` or `custom`.",
    ),
}

MOST_COMPARED_TASKS = 20_000
"""Above this, replaying Spark's rules as well would noticeably slow down every evaluation."""


def warnings(instance: JobScheduling, plan: DispatchPlan, total: int) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan whose completion times add up to `total` ticks."""
    has_rule = plan.rule in SPARK_RULES
    if instance.scheduler is not None or (has_rule and not _reorders_stages(instance.view)):
        return
    cause = f"Spark has no rule `{plan.rule}`"
    if has_rule:
        cause = "Spark runs a job's stages by ID (as listed), not critical path first"
    if instance.tasks <= MOST_COMPARED_TASKS:
        rules = (plan.rule,) if has_rule else SPARK_RULES
        plans = [DispatchPlan(executors=plan.executors, rule=rule) for rule in rules]
        spark_total, rule = min((Replay(instance, p, in_spark=True).total, p.rule) for p in plans)
        if spark_total <= total:
            return
        in_spark = readable(instance.view.mean(spark_total), DURATION)
        planned = readable(instance.view.mean(total), DURATION)
        cause += f": with `{rule}` its mean completion time is {in_spark} instead of {planned}"
    yield PlanWarning(
        code="scheduler-assumed",
        field="scheduler",
        message=(
            f"{cause}. Set `scheduler: spark`, or `custom` if your scheduler can follow the plan."
        ),
    )


def _reorders_stages(view: View) -> bool:
    return any(
        first.job == second.job and first.position > second.position
        for first, second in pairwise(view.stages)
    )
