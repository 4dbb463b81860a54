"""`problems`, `methods` and `new`: what can be planned, how, and where to begin."""

import os
from pathlib import Path

from planner.catalog import Problem, get
from planner.catalog import problems as _problems
from planner.models.base.errors import refuse
from planner.solvers.contract import Method

FAULTS = {
    "file-exists": (
        "The file to write exists already.",
        "`planner new ... -o old.yaml`",
        "Choose another name.",
    ),
    "file-unwritable": (
        "The file cannot be written.",
        "a folder that is not there",
        "Choose another place.",
    ),
}


def problems() -> tuple[Problem, ...]:
    """Return every registered problem."""
    return _problems()


def methods(problem: str) -> tuple[Method, ...]:
    """Return the methods of a problem, by its name; raises `InputError` (`problem-unknown`)."""
    found: tuple[Method, ...] = get(problem).solver_room().METHODS
    return found


def new(problem: str, path: str | Path | None = None) -> str:
    """Return a commented instance to begin with; with `path`, also write it to a new file.

    Raises `InputError` (`problem-unknown`; `file-exists` if there is such a file).
    """
    text = get(problem).template()
    if path is not None:
        from planner.loading.output import unwritable, write_file

        if os.path.lexists(path):
            raise refuse("file-exists", f"`{path}` exists already", "Choose another name.")
        try:
            write_file(Path(path), text)
        except OSError as error:
            raise unwritable(Path(path), error) from None
    return text
