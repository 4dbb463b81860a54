"""How results look on stdout: facts, tables, numbers and JSON."""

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
"""Entries from which on a list is long."""
GAP = 3
"""Spaces between two columns of a table; one fewer where it has to be squeezed."""
NARROW = 26
"""Cells up to this width stay on one line; longer texts wrap to no less than this."""
SQUEEZED = 12
"""The same, where the alternative is to split the table."""
MOST_NAMED = 8
"""Hidden columns that are named below a table."""
_UNLIMITED = 1_000_000
_BEFORE_UNIT = re.compile(r"(?<![\w.])(\d[\d.,]*(?:e[-+]?\d+)?) (?=[A-Za-z%])")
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
    click.echo(_layout(value, ""))


def _layout(value: Any, pad: str) -> str:
    """Return JSON text: objects and lists of objects indented, other lists in a row."""
    inner = pad + "  "
    if isinstance(value, Mapping) and value:
        rows = [f"{json.dumps(key)}: {_layout(item, inner)}" for key, item in value.items()]
        opening, closing = "{}"
    elif isinstance(value, list | tuple) and value and isinstance(value[0], Mapping):
        rows = [_layout(item, inner) for item in value]
        opening, closing = "[]"
    else:
        return _row(value)
    return f"{opening}\n{inner}" + f",\n{inner}".join(rows) + f"\n{pad}{closing}"


def _row(value: Any) -> str:
    """Return JSON text in one row; long lists of numbers in a fraction of the time of `json`."""
    if isinstance(value, list) and len(value) > LONG:
        from pydantic_core import to_json

        text = to_json(value, inf_nan_mode="constants").decode()
        # Finite numbers have no such letters; text, and what is not finite, is left to `json`.
        if not any(letter in text for letter in ('"', "N", "I")):
            return text
    return json.dumps(value, ensure_ascii=False, allow_nan=False)


def command(*words: object) -> str:
    """Return a `planner` command that can be typed as it stands, names with blanks in quotes."""
    return shlex.join(["planner", *(plain(str(word)) for word in words)])


def plain(text: str) -> str:
    """Return text without control characters, which a file could hold to deceive a terminal."""
    return "".join(sign if sign.isprintable() else "?" for sign in text)


