"""Reads delimited tables as people and spreadsheets save them, and escapes formulas in cells.

    Links of May                a title
    # measured at night         a comment
    ;Source;Target;Rate (Gb/s)  the header, with a unit in a heading
    0;paris;rome;2,5            an entry, with a row index and a decimal comma
    1;rome;oslo;10

Cells are separated by commas, semicolons or tabs. Titles, comments, empty rows, trailing separators
and an unnamed index column are skipped. Every row keeps the number of its line, for messages.
Headings are compared after `fold`, which removes case, spaces and punctuation.
"""

import csv
import io
import operator
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from planner.loading.data_files.decimal_signs import Row, TableError, write_points
from planner.loading.words import choices, fold, quote, shorten
from planner.models.base.quantities import Dimension

__all__ = [
    "FIRST_END",
    "SECOND_END",
    "Row",
    "Table",
    "TableError",
    "as_text_cell",
    "find_separator",
    "from_text_cell",
    "may_be_entry",
    "no_header",
    "read_rows",
    "read_table",
    "same_end",
    "trimmed",
]

FIRST_END = ("from", "source", "src", "a", "sender", "node1", "u")
"""What programs call the column with the first end of an edge or a flow."""
SECOND_END = ("to", "target", "dst", "b", "dest", "destination", "receiver", "node2", "v")
"""What programs call the column with its second end."""

SEPARATORS = (",", ";", "\t")
_SAMPLE_LINES = 200
"""Lines from which the separator and the header are inferred. A tuning value."""
_SAMPLE_CHARACTERS = _SAMPLE_LINES * 1000

_NUMBER = re.compile(r"[+-]?(?:\d+\.?\d*|\.\d+)(?:[eE][+-]?\d+)?")
_NUMBER_START = re.compile(r"[+-]?[.,]?\d")
_HEADING_WITH_UNIT = re.compile(
    r"(.+?)[(\[] *(.+?) *[)\]]"  # Speed (Gb/s), size [MB]
    r"|(.+?)(?: in)?[ _-]([^ _-]+)"  # time_ms, time in ms
    r"|(.+[a-z])([A-Z]\S*)"  # sizeMB
)
_FORMULA = re.compile(r"'*[=+\-@\t\r]")
_ESCAPED_FORMULA = re.compile(r"'+[=+\-@\t\r]")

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


def as_text_cell(text: str) -> str:
    """Return a text as a cell that a spreadsheet shows and does not run as a formula.

    Texts that begin with `=`, `+`, `-`, `@`, a tab or a carriage return get an apostrophe in front;
    numbers stay as they are. `from_text_cell` returns the text as it was.
    """
    return f"'{text}" if _FORMULA.match(text) and not _NUMBER.fullmatch(text) else text


def from_text_cell(cell: str) -> str:
    """Undo the escaping of `as_text_cell`."""
    return cell[1:] if _ESCAPED_FORMULA.match(cell) else cell


def same_end(name: str, options: Iterable[str]) -> str | None:
    """Return the only option that names the same end of an edge or a flow, or `None`."""
    for ends in (FIRST_END, SECOND_END):
        if fold(name) in ends:
            found = [option for option in options if fold(option) in ends]
            return found[0] if len(found) == 1 else None
    return None


def read_rows(
    text: str, separator: str | None = None, *, is_headed_by_comment: bool = False
) -> list[Row]:
    """Return the rows of a delimited text that hold anything, comment lines left out.

    The separator is found where none is given. With `is_headed_by_comment`, comments of several
    cells above the first row are kept, without their `#`: they may name the columns. Raises
    `TableError` for quotation marks that do not close.
    """
    if separator is None:
        separator = find_separator(text)
    reader = csv.reader(io.StringIO(text, newline="\n"), delimiter=separator, strict=True)
    rows: list[Row] = []
    line = 1
    keeps_comments = is_headed_by_comment
    may_have_escapes = "'" in text
    try:
        for raw_cells in reader:
            cells = list(map(str.strip, raw_cells))
            declares_separator = line == 1 and any(cells) and cells[0].lower().startswith("sep=")
            if _is_comment(cells):
                if keeps_comments and len(cells) > 1:
                    rows.append(Row(line, [cells[0].lstrip("# "), *cells[1:]]))
            elif any(cells) and not declares_separator:
                keeps_comments = False
                if may_have_escapes:
                    cells = list(map(from_text_cell, cells))
                rows.append(Row(line, cells))
            line = reader.line_num + 1  # A quoted cell may span several lines.
    except csv.Error as error:
        fix = 'Fix the quoting; write `""` for a quotation mark inside a quoted cell.'
        raise TableError(f"the row that begins here is not valid CSV: {error}", fix, line) from None
    return rows


