"""RCPSP-CEDF: non-preemptive clairvoyant earliest deadline first, with qubits as resources.

Each qubit has a critical queue of its pending repetitions, ordered by latest start. A repetition is
delayed if running it now would make the head of one of its qubits' queues miss its latest start.
Qubits are reserved for the full protocol (arXiv 2111.13124, after Ekelin 2006).
"""

import heapq
from collections.abc import Sequence

from planner.solvers.entanglement_scheduling.baselines.pts import PendingJob, pending_job
from planner.solvers.entanglement_scheduling.common.edf.admission import Tick, hyperperiod
from planner.solvers.entanglement_scheduling.common.edf.rcpsp import QubitCalendar
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask

Entry = tuple[tuple[int, int], tuple[str, int], int, PendingJob]
"""Heap entry: key, tie-break, the job's number of delays when it was pushed, and the job."""


def clairvoyant_edf(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[int]] | None:
    """Return the starts of each repetition, or `None` where one misses its deadline."""
    return _CriticalQueues(tasks, tick).run()


class _CriticalQueues:
    """The next repetition of every task, in heaps by deadline, release and criticality.

    Entries of a repetition that has since been delayed or placed are deleted lazily.
    """

    def __init__(self, tasks: Sequence[PeriodicTask], tick: Tick) -> None:
        self._horizon, self._tick = hyperperiod(tasks), tick
        self._occupation = QubitCalendar()
        self._queue: dict[int, PendingJob] = {}
        self._by_deadline: list[Entry] = []
        self._by_release: list[Entry] = []
        self._critical: dict[int, list[Entry]] = {
            qubit: [] for task in tasks for qubit in task.qubits
        }
        for task in tasks:
            self._add(pending_job(task, 0))

    def run(self) -> dict[int, list[int]] | None:
        """Place repetitions by earliest deadline, or by earliest release right after a delay."""
        starts: dict[int, list[int]] = {index: [] for index in self._queue}
        delayed = False
        while self._queue:
            self._tick()
            job = self._peek(self._by_release if delayed else self._by_deadline)
            start = self._earliest_start(job)
            delayed = self._delay_if_blocking(job, start)
            if delayed:
                continue
            if start is None:
                return None
            self._occupation.take(job.task.whole_length, start)
            starts[job.task.index].append(start)
            del self._queue[job.task.index]
            if job.deadline < self._horizon:
                self._add(pending_job(job.task, job.repetition + 1))
        return starts

    def _add(self, job: PendingJob) -> None:
        self._queue[job.task.index] = job
        self._push(job)

    def _push(self, job: PendingJob) -> None:
        rest = (job.task.rank, job.moves, job)
        heapq.heappush(self._by_deadline, ((job.deadline, job.release), *rest))
        heapq.heappush(self._by_release, ((job.release, job.deadline), *rest))
        for qubit in job.task.qubits:
            heapq.heappush(self._critical[qubit], ((job.critical, job.deadline), *rest))

    def _peek(self, entries: list[Entry]) -> PendingJob:
        """Return the first repetition of a heap, discarding stale entries."""
        while True:
            _, _, moves, job = entries[0]
            if moves == job.moves and self._queue.get(job.task.index) is job:
                return job
            heapq.heappop(entries)

    def _earliest_start(self, job: PendingJob) -> int | None:
        """Return the earliest start of a repetition, if one keeps its deadline."""
        return self._occupation.earliest(job.task.whole_length, job.earliest, job.latest)

    def _delay_if_blocking(self, job: PendingJob, start: int | None) -> bool:
        """Delay a job behind the earliest critical one if it would block it; return whether so."""
        others = {self._peek(self._critical[qubit]).task.index for qubit in job.task.qubits}
        competitors = []
        for index in others - {job.task.index}:
            other = self._queue[index]
            other_start = self._earliest_start(other)
            if other_start is not None:
                other.earliest = other_start
                competitors.append((other_start, other.latest, other.task.rank))
        if not competitors:
            return False
        other_start, _, (_, index) = min(competitors)
        other = self._queue[index]
        behind = other_start + other.task.length
        in_time = start is not None and start + job.task.length <= other.latest
        if in_time or behind <= job.earliest:
            return False
        if job.earliest + job.task.length > job.latest:
            job.critical = job.earliest + job.task.length
        job.earliest = job.release = behind
        job.moves += 1
        self._push(job)
        return True
