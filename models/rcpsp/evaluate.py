"""Evaluates a schedule: its objective, metrics, violated constraints and critical chain.

The plan's modes and pauses are first fixed in a `View`, which has one duration and one demand per
activity. In it, precedences and time lags are arcs (source, target, weight): the target starts at
least `weight` periods after the source. A *budget* is a resource that is not renewable.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.base.measures import Measure
from planner.models.base.readable import counted
from planner.models.rcpsp.instance import Rcpsp
from planner.models.rcpsp.plan import ModesPlan, RcpspPlan
from planner.models.rcpsp.project import Project
from planner.models.rcpsp.view import View

METRICS = {
    "makespan": Measure(meaning="End of the last activity.", unit="periods"),
    "weighted_tardiness": Measure(
        meaning="Sum of `weight` times the periods by which an activity ends after its `due`.",
        unit="periods",
    ),
    "late_activities": Measure(meaning="Activities that end after their `due`, costliest first."),
    "end_date": Measure(meaning="End date of the project in its `calendar`.", is_main=True),
    "activities": Measure(meaning="Number of activities."),
    "total_completion": Measure(
        meaning="Sum of the completion times of all activities.", unit="periods"
    ),
    "utilisation": Measure(
        meaning="Utilisation of each resource over the makespan; for a budget, the share spent.",
        names=lambda instance: instance.view.resource_names,
        is_main=True,
    ),
    "peak_usage": Measure(
        meaning="Peak usage of each resource; for a budget, the amount spent.",
        unit="units",
        names=lambda instance: instance.view.resource_names,
    ),
    "busiest_resource": Measure(meaning="Resource with the highest utilisation."),
    "critical_path": Measure(
        meaning="The critical chain: each activity keeps the next from starting earlier.",
        is_main=True,
    ),
}

VIOLATIONS = {
    "precedence-broken": (
        "An activity starts before a predecessor ends; the amount is the overlap.",
        "`b` at 2 after `a` from 0 to 3",
    ),
    "lag-broken": (
        "Two starts are closer, or further apart, than a time lag allows.",
        "8 with `max: 6`",
    ),
    "start-too-early": ("An activity starts before its `earliest_start`.", "2 with a release at 3"),
    "deadline-missed": ("An activity ends after its `latest_end`.", "9 with `latest_end: 8`"),
    "resource-exceeded": (
        "A resource is used beyond its capacity; the amount is the largest excess.",
        "3 crews of 2",
    ),
    "budget-overspent": ("The chosen modes exceed a budget.", "12 of 10"),
    "mode-range": ("The plan names a mode that an activity does not have.", "`mode: [3]` of two"),
    "break-ignored": (
        "An activity starts in a break of its resources, or overlaps one and may not pause.",
        "a start on a day off",
    ),
}

MAX_START = 2**40
"""In periods; no optimal plan of an instance within the input limits has a later start."""


def evaluate(instance: Rcpsp, plan: RcpspPlan) -> Evaluation:
    """Return the objective (in periods), metrics and violations of a schedule.

    Violations have the codes `plan-shape`, `start-range` and those of `VIOLATIONS`.
    """
    project = instance.project
    malformed = _malformed_starts(project.relaxed, plan) or _malformed_modes(project, plan)
    if malformed is not None:
        return Evaluation(
            objectives=(_objective(instance, None),), metrics={}, violations=(malformed,)
        )

    view = project.realised(plan)
    end = plan.start + view.duration
    violations = (
        *_lag_violations(view, plan.start),
        *_resource_violations(view, plan.start),
        *_budget_violations(project, plan),
        *_break_violations(project, plan),
        *_window_violations(project, plan.start, end),
    )

    makespan = int(end.max())
    metrics = _metrics(project, view, plan, makespan)
    if instance.calendar is not None:
        metrics["end_date"] = instance.calendar.ends(np.array([makespan]))[0]

    notes = _notes_on_unfit_modes(project)
    if project.dates.has_dues:
        metrics["late_activities"] = [view.names[late] for late in late_activities(project, end)]
        # The objective that is not minimised is reported as a metric.
        if project.minimises_tardiness:
            metrics["makespan"] = float(makespan)
        else:
            metrics["weighted_tardiness"] = float(project.dates.weighted_tardiness(end))
            notes += ("`due` affects the schedule only with `objective: weighted_tardiness`.",)

    return Evaluation(
        objectives=(_objective(instance, project.value(end)),),
        metrics=metrics,
        violations=violations,
        notes=notes,
    )


def late_activities(project: Project, end: IntArray) -> list[int]:
    """Return the activities whose ends (n,) are after their due dates, the costliest first."""
    tardiness = project.dates.tardiness(end)
    costliest_first = np.argsort(-tardiness.astype(float) * project.dates.weight, kind="stable")
    return [activity for activity in costliest_first.tolist() if tardiness[activity]]


def critical(project: Project, plan: RcpspPlan) -> list[int]:
    """Return the critical chain, in which each activity keeps the next from starting earlier.

    The chain ends with the last activity or, if tardiness is minimised, with the costliest one. It
    is traced backwards. An activity's *blockers* are the sources of its arcs without slack, and the
    activities that release one of its resources just before it starts.
    """
    view = project.realised(plan)
    start = plan.start
    end = start + view.duration

    # From `ready` until its start, an activity only waits for a break to end. Whatever happens in
    # that interval therefore counts as happening just before the start.
    ready = project.ready(plan)
    source, target, weight = view.arcs.T
    allowed_start = start[source] + weight
    is_tight = (ready[target] <= allowed_start) & (allowed_start <= start[target])
    tight_source, tight_target = source[is_tight], target[is_tight]

    current = max(range(view.activities), key=lambda i: (end[i], start[i]))
    if project.minimises_tardiness:
        late = late_activities(project, end)
        if late:
            current = late[0]

    # An activity that starts at its release time needs no blocker.
    chain = [current]
    while start[current] != project.dates.earliest_start[current]:
        just_ended = np.flatnonzero((ready[current] <= end) & (end <= start[current]))
        shares_resource = view.demand[just_ended] @ view.demand[current] > 0
        releasing = just_ended[shares_resource & (view.duration[just_ended] > 0)]
        blockers = {*tight_source[tight_target == current].tolist(), *releasing.tolist()}

        # Moving strictly backwards in (start, number) keeps the chain out of cycles of lags.
        earlier = [i for i in blockers if (start[i], i) < (start[current], current)]
        if not earlier:
            break
        current = max(earlier, key=lambda i: (int(start[i]), i))
        chain.append(current)
    return chain[::-1]


def _objective(instance: Rcpsp, value: int | None) -> Objective:
    number = None if value is None else float(value)
    return Objective(name=instance.objective, value=number, unit="periods", sense="min")


def _notes_on_unfit_modes(project: Project) -> tuple[str, ...]:
    """Return a note on the modes that no gap between breaks can hold, if there are any."""
    unfit = [mode for mode, last_start in enumerate(project.last_start) if last_start < 0]
    if not unfit:
        return ()

    mode, *others = unfit
    activity = project.relaxed.names[project.owner[mode]]
    note = (
        f"Mode `{project.mode_names[mode]}` of `{activity}` never fits between the breaks of its "
        "resources, so it cannot be chosen."
    )
    if others:
        note += f" The same holds for {counted(len(others), 'other mode')}."
    return (note,)


def _malformed_starts(view: View, plan: RcpspPlan) -> Violation | None:
    """Return a violation unless the plan has one start per activity, each within range."""
    if len(plan.start) != view.activities:
        where = f"{len(plan.start)} starts for {view.activities} activities"
        return Violation(code="plan-shape", constraint="activities", where=where)

    out_of_range = np.flatnonzero((plan.start < 0) | (plan.start > MAX_START))
    if not len(out_of_range):
        return None
    activity = int(out_of_range[0])
    return Violation(
        code="start-range",
        constraint="activities",
        where=view.names[activity],
        amount=float(plan.start[activity]),
        unit="periods",
    )


def _malformed_modes(project: Project, plan: RcpspPlan) -> Violation | None:
    """Return a violation unless each activity gets an existing mode, or no modes are needed."""
    if isinstance(plan, ModesPlan):
        mode = plan.mode
    elif project.has_modes:
        mode = np.zeros(0, np.int64)
    else:
        return None

    if len(mode) != len(plan.start):
        where = f"{len(mode)} modes for {len(plan.start)} activities"
        return Violation(code="plan-shape", constraint="activities", where=where)

    out_of_range = np.flatnonzero((mode < 0) | (mode >= project.count))
    if not len(out_of_range):
        return None
    activity = int(out_of_range[0])
    return Violation(
        code="mode-range",
        constraint=f"activities[{activity}].modes",
        where=project.relaxed.names[activity],
        amount=float(mode[activity]),
    )


def _lag_violations(view: View, start: IntArray) -> Iterator[Violation]:
    source, target, weight = view.arcs.T
    shortfall = weight - (start[target] - start[source])
    for arc in np.flatnonzero(shortfall > 0).tolist():
        # An arc comes from either `activities[i].successors` or `time_lags[i]`.
        field = view.fields[arc]
        yield Violation(
            code="precedence-broken" if field.startswith("activities") else "lag-broken",
            constraint=field,
            where=f"{view.names[source[arc]]} to {view.names[target[arc]]}",
            amount=float(shortfall[arc]),
            unit="periods",
        )


def _resource_violations(view: View, start: IntArray) -> Iterator[Violation]:
    """Yield the first overload of each renewable resource, with its largest excess."""
    times, usage = view.usage(start)
    for resource, capacity in enumerate(view.capacity.tolist()):
        overloaded_times = times[usage[:, resource] > capacity]
        if len(overloaded_times):
            peak = int(usage[:, resource].max())
            yield Violation(
                code="resource-exceeded",
                constraint=f"resources[{resource}].capacity",
                where=f"{view.resource_names[resource]} from period {int(overloaded_times[0])}",
                amount=float(peak - capacity),
                unit="units",
            )


def _budget_violations(project: Project, plan: RcpspPlan) -> Iterator[Violation]:
    excess = project.demand[project.chosen(plan)].sum(axis=0) - project.capacity
    for budget in np.flatnonzero(~project.renewable & (excess > 0)):
        yield Violation(
            code="budget-overspent",
            constraint=f"resources[{budget}].capacity",
            where=project.relaxed.resource_names[budget],
            amount=float(excess[budget]),
            unit="units",
        )


def _break_violations(project: Project, plan: RcpspPlan) -> Iterator[Violation]:
    starts = plan.start.tolist()
    for activity, mode in enumerate(project.chosen(plan).tolist()):
        periods_in_break = project.missed(mode, starts[activity])
        if periods_in_break:
            yield Violation(
                code="break-ignored",
                constraint=f"activities[{activity}]",
                where=project.relaxed.names[activity],
                amount=float(periods_in_break),
                unit="periods",
            )


def _window_violations(project: Project, start: IntArray, end: IntArray) -> Iterator[Violation]:
    for code, field, excess in (
        ("start-too-early", "earliest_start", project.dates.earliest_start - start),
        ("deadline-missed", "latest_end", end - project.dates.latest_end),
    ):
        for activity in np.flatnonzero(excess > 0).tolist():
            yield Violation(
                code=code,
                constraint=f"activities[{activity}].{field}",
                where=project.relaxed.names[activity],
                amount=float(excess[activity]),
                unit="periods",
            )


def _metrics(project: Project, view: View, plan: RcpspPlan, makespan: int) -> dict[str, Metric]:
    # A renewable resource is measured in unit-periods over the makespan, and a budget in units.
    total_demand = project.demand[project.chosen(plan)].sum(axis=0)
    used = np.where(project.renewable, view.energy.sum(axis=0), total_demand)
    supply = np.where(project.renewable, view.capacity * makespan, view.capacity)
    utilisation = [
        float(amount / available) if available else 0.0
        for amount, available in zip(used.tolist(), supply.tolist(), strict=True)
    ]

    peak_usage: list[float] = []
    busiest = None
    if view.resources:
        _, usage = view.usage(plan.start)
        peak_usage = np.where(project.renewable, usage.max(axis=0), total_demand).tolist()
        busiest = view.resource_names[int(np.argmax(utilisation))]

    return {
        "activities": view.activities,
        "total_completion": float((plan.start + view.duration).sum()),
        "utilisation": utilisation,
        "peak_usage": peak_usage,
        "busiest_resource": busiest,
        "critical_path": [view.names[activity] for activity in critical(project, plan)],
    }
