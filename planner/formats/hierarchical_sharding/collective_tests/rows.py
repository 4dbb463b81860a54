"""Header and rows of a table, as nccl-tests and rccl-tests of all versions print them.

                                            out-of-place                in-place
    #    size   count  type redop root   time algbw busbw #wrong   time algbw busbw #wrong
      4000000 1000000 float   sum   -1  100.0 40.00 60.00      0  125.0 32.00 48.00      0

`size` is the full buffer in bytes, and `count` the elements per rank (per call for all-reduce).
Each group of columns from `time` on is a *timing*, of an out-of-place or an in-place call.
Versions differ in the other columns (reduction, root, times per iteration, time stamps,
algorithms), so columns are found by their names.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

WIDTHS = {
    **dict.fromkeys(("int8", "uint8", "char", "fp8_e4m3", "fp8_e5m2", "f8e4m3", "f8e5m2"), 1),
    **dict.fromkeys(("half", "float16", "bfloat16", "bf16", "fp16"), 2),
    **dict.fromkeys(("float", "int32", "uint32", "int", "fp32"), 4),
    **dict.fromkeys(("double", "int64", "uint64", "fp64"), 8),
}
"""Bytes of an element by its type."""
ROW = rf"[0-9]{{1,15}}\s+[0-9]{{1,15}}\s+(?:{'|'.join(WIDTHS)})(?=\s|$)"
"""How a row begins: `4000000 1000000 float`."""
HEADER = r"(?:size\s+count|bytes\s+N)\s+type\s"
"""How a header begins: `size count type`. Versions of 2018 print `bytes N type`, and their times
are in milliseconds instead of microseconds."""
Place = Literal["out_of_place", "in_place"]
PLACES: tuple[Place, ...] = ("out_of_place", "in_place")
"""The order of a row's timings, unless titles above the header give another."""

# The start of a row, with its reduction if it has one: `4000000 1000000 float sum`.
_BEGIN = re.compile(
    r"\s*(?P<size>[0-9]+)\s+(?P<count>[0-9]+)\s+(?P<type>\w+)(?:\s+(?P<redop>[a-z]+)(?=\s|$))?"
)
# Any one of the cells that follow, with the spaces before it.
_CELL = re.compile(
    r"\s+(N/A"
    r"|[0-9]{4}-[0-9]{2}-[0-9]{2}"  # a date
    r"|[0-9]{2}:[0-9]{2}:[0-9]{2}"  # a time of day
    r"|[A-Z][A-Z0-9_]*(?![\w:./-])"  # an algorithm or protocol, such as RING or LL128
    r"|-?[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?(?![0-9.:/-]))"  # a number
)
_NUMBER = re.compile(r"[0-9]{1,15}(\.[0-9]{0,15})?([eE][+-]?[0-9]{1,2})?")  # 40.00, 1e-07
_INTEGER = re.compile(r"-?[0-9]{1,9}")  # -1
_TIMING_STARTS = ("time", "cputime")
"""The names that the first column of a timing may have."""
_ERROR_COLUMNS = ("#wrong", "error", "res")
"""Every timing has one of these, depending on the version."""
_DEFAULT_COLUMNS = ("time", "algbw", "busbw", "#wrong")
"""Columns of one timing in a table without a header."""
# Every heading that may follow `type`, in any version.
_LATER_HEADINGS = {
    *_TIMING_STARTS,
    *_ERROR_COLUMNS,
    *("algbw", "busbw", "redop", "op", "root", "timestamp"),
    *("i_min", "i_max", "i_p99", "i_cv%", "hipevt", "algo", "proto", "nchannels"),
}


@dataclass(frozen=True, slots=True)
class Timing:
    """One call of one size; rates in bytes per second, as printed."""

    seconds: float
    algbw: float
    busbw: float
    wrong: float = 0.0
    """The number of values that came out wrong."""
    rounding: float = 0.0
    """The largest rounding error of `seconds`: half of the last printed digit."""


@dataclass(frozen=True, slots=True)
class Row:
    """One line of a table."""

    line: int
    size: int
    """Full buffer in bytes."""
    count: int
    width: int
    """Bytes of an element."""
    timings: dict[Place, Timing]
    reduces: bool = False
    """Whether the column `redop` names a reduction, such as `sum`."""
    root: int = -1
    """Rank of the root, -1 if there is none."""


@dataclass(frozen=True, slots=True)
class Columns:
    """The layout of a table's timings."""

    names: tuple[str, ...] = ()
    """The headings from the first `time` on; empty if the header is missing or incomplete."""
    places: tuple[Place, ...] = PLACES
    """The kind of call that each timing measures, from left to right."""
    unit: float = 1e-6
    """The unit of the printed times, in seconds."""
    has_root: bool = False
    """Whether the header has the column `root`, whose cells may still be blank."""

    def first_timing(self) -> "Columns":
        """Return the columns of the first timing alone."""
        later_starts = [index for index in _timing_starts(self.names) if index > 0]
        end = later_starts[0] if later_starts else None
        return replace(self, names=self.names[:end])


