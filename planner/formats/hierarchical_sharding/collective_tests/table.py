"""Finds the tests in the output of nccl-tests: each is a table with its program and its ranks.

    # Collective test starting: all_reduce_perf
    # Using devices
    #  Rank  0 Group  0 Pid 71 on gpu01 device  0 [0x07] NVIDIA A100-SXM4-80GB
    #  Rank  1 Group  0 Pid 71 on gpu01 device  1 [0x0a] NVIDIA A100-SXM4-80GB
    #    size   count  type redop root   time algbw busbw #wrong
      4000000 1000000 float   sum   -1  100.0 40.00 40.00      0

Only newer programs print the first line. The text may be pasted from a terminal or a job's log, so
lines may have prefixes, be mixed with other output, be wrapped, or be cut off.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from planner.formats.hierarchical_sharding.collective_tests.rows import (
    HEADER,
    ROW,
    WIDTHS,
    Columns,
    Place,
    Row,
    is_header_end,
    lacks_cells,
    read_header,
    read_row,
    split_row,
)
from planner.formats.pasted import Line, split_sources

_TEST_START = re.compile(r"nThread\s+[0-9]|Using devices|Collective test starting")
"""A line before a new table, such as `# nThread 1 nGpus 8 ...` or `# Using devices`."""
_PROGRAM_NAME = re.compile(r"Collective test (?:starting|concluded)\s*:\s*(\w{1,60}?_perf)")
"""`Collective test starting: all_reduce_perf`, with the name of the program."""
_RANK = re.compile(r"Rank\s+([0-9]{1,7})\s+(?:Group\s+([0-9]{1,9})\s+)?(?:Pid\s+[0-9]+\s+)?on\s")
"""`Rank  1 Group  0 Pid 71 on gpu01`, with the rank and its group."""
_OUT_OF_BOUNDS = re.compile(r"Out of bounds values\s*:\s*([0-9]{1,15})")
"""`Out of bounds values : 0 OK`, with the number of wrong values."""
_TITLE = re.compile(r"[#\s]*(?:(?:out-of|in)-place\s*(?:\(\+ per-iteration\)\s*)?)+")
"""`#   out-of-place   in-place`, the titles above the two groups of timing columns."""
_PLACE_OF_TITLE: dict[str, Place] = {"out-of-place": "out_of_place", "in-place": "in_place"}
_ROW = re.compile(rf"\s*{ROW}")
"""The start of a row: size, count and type, as in `4000000 1000000 float`."""
_HEADER = re.compile(rf"[#\s]*{HEADER}")
"""The start of a header, as in `#  size  count  type`."""
_KEYWORDS = re.compile(
    "nThread|Using dev|Collective|Rank|Out of b|-place|Avg bus|size|bytes|" + "|".join(WIDTHS)
)
"""A quick filter: every line that `_PROGRAM_TEXT` matches has one of these literals."""
_PROGRAM_TEXT = re.compile(
    "|".join(regex.pattern for regex in (_TEST_START, _PROGRAM_NAME, _RANK, _OUT_OF_BOUNDS))
    + rf"|{HEADER}|(?:out-of|in)-place\s|Avg bus bandwidth|(?<![\w.]){ROW}"
)
"""Any text that a test program prints, wherever it begins in a line."""
_ROW_CONTINUATION = re.compile(r"\s*(?:[-./0-9NA]|(?:sum|prod|max|min|avg|mulsum|none)\s)")
"""How the rest of a wrapped row begins: with part of a number or of `N/A`, or with a reduction."""
_MAX_JOININGS = 16
"""The most ways to join the pieces of a broken row that are kept."""


@dataclass(slots=True)
class Test:
    """One run of a test program."""

    line: int = 0
    """The line on which it begins."""
    program: str | None = None
    """Name of the program, for example `all_gather_perf`; `None` if it does not say it."""
    group_of_rank: dict[int, int] = field(default_factory=dict)
    """Group of each rank that is listed; the table is that of the group of rank 0."""
    host_of_rank: dict[int, str] = field(default_factory=dict)
    rows: list[Row] = field(default_factory=list)
    truncated: list[int] = field(default_factory=list)
    """Lines at the end of the table whose own end is missing."""
    malformed: list[int] = field(default_factory=list)
    """Lines of other rows that do not fit their header."""
    out_of_bounds: tuple[float, int] | None = None
    """How many values came out wrong, and the line that says so."""

    @property
    def has_table(self) -> bool:
        """Whether any row was seen, even an unusable one."""
        return bool(self.rows or self.truncated or self.malformed)


class _BrokenRow(NamedTuple):
    """A row with too few cells, whose end may follow on a later line."""

    line: int
    joinings: list[str]
    """The possible texts so far: a line may have been wrapped between cells or within one."""


def read_tests(text: str) -> list[Test]:
    """Return the tests of a text that have rows, in the order of their tables."""
    tests: list[Test] = []
    for lines in split_sources(text, _program_text_start):  # The lines of each rank or host.
        tests += [test for test in _Reader().read(lines) if test.has_table]
    return sorted(tests, key=lambda test: test.line)


def _program_text_start(line: str) -> int | None:
    """Return where the output of a test program begins in a line, or `None` if it has none."""
    if _KEYWORDS.search(line) is None:
        return None
    match = _PROGRAM_TEXT.search(line)
    return None if match is None else match.start()


class _Reader:
    """Reads the lines that one rank or host wrote; they belong to the last test in `_tests`."""

    def __init__(self) -> None:
        self._tests = [Test()]
        self._places: tuple[Place, ...] = ()
        """The titles above the current header: out-of-place, in-place, or both."""
        self._header = ""
        """The text of the header until the first row; its end may follow on a later line."""
        self._columns = Columns()
        """The columns of the current header; without names until a header is read."""
        self._broken_row: _BrokenRow | None = None

    def read(self, lines: Iterable[Line]) -> list[Test]:
        """Return the tests, also those without a table."""
        for line in lines:
            if not line.is_known:  # `_program_text_start` found no heading or row in it.
                self._read_continuation(line.text)
                continue

            self._close_broken_row()
            self._tests[-1].line = self._tests[-1].line or line.number
            if _ROW.match(line.text):
                self._begin_row(line)
            else:
                self._read_heading(line)
        self._close_broken_row()
        return self._tests

    def _read_heading(self, line: Line) -> None:
        """Read a line of the program that is no row."""
        test = self._tests[-1]
        text = line.text
        is_header = _HEADER.match(text) is not None
        if (is_header or _TEST_START.search(text)) and test.has_table:
            # Tables that follow each other without a list of devices are of the same ranks.
            listed = test if is_header else Test()
            test = Test(
                line.number, group_of_rank=listed.group_of_rank, host_of_rank=listed.host_of_rank
            )
            self._tests.append(test)

        if is_header:
            self._header = text
            self._columns = read_header(text, self._places)
        elif _TITLE.fullmatch(text):
            titles = re.findall(r"(?:out-of|in)-place", text)
            self._places += tuple(_PLACE_OF_TITLE[title] for title in titles)
        elif (device := _RANK.search(text)) is not None:
            rank, group = device.groups()
            test.group_of_rank[int(rank)] = int(group or 0)
            if words := text[device.end() :].split():
                test.host_of_rank[int(rank)] = words[0]
        elif (named := _PROGRAM_NAME.search(text)) is not None:
            test.program = named[1]
        elif "Using devices" in text:
            test.group_of_rank = {}  # Any ranks listed before belong to a run without a table.
        elif (bounds := _OUT_OF_BOUNDS.search(text)) is not None and int(bounds[1]) > 0:
            test.out_of_bounds = (int(bounds[1]), line.number)

    def _begin_row(self, line: Line) -> None:
        self._header = ""
        self._places = ()
        row_text, after_cells = split_row(line.text)
        row = read_row(line.number, row_text, self._columns)

        # A further word after a space is taken for an invalid cell, and not for a break in the row.
        has_invalid_cell = after_cells[:1].isspace() and bool(after_cells.strip())
        if row is not None:
            self._add(row)
        elif lacks_cells(row_text, self._columns) and not has_invalid_cell:
            self._broken_row = _BrokenRow(line.number, [row_text])
        else:
            self._tests[-1].malformed.append(line.number)

    def _read_continuation(self, text: str) -> None:
        """Read a line that may be the end of a header or of a row."""
        if self._header and is_header_end(text):
            self._header += f" {text}"
            self._columns = read_header(self._header, self._places)
        if self._broken_row is None or _ROW_CONTINUATION.match(text) is None:
            return

        # Append the line with and without a space, and take the first result that is a whole row.
        line_number, beginnings = self._broken_row
        joinings = []
        for beginning in beginnings:
            for separator in (" ", ""):
                row_text, _ = split_row(beginning + separator + text)
                joinings.append(row_text)
        for joining in joinings:
            row = read_row(line_number, joining, self._columns)
            if row is not None:
                self._broken_row = None
                self._add(row)
                return

        # If every joining is too long, this line is not part of the row.
        still_short = [
            joining for joining in dict.fromkeys(joinings) if lacks_cells(joining, self._columns)
        ]
        self._broken_row = _BrokenRow(line_number, still_short[:_MAX_JOININGS] or beginnings)

    def _add(self, row: Row) -> None:
        test = self._tests[-1]
        # Only the end of a table can be cut off, so incomplete rows before this one are errors.
        test.malformed += test.truncated
        test.truncated = []
        test.rows.append(row)

    def _close_broken_row(self) -> None:
        """Stop waiting for a broken row's end; keep the row if its first timing group is whole."""
        if self._broken_row is None:
            return
        line_number, joinings = self._broken_row
        self._broken_row = None

        first_timing = self._columns.first_timing()
        for joining in joinings:
            row = read_row(line_number, joining, first_timing)
            if row is not None:
                self._add(row)
                return
        self._tests[-1].truncated.append(line_number)
