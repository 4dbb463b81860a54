"""Pictures of a project: when activities run, and how full the resources are."""

from dataclasses import replace
from typing import cast

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline, packed
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.table import table, timeline
from planner.pictures import charts
from planner.pictures.gantt import date_axis, gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, SHARE, canvas, measure_axis, short, text
from planner.results.instance import instance_of
from planner.results.result import Result

MOST_LANES = 32
MOST_RESOURCES = 6


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `schedule` and, where there are any, `resources`."""
    instance, plan = cast("Rcpsp", instance_of(result)), cast("RcpspPlan", result.plan)
    schedule = _schedule(instance, plan, result.bound)
    return (schedule, _resources(instance, plan)) if instance.view.resources else (schedule,)


@guarded
def _schedule(instance: Rcpsp, plan: RcpspPlan, bound: float | None) -> Picture:
    bars = timeline(instance, plan)
    rows = {each.name: each.values for each in table(instance, plan).columns[::-1]}
    critical = np.isin(np.arange(len(bars.lanes)), bars.lane[bars.group == 1])
    names = bars.lanes
    if instance.project.has_modes:
        pairs = zip(names, rows["mode"], strict=True)
        names = [name if mode is None else f"{name} ({mode})" for name, mode in pairs]
    bars = replace(bars, lanes=names)
    if len(names) > MOST_LANES:
        row = packed(rows["start"], rows["end"], critical.astype(np.int64))
        lane = np.where(critical, row, row + row[critical].max() + 1)[bars.lane]
        labels = [names[each] for each in bars.lane]
        bars = replace(bars, lanes=[""] * (int(lane.max()) + 1), lane=lane, labels=labels)
    figure, (axes,) = canvas(rows=min(len(bars.lanes), MOST_LANES))
    gantt(axes, bars)
    _mark_dates(axes, bars)
    if bound is not None and not instance.project.minimises_tardiness:
        charts.limit(axes, bound, f"lower bound {text(bound)}", "x")
    start, end = (list(map(text, rows[key])) for key in ("start", "end"))
    when = f"after {text(bars.end.max(), 'periods')}"
    if instance.calendar is not None:
        start, end = rows["start_date"].tolist(), rows["end_date"].tolist()
        when = f"on {end[rows['end'].argmax()]}, {when}"
    caption = (
        f"The project ends {when}; its critical path has "
        f"{counted(int(critical.sum()), 'activity', 'activities')}."
    )
    if instance.project.dates.has_dues:
        late = np.count_nonzero(instance.project.dates.tardiness(instance.project.ends(plan)))
        caption += f" {counted(int(late), 'activity is', 'activities are')} late."
    chain = [
        {"critical": names[each], "start": start[each], "end": end[each]}
        for each in np.flatnonzero(critical)[:MOST_ROWS].tolist()
    ]
    return Picture("schedule", "Schedule", caption, figure, chain)


def _mark_dates(axes: Axes, bars: Timeline) -> None:
    """Mark releases, deadlines and due dates in the lanes, where each activity has its own."""
    if bars.labels is not None:
        return
    for name, marker in (("earliest_start", ">"), ("latest_end", "<"), ("due", "d")):
        times = np.array(bars.details.get(name, ()), float)
        shown = np.flatnonzero((times >= 0) & (times <= axes.get_xlim()[1]))
        if len(shown):
            lanes = bars.lane[shown]
            axes.plot(times[shown], lanes, marker, mfc="white", mec="k", clip_on=False, label=name)


@guarded
def _resources(instance: Rcpsp, plan: RcpspPlan) -> Picture:
    project, view = instance.project, instance.project.realised(plan)
    times, held = view.usage(plan.start)
    used = view.energy.sum(axis=0) / np.maximum(view.capacity * float(times[-1]), 1)
    spent = np.zeros_like(held)
    np.add.at(spent, np.searchsorted(times, plan.start), project.demand[project.chosen(plan)])
    held = np.where(project.renewable, held, spent.cumsum(axis=0))
    used = np.where(project.renewable, used, held[-1] / np.maximum(view.capacity, 1))
    order = np.argsort(-used, kind="stable")
    figure, panels = canvas(*[1.1] * min(view.resources, MOST_RESOURCES), sharex=True)
    for axes, each in zip(panels, order, strict=False):
        axes.fill_between(times, held[:, each], step="post", color=BLUE, lw=0, label="in use")
        if (shift := project.resource_shifts[each]) is not None:
            edges = np.unique(np.linspace(0, times[-1], 2000).astype(np.int64))
            off = (shift.worked(edges + 1) == shift.worked(edges)) * view.capacity[each]
            axes.fill_between(edges, off, step="post", color="grey", alpha=0.5, lw=0, label="break")
        axes.set_title(f"{short(view.resource_names[each])}: {text(used[each], SHARE)}")
        axes.set(xlim=(0, times[-1] or 1), ylim=(0, None))
        charts.limit(axes, view.capacity[each], "capacity")
        measure_axis(axes.yaxis, "units in use", "1", held[:, each])
    measure_axis(panels[-1].xaxis, "time", "periods", times)
    if instance.calendar is not None:
        date_axis(panels[-1], timeline(instance, plan))
    caption = (
        f"The busiest resource is {short(view.resource_names[order[0]])}, with "
        f"{text(used[order[0]], SHARE)} of its capacity in use over the project."
    )
    rows = [
        {
            "resource": view.resource_names[each],
            "capacity": text(view.capacity[each]),
            "peak": text(held[:, each].max()),
            "utilisation": text(used[each], SHARE),
        }
        for each in order[:MOST_ROWS]
    ]
    return Picture("resources", "Resource usage", caption, figure, rows)
