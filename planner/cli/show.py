"""Terminal output: wrapped text, labelled values, tables and JSON.

Text and tables adapt to the width of the terminal. Lines break between words, but never between a
number and its unit. Output to a pipe is not wrapped unless `COLUMNS` is set.
"""

import json
import os
import re
import shlex
import shutil
import sys
import textwrap
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, TextIO

import click

LONG = 1_000
"""A list with more entries than this is encoded by the faster JSON encoder of pydantic."""
GAP = 3
"""Spaces between two columns of a table."""
TIGHT_GAP = GAP - 1
"""The gap in a table that does not fit at its full width."""
MIN_WRAP_WIDTH = 26
"""Cells up to this width stay on one line; longer texts wrap to no less than this."""
MIN_WRAP_WIDTH_BEFORE_SPLIT = 12
"""The same limit in `split_table`, which prefers narrow cells to a further table."""
MAX_HIDDEN_NAMES = 8
"""The maximum number of hidden columns that are named below a table."""

_UNLIMITED = 1_000_000
"""The width of an output that is not a terminal."""
_BEFORE_UNIT = re.compile(r"(?<![\w.])(\d[\d.,]*(?:e[-+]?\d+)?) (?=[A-Za-z%])")
"""A number and the space between it and a following unit or word."""
_NUMERIC = re.compile(r"[-+]?\d\S*( \S+)?( \(.*)?")
"""A cell with a number, and at most a unit and brackets after it."""
_NO_BREAK = "\N{NO-BREAK SPACE}"


def line(text: str = "") -> None:
    """Write one line to stdout."""
    click.echo(text)


def note(text: str) -> None:
    """Write a line about the run, not part of the result, to stderr."""
    click.echo(fitted(text, sys.stderr, indent=2), err=True)


def document(value: Any) -> None:
    """Write a JSON document to stdout."""
    click.echo(_indented_json(value, ""))


def _indented_json(value: Any, indent: str) -> str:
    """Return JSON text in which objects and lists of objects take one line per item."""
    inner = indent + "  "
    if isinstance(value, Mapping) and value:
        items = [f"{json.dumps(key)}: {_indented_json(item, inner)}" for key, item in value.items()]
        opening, closing = "{}"
    elif isinstance(value, list | tuple) and value and isinstance(value[0], Mapping):
        items = [_indented_json(item, inner) for item in value]
        opening, closing = "[]"
    else:
        return _one_line_json(value)
    return f"{opening}\n{inner}" + f",\n{inner}".join(items) + f"\n{indent}{closing}"


def _one_line_json(value: Any) -> str:
    """Return JSON text on one line."""
    if isinstance(value, list) and len(value) > LONG:
        from pydantic_core import to_json

        text = to_json(value, inf_nan_mode="constants").decode()
        # The fast encoding is used only if it has no strings, `NaN` or `Infinity`.
        if not any(letter in text for letter in ('"', "N", "I")):
            return text
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


def command(*words: object) -> str:
    """Return a `planner` command that can be typed as it stands, names with blanks in quotes."""
    return shlex.join(["planner", *(plain(str(word)) for word in words)])


def plain(text: str) -> str:
    """Return text without control characters, which a file could hold to deceive a terminal."""
    return "".join(character if character.isprintable() else "?" for character in text)


def facts(pairs: Iterable[tuple[str, str]]) -> None:
    """Write labelled values, the labels in one column; see `wrapped`."""
    rows = list(pairs)
    longest = max((len(label) for label, _ in rows), default=0)
    # The label column takes at most 5/8 of a line (a tuning value), to leave space for the values.
    width = min(longest, _width(sys.stdout) * 5 // 8)
    for label, value in rows:
        wrapped(value, f"{label:<{width}}  ", indent=width + 2)


def wrapped(
    text: str, start: str = "", indent: int | None = None, *, colour: str | None = None
) -> None:
    """Write a text after `start`, in as many lines as the width of the output requires.

    Further lines begin at the column `indent`; by default they align with the start of `text`.
    """
    if indent is None:
        indent = len(start)
    lines = fitted(start + plain(text), sys.stdout, indent).rstrip()
    click.echo(lines if colour is None else click.style(lines, fg=colour, bold=True))


def fitted(line: str, stream: TextIO, indent: int = 0) -> str:
    """Return a line wrapped to the width of the stream, never inside a word or a quantity."""
    width = _width(stream)
    if len(line) <= width:
        return line

    # Reduce the indent if the longest word would not fit after it.
    longest_word = max(map(len, _words(line)), default=0)
    indent = max(0, min(indent, width - longest_word))
    return "\n".join(_wrap(line, width, indent))


def split_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    roles: Sequence[str],
    units: Sequence[str],
) -> list[str]:
    """Write a table, split into several if it is too wide; return the headings of hidden columns.

    `units` has the unit of each column, and `roles` has one of these for each:

    - `key`: identifies a row, and is repeated in every table;
    - `value`: is never hidden, and starts a further table if it does not fit;
    - `detail`: is shown in the last table if there is space, and hidden otherwise.
    """
    columns = [
        _Column.measure(headings, [units, *rows], index, MIN_WRAP_WIDTH_BEFORE_SPLIT)
        for index in range(len(headings))
    ]
    keys = [index for index, role in enumerate(roles) if role == "key"]
    values = [index for index, role in enumerate(roles) if role == "value"]
    details = [index for index, role in enumerate(roles) if role == "detail"]

    # Each table is a list of column indices. Fill one table after another with values.
    tables = [keys + values[:1]]
    for value in values[1:]:
        if _is_within_width([columns[index] for index in (*tables[-1], value)]):
            tables[-1].append(value)
        else:
            tables.append([*keys, value])

    # A detail must fit on about two lines without making any other column wrap.
    hidden = []
    for detail in details:
        unwrapped = [columns[index].on_lines(1) for index in tables[-1]]
        if _is_within_width([*unwrapped, columns[detail].on_lines(2)]):
            tables[-1].append(detail)
        else:
            hidden.append(headings[detail])

    for number, indices in enumerate(tables):
        if number > 0:
            line()
        _write_columns(sorted(indices), headings, rows, units)
    return hidden


