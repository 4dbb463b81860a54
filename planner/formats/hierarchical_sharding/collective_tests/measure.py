"""The bus bandwidth that nccl-tests measured, by collective, number of ranks and message size.

The tables of all files are merged, and repeated measurements are averaged. Bus bandwidth (`busbw`)
is the rate of the busiest direction of a rank: for n ranks, size / time * (n - 1) / n for
all-gather and reduce-scatter, and twice that for all-reduce (nccl-tests, doc/PERFORMANCE.md).

A `Test` is the table that one run of a program, such as `all_gather_perf`, has printed.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, NoReturn

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.hierarchical_sharding.collective_tests.consistency import (
    busbw,
    check_rows,
    count_ranks,
)
from planner.formats.hierarchical_sharding.collective_tests.json_report import read_report
from planner.formats.hierarchical_sharding.collective_tests.programs import OPERATIONS, name_tests
from planner.formats.hierarchical_sharding.collective_tests.rows import Row
from planner.formats.hierarchical_sharding.collective_tests.table import Test, read_tests
from planner.formats.options import Options
from planner.formats.source import Source
from planner.models.hierarchical_sharding.hierarchy.machine import STAND_INS

_MIN_PRINTED_RATE = 1e9
"""Bytes per second below which busbw's two printed decimals are too few, so it is recomputed."""
_ROW_KEYS = ("size", "count", "type", "redop", "root", "alg_bw", "bus_bw", "nwrong")
_MAX_LINES_NAMED = 8

Location = tuple[str, int]
"""Name of a file, and a line of it."""


class _Sample(NamedTuple):
    """The bus bandwidth in one row of a table, in bytes per second."""

    rate: float
    location: Location
    groups: int
    nodes: int | None


_SamplesBySize = dict[int, list[_Sample]]


@dataclass(frozen=True, slots=True)
class Measured:
    """The rates of one collective on one number of ranks."""

    operation: str
    """The collective, such as `all_gather`."""
    ranks: int
    rates: Mapping[int, float]
    """Bus bandwidth in bytes per second by size in bytes, the mean where there are several."""
    locations: Mapping[int, Sequence[Location]]
    """Where each rate comes from, by size."""
    groups: int
    """The groups that ran the collective at once, as with `NCCL_TESTS_SPLIT`; usually 1."""
    node_counts: frozenset[int | None]
    """The numbers of nodes in its runs; `None` for a run that does not list all its hosts."""


def measure(sources: Sequence[Source], options: Options) -> tuple[list[Measured], list[str]]:
    """Return the measurements of all files, and sentences on what is averaged, left out or missing.

    Raises `InputError` with the errors of a file: `import-syntax`, `import-count`,
    `import-unsupported`.
    """
    place = _requested_place(options)
    tests = [(source, test) for source in sources for test in _read(source)]
    used = [(source, test) for source, test in tests if not _is_other_collective(test)]
    if not used:
        _refuse_program(*tests[0])

    samples = _collect_samples(used, place, options)
    for source in sources:
        source.stop_if_faulty()
    if not samples:
        source, test = used[0]
        message = "the table has no complete row with a size above zero"
        fix = "Give the output of a run that finished."
        source.stop("import-syntax", message, fix, line=test.line)

    measured = [
        _mean_rates(program, ranks, by_size)
        for (program, ranks), by_size in sorted(samples.items())
    ]
    notes = [*_notes_on_averages(measured), *_notes_on_omissions(tests)]
    return measured, [*notes, *_notes_on_substitutes(measured)]


def _requested_place(options: Options) -> str | None:
    """Return which of a row's timed calls to use, or `None` if the user has not chosen."""
    place = options.choice("place", ("out_of_place", "in_place"), "out_of_place")
    return place if "place" in options else None


def _collect_samples(
    tests: Sequence[tuple[Source, Test]], place: str | None, options: Options
) -> dict[tuple[str, int], _SamplesBySize]:
    """Return the samples of all rows, by program and number of ranks."""
    samples: dict[tuple[str, int], _SamplesBySize] = {}
    for source, test in tests:
        # Skip a table whose rows were all cut off. Malformed rows are reported by `check_rows`.
        if not test.rows and not test.malformed:
            continue
        program = test.program
        if program is None:  # The text does not say which program ran.
            _refuse_program(source, test)

        ranks = _ranks(source, test, options)
        groups = len(set(test.group_of_rank.values())) or 1
        nodes = _node_count(test, ranks)
        for row in check_rows(source, test, ranks):
            rate = _rate(source, row, program=program, ranks=ranks, place=place)
            by_size = samples.setdefault((program, ranks), {})
            sample = _Sample(rate, (source.name, row.line), groups, nodes)
            by_size.setdefault(row.size, []).append(sample)
    return samples


def _node_count(test: Test, ranks: int) -> int | None:
    """Return the hosts of the measured group, which is that of rank 0; `None` if unknown."""
    group_of_rank = test.group_of_rank
    hosts = [
        test.host_of_rank[rank]
        for rank, group in group_of_rank.items()
        if group == group_of_rank.get(0) and rank in test.host_of_rank
    ]
    return len(set(hosts)) if len(hosts) == ranks else None


def _mean_rates(program: str, ranks: int, by_size: _SamplesBySize) -> Measured:
    operation = OPERATIONS[program]  # `all_gather_perf` measures `all_gather`.
    rates = {
        size: sum(sample.rate for sample in samples) / len(samples)
        for size, samples in sorted(by_size.items())
    }
    locations = {size: [sample.location for sample in samples] for size, samples in by_size.items()}
    groups = min(sample.groups for samples in by_size.values() for sample in samples)
    node_counts = frozenset(sample.nodes for samples in by_size.values() for sample in samples)
    return Measured(operation, ranks, rates, locations, groups, node_counts)


