"""The records of advice: what to change, and how to ask for it."""

import json
import shlex
from typing import Any

from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.record import Record


class Fix(Record):
    """A change with which an infeasible instance has a plan."""

    label: str
    """The change in a few words."""
    overrides: dict[str, Any]
    """The new values by path, for `overrides=` or `--set`."""
    command: str | None = None
    """The same question as a `planner train` command, where it has that form."""
    changes_training: bool = False
    """Whether the trained model differs, beyond the order of rounding."""
    step_time: float | None = None
    """Predicted seconds after the change; `None` if only communication is timed."""

    def with_step_time(self, seconds: float | None) -> "Fix":
        """Return the fix with the step time of its plan, which the label then states."""
        if seconds is None:
            return self
        label = f"{self.label} ({readable(seconds, DURATION)} per step)"
        return self.model_copy(update={"label": label, "step_time": seconds})

    @property
    def usage(self) -> str:
        """The command, or else the options to add to `planner solve`."""
        if self.command:
            return self.command

        words = []
        for path, value in self.overrides.items():
            text = value if isinstance(value, str) else json.dumps(value)
            words += ["--set", f"{path}={text}"]
        return shlex.join(words)


class FasterLayout(Fix):
    """A plan of `heterogeneous_training` that beats the best sharding on the same devices."""

    step_time: float
    """Predicted seconds; the full search of `command` may find a faster plan."""
    speedup: float
    """The sharding's step time divided by `step_time`."""
