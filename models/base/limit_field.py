"""The field of an instance that makes the solver keep a metric within a limit."""

import math
from collections.abc import Callable
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Literal

from planner.models.base.quantities import Dimension


@dataclass(frozen=True, slots=True)
class LimitField:
    """A field that excludes exactly the plans whose metric is beyond a limit."""

    path: str
    side: Literal["at_most", "at_least"] = "at_most"
    unit: Dimension | None = None
    """The dimension of a field that is written with a unit."""
    is_count: bool = False
    in_force: Callable[[Any], float | None] | None = None
    """Returns an instance's current limit, if a keyword or a default may stand for the number."""
    value_for: Callable[[Any, float], float | None] | None = None
    """From an instance and a limit on the metric to the field's value, where the two may differ;
    `None` if the field does not limit the metric in that instance."""

    def tightened(self, instance: Any, limit: float) -> float | str | None:
        """Return the value to write for a limit in base units; `None` unless that is tighter."""
        value = self.value_for(instance, limit) if self.value_for else limit
        if value is None:
            return None
        if self.is_count:
            value = math.floor(value)

        read_limit = self.in_force or attrgetter(self.path)
        current = read_limit(instance)
        sign = 1 if self.side == "at_most" else -1
        if current is not None and sign * current <= sign * value:
            return None
        return f"{value!r} {self.unit.unit}" if self.unit else value