def _write_columns(
    indices: Sequence[int],
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    units: Sequence[str],
) -> None:
    """Write a table of the columns with these indices; those with numbers are aligned right."""
    head = [headings[index] for index in indices]
    body = [[row[index] for index in indices] for row in rows]
    numeric = [
        position
        for position in range(len(indices))
        if any(_NUMERIC.fullmatch(row[position]) for row in body)
    ]
    table(head, body, numeric, drop=(), units=[units[index] for index in indices])


def table(
    headings: Sequence[str],
    rows: Iterable[Sequence[str]],
    right: Sequence[int] = (),
    *,
    drop: Sequence[int] | None = None,
    units: Sequence[str] = (),
    is_plain: bool = False,
) -> list[str]:
    """Write a table that fits the width of the output; return the headings of hidden columns.

    Headings and long texts wrap. If that is not enough, columns are hidden, and a line below the
    table names them. No word, number or unit is ever cut.

    Parameters
    ----------
    headings, rows
        The names of the columns, and one cell for each in every row.
    right
        The positions of the columns that are aligned right.
    drop
        The positions of the columns that may be hidden, the least important first. By default all
        but the first, from the right.
    units
        If given, the unit of each column, which stands below its heading.
    is_plain
        Whether the headings have no rule below them, and so stay on one line if they can.

    """
    body = [[plain(cell) for cell in row] for row in rows]
    if drop is None:
        drop = range(len(headings) - 1, 0, -1)
    visible = _visible_columns(headings, [units, *body] if units else body, drop)

    columns = list(visible.values())
    if is_plain:
        unwrapped = [column.with_unwrapped_heading() for column in columns]
        if _is_within_width(unwrapped):
            columns = unwrapped
    widths, gap = _column_widths(columns)
    layout = _Layout(dict(zip(visible, widths, strict=True)), gap, right)

    for text in layout.heading_lines(headings, units):
        click.secho(text, bold=True)
    if not is_plain:
        click.echo("─" * (sum(widths) + gap * (len(widths) - 1)))
    for row in body:
        click.echo("\n".join(layout.row_lines(row)))

    hidden = [heading for index, heading in enumerate(headings) if index not in visible]
    if hidden:
        _name_hidden(hidden)
    return hidden


def _name_hidden(headings: Sequence[str]) -> None:
    names = ", ".join(headings[:MAX_HIDDEN_NAMES])
    if len(headings) > MAX_HIDDEN_NAMES:
        names += f" and {len(headings) - MAX_HIDDEN_NAMES} more"
    wrapped(f"Not shown at this width: {names}.", indent=2)


class _Layout(NamedTuple):
    """The final widths and alignment of a table's visible columns."""

    widths: Mapping[int, int]
    """The width of each visible column, by its index."""
    gap: int
    right_aligned: Sequence[int]

    def heading_lines(self, headings: Sequence[str], units: Sequence[str]) -> Iterator[str]:
        """Yield the lines of the headings and their units, aligned at the bottom."""
        cells = []
        for index, width in self.widths.items():
            cell = _wrap(plain(headings[index]), width)
            if units and units[index]:
                cell.append(units[index])
            cells.append(cell)
        return self._side_by_side(cells, aligns_bottom=True)

    def row_lines(self, row: Sequence[str]) -> Iterator[str]:
        """Yield the lines of one row, whose cells are aligned at the top."""
        cells = [_wrap(row[index], width) for index, width in self.widths.items()]
        return self._side_by_side(cells, aligns_bottom=False)

    def _side_by_side(self, cells: list[list[str]], *, aligns_bottom: bool) -> Iterator[str]:
        """Pad the cells, each a list of lines, to the same height, and join them line by line."""
        height = max([1, *map(len, cells)])
        padded_cells = []
        for index, cell in zip(self.widths, cells, strict=True):
            blank_lines = [""] * (height - len(cell))
            lines = blank_lines + cell if aligns_bottom else cell + blank_lines
            padded_cells.append([self._padded(text, index) for text in lines])

        for texts in zip(*padded_cells, strict=True):
            yield (" " * self.gap).join(texts).rstrip()

    def _padded(self, text: str, index: int) -> str:
        padding = " " * (self.widths[index] - _length(text))
        return padding + text if index in self.right_aligned else text + padding


