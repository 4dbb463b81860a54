"""The rule of all importers: every column, cell and key is used, refused or named.

So is every default that stands for an empty cell. A note is logged as a warning, and `import_file`
adds it to the header of the instance.
"""

import contextlib
import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextvars import ContextVar

from planner.loading.data_files.tables import Row, Table
from planner.loading.words import choices, in_lines, printable, shorten, with_values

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


def note_unused(columns: Sequence[str], rows: Sequence[Row], unused: Collection[str]) -> None:
    """Name the unused columns of a table, each with a few of its values."""
    places = [at for at, name in enumerate(columns) if name in unused]
    if shown := [with_values(columns[at], (row.cells[at] for row in rows)) for at in places]:
        note(f"Columns not used: {'; '.join(shown)}.")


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


def unknown_keys(
    value: object, known: Collection[str], named: Mapping[str, int], levels: int = 0
) -> Iterator[str]:
    """Yield the keys that are not `known`; below a key of `named`, so many levels are names."""
    if isinstance(value, list):
        for item in value:
            yield from unknown_keys(item, known, named)
    for key, item in value.items() if isinstance(value, dict) else ():
        if levels or key in known or key in named:
            yield from unknown_keys(item, known, named, levels - 1 if levels else named.get(key, 0))
        else:
            yield key


def note_unused_keys(keys: Iterable[str], what: str = "Keys", *, is_warning: bool = True) -> None:
    """Name keys of a file that were not read, each once."""
    if distinct := dict.fromkeys(keys):
        text = f"{what} not used: {choices(map(shorten, distinct), most=30)}."
        note(printable(text), is_warning=is_warning)
