"""The dispatch plan: a number of executors, and a rule that ranks the jobs.

A job is a graph of stages, each of which consists of tasks. Whenever cores are free, the first job
with a ready task gets them. A core that *moves* to another job than that of its last task first
pays the move delay.
"""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.artefacts import Plan
from planner.models.base.record import Count, Index, Name, Number, Record
from planner.models.job_scheduling.instance import JobScheduling

Rule = Literal[
    "fifo", "fair", "shortest_work", "shortest_remaining", "hold", "order", "reserve", "sequence"
]

RULES: dict[Rule, str] = {
    "fifo": "the job that arrived first (Spark's default)",
    "fair": "the job with the fewest running tasks (Spark's FAIR with a pool per job)",
    "shortest_work": "the job with the least total work",
    "shortest_remaining": "the job with the least work not yet started",
}
"""The basic online rules, and which job gets a free core under each."""
SPARK_RULES: tuple[Rule, ...] = ("fifo", "fair")


class Step(Record):
    """The next task of a stage, on a core."""

    job: Name
    """Name of the job."""
    stage: Name
    """Name of the stage."""
    core: Index
    """Number of the core, from 0."""


class DispatchPlan(Plan):
    """A free core goes to the first job with a ready task; ties go to the earlier arrival."""

    kind: Literal["dispatch"] = "dispatch"
    executors: Count
    """Number of executors used."""
    rule: Rule
    """The rule that ranks the jobs."""
    order: tuple[Name, ...] = ()
    """For the rule `order`: every job once, the most urgent first."""
    width: Annotated[Number, Field(gt=0, le=1e6)] = 3.0
    """For the rule `hold`, which is `shortest_remaining` with fewer moves: a job takes up to
    width * sqrt(work / move_delay) cores, and while it has tasks left only shorter jobs get them.
    """
    # The fields below are not written at their defaults, so that old results keep their digest.
    reserved: Index = Field(default=0, exclude_if=lambda cores: not cores)
    """For the rule `reserve`, which is otherwise `shortest_remaining`: the number of cores that
    long tasks leave to short ones. Long tasks always get at least one core."""
    short_task: Number = Field(default=0.0, ge=0, le=1e30, exclude_if=lambda time: not time)
    """For the rule `reserve`: the longest task time that counts as short, in seconds."""
    sequence: tuple[Step, ...] = Field(default=(), max_length=1000, exclude_if=lambda s: not s)
    """For the rule `sequence`: every task once. Each is dispatched as soon as it is ready, its core
    is free and the previous one has been dispatched."""

    def steps(self, instance: JobScheduling) -> list[tuple[int | None, int]]:
        """Return stage and core of each step of `sequence`; `None` for an unknown stage."""
        view = instance.view
        number = {
            (view.names[stage.job], stage.name): index for index, stage in enumerate(view.stages)
        }
        return [(number.get((step.job, step.stage)), step.core) for step in self.sequence]


PLANS = (DispatchPlan,)
