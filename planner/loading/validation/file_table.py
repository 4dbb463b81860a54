"""Reads a CSV file into the layout of a DataFrame, with each cell in the type of its field."""

import contextlib
from collections.abc import Sequence
from typing import Any

from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.data_files.tables import read_table
from planner.loading.documents.text import decode, tidy
from planner.loading.documents.values import check_values
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.validation.forms import Form, measures, with_unit
from planner.loading.words import quote
from planner.models.base.errors import InputError
from planner.models.base.quantities import RATE, unit_in
from planner.models.base.sidecar import SidecarContent

_TRUTH = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


def table_of(content: SidecarContent, record: Form, unit: str | None) -> dict[str, Any]:
    """Return the rows of a file as a table that also has their `lines`; raises `TableError`.

    `unit` is that of the bare numbers in the columns that it can measure.
    """
    table = read_table(tidy(decode(content.document or b"")))
    return _typed(table.columns, table.rows, table.separator, record, unit)


def rate_table_of(
    content: SidecarContent, heading: str, record: Form, unit: str | None
) -> dict[str, Any]:
    """Return what `table_of` does for a traffic table whose rates are under `heading`.

    As in a table of sizes, zeros and the traffic from a node to itself are left out.
    """
    unit = unit or unit_in(content.title(heading), RATE)
    if heading == "matrix":
        columns = ["from", "to", "rate"]
        rows = _matrix_rows(content)
        separator = ","
    else:
        written = read_table(tidy(decode(content.document or b"")))
        key = record.field_for(heading)
        name = heading if key and key.name == "rate" else "rate"
        columns = [name if each == heading else each for each in written.columns]
        rows, separator = written.rows, written.separator

    fields = [key.name if key else None for key in map(record.field_for, columns)]
    source, target, rate = map(fields.index, ("from", "to", "rate"))
    rows = [
        row
        for row in rows
        if row.cells[source] != row.cells[target] and not _is_zero(row.cells[rate])
    ]
    return _typed(columns, rows, separator, record, unit)


def takes_unit(heading: str, record: Form, unit: str) -> bool:
    """Return whether a column is of a quantity that `unit` measures, and names no other unit."""
    key = record.field_for(heading)
    return measures(unit, _form_of(heading, record).dimension) and not (key and key.unit)


def _matrix_rows(content: SidecarContent) -> list[Row]:
    nodes = content.arrays["from"].tolist()
    return [
        Row(line, [source, target, str(cell)])
        for line, source, cells in zip(content.lines, nodes, content.arrays["matrix"], strict=True)
        for target, cell in zip(nodes, cells.tolist(), strict=True)
    ]


def _is_zero(cell: str) -> bool:
    return cell.startswith("0") and not any(digit in cell for digit in "123456789")


def _typed(
    columns: Sequence[str], rows: list[Row], separator: str, record: Form, unit: str | None
) -> dict[str, Any]:
    forms = [_form_of(heading, record) for heading in columns]
    write_points(rows, [at for at, form in enumerate(forms) if _is_number(form)], separator)

    typed_columns = []
    for at, (heading, form) in enumerate(zip(columns, forms, strict=True)):
        values = [_value(row.cells[at], form, row.line) for row in rows]
        if unit is not None and takes_unit(heading, record, unit):
            values = with_unit(values, unit)
        typed_columns.append(values)

    if issues := check_values(typed_columns):
        _, row, *_ = issues[0].loc
        raise TableError(issues[0].message, issues[0].fix, rows[int(row)].line)
    return {
        "index": list(range(len(rows))),
        "columns": list(columns),
        "data": list(map(list, zip(*typed_columns, strict=True))),
        "lines": [row.line for row in rows],
    }


def _form_of(heading: str, record: Form) -> Form:
    """Return the form of a column; `gpu.memory` is a field inside `gpu`."""
    name, is_nested, inner = heading.partition(".")
    for owner in (record, record.capability):
        if key := owner.field_for(name):
            form = owner.at(key.name)
            return _form_of(inner, form) if is_nested else form
    return record.at("")


def _is_number(form: Form) -> bool:
    return str not in form.types and not form.types.isdisjoint((int, float))


def _value(cell: str, form: Form, line: int) -> Any:
    """Return a cell as the value that would be written inline; `None` for an empty one."""
    if not cell:
        return None
    if cell[0] in "[{" and (form.entries or form.fields or form.is_free):
        return _nested(cell, line)
    if bool in form.types:
        return _TRUTH.get(cell.lower(), cell)
    if _is_number(form):
        with contextlib.suppress(ValueError):
            return int(cell) if cell.lstrip("+-").isdecimal() else float(cell)
    # Where a name may stand, only a number that is written back the same is one: not `007`.
    is_integer = cell.isdecimal() and str(int(cell)) == cell
    return int(cell) if is_integer and form.types != {str} else cell


def _nested(cell: str, line: int) -> Any:
    """Return a list or a mapping that is written in a cell as in YAML."""
    try:
        reading = read_yaml(cell)
        if reading.findings:
            raise InputError(reading.findings)
    except InputError as error:
        message = f"{quote(cell)} is not a list or a mapping: {error.findings[0].message}"
        raise TableError(message, "Write it as in a YAML file.", line) from None
    return reading.data
