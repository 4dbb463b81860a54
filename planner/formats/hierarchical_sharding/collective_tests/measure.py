"""What was measured: tables of all files, brought together by collective, ranks and size.

`busbw` is the rate of the busiest direction of a rank: for n ranks, size over time times
(n - 1) / n for gather and scatter, twice that for all-reduce (nccl-tests, doc/PERFORMANCE.md).
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.hierarchical_sharding.collective_tests.rows import Row, Timing
from planner.formats.hierarchical_sharding.collective_tests.table import (
    OPERATIONS,
    Test,
    name_tests,
    read_report,
    read_tests,
)
from planner.formats.options import Options
from planner.formats.source import Source
from planner.models.hierarchical_sharding.hierarchy.machine import STAND_INS

CLEAR = 1e9
"""Below this rate two printed decimals are too few, and busbw is taken from size and time."""
_ROW_KEYS = ("size", "count", "type", "redop", "root", "alg_bw", "bus_bw", "nwrong")
_SHOWN = 8
"""Lines that a sentence names."""
Location = tuple[str, int]
"""Name of a file, and a line of it."""


@dataclass(frozen=True, slots=True)
class Measured:
    """What one collective reached on so many ranks."""

    operation: str
    ranks: int
    rates: Mapping[int, float]
    """Bus bandwidth in bytes per second by size in bytes, the mean where there are several."""
    lines: Mapping[int, Sequence[Location]]
    """Where each rate comes from, by size."""


def measure(sources: Sequence[Source], options: Options) -> tuple[list[Measured], list[str]]:
    """Return the measurements of all files, and sentences on what is averaged, left out or missing.

    Raises `InputError` with the errors of a file: `import-syntax`, `import-count`,
    `import-unsupported`.
    """
    place = options.choice("place", ("out_of_place", "in_place"), "out_of_place")
    tests = [(source, test) for source in sources for test in _read(source)]
    used = [(source, test) for source, test in tests if not _is_other(test)]
    if not used:
        _operation(*tests[0])
    found: dict[tuple[str, int], dict[int, list[tuple[float, Location]]]] = {}
    for source, test in used:
        if not test.rows and not test.odd:
            continue
        operation, ranks = _operation(source, test), _ranks(source, test, options)
        for row in check_rows(source, test, ranks):
            rate = _rate(source, row, operation, ranks, place if "place" in options else None)
            sizes = found.setdefault((operation, ranks), {})
            sizes.setdefault(row.size, []).append((rate, (source.name, row.line)))
    for source in sources:
        source.stop_if_faulty()
    if not found:
        source, test = used[0]
        message = "the table has no complete row with a size above zero"
        fix = "Give the output of a run that finished."
        source.stop("import-syntax", message, fix, line=test.line)
    measured = [
        Measured(
            OPERATIONS[operation],
            ranks,
            {
                size: sum(rate for rate, _ in runs) / len(runs)
                for size, runs in sorted(sizes.items())
            },
            {size: [line for _, line in runs] for size, runs in sizes.items()},
        )
        for (operation, ranks), sizes in sorted(found.items())
    ]
    return measured, [*_averaged(measured), *_left_out(tests), *_unmeasured(measured)]


def _read(source: Source) -> list[Test]:
    tests = read_report(source.text)
    if tests:
        report = source.json("Give the report as it was written.", keys=None)
        known = ("args", "results", "in_place", "out_of_place", *_ROW_KEYS)
        note_unused_keys(unknown_keys(report, known), is_warning=False)
    tests = read_tests(source.text) if tests is None else tests
    if not tests:
        fix = "Give the output of all_gather_perf or a similar test, including its table."
        source.stop("import-syntax", "the text contains no table of a collective test", fix)
    name_tests(tests, source.text, source.name)
    return tests


def _is_other(test: Test) -> bool:
    return test.operation is not None and test.operation not in OPERATIONS


def _averaged(measured: Sequence[Measured]) -> Iterator[str]:
    for one in measured:
        lines = max(one.lines.values(), key=len)
        if len(lines) > 1:
            what = f"{len(lines)} runs of {one.operation} on {one.ranks} ranks"
            yield f"{what} are averaged: {tell_lines(lines)}."


def _left_out(tests: Sequence[tuple[Source, Test]]) -> Iterator[str]:
    lines: dict[str, list[Location]] = {}
    for source, test in tests:
        if _is_other(test):
            what = f"{test.operation}, which no optimizer step uses,"
            lines.setdefault(what, []).append((source.name, test.line))
        elif test.cut:
            cut = [(source.name, line) for line in test.cut]
            lines.setdefault("A truncated row", []).extend(cut)
    for what, found in lines.items():
        yield f"{what} is left out: {tell_lines(found)}."


def _unmeasured(measured: Sequence[Measured]) -> Iterator[str]:
    known = {one.operation for one in measured}
    missing = [operation for operation in OPERATIONS.values() if operation not in known]
    if missing:
        # Where two are missing, the third stands in for both.
        other = next(operation for operation in STAND_INS[missing[0]] if operation in known)
        which = ", ".join(missing)
        yield f"The bus bandwidth of {other} is used for what was not measured: {which}."


def tell_lines(places: Sequence[Location]) -> str:
    """Return where something stands, as `run.log, lines 3, 14`."""
    files: dict[str, list[int]] = {}
    for file, line in sorted(places)[:_SHOWN]:
        files.setdefault(file, []).append(line)
    texts = [
        f"{file}, line{'s' * (len(lines) > 1)} {', '.join(map(str, lines))}"
        for file, lines in files.items()
    ]
    more = len(places) - _SHOWN
    return "; ".join(texts) + (f" and {more} more" if more > 0 else "")


def _operation(source: Source, test: Test) -> str:
    """Return the program of a test, which has to be one of `OPERATIONS`."""
    if test.operation in OPERATIONS:
        return str(test.operation)
    known = ", ".join(OPERATIONS)
    if test.operation is None:
        message = "the text does not say which collective was measured"
        fix = f"Write the name of the program above the table, one of {known}."
    else:
        message = f"`{test.operation}` is not a collective of an optimizer step"
        fix = f"Measure one of {known}."
    source.stop("import-unsupported", message, fix, line=test.line)


def _ranks(source: Source, test: Test, options: Options) -> int:
    """Return the number of ranks: of the option, of the devices listed, or of the rows."""
    listed = [rank for rank, group in test.groups.items() if group == test.groups.get(0)]
    is_whole = test.groups.keys() == set(range(len(test.groups))) and len(listed) > 1
    ranks = len(listed) if is_whole else count_ranks(test) or max(test.groups, default=-1) + 1
    ranks = options.whole("ranks", ranks, least=2, most=1_000_000)
    if ranks >= 2:
        return ranks
    if len(test.groups) == 1:
        message = "only one rank was measured"
        fix = "Measure two or more; for several processes build the tests with `MPI=1`."
    else:
        message = "the text does not say how many ranks were measured"
        fix = "Give the whole output, or the number of ranks with the option `ranks`."
    source.stop("import-count", message, fix, line=test.line)


def _rate(source: Source, row: Row, operation: str, ranks: int, place: str | None) -> float:
    """Return the bus bandwidth of a row; without a `place` out of place if it was measured."""
    timing = next((each for name, each in row.timings.items() if place in (None, name)), None)
    if timing is None:
        fix = "Leave out the option `place`."
        message = f"the row has no {str(place).replace('_', '-')} results"
        source.stop("import-syntax", message, fix, line=row.line)
    return timing.busbw if timing.busbw >= CLEAR else busbw(row, timing, operation, ranks)


_ROUNDING = 0.02
"""Share by which a printed rate may differ from size over time, plus a last digit."""
_DIGIT = 0.005e9
"""Half of the last digit of a printed rate below 1000 GB/s; above it is ten times as much."""


def busbw(row: Row, timing: Timing, operation: str, ranks: int) -> float:
    """Return the bus bandwidth of a row from size and time, in bytes per second."""
    passes = 2 if operation == "all_reduce_perf" else 1
    return passes * row.size / timing.seconds * (ranks - 1) / ranks


def count_ranks(test: Test) -> int | None:
    """Return the number of ranks that follows from the rows, `None` where several fit them.

    Gather and scatter print the elements of one rank and the size of all. For all-reduce, busbw is
    2 - 2 / n times algbw, so that n = 2 / (2 - busbw / algbw).
    """
    if test.operation != "all_reduce_perf":
        shares = {row.size / (row.count * row.width) for row in test.rows if row.count}
        share = shares.pop() if len(shares) == 1 else 0.0
        return int(share) if share >= 2 and share.is_integer() else None
    least, most = 2.0, math.inf
    for timing in (timing for row in test.rows for timing in row.timings.values()):
        digit = _DIGIT if timing.busbw < 1e12 else 10 * _DIGIT
        if timing.algbw > 2 * digit:
            low = (timing.busbw - digit) / (timing.algbw + digit)
            high = (timing.busbw + digit) / (timing.algbw - digit)
            least = max(least, 2 / (2 - low) if low < 2 else math.inf)
            most = min(most, 2 / (2 - high) if high < 2 else math.inf)
    if not least <= most < math.inf or math.ceil(least) != math.floor(most):
        return None
    return math.ceil(least)


def check_rows(source: Source, test: Test, ranks: int) -> Iterator[Row]:
    """Yield the rows whose figures agree with each other; what is wrong with others is noted."""
    for line in test.odd:
        message = "a row of the table is not as expected"
        fix = "A row is: size count type redop root, then time algbw busbw #wrong once or twice."
        source.add_error("import-syntax", message, fix, line=line)
    wrong = [(max(each.wrong for each in row.timings.values()), row.line) for row in test.rows]
    wrong = [each for each in wrong if each[0] > 0]
    if test.out_of_bounds is not None and not wrong:
        wrong = [test.out_of_bounds]
    for count, line in wrong:
        message = f"the collective gave {count:g} wrong values"
        fix = "Fix the cluster first: the bandwidth of a failing collective is meaningless."
        source.add_error("import-unsupported", message, fix, line=line)
    for row in test.rows:
        if row.size == 0 or any(timing.seconds == 0 for timing in row.timings.values()):
            continue
        share = 1 if test.operation == "all_reduce_perf" else ranks
        if row.count * row.width * share != row.size:
            elements = f"{row.count} elements of {row.width} bytes"
            message = f"{elements} on {ranks} ranks are not {row.size} bytes"
            fix = "Check the number of ranks (option `ranks`)."
            source.add_error("import-count", message, fix, line=row.line)
        elif not all(
            _agrees(row, each, test.operation or "", ranks) for each in row.timings.values()
        ):
            message = f"the printed busbw does not follow from size and time on {ranks} ranks"
            fix = "Check the number of ranks (option `ranks`) and which program wrote this."
            source.add_error("import-count", message, fix, line=row.line)
        else:
            yield row


def _agrees(row: Row, timing: Timing, operation: str, ranks: int) -> bool:
    found = busbw(row, timing, operation, ranks)
    slack = _ROUNDING * timing.busbw + 0.011e9 + found * timing.digit / timing.seconds
    return abs(found - timing.busbw) <= slack
