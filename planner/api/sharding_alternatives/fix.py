"""The records of an alternative to a sharding: what to change, and how to ask for it."""

import json
import shlex
from typing import Any

from planner.models.base.record import Record


class Fix(Record):
    """A change with which an infeasible instance has a plan."""

    label: str
    """The change in a few words."""
    overrides: dict[str, Any]
    """The new values by path, for `overrides=` or `--set`; none if only `command` applies."""
    command: str | None = None
    """The same question as a `planner train` command, where it has that form."""
    changes_training: bool = False
    """Whether the trained model differs, beyond the order of rounding."""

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
