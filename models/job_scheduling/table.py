"""A dispatch plan as a table of jobs, as a timeline of tasks, and as a breakdown of its mean."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.table import Column, Table, pick
from planner.models.base.timeline import Timeline
from planner.models.job_scheduling.certificate import completion_alone
from planner.models.job_scheduling.instance import SECOND, JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan
from planner.models.job_scheduling.replay import Replay

REASONS = {
    "completion-part": (
        "A component of the mean job completion time, and its cause.",
        "4.5 s of paths",
    ),
}


def table(instance: JobScheduling, plan: DispatchPlan) -> Table:
    """Return one row per job, in the plan's priority order or else in order of arrival."""
    view = instance.view
    rank = {name: position for position, name in enumerate(plan.order)}
    job_of_row = np.argsort([rank.get(name, 0) for name in view.names], kind="stable")

    def make_columns(rows: IntArray) -> list[Column]:
        # Simulate only until the jobs of the requested rows have ended.
        jobs = job_of_row[rows]
        replay = Replay(instance, plan, until=jobs.tolist())
        ticks_by_column = {
            "arrival": view.arrival,
            "end": replay.end,
            "completion": replay.completion,
            "least": completion_alone(view, plan.executors * instance.cores),
        }
        columns = [Column("job", pick(view.names, jobs))]
        for name, ticks in ticks_by_column.items():
            columns.append(Column(name, np.array(ticks, float)[jobs] / SECOND, DURATION))
        return columns

    return Table("jobs", len(job_of_row), make_columns)


def timeline(instance: JobScheduling, plan: DispatchPlan) -> Timeline:
    """Return a bar per task and a lane per core; a move delay appears as a gap."""
    view = instance.view

    # The replay has one entry for equal tasks that start together. Repeat it for each core.
    batches = Replay(instance, plan, record_batches=True).batches
    sizes = [len(batch.cores) for batch in batches]
    core = np.concatenate([batch.cores for batch in batches])
    stage = np.repeat([batch.stage for batch in batches], sizes)
    start = np.array([batch.start for batch in batches], float).repeat(sizes)
    end = np.array([batch.end for batch in batches], float).repeat(sizes)

    return Timeline(
        lanes=[_core_name(number, instance.cores) for number in range(core.max() + 1)],
        groups=view.names,
        lane=core,
        group=np.array([node.job for node in view.stages])[stage],
        start=start / SECOND,
        end=end / SECOND,
        lane_kind="executor",
        group_kind="job",
        details={"stage": pick([node.name for node in view.stages], stage)},
    )


def _core_name(number: int, cores_per_executor: int) -> str:
    executor, core = divmod(number, cores_per_executor)
    return f"{executor} core {core}" if cores_per_executor > 1 else f"{executor}"


def explain(instance: JobScheduling, plan: DispatchPlan, certificate: object) -> list[Reason]:
    """Split the mean completion time by what could shorten it."""
    view = instance.view

    # Three sums of completion times: with a core per task, with each job alone, and as planned.
    critical_paths = sum(completion_alone(view, instance.tasks))
    alone = sum(completion_alone(view, plan.executors * instance.cores))
    total = Replay(instance, plan).total

    components = (
        (
            "jobs",
            critical_paths,
            "are critical paths of tasks and waits, which more executors cannot shorten",
        ),
        ("executors", alone - critical_paths, "come from jobs that are wider than the cluster"),
        (
            "executors",
            total - alone,
            "are spent on move delays and waiting for other jobs and stages",
        ),
    )
    return [
        Reason(
            code="completion-part",
            constraint=field,
            where=f"{ticks / total:.0%} of the mean",
            message=f"{readable(view.mean(ticks), DURATION)} {cause}.",
        )
        for field, ticks, cause in components
        if ticks > 0
    ]
