"""Reads a request trace: a table with the arrival time and the model of each request.

    timestamp,model
    2026-03-01 14:00:09,chat
    2026-03-01 14:00:11,code

A time may be a date, a duration such as `250 ms`, or a *bare* number. A bare number has the unit in
the column's heading (`time_ms`), or else the trace's `unit`, or else seconds.
"""

import logging
import re
from datetime import UTC, datetime
from typing import Annotated

import numpy as np
from pydantic import BeforeValidator, Field
from pydantic_core import PydanticCustomError

from planner.models.base.arrays import FloatArray
from planner.models.base.field_errors import field_error
from planner.models.base.quantities import DURATION, factor_of, parse
from planner.models.base.record import Name, Record
from planner.models.base.rows import Rows, find_headings
from planner.models.base.sidecar import Sidecar

_TIME_HEADINGS = ("time", "timestamp", "arrival_time", "datetime", "ts")
_MODEL_HEADINGS = ("model", "model_name", "model_id")
_YEAR_FIRST = re.compile(r"^(\d{4})[-/.](\d\d?)[-/.](\d\d?)[ T]+(\d\d?):")
"""The year, month, day and hour of a date such as `2026/3/1 9:30`."""
_WITH_UNIT = re.compile(r"[\d.]+\s*[^\W\d]+")
"""A number followed by letters, such as `250 ms`."""
_SPREADSHEET_DAYS = range(43_831, 51_136)
"""The years 2020 to 2039 as day numbers, which is how spreadsheets store dates."""

log = logging.getLogger(__name__)


def _is_bare(cell: str) -> bool:
    """Return whether a cell is neither a date nor a duration with its own unit."""
    return ":" not in cell and not _WITH_UNIT.fullmatch(cell)


def _seconds(cell: object) -> object:
    """Return a duration or a date (UTC unless it names a zone) in seconds; a number stays."""
    if not isinstance(cell, str):
        return cell
    if _WITH_UNIT.fullmatch(cell):
        return parse(cell, DURATION)

    try:
        if _is_bare(cell):
            return float(cell)
        # ISO 8601 needs hyphens, and two digits for the month, the day and the hour.
        iso = _YEAR_FIRST.sub(lambda date: "{}-{:0>2}-{:0>2}T{:0>2}:".format(*date.groups()), cell)
        moment = datetime.fromisoformat(iso.removesuffix(" UTC"))
    except ValueError:
        fix = "Write seconds, or year first as in `2026-03-01 14:00:09`."
        raise field_error(
            "sidecar-table", "this is neither a number nor an unambiguous date and time", fix
        ) from None
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


class Request(Record):
    """A row of the trace."""

    time: Annotated[float, Field(allow_inf_nan=False), BeforeValidator(_seconds)]
    model: Name


def read_trace(trace: Sidecar) -> tuple[Rows, FloatArray]:
    """Return the rows of a trace, and the time of each in seconds; raises `RowError`.

    `trace` is a data file that the instance names, with the optional `unit` given beside it.
    """
    arrays = trace.content.arrays  # The cells of each column, by heading.
    heading_units = _time_columns(trace)
    time_heading = next(iter(heading_units), "time")
    model_heading = next((name for name in _MODEL_HEADINGS if name in arrays), "model")

    # `Rows` validates each row as a `Request`, and so applies `_seconds` to the times.
    rows = Rows(trace, Request, "trace", headings={"time": time_heading, "model": model_heading})
    if len(heading_units) > 1:
        message = f"any of the columns {', '.join(heading_units)} could be the arrival time"
        raise rows.error("sidecar-array", None, message, "Rename the right one to `time`.")

    # Dates and durations are now in seconds. Only bare numbers still need their unit.
    time = np.array(rows.columns["time"])
    cells = arrays[time_heading]
    is_numeric_column = cells.dtype.kind in "iuf"
    if is_numeric_column:
        is_bare = np.ones(len(cells), bool)
    else:
        is_bare = np.array([_is_bare(str(cell)) for cell in cells.tolist()])
    if not is_bare.any():
        return rows, time

    heading_unit = heading_units[time_heading]
    may_be_days = int(time.min()) in _SPREADSHEET_DAYS and int(time.max()) in _SPREADSHEET_DAYS
    if may_be_days and not (heading_unit or trace.unit):
        log.warning(
            "The times of `%s` are read as seconds, but look like the dates of a spreadsheet. "
            "Give `unit: day` or `unit: s` beside `file`.",
            trace.file,
        )

    seconds_per_unit = heading_unit or parse(f"1 {trace.unit or 's'}", DURATION)
    if trace.unit and seconds_per_unit != parse(f"1 {trace.unit}", DURATION):
        message = f"the unit is `{trace.unit}`, and `{time_heading}` names another"
        raise rows.error("sidecar-array", None, message, "Keep one of them.")
    return rows, np.where(is_bare, time * seconds_per_unit, time)


def _time_columns(trace: Sidecar) -> dict[str, float | None]:
    """Return the headings that may be the arrival time, each with its unit in seconds, if any."""
    if "time" in trace.content.arrays:
        return {"time": None}

    units: dict[str, float | None] = {}
    for name in _TIME_HEADINGS:
        # For the name `time`, the headings `time_ms` and `Time (ms)` both have the suffix `ms`.
        for heading, suffix in find_headings(trace, name, DURATION):
            # In `time_utc` and `time_stamp`, the suffix is no unit.
            if suffix in (None, "utc", "stamp"):
                units[heading] = None
                continue
            try:
                units[heading] = factor_of(str(suffix), DURATION)
            except PydanticCustomError:
                continue  # Another column, such as `time_to_first_token`.
    return units
