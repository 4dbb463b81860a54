"""Reading of a CSV file into the layout of a DataFrame, with each cell in the type of its field.

    a,b,rate        {"columns": ["a", "b", "rate"], "data": [["A", "B", "100 Gbit/s"]],
    A,B,100          "index": [0], "lines": [2]}

In this example the instance gives `unit: Gbit/s` beside the file's name. Throughout, `record` is
the `Form` of one row: it tells which field a heading means, and which types that field allows.
Its `field_for(heading)` gives the field's `name` and any `unit` in the heading, or `None` for an
unknown heading. A file's `content` has its bytes (`document`) and its columns (`arrays`).
"""

import contextlib
from collections.abc import Sequence
from typing import Any

from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.data_files.tables import read_table
from planner.loading.documents.text import decode, tidy
from planner.loading.documents.values import check_values
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.validation.forms import Form, measures, with_unit
from planner.loading.validation.schema import ANY_KEY
from planner.loading.words import quote
from planner.models.base.errors import InputError
from planner.models.base.quantities import RATE, unit_in
from planner.models.base.sidecar import SidecarContent

_TRUTH = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}


def table_of(content: SidecarContent, record: Form, unit: str | None) -> dict[str, Any]:
    """Return the rows of a file as a table that also has their `lines`; raises `TableError`.

    `unit` is added to the bare numbers of each column for which `takes_unit` holds.
    """
    table = read_table(tidy(decode(content.document or b"")))
    return _typed(table.columns, table.rows, table.separator, record, unit)


def rate_table_of(
    content: SidecarContent, heading: str, record: Form, unit: str | None
) -> dict[str, Any]:
    """Return a traffic file as a table with a row per pair of nodes; raises `TableError`.

    The rates are in the column `heading`. The heading `matrix` means that the file is a matrix.
    """
    # The unit may also stand in the heading, or in the top left cell of a matrix.
    unit = unit or unit_in(content.title(heading), RATE)
    if heading == "matrix":
        columns = ["from", "to", "rate"]
        rows = _matrix_rows(content)
        separator = ","
    else:
        written = read_table(tidy(decode(content.document or b"")))
        columns = list(written.columns)
        rows = written.rows
        separator = written.separator

        # The rates may stand under a heading such as `size`, which would mean another field.
        key = record.field_for(heading)
        if key is None or key.name != "rate":
            columns = ["rate" if name == heading else name for name in columns]

    # Zero rates, and the traffic from a node to itself, are no demands.
    fields = [key.name if key else None for key in map(record.field_for, columns)]
    source_column, target_column, rate_column = map(fields.index, ("from", "to", "rate"))
    rows = [
        row
        for row in rows
        if row.cells[source_column] != row.cells[target_column]
        and not _is_zero(row.cells[rate_column])
    ]
    return _typed(columns, rows, separator, record, unit)


def takes_unit(heading: str, record: Form, unit: str) -> bool:
    """Return whether a column is of a quantity that `unit` measures, and names no other unit."""
    key = record.field_for(heading)
    return measures(unit, _form_of(heading, record).dimension) and not (key and key.unit)


def _matrix_rows(content: SidecarContent) -> list[Row]:
    """Return a row `from, to, rate` for each cell of a matrix [source, target]."""
    nodes = content.arrays["from"].tolist()  # The labels of both the rows and the columns.
    return [
        Row(line, [source, target, str(cell)])
        for line, source, cells in zip(content.lines, nodes, content.arrays["matrix"], strict=True)
        for target, cell in zip(nodes, cells.tolist(), strict=True)
    ]


def _is_zero(cell: str) -> bool:
    """Return whether a cell is zero, with any decimal sign or unit: `0`, `0,0`, `0 Gbit/s`."""
    return cell.startswith("0") and not any(digit in cell for digit in "123456789")


def _typed(
    columns: Sequence[str], rows: list[Row], separator: str, record: Form, unit: str | None
) -> dict[str, Any]:
    """Return rows of text as a table of typed values; raises `TableError`."""
    forms = [_form_of(heading, record) for heading in columns]

    # This rewrites numbers such as `1.234,5` in place as `1234.5`.
    numeric_columns = [column for column, form in enumerate(forms) if _is_number(form)]
    write_points(rows, numeric_columns, separator)

    typed_columns = []
    for column, (heading, form) in enumerate(zip(columns, forms, strict=True)):
        values = [_value(row.cells[column], form, row.line) for row in rows]
        if unit is not None and takes_unit(heading, record, unit):
            values = with_unit(values, unit)
        typed_columns.append(values)

    # Refuse the values that no document may hold, such as NaN.
    if issues := check_values(typed_columns):
        issue = issues[0]
        _column, row_index, *_ = issue.loc
        raise TableError(issue.message, issue.fix, rows[int(row_index)].line)

    return {
        "index": list(range(len(rows))),
        "columns": list(columns),
        "data": list(map(list, zip(*typed_columns, strict=True))),
        "lines": [row.line for row in rows],
    }


def _form_of(heading: str, record: Form) -> Form:
    """Return the form of a column; `gpu.memory` is a field inside `gpu`."""
    name, is_nested, inner = heading.partition(".")
    # A quantum link with one capability may give its fields, such as `fidelity`, in the link's own
    # row. For any other record, `record.capability` has no fields.
    for owner in (record, record.capability):
        if key := owner.field_for(name):
            form = owner.at(key.name)
            return _form_of(inner, form) if is_nested else form
    # The heading is no field. If the record takes arbitrary keys, this is the form of their values.
    return record.at(ANY_KEY)


def _is_number(form: Form) -> bool:
    return str not in form.types and not form.types.isdisjoint((int, float))


def _value(cell: str, form: Form, line: int) -> Any:
    """Return a cell as the value that would be written inline; `None` for an empty one."""
    if not cell:
        return None
    # Brackets are read as YAML only if the field takes a list, a record or a free mapping.
    if cell[0] in "[{" and (form.entries or form.fields or form.takes_any_key):
        return _nested(cell, line)
    if bool in form.types:
        return _TRUTH.get(cell.lower(), cell)
    if _is_number(form):
        with contextlib.suppress(ValueError):  # A quantity with a unit stays text.
            return int(cell) if cell.lstrip("+-").isdecimal() else float(cell)

    # If the field takes both names and numbers, `7` is a number, but `007` can only be a name.
    is_plain_integer = cell.isdecimal() and str(int(cell)) == cell
    takes_only_text = form.types == {str}
    return int(cell) if is_plain_integer and not takes_only_text else cell


def _nested(cell: str, line: int) -> Any:
    """Return a list or a mapping that is written in a cell as in YAML."""
    try:
        reading = read_yaml(cell)
        if reading.findings:  # Errors that did not stop the reader.
            raise InputError(reading.findings)
    except InputError as error:
        message = f"{quote(cell)} is not a list or a mapping: {error.findings[0].message}"
        raise TableError(message, "Write it as in a YAML file.", line) from None
    return reading.data
