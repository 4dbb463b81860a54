"""The input of job scheduling, its validation, and the numbered `View` that algorithms use.

As in Spark, a job is a directed acyclic graph of stages, a stage is a set of parallel tasks, and an
executor has several cores that each run one task at a time.
"""

import functools
from collections.abc import Iterator
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from itertools import groupby
from typing import Annotated, Literal, Self

from pydantic import Field, model_validator

from planner.models.base.errors import Issue, repeated
from planner.models.base.field_errors import field_error
from planner.models.base.instance import Instance
from planner.models.base.quantities import DURATION, Duration, Quantity
from planner.models.base.readable import counted
from planner.models.base.record import Count, Name, Record

INPUT_ERRORS = {
    "job-stage-unknown": (
        "`after` names a stage that the job does not have.",
        "`after: [sacn]`",
        "Use the name of one of its stages.",
    ),
    "job-cycle": (
        "Stage dependencies form a cycle.",
        "a after b, b after a",
        "Remove one `after`.",
    ),
}

MAX_TASKS = 5_000_000

Time = Annotated[float, Field(ge=1e-6), Quantity(DURATION)]
"""Seconds, a microsecond or more."""


class Stage(Record):
    """Parallel tasks; each runs on one core without preemption."""

    name: Name
    """Its name within the job."""
    tasks: Count = 1
    """Number of tasks, each taking `task_time`."""
    task_time: Time | None = None
    """Time of each task."""
    task_times: tuple[Time, ...] = ()
    """Instead of `tasks` and `task_time`: the time of every task, in start order."""
    after: tuple[Name, ...] = ()
    """Parent stages in the same job, which must finish first."""
    wait: Duration = 0.0
    """Driver time between the end of the parents (or the job's arrival) and the first task."""

    @model_validator(mode="after")
    def _one_form(self) -> Self:
        fix = "Give `tasks` and `task_time`, or `task_times` alone."
        has_common_time = self.task_time is not None
        has_listed_times = bool(self.task_times)
        if has_common_time == has_listed_times:
            raise field_error("one-of", "a stage needs either `task_time` or `task_times`", fix)
        if has_listed_times and "tasks" in self.model_fields_set and self.tasks != self.size:
            raise field_error(
                "one-of", f"`tasks` is {self.tasks}, `task_times` has {self.size}", fix
            )
        return self

    @property
    def size(self) -> int:
        """Number of tasks, in either form."""
        return len(self.task_times) or self.tasks


class Job(Record):
    """A directed acyclic graph of stages; it is complete when all have ended."""

    name: Name
    """Name of the job."""
    arrival: Duration = 0.0
    """When it is submitted."""
    stages: Annotated[tuple[Stage, ...], Field(min_length=1)]
    """In any order; for Spark, in the order of their stage IDs."""


class Limits(Record):
    """Constraints on the plan."""

    mean_completion: Time | None = None
    """Maximum mean job completion time."""


class JobScheduling(Instance):
    """Schedule the tasks of `jobs` on `executors` to minimise the mean job completion time."""

    problem: Literal["job_scheduling"]
    schema_version: Literal[1, 2]
    executors: Count
    """Number of executors; with the objective `executors`, the maximum."""
    cores: Count = 1
    """Tasks that one executor runs at once."""
    move_delay: Duration = 0.0
    """Delay before a task if the core's previous task belonged to another job."""
    jobs: Annotated[tuple[Job, ...], Field(min_length=1, max_length=20_000)]
    """The jobs to run."""
    scheduler: Literal["spark", "custom"] | None = None
    """The scheduler that will run the plan. `spark` allows only the rules `fifo` and `fair`, and
    runs the ready stages of a job in the order listed. `custom` allows any rule, and runs the
    critical path first. The default is like `custom`, but warns where Spark would be slower."""
    objective: Literal["mean_completion", "executors"] = "mean_completion"
    """Minimise the mean job completion time, or the `executors` that meet
    `limits.mean_completion`."""
    limits: Limits = Limits()
    """Constraints on the plan."""

    @functools.cached_property
    def view(self) -> "View":
        """The numbered jobs and stages, with times in integer nanoseconds (*ticks*)."""
        return View(self)

    @functools.cached_property
    def tasks(self) -> int:
        """Number of all tasks."""
        return sum(stage.size for job in self.jobs for stage in job.stages)

    def summary(self) -> str:
        """Return one line: jobs, tasks and executors."""
        return (
            f"{counted(len(self.jobs), 'job')} with {counted(self.tasks, 'task')} on "
            f"{counted(self.executors, 'executor')} of {counted(self.cores, 'core')}"
        )

    def cross_check(self) -> Iterator[Issue]:
        """Yield errors of the objective, the size, names and dependencies."""
        if self.objective == "executors" and self.limits.mean_completion is None:
            message = "the objective `executors` needs a target"
            fix = "Give `limits.mean_completion`, for example `60 s`."
            yield Issue(code="missing-key", loc=("objective",), message=message, fix=fix)
        if self.tasks > MAX_TASKS:
            message = f"{self.tasks:,} tasks exceed the limit of {MAX_TASKS:,}"
            fix = "Plan a shorter period."
            yield Issue(code="out-of-range", loc=("jobs",), message=message, fix=fix)

        yield from repeated(("jobs",), (job.name for job in self.jobs))
        for index, job in enumerate(self.jobs):
            # Dependencies are ambiguous while two stages have the same name.
            loc = ("jobs", index, "stages")
            repeated_names = list(repeated(loc, (stage.name for stage in job.stages)))
            if repeated_names:
                yield from repeated_names
            else:
                yield from _dependency_issues(job, loc)


