"""Names for the files that suggested commands write, so that following one replaces nothing.

Even an earlier export is spared, since the user may have edited it.
"""

import glob
import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from planner.results.writing.commands import path_argument

if TYPE_CHECKING:
    from planner.formats.applicable import MainExport

_SIDE_FILES = (
    "{stem}.*.conf",
    "{stem}.example-*",
    "{stem}.cluster.yaml",
    "{stem}.serve.sh",
    "{name}.*",
)
"""What exports write beside the named file, such as a switch's configuration or a host file."""


def unused(file: str | Path) -> Path:
    """Return the path if it is free, or else the first free one of `NAME_2.EXT`, `NAME_3.EXT`..."""
    wanted = Path(file)
    path = wanted
    number = 1
    while _is_taken(path):
        number += 1
        path = wanted.with_stem(f"{wanted.stem}_{number}")  # A script can still be imported.
    return path


def _is_taken(path: Path) -> bool:
    stem = glob.escape(path.stem)
    name = glob.escape(path.name)
    patterns = (pattern.format(stem=stem, name=name) for pattern in _SIDE_FILES)
    with suppress(OSError):  # The current folder may be unreadable.
        if any(any(path.parent.glob(pattern)) for pattern in patterns):
            return True
    return os.path.lexists(path)


def output_unless_free(default: Path) -> list[str]:
    """Return `-o` with an unused name if a command's default output exists, or else nothing."""
    return ["-o", path_argument(unused(default))] if os.path.lexists(default) else []


def report_name(file: Path) -> Path:
    """Return the default name of the report of a result or a study."""
    return Path(f"{file.stem.removesuffix('.result')}.report.html")


def with_unused_files(export: "MainExport | None") -> "MainExport | None":
    """Return an export whose files do not exist in the current folder."""
    if export is None:
        return None
    companions = {name: str(unused(file)) for name, file in export.companions.items()}
    return export._replace(file=str(unused(export.file)), companions=companions)