def trimmed(rows: list[Row]) -> list[Row]:
    """Return a grid of numbers without the titles above it and the empty columns after it."""
    if not rows:
        return []
    widths = [_width(row.cells) for row in rows]
    grid_width = max(widths)
    first_full = widths.index(grid_width)

    # A header has an empty corner cell, or no numbers.
    full_cells = rows[first_full].cells
    has_header = not full_cells[0] or not any(map(_NUMBER_START.match, full_cells))

    # Without a header, the narrower rows may be part of a triangular grid. Then only a single cell
    # can be a title. No title begins with a number.
    start = 0
    while start < first_full:
        may_be_title = has_header or widths[start] == 1
        if not may_be_title or _NUMBER.fullmatch(rows[start].cells[0]):
            break
        start += 1
    return [Row(row.line, row.cells[:grid_width]) for row in rows[start:]]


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
    aliases = columns or {}
    separator = find_separator(text, aliases, needed)
    rows = read_rows(text, separator, is_headed_by_comment=True)
    if not rows:
        raise TableError("there is no header line", "Name the columns in the first line.", 1)

    # Split off the header, and drop unnamed columns at either side.
    header_index = _find_header(rows, aliases, needed)
    header, *body = rows[header_index:]
    if not header.cells[-1]:
        width = max(_width(row.cells) for row in rows[header_index:])
        header = Row(header.line, header.cells[:width])
    has_index = not header.cells[0] and _are_numbered(body)
    if has_index:
        header, *body = (Row(line, cells[1:]) for line, cells in (header, *body))

    # Name the columns. A heading with a unit counts as one more alias of its column.
    unit_by_heading = _headings_with_units(header, aliases, quantities or {})
    all_aliases = {name: (*aliases[name], *unit_by_heading.get(name, ())) for name in aliases}
    names = _column_names(header, all_aliases, needed)
    units = {
        name: unit_by_heading[name][heading]
        for name, heading in zip(names, header.cells, strict=True)
        if heading in unit_by_heading.get(name, ())
    }
    needed_positions = [names.index(name) for name in needed]

    # Give every row one cell per column. Only cells after the last needed one may be missing.
    row_lengths = set(map(len, map(_cells, body)))
    if row_lengths - {len(names)}:
        min_length = max(needed_positions) + 1 if needed else len(names)
        body = [_fit(row, len(names), min_length) for row in body]

    cells_by_column = list(zip(*map(_cells, body), strict=True))
    if needed and cells_by_column and may_be_entry(header.cells, needed_positions, cells_by_column):
        first_aliases = [next(iter(aliases.get(name, ())), name) for name in needed]
        raise no_header(header, needed, first_aliases)

    write_points(body, [names.index(name) for name in numbers if name in names], separator)
    above = _lines_like_entries(rows[:header_index], len(names), needed_positions, has_index)
    return Table(names, header, body, separator, has_index, units, above)


def _lines_like_entries(
    titles: list[Row], width: int, needed_positions: list[int], has_index: bool
) -> list[int]:
    """Return the lines of the titles that are as wide as the table and fill all needed columns."""
    if not needed_positions:
        return []
    lines = []
    for row in titles:
        cells = row.cells[1:] if has_index else row.cells
        if len(cells) >= width and all(cells[position] for position in needed_positions):
            lines.append(row.line)
    return lines


