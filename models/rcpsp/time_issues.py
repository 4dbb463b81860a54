"""Validation errors of times that are written as texts: lengths such as `3 d`, and dates.

A project counts time in *periods*. A text needs a `calendar`, which converts it to periods. The
result must lie within `LONGEST` periods of 0, and a length must be an integer number of periods.
"""

import math
from collections.abc import Iterator
from fractions import Fraction

from planner.models.base.errors import Issue
from planner.models.rcpsp.calendar import DAY, Calendar
from planner.models.rcpsp.fields import LONGEST, Fields

Loc = tuple[str | int, ...]
"""The path of a field, such as `("activities", 3, "duration")`."""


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


def length_issues(instance: Fields) -> Iterator[Issue]:
    """Yield the errors of times that are written as texts, such as `3 d` or `2027-03-01`."""
    texts = [(loc, value) for loc, value in _time_fields(instance) if isinstance(value, str)]
    calendar = instance.calendar
    if calendar is None:
        yield from _missing_calendar_issues(instance, texts)
        return

    for loc, text in texts:
        if DAY.fullmatch(text):  # A date, such as `2027-03-01`.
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
        minutes_per_day = len(calendar.clock)  # One entry per working minute.
        divisor = math.gcd(60, minutes_per_day, *map(int, minutes))
        period = "1 h" if divisor == 60 else f"{divisor} min"
        fix = f"Set `period: {period}` in the `calendar`; bare numbers are then in this unit."

    loc, text = fractional[0]
    message = f"`{text}` is not a multiple of the period `{calendar.period}`"
    yield Issue(code="period-too-coarse", loc=loc, message=message, fix=fix)
