"""The shape (reservation table) of a protocol: when it holds qubits of which pool.

`trace_protocol` finds the lifetime of each half, and this module turns it into segments, each of
which holds one qubit of a pool for an interval of slots.
"""

import numpy as np

from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols.validity import (
    Half,
    ProtocolTrace,
    trace_protocol,
)

Segment = tuple[int, int, int]
"""Pool, first slot, slot after the last."""


def shape_of(network: Network, protocol: Protocol, source: int, target: int) -> Shape:
    """Return what one repetition of a protocol holds, pool by pool.

    Each half of a pair holds a communication qubit during its generation. If it is stored, it also
    holds a storage qubit from the start of the generation until it is consumed; otherwise it keeps
    the communication qubit that long. Adjacent segments of a pool are merged.

    Raises
    ------
    ValueError
        If the operations are not a protocol between the two nodes; see `validity`.

    """
    trace = trace_protocol(network, protocol, source, target)
    if not isinstance(trace, ProtocolTrace):  # An invalid protocol gives its defects instead.
        raise ValueError("; ".join(f"{defect.where}: {defect.detail}" for defect in trace))

    segments = merge_segments([segment for half in trace.halves for segment in _segments_of(half)])
    pool, begin, end = np.array(segments, dtype=np.int64).T
    return Shape(trace.length, pool, begin, end)


def merge_segments(segments: list[Segment]) -> list[Segment]:
    """Return the segments, with adjacent ones of the same pool merged."""
    merged, _ = _merge_with_indices(segments)
    return merged


def _merge_with_indices(segments: list[Segment]) -> tuple[list[Segment], list[int]]:
    """Return the merged segments, and for each input segment the index of its merged one."""
    merged: list[Segment] = []
    merged_index = [0] * len(segments)
    # (pool, slot) -> the merged segments that end there, and can thus be extended.
    ending_at: dict[tuple[int, int], list[int]] = {}

    for position in sorted(range(len(segments)), key=segments.__getitem__):
        pool, begin, end = segments[position]
        extendable = ending_at.get((pool, begin))
        if extendable:
            index = extendable.pop()
            _, earlier_begin, _ = merged[index]
            merged[index] = (pool, earlier_begin, end)
        else:
            index = len(merged)
            merged.append((pool, begin, end))
        ending_at.setdefault((pool, end), []).append(index)
        merged_index[position] = index

    return merged, merged_index


def half_segments(trace: ProtocolTrace) -> list[list[int]]:
    """Return, for each of `trace.halves`, the indices of the shape's segments that hold it.

    A half that moves to storage has two: its communication qubit, then its storage qubit. Any other
    half has one.
    """
    by_half = [_segments_of(half) for half in trace.halves]
    _, merged_index = _merge_with_indices([segment for segments in by_half for segment in segments])

    # Cut the flat list of indices into one list per half again.
    indices = iter(merged_index)
    return [[next(indices) for _ in segments] for segments in by_half]


def _segments_of(half: Half) -> list[Segment]:
    """Return the segments that one half of a pair holds.

    Its generation lasts from the slot `half.begin` to `half.generated`. Its qubit is free again
    from `half.end`, which is `None` if no operation consumes it.
    """
    if half.end is None:
        raise ValueError("the half is never used")
    communication, storage = 2 * half.node, 2 * half.node + 1
    if not half.stored:
        return [(communication, half.begin, half.end)]
    return [(communication, half.begin, half.generated), (storage, half.begin, half.end)]
