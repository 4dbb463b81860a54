"""Static analysis of the Python program that a user's command runs.

The program is read and parsed once, and never run. The resulting `OwnProgram` is all that the other
modules know of it.
"""

import ast
import warnings
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from planner.formats.frameworks.huggingface.own_device_map import DeviceMap, device_map_of
from planner.formats.frameworks.huggingface.own_flags import (
    UNREADABLE,
    declared_defaults,
    has_only_own_flags,
)
from planner.formats.source import Source

_LONGEST = 300_000
"""Characters of a program that are parsed."""


class OwnProgram(NamedTuple):
    """What the source of a program shows."""

    name: str
    """The name of its file."""
    defaults: Mapping[str, object]
    """The arguments that it declares, each with its literal default or `None`."""
    has_only_own_flags: bool
    """Whether it stops at any flag that it does not declare."""
    has_own_loop: bool
    """Whether it trains without a Trainer."""
    device_map: DeviceMap


def read_program(path: Path) -> OwnProgram:
    """Return the record of a program; raises `InputError` if the file is no text."""
    source = Source(path).text
    tree = ast.Module([], [])
    with suppress(*UNREADABLE), warnings.catch_warnings(action="ignore"):
        tree = ast.parse(source[:_LONGEST])

    defaults = declared_defaults(tree)
    return OwnProgram(
        name=path.name,
        defaults=defaults,
        has_only_own_flags=has_only_own_flags(source),
        has_own_loop=".backward(" in source and "Trainer(" not in source,
        device_map=device_map_of(source, defaults),
    )
