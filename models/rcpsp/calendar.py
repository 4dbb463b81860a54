"""The working calendar: converts between periods, lengths such as `3 d`, and dates.

A *period* is the schedule's unit of time. Periods count working time only, so the search never sees
nights, weekends or holidays. Period t lies on working day t // `per_day`, which numpy's
business-day functions turn into a date. `times` is always a vector (k,) of period numbers.

Validation normalises a day to one of three texts: `fri`, `2027-03-01`, or
`2027-12-24 to 2027-12-31`. So `isalpha` recognises a day of the week.
"""

import functools
import re
from collections.abc import Iterable
from datetime import date
from fractions import Fraction
from typing import Annotated, Any, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import AfterValidator, Field, model_validator

from planner.models.base.arrays import IntArray
from planner.models.base.field_errors import field_error
from planner.models.base.record import ListValidator, Record

LENGTH = re.compile(
    r"\s*([-+]?\d{1,9}(?:\.\d{1,6})?)\s*(min(?:ute)?s?|h|h(?:ou)?rs?|d|days?|w|w(?:ee)?ks?)\s*",
    re.IGNORECASE,
)
"""A number and a unit of time, such as `1.5 d`."""
WEEK = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
DAY = re.compile(r"\d{4}-\d\d-\d\d")
"""A date, such as `2027-03-01`."""
_DATES = re.compile(r"(\d{4}-\d\d-\d\d)(?:\s*(?:to|-|/|\.\.)\s*(\d{4}-\d\d-\d\d))?")
"""A date, or a range such as `2027-12-24 to 2027-12-31`."""
_HOURS = re.compile(r"(\d\d?)(?::([0-5]\d))?\s*(?:-|\u2013|to)\s*(\d\d?)(?::([0-5]\d))?")
"""`08:00-12:30` or `8 to 12`. Captures the hour and any minutes of both ends."""
_MAX_DAYS_IN_RANGE = 3660
"""About ten years."""
_DATE_LENGTH = 10
"""Characters in a date such as `2027-03-01`."""
_EPOCH_WEEKDAY = 3
"""numpy counts days from 1970-01-01, a Thursday, which has this index in `WEEK`."""


def _checked_weekday(text: str) -> str:
    """Return a day of the week as three lower-case letters, or raise a validation error."""
    if len(text) < 3 or not any(day.startswith(text.lower()) for day in WEEK):
        fix = "Write `mon`, `tue`, ... `sun`, one per entry."
        raise field_error("calendar-value", f"`{text}` is not a day of the week", fix)
    return text[:3].lower()


def checked_date(text: str) -> str:
    """Return a date in the form `2027-03-01`, or raise a validation error."""
    try:
        return date.fromisoformat(text).isoformat()
    except ValueError:
        fix = "Write year, month and day: `2027-03-01`."
        raise field_error("calendar-value", f"`{text}` is not a date", fix) from None


def _checked_dates(text: str) -> str:
    """Return a date or a range of dates in its normal form, or raise a validation error."""
    match = _DATES.fullmatch(text)
    if match is None:
        return checked_date(text)
    first_text, last_text = match.groups()
    if last_text is None:
        return checked_date(text)

    first = date.fromisoformat(checked_date(first_text))
    last = date.fromisoformat(checked_date(last_text))
    if not 0 <= (last - first).days <= _MAX_DAYS_IN_RANGE:
        message = f"`{text}` ends before it begins, or more than ten years later"
        raise field_error("calendar-value", message, "Write the first day, `to`, and the last day.")
    return f"{first} to {last}"


def _checked_day_off(text: str) -> str:
    return _checked_weekday(text) if text[:1].isalpha() else _checked_dates(text)


def _minutes_of_day(hours: str) -> range:
    """Return the minutes since midnight that a text such as `08:00-12:00` covers."""
    match = _HOURS.fullmatch(hours)
    if match is not None:
        begin_hour, begin_minute, end_hour, end_minute = map(int, match.groups("0"))
        begin = 60 * begin_hour + begin_minute
        end = 60 * end_hour + end_minute
        if begin < end <= 24 * 60:
            return range(begin, end)

    fix = "Write `08:00-17:00`; a night is `00:00-06:00` and `22:00-24:00`."
    raise field_error("calendar-value", f"`{hours}` is not a time range within one day", fix)


def _all_days(texts: Iterable[str]) -> NDArray[np.datetime64]:
    """Return every day of some dates and ranges of dates."""
    days = [np.array([], "datetime64[D]")]
    for text in texts:
        # For a single date, the first and the last day are the same.
        first = np.datetime64(text[:_DATE_LENGTH])
        last = np.datetime64(text[-_DATE_LENGTH:])
        days.append(np.arange(first, last + np.timedelta64(1, "D")))
    return np.concatenate(days)


_Text = Annotated[str, Field(strict=True, max_length=40)]
DayOff = Annotated[_Text, AfterValidator(_checked_day_off)]
ONE_OR_MORE = ListValidator(lambda value: [value] if isinstance(value, str) else value)
"""Lets a single text stand for a list of one."""


