"""Non-preemptive earliest deadline first (EDF), with the whole network as one processor.

These are the periodic task schedulers of arXiv 2111.13124. PTS-NP-EDF runs the released repetition
with the earliest deadline. PTS-CEDF is clairvoyant EDF (Ekelin 2006): it delays a repetition that
would make the most critical one, whose latest start comes first, miss that start.

Repetition k of a task is released in slot k * period, and its deadline is the next release. Both
schedulers cover one hyperperiod, and call `tick` regularly, which raises if the time is up. They
return the start slots by `task.index`, which is the number of the task's demand in the workload.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass

from planner.solvers.entanglement_scheduling.common.edf.admission import Tick, hyperperiod
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask


def np_edf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts of each task's repetitions, or `None` if one misses its deadline."""
    horizon = hyperperiod(tasks)
    starts: dict[int, list[int]] = {task.index: [] for task in tasks}

    # Heaps of (release, deadline, position in `tasks`) before the release, and (deadline, rank,
    # position) after it. A task's rank is a fixed key that breaks ties between deadlines.
    future = [(0, task.period, position) for position, task in enumerate(tasks)]
    heapq.heapify(future)
    ready: list[tuple[int, tuple[str, int], int]] = []

    now = 0
    while future or ready:
        tick()
        if not ready:
            next_release, _, _ = future[0]
            now = max(now, next_release)
        while future and future[0][0] <= now:
            _, deadline, position = heapq.heappop(future)
            heapq.heappush(ready, (deadline, tasks[position].rank, position))

        deadline, _, position = heapq.heappop(ready)
        task = tasks[position]
        if now + task.length > deadline:
            return None

        starts[task.index].append(now)
        now += task.length
        if deadline < horizon:
            heapq.heappush(future, (deadline, deadline + task.period, position))
    return starts


@dataclass(slots=True, eq=False)
class PendingJob:
    """The next repetition of a task, in clairvoyant EDF.

    The fields `earliest` and `delays` serve another variant of that scheduler, and are unused here.
    """

    task: PeriodicTask
    repetition: int
    release: int
    """Slot at which it is considered again; delays move it."""
    earliest: int
    """Slot before which it is known not to start."""
    critical: int
    """The slot by which jobs are ordered for urgency; the lowest is the most critical. At first it
    is `latest`. If a delayed job would have ended after `latest`, it becomes that end."""
    delays: int = 0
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
    """Return the key that sorts the most critical job first."""
    return job.critical, job.task.rank


def cedf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts of clairvoyant EDF, or `None` where a repetition misses its deadline."""
    horizon = hyperperiod(tasks)
    queue = {task.index: pending_job(task, 0) for task in tasks}
    starts: dict[int, list[int]] = {task.index: [] for task in tasks}

    now = 0
    while queue:
        tick()
        now = max(now, min(job.release for job in queue.values()))
        released = [job for job in queue.values() if job.release <= now]
        current = min(released, key=lambda job: (job.deadline, job.task.rank))
        finish = now + current.task.length

        # Delay the job if running it would make the most critical one miss its latest start.
        most_critical = min(queue.values(), key=criticality)
        if most_critical is not current and now <= most_critical.latest < finish:
            if finish > current.latest:
                current.critical = finish
            # It is released again when the most critical job would end if that started now.
            current.release = now + most_critical.task.length
            continue

        if now > current.latest:
            return None
        starts[current.task.index].append(now)
        now = finish
        del queue[current.task.index]
        if current.deadline < horizon:
            queue[current.task.index] = pending_job(current.task, current.repetition + 1)
    return starts
