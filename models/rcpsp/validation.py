"""Validation errors that involve several fields of an instance.

The checks cover names and references, due dates, lengths and dates against the calendar, and
breaks. A *shift* is the set of periods in which all resources of a mode work; every activity must
fit into the shift of at least one of its modes.
"""

import math
from collections.abc import Iterator, Sequence
from fractions import Fraction

from planner.models.base.errors import Issue, repeated
from planner.models.rcpsp.breaks import Shifts, extent
from planner.models.rcpsp.calendar import DAY, Calendar
from planner.models.rcpsp.fields import LONGEST, Activity, Fields, TimeLag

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

MAX_SHIFT_CELLS = 20_000_000
"""Limit on the number of shifts times the periods stored for each. A tuning value."""
_NAMES_SHOWN = 8
"""The most known names that the fix for an unknown name lists."""

Loc = tuple[str | int, ...]
"""The path of a field, such as `("activities", 3, "duration")`."""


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
    time_issues = [*_length_issues(instance), *_break_issues(instance)]
    yield from time_issues
    if not time_issues:
        yield from _crossed_lag_issues(instance)
        yield from _shift_issues(instance)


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


def _time_fields(instance: Fields) -> Iterator[tuple[Loc, int | str | None]]:
    """Yield the path and the value of every field that may hold a length or a date."""
    for index, activity in enumerate(instance.activities):
        yield ("activities", index, "duration"), activity.duration
        yield ("activities", index, "earliest_start"), activity.earliest_start
        yield ("activities", index, "latest_end"), activity.latest_end
        yield ("activities", index, "due"), activity.due
        for number, mode in enumerate(activity.modes):
            yield ("activities", index, "modes", number, "duration"), mode.duration

    for index, lag in enumerate(instance.time_lags):
        yield ("time_lags", index, "min"), lag.min
        yield ("time_lags", index, "max"), lag.max


def _length_issues(instance: Fields) -> Iterator[Issue]:
    """Yield the errors of times that are written as texts, such as `3 d` or `2027-03-01`."""
    texts = [(loc, value) for loc, value in _time_fields(instance) if isinstance(value, str)]
    calendar = instance.calendar
    if calendar is None:
        yield from _missing_calendar_issues(instance, texts)
        return

    for loc, text in texts:
        if DAY.fullmatch(text):
            periods: int | Fraction = instance.moment(text, is_end=True)
            may_be_negative = True  # A date may lie before the project's start.
        else:
            periods = calendar.periods(text)
            may_be_negative = loc[-1] in ("min", "max", "due")

        lowest = -LONGEST if may_be_negative else 0
        if not lowest <= periods <= LONGEST:
            message = f"`{text}` is not within {lowest:,} to {LONGEST:,} periods"
            yield Issue(
                code="out-of-range", loc=loc, message=message, fix="Use a value in this range."
            )

    lengths = [(loc, text) for loc, text in texts if not DAY.fullmatch(text)]
    yield from _coarse_period_issues(calendar, lengths)


def _missing_calendar_issues(instance: Fields, texts: list[tuple[Loc, str]]) -> Iterator[Issue]:
    """Yield an error for the first text or day off only, since one calendar fixes them all."""
    uses = list(texts)
    for index, resource in enumerate(instance.resources):
        uses += [(("resources", index, "days_off"), day) for day in resource.days_off]

    if uses:
        loc, text = uses[0]
        message = f"`{text}` needs a `calendar`"
        fix = "Add `calendar: {start: 2027-03-01}` with your date, or count in periods."
        yield Issue(code="calendar-missing", loc=loc, message=message, fix=fix)


