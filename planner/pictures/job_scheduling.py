"""Plots of jobs on executors: the schedule, and the effect of other rules and cluster sizes.

A plan is a dispatch rule with a number of executors. Alternatives are simulated by changing these
fields of the plan, and compared by their mean job completion time.
"""

from typing import cast

from planner.models.base.readable import counted
from planner.models.job_scheduling.certificate import certify
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import RULES, DispatchPlan
from planner.models.job_scheduling.replay import Replay
from planner.models.job_scheduling.table import timeline
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MEAN_LABEL = "mean job completion time"
EXECUTOR_FACTORS = (0.5, 0.75, 1, 1.5, 2)
"""The numbers of executors that are compared, as multiples of the plan's."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `schedule`, `rules` and `executors`."""
    instance = cast("JobScheduling", instance_of(result))
    plan = cast("DispatchPlan", result.plan)
    return _schedule(instance, plan), _rules(instance, plan), _executors(instance, plan)


def _mean_completion(instance: JobScheduling, plan: DispatchPlan, **changes: object) -> float:
    """Simulate the plan with `changes` to its fields, and return the mean completion time."""
    return instance.view.mean(Replay(instance, plan.model_copy(update=changes)).total)


@guarded
def _schedule(instance: JobScheduling, plan: DispatchPlan) -> Picture:
    bars = timeline(instance, plan)  # One bar per task, grouped by job.
    figure, (axes,) = canvas(rows=min(len(bars.lanes), 20))
    gantt(axes, bars, window=(bars.start.min(), bars.end.max()))
    axes.set_ylabel("executor")

    caption = f"{counted(len(bars), 'task')}, coloured by job; gaps are idle cores."
    table = [
        {
            "job": name,
            "start": text(bars.start[bars.group == job].min(), "s"),
            "end": text(bars.end[bars.group == job].max(), "s"),
        }
        for job, name in enumerate(bars.groups[:MOST_ROWS])
    ]
    return Picture("schedule", "Task schedule", caption, figure, table)


@guarded
def _rules(instance: JobScheduling, plan: DispatchPlan) -> Picture:
    means = {plan.rule: _mean_completion(instance, plan)}
    for rule in RULES:
        if rule != plan.rule:
            means[rule] = _mean_completion(instance, plan, rule=rule, order=())
    bound = certify(instance, plan.executors).joint

    figure, (axes,) = canvas(rows=len(means))
    charts.bars(axes, list(means), list(means.values()), (MEAN_LABEL, "s"))
    charts.limit(axes, bound, f"lower bound {text(bound, 's')}", "x")

    caption = (
        f"On {counted(plan.executors, 'executor')} a job takes {text(means[plan.rule], 's')} on "
        f"average with this plan, and {text(means['fifo'], 's')} with FIFO."
    )
    table = [{"policy": rule, MEAN_LABEL: text(mean, "s")} for rule, mean in means.items()]
    return Picture("rules", "Job completion time by scheduling policy", caption, figure, table)


@guarded
def _executors(instance: JobScheduling, plan: DispatchPlan) -> Picture:
    counts = sorted({max(1, round(plan.executors * factor)) for factor in EXECUTOR_FACTORS})
    planned_mean = _mean_completion(instance, plan)
    # A sequence names its cores, so it cannot run on another number of them.
    rule = "shortest_remaining" if plan.sequence else plan.rule
    means = [_mean_completion(instance, plan, executors=count, rule=rule) for count in counts]
    bounds = [certify(instance, count).joint for count in counts]

    figure, (axes,) = canvas()
    series = {rule: (counts, means), "lower bound": (counts, bounds)}
    charts.lines(axes, series, ("executors", "1"), (MEAN_LABEL, "s"))
    charts.from_zero(axes)
    charts.ring(axes, (plan.executors, planned_mean), "this plan")
    if instance.limits.mean_completion is not None:
        charts.limit(axes, instance.limits.mean_completion, "limit")

    caption = (
        f"Doubling the executors takes the mean from {text(planned_mean, 's')} to "
        f"{text(means[-1], 's')}."
    )
    table = [
        {"executors": text(count), MEAN_LABEL: text(mean, "s"), "lower bound": text(bound, "s")}
        for count, mean, bound in zip(counts, means, bounds, strict=True)
    ]
    title = "Job completion time by number of executors"
    return Picture("executors", title, caption, figure, table)
