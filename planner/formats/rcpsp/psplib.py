"""Projects of PSPLIB and MMLIB: `.sm` and `.mm` files to import, lists of starts to export.

The format is that of ProGen (Kolisch, Sprecher, EJOR 96, 1996). Jobs keep their numbers, the
dummy source and sink included, so that starts can be compared job by job.
"""

# The sections that are read look like this. A `.mm` file has several modes per job.
#
#     PRECEDENCE RELATIONS:
#     jobnr.  #modes  #successors  successors
#        1       1         1          2
#        2       2         0
#     REQUESTS/DURATIONS:
#     jobnr.  mode  duration  R 1  N 1
#        1      1       0      0    0
#        2      1       5      2    6
#               2       8      1    3
#     RESOURCEAVAILABILITIES:
#       R 1  N 1
#         4   10
#
# R is a renewable resource, and N a non-renewable one: a budget for the whole project.

import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, cast

from planner.formats.accounting import note, note_unused_keys
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.rcpsp.projects import Job, JobMode, project
from planner.formats.sample import Match, Sample
from planner.formats.source import Source, whole
from planner.formats.timelines import timeline_of
from planner.formats.yaml_writer import InstanceData
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.rcpsp.instance import Rcpsp
    from planner.models.rcpsp.plan import RcpspPlan
    from planner.results.result import Result

FORMAT = Format(
    name="psplib",
    summary=(
        "A PSPLIB or MMLIB project (.sm, .mm); the export lists each job's start, end and mode."
    ),
    problems=("rcpsp",),
    suffixes=(".sm", ".mm"),
    read="planner.formats.rcpsp.psplib:read",
    signature="planner.formats.rcpsp.psplib:signature",
    write="planner.formats.rcpsp.psplib:write",
)
_FIX = "Use an unmodified file of PSPLIB or MMLIB."

# A section is known by the first word of its heading.
_PROJECT = "PROJECT"
_RELATIONS = "PRECEDENCE"
_REQUESTS = "REQUESTS"
_CAPACITIES = "RESOURCEAVAILABILITIES"


class _Row(NamedTuple):
    """A line of a section that begins with a digit."""

    line: int
    words: list[str]


class _Relation(NamedTuple):
    """The entry of one job under the precedence relations."""

    line: int
    mode_count: int
    successors: list[int]