def _headings_with_units(
    header: Row, aliases: Mapping[str, Collection[str]], quantities: Mapping[str, Dimension]
) -> dict[str, dict[str, str]]:
    """Return the unit by quantity and heading, such as `{"size": {"Size [MB]": "MB"}}`."""
    units: dict[str, dict[str, str]] = {name: {} for name in quantities}
    for cell in header.cells:
        heading = cell[:200]  # This bounds the backtracking of the pattern.
        match = _HEADING_WITH_UNIT.fullmatch(heading)
        if match is None:
            continue
        stem, unit = filter(None, match.groups())  # The groups of the alternative that matched.
        for name, dimension in quantities.items():
            names_quantity = {fold(stem), fold(heading)} & _spellings(aliases, name)
            if names_quantity and dimension.meaning(unit) is not None:
                units[name][heading] = unit
    return units


def find_separator(
    text: str, columns: Mapping[str, Collection[str]] | None = None, needed: Collection[str] = ()
) -> str:
    """Return the character that separates the cells of a text.

    A first line such as `sep=;` decides, as in Excel. Otherwise the best separator is the one that
    reveals the needed columns, then gives the most rows of equal width, then the widest such rows.
    """
    if text[:4].lower() == "sep=" and text[4:5] in SEPARATORS:
        return text[4]

    first_lines = text[:_SAMPLE_CHARACTERS].split("\n", _SAMPLE_LINES)[:_SAMPLE_LINES]
    lines = [line for line in first_lines if line.strip()]
    best_separator = ","
    best_score = (False, 0, 0)
    for separator in SEPARATORS:
        try:
            sample = [list(map(str.strip, row)) for row in csv.reader(lines, delimiter=separator)]
        except csv.Error:
            continue
        rows = [row for row in sample if any(row) and not _is_comment(row)]
        width, row_count = _commonest_width(len(row) for row in rows if len(row) > 1)
        has_header = bool(needed) and any(_names_all(row, columns or {}, needed) for row in rows)

        score = (has_header, row_count, width)
        if score > best_score:
            best_separator = separator
            best_score = score
    return best_separator


def _commonest_width(widths: Iterable[int]) -> tuple[int, int]:
    """Return the most frequent width, the largest on a tie, and its count; zeros without widths."""
    counts = Counter(widths)
    commonest = max(counts, key=lambda width: (counts[width], width), default=0)
    return commonest, counts[commonest]


def _is_comment(cells: list[str]) -> bool:
    """Return whether a row begins with `#` as a word of its own, unlike the heading `#GPUs`."""
    return bool(cells) and cells[0][:1] == "#" and not cells[0][1:2].strip()


def _spellings(aliases: Mapping[str, Collection[str]], name: str) -> set[str]:
    """Return the folded name and aliases of a column."""
    return {fold(spelling) for spelling in (name, *aliases.get(name, ()))}


