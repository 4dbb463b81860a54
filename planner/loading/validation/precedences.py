"""Reads a table's column of predecessors into `successors` or `after`."""

import re
from typing import Any

from planner.loading.validation.forms import Form, Reading, ShapeError
from planner.loading.words import quote, same_word, suggest

_HEADINGS = ("predecessors", "predecessor", "depends_on", "dependencies", "after")
_FIELDS = ("successors", "after")


def column_of(columns: list[str], form: Form) -> str | None:
    """Return the column that lists predecessors under a name that is no field of `form`."""
    if "name" not in form.fields or form.fields.keys().isdisjoint(_FIELDS):
        return None
    others = (name for name in columns if not form.field_for(name))
    return next((name for name in others if same_word(name, _HEADINGS)), None)


def add(
    records: list[dict[str, Any]], column: str, cells: list[Any], form: Form, reading: Reading
) -> None:
    """Add the precedences of `column`, which has one of `cells` per record, to the records."""
    field = next(name for name in _FIELDS if name in form.fields)
    names = [_under(record, "name", form) for record in records]
    if None in names:
        message = f"the column {quote(column)} needs a name in every row"
        raise ShapeError(message, "Give a column `name`, or an index of strings.")
    by_name = dict(zip(map(_text, names), records, strict=True))
    for name, cell in zip(map(_text, names), cells, strict=True):
        for before in _listed(cell, by_name):
            if before not in by_name:
                message = f"{quote(before)} in {quote(column)} of {quote(name)} names no row"
                raise ShapeError(message, suggest(before, list(by_name), "names"))
            owner, other = (before, name) if field == "successors" else (name, before)
            record = by_name[owner]
            key = _key(record, field, form)
            given = _listed(record.get(key), by_name)
            record[key] = given if other in given else [*given, other]
    meant = "successors, reversed" if field == "successors" else field
    reading.renamed[column, meant] = None


def _key(record: dict[str, Any], field: str, form: Form) -> str:
    """Return how a record spells a field."""
    spelt = (key for key in record if (meant := form.field_for(key)) and meant.name == field)
    return next(spelt, field)


def _under(record: dict[str, Any], field: str, form: Form) -> Any:
    return record.get(_key(record, field, form))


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
