"""Traces a YAML syntax error back to the typing slip that caused it.

A parser fails where it cannot go on, which may be many lines below the slip. Here it reads
`kind leaf_spine leaves` as one text, and so fails at the colon in the last line:

    eth:
      kind leaf_spine
      leaves: 8
"""

import re
from collections import Counter
from contextlib import suppress
from typing import Any, Literal, NamedTuple

import yaml

from planner.loading.documents.places import Place

Parser: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

COMMENT = re.compile(r"(?:^| )#[^\n]*", re.MULTILINE)
"""The comment in `size: 2  # bytes`."""
_MARGIN = re.compile(r"(?P<indentation> *)(- +)*")
"""What stands before the first key or value of a line: spaces, and the dashes of list entries."""
_DASH_WITHOUT_SPACE = re.compile(r" *-[A-Za-z]")


class Slip(NamedTuple):
    """What is missing or wrong, and where."""

    kind: Literal["quote", "bracket", "comma", "colon", "dash", "indentation"]
    place: Place


class _Progress(NamedTuple):
    """What the parser had read when it failed."""

    last_event: Any
    open_brackets: list[Any]
    """The marks of the `[` and `{` that were not closed yet, the innermost last."""


def find_slip(error: yaml.MarkedYAMLError, text: str) -> Slip | None:
    """Return the slip behind an error, or `None` if the parser's own place is the best guess."""
    problem = error.problem or ""
    is_in_quotes = error.context == "while scanning a quoted scalar"
    if is_in_quotes and problem.startswith("found unexpected"):  # Such as the file's end.
        assert error.context_mark is not None
        return Slip("quote", place_of(error.context_mark))

    # A key without a colon is noticed only in the next line; the context is the key itself.
    lacks_colon = "could not find expected ':'" in problem
    mark = error.context_mark if lacks_colon else error.problem_mark
    if mark is None:
        return None

    last_event, open_brackets = _progress(text)
    if _is_runaway_quote(last_event, mark.line):
        return Slip("quote", place_of(last_event.start_mark))
    if lacks_colon:
        return Slip("colon", place_of(mark))

    if open_brackets:
        if _lacks_closing_bracket(text[open_brackets[0].index :]):
            return Slip("bracket", place_of(open_brackets[-1]))
        if "did not find expected ',' or" in problem:
            return Slip("comma", place_of(last_event.start_mark))
        return None

    lines = COMMENT.sub("", text).split("\n")
    if mark.line >= len(lines) or "\t" in lines[mark.line]:
        return None
    if _is_key_without_colon(last_event, lines, mark.line):
        return Slip("colon", place_of(last_event.start_mark))
    return _misaligned_line(lines, mark.line)


def place_of(mark: Any) -> Place:
    """Return the place of one of the parser's marks, which count from 0."""
    return Place(mark.line + 1, mark.column + 1)


def _progress(text: str) -> _Progress:
    last_event = None
    starts: list[Any] = []
    with suppress(yaml.YAMLError):
        for last_event in yaml.parse(text, Parser):
            if isinstance(last_event, yaml.CollectionStartEvent):
                starts.append(last_event.start_mark)
            elif isinstance(last_event, yaml.CollectionEndEvent):
                starts.pop()
    return _Progress(
        last_event, [mark for mark in starts if text.startswith(("[", "{"), mark.index)]
    )


def _is_runaway_quote(event: Any, failed_line: int) -> bool:
    """Return whether a string has run on from an earlier line to a quotation mark in this one."""
    is_quoted = isinstance(event, yaml.ScalarEvent) and event.style in ("'", '"')
    return is_quoted and bool(event.start_mark.line < event.end_mark.line == failed_line)


def _lacks_closing_bracket(text: str) -> bool:
    counts = Counter(COMMENT.sub("", text))
    return counts["["] > counts["]"] or counts["{"] > counts["}"]


def _is_key_without_colon(event: Any, lines: list[str], failed_line: int) -> bool:
    """Return whether a bare text begins a line, and the failed line continues its block."""
    if not isinstance(event, yaml.ScalarEvent) or event.style or not event.value:
        return False

    start: Any = event.start_mark
    if start.line >= failed_line:
        return False
    begins_line = start.column == _columns(lines[start.line])[-1]
    return begins_line and bool(_columns(lines[failed_line])[0] >= start.column)


def _misaligned_line(lines: list[str], failed_line: int) -> Slip | None:
    """Return the slip in an earlier line that should align with the failed one, if there is any.

    The first line of a block sets the indentation, so the parser blames the second. Of two lines
    that are one space apart, the one with the rarer indentation is taken to be wrong.
    """
    uses = Counter(column for line in lines if line.strip() for column in _columns(line))
    indentation = _columns(lines[failed_line])[0]

    for number in reversed(range(failed_line)):
        columns = _columns(lines[number])
        if not lines[number].strip() or columns[0] > indentation + 1:
            continue  # The line is empty, or lies in a deeper block.

        place = Place(number + 1, columns[0] + 1)
        if _DASH_WITHOUT_SPACE.match(lines[number]):
            return Slip("dash", place)
        for column in columns:
            if abs(column - indentation) == 1 and uses[column] < uses[indentation]:
                return Slip("indentation", place)
        break
    return None


def _columns(line: str) -> list[int]:
    """Return a line's indentation and, if it begins a list entry, the column after the dash."""
    margin = _MARGIN.match(line)
    assert margin is not None
    return sorted({margin.end("indentation"), margin.end()})