def signature(sample: Sample) -> Match:
    """Match the heading of the precedence relations."""
    # As in `PRECEDENCE RELATIONS:`, together with `jobnr.` or `REQUESTS/DURATIONS:`.
    return Match.of(sample.has(r"\bPRECEDENCE\b") and sample.has(r"jobnr|\bREQUESTS\b"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a `.sm` or `.mm` file.

    Raises `InputError` (`import-syntax`, `import-count`, `import-reference`,
    `import-unsupported`) with every error of the file.
    """
    file = Source(source)
    sections = _read_sections(file)
    relations = _read_relations(file, sections[_RELATIONS])
    capacity = _read_capacities(file, sections[_CAPACITIES])
    file.stop_if_faulty()

    # The requests can be read only once the number of resources is known.
    modes_by_job = _read_requests(file, sections[_REQUESTS], len(capacity))
    nonrenewable = _count_nonrenewable(file, len(capacity))
    file.stop_if_faulty()
    if relations.keys() != modes_by_job.keys():
        message = "the precedence relations and the requests list different jobs"
        file.stop("import-count", message, _FIX)

    jobs = []
    for job, (line, mode_count, successors) in relations.items():
        modes = modes_by_job[job]
        if len(modes) != mode_count:
            message = f"job {job} has {mode_count} modes, and requests for {len(modes)}"
            file.add_error("import-count", message, _FIX, line=line)
        for successor in successors:
            if successor not in relations:
                message = f"job {job} precedes job {successor}, which does not exist"
                file.add_error("import-reference", message, _FIX, line=line)
        jobs.append(Job(f"job{job}", modes, [f"job{successor}" for successor in successors]))

    file.stop_if_faulty()
    return project(
        source.stem, f"{source.name} (PSPLIB)", jobs, capacity, nonrenewable=nonrenewable
    )


def write(result: "Result", instance: "Rcpsp", path: Path, options: Options) -> list[Path]:
    """Write the makespan, then per job name, start, duration, end and any mode, counted from 1.

    Raises `CapabilityError` without a schedule, and for one in which an activity pauses.
    """
    # The schedule's Gantt chart has a row (lane) per activity, and a pause splits an activity's
    # bar. More bars than rows thus mean that some activity pauses.
    bars = timeline_of(result, instance)
    if len(bars) > len(bars.lanes):
        raise CapabilityError(
            "`psplib` cannot represent an activity that pauses; export `gantt-csv`"
        )

    plan = cast("RcpspPlan", result.plan)
    view = instance.project.realised(plan)  # It has the durations of the modes that the plan chose.
    end = plan.start + view.duration
    columns = {"start": plan.start, "duration": view.duration, "end": end}
    if plan.kind == "modes":  # Such a plan also chooses each job's mode, counted from 0.
        columns["mode"] = plan.mode + 1

    lines = [f"makespan {int(end.max())}", " ".join(["job", *columns])]
    lines += [" ".join(map(str, row)) for row in zip(view.names, *columns.values(), strict=True)]
    return write_file(path, "\n".join(lines) + "\n")


def _read_sections(file: Source) -> dict[str, list[_Row]]:
    """Return the rows of numbers below each heading, and note which data go unused."""
    sections: dict[str, list[_Row]] = {}
    rows: list[_Row] | None = None
    for line, text in enumerate(file.text.splitlines(), start=1):
        # A heading begins with a word in capitals, as in `REQUESTS/DURATIONS:`, and a row with a
        # digit. Some files write `RESOURCE AVAILABILITIES` with a space.
        heading = re.match(r"\s*([A-Z]{2,})", text.replace("RESOURCE AVAIL", "RESOURCEAVAIL"))
        if heading is not None:
            rows = sections.setdefault(heading[1], [])
        elif rows is not None and re.match(r"\s*\d", text):
            rows.append(_Row(line, text.split()))

    for name in (_RELATIONS, _REQUESTS, _CAPACITIES):
        if not sections.get(name):
            file.add_error("import-syntax", f"there is nothing below a heading `{name}`", _FIX)
    file.stop_if_faulty()

    known = (_RELATIONS, _REQUESTS, _CAPACITIES, _PROJECT)
    unused = (name for name in sections if sections[name] and name not in known)
    note_unused_keys(unused, "Sections")

    # In the section `PROJECT INFORMATION`, the third column is the release date. It is 0 in the
    # published sets, so ignoring any other value deserves a warning.
    has_release = any(row.words[2:3] != ["0"] for row in sections.get(_PROJECT, ()))
    note("Horizon, release date, due date and tardiness cost are not used.", is_warning=has_release)
    return sections


def _read_relations(file: Source, rows: list[_Row]) -> dict[int, _Relation]:
    """Return the precedence relations by job number."""
    relations: dict[int, _Relation] = {}
    for row in rows:
        values = _integers(file, row, at_least=3)
        if values is None:
            continue

        job, mode_count, successor_count, *successors = values
        if job in relations or successor_count != len(successors):
            message = f"job {job} is listed twice, or does not have {successor_count} successors"
            file.add_error("import-count", message, _FIX, line=row.line)
        relations[job] = _Relation(row.line, mode_count, successors)
    return relations


def _read_requests(file: Source, rows: list[_Row], resources: int) -> dict[int, list[JobMode]]:
    """Return the modes by job number."""
    modes_by_job: dict[int, list[JobMode]] = {}
    current_modes: list[JobMode] = []
    for row in rows:
        values = _integers(file, row, at_least=3)
        if values is None:
            break

        # A row has the mode, the duration and the demands. A job's first row begins with the job's
        # number as well, and so is one column longer.
        mode_columns = 2 + resources
        if len(values) == mode_columns + 1:
            job = values.pop(0)
            current_modes = modes_by_job.setdefault(job, [])

        mode, duration, *demand = values
        if len(demand) != resources or mode != len(current_modes) + 1:
            message = (
                f"this is not a job or its next mode, with a duration and {resources} requests"
            )
            file.stop("import-count", message, _FIX, line=row.line)
        current_modes.append(JobMode(duration, demand))
    return modes_by_job


def _read_capacities(file: Source, rows: list[_Row]) -> list[int]:
    first, *surplus = rows
    if surplus:
        message = "this is a second line of capacities"
        file.add_error("import-count", message, _FIX, line=surplus[0].line)
    return _integers(file, first, at_least=1) or []


def _count_nonrenewable(file: Source, resources: int) -> int:
    """Return how many resources are non-renewable, and check that they are the last columns."""
    # The file's header may declare counts, as in `- nonrenewable : 2 N`.
    declared = dict(re.findall(r"-\s*(nonrenewable|doubly) ?\w*\s*:\s*(\d{1,9})", file.text))

    # The capacities may have labels: `R 1  R 2  N 1` gives "RRN". D means doubly constrained.
    _, _, capacity_text = file.text.rpartition("AVAILABILITIES")
    labels = "".join(re.findall(r"\b([RND]) *\d", capacity_text))

    nonrenewable = int(declared.get("nonrenewable", labels.count("N")))
    renewable = resources - nonrenewable
    if int(declared.get("doubly", 0)) or "D" in labels:
        fix = "Write each as a renewable and a nonrenewable resource."
        file.add_error("import-unsupported", "the project has doubly constrained resources", fix)
    elif renewable < 0 or (labels and labels != "R" * renewable + "N" * nonrenewable):
        message = (
            f"the columns are not {resources} resources with {nonrenewable} nonrenewable ones last"
        )
        file.add_error("import-count", message, _FIX)
    return nonrenewable


def _integers(file: Source, row: _Row, at_least: int) -> list[int] | None:
    """Return the words of a row as integers, or record an error and return `None`."""
    parsed = [whole(word) for word in row.words]  # `None` for a word that is not all digits.
    integers = [value for value in parsed if value is not None]
    if len(integers) < len(parsed) or len(integers) < at_least:
        message = "the line does not have the integers that its section requires"
        file.add_error("import-syntax", message, _FIX, line=row.line)
        return None
    return integers
