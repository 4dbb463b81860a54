"""PTS-PB: uniprocessor earliest deadline first with a preemption budget (arXiv 2111.13124).

Started repetitions form a queue, whose head runs. At each preemption point, the released repetition
with the earliest deadline may start: either at the head, or for its first piece only, after which
it waits at the tail. All queued repetitions must still meet their deadlines and pause for at most
`budget` slots each, and none may need a qubit in which a paused one holds a pair. The published
code differs in keeping no fixed order among paused repetitions.
"""

import heapq
import itertools
from collections.abc import Sequence
from dataclasses import dataclass, field

from planner.solvers.entanglement_scheduling.baselines.pieces import (
    Execution,
    Piece,
    execution_of,
    split_into_pieces,
)
from planner.solvers.entanglement_scheduling.common.edf.admission import (
    Scheduler,
    Tick,
    hyperperiod,
)
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask


@dataclass(slots=True)
class ActiveJob:
    """A released repetition, with its progress and its remaining preemption budget."""

    task: PeriodicTask
    pieces: tuple[Piece, ...]
    deadline: int
    budget: int
    starts: list[int] = field(default_factory=list)
    """First slot of each piece that has run."""

    @property
    def next_piece(self) -> Piece:
        """The piece that runs next."""
        return self.pieces[len(self.starts)]

    @property
    def remaining(self) -> int:
        """Slots that it still has to run."""
        return self.task.length - self.next_piece.begin

    @property
    def kept(self) -> frozenset[int]:
        """Qubits that hold its pairs while it waits."""
        return frozenset(self.pieces[len(self.starts) - 1].kept) if self.starts else frozenset()

    @property
    def needed(self) -> frozenset[int]:
        """Qubits that its remaining pieces hold."""
        rest = self.pieces[len(self.starts) :]
        return frozenset(qubit for piece in rest for qubit, _, _ in piece.reserved)


def preemptive_scheduler(budget: int) -> Scheduler[Execution]:
    """Return the scheduler that lets every repetition pause for `budget` slots in all."""

    def schedule(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[Execution]] | None:
        return _Processor(tasks, budget, tick).run()

    return schedule


class _Processor:
    """Event-driven simulation of the single processor over one hyperperiod."""

    def __init__(self, tasks: Sequence[PeriodicTask], budget: int, tick: Tick) -> None:
        self._tasks, self._budget, self._tick = tasks, budget, tick
        self._pieces = [split_into_pieces(task, "shape") for task in tasks]
        self._horizon, self._now = hyperperiod(tasks), 0
        self._waiting = [(0, task.period, index) for index, task in enumerate(tasks)]
        heapq.heapify(self._waiting)
        self._ready: list[tuple[int, tuple[str, int], int]] = []
        self._started: list[ActiveJob] = []
        self._executions: dict[int, list[Execution]] = {task.index: [] for task in tasks}

    def run(self) -> dict[int, list[Execution]] | None:
        """Return the execution of each repetition, or `None` if one misses its deadline."""
        while self._waiting or self._ready or self._started:
            self._tick()
            if not self._ready and not self._started:
                self._now = max(self._now, self._waiting[0][0])
            while self._waiting and self._waiting[0][0] <= self._now:
                _, deadline, index = heapq.heappop(self._waiting)
                heapq.heappush(self._ready, (deadline, self._tasks[index].rank, index))
            if self._ready and not self._try_start():
                return None
            elif self._started:
                self._run_piece(self._started[0])
        return self._executions

    def _try_start(self) -> bool:
        """Start the most urgent repetition if allowed; return `False` if it is already too late."""
        deadline, _, index = self._ready[0]
        newcomer = ActiveJob(self._tasks[index], self._pieces[index], deadline, self._budget)
        if self._now + newcomer.remaining > deadline:
            return False
        if self._tolerates_delay(newcomer.remaining) and not self._kept() & newcomer.needed:
            self._started.insert(0, newcomer)
        elif self._may_wait(newcomer):
            self._started.append(newcomer)
            self._run_piece(newcomer)
        else:
            return True
        heapq.heappop(self._ready)
        if deadline < self._horizon:
            period = self._tasks[index].period
            heapq.heappush(self._waiting, (deadline, deadline + period, index))
        return True

    def _may_wait(self, newcomer: ActiveJob) -> bool:
        """Return whether a job may run its first piece now, and the rest after all started jobs."""
        first, ahead = newcomer.next_piece, sum(job.remaining for job in self._started)
        if len(newcomer.pieces) == 1 or ahead > newcomer.budget:
            return False
        if self._now + ahead + newcomer.remaining > newcomer.deadline or not self._tolerates_delay(
            first.length
        ):
            return False
        held = {qubit for qubit, _, _ in first.reserved}
        needed = frozenset[int]().union(*(job.needed for job in self._started))
        return not self._kept() & held and not needed & set(first.kept)

    def _tolerates_delay(self, slots: int) -> bool:
        """Return whether all started jobs keep their deadlines and budgets under this delay."""
        waits = itertools.accumulate((job.remaining for job in self._started), initial=slots)
        return all(
            wait <= job.budget and self._now + wait + job.remaining <= job.deadline
            for wait, job in zip(waits, self._started, strict=False)
        )

    def _kept(self) -> frozenset[int]:
        return frozenset[int]().union(*(job.kept for job in self._started))

    def _run_piece(self, active: ActiveJob) -> None:
        piece = active.next_piece
        active.starts.append(self._now)
        self._now += piece.length
        for job in self._started:
            if job is not active:
                job.budget -= piece.length
        if len(active.starts) == len(active.pieces):
            self._started.remove(active)
            self._executions[active.task.index].append(execution_of(active.pieces, active.starts))
