"""Reads delimited tables as people and spreadsheets save them.

    Links of May                a title
    # measured at night         a comment
    ;Source;Target;Rate (Gb/s)  the header, with a unit in a heading
    0;paris;rome;2,5            an entry, with a row index and a decimal comma
    1;rome;oslo;10

Cells are separated by commas, semicolons or tabs. Titles, comments, empty rows, trailing separators
and an unnamed index column are skipped. Every row keeps the number of its line, for messages.
An *entry* is a row of data.
"""

import operator
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from planner.loading.data_files.cells import NUMBER
from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.data_files.edge_columns import may_be_entry
from planner.loading.data_files.headings import (
    column_names,
    headings_with_units,
    names_all,
    no_header,
)
from planner.loading.data_files.rows import (
    SAMPLE_LINES,
    commonest_width,
    filled_width,
    find_separator,
    read_rows,
)
from planner.models.base.quantities import Dimension

__all__ = ["Row", "Table", "TableError", "read_table"]

_cells = operator.attrgetter("cells")


@dataclass(frozen=True, slots=True)
class Table:
    """A table with a header; every row has one cell per column."""

    columns: tuple[str, ...]
    """The caller's name for each column that it knows, and otherwise the heading."""
    header: Row
    """The header as it is written."""
    rows: list[Row]
    separator: str = ","
    """The character between cells."""
    has_index: bool = False
    """Whether a first column without a name, which counted the rows, was left out."""
    units: Mapping[str, str] = field(default_factory=dict)
    """Units in the headings of quantities, as they are written, by column."""
    above: Sequence[int] = ()
    """Lines above the header that fill all needed columns, as entries do after sorting a sheet."""

    def records(self) -> Iterator[tuple[int, dict[str, str]]]:
        """Yield the line of each row and its cells by column."""
        for row in self.rows:
            yield row.line, dict(zip(self.columns, row.cells, strict=True))


def read_table(
    text: str,
    columns: Mapping[str, Collection[str]] | None = None,
    *,
    needed: Collection[str] = (),
    numbers: Collection[str] = (),
    quantities: Mapping[str, Dimension] | None = None,
) -> Table:
    """Return the table that a text holds.

    Parameters
    ----------
    text
        The text, with Unix line ends (`planner.loading.documents.text.decode`).
    columns
        The columns the caller knows, each with other names for it. Names are compared without
        regard to case, blanks and signs. Columns of other names are kept under theirs.
    needed
        Columns that have to be there; they tell the header from titles above it. Cells of other
        columns may be missing at the end of a row, and are then empty.
    numbers
        Columns of numbers, with or without a unit. Their decimal commas become points where
        semicolons separate the cells; numbers that can be read in two ways are refused.
    quantities
        Optional columns whose heading may end in a unit: `Speed (Gb/s)`, `size [MB]`, `time_ms`.

    Raises
    ------
    TableError
        For a text without a header or whose first row may be an entry, a column that is missing or
        given twice, and rows that are longer or shorter than the header.
    """
    aliases = columns or {}  # The other names of each column that the caller knows.
    separator = find_separator(text, aliases, needed)
    rows = read_rows(text, separator, is_headed_by_comment=True)
    if not rows:
        raise TableError("there is no header line", "Name the columns in the first line.", 1)

    header_index = _find_header(rows, aliases, needed)
    titles = rows[:header_index]
    header, *body = rows[header_index:]

    header = _without_empty_last_columns(header, body)
    has_index = not header.cells[0] and _are_numbered(body)
    if has_index:
        titles = list(map(_without_first_cell, titles))
        header = _without_first_cell(header)
        body = list(map(_without_first_cell, body))

    names, units = _names_and_units(header, aliases, needed, quantities or {})
    needed_positions = [names.index(name) for name in needed]
    body = _with_equal_widths(body, len(names), needed_positions)
    if needed and body:
        _check_header_is_no_entry(header, body, aliases, needed, needed_positions)

    # Replace the decimal commas in place.
    numeric_positions = [names.index(name) for name in numbers if name in names]
    write_points(body, numeric_positions, separator)

    return Table(
        columns=names,
        header=header,
        rows=body,
        separator=separator,
        has_index=has_index,
        units=units,
        above=_lines_like_entries(titles, len(names), needed_positions),
    )