class _Column(NamedTuple):
    """The widths that a table column needs."""

    min_width: int
    """The narrowest width to which the column may be wrapped."""
    cell_width: int
    """The width of its longest cell."""
    heading_width: int

    @classmethod
    def measure(
        cls, headings: Sequence[str], rows: Sequence[Sequence[str]], index: int, min_wrap_width: int
    ) -> "_Column":
        """Measure the column `index`, whose cells must not wrap to less than `min_wrap_width`."""
        cells = [row[index] for row in rows]
        cell_width = max(map(_length, cells), default=0)

        # The heading and the long cells may wrap, but each of their words must fit.
        wrappable = [headings[index], *(cell for cell in cells if _length(cell) > min_wrap_width)]
        word_widths = [_length(word) for text in wrappable for word in _words(text)]
        min_width = max([1, min(cell_width, min_wrap_width), *word_widths])
        return cls(min_width, cell_width, _length(headings[index]))

    def on_lines(self, count: int) -> "_Column":
        """Return the column, made so wide that a cell takes at most about `count` lines."""
        return self._replace(min_width=max(self.min_width, self.cell_width // count))

    def with_unwrapped_heading(self) -> "_Column":
        """Return the column, made so wide that its heading stays on one line."""
        return self._replace(min_width=max(self.min_width, self.heading_width))


def _visible_columns(
    headings: Sequence[str], rows: Sequence[Sequence[str]], drop: Sequence[int]
) -> dict[int, _Column]:
    """Hide the columns in `drop`, in order, until the table fits; return the others by index."""
    visible = {
        index: _Column.measure(headings, rows, index, MIN_WRAP_WIDTH)
        for index in range(len(headings))
    }
    for index in drop:
        if not _is_within_width(list(visible.values())):
            del visible[index]
    if _is_within_width(list(visible.values())):
        return visible

    # Nothing else may be hidden, so short texts have to wrap too.
    return {index: _Column.measure(headings, rows, index, min_wrap_width=0) for index in visible}


def _is_within_width(columns: Sequence[_Column]) -> bool:
    """Return whether the columns fit on stdout when each is wrapped as far as it may be."""
    min_total = sum(column.min_width for column in columns)
    return min_total + TIGHT_GAP * (len(columns) - 1) <= _width(sys.stdout)


def _column_widths(columns: Sequence[_Column]) -> tuple[list[int], int]:
    """Return the width of each column, and the gap: spare space goes to cells, then to headings."""
    available = _width(sys.stdout)
    gap_count = len(columns) - 1
    full_widths = [
        max(column.min_width, column.cell_width, column.heading_width) for column in columns
    ]
    if sum(full_widths) + GAP * gap_count <= available:
        return full_widths, GAP

    # Start from the minimum widths, and keep widening the narrowest column whose cells wrap.
    widths = [column.min_width for column in columns]
    spare = available - sum(widths) - TIGHT_GAP * gap_count
    while spare > 0:
        wrapping = [
            index for index, column in enumerate(columns) if widths[index] < column.cell_width
        ]
        if not wrapping:
            break
        narrowest = min(wrapping, key=lambda index: widths[index])
        widths[narrowest] += 1
        spare -= 1

    # Use the remaining space to put headings on one line, from left to right.
    for index, full_width in enumerate(full_widths):
        missing = full_width - widths[index]
        if missing <= spare:
            spare -= missing
            widths[index] = full_width
    return widths, TIGHT_GAP


def _words(text: str) -> list[str]:
    """Return the pieces of a text that are never broken; a number and its unit are one piece."""
    return _wrap(text, 1)


def _wrap(text: str, width: int, indent: int = 0) -> list[str]:
    """Return the lines of a text, broken between words, but not between a number and its unit."""
    if len(text) <= width:
        return [text]
    lines = textwrap.wrap(
        _BEFORE_UNIT.sub(rf"\1{_NO_BREAK}", text),
        width,
        subsequent_indent=" " * indent,
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [each.replace(_NO_BREAK, " ") for each in lines]


def _length(text: str) -> int:
    """Return the terminal columns that a text takes; East Asian characters take two."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def _width(stream: TextIO) -> int:
    """Return `COLUMNS` if it is set, else the width of the terminal; a pipe has no limit."""
    requested = os.environ.get("COLUMNS", "")
    if requested.isdecimal() and int(requested) > 0:
        return int(requested)
    return shutil.get_terminal_size().columns if stream.isatty() else _UNLIMITED