def facts(pairs: Iterable[tuple[str, str]]) -> None:
    """Write labelled values, the labels in one column; see `wrapped`."""
    rows = list(pairs)
    longest = max((len(label) for label, _ in rows), default=0)
    width = min(longest, _width(sys.stdout) * 5 // 8)
    for label, value in rows:
        wrapped(value, f"{label:<{width}}  ", indent=width + 2)


def wrapped(
    text: str, start: str = "", indent: int | None = None, *, colour: str | None = None
) -> None:
    """Write a text after `start`, in as many lines as the width of the output requires.

    `indent` is where further lines begin, below the text if not given.
    """
    below = len(start) if indent is None else indent
    lines = fitted(start + plain(text), sys.stdout, below).rstrip()
    click.echo(lines if colour is None else click.style(lines, fg=colour, bold=True))


def fitted(line: str, stream: TextIO, indent: int = 0) -> str:
    """Return a line wrapped to the width of the stream, never inside a word or a quantity."""
    width = _width(stream)
    if len(line) <= width:
        return line
    longest = max(map(len, _wrap(line, 1)), default=0)
    return "\n".join(_wrap(line, width, max(0, min(indent, width - longest))))


def split_table(
    headings: Sequence[str],
    rows: Sequence[Sequence[str]],
    roles: Sequence[str],
    units: Sequence[str],
) -> list[str]:
    """Write a table without hiding a column whose role is `value`; return the hidden headings.

    Values that do not fit continue in further tables, which repeat each `key`. A `detail` is shown
    if it fits on about two lines and makes no other column wrap.
    """
    columns = [_Column.of(headings, [units, *rows], at, SQUEEZED) for at in range(len(headings))]
    keys, values, details = (
        [at for at, own in enumerate(roles) if own == role] for role in ("key", "value", "detail")
    )
    parts = [keys + values[:1]]
    hidden = []
    for place in values[1:] + details:
        needed = [columns[at] for at in (*parts[-1], place)]
        if place in details:
            needed = [*(columns[at].on_lines(1) for at in parts[-1]), columns[place].on_lines(2)]
        if _is_within_width(needed):
            parts[-1].append(place)
        elif place in details:
            hidden.append(headings[place])
        else:
            parts.append([*keys, place])
    for part in parts:
        head, *body = ([row[at] for at in sorted(part)] for row in (headings, *rows))
        right = [at for at in range(len(head)) if any(_NUMERIC.fullmatch(row[at]) for row in body)]
        if part is not parts[0]:
            line()
        table(head, body, right, drop=(), units=[units[at] for at in sorted(part)])
    return hidden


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
    measured = [units, *body] if units else body
    shown = {place: _Column.of(headings, measured, place) for place in range(len(headings))}
    for place in range(len(headings) - 1, 0, -1) if drop is None else drop:
        if not _is_within_width(list(shown.values())):
            del shown[place]
    if not _is_within_width(list(shown.values())):
        # Nothing else may be hidden, so short texts have to wrap too.
        shown = {place: _Column.of(headings, measured, place, narrow=0) for place in shown}
    columns = list(shown.values())
    unwrapped = [each._replace(least=max(each.least, each.heading)) for each in columns]
    if is_plain and _is_within_width(unwrapped):
        columns = unwrapped
    widths, gap = _column_widths(columns)

    def lines(row: Sequence[str], *, is_heading: bool = False) -> Iterator[str]:
        cells = [_wrap(row[place], width) for place, width in zip(shown, widths, strict=True)]
        if is_heading and units:
            pairs = zip(shown, cells, strict=True)
            cells = [[*cell, units[place]] if units[place] else cell for place, cell in pairs]
        height = max([1, *map(len, cells)])
        aligned = []
        for place, width, cell in zip(shown, widths, cells, strict=True):
            blank = [""] * (height - len(cell))
            align = str.rjust if place in right else str.ljust
            aligned.append(
                [
                    align(text, width + len(text) - _length(text))
                    for text in (blank + cell if is_heading else cell + blank)
                ]
            )
        return ((" " * gap).join(texts).rstrip() for texts in zip(*aligned, strict=True))

    for text in lines([plain(heading) for heading in headings], is_heading=True):
        click.secho(text, bold=True)
    if not is_plain:
        click.echo("─" * (sum(widths) + gap * (len(widths) - 1)))
    for row in body:
        click.echo("\n".join(lines(row)))
    hidden = [heading for place, heading in enumerate(headings) if place not in shown]
    if hidden:
        _name_hidden(hidden)
    return hidden


def _name_hidden(headings: Sequence[str]) -> None:
    more = f" and {len(headings) - MOST_NAMED} more" if len(headings) > MOST_NAMED else ""
    wrapped(f"Not shown at this width: {', '.join(headings[:MOST_NAMED])}{more}.", indent=2)


class _Column(NamedTuple):
    """The widths of a table column: the least, and those at which nothing wraps."""

    least: int
    cells: int
    heading: int

    def on_lines(self, count: int) -> "_Column":
        """Return the column with the least width at which a cell takes about so many lines."""
        return self._replace(least=max(self.least, self.cells // count))

    @classmethod
    def of(
        cls,
        headings: Sequence[str],
        rows: Sequence[Sequence[str]],
        place: int,
        narrow: int = NARROW,
    ) -> "_Column":
        texts = [row[place] for row in rows]
        longest = max(map(_length, texts), default=0)
        wrappable = [headings[place], *(text for text in texts if _length(text) > narrow)]
        unbreakable = [_length(part) for text in wrappable for part in _wrap(text, 1)]
        return cls(max([1, min(longest, narrow), *unbreakable]), longest, _length(headings[place]))


def _is_within_width(columns: Sequence[_Column]) -> bool:
    least = sum(column.least for column in columns)
    return least + (GAP - 1) * (len(columns) - 1) <= _width(sys.stdout)


def _column_widths(columns: Sequence[_Column]) -> tuple[list[int], int]:
    """Return the width of each column, and the gap: spare space goes to cells, then to headings."""
    available, gaps = _width(sys.stdout), len(columns) - 1
    full = [max(column) for column in columns]
    if sum(full) + GAP * gaps <= available:
        return full, GAP
    widths = [column.least for column in columns]
    spare = available - sum(widths) - (GAP - 1) * gaps
    while spare > 0 and (short := [at for at, one in enumerate(columns) if widths[at] < one.cells]):
        widths[min(short, key=widths.__getitem__)] += 1
        spare -= 1
    for place, width in enumerate(full):
        if width - widths[place] <= spare:
            spare -= width - widths[place]
            widths[place] = width
    return widths, GAP - 1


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
    asked = os.environ.get("COLUMNS", "")
    if asked.isdecimal() and int(asked) > 0:
        return int(asked)
    return shutil.get_terminal_size().columns if stream.isatty() else _UNLIMITED