def _names_all(
    cells: list[str], aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> bool:
    """Return whether a row names every column that is needed."""
    folded = {fold(cell) for cell in cells}
    return all(folded & _spellings(aliases, name) for name in needed)


def _find_header(
    rows: list[Row], aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> int:
    """Return the index of the header: the first row that names the needed columns or is full."""
    sample = rows[:_SAMPLE_LINES]
    if needed:
        for index, row in enumerate(sample):
            if _names_all(row.cells, aliases, needed):
                return index

    # A title fills fewer cells than the rows of the table below it.
    usual_width, _ = _commonest_width(map(_filled_cells, sample))
    first_full = next(index for index, row in enumerate(rows) if _filled_cells(row) >= usual_width)

    # A row with a number is an entry, so the header is the row above, with some cells empty.
    is_entry = any(_NUMBER.fullmatch(cell) for cell in rows[first_full].cells)
    if is_entry and first_full > 0:
        return first_full - 1
    return first_full


def _filled_cells(row: Row) -> int:
    return len(row.cells) - row.cells.count("")


def may_be_entry(
    names: Sequence[str], ends: Collection[int], columns: Sequence[Sequence[str]]
) -> bool:
    """Return whether a header may be an entry: an edge between `A` and `B` looks like `a,b`.

    `names` are the cells of the supposed header, and `columns` the cells below each. `ends` are the
    positions of the columns that name nodes.
    """
    # A word above a number shows a header.
    has_numeric_heading = False
    for position, name in enumerate(names):
        if position in ends:
            continue
        if _NUMBER_START.match(name):
            has_numeric_heading = True
        elif columns[position] and _NUMBER_START.match(columns[position][0]):
            return False

    # A number beside typical node names shows an entry: `A,B,95` and `node1,node2,95` are edges,
    # but `from,to,95th` is a header.
    has_node_names = all(len(names[end]) == 1 or names[end][-1].isdigit() for end in ends)
    if has_node_names and has_numeric_heading:
        return True

    # Otherwise the row is suspect if one of its names occurs again as a node.
    return any(names[end] in columns[other_end] for end in ends for other_end in ends)


def no_header(header: Row, needed: Collection[str], suggested: Collection[str]) -> TableError:
    """Return the error for a header that may be an entry, with `suggested` headings as the fix."""
    message = f"`{_shown(header)}` may be an entry, and no header above it names {choices(needed)}"
    fix = f"Begin the table with a header that calls these columns {choices(suggested)}."
    return TableError(message, fix, header.line)


def _column_names(
    header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> tuple[str, ...]:
    """Return the headings, with the caller's name in place of each one that it knows."""
    positions = _match_columns(header, aliases, needed)
    if missing := [name for name in needed if name not in positions]:
        raise _missing_columns(missing, header, aliases, needed)

    names = list(header.cells)
    for name, position in positions.items():
        names[position] = name
    if "" in names or len(set(names)) < len(names):
        fix = "Give each column a unique name in the first line."
        raise TableError("two columns share a name, or one has none", fix, header.line)
    return tuple(names)


def _match_columns(
    header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> dict[str, int]:
    """Return the position of each of the caller's columns that the header has."""
    unmatched = {position: fold(heading) for position, heading in enumerate(header.cells)}
    positions: dict[str, int] = {}

    # Exact names are matched first, so that no alias takes the heading of another column.
    for use_aliases in (False, True):
        for name in dict.fromkeys((*aliases, *needed)):
            if name in positions:
                continue
            spellings = _spellings(aliases, name) if use_aliases else {fold(name)}
            matches = [position for position, heading in unmatched.items() if heading in spellings]
            if len(matches) > 1:
                both = " and ".join(quote(header.cells[position]) for position in matches[:2])
                message = f"the columns {both} both match `{name}`"
                raise TableError(message, "Keep one of them, or rename the other.", header.line)
            if matches:
                positions[name] = matches[0]
                del unmatched[matches[0]]
    return positions


def _missing_columns(
    missing: list[str], header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> TableError:
    """Return the error for needed columns that the header lacks."""
    # A name such as `from_column` is an importer's option, by which users give their own heading.
    # The message shows the heading that was expected, which is its first alias.
    options = {name: next(iter(aliases[name])) for name in missing if name.endswith("_column")}
    shown = choices(options.get(name, name) for name in missing)
    message = f"no column is called {shown}; the header is `{_shown(header)}`"

    if options:
        fix = f"Give your heading as an option: {choices(f'{name}=HEADING' for name in options)}."
    else:
        wanted = " and ".join(_with_aliases(name, aliases.get(name, ())) for name in needed)
        fix = f"Write a header with the columns {wanted}."
    return TableError(message, fix, header.line)


def _with_aliases(name: str, aliases: Collection[str]) -> str:
    """Return a name of a column, and what else it may be called."""
    text = f"`{name}`"
    if others := [alias for alias in aliases if alias != name]:
        text += f" (or {choices(others)})"
    return text


def _are_numbered(rows: list[Row]) -> bool:
    """Return whether the first cells count the rows, as those of pandas and of many sheets do."""
    first = rows[0].cells[0] if rows else ""
    return first in ("0", "1") and all(
        row.cells[0] == str(number) for number, row in enumerate(rows, start=int(first))
    )


def _width(cells: list[str]) -> int:
    """Return the number of cells up to the last that holds anything."""
    return next((count for count in range(len(cells), 0, -1) if cells[count - 1]), 0)


def _shown(row: Row) -> str:
    return shorten(",".join(row.cells), 80)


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
