"""A schedule as a table and as bars: when each activity runs and what it holds."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import IntArray
from planner.models.base.measures import Unit
from planner.models.base.table import Column, Table, pick
from planner.models.base.timeline import Timeline
from planner.models.rcpsp.dates import OPEN, Dates
from planner.models.rcpsp.evaluate import critical
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.lags import latest_starts
from planner.models.rcpsp.plan import RcpspPlan
from planner.models.rcpsp.project import Project


def table(instance: Rcpsp, plan: RcpspPlan) -> Table:
    """Return one row per activity in the order of starts, with the units of each resource held."""
    project = instance.project
    view, modes = project.realised(plan), project.chosen(plan)
    order = np.argsort(plan.start, kind="stable")

    def make(rows: IntArray) -> list[Column]:
        at = order[rows]
        start, demand = plan.start[at], project.demand[modes[at]]
        end, paused = start + view.duration[at], view.duration[at] - project.duration[modes[at]]
        return [
            Column("activity", pick(view.names, at)),
            Column("start", start, "periods"),
            Column("end", end, "periods"),
            *([Column("paused", paused, "periods")] if project.has_breaks else []),
            *_date_columns(project.dates, at, end),
            *(Column(*each) for each in _texts(instance, modes[at], start, end).items()),
            *(Column(name, demand[:, k]) for k, name in enumerate(view.resource_names)),
        ]

    return Table("activities", view.activities, make)


def timeline(instance: Rcpsp, plan: RcpspPlan) -> Timeline:
    """Return a lane per activity in the order of starts, with a bar per stretch of work.

    Group 1 is the critical path. The slack of an activity is how much later lags and dates allow
    it to start; it is left out where breaks make durations depend on starts.
    """
    project, calendar = instance.project, instance.calendar
    view, modes = project.realised(plan), project.chosen(plan)
    order = np.argsort(plan.start, kind="stable")
    bars = [
        (lane, *stretch)
        for lane, each in enumerate(order)
        for stretch in _stretches(project, modes[each], plan.start[each])
    ]
    lane, start, end = np.array(bars, np.int64).T
    at = order[lane]
    details = {"duration": end - start}
    dates, ends = project.dates, plan.start + view.duration
    if not project.has_breaks:
        deadline = np.minimum(dates.latest_end, ends.max())
        if project.minimises_tardiness:
            deadline = np.minimum(deadline, np.maximum(dates.due, ends))
        details["slack"] = latest_starts(view, deadline)[at] - start
    for each in _date_columns(dates, at, ends[at]):
        details[each.name] = np.array([None if np.isnan(x) else int(x) for x in each.values])
    details |= _texts(instance, modes[at], start, end)
    for k, name in enumerate(view.resource_names):
        # A budget is charged with the first stretch, so that its column adds up.
        counts = project.renewable[k] | (np.diff(lane, prepend=-1) > 0)
        details[f"demand_{name}"] = project.demand[modes[at], k] * counts
    return Timeline(
        lanes=[view.names[each] for each in order],
        groups=("other activities", "critical path"),
        lane=lane,
        group=np.isin(at, critical(project, plan)).astype(np.int64),
        start=start,
        end=end,
        lane_kind="activity",
        unit="periods",
        dates=None if calendar is None else (calendar.per_day, calendar.begins),
        details=details,
    )


def _date_columns(dates: Dates, at: IntArray, end: IntArray) -> list[Column]:
    """Return those dates of activities `at` (k,) that the project uses, and the tardiness."""

    def column(name: str, values: IntArray, is_given: NDArray[np.bool_], unit: Unit) -> Column:
        return Column(name, np.where(is_given[at], values, np.nan), unit)

    found = []
    is_released, has_deadline = dates.earliest_start > 0, dates.latest_end < OPEN
    has_due = dates.due < OPEN
    if is_released.any():
        found.append(column("earliest_start", dates.earliest_start[at], is_released, "periods"))
    if has_deadline.any():
        found.append(column("latest_end", dates.latest_end[at], has_deadline, "periods"))
    if has_due.any():
        found.append(column("due", dates.due[at], has_due, "periods"))
        if (dates.weight[has_due] != 1).any():
            found.append(column("weight", dates.weight[at], has_due, "1"))
        found.append(column("tardiness", np.maximum(end - dates.due[at], 0), has_due, "periods"))
    return found


def _stretches(project: Project, mode: int, start: int) -> list[tuple[int, int]]:
    shift = project.shifts[mode]
    if shift is None:
        return [(start, project.end(mode, start))]
    periods = shift.period(shift.worked(start) + np.arange(project.duration[mode]))
    parts = np.split(periods, np.flatnonzero(np.diff(periods) > 1) + 1)
    return [(part[0], part[-1] + 1) for part in parts]


def _texts(
    instance: Rcpsp, modes: IntArray, start: IntArray, end: IntArray
) -> dict[str, NDArray[Any]]:
    """Return the columns of modes and of dates, where a project has such."""
    found = {}
    if instance.project.has_modes:
        found["mode"] = np.array(instance.project.mode_names, object)[modes]
    if (calendar := instance.calendar) is not None:
        ends = calendar.ends(end)
        found["start_date"] = np.where(end > start, calendar.begins(start), ends)
        found["end_date"] = ends
    return found