def _read(source: Source) -> list[Test]:
    """Return the tests of a file, which is a JSON report or printed output."""
    tests = read_report(source.text)  # `None` if the text is no JSON report.
    if tests is None:
        tests = read_tests(source.text)
    elif tests:
        report = source.json("Give the report as it was written.", keys=None)
        known = ("args", "results", "in_place", "out_of_place", *_ROW_KEYS)
        note_unused_keys(unknown_keys(report, known), is_warning=False)

    if not tests:
        fix = "Give the output of all_gather_perf or a similar test, including its table."
        source.stop("import-syntax", "the text contains no table of a collective test", fix)
    name_tests(tests, source.text, source.name)
    return tests


def _is_other_collective(test: Test) -> bool:
    """Return whether a test is known to measure no all-gather, reduce-scatter or all-reduce."""
    program = test.program
    return program is not None and program not in OPERATIONS


def _notes_on_averages(measured: Sequence[Measured]) -> Iterator[str]:
    for collective in measured:
        most_repeated = max(collective.locations.values(), key=len)
        runs = len(most_repeated)
        if runs > 1:
            what = f"{runs} runs of {collective.operation} on {collective.ranks} ranks"
            yield f"{what} are averaged: {locations_text(most_repeated)}."


def _notes_on_omissions(tests: Sequence[tuple[Source, Test]]) -> Iterator[str]:
    omitted: dict[str, list[Location]] = {}
    for source, test in tests:
        if _is_other_collective(test):
            what = f"{test.program}, which no optimizer step uses,"
            omitted.setdefault(what, []).append((source.name, test.line))
        elif test.truncated:
            cut = [(source.name, line) for line in test.truncated]
            omitted.setdefault("A truncated row", []).extend(cut)
    for what, locations in omitted.items():
        yield f"{what} is left out: {locations_text(locations)}."


def _notes_on_substitutes(measured: Sequence[Measured]) -> Iterator[str]:
    known = {collective.operation for collective in measured}
    missing = [operation for operation in OPERATIONS.values() if operation not in known]
    if missing:
        # One substitute serves all missing collectives: if two are missing, only one was measured.
        candidates = STAND_INS[missing[0]]  # The best comes first.
        substitute = next(operation for operation in candidates if operation in known)
        which = ", ".join(missing)
        yield f"The bus bandwidth of {substitute} is used for what was not measured: {which}."


def locations_text(locations: Sequence[Location]) -> str:
    """Return locations as a text such as `run.log, lines 3, 14`."""
    lines_by_file: dict[str, list[int]] = {}
    for file, line in sorted(locations)[:_MAX_LINES_NAMED]:
        lines_by_file.setdefault(file, []).append(line)

    texts = []
    for file, lines in lines_by_file.items():
        noun = "lines" if len(lines) > 1 else "line"
        texts.append(f"{file}, {noun} {', '.join(map(str, lines))}")

    text = "; ".join(texts)
    if len(locations) > _MAX_LINES_NAMED:
        text += f" and {len(locations) - _MAX_LINES_NAMED} more"
    return text


def _refuse_program(source: Source, test: Test) -> NoReturn:
    """Raise the error for a test whose program is unknown, or is not one of `OPERATIONS`."""
    known = ", ".join(OPERATIONS)
    if test.program is None:
        message = "the text does not say which collective was measured"
        fix = f"Write the name of the program above the table, one of {known}."
    else:
        message = f"`{test.program}` is not a collective of an optimizer step"
        fix = f"Measure one of {known}."
    source.stop("import-unsupported", message, fix, line=test.line)


def _ranks(source: Source, test: Test, options: Options) -> int:
    """Return the number of ranks, from the option or else from the text; raises `InputError`."""
    ranks = options.whole("ranks", _ranks_in_text(test), least=2, most=1_000_000)
    if ranks >= 2:
        return ranks

    if len(test.group_of_rank) == 1:
        message = "only one rank was measured"
        fix = "Measure two or more; for several processes build the tests with `MPI=1`."
    else:
        message = "the text does not say how many ranks were measured"
        fix = "Give the whole output, or the number of ranks with the option `ranks`."
    source.stop("import-count", message, fix, line=test.line)


def _ranks_in_text(test: Test) -> int:
    """Return the ranks of a table as far as the text shows them; 0 if it does not."""
    # The output lists the ranks above the table, each with its group (communicator). The table is
    # that of the group of rank 0, whose size is known if no rank is missing from the list.
    group_of_rank = test.group_of_rank
    measured_group = group_of_rank.get(0)
    members = [rank for rank, group in group_of_rank.items() if group == measured_group]
    has_no_gaps = group_of_rank.keys() == set(range(len(group_of_rank)))
    if has_no_gaps and len(members) > 1:
        return len(members)

    # Otherwise the sizes or rates in the rows may imply the number.
    if implied_ranks := count_ranks(test):
        return implied_ranks

    highest_listed_rank = max(group_of_rank, default=-1)
    return highest_listed_rank + 1


def _rate(source: Source, row: Row, program: str, ranks: int, place: str | None) -> float:
    """Return a row's bus bandwidth for the requested `place`, or else from its first timing."""
    timings = [timing for name, timing in row.timings.items() if place in (None, name)]
    if not timings:
        fix = "Leave out the option `place`."
        message = f"the row has no {str(place).replace('_', '-')} results"
        source.stop("import-syntax", message, fix, line=row.line)

    timing = timings[0]
    if timing.busbw >= _MIN_PRINTED_RATE:
        return timing.busbw
    return busbw(row, timing, program, ranks)
