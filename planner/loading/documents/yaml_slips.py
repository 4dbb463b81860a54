"""Traces a YAML syntax error back to the typing slip that caused it.

A parser fails where it cannot go on, which may be many lines below the slip. Here it reads
`kind leaf_spine leaves` as one text, and so fails at the colon in the last line:

    eth:
      kind leaf_spine
      leaves: 8
"""

import math
import re
from collections import Counter, deque
from contextlib import suppress
from itertools import takewhile
from typing import Any, Literal, NamedTuple

import yaml

from planner.loading.documents.places import Place

Parser: Any = getattr(yaml, "CSafeLoader", yaml.SafeLoader)

COMMENT = re.compile(r"(?:^| )#[^\n]*", re.MULTILINE)
"""The comment in `size: 2  # bytes`."""
_MARGIN = re.compile(r"(?P<indentation> *)(- +)*")
"""What stands before the first key or value of a line: spaces, and the dashes of list entries."""
_DASH_WITHOUT_SPACE = re.compile(r" *-[A-Za-z]")
_LONGEST_TRIED_TEXT = 200_000
"""Characters. Each trial of another indentation parses the text again."""


class Slip(NamedTuple):
    """What is missing or wrong, and where."""

    kind: Literal["quote", "bracket", "comma", "colon", "dash", "indentation", "alignment"]
    place: Place
    other_line: int | None = None
    """The line that may be wrong instead."""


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
    return _dash_without_space(lines, mark.line) or _misaligned_line(text, lines, mark.line)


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


def _dash_without_space(lines: list[str], failed_line: int) -> Slip | None:
    """Return the slip in a list entry such as `-name: gpus`, whose next line the parser blames."""
    earlier = _filled_lines_above(lines, failed_line)
    if not earlier or not _DASH_WITHOUT_SPACE.match(lines[earlier[0]]):
        return None
    return Slip("dash", _start_of(lines, earlier[0]))


def _misaligned_line(text: str, lines: list[str], failed_line: int) -> Slip | None:
    """Return the slip in an earlier line that should align with the failed one, if there is any.

    The first line of a block sets the indentation, so the parser blames the second. The line to
    blame is the one whose shift lets the parser read furthest.
    """
    above = _filled_lines_above(lines, failed_line)
    if not above or len(text) > _LONGEST_TRIED_TEXT:
        return None

    def reach(number: int, shift: int) -> float:
        shifted = text.split("\n")
        indentation = _columns(lines[number])[0] + shift
        shifted[number] = " " * indentation + shifted[number].lstrip(" ")
        return _failed_line("\n".join(shifted))

    # A line that was shifted to the left looks like the parent of the failed line. One that was
    # shifted to the right is the first below that parent.
    indentation = _columns(lines[failed_line])[0]
    block = list(takewhile(lambda number: _columns(lines[number])[0] >= indentation, above))
    parent = above[len(block) :][:1]
    suspects = {*block[-1:], *parent}
    if not lines[above[-1]].startswith(" "):
        suspects.discard(above[-1])  # The text begins at the margin, as it should.
    trials = [
        (reach(number, indentation - column), number)
        for number in suspects
        for column in _columns(lines[number])
    ]
    earlier_reach, suspect = max(trials, default=(0, 0))

    columns = {column for number in above for column in _columns(lines[number])}
    own_reach = max(reach(failed_line, column - indentation) for column in columns)
    if earlier_reach <= failed_line or earlier_reach < own_reach:
        return None
    if earlier_reach > own_reach:
        return Slip("indentation", _start_of(lines, suspect))
    return _likelier_of(lines, suspect, failed_line)


def _likelier_of(lines: list[str], earlier: int, later: int) -> Slip:
    """Return the slip in one of two lines, either of which can be shifted to repair the text."""

    def suspicion(number: int) -> tuple[int, int]:
        # An odd indentation is the likelier slip, and otherwise the deeper one.
        indentation = _columns(lines[number])[0]
        return indentation % 2, indentation

    other, likelier = sorted((later, earlier), key=suspicion)
    return Slip("alignment", _start_of(lines, likelier), other_line=other + 1)


def _failed_line(text: str) -> float:
    """Return the line, from 0, at which the parser fails; infinity if it reads the whole text."""
    try:
        deque(yaml.parse(text, Parser), maxlen=0)
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        return mark.line if mark else 0
    return math.inf


def _filled_lines_above(lines: list[str], number: int) -> list[int]:
    """Return the numbers of the earlier lines that are not blank, the nearest first."""
    return [earlier for earlier in reversed(range(number)) if lines[earlier].strip()]


def _start_of(lines: list[str], number: int) -> Place:
    return Place(number + 1, _columns(lines[number])[0] + 1)


def _columns(line: str) -> list[int]:
    """Return a line's indentation and, if it begins a list entry, the column after the dash."""
    margin = _MARGIN.match(line)
    assert margin is not None
    return sorted({margin.end("indentation"), margin.end()})
