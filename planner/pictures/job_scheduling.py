"""Pictures of jobs on executors: who runs where, and what other rules and sizes would give."""

from typing import cast

from planner.models.base.readable import counted
from planner.models.job_scheduling.certificate import certify
from planner.models.job_scheduling.instance import JobScheduling
from planner.models.job_scheduling.plan import RULES, DispatchPlan, Replay
from planner.models.job_scheduling.table import timeline
from planner.pictures import charts
from planner.pictures.gantt import gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import canvas, text
from planner.results.instance import instance_of
from planner.results.result import Result

MEAN = ("mean job completion time", "s")


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `schedule`, `rules` and `executors`."""
    instance, plan = cast("JobScheduling", instance_of(result)), cast("DispatchPlan", result.plan)
    return _schedule(instance, plan), _rules(instance, plan), _executors(instance, plan)


def _mean(instance: JobScheduling, plan: DispatchPlan, **changes: object) -> float:
    return instance.view.mean(Replay(instance, plan.model_copy(update=changes)).total)


@guarded
def _schedule(instance: JobScheduling, plan: DispatchPlan) -> Picture:
    bars = timeline(instance, plan)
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
    means = {plan.rule: _mean(instance, plan)}
    means |= {
        rule: _mean(instance, plan, rule=rule, order=()) for rule in RULES if rule != plan.rule
    }
    bound = certify(instance, plan.executors).joint
    figure, (axes,) = canvas(rows=len(means))
    charts.bars(axes, list(means), list(means.values()), MEAN)
    charts.limit(axes, bound, f"lower bound {text(bound, 's')}", "x")
    caption = (
        f"On {counted(plan.executors, 'executor')} a job takes {text(means[plan.rule], 's')} on "
        f"average with this plan, and {text(means['fifo'], 's')} with FIFO."
    )
    table = [{"policy": rule, MEAN[0]: text(mean, "s")} for rule, mean in means.items()]
    return Picture("rules", "Job completion time by scheduling policy", caption, figure, table)


@guarded
def _executors(instance: JobScheduling, plan: DispatchPlan) -> Picture:
    counts = sorted({max(1, round(plan.executors * share)) for share in (0.5, 0.75, 1, 1.5, 2)})
    here = _mean(instance, plan)
    # A sequence names its cores, so it cannot run on another number of them.
    rule = "shortest_remaining" if plan.sequence else plan.rule
    means = [_mean(instance, plan, executors=count, rule=rule) for count in counts]
    bounds = [certify(instance, count).joint for count in counts]
    figure, (axes,) = canvas()
    charts.lines(
        axes,
        {rule: (counts, means), "lower bound": (counts, bounds)},
        ("executors", "1"),
        MEAN,
    )
    charts.from_zero(axes)
    charts.ring(axes, (plan.executors, here), "this plan")
    if instance.limits.mean_completion is not None:
        charts.limit(axes, instance.limits.mean_completion, "limit")
    caption = (
        f"Doubling the executors takes the mean from {text(here, 's')} to {text(means[-1], 's')}."
    )
    table = [
        {"executors": text(count), MEAN[0]: text(mean, "s"), "lower bound": text(bound, "s")}
        for count, mean, bound in zip(counts, means, bounds, strict=True)
    ]
    return Picture(
        "executors", "Job completion time by number of executors", caption, figure, table
    )