class Calendar(Record):
    """The working calendar. Durations and lags count working time only."""

    start: Annotated[_Text, AfterValidator(checked_date)]
    """Start date, such as `2027-03-01`; period 0 is on the first working day from then on."""
    period: _Text = "1 d"
    """The unit of bare numbers and of the makespan: `1 d`, or a fraction of it such as `1 h` or
    `30 min`."""
    days: Annotated[
        tuple[Annotated[_Text, AfterValidator(_checked_weekday)], ...],
        Field(min_length=1, max_length=7),
    ] = ("mon", "tue", "wed", "thu", "fri")
    """Working days; together they are `1 week`."""
    hours: Annotated[tuple[_Text, ...], Field(min_length=1, max_length=24), ONE_OR_MORE] = (
        "09:00-17:00",
    )
    """Working hours of a day, in local time; together they are `1 d`."""
    holidays: Annotated[
        tuple[Annotated[_Text, AfterValidator(_checked_dates)], ...],
        Field(max_length=1000),
        ONE_OR_MORE,
    ] = ()
    """Dates on which nobody works, or ranges such as `2027-12-24 to 2027-12-31`."""

    @model_validator(mode="after")
    def _check_period(self) -> Self:
        day = len(self.clock)
        # A text that is no length counts as 0 minutes, and is refused below.
        minutes = self.minutes(self.period) if LENGTH.fullmatch(self.period) else 0
        is_positive_integer = minutes > 0 and minutes % 1 == 0
        if not is_positive_integer or day % minutes != 0:
            message = f"the period `{self.period}` does not divide a working day of {day} minutes"
            raise field_error(
                "calendar-value", message, "Write `1 d`, or a number of minutes that divides it."
            )
        return self

    @functools.cached_property
    def clock(self) -> tuple[int, ...]:
        """Each working minute of a day, counted from midnight: 540 to 1019 for `09:00-17:00`."""
        return tuple(sorted({minute for hours in self.hours for minute in _minutes_of_day(hours)}))

    @functools.cached_property
    def per_day(self) -> int:
        """Periods of a working day."""
        return len(self.clock) // self.minutes(self.period)

    @property
    def per_week(self) -> int:
        """Periods of a week without holidays."""
        return self.per_day * len(set(self.days))

    def minutes(self, length: str) -> Fraction:
        """Return the working minutes of a text that matches `LENGTH`."""
        ((number, unit),) = LENGTH.findall(length)
        day = len(self.clock)
        minutes_by_initial = {"m": 1, "h": 60, "d": day, "w": day * len(set(self.days))}
        return Fraction(number) * minutes_by_initial[unit[0].lower()]

    def periods(self, length: str) -> Fraction:
        """Return the periods of a text that matches `LENGTH`."""
        return self.minutes(length) * self.per_day / len(self.clock)

    def periods_until(self, day: str, *, inclusive: bool) -> int:
        """Return the periods before a date, or up to its end; negative before the `start`."""
        first = np.datetime64(self.start)
        end = np.datetime64(day)
        if inclusive:
            end += np.timedelta64(1, "D")

        days = np.busday_count(min(first, end), max(first, end), busdaycal=self._working_days())
        return int(days if end >= first else -days) * self.per_day

    def begins(self, times: IntArray) -> NDArray[Any]:
        """Return the date on which each period begins, with the time if a day has several."""
        return self._date_texts(times, is_end=False)

    def ends(self, times: IntArray) -> NDArray[Any]:
        """Return the date on which work that lasts until each time ends.

        This is the end of the preceding period, so it is Friday rather than Monday morning. Time 0
        has no such period, and gives the project's start.
        """
        return np.where(times > 0, self._date_texts(times - 1, is_end=True), self.begins(times))

    def regular_from(self, days_off: Iterable[str]) -> int:
        """Return a period from which all weeks are alike.

        It lies after all holidays, and after all dates among `days_off`.
        """
        last_day = self.start
        for text in (*self.holidays, *days_off):
            if not text.isalpha():
                last_day = max(last_day, text[-_DATE_LENGTH:])

        days_before = int(np.busday_count(self.start, last_day, busdaycal=self._working_days()))
        return (days_before + 1) * self.per_day

    def is_off(self, days_off: tuple[str, ...], times: IntArray) -> NDArray[np.bool_]:
        """Return whether each period (k,) lies on one of some dates or days of the week."""
        weekdays_off = [number for number, day in enumerate(WEEK) if day[:3] in days_off]
        dates_off = _all_days(text for text in days_off if not text.isalpha())

        dates = self._dates_of(times)
        weekdays = (dates.astype(np.int64) + _EPOCH_WEEKDAY) % 7
        return np.isin(weekdays, weekdays_off) | np.isin(dates, dates_off)

    def _working_days(self) -> np.busdaycalendar:
        return np.busdaycalendar([day[:3] in self.days for day in WEEK], _all_days(self.holidays))

    def _dates_of(self, times: IntArray) -> NDArray[np.datetime64]:
        days = times // self.per_day
        return np.busday_offset(self.start, days, roll="forward", busdaycal=self._working_days())

    def _date_texts(self, times: IntArray, *, is_end: bool) -> NDArray[Any]:
        """Return the beginning or the end of each period (k,) as a text."""
        dates = self._dates_of(times)
        if self.per_day == 1:
            return dates.astype(str).astype(object)

        # Each row holds the working minutes of one period of the day.
        minutes = np.reshape(self.clock, (self.per_day, -1))
        boundary = minutes[:, -1] + 1 if is_end else minutes[:, 0]
        moments = dates + boundary[times % self.per_day].astype("timedelta64[m]")
        return np.array([str(moment).replace("T", " ") for moment in moments], object)
