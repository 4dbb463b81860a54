"""The rule of all importers: every column, cell and key is used, refused or named.

So is every default that stands for an empty cell. A note is logged as a warning, and `import_file`
adds it to the header of the instance.
"""

import contextlib
import logging
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextvars import ContextVar

from planner.loading.data_files.tables import Table
from planner.loading.words import choices, in_lines, with_values

log = logging.getLogger(__name__)

_NOTES: ContextVar[list[str]] = ContextVar("notes")


@contextlib.contextmanager
def collected_notes() -> Iterator[list[str]]:
    """Collect the notes of one import."""
    token = _NOTES.set([])
    try:
        yield _NOTES.get()
    finally:
        _NOTES.reset(token)


def note(text: str, *, is_warning: bool = True) -> None:
    """Name something in the header of the imported file and, as a warning, in the log."""
    _NOTES.get([]).append(text)
    if is_warning:
        log.warning("%s", text)


def note_unused(table: Table, used: Collection[str]) -> None:
    """Name the other columns, with a few values, and what looks like entries above the header."""
    unused = [
        with_values(name, (row.cells[at] for row in table.rows))
        for at, name in enumerate(table.columns)
        if name not in used
    ]
    if unused:
        note(f"Columns not used: {'; '.join(unused)}.")
    if table.above:
        note(f"Not used, as the header comes later: {in_lines(table.above)}.")


def empty_cells(
    table: Table, used: Collection[str], defaults: Mapping[str, str]
) -> dict[int, list[str]]:
    """Name the defaults of empty cells; return by line the headings of those that have none."""
    refused: defaultdict[int, list[str]] = defaultdict(list)
    filled: defaultdict[str, list[str]] = defaultdict(list)
    for at, (name, heading) in enumerate(zip(table.columns, table.header.cells, strict=True)):
        lines = [row.line for row in table.rows if not row.cells[at]] if name in used else []
        if name not in defaults:
            for line in lines:
                refused[line].append(heading)
        elif lines:
            filled[f"in {in_lines(lines)} are read as {defaults[name]}"].append(heading)
    for reading, headings in filled.items():
        note(f"Empty cells of {choices(headings, len(headings))} {reading}.")
    return dict(sorted(refused.items()))
