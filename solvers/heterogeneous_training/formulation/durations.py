"""The durations of a pipeline's passes and transfers, as linear functions of binaries."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from planner.models.base.arrays import FloatArray


class Duration(NamedTuple):
    """The seconds of some alternatives, and the binaries of which exactly one is set."""

    seconds: Sequence[float] | FloatArray
    binaries: Sequence[Any] = (1,)


class Durations(NamedTuple):
    """What a schedule depends on. Chunks are in the model's order, chunk c on stage c mod p."""

    forward: list[Duration]
    backward: list[Duration]
    """Of each chunk, for one micro-batch."""
    busy: list[Duration]
    delay: list[Duration]
    """Of the boundary after each chunk but the last; see `Boundary`."""
    closing: list[Duration]
    """Gradient synchronisation and update of each stage."""
    depths: tuple[int, ...]
    """Forward passes of each stage before its first backward pass."""
    batches: int
    blocks_sends: bool


def time_unit(durations: Durations) -> float:
    """Return the seconds by which a program divides all times.

    No plan takes less, so a solver's absolute tolerances are at most relative ones.
    """
    return float(max(min(each.seconds, default=0) for each in durations.forward) or 1)
