"""Validation errors that involve several fields of an instance.

The checks here cover names and references, modes, time lags and due dates. `find_issues` also runs
the checks of lengths and dates against the calendar, and those of the resources' breaks.
"""

from collections.abc import Iterator, Sequence

from planner.models.base.errors import Issue, repeated
from planner.models.rcpsp.break_issues import break_issues, shift_issues
from planner.models.rcpsp.fields import Activity, Fields, TimeLag
from planner.models.rcpsp.time_issues import Loc, length_issues

INPUT_ERRORS = {
    "unknown-activity": (
        "A successor or a lag names an activity that does not exist.",
        "`successors: [tets]`",
        "Use one of the names in the message.",
    ),
    "unknown-resource": (
        "A demand names a resource that does not exist.",
        "`demand: {crow: 1}`",
        "Use one of the names in the message.",
    ),
    "self-lag": (
        "An activity is its own successor, or a lag goes from it to itself.",
        "`{from: a, to: a, min: 1}`",
        "Name two activities, or remove it.",
    ),
    "lag-empty": (
        "A time lag has neither `min` nor `max`.",
        "`{from: a, to: b}`",
        "Give at least one.",
    ),
    "lags-crossed": (
        "The minimum lag exceeds the maximum.",
        "`min: 5, max: 3`",
        "Lower one or raise the other.",
    ),
    "duration-or-modes": (
        "An activity has both `duration` and `modes`, or neither.",
        "`{name: a}`",
        "Give one of the two.",
    ),
    "due-missing": (
        "A `weight`, or the objective `weighted_tardiness`, has no `due` to refer to.",
        "`{name: a, duration: 2, weight: 3}`",
        "Add `due` to the activity.",
    ),
    "calendar-value": (
        "A date, a day of the week, hours or a length of time cannot be read.",
        "`start: 1/3/27`",
        "Write it as the message shows.",
    ),
    "calendar-missing": (
        "A duration with a unit, a date or a day off is used without a `calendar`.",
        "`duration: 3 d`",
        "Add `calendar: {start: 2027-03-01}`.",
    ),
    "period-too-coarse": (
        "A duration or a lag is not an integer number of periods.",
        "`4 h` with `period: 1 d`",
        "Set the `period` that the message names.",
    ),
    "break-invalid": (
        "A break is empty, never ends or belongs to a budget, or breaks leave an activity no time.",
        "`{from: 5, to: 5}`",
        "Change the breaks as the message says.",
    ),
}

_NAMES_SHOWN = 8
"""The most known names that the fix for an unknown name lists."""


def find_issues(instance: Fields) -> Iterator[Issue]:
    """Yield all validation errors that involve several fields."""
    activities = [activity.name for activity in instance.activities]
    resources = [resource.name for resource in instance.resources]
    yield from repeated(("activities",), activities)
    yield from repeated(("resources",), resources)

    known = set(activities)
    for index, activity in enumerate(instance.activities):
        yield from _mode_issues(("activities", index), activity, resources)
        for number, name in enumerate(activity.successors):
            loc = ("activities", index, "successors", number)
            if name == activity.name:
                yield _self_reference(loc, name)
            elif name not in known:
                yield _unknown("activity", loc, name, activities)

    for index, lag in enumerate(instance.time_lags):
        yield from _lag_issues(index, lag, known, activities)
    yield from _due_issues(instance)

    # The last two checks compute with lengths and breaks, which must therefore be valid.
    time_issues = [*length_issues(instance), *break_issues(instance)]
    yield from time_issues
    if not time_issues:
        yield from _crossed_lag_issues(instance)
        yield from shift_issues(instance)


def _due_issues(instance: Fields) -> Iterator[Issue]:
    for index, activity in enumerate(instance.activities):
        # 1 is the default weight.
        if activity.due is None and activity.weight > 1:
            yield Issue(
                code="due-missing",
                loc=("activities", index, "weight"),
                message=f"`{activity.name}` has a `weight` but no `due`",
                fix="Add `due`, or remove `weight`. `due: 0` weights its completion time.",
            )

    has_due = any(activity.due is not None for activity in instance.activities)
    if instance.objective == "weighted_tardiness" and not has_due:
        yield Issue(
            code="due-missing",
            loc=("objective",),
            message="the objective is `weighted_tardiness`, but no activity has a `due`",
            fix="Add `due` to the activities that should end on time.",
        )


def _mode_issues(loc: Loc, activity: Activity, resources: Sequence[str]) -> Iterator[Issue]:
    has_duration = activity.duration is not None
    has_modes = bool(activity.modes)
    if has_duration == has_modes:
        if has_modes:
            message = f"`{activity.name}` has both `duration` and `modes`"
        else:
            message = f"`{activity.name}` has neither `duration` nor `modes`"
        yield Issue(code="duration-or-modes", loc=loc, message=message, fix="Give one of the two.")

    # A mode without a name is called by its number.
    names = [mode.name or str(number) for number, mode in enumerate(activity.modes, 1)]
    yield from repeated((*loc, "modes"), names)

    demands = [(loc, activity.demand)]
    demands += [((*loc, "modes", index), mode.demand) for index, mode in enumerate(activity.modes)]
    for owner_loc, demand in demands:
        for resource in demand:
            if resource not in resources:
                yield _unknown("resource", (*owner_loc, "demand", resource), resource, resources)


def _lag_issues(
    index: int, lag: TimeLag, known: set[str], activities: Sequence[str]
) -> Iterator[Issue]:
    loc: Loc = ("time_lags", index)
    for field, name in (("from", lag.source), ("to", lag.target)):
        if name not in known:
            yield _unknown("activity", (*loc, field), name, activities)

    if lag.source == lag.target:
        yield _self_reference((*loc, "to"), lag.target)
    if lag.min is None and lag.max is None:
        message = f"the lag from `{lag.source}` to `{lag.target}` has neither `min` nor `max`"
        yield Issue(code="lag-empty", loc=loc, message=message, fix="Give at least one of the two.")


def _crossed_lag_issues(instance: Fields) -> Iterator[Issue]:
    for index, lag in enumerate(instance.time_lags):
        if lag.min is None or lag.max is None:
            continue
        if instance.periods(lag.min) > instance.periods(lag.max):
            yield Issue(
                code="lags-crossed",
                loc=("time_lags", index),
                message=f"`min` {lag.min} is above `max` {lag.max}",
                fix="Lower `min` or raise `max`.",
            )


def _unknown(kind: str, loc: Loc, name: str, known: Sequence[str]) -> Issue:
    """Return the error for an undefined name; `kind` is `resource` or `activity`."""
    shown = ", ".join(f"`{known_name}`" for known_name in known[:_NAMES_SHOWN])
    if len(known) > _NAMES_SHOWN:
        shown += ", ..."
    return Issue(
        code="unknown-resource" if kind == "resource" else "unknown-activity",
        loc=loc,
        message=f"there is no {kind} `{name}`",
        fix=f"Use one of {shown}." if known else f"Define it under `{kind}s`.",
    )


def _self_reference(loc: Loc, name: str) -> Issue:
    return Issue(
        code="self-lag",
        loc=loc,
        message=f"`{name}` is related to itself",
        fix="Name two activities, or remove it.",
    )
