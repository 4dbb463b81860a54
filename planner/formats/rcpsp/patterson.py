"""Projects in Patterson's format (`.rcp`), as RanGen and the RG sets write them.

Line breaks are ignored. The file lists the numbers of jobs and resources, the capacities, and per
job its duration, demands, number of successors and successors, counted from 1.
"""

# An example, with explanations on the right:
#
#     3 1        three jobs and one resource
#     4          its capacity
#     0 0 1 2    job 1 takes 0 periods and 0 units, and has one successor: job 2
#     5 2 1 3    job 2 takes 5 periods and 2 units, and has one successor: job 3
#     0 0 0      job 3 has no successors

from collections.abc import Iterator
from itertools import islice
from pathlib import Path

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rcpsp.projects import Job, JobMode, project, rows_of_numbers
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="patterson",
    summary="A project in Patterson format (.rcp), as used by RanGen and the RG300 set.",
    problems=("rcpsp",),
    suffixes=(".rcp",),
    read="planner.formats.rcpsp.patterson:read",
    signature="planner.formats.rcpsp.patterson:signature",
)
_FIX = "Use an unmodified file in Patterson's format."


def signature(sample: Sample) -> Match:
    """Match integers that divide into jobs with valid successors; the format has no keywords."""
    # A sample that is only the beginning of the file may end in the middle of a number.
    words = sample.text.split()
    if not sample.is_whole:
        words = words[:-1]
    if len(words) < 4 or not all(word.isdecimal() and len(word) < 10 for word in words):
        return Match.NO

    jobs, resources, *numbers = map(int, words)
    position = resources  # Skip the capacities.
    for job in range(jobs):
        position += 1 + resources  # Skip the duration and the demands.
        if position >= len(numbers):
            # A partial sample may still match, if at least one job in it was valid.
            return Match.of(possible=job > 0 and not sample.is_whole)

        successor_count = numbers[position]
        successors = numbers[position + 1 : position + 1 + successor_count]
        if not all(1 <= successor <= jobs for successor in successors):
            return Match.NO
        position += 1 + successor_count
    return Match.of(sure=position == len(numbers))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a `.rcp` file.

    Raises `InputError` (`import-syntax`, `import-count`, `import-reference`).
    """
    file = Source(source)
    rows = rows_of_numbers(file, _FIX)
    numbers = ((line, value) for line, values in rows for value in values)
    job_count, resources = _take(file, numbers, 2)
    capacity = _take(file, numbers, resources)

    jobs = []
    for job in range(1, job_count + 1):
        duration, *demand = _take(file, numbers, 1 + resources)
        (successor_count,) = _take(file, numbers, 1)
        successors = _take(file, numbers, successor_count)
        for successor in successors:
            if not 1 <= successor <= job_count:
                message = f"job {job} precedes job {successor}, which does not exist"
                file.add_error("import-reference", message, _FIX)

        successor_names = [f"job{successor}" for successor in successors]
        jobs.append(Job(f"job{job}", [JobMode(duration, demand)], successor_names))

    surplus = next(numbers, None)
    if surplus is not None:
        line, _ = surplus
        message = f"numbers follow after the last of {job_count} jobs"
        file.add_error("import-count", message, _FIX, line=line)

    file.stop_if_faulty()
    return project(source.stem, f"{source.name} (Patterson)", jobs, capacity)


def _take(file: Source, numbers: Iterator[tuple[int, int]], count: int) -> list[int]:
    """Return the next `count` values from pairs of (line, value); none may be negative."""
    taken = list(islice(numbers, count))
    if len(taken) < count:
        file.stop("import-count", "the file ends before the last job is described", _FIX)
    for line, value in taken:
        if value < 0:
            file.stop("import-syntax", f"{value} is below zero", _FIX, line=line)
    return [value for _, value in taken]
