"""Serial schedule generation by earliest deadline first, with a preemption budget.

Each repetition is placed piece by piece, in the earliest slots with free qubits. Its pauses may add
up to the budget, and qubits that hold pairs stay reserved during them (the published code frees
some). RCPSP-PB-block, RCPSP-PBS and RCPSP-PB of arXiv 2111.13124 differ only in their
`ReservationPolicy`.
"""

from collections.abc import Sequence

from planner.solvers.entanglement_scheduling.baselines.pieces import (
    Execution,
    Piece,
    ReservationPolicy,
    execution_of,
    split_into_pieces,
    uninterrupted_spans,
)
from planner.solvers.entanglement_scheduling.common.edf.admission import Scheduler, Tick
from planner.solvers.entanglement_scheduling.common.edf.rcpsp import QubitCalendar, ReleaseQueue
from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask, Span


def preemptive_scheduler(policy: ReservationPolicy, budget: int) -> Scheduler[Execution]:
    """Return the scheduler that lets every repetition pause for `budget` slots in all."""
    pieces: dict[int, tuple[Piece, ...]] = {}
    unbroken: dict[int, tuple[Span, ...]] = {}

    def schedule(tasks: Sequence[PeriodicTask], tick: Tick) -> dict[int, list[Execution]] | None:
        for task in tasks:
            if task.index not in pieces:
                pieces[task.index] = split_into_pieces(task, policy)
                unbroken[task.index] = uninterrupted_spans(pieces[task.index])
        occupation, releases = QubitCalendar(), ReleaseQueue(tasks)
        executions: dict[int, list[Execution]] = {task.index: [] for task in tasks}
        while (job := releases.pop()) is not None:
            tick()
            index, repetition = job
            task = tasks[index]
            task_pieces, release = pieces[task.index], repetition * task.period
            first = occupation.earliest(
                task_pieces[0].reserved, release, release + task.period - task.length
            )
            if first is None:
                return None
            if occupation.earliest(unbroken[task.index], first, first) is not None:
                occupation.take(unbroken[task.index], first)
                releases.held([(qubit, first + end) for qubit, _, end in unbroken[task.index]])
                executions[task.index].append(((0, task.length, first),))
                continue
            starts = place_pieces(occupation, task_pieces, first, release + task.period, budget)
            if starts is None:
                return None
            releases.held(_reserve(occupation, task_pieces, starts).items())
            executions[task.index].append(execution_of(task_pieces, starts))
        return executions

    return schedule


def place_pieces(
    occupation: QubitCalendar, pieces: tuple[Piece, ...], release: int, deadline: int, budget: int
) -> list[int] | None:
    """Return the earliest starts of all pieces, or `None` where the deadline is missed.

    Every constraint is a lower bound on one start that grows with the other starts. Raising starts
    until none is violated therefore reaches the least fixed point.
    """
    starts = [release + piece.begin for piece in pieces]
    length, index = pieces[-1].end, 0
    while index < len(pieces):
        piece = pieces[index]
        latest = deadline - (length - piece.begin)
        start = occupation.earliest(piece.reserved, starts[index], latest)
        if start is None:
            return None
        starts[index] = start
        if index:
            ready = starts[index - 1] + pieces[index - 1].length
            taken = [occupation.last_taken(qubit, ready, start) for qubit in pieces[index - 1].kept]
            free = max((slot for slot in taken if slot is not None), default=ready)
            if free > ready:
                # A qubit that must hold a pair during the pause is busy: delay the previous piece.
                starts[index - 1] += free - ready
                index -= 1
                continue
        if start - starts[0] > piece.begin + budget:
            # The pauses exceed the budget: delay the first piece and start again.
            starts[0] = start - piece.begin - budget
            index = 0
            continue
        if index + 1 < len(pieces):
            starts[index + 1] = max(starts[index + 1], start + piece.length)
        index += 1
    return starts


def _reserve(
    occupation: QubitCalendar, pieces: tuple[Piece, ...], starts: list[int]
) -> dict[int, int]:
    """Reserve the qubits of the pieces and pauses; return until when each qubit is held."""
    until: dict[int, int] = {}
    next_starts = [*starts[1:], starts[-1] + pieces[-1].length]
    for piece, start, next_start in zip(pieces, starts, next_starts, strict=True):
        kept = tuple((qubit, piece.length, next_start - start) for qubit in piece.kept)
        spans = piece.reserved + kept
        occupation.take(spans, start)
        for qubit, _, end in spans:
            until[qubit] = max(until.get(qubit, 0), start + end)
    return until
