"""The input fields: activities, the resources that they share, and time lags.

Times are integer numbers of periods. With a `calendar`, they may also be texts such as `3 d` or
`2027-03-01`. These stay texts in the records; `Fields.periods` and `Fields.moment` convert them.
"""

import re
from collections.abc import Mapping
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import Field, GetCoreSchemaHandler, GetJsonSchemaHandler
from pydantic_core import core_schema

from planner.models.base.field_errors import field_error
from planner.models.base.instance import Instance
from planner.models.base.numbers import WHOLE
from planner.models.base.record import Name, Record
from planner.models.rcpsp.calendar import DAY, LENGTH, ONE_OR_MORE, Calendar, DayOff, checked_date

LONGEST = 1_000_000
"""The longest duration and the longest lag, in periods."""

# `WHOLE` also accepts integers that are written as `1_000` or `1e6`.
Periods = Annotated[int, Field(strict=True, ge=0, le=LONGEST), WHOLE]
"""A duration in whole periods."""
Lag = Annotated[int, Field(strict=True, ge=-LONGEST, le=LONGEST), WHOLE]
"""A difference of two starts in whole periods."""
Units = Annotated[int, Field(strict=True, ge=0, le=10_000_000), WHOLE]
"""An amount of a resource."""


class _OrLength:
    """A pydantic annotation that accepts a length such as `3 d`, or else the type `number`."""

    def __init__(self, number: Any) -> None:
        self._number = number

    @staticmethod
    def _read(value: object, read_number: core_schema.ValidatorFunctionWrapHandler) -> object:
        if isinstance(value, str) and LENGTH.fullmatch(value):
            return value.strip()

        # A number with an unknown unit, such as `3 months`, gets its own message. The pattern
        # leaves out hexadecimal numbers, such as `0x1f`.
        if isinstance(value, str) and re.fullmatch(r"-?\d(?![xX]).{0,30}[a-zA-Z]", value):
            fix = (
                "Write an integer number of periods, or one number with `min`, `h`, `d` or "
                "`weeks`: `1.5 d`."
            )
            raise field_error("calendar-value", f"`{value}` is not a duration", fix)
        return read_number(value)

    def __get_pydantic_core_schema__(
        self, source: object, handler: GetCoreSchemaHandler
    ) -> core_schema.CoreSchema:
        unchanged = core_schema.plain_serializer_function_ser_schema(lambda value: value)
        return core_schema.no_info_wrap_validator_function(
            self._read, handler.generate_schema(self._number), serialization=unchanged
        )

    def __get_pydantic_json_schema__(
        self, schema: core_schema.CoreSchema, handler: GetJsonSchemaHandler
    ) -> dict[str, Any]:
        return {**handler(schema), "type": ["integer", "string"]}


class _OrDate(_OrLength):
    """Like `_OrLength`, but also accepts a date. A length counts from the project's start."""

    @staticmethod
    def _read(value: object, read_number: core_schema.ValidatorFunctionWrapHandler) -> object:
        # pandas and spreadsheets write a day as its midnight: `2027-03-01 00:00:00`.
        day = re.sub(r"[ T]00:00:00$", "", value.strip()) if isinstance(value, str) else ""
        if DAY.fullmatch(day):
            return checked_date(day)

        # Other dates, such as `1/3/2027` or `2027-03-01 12:00`, get their own message.
        if isinstance(value, str) and re.match(r"\s*\d+[-/.]\d+[-/.]\d", value):
            fix = "Write a day as `2027-03-01`, or the working time since the start: `12 h`."
            raise field_error("calendar-value", f"`{value[:40]}` is not a date without a time", fix)
        return _OrLength._read(value, read_number)


Length = Annotated[int | str, _OrLength(Periods)]  # A duration.
Distance = Annotated[int | str, _OrLength(Lag)]  # A lag, which may be negative.
Moment = Annotated[int | str, _OrDate(Periods)]  # A point in time.
Due = Annotated[int | str, _OrDate(Lag)]  # A due time, which may precede the project's start.


class ResolvedMode(NamedTuple):
    """One way to execute an activity, with the activity's defaults filled in."""

    name: str | None
    """`None` for an activity without `modes`."""
    duration: int | str
    demand: dict[str, int]
    """Units by resource, without zeros."""


def _nonzero(demand: Mapping[str, int]) -> dict[str, int]:
    return {resource: units for resource, units in demand.items() if units}


class Break(Record):
    """Periods in which a resource is unavailable."""

    begin: Periods = Field(alias="from")
    """First period of the break."""
    end: Periods = Field(alias="to")
    """First period after the break."""
    every: Periods | None = None
    """If given, the break repeats indefinitely with this interval."""


