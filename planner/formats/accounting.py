"""The rule of all importers: every column, cell and key is used, refused or named.

So is every default that stands for an empty cell. A note is logged as a warning, and `import_file`
adds it to the header of the instance.
"""

import contextlib
import logging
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


def note_defaults(table: Table, defaults: Mapping[str, str]) -> None:
    """Name the empty cells of the columns that have a default, and what they are read as."""
    filled: dict[str, list[str]] = {}
    for at, name in enumerate(table.columns):
        if name in defaults and (lines := [row.line for row in table.rows if not row.cells[at]]):
            reading = f"in {in_lines(lines)} are read as {defaults[name]}"
            filled.setdefault(reading, []).append(table.header.cells[at])
    for reading, headings in filled.items():
        note(f"Empty cells of {choices(headings, len(headings))} {reading}.")


def unknown_keys(
    value: object, known: Collection[str], named: Mapping[str, int] = {}, levels: int = 0
) -> Iterator[str]:
    """Yield the keys that are not `known`; below a key of `named`, so many levels are names."""
    if isinstance(value, list):
        for item in value:
            yield from unknown_keys(item, known, named)
    for key, item in value.items() if isinstance(value, dict) else ():
        if levels or key in known or key in named:
            yield from unknown_keys(item, known, named, levels - 1 if levels else named.get(key, 0))
        else:
            yield str(key)


def note_unused_keys(keys: Iterable[str], what: str = "Keys", *, is_warning: bool = True) -> None:
    """Name keys of a file that were not read, each once."""
    if distinct := dict.fromkeys(keys):
        text = f"{what} not used: {choices(map(shorten, distinct), most=30)}."
        note(printable(text), is_warning=is_warning)