def _without_empty_last_columns(header: Row, body: list[Row]) -> Row:
    if header.cells[-1]:
        return header
    width = max(filled_width(row.cells) for row in (header, *body))
    return Row(header.line, header.cells[:width])


def _without_first_cell(row: Row) -> Row:
    return Row(row.line, row.cells[1:])


def _names_and_units(
    header: Row,
    aliases: Mapping[str, Collection[str]],
    needed: Collection[str],
    quantities: Mapping[str, Dimension],
) -> tuple[tuple[str, ...], dict[str, str]]:
    """Return the names of the columns, and the unit of each one whose heading states it."""
    # For example, `{"size": {"Size [MB]": "MB"}}`. Such a heading is one more alias of its column.
    unit_headings = headings_with_units(header, aliases, quantities)
    all_aliases = {name: (*aliases[name], *unit_headings.get(name, ())) for name in aliases}
    names = column_names(header, all_aliases, needed)

    units = {}
    for name, heading in zip(names, header.cells, strict=True):
        unit_of_heading = unit_headings.get(name, {})
        if heading in unit_of_heading:
            units[name] = unit_of_heading[heading]
    return names, units


def _with_equal_widths(body: list[Row], width: int, needed_positions: list[int]) -> list[Row]:
    """Return the rows with `width` cells each; raises `TableError`."""
    row_lengths = set(map(len, map(_cells, body)))
    if row_lengths <= {width}:
        return body

    # A row may end after the last needed column. If the caller needs none, it must be complete.
    min_length = max(needed_positions) + 1 if needed_positions else width
    return [_fit(row, width, min_length) for row in body]


def _check_header_is_no_entry(
    header: Row,
    body: list[Row],
    aliases: Mapping[str, Collection[str]],
    needed: Collection[str],
    needed_positions: list[int],
) -> None:
    """Refuse a header that may be data: `a,b` names two columns, but may also be an edge."""
    cells_by_column = list(zip(*map(_cells, body), strict=True))
    if may_be_entry(header.cells, needed_positions, cells_by_column):
        # Suggest the first alias of each column, or its name if it has none.
        suggested = [next(iter(aliases.get(name, ())), name) for name in needed]
        raise no_header(header, needed, suggested)


def _lines_like_entries(titles: list[Row], width: int, needed_positions: list[int]) -> list[int]:
    """Return the lines of the titles that are as wide as the table and fill all needed columns."""
    if not needed_positions:
        return []
    wide_titles = (row for row in titles if len(row.cells) >= width)
    return [row.line for row in wide_titles if all(row.cells[i] for i in needed_positions)]


def _find_header(
    rows: list[Row], aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> int:
    """Return the index of the first row that names the needed columns, or else guess the header."""
    sample = rows[:SAMPLE_LINES]
    if needed:
        for index, row in enumerate(sample):
            if names_all(row.cells, aliases, needed):
                return index

    # Skip the titles, which fill fewer cells than the usual row does.
    usual_width, _ = commonest_width(map(_filled_cells, sample))
    first_full = next(index for index, row in enumerate(rows) if _filled_cells(row) >= usual_width)

    # If that row has a number, it is an entry: the header has empty cells, and was skipped too.
    is_entry = any(NUMBER.fullmatch(cell) for cell in rows[first_full].cells)
    if is_entry and first_full > 0:
        return first_full - 1
    return first_full


def _filled_cells(row: Row) -> int:
    return len(row.cells) - row.cells.count("")


def _are_numbered(rows: list[Row]) -> bool:
    """Return whether the first cells count the rows, as those of pandas and of many sheets do."""
    first = rows[0].cells[0] if rows else ""
    return first in ("0", "1") and all(
        row.cells[0] == str(number) for number, row in enumerate(rows, start=int(first))
    )


def _fit(row: Row, width: int, min_length: int) -> Row:
    """Return a row with `width` cells, by adding or dropping empty ones; raises `TableError`."""
    cells = row.cells
    if len(cells) == width:
        return row
    if min_length <= len(cells) < width:
        return Row(row.line, [*cells, *[""] * (width - len(cells))])
    if len(cells) > width and not any(cells[width:]):
        return Row(row.line, cells[:width])
    message = f"this line has {len(cells)} cells, and the header has {width}"
    raise TableError(message, "Give every line as many cells as the header has.", row.line)