def _coarse_period_issues(calendar: Calendar, lengths: list[tuple[Loc, str]]) -> Iterator[Issue]:
    """Yield an error for the first fractional number of periods, with a period that suits all."""
    fractional = [(loc, text) for loc, text in lengths if calendar.periods(text) % 1]
    if not fractional:
        return

    minutes = [calendar.minutes(text) for _, text in lengths]
    if any(value % 1 for value in minutes):
        fix = "Round durations and lags to whole periods; the shortest period is `1 min`."
    else:
        # The suggested period divides an hour, the working day and every length.
        minutes_per_day = len(calendar.clock)
        divisor = math.gcd(60, minutes_per_day, *map(int, minutes))
        period = "1 h" if divisor == 60 else f"{divisor} min"
        fix = f"Set `period: {period}` in the `calendar`; bare numbers are then in this unit."

    loc, text = fractional[0]
    message = f"`{text}` is not a multiple of the period `{calendar.period}`"
    yield Issue(code="period-too-coarse", loc=loc, message=message, fix=fix)


def _break_issues(instance: Fields) -> Iterator[Issue]:
    for index, resource in enumerate(instance.resources):
        loc: Loc = ("resources", index)
        if resource.has_breaks and not resource.renewable:
            message = f"`{resource.name}` is a budget and has breaks"
            yield Issue(code="break-invalid", loc=loc, message=message, fix="Remove them.")

        for number, break_ in enumerate(resource.breaks):
            length = break_.end - break_.begin
            never_ends = break_.every is not None and length >= break_.every
            if length <= 0 or never_ends:
                yield Issue(
                    code="break-invalid",
                    loc=(*loc, "breaks", number),
                    message=f"the break from {break_.begin} to {break_.end} is empty or never ends",
                    fix="Make `to` the first period after it, and `every` longer than the break.",
                )


def _shift_issues(instance: Fields) -> Iterator[Issue]:
    """Yield an error if the shifts are too large to store, or else each activity that fits none."""
    with_breaks = {resource.name for resource in instance.resources if resource.has_breaks}
    if not with_breaks:
        return

    # A shift is stored for each resource with breaks, and for each set of them that a mode uses.
    # Each one covers the periods until the breaks begin to repeat, and then one cycle.
    resource_sets = set()
    for activity in instance.activities:
        for mode in activity.ways():
            resource_sets.add(frozenset(with_breaks.intersection(mode.demand)))
    max_periods = MAX_SHIFT_CELLS // (len(resource_sets) + len(with_breaks))
    beginning, cycle = extent(instance)
    if beginning + cycle > max_periods:
        message = f"the breaks take more than {max_periods:,} periods to end or to repeat together"
        fix = "Use longer periods, leave out distant dates, or give breaks the same `every`."
        yield Issue(code="out-of-range", loc=("resources",), message=message, fix=fix)
        return

    shifts = Shifts(instance)
    for index, activity in enumerate(instance.activities):
        if not _has_fitting_mode(instance, activity, shifts):
            yield _unfit_activity(instance, index, with_breaks)


def _has_fitting_mode(instance: Fields, activity: Activity, shifts: Shifts) -> bool:
    """Return whether the breaks allow some start for at least one mode of an activity."""
    for mode in activity.ways():
        duration = instance.periods(mode.duration)
        if not duration:
            return True
        shift = shifts.of(mode.demand)
        if shift is None or shift.last_start(duration, pauses=activity.pauses) >= 0:
            return True
    return False


def _unfit_activity(instance: Fields, index: int, with_breaks: set[str]) -> Issue:
    """Return the error for an activity that never fits between breaks, by its first mode."""
    activity = instance.activities[index]
    first_mode = activity.ways()[0]
    resources = sorted(with_breaks.intersection(first_mode.demand))
    names = ", ".join(f"`{name}`" for name in resources)

    unbroken = 1 if activity.pauses else instance.periods(first_mode.duration)
    if unbroken == 1:
        lacking = "period"
        fix = "Shorten the breaks."
    else:
        lacking = f"{unbroken} periods in a row"
        fix = "Shorten the breaks, or set `pauses: true`."

    message = f"the recurring breaks of {names} leave `{activity.name}` no {lacking}"
    if len(activity.modes) > 1:
        message += " for its first mode, and no other mode fits"
    return Issue(code="break-invalid", loc=("activities", index), message=message, fix=fix)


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