class Resource(Record):
    """A renewable resource with a constant capacity, or a budget for the whole project."""

    name: Name
    """Name used in the demands of activities."""
    capacity: Units
    """Units available at any time; for a budget, units available in total."""
    renewable: Annotated[bool, Field(strict=True)] = True
    """`false` makes it a non-renewable resource (a budget), such as money."""
    breaks: Annotated[tuple[Break, ...], Field(max_length=10_000)] = ()
    """When it is unavailable, in periods."""
    days_off: Annotated[tuple[DayOff, ...], Field(max_length=1000), ONE_OR_MORE] = ()
    """Days of the `calendar` on which it is unavailable: `fri`, `2027-03-08`, `2027-08-02 to
    2027-08-13`."""

    @property
    def has_breaks(self) -> bool:
        """Whether it is ever off while the project works."""
        return bool(self.breaks or self.days_off)


class Mode(Record):
    """One way to execute an activity."""

    name: Name | None = None
    """Name shown in tables; defaults to its number, from 1."""
    duration: Length
    """Working time of the activity in this mode."""
    demand: Mapping[Name, Units] = {}
    """Units of each resource; those not listed here default to the activity's `demand`."""


class Activity(Record):
    """An activity. It is not preempted, except by breaks of its resources."""

    name: Name
    """Unique name."""
    duration: Length | None = None
    """Working time in periods, or with a `calendar` also `4 h`, `3 d`, `2 weeks`. Zero makes it
    a milestone, which uses no resources. Required unless there are `modes`."""
    demand: Mapping[Name, Units] = {}
    """Units of each resource that it uses from start to end, or consumes from a budget."""
    successors: tuple[Name, ...] = ()
    """Activities that may start no earlier than this one ends."""
    modes: Annotated[tuple[Mode, ...], Field(max_length=100)] = ()
    """Alternative modes; the plan chooses one."""
    pauses: Annotated[bool, Field(strict=True)] = True
    """Whether it may pause during a break of its resources; if not, it must fit between two
    breaks."""
    earliest_start: Moment | None = None
    """Release time: it may not start earlier. In periods since the project's start, or with a
    `calendar` also `2 weeks` or a date (the start of that day)."""
    latest_end: Moment | None = None
    """Hard deadline: it must have ended by then. A date means the end of that day."""
    due: Due | None = None
    """Soft deadline: each period by which it ends later adds `weight` to the weighted tardiness.
    A date means the end of that day."""
    weight: Units = 1
    """Cost of each period after `due`."""

    def ways(self) -> list[ResolvedMode]:
        """Return the modes with defaults filled in; an activity without `modes` has one."""
        if not self.modes:
            return [ResolvedMode(None, self.duration or 0, _nonzero(self.demand))]

        resolved = []
        for number, mode in enumerate(self.modes, 1):
            demand = _nonzero({**self.demand, **mode.demand})
            resolved.append(ResolvedMode(mode.name or str(number), mode.duration, demand))
        return resolved


class TimeLag(Record):
    """Minimum and maximum time between the starts of two activities.

    Give at least one of `min` and `max`; both may be negative. Contradictory lags are not an input
    error: the result is `infeasible` and names them.
    """

    source: Name = Field(alias="from")
    """Activity from whose start the lag is measured."""
    target: Name = Field(alias="to")
    """Activity whose start is constrained."""
    min: Distance | None = None
    """The target starts at least this long after the source starts."""
    max: Distance | None = None
    """The target starts at most this long after the source starts."""


class Fields(Instance):
    """The input fields of an instance."""

    problem: Literal["rcpsp"]
    schema_version: Literal[1, 2]
    resources: Annotated[tuple[Resource, ...], Field(max_length=100)] = ()
    """Resources that the activities share."""
    activities: Annotated[tuple[Activity, ...], Field(min_length=1, max_length=10_000)]
    """The activities to schedule."""
    time_lags: Annotated[tuple[TimeLag, ...], Field(max_length=100_000)] = ()
    """Minimum and maximum start-to-start lags."""
    calendar: Calendar | None = None
    """Start date, working days and hours: gives dates, and lets durations and lags have units."""
    objective: Literal["makespan", "weighted_tardiness"] = "makespan"
    """What to minimise: the end of the last activity, or the sum of `weight` times the periods by
    which an activity ends after its `due`."""

    def moment(self, time: int | str, *, is_end: bool) -> int:
        """Return a valid point in time in periods; a date is the start or the end of its day."""
        if isinstance(time, str) and DAY.fullmatch(time):
            assert self.calendar is not None
            return self.calendar.periods_until(time, inclusive=is_end)
        return self.periods(time)

    def periods(self, length: int | str) -> int:
        """Return a valid duration or lag in periods."""
        if isinstance(length, int):
            return length
        assert self.calendar is not None
        return int(self.calendar.periods(length))
