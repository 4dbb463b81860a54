"""Terminal output: wrapped text, labelled values, tables and JSON.

Text and tables adapt to the width of the terminal. Lines break between words, but never between a
number and its unit. Output to a pipe is not wrapped unless `COLUMNS` is set.
"""

import json
import os
import shlex
import shutil
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, TextIO

import click

from planner.results.writing import wrapping
from planner.results.writing.commands import path_argument
from planner.results.writing.text import TextWriter

LONG = 1_000
"""A list with more entries than this is encoded by the faster JSON encoder of pydantic."""
_UNLIMITED = 1_000_000
"""The width of an output that is not a terminal."""


class _Terminal(TextWriter):
    """Writes to stdout at once, in its current width."""

    is_command = True

    @property
    def width(self) -> int:
        return stream_width(sys.stdout)

    def _emit(self, text: str, *, is_bold: bool = False, colour: str | None = None) -> None:
        click.echo(click.style(text, fg=colour, bold=True) if is_bold else text)


STDOUT = _Terminal()
"""The writer that commands pass to views."""
wrapped = STDOUT.wrapped
facts = STDOUT.facts
table = STDOUT.table
plain = wrapping.plain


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
    texts = (path_argument(word) if isinstance(word, Path) else str(word) for word in words)
    return shlex.join(["planner", *map(plain, texts)])


def stream_width(stream: TextIO) -> int:
    """Return `COLUMNS` if it is set, else the width of the terminal; a pipe has no limit."""
    requested = os.environ.get("COLUMNS", "")
    if requested.isdecimal() and int(requested) > 0:
        return int(requested)
    return shutil.get_terminal_size().columns if stream.isatty() else _UNLIMITED


def fitted(line: str, stream: TextIO, indent: int = 0) -> str:
    """Return a line wrapped to the width of the stream."""
    return wrapping.fitted(line, stream_width(stream), indent)
