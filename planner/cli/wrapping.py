"""Line breaking, and the widths of texts and of the terminal.

Lines break between words, but never between a number and its unit.
"""

import os
import re
import shutil
import textwrap
from typing import TextIO

_UNLIMITED = 1_000_000
"""The width of an output that is not a terminal."""
_BEFORE_UNIT = re.compile(r"(?<![\w.])(\d[\d.,]*(?:e[-+]?\d+)?) (?=[A-Za-z%])")
"""A number and the space between it and a following unit or word, as in `1.5e-3 s`."""
_NO_BREAK = "\N{NO-BREAK SPACE}"


def unbreakable_pieces(text: str) -> list[str]:
    """Return the pieces of a text that are never broken; a number and its unit are one piece."""
    return wrap(text, 1)


def wrap(text: str, width: int, indent: int = 0) -> list[str]:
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


def text_width(text: str) -> int:
    """Return the terminal columns that a text takes; East Asian characters take two."""
    if text.isascii():
        return len(text)
    from rich.cells import cell_len

    return cell_len(text)


def stream_width(stream: TextIO) -> int:
    """Return `COLUMNS` if it is set, else the width of the terminal; a pipe has no limit."""
    requested = os.environ.get("COLUMNS", "")
    if requested.isdecimal() and int(requested) > 0:
        return int(requested)
    return shutil.get_terminal_size().columns if stream.isatty() else _UNLIMITED
