"""How reasons write activities and times."""

import numpy as np

from planner.models.rcpsp.calendar import Calendar
from planner.models.rcpsp.view import View

SHOWN = 12
"""Names written out in one reason."""


def listed(view: View, numbers: list[int]) -> str:
    """Return the names of the first few activities, without the origin of time windows."""
    if view.has_origin:
        numbers = [each for each in numbers if each != view.activities - 1]
    shown = ", ".join(view.names[each] for each in numbers[:SHOWN])
    return shown + (f" and {len(numbers) - SHOWN} more" if len(numbers) > SHOWN else "")


def dated(calendar: Calendar | None, time: int, *, is_end: bool) -> str:
    """Return a time in periods, followed by its date if there is a calendar."""
    if calendar is None or time < is_end:  # Nothing ends before the first period does.
        return str(time)
    times = np.array([time], np.int64)
    return f"{time} ({(calendar.ends(times) if is_end else calendar.begins(times))[0]})"
