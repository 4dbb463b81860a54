"""A plan for people: a row per job, a bar per task, and where the time goes."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.base.table import Column, Table, pick
from planner.models.base.timeline import Timeline
from planner.models.job_scheduling.certificate import alone
from planner.models.job_scheduling.instance import SECOND, JobScheduling
from planner.models.job_scheduling.plan import DispatchPlan, Replay

REASONS = {
    "completion-part": (
        "A component of the mean job completion time, and its cause.",
        "4.5 s of paths",
    ),
}


def table(instance: JobScheduling, plan: DispatchPlan) -> Table:
    """Return the jobs in the plan's order, or else in that of their arrival."""
    view, rank = instance.view, {name: at for at, name in enumerate(plan.order)}
    jobs = np.argsort([rank.get(name, 0) for name in view.names], kind="stable")

    def make(rows: IntArray) -> list[Column]:
        at = jobs[rows]
        replay = Replay(instance, plan, until=at.tolist())
        times = {"arrival": view.arrival, "end": replay.end, "completion": replay.completion}
        times["least"] = alone(view, plan.executors * instance.cores)
        columns = (Column(k, np.array(v, float)[at] / SECOND, DURATION) for k, v in times.items())
        return [Column("job", pick(view.names, at)), *columns]

    return Table("jobs", len(jobs), make)


def timeline(instance: JobScheduling, plan: DispatchPlan) -> Timeline:
    """Return a bar per task and a lane per core; a move is a gap."""
    view, each = instance.view, instance.cores
    start, end, stages, cores = zip(*Replay(instance, plan, bars=True).bars or (), strict=True)
    counts, lane = list(map(len, cores)), np.array([core for some in cores for core in some])
    stage = np.repeat(stages, counts)
    return Timeline(
        lanes=[
            f"{at // each} core {at % each}" if each > 1 else f"{at}"
            for at in range(lane.max() + 1)
        ],
        groups=view.names,
        lane=lane,
        group=np.array([node.job for node in view.stages])[stage],
        start=np.array(start, float).repeat(counts) / SECOND,
        end=np.array(end, float).repeat(counts) / SECOND,
        lane_kind="executor",
        group_kind="job",
        details={"stage": pick([node.name for node in view.stages], stage)},
    )


def explain(instance: JobScheduling, plan: DispatchPlan, certificate: object) -> list[Reason]:
    """Split the mean completion time by what could shorten it."""
    view, total = instance.view, Replay(instance, plan).total
    paths, own = (sum(alone(view, n)) for n in (instance.tasks, plan.executors * instance.cores))
    parts = (
        (
            "jobs",
            paths,
            "are critical paths of tasks and waits, which more executors cannot shorten",
        ),
        ("executors", own - paths, "come from jobs that are wider than the cluster"),
        (
            "executors",
            total - own,
            "are spent on move delays and waiting for other jobs and stages",
        ),
    )
    return [
        Reason(
            code="completion-part",
            constraint=field,
            where=f"{part / total:.0%} of the mean",
            message=f"{readable(view.mean(part), DURATION)} {cause}.",
        )
        for field, part, cause in parts
        if part > 0
    ]
