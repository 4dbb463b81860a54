"""Reads a list of records column by column, whether it is in the instance or in a table file.

A field such as a list of layers may be written out in the instance, or may name a *side-car*: a CSV
or `.npz` file beside it, with one column per field of the record. `Rows` gives both forms the same
interface. For a file, it finds each field's column by its heading, determines the column's unit,
and validates the cells as pydantic would validate that field.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any

from numpy.typing import NDArray
from pydantic import TypeAdapter, ValidationError, ValidationInfo, WrapValidator
from pydantic.fields import FieldInfo
from pydantic_core import PydanticCustomError

from planner.models.base.errors import Issue, PicklableError
from planner.models.base.quantities import (
    DURATION,
    LARGEST,
    SIZE,
    SMALLEST,
    Dimension,
    Quantity,
    factor_of,
)
from planner.models.base.record import Record
from planner.models.base.sidecar import Sidecar

_UNIT_IN_HEADING_FIX = "End the column name with its unit, such as `_ms` or `_kB`."
_ENDS_IN_UNIT = re.compile(r"\d\s*[A-Za-z]+$")


def _file_or_rows(value: object, handler: Any, info: ValidationInfo) -> Any:
    """Validate a file name or a mapping as a side-car, and anything else as a list of rows."""
    if isinstance(value, str | dict):
        named = {"file": value} if isinstance(value, str) else value
        return Sidecar.model_validate(named, context=info.context)
    return handler(value)


def or_file(rows: Any) -> WrapValidator:
    """Return the mark of a field `rows | Sidecar`, which then takes the bare name of a file too."""
    return WrapValidator(_file_or_rows, json_schema_input_type=rows | Sidecar | str)


class RowError(PicklableError):
    """A row or a column is invalid; `issue` says how."""

    def __init__(self, issue: Issue) -> None:
        super().__init__(issue.message)
        self.issue = issue


class Rows:
    """A list of records as columns; the constructor raises `RowError` for an invalid table.

    In a table, a unit may follow each cell or end the heading, as in `device_ms` or `Output (kB)`.

    Parameters
    ----------
    source
        The records themselves, or the side-car that has them as a table.
    record
        The class of one row.
    field
        The field of the instance that holds `source`, for error messages.
    size_unit
        The unit of a column of sizes if neither its heading, the side-car nor any cell names one.
    headings
        The heading to look for, for each field whose column is not named after the field.

    Attributes
    ----------
    columns
        For each field of `record`, its value in every row, in base units.
    """

    def __init__(
        self,
        source: Sequence[Record] | Sidecar,
        record: type[Record],
        field: str,
        size_unit: str | None = None,
        headings: Mapping[str, str] | None = None,
    ) -> None:
        self._headings = headings or {}
        self._source = source
        self._instance_field = field

        if isinstance(source, Sidecar):
            self.columns = self._read_table(source, record, size_unit)
        else:
            names = record.model_fields
            self.columns = {name: [getattr(row, name) for row in source] for name in names}

        if not all(self.columns.values()):
            raise self.error("out-of-range", None, "there are no rows", "Give at least one.")

        # Spreadsheets often end in a row of totals, which must not be read as a record.
        if isinstance(source, Sidecar):
            first_column = next(iter(self.columns.values()))
            last_row = len(first_column) - 1
            if str(first_column[last_row]).lower() == "total":
                message = f"`{first_column[last_row]}` looks like a sum"
                raise self.error("sidecar-table", last_row, message, "Drop or rename it.")

    def error(self, code: str, row: int | None, message: str, fix: str) -> RowError:
        """Return the error that names a row by its place in the list or its line in the file."""
        loc: tuple[str | int, ...] = (self._instance_field,)
        if isinstance(self._source, Sidecar):
            line = "" if row is None else f"{self._source.content.place(row)} of "
            message = f"{line}`{self._source.file}`: {message}"
        elif row is not None:
            loc += (row,)
        return RowError(Issue(code=code, loc=loc, message=message, fix=fix))

    def _read_table(
        self, sidecar: Sidecar, record: type[Record], size_unit: str | None
    ) -> dict[str, list[Any]]:
        """Return the values of each field of `record`, read from its column of the side-car.

        `sidecar.content.arrays` maps each heading of the table to the cells below it.
        """
        columns = {}
        num_rows = 0  # A placeholder until the first column is read.
        for name, field in record.model_fields.items():
            dimension = _dimension_of(field)  # Such as size or duration; `None` if no quantity.
            matches = list(find_headings(sidecar, self._headings.get(name, name), dimension))
            if not matches and not field.is_required():
                columns[name] = [field.default] * num_rows
                continue
            if len(matches) != 1:
                message = f"{len(matches) or 'no'} columns match `{name}`"
                fix = f"Give one; the table has {', '.join(list(sidecar.content.arrays)[:12])}."
                raise self.error("sidecar-array", None, message, fix)

            [(heading, unit)] = matches
            if dimension and unit and not _factor(unit, dimension):
                message = f"`{heading}` does not end in an unambiguous unit of a {dimension.name}"
                raise self.error("sidecar-array", None, message, _UNIT_IN_HEADING_FIX)

            cells = sidecar.content.arrays[heading]
            if dimension is SIZE and not unit:
                # The user may give a unit beside the file's name, which precedes the default.
                default_unit = None if _has_units(cells) else size_unit
                unit = sidecar.unit or default_unit

            num_rows = num_rows or cells.size
            if cells.shape != (num_rows,):
                message = f"`{heading}` is not a column of {num_rows} entries"
                raise self.error("sidecar-shape", None, message, "Give one entry per row.")

            columns[name] = self._read_column(sidecar, heading, field, unit)
        return columns

    def _read_column(
        self, sidecar: Sidecar, heading: str, field: FieldInfo, unit: str | None
    ) -> list[Any]:
        """Return a column's values in base units; `unit` applies to cells that name none."""
        cells = sidecar.content.arrays[heading]
        dimension = _dimension_of(field)

        # Fast path: positive quantities within the range need no validation cell by cell.
        if dimension and _is_numeric(cells):
            factor = _factor(unit, dimension)
            if factor:
                values = cells.astype(float) * factor
                if ((values >= SMALLEST) & (values <= LARGEST)).all():
                    return list(values.tolist())

        # A column of names may have been parsed as numbers, which would turn `1.10` into `1.1`.
        # Such a column is read again as text.
        read_as_text = sidecar.content.written  # A function, or `None` unless the file is text.
        if read_as_text and _is_numeric(cells) and field.annotation is not float:
            return self._validated(list(read_as_text(heading)), field, heading, unit)
        return self._validated(cells.tolist(), field, heading, unit)

    def _validated(self, cells: list[Any], field: Any, heading: str, unit: str | None) -> list[Any]:
        """Validate the cells as values of a field, each distinct cell once.

        If an optional field rejects an empty cell, that cell gets the field's default.
        """
        # `Annotated` needs at least one annotation, and `None` has no effect.
        adapter = TypeAdapter[Any](Annotated[field.annotation, None, *field.metadata])

        value_of = dict.fromkeys(cells)  # The loop replaces each `None` by the validated value.
        for cell in value_of:
            if unit and str(cell)[-1:].isdigit():  # A bare number gets the column's unit.
                field_input = f"{cell} {unit}"
            elif field.annotation is float:
                field_input = cell
            else:
                field_input = str(cell)

            try:
                value_of[cell] = adapter.validate_python(field_input)
            except ValidationError as error:
                if cell == "" and not field.is_required() and isinstance(self._source, Sidecar):
                    value_of[cell] = field.default
                    # The loader tells the user which columns had empty cells.
                    self._source.content.defaulted.add(heading)
                else:
                    message, fix = _describe_cell_error(error, heading, cell)
                    raise self.error("sidecar-table", cells.index(cell), message, fix) from None
        return [value_of[cell] for cell in cells]


