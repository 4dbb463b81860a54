"""What stands between a plan and a training framework."""

import shlex
from collections.abc import Iterable
from typing import NamedTuple


class Obstacle(NamedTuple):
    """Something that a plan relies on and a launch file cannot express."""

    what: str
    """A noun phrase."""
    changes: tuple[str, ...] = ()
    """The values of `--set`, or whole options, that avoid it."""
    advice: str = ""
    """What else to do, as part of a sentence."""
    is_fatal: bool = True
    """False if the job would start, but with another time or memory than predicted."""


def described(obstacles: Iterable[Obstacle], further_changes: Iterable[str] = ()) -> str:
    """Return what cannot be expressed and, after a semicolon, all that avoids it."""
    obstacles = list(obstacles)
    changes = [*(change for each in obstacles for change in each.changes), *further_changes]
    fixes = list(dict.fromkeys(each.advice for each in obstacles if each.advice))
    if changes:
        words = (x if x.startswith("--") else f"--set {shlex.quote(x)}" for x in changes)
        options = " ".join(dict.fromkeys(words))
        fixes.insert(0, f"solve with `{options}`")
    return f"{', or '.join(each.what for each in obstacles)}; {', and '.join(fixes)}"


def other_bytes(parameter: float, gradient: float, optimizer: float) -> str:
    """Return the phrase for byte widths that a framework does not have."""
    return f"{parameter:g}-byte parameters with {gradient:g}-byte gradients and " + (
        f"{optimizer:g} bytes of optimizer state"
    )


USUAL_BYTES = (
    "training.parameter_bytes=2",
    "training.gradient_bytes=4",
    "training.optimizer_bytes=12",
)
"""The widths that every framework has."""

OTHER_MODEL = (
    "to train a different model of this shape, solve again: change what is named under "
    "`model.settings` with `--set`, or drop all settings with `--set model.settings=null`"
)
"""The advice for a model that no framework builds."""
