"""Checks that the columns of a row of nccl-tests agree, and infers the number of ranks.

For n ranks, the columns of a row satisfy (nccl-tests, doc/PERFORMANCE.md)

    all-gather, reduce-scatter:  size = n count width,   busbw = algbw (n - 1) / n,
    all-reduce:                  size = count width,     busbw = 2 algbw (n - 1) / n,

where algbw = size / time, and width is the bytes of an element. A row has up to two *timings*, of
an out-of-place and an in-place call. Each has a time, algbw, busbw and a count of wrong values.
Rates are held in bytes per second.
"""

import math
from collections.abc import Iterator

from planner.formats.hierarchical_sharding.collective_tests.rows import Row, Timing
from planner.formats.hierarchical_sharding.collective_tests.table import Test
from planner.formats.source import Source

_RELATIVE_TOLERANCE = 0.02
"""The share by which a printed busbw may differ from the computed one."""
_ABSOLUTE_TOLERANCE = 0.011e9
"""A further allowance in bytes per second: just over the last printed digit, 0.01 GB/s."""
_RATE_ROUNDING = 0.005e9
"""Half of the last digit of a printed rate below 1000 GB/s; above, it is ten times as much."""


def busbw(row: Row, timing: Timing, program: str, ranks: int) -> float:
    """Return the bus bandwidth of a row from size and time, in bytes per second."""
    passes = 2 if program == "all_reduce_perf" else 1
    return passes * row.size / timing.seconds * (ranks - 1) / ranks


def count_ranks(test: Test) -> int | None:
    """Return the number of ranks that follows from the rows; `None` unless exactly one fits."""
    if test.program == "all_reduce_perf":
        return _ranks_from_rates(test.rows)
    return _ranks_from_sizes(test.rows)


def _ranks_from_sizes(rows: list[Row]) -> int | None:
    """Return n = size / (count width), if all rows give the same integer."""
    quotients = {row.size / (row.count * row.width) for row in rows if row.count}
    if len(quotients) != 1:
        return None
    ranks = quotients.pop()
    return int(ranks) if ranks >= 2 and ranks.is_integer() else None


def _ranks_from_rates(rows: list[Row]) -> int | None:
    """Return the ranks of an all-reduce from busbw / algbw.

    The rates are rounded, so each timing gives an interval for n. The result is the only integer
    in the intersection of these intervals.
    """
    min_ranks = 2.0
    max_ranks = math.inf
    for row in rows:
        for timing in row.timings.values():
            rounding = _RATE_ROUNDING if timing.busbw < 1e12 else 10 * _RATE_ROUNDING
            if timing.algbw > 2 * rounding:  # A smaller rate is mostly rounding error.
                min_ratio = (timing.busbw - rounding) / (timing.algbw + rounding)
                max_ratio = (timing.busbw + rounding) / (timing.algbw - rounding)
                min_ranks = max(min_ranks, _ranks_at_ratio(min_ratio))
                max_ranks = min(max_ranks, _ranks_at_ratio(max_ratio))

    is_bounded_interval = min_ranks <= max_ranks < math.inf
    if is_bounded_interval and math.ceil(min_ranks) == math.floor(max_ranks):
        return math.ceil(min_ranks)
    return None


def _ranks_at_ratio(ratio: float) -> float:
    """Solve ratio = 2 (n - 1) / n for n; a ratio of 1.5 gives 4 ranks."""
    return 2 / (2 - ratio) if ratio < 2 else math.inf


def check_rows(source: Source, test: Test, ranks: int) -> Iterator[Row]:
    """Yield the rows whose columns agree, and add the errors of the test to `source`."""
    for line in test.malformed:
        message = "a row of the table is not as expected"
        fix = "A row is: size count type redop root, then time algbw busbw #wrong once or twice."
        source.add_error("import-syntax", message, fix, line=line)

    for count, line in _wrong_values(test):
        message = f"the collective gave {count:g} wrong values"
        fix = "Fix the cluster first: the bandwidth of a failing collective is meaningless."
        source.add_error("import-unsupported", message, fix, line=line)

    program = test.program or ""
    pieces = 1 if program == "all_reduce_perf" else ranks  # size = pieces count width
    for row in test.rows:
        timings = row.timings.values()
        if row.size == 0 or any(timing.seconds == 0 for timing in timings):
            continue  # No bandwidth follows from such a row.

        if row.count * row.width * pieces != row.size:
            elements = f"{row.count} elements of {row.width} bytes"
            message = f"{elements} on {ranks} ranks are not {row.size} bytes"
            fix = "Check the number of ranks (option `ranks`)."
            source.add_error("import-count", message, fix, line=row.line)
        elif not all(_busbw_agrees(row, timing, program, ranks) for timing in timings):
            message = f"the printed busbw does not follow from size and time on {ranks} ranks"
            fix = "Check the number of ranks (option `ranks`) and which program wrote this."
            source.add_error("import-count", message, fix, line=row.line)
        else:
            yield row


def _wrong_values(test: Test) -> list[tuple[float, int]]:
    """Return the counts of wrong values with their lines: of the rows, or else of the summary."""
    counts = []
    for row in test.rows:
        count = max(timing.wrong for timing in row.timings.values())
        if count > 0:
            counts.append((count, row.line))

    # The summary is the line `Out of bounds values : 3` below the table.
    if not counts and test.out_of_bounds is not None:
        return [test.out_of_bounds]
    return counts


def _busbw_agrees(row: Row, timing: Timing, program: str, ranks: int) -> bool:
    """Return whether the printed busbw follows from size and time, but for rounding."""
    computed = busbw(row, timing, program, ranks)
    # `timing.rounding` is the largest rounding error of the printed time, in seconds.
    error_from_time = computed * timing.rounding / timing.seconds
    tolerance = _RELATIVE_TOLERANCE * timing.busbw + _ABSOLUTE_TOLERANCE + error_from_time
    return abs(computed - timing.busbw) <= tolerance
