"""Reading of a table's column of predecessors into the field `successors` or `after`.

    name     depends_on
    design
    build    design
    test     design, build

If the records have the field `after`, it gets each row's predecessors as they are listed. If they
have `successors`, the relation is reversed: `design` gets `[build, test]`. Throughout, `form`
describes the type of one record.
"""

import re
from typing import Any

from planner.loading.validation.forms import Form, Reading, ShapeError
from planner.loading.words import match_spelling, quote, suggest

_HEADINGS = ("predecessors", "predecessor", "depends_on", "dependencies", "after")
_FIELDS = ("successors", "after")


def predecessor_column(columns: list[str], form: Form) -> str | None:
    """Return the column that lists predecessors under a name that is no field of `form`."""
    if "name" not in form.fields or form.fields.keys().isdisjoint(_FIELDS):
        return None
    others = (name for name in columns if not form.field_for(name))
    return next((name for name in others if match_spelling(name, _HEADINGS)), None)


def add_precedences(
    records: list[dict[str, Any]], column: str, cells: list[Any], form: Form, reading: Reading
) -> None:
    """Add the precedences of `column`, which has one of `cells` per record, to the records."""
    field = next(name for name in _FIELDS if name in form.fields)
    is_reversed = field == "successors"

    written_names = [record.get(_written_key(record, "name", form)) for record in records]
    if None in written_names:
        message = f"the column {quote(column)} needs a name in every row"
        raise ShapeError(message, "Give a column `name`, or an index of strings.")
    names = [_text(name) for name in written_names]
    by_name = dict(zip(names, records, strict=True))

    def add_neighbour(record: dict[str, Any], neighbour: str) -> None:
        key = _written_key(record, field, form)
        neighbours = _listed(record.get(key), by_name)
        record[key] = neighbours if neighbour in neighbours else [*neighbours, neighbour]

    for name, cell in zip(names, cells, strict=True):
        for predecessor in _listed(cell, by_name):
            if predecessor not in by_name:
                message = f"{quote(predecessor)} in {quote(column)} of {quote(name)} names no row"
                raise ShapeError(message, suggest(predecessor, list(by_name), "names"))
            if is_reversed:
                add_neighbour(by_name[predecessor], name)
            else:
                add_neighbour(by_name[name], predecessor)

    read_as = "successors, reversed" if is_reversed else field
    reading.note_renamed(column, read_as)


def _written_key(record: dict[str, Any], field: str, form: Form) -> str:
    """Return the key by which a record spells a field, or the field's name if it is absent."""
    for key in record:
        meant = form.field_for(key)
        if meant and meant.name == field:
            return key
    return field


def _text(name: Any) -> str:
    # pandas stores a column of integers with empty cells as floats.
    return str(int(name) if isinstance(name, float) and name.is_integer() else name)


def _listed(cell: Any, by_name: dict[str, Any]) -> list[str]:
    """Return the names in a cell: a list, one name, or names between commas or semicolons."""
    if cell is None:
        return []
    if isinstance(cell, list):
        return list(map(_text, cell))
    if _text(cell) in by_name:
        return [_text(cell)]
    return [part.strip() for part in re.split("[,;]", _text(cell)) if part.strip()]
