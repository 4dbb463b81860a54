"""Plots of a project schedule: when activities run, and how much of each resource they use.

The timeline and the table of a plan list the activities in the same order, that of their starts.
A renewable resource, such as a machine, is released when an activity ends. A non-renewable one,
such as a budget, is consumed when it starts.

A `Timeline` holds the bars of a Gantt chart. `lanes` and `groups` are lists of names, and the
arrays `lane` and `group` have each bar's index into them. An activity has several bars if breaks
interrupt it. Its *mode* is the way in which the plan runs it, if there is a choice.
"""

from dataclasses import replace
from typing import Any, cast

import numpy as np
from matplotlib.axes import Axes

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.readable import counted
from planner.models.base.timeline import Timeline, packed
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.table import table, timeline
from planner.pictures import charts
from planner.pictures.gantt import date_axis, gantt
from planner.pictures.picture import MOST_ROWS, Picture, guarded
from planner.pictures.style import BLUE, SHARE, canvas, short, text
from planner.pictures.ticks import measure_axis
from planner.results.instance import instance_of
from planner.results.result import Result

MAX_LANES = 32
"""With more activities, several share a lane of the Gantt chart."""
MAX_RESOURCES = 6
BREAK_SAMPLES = 2000
"""The most periods that are tested for whether a resource has a break."""


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return the plot `schedule` and, if the project has resources, the plot `resources`."""
    instance = cast("Rcpsp", instance_of(result))
    plan = cast("RcpspPlan", result.plan)
    plots = [_schedule(instance, plan, result.bound)]
    if instance.view.resources:
        plots.append(_resources(instance, plan))
    return tuple(plots)


@guarded
def _schedule(instance: Rcpsp, plan: RcpspPlan, bound: float | None) -> Picture:
    """Draw the Gantt chart, with the result's lower `bound`, and list the critical path."""
    project = instance.project
    bars = timeline(instance, plan)  # A lane for each activity.
    columns: dict[str, Any] = {}  # Each has a value per activity.
    for column in table(instance, plan).columns:
        if column.name not in columns:
            columns[column.name] = column.values
    critical_lanes = bars.lane[bars.group == bars.groups.index("critical path")]
    is_critical = np.isin(np.arange(len(bars.lanes)), critical_lanes)

    names = bars.lanes
    if project.has_modes:
        pairs = zip(names, columns["mode"], strict=True)
        names = [name if mode is None else f"{name} ({mode})" for name, mode in pairs]
    bars = replace(bars, lanes=names)
    if len(names) > MAX_LANES:
        bars = _with_shared_lanes(bars, columns["start"], columns["end"], is_critical)

    figure, (axes,) = canvas(rows=min(len(bars.lanes), MAX_LANES))
    gantt(axes, bars)
    if len(names) <= MAX_LANES:
        _mark_dates(axes, bars)
    # A bound on the tardiness is not a point in time.
    if bound is not None and not project.minimises_tardiness:
        charts.limit(axes, bound, f"lower bound {text(bound)}", "x")

    when = f"after {text(bars.end.max(), 'periods')}"
    if instance.calendar is None:  # A calendar converts periods to dates.
        starts = list(map(text, columns["start"]))
        ends = list(map(text, columns["end"]))
    else:
        starts = columns["start_date"].tolist()
        ends = columns["end_date"].tolist()
        when = f"on {ends[columns['end'].argmax()]}, {when}"

    caption = (
        f"The project ends {when}; its critical path has "
        f"{counted(int(is_critical.sum()), 'activity', 'activities')}."
    )
    if project.dates.has_dues:
        late = np.count_nonzero(project.dates.tardiness(project.ends(plan)))
        caption += f" {counted(int(late), 'activity is', 'activities are')} late."
    critical_path = [
        {"critical": names[activity], "start": starts[activity], "end": ends[activity]}
        for activity in np.flatnonzero(is_critical)[:MOST_ROWS].tolist()
    ]
    return Picture("schedule", "Schedule", caption, figure, critical_path)


def _with_shared_lanes(
    bars: Timeline, start: IntArray, end: IntArray, is_critical: BoolArray
) -> Timeline:
    """Pack the activities into few lanes, the critical ones on top, with names in their bars."""
    # `packed` numbers the rows of the critical and of the other activities separately, from 0.
    row = packed(start, end, is_critical.astype(np.int64))
    critical_rows = row[is_critical].max() + 1
    lane_of_activity = np.where(is_critical, row, row + critical_rows)

    lane = lane_of_activity[bars.lane]
    labels = [bars.lanes[activity] for activity in bars.lane]
    return replace(bars, lanes=[""] * (int(lane.max()) + 1), lane=lane, labels=labels)


