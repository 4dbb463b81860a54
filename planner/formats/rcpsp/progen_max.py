"""Projects with minimum and maximum time lags (RCPSP/max): `.sch` files of ProGen/max.

The format is that of Schwindt's generator (Kolisch, Schwindt, Sprecher 1999): a header with the
number of jobs and resources, per job `number modes successors` with a lag from start to start in
brackets for each successor, per job `number mode duration demand...`, and the capacities.
"""

# An example, with explanations on the right:
#
#     1 1 0 0        one real job, one renewable resource, and no resources of other kinds
#     0 1 1 1 [0]    the dummy first job has one mode and one successor: job 1, with a lag of 0
#     1 1 1 2 [3]    job 2 starts at least 3 periods after job 1 starts
#     2 1 0          the dummy last job has no successors
#     0 1 0 0
#     1 1 3 2        job 1, in mode 1, takes 3 periods and 2 units
#     2 1 0 0
#     4              the capacity

from pathlib import Path
from typing import Any

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rcpsp.projects import Job, JobMode, NumberLine, project, rows_of_numbers
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="progen-max",
    summary="An RCPSP/max project with minimum and maximum time lags, in ProGen/max format (.sch).",
    problems=("rcpsp",),
    suffixes=(".sch",),
    read="planner.formats.rcpsp.progen_max:read",
    signature="planner.formats.rcpsp.progen_max:signature",
)
_FIX = "Use an unmodified single-mode file of ProGen/max."
_DUMMY_JOBS = 2
"""The first and the last job, which the header does not count."""
_LEADING_COLUMNS = 3
"""A job's line begins with its number, its mode, and a count of successors or a duration."""


def signature(sample: Sample) -> Match:
    """Match a line of counts that is followed by job 0 and its time lags."""
    # `sample.words` has the words of each of the file's first non-blank lines.
    if len(sample.words) < 3:
        return Match.NO
    header, first_job, second_job = sample.words[:3]
    if not all(word.isdecimal() for word in header):
        return Match.NO

    # Job 0 has a single mode, and job 1 follows it. The pattern matches a lag: `[3]` or `[-2]`.
    has_first_jobs = first_job[:2] == ["0", "1"] and second_job[0] == "1"
    return Match.of(has_first_jobs and sample.has(r"\[-?\d+\]"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a `.sch` file; a negative lag becomes a maximum lag backwards.

    Raises `InputError` (`import-syntax`, `import-count`, `import-reference`,
    `import-unsupported`) with every error of the file.
    """
    file = Source(source)
    # Each row is a pair of a line number and the integers on that line, without brackets.
    rows = rows_of_numbers(file, _FIX)

    header = rows[0]
    if len(header.values) < 2:
        file.stop("import-syntax", "the header has fewer than two numbers", _FIX, line=header.line)
    real_jobs, resources, *other_resources = header.values
    if any(other_resources):
        message = "the project has nonrenewable or doubly constrained resources"
        file.stop("import-unsupported", message, _FIX, line=header.line)

    # Each job has two lines, between the header and the line of capacities.
    job_count = real_jobs + _DUMMY_JOBS
    expected_lines = 2 * job_count + 2
    if len(rows) != expected_lines:
        message = f"{len(rows)} lines with numbers, not {expected_lines} for {real_jobs} jobs"
        file.stop("import-count", message, _FIX)

    lags = []
    for number, row in enumerate(rows[1 : job_count + 1]):
        lags += _read_lags(file, row, number, job_count)

    jobs = []
    for number, row in enumerate(rows[job_count + 1 : -1]):
        job = _read_job(file, row, number, resources)
        if job is not None:
            jobs.append(job)

    line, capacity = rows[-1]
    if len(capacity) != resources:
        message = f"{len(capacity)} capacities for {resources} resources"
        file.add_error("import-count", message, _FIX, line=line)

    file.stop_if_faulty()
    return project(source.stem, f"{source.name} (ProGen/max)", jobs, capacity, lags)


def _read_lags(file: Source, row: NumberLine, number: int, job_count: int) -> list[dict[str, Any]]:
    """Return the entries of `time_lags` on the line of job `number`, and record its errors."""
    line, values = row
    job = values[0]
    # A line that is too short gets placeholders: -1 successors leads to the syntax error below.
    mode_count = values[1] if len(values) > 1 else 1
    successor_count = values[2] if len(values) > 2 else -1
    successors_and_lags = values[_LEADING_COLUMNS:]

    if mode_count != 1:
        file.add_error("import-unsupported", "a job has several modes", _FIX, line=line)
        return []
    if job != number or len(successors_and_lags) != 2 * successor_count:
        message = "this is not `job modes successors`, the successors and one lag in brackets each"
        file.add_error("import-syntax", message, _FIX, line=line)
        return []

    successors = successors_and_lags[:successor_count]
    weights = successors_and_lags[successor_count:]
    lags: list[dict[str, Any]] = []
    for target, weight in zip(successors, weights, strict=True):
        if not 0 <= target < job_count:
            message = f"job {number} has a lag to job {target}, which does not exist"
            file.add_error("import-reference", message, _FIX, line=line)
        elif weight >= 0:
            lags.append({"from": f"job{number}", "to": f"job{target}", "min": weight})
        else:
            # start[target] >= start[number] + weight, with a negative weight, says that this job
            # starts at most -weight periods after the target.
            lags.append({"from": f"job{target}", "to": f"job{number}", "max": -weight})
    return lags


def _read_job(file: Source, row: NumberLine, number: int, resources: int) -> Job | None:
    """Return job `number` with its duration and demands, or `None` after a syntax error."""
    line, values = row
    if len(values) != _LEADING_COLUMNS + resources or values[0] != number or min(values) < 0:
        message = f"this is not `job mode duration` and {resources} demands"
        file.add_error("import-syntax", message, _FIX, line=line)
        return None

    _, mode, duration, *demand = values
    if mode != 1:
        file.add_error("import-unsupported", "a job has several modes", _FIX, line=line)
    return Job(f"job{number}", [JobMode(duration, demand)])
