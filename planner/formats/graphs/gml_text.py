"""Parses the Graph Modelling Language (GML) into nested lists of keys and values.

    graph [
      node [ id 0 label "Paris" ]  # A comment.
      edge [ source 0 target 1 ]
    ]

Every key is followed by its value: a word, a quoted text, or a list of further keys and values.
"""

import html
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from planner.formats.source import Source

_TOKEN = re.compile(
    r"""\s*(?:\#[^\n]*(?:\n\s*|\Z))*"""  # Blanks and comments come before a token.
    r"""(?:(?P<open>\[)|(?P<close>\])|"(?P<text>[^"]*)"|(?P<word>[^\s\[\]"]+)|\Z)"""
)
_FORM = "Write GML: `graph [ node [ id 0 ] edge [ source 0 target 1 ] ]`."
MAX_DEPTH = 20


@dataclass(frozen=True, slots=True)
class Entry:
    """A key, its value (a text, or the entries of a list) and its line."""

    key: str
    value: "str | list[Entry]"
    line: int


class _OpenList(NamedTuple):
    """A list whose closing bracket has not been read yet."""

    key: str
    line: int
    entries: list[Entry]


def parse(file: Source) -> list[Entry]:
    """Return the entries of a GML file; raises `InputError` at the first syntax error."""
    top_level = _OpenList("", 1, [])
    stack = [top_level]
    key: str | None = None  # The key whose value comes next; `None` if a key comes next.
    key_line = 1
    for kind, text, line in _tokens(file):
        if key is None and kind == "word":
            key, key_line = text, line
        elif key is None and kind == "close" and len(stack) > 1:
            closed = stack.pop()
            stack[-1].entries.append(Entry(closed.key, closed.entries, closed.line))
        elif key is not None and kind == "open" and len(stack) < MAX_DEPTH:
            stack.append(_OpenList(key, key_line, []))
            key = None
        elif key is not None and kind in ("word", "text"):
            stack[-1].entries.append(Entry(key, text, key_line))
            key = None
        else:
            file.stop("import-syntax", f"`{text[:40]}` is unexpected here", _FORM, line=line)

    if len(stack) > 1 or key is not None:
        file.stop("import-syntax", "the file ends inside a list", _FORM, line=key_line)
    return top_level.entries


def _tokens(file: Source) -> Iterator[tuple[str, str, int]]:
    """Yield the kind (a group name of `_TOKEN`), the text and the line of every token."""
    text = file.text
    position = 0
    line = 1
    while position < len(text):
        match = _TOKEN.match(text, position)
        if match is None:
            line += text.count("\n", position, text.index('"', position))
            file.stop("import-syntax", "a quotation mark is never closed", _FORM, line=line)

        kind = match.lastgroup  # `None` at the end of the file.
        if kind is not None:
            line += text.count("\n", position, match.start(kind))
            token = match[kind]
            # Letters outside ASCII are written as in HTML, such as `&uuml;`.
            yield kind, html.unescape(token), line
            line += token.count("\n")
        position = match.end()