def _mark_dates(axes: Axes, bars: Timeline) -> None:
    """Mark each activity's release, deadline and due date in its lane."""
    _, right = axes.get_xlim()
    for name, marker in (("earliest_start", ">"), ("latest_end", "<"), ("due", "d")):
        # One time per bar. A missing time becomes NaN, which fails both comparisons.
        times = np.array(bars.details.get(name, ()), float)
        shown = np.flatnonzero((times >= 0) & (times <= right))
        if len(shown):
            lanes = bars.lane[shown]
            axes.plot(times[shown], lanes, marker, mfc="white", mec="k", clip_on=False, label=name)


@guarded
def _resources(instance: Rcpsp, plan: RcpspPlan) -> Picture:
    """Draw a panel for each of the busiest resources, with its units in use over time."""
    view = instance.project.realised(plan)  # The project's arrays under the plan's modes.
    times, in_use, utilisation = _usage(instance, plan)
    order = np.argsort(-utilisation, kind="stable")

    figure, panels = canvas(*[1.1] * min(view.resources, MAX_RESOURCES), sharex=True)
    for axes, resource in zip(panels, order.tolist(), strict=False):
        capacity = view.capacity[resource]
        axes.fill_between(times, in_use[:, resource], step="post", color=BLUE, lw=0, label="in use")
        _shade_breaks(axes, instance, resource, makespan=times[-1], capacity=capacity)

        name = short(view.resource_names[resource])
        axes.set_title(f"{name}: {text(utilisation[resource], SHARE)}")
        axes.set(xlim=(0, times[-1] or 1), ylim=(0, None))
        charts.limit(axes, capacity, "capacity")
        measure_axis(axes.yaxis, "units in use", "1", in_use[:, resource])

    measure_axis(panels[-1].xaxis, "time", "periods", times)
    if instance.calendar is not None:
        date_axis(panels[-1], timeline(instance, plan))

    busiest = order[0]
    caption = (
        f"The busiest resource is {short(view.resource_names[busiest])}, with "
        f"{text(utilisation[busiest], SHARE)} of its capacity in use over the project."
    )
    rows = [
        {
            "resource": view.resource_names[resource],
            "capacity": text(view.capacity[resource]),
            "peak": text(int(in_use[:, resource].max())),
            "utilisation": text(utilisation[resource], SHARE),
        }
        for resource in order[:MOST_ROWS]
    ]
    return Picture("resources", "Resource usage", caption, figure, rows)


def _shade_breaks(
    axes: Axes, instance: Rcpsp, resource: int, *, makespan: int, capacity: int
) -> None:
    shift = instance.project.resource_shifts[resource]
    if shift is None:
        return

    # `worked(t)` counts the working periods before t, so it stands still during a break.
    periods = np.unique(np.linspace(0, makespan, BREAK_SAMPLES).astype(np.int64))
    is_break = shift.worked(periods + 1) == shift.worked(periods)
    heights = np.where(is_break, capacity, 0)
    axes.fill_between(periods, heights, step="post", color="grey", alpha=0.5, lw=0, label="break")


def _usage(instance: Rcpsp, plan: RcpspPlan) -> tuple[IntArray, IntArray, FloatArray]:
    """Return the times of all starts and ends, the units in use from each on, and utilisations.

    The shapes are [times], [times, resources] and [resources].
    """
    project = instance.project
    view = project.realised(plan)

    # Renewable resources. An activity's `energy` is its demand times its duration.
    times, occupied = view.usage(plan.start)
    makespan = float(times[-1])
    occupied_share = view.energy.sum(axis=0) / np.maximum(view.capacity * makespan, 1)

    # Non-renewable resources. Each activity's demands are booked in the row of its start time, and
    # then add up over time.
    consumed_at = np.zeros_like(occupied)
    demands = project.demand[project.chosen(plan)]  # [activities, resources], in the chosen modes.
    np.add.at(consumed_at, np.searchsorted(times, plan.start), demands)
    consumed = consumed_at.cumsum(axis=0)
    consumed_share = consumed[-1] / np.maximum(view.capacity, 1)

    # The mask `renewable` [resources] selects one of the two results for each resource.
    in_use = np.where(project.renewable, occupied, consumed)
    return times, in_use, np.where(project.renewable, occupied_share, consumed_share)