def _timing_starts(names: Sequence[str]) -> list[int]:
    """Return the index of the first column of each timing."""
    return [index for index, name in enumerate(names) if name in _TIMING_STARTS]


def read_header(text: str, places: tuple[Place, ...]) -> Columns:
    """Return the columns of a header line; `places` are the titles that stand above it."""
    words = text.lstrip("# \t").split()
    starts = _timing_starts(words)
    names = words[starts[0] :] if starts else []

    error_columns = [name for name in names if name in _ERROR_COLUMNS]
    if len(error_columns) != len(starts):  # The end of the header was cut off.
        names = []
    if "timestamp" in names:  # It fills two cells: the first has the date.
        names.append("time_of_day")

    has_all_titles = bool(places) and len(places) == len(starts)
    unit = 1e-3 if words[0] == "bytes" else 1e-6  # `bytes` marks the header of 2018.
    return Columns(
        tuple(names), places if has_all_titles else PLACES, unit, has_root="root" in words
    )


def is_header_end(text: str) -> bool:
    """Return whether a line can be the end of a header that was wrapped."""
    words = text.split()
    return bool(words) and set(words) <= _LATER_HEADINGS


def split_row(text: str) -> tuple[str, str]:
    """Split a line into its row and whatever follows, such as the output of another rank."""
    begin = _BEGIN.match(text)
    end = 0 if begin is None else begin.end()
    while (cell := _CELL.match(text, end)) is not None:
        end = cell.end()
    return text[:end], text[end:]


def _is_root(cell: str, columns: Columns) -> bool:
    """Return whether the first cell after the reduction must be a root, and not a time."""
    if cell in ("-1", "0"):
        return True
    # Times below 10,000 are printed with decimals.
    return columns.has_root and cell.isdigit() and len(cell) <= 4


def lacks_cells(text: str, columns: Columns) -> bool:
    """Return whether a row has fewer cells than columns, so that its end may follow."""
    begin = _BEGIN.match(text)
    cells = [] if begin is None else text[begin.end() :].split()
    if cells and _is_root(cells[0], columns):  # The root is not among `columns.names`.
        del cells[0]
    expected_cells = len(columns.names) or len(PLACES) * len(_DEFAULT_COLUMNS)
    return len(cells) < expected_cells


def read_row(line: int, text: str, columns: Columns) -> Row | None:
    """Return the row in a text, or `None` if its cells do not match the columns."""
    begin = _BEGIN.match(text)
    assert begin is not None
    cells = text[begin.end() :].split()
    names = columns.names or _DEFAULT_COLUMNS * (len(cells) // len(_DEFAULT_COLUMNS))

    # One cell too many is the root, which not every version prints.
    root = -1
    has_extra_integer = len(cells) == len(names) + 1 and _INTEGER.fullmatch(cells[0])
    if has_extra_integer or (cells and _is_root(cells[0], columns)):
        root = int(cells.pop(0))
    if not names or len(cells) != len(names):
        return None

    size = int(begin["size"])
    starts = _timing_starts(names)
    ends = [*starts[1:], len(names)]
    timings: dict[Place, Timing] = {}
    for place, start, end in zip(columns.places, starts, ends, strict=False):
        cell_of_name = dict(zip(names[start:end], cells[start:end], strict=True))
        timing = _timing(cell_of_name, size, columns.unit)
        if timing is None:
            return None
        timings[place] = timing

    reduces = begin["redop"] not in (None, "none")
    return Row(
        line=line,
        size=size,
        count=int(begin["count"]),
        width=WIDTHS[begin["type"]],
        timings=timings,
        reduces=reduces,
        root=root,
    )


def _timing(cells: dict[str, str], size: int, time_unit: float) -> Timing | None:
    """Return the timing in some cells, or `None` if its time or one of its rates is no number."""
    time_text = cells.get("time", cells.get("cputime", ""))
    texts = [time_text, cells.get("algbw", ""), cells.get("busbw", "")]
    if not all(map(_NUMBER.fullmatch, texts)):
        return None
    time, algbw, busbw = (float(text) for text in texts)  # The rates are in GB/s.

    if "cputime" in cells:
        # `cputime` is only the time to issue the call. The whole time is size / algbw.
        seconds = size / (algbw * 1e9) if algbw else 0.0
    else:
        seconds = time * time_unit
    mantissa, _, exponent = time_text.lower().partition("e")
    decimals = len(mantissa.partition(".")[2]) - int(exponent or 0)  # -6 for 1.2e+07
    rounding = time_unit / 2 / 10**decimals

    # `#wrong` is a count, so a cell such as `N/A` or a value below 1 is read as no wrong value.
    wrong_text = cells.get("#wrong", "")
    wrong = float(wrong_text) if _NUMBER.fullmatch(wrong_text) else 0.0
    return Timing(
        seconds=seconds,
        algbw=algbw * 1e9,
        busbw=busbw * 1e9,
        wrong=wrong if wrong >= 1 else 0.0,
        rounding=rounding,
    )