def _describe_cell_error(error: ValidationError, heading: str, cell: Any) -> tuple[str, str]:
    """Return the message and the suggested fix for a cell that pydantic has rejected."""
    details = error.errors()[0]
    context = details.get("ctx", {})
    reason = context.get("message", details["msg"])
    fix = context.get("fix", "Correct the cell.")
    if details["type"] == "quantity-unit-missing":
        fix = _UNIT_IN_HEADING_FIX
    elif details["type"] == "string_pattern_mismatch":
        reason = "a name must not contain spaces, commas or semicolons"

    problem = "empty" if cell == "" else f"`{cell}`: {reason[0].lower()}{reason[1:]}"
    return f"`{heading}` is {problem}", fix


def find_headings(
    sidecar: Sidecar, name: str, dimension: Dimension | None
) -> Iterator[tuple[str, str | None]]:
    """Yield the headings that match the field `name`, each with the unit that it names, if any.

    A field without a `dimension` matches only its exact name. For a quantity such as `device_time`,
    `device_ms`, `Device time (ms)` and `deviceMs` all match.
    """
    if dimension is None:
        if name in sidecar.content.arrays:
            yield name, None
        return

    # A heading is the field's stem, an optional word such as `time`, and an optional unit.
    # The unit follows `in` or a separator, or begins with a capital as in `deviceMs`.
    stem = name.removesuffix("_time")
    before_unit = r"(?:[-_ ]in[-_ ]|[-_ /(\[]+|(?-i:(?<=[a-z])(?=[A-Z])))"
    pattern = rf"{stem}(?:[-_ ]?(?:time|latency|size))?(?:{before_unit}(\w+)[)\]]?)?"

    matches: list[tuple[str, str | None]] = []
    for heading in sidecar.content.arrays:
        match = re.fullmatch(pattern, heading, re.IGNORECASE)
        if match is None:
            continue
        unit = match[1]
        if unit and dimension is DURATION:  # `Ms` is a capitalised `ms`, never megaseconds.
            unit = unit.lower()
        matches.append((heading, unit))

    # The pattern takes any last word for a unit, so `output_shape` matches as well as `output_kB`.
    # Headings with a valid unit are therefore preferred, and then those without a unit. The rest
    # are yielded only if nothing else matches, so that the caller's error can name them.
    with_valid_unit = [(heading, unit) for heading, unit in matches if _factor(unit, dimension)]
    without_unit = [(heading, unit) for heading, unit in matches if not unit]
    yield from with_valid_unit or without_unit or matches


def _dimension_of(field: FieldInfo) -> Dimension | None:
    """Return the dimension of a field that is a quantity, and `None` for any other field."""
    for annotation in field.metadata:
        if isinstance(annotation, Quantity):
            return annotation.dimension
    return None


def _is_numeric(cells: NDArray[Any]) -> bool:
    return cells.dtype.kind in "iuf"


def _has_units(cells: NDArray[Any]) -> bool:
    """Return whether any cell is a number followed by a unit."""
    return not _is_numeric(cells) and any(_ENDS_IN_UNIT.search(str(cell)) for cell in cells.flat)


def _factor(unit: str | None, dimension: Dimension) -> float | None:
    """Return how many base units one `unit` is; `None` if it is missing, unknown or ambiguous."""
    try:
        return factor_of(unit, dimension) if unit else None
    except PydanticCustomError:
        return None
