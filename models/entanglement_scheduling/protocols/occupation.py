"""The shape (reservation table) of a protocol: when it holds qubits of which pool."""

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
    if not isinstance(trace, ProtocolTrace):
        raise ValueError("; ".join(f"{defect.where}: {defect.detail}" for defect in trace))
    segments = merge_segments([segment for half in trace.halves for segment in _segments_of(half)])
    pool, begin, end = np.array(segments, dtype=np.int64).T
    return Shape(trace.length, pool, begin, end)


def merge_segments(segments: list[Segment]) -> list[Segment]:
    """Return the segments, with adjacent ones of the same pool merged."""
    return _merge_with_indices(segments)[0]


def _merge_with_indices(segments: list[Segment]) -> tuple[list[Segment], list[int]]:
    """Return the merged segments, and for each input segment the index of its merged one."""
    open_until: dict[tuple[int, int], list[int]] = {}
    result: list[list[int]] = []
    merged_index = [0] * len(segments)
    for given in sorted(range(len(segments)), key=segments.__getitem__):
        pool, begin, end = segments[given]
        earlier = open_until.get((pool, begin))
        if earlier:
            index = earlier.pop()
            result[index][2] = end
        else:
            index = len(result)
            result.append([pool, begin, end])
        open_until.setdefault((pool, end), []).append(index)
        merged_index[given] = index
    return [(pool, begin, end) for pool, begin, end in result], merged_index


def half_segments(trace: ProtocolTrace) -> list[list[int]]:
    """Return the indices of the shape's segments that hold each half of a pair.

    Two for a half that moves to storage (its communication qubit, then the other), else one.
    """
    held = [_segments_of(half) for half in trace.halves]
    merged_index = iter(
        _merge_with_indices([segment for segments in held for segment in segments])[1]
    )
    return [[next(merged_index) for _ in segments] for segments in held]


def _segments_of(half: Half) -> list[Segment]:
    """Return the reservations of one half of a pair in a traced protocol."""
    if half.end is None:
        raise ValueError("the half is never used")
    communication, storage = 2 * half.node, 2 * half.node + 1
    if not half.stored:
        return [(communication, half.begin, half.end)]
    return [(communication, half.begin, half.generated), (storage, half.begin, half.end)]
