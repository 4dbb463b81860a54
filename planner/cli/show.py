"""Terminal output: wrapped text, labelled values, tables and JSON.

Text and tables adapt to the width of the terminal. Lines break between words, but never between a
number and its unit. Output to a pipe is not wrapped unless `COLUMNS` is set.
"""

import json
import shlex
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TextIO

import click

from planner.cli.table_layout import (
    TableLayout,
    column_widths,
    is_within_width,
    visible_columns,
)
from planner.cli.wrapping import stream_width, unbreakable_pieces, wrap

LONG = 1_000
"""A list with more entries than this is encoded by the faster JSON encoder of pydantic."""
MAX_HIDDEN_NAMES = 8
"""The maximum number of hidden columns that are named below a table."""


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
        # The fast encoding is used only if it has no strings, `NaN` or `Infinity`, which the
        # first character of each reveals.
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
    width = min(longest, stream_width(sys.stdout) * 5 // 8)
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
    width = stream_width(stream)
    if len(line) <= width:
        return line

    # Reduce the indent if the longest word would not fit after it.
    longest_word = max(map(len, unbreakable_pieces(line)), default=0)
    indent = max(0, min(indent, width - longest_word))
    return "\n".join(wrap(line, width, indent))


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
    visible = visible_columns(headings, [units, *body] if units else body, drop)

    columns = list(visible.values())
    if is_plain:
        unwrapped = [column.with_unwrapped_heading() for column in columns]
        if is_within_width(unwrapped):
            columns = unwrapped
    widths, gap = column_widths(columns)
    layout = TableLayout(dict(zip(visible, widths, strict=True)), gap, right)

    for text in layout.heading_lines([plain(heading) for heading in headings], units):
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
