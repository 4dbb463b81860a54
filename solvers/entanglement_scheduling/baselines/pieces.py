"""Limited preemption: a protocol split into non-preemptive pieces at its preemption points."""

import itertools
from dataclasses import dataclass
from typing import Literal

from planner.solvers.entanglement_scheduling.common.edf.tasks import PeriodicTask, Span

ReservationPolicy = Literal["all", "piece", "shape"]
"""What a running piece reserves: all qubits of the protocol (`all`) or of the piece (`piece`) for
its entire length, or each qubit only while it is held (`shape`)."""

Execution = tuple[tuple[int, int, int], ...]
"""One repetition: per piece, its begin and end in the protocol and its start in the schedule."""


@dataclass(frozen=True, slots=True)
class Piece:
    """Slots `begin` to `end` of a protocol, which run without a pause."""

    begin: int
    end: int
    reserved: tuple[Span, ...]
    """Counted from the start of the piece."""
    kept: tuple[int, ...]
    """Qubits that stay held while the protocol pauses before the next piece."""

    @property
    def length(self) -> int:
        """Slots."""
        return self.end - self.begin


def split_into_pieces(task: PeriodicTask, policy: ReservationPolicy) -> tuple[Piece, ...]:
    """Return the pieces of a task, in order."""
    bounds = (0, *task.pauses, task.length)
    pieces = []
    for begin, end in itertools.pairwise(bounds):
        within = [
            (qubit, max(first, begin) - begin, min(last, end) - begin)
            for qubit, first, last in task.spans
            if first < end and begin < last
        ]
        kept = sorted(qubit for qubit, first, last in task.spans if first < end < last)
        pieces.append(Piece(begin, end, _reserved(task, within, end - begin, policy), tuple(kept)))
    return tuple(pieces)


def execution_of(pieces: tuple[Piece, ...], starts: list[int]) -> Execution:
    """Return the execution of a repetition, merging pieces that follow without a pause."""
    runs: list[tuple[int, int, int]] = []
    previous_end = None
    for piece, start in zip(pieces, starts, strict=True):
        if start == previous_end:
            begin, _, first = runs.pop()
            runs.append((begin, piece.end, first))
        else:
            runs.append((piece.begin, piece.end, start))
        previous_end = start + piece.length
    return tuple(runs)


def uninterrupted_spans(pieces: tuple[Piece, ...]) -> tuple[Span, ...]:
    """Return the reservations of pieces that run back to back."""
    return tuple(
        (qubit, piece.begin + begin, piece.begin + end)
        for piece in pieces
        for qubit, begin, end in piece.reserved
    )


def _reserved(
    task: PeriodicTask, within: list[Span], length: int, policy: ReservationPolicy
) -> tuple[Span, ...]:
    if policy == "shape":
        return tuple(within)
    qubits = task.qubits if policy == "all" else {qubit for qubit, _, _ in within}
    return tuple((qubit, 0, length) for qubit in sorted(qubits))