def _dependency_issues(job: Job, loc: tuple[str | int, ...]) -> Iterator[Issue]:
    """Yield the parents that do not exist, and a cycle of dependencies if there is one."""
    parents_of = {stage.name: stage.after for stage in job.stages}
    for index, stage in enumerate(job.stages):
        for name in stage.after:
            if name not in parents_of:
                yield Issue(
                    code="job-stage-unknown",
                    loc=(*loc, index, "after"),
                    message=f"the job `{job.name}` has no stage `{name}`",
                    fix=f"Name one of its stages, such as `{job.stages[0].name}`.",
                )

    try:
        TopologicalSorter(parents_of).prepare()
    except CycleError as error:
        _, cycle = error.args
        message = f"stages wait for each other: {' after '.join(reversed(cycle))}"
        yield Issue(code="job-cycle", loc=loc, message=message, fix="Remove one `after`.")


SECOND = 10**9
"""Ticks per second. Times are integers, so that ties and bounds are exact."""


def ticks(seconds: float) -> int:
    """Return a time in ticks."""
    return round(seconds * SECOND)


@dataclass(slots=True)
class Node:
    """A stage in a `View`, which refers to jobs and to other stages by their numbers."""

    name: str
    job: int
    task_groups: list[tuple[int, int]]
    """The tasks in start order, as (ticks, count): the times 5, 5, 2 give [(5, 2), (2, 1)]."""
    wait: int
    """Ticks between the end of the parents, or the job's arrival, and the first task."""
    position: int
    """Index in the job's list of stages."""
    parents: list[int] = field(default_factory=list)
    children: list[int] = field(default_factory=list)

    @property
    def work(self) -> int:
        """Sum of the task times."""
        return sum(time * count for time, count in self.task_groups)


class View:
    """An instance with numbered jobs and stages, and with times in ticks.

    Jobs are in order of arrival. The stages of a job are consecutive, and sorted by falling longest
    path to the job's end, so parents come before their children.
    """

    def __init__(self, instance: JobScheduling) -> None:
        jobs = sorted(instance.jobs, key=lambda job: job.arrival)
        self.names = [job.name for job in jobs]
        self.arrival = [ticks(job.arrival) for job in jobs]
        self.stages: list[Node] = []
        self.stages_of = [self._add_stages(number, job) for number, job in enumerate(jobs)]
        """Per job: the range of its stages."""
        self.work = [sum(self.stages[stage].work for stage in stages) for stages in self.stages_of]
        """Per job: the sum of its task times."""

        limit = instance.limits.mean_completion
        self.allowed = float("inf") if limit is None else ticks(limit) * len(jobs)
        """The largest sum of completion times that meets the limit on their mean."""

    def mean(self, total: int) -> float:
        """Convert a sum of ticks over all jobs into seconds per job."""
        return total / (len(self.names) * SECOND)

    def _add_stages(self, job_number: int, job: Job) -> range:
        """Append the stages of a job to `stages`, and return their numbers."""
        parents_of = {stage.name: stage.after for stage in job.stages}
        nodes = {}
        for position, stage in enumerate(job.stages):
            if stage.task_time is not None:
                task_groups = [(ticks(stage.task_time), stage.tasks)]
            else:
                task_groups = [
                    (ticks(time), len(list(same))) for time, same in groupby(stage.task_times)
                ]
            nodes[stage.name] = Node(
                name=stage.name,
                job=job_number,
                task_groups=task_groups,
                wait=ticks(stage.wait),
                position=position,
            )

        path = _paths_to_end(nodes, parents_of)
        longest_path_first = sorted(parents_of, key=lambda name: -path[name])
        numbers = range(len(self.stages), len(self.stages) + len(nodes))
        number_of = dict(zip(longest_path_first, numbers, strict=True))
        for name in longest_path_first:
            self.stages.append(nodes[name])
            for parent in parents_of[name]:
                nodes[name].parents.append(number_of[parent])
                nodes[parent].children.append(number_of[name])
        return numbers


def _paths_to_end(nodes: dict[str, Node], parents_of: dict[str, tuple[str, ...]]) -> dict[str, int]:
    """Return the ticks from the start of each stage to its job's end, with unlimited cores."""
    from_start = {}
    from_end = dict.fromkeys(parents_of, 0)
    parents_first = list(TopologicalSorter(parents_of).static_order())
    for name in reversed(parents_first):
        longest_task, _ = max(nodes[name].task_groups)
        from_start[name] = longest_task + from_end[name]
        for parent in parents_of[name]:
            from_end[parent] = max(from_end[parent], nodes[name].wait + from_start[name])
    return from_start
