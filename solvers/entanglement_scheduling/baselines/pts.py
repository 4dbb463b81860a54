"""Non-preemptive earliest deadline first (EDF), with the whole network as one processor.

These are the periodic task schedulers of arXiv 2111.13124. PTS-NP-EDF runs the released repetition
with the earliest deadline. PTS-CEDF is clairvoyant EDF (Ekelin 2006): it delays a repetition that
would make the most critical one, whose latest start comes first, miss that start.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass

from planner.solvers.entanglement_scheduling.common.edf.admission import Tick, hyperperiod
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask


def np_edf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts of each repetition, or `None` where one misses its deadline."""
    horizon, now = hyperperiod(tasks), 0
    waiting = [(0, task.period, index) for index, task in enumerate(tasks)]
    heapq.heapify(waiting)
    ready: list[tuple[int, tuple[str, int], int]] = []
    starts: dict[int, list[int]] = {task.index: [] for task in tasks}
    while waiting or ready:
        tick()
        now = now if ready else max(now, waiting[0][0])
        while waiting and waiting[0][0] <= now:
            _, deadline, index = heapq.heappop(waiting)
            heapq.heappush(ready, (deadline, tasks[index].rank, index))
        deadline, _, index = heapq.heappop(ready)
        task = tasks[index]
        if now + task.length > deadline:
            return None
        starts[task.index].append(now)
        if deadline < horizon:
            heapq.heappush(waiting, (deadline, deadline + task.period, index))
        now += task.length
    return starts


@dataclass(slots=True, eq=False)
class PendingJob:
    """The next repetition of a task, for look-ahead."""

    task: PeriodicTask
    repetition: int
    release: int
    """Slot at which it is considered again; delays move it."""
    earliest: int
    """Slot before which it is known not to start."""
    critical: int
    """Its key in the critical queue: the latest start, or later if that cannot be met."""
    moves: int = 0
    """How often it was delayed."""

    @property
    def deadline(self) -> int:
        """Slot by which it must have ended."""
        return (self.repetition + 1) * self.task.period

    @property
    def latest(self) -> int:
        """Last slot at which it may start."""
        return self.deadline - self.task.length


def pending_job(task: PeriodicTask, repetition: int) -> PendingJob:
    """Return a repetition as it is before any delay."""
    latest = (repetition + 1) * task.period - task.length
    release = repetition * task.period
    return PendingJob(task, repetition, release, release, latest)


def criticality(job: PendingJob) -> tuple[int, tuple[str, int]]:
    """Return the sort key of the critical queue."""
    return job.critical, job.task.rank


def cedf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts with look-ahead, or `None` where a repetition misses its deadline."""
    horizon, now = hyperperiod(tasks), 0
    queue = {task.index: pending_job(task, 0) for task in tasks}
    starts: dict[int, list[int]] = {task.index: [] for task in tasks}
    while queue:
        tick()
        now = max(now, min(job.release for job in queue.values()))
        released = [job for job in queue.values() if job.release <= now]
        current = min(released, key=lambda job: (job.deadline, job.task.rank))
        critical = min(queue.values(), key=criticality)
        if critical is not current and now <= critical.latest < now + current.task.length:
            if now + current.task.length > current.latest:
                current.critical = now + current.task.length
            current.release = now + critical.task.length
            continue
        if now > current.latest:
            return None
        starts[current.task.index].append(now)
        now += current.task.length
        del queue[current.task.index]
        if current.deadline < horizon:
            queue[current.task.index] = pending_job(current.task, current.repetition + 1)
    return starts
