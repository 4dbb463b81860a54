"""Notes on the input that an importer did not use, or filled with a default.

No importer drops data silently: every column, cell and key is used, refused, or named in a note.
A note is logged as a warning, and `import_file` adds it to the header of the instance.
"""

import contextlib
import logging
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import replace

from planner.loading.data_files.tables import Row, Table
from planner.loading.words import choices, in_lines, printable, shorten, with_values

log = logging.getLogger(__name__)

_NOTES: ContextVar[list[str]] = ContextVar("notes")
_COMMENT_CELL = re.compile(r"#\D")
"""The first cell of a comment, such as `# spare racks`; `#1` is a number instead."""


@contextlib.contextmanager
def collected_notes() -> Iterator[list[str]]:
    """Collect the notes of one import."""
    token = _NOTES.set([])
    try:
        yield _NOTES.get()
    finally:
        _NOTES.reset(token)


def note(text: str, *, is_warning: bool = True) -> None:
    """Add a note to the header of the imported file; a warning also goes to the log."""
    _NOTES.get([]).append(text)  # Outside an import, there is no header to add it to.
    if is_warning:
        log.warning("%s", text)


def without_comments(table: Table, needed: Collection[str]) -> Table:
    """Return a table without the rows that begin with `#`, and note their lines.

    `needed` names the columns that the format requires.
    """
    comment_lines = {line for line, cells in table.rows if _COMMENT_CELL.match(cells[0])}

    # If the first column is optional, a cell such as `#A1` is more likely a label.
    if not comment_lines or table.columns[0] not in needed:
        return table

    note(f"Left out as a comment: {in_lines(sorted(comment_lines))}.")
    return replace(table, rows=[row for row in table.rows if row.line not in comment_lines])


def note_unused(columns: Sequence[str], rows: Sequence[Row], unused: Collection[str]) -> None:
    """Note the unused columns of a table, each with a few of its values."""
    descriptions = []
    for column, name in enumerate(columns):
        if name in unused:
            descriptions.append(with_values(name, (row.cells[column] for row in rows)))
    if descriptions:
        note(f"Columns not used: {'; '.join(descriptions)}.")


def note_defaults(table: Table, defaults: Mapping[str, str]) -> None:
    """Note the empty cells of the columns in `defaults`, and the value that they are read as.

    `defaults` and `table.columns` use the importer's names; the note quotes the user's headings.
    """
    # Columns with the same empty lines and the same default share one note.
    headings_by_clause: dict[str, list[str]] = {}
    for column, name in enumerate(table.columns):
        if name not in defaults:
            continue
        empty_lines = [row.line for row in table.rows if not row.cells[column]]
        if empty_lines:
            clause = f"in {in_lines(empty_lines)} are read as {defaults[name]}"
            headings_by_clause.setdefault(clause, []).append(table.header.cells[column])

    for clause, headings in headings_by_clause.items():
        note(f"Empty cells of {choices(headings, len(headings))} {clause}.")


def unknown_keys(
    value: object, known: Collection[str], named: Mapping[str, int] = {}, levels: int = 0
) -> Iterator[str]:
    """Yield the keys of JSON or YAML data, at any depth, that the importer does not know.

    Parameters
    ----------
    known
        The keys that the importer reads.
    named
        Further known keys, each with the number of levels below it whose keys the user chooses.
        For `{"demands": {"Berlin": {"Paris": 3}}}`, it is `{"demands": 2}`.
    levels
        The number of such levels that begin at `value` itself.
    """
    if isinstance(value, list):
        for item in value:
            yield from unknown_keys(item, known, named)
    elif isinstance(value, dict):
        for key, item in value.items():
            if levels:
                yield from unknown_keys(item, known, named, levels - 1)
            elif key in known or key in named:
                yield from unknown_keys(item, known, named, named.get(key, 0))
            else:
                yield str(key)


def note_unused_keys(keys: Iterable[str], what: str = "Keys", *, is_warning: bool = True) -> None:
    """Note each unread key of a file once; `what` is the format's word for them."""
    distinct_keys = dict.fromkeys(keys)
    if distinct_keys:
        text = f"{what} not used: {choices(map(shorten, distinct_keys), most=30)}."
        note(printable(text), is_warning=is_warning)
