"""Limited preemption: a protocol split into non-preemptive pieces at its preemption points.

A protocol may pause only between operations, at the slots in `PeriodicTask.pauses`. The preemptive
schedulers give each piece its own start. A qubit that stores a pair at the end of a piece stays
occupied during the pause.

A *task* is a protocol mapped to physical qubits, and repeats periodically. All times are in slots.
A span (qubit, begin, end) reserves one qubit in the slots [begin, end).
"""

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
    """The spans that the piece reserves, in slots from its start."""
    kept: tuple[int, ...]
    """Qubits that stay held while the protocol pauses before the next piece."""

    @property
    def length(self) -> int:
        """The number of slots."""
        return self.end - self.begin


def split_into_pieces(task: PeriodicTask, policy: ReservationPolicy) -> tuple[Piece, ...]:
    """Return the pieces of a task, in order."""
    pieces = []
    for begin, end in itertools.pairwise((0, *task.pauses, task.length)):
        # The task's spans, clipped to the piece and counted from its start.
        clipped = [
            (qubit, max(span_begin, begin) - begin, min(span_end, end) - begin)
            for qubit, span_begin, span_end in task.spans
            if span_begin < end and begin < span_end
        ]
        # A qubit is kept if its span runs across the end of the piece.
        kept = [qubit for qubit, span_begin, span_end in task.spans if span_begin < end < span_end]
        reserved = _reserved(task, clipped, end - begin, policy)
        pieces.append(Piece(begin, end, reserved, tuple(sorted(kept))))
    return tuple(pieces)


def execution_of(pieces: tuple[Piece, ...], starts: list[int]) -> Execution:
    """Return the execution of a repetition, merging pieces that follow without a pause."""
    merged: list[tuple[int, int, int]] = []
    previous_end = None
    for piece, start in zip(pieces, starts, strict=True):
        if start == previous_end:
            merged_begin, _, merged_start = merged.pop()
            merged.append((merged_begin, piece.end, merged_start))
        else:
            merged.append((piece.begin, piece.end, start))
        previous_end = start + piece.length
    return tuple(merged)


def uninterrupted_spans(pieces: tuple[Piece, ...]) -> tuple[Span, ...]:
    """Return the reservations of pieces that run back to back."""
    return tuple(
        (qubit, piece.begin + begin, piece.begin + end)
        for piece in pieces
        for qubit, begin, end in piece.reserved
    )


def _reserved(
    task: PeriodicTask, clipped: list[Span], length: int, policy: ReservationPolicy
) -> tuple[Span, ...]:
    """Return the spans that a piece reserves under a policy, given the spans that it needs."""
    if policy == "shape":
        return tuple(clipped)
    qubits = task.qubits if policy == "all" else {qubit for qubit, _, _ in clipped}
    return tuple((qubit, 0, length) for qubit in sorted(qubits))
