"""Collision-vector automaton, whose paths are the conflict-free sequences of protocol starts.

The construction comes from pipeline scheduling (Davidson 1971), with a protocol's shape as its
reservation table. A state is a bit vector that says which kind of protocol may not start how many
slots from now. Only pairwise collisions count, so the automaton is a relaxation: every schedule is
a path, but not every path is a schedule.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.shape import Shape, levels_of

Flags = NDArray[np.bool_]


def collisions(shapes: Sequence[Shape], capacity: IntArray) -> Flags:
    """Return whether b cannot start d slots after a, at [a, b, L + d]; (n, n, 2L + 1).

    L is the length of the longest shape.
    """
    reach = max(shape.length for shape in shapes)
    held: dict[tuple[int, int], list[tuple[int, int, int]]] = {}
    for index, shape in enumerate(shapes):
        for pool, levels in levels_of(shape).items():
            for qubits, spans in enumerate(levels, 1):
                held.setdefault((pool, qubits), []).extend((index, b, e) for b, e in spans.tolist())
    change = np.zeros((len(shapes), len(shapes), 2 * reach + 1), np.int32)
    for (pool, qubits), holders in held.items():
        too_many = held.get((pool, int(capacity[pool]) + 1 - qubits))
        if too_many:
            second, start, stop = np.array(too_many).T
            for first, begin, end in holders:
                np.add.at(change[first], (second, reach + begin - stop + 1), 1)
                np.add.at(change[first], (second, reach + end - start), -1)
    return np.cumsum(change, axis=2, dtype=np.int32) > 0


@dataclass(frozen=True, slots=True)
class Automaton:
    """K kinds of shapes and E edges; an edge starts some kinds and waits until one may start."""

    kind: IntArray
    """Kind of each shape; -1 if the automaton ignores it."""
    forbids: tuple[int, ...]
    """Per kind, its collision vector: bit d K + b says that b may not start d slots later."""
    states: dict[int, int]
    """Collision vector -> its number; the empty one is 0."""
    source: IntArray
    """(E,): ascending."""
    target: IntArray
    slots: IntArray
    """(E,): duration, at least 1."""
    move: IntArray
    """(E,): row of `moves`."""
    moves: FloatArray
    """(moves, K): 1 for the kinds that start together."""

    def longest_path(self, gain: FloatArray) -> float:
        """Return the largest total gain of a path, given gains (K, H) per kind and start slot."""
        count = len(self.states)
        best = np.full((gain.shape[1] + int(self.slots.max())) * count, -np.inf)
        best[0] = 0.0
        ahead = self.slots * count + self.target
        for slot, gains in enumerate(gain.T @ self.moves.T):
            rest = best[slot * count :]
            np.maximum.at(rest, ahead, rest[self.source] + gains[self.move])
        return float(best.max())


def build_automaton(
    shapes: Sequence[Shape], collide: Flags, pools: Sequence[int], max_edges: int
) -> Automaton | None:
    """Return the automaton of the shapes that use `pools`; `None` if it exceeds `max_edges`.

    Shapes that use these pools identically form one kind. Two kinds collide if all their shapes do,
    on any pool. A kind that can start twice in one slot is ignored; `None` if all are.
    """
    kind, table = _kinds(shapes, collide, pools)
    count = len(table)
    if not count:
        return None
    later = table[:, :, table.shape[2] // 2 :]
    forbids = tuple(bits_of(row.T.ravel()) for row in later)
    vectors, states = [0], {0: 0}
    moves: dict[int, int] = {}
    edges: list[tuple[int, int, int, int]] = []
    # Breadth-first search: `vectors` grows while it is traversed.
    for source, vector in enumerate(vectors):
        options = [(0, vector)]
        for free_kind in set_bits(~vector & ((1 << count) - 1)):
            bit = 1 << free_kind
            options += [
                (on | bit, now | forbids[free_kind]) for on, now in options if not now & bit
            ]
            if len(edges) + len(options) > max_edges:
                return None
        for started, now in options:
            after, waited = skip_blocked_slots(now >> count, count)
            if after not in states:
                states[after] = len(vectors)
                vectors.append(after)
            edges.append((source, states[after], waited + 1, moves.setdefault(started, len(moves))))
    starts = np.zeros((len(moves), count))
    for started, row in moves.items():
        starts[row, set_bits(started)] = 1.0
    origin, target, slots, move = np.array(edges, np.int64).T.copy()
    return Automaton(kind, forbids, states, origin, target, slots, move, starts)


def _kinds(shapes: Sequence[Shape], collide: Flags, pools: Sequence[int]) -> tuple[IntArray, Flags]:
    """Return the kind of each shape, and the collisions of kinds."""
    by_usage: dict[object, list[int]] = {}
    watched = set(pools)
    for index, shape in enumerate(shapes):
        if held := tuple(segment for segment in segments(shape) if segment[0] in watched):
            by_usage.setdefault(held, []).append(index)
    at_once = collide[:, :, collide.shape[2] // 2]
    sets = [group for group in by_usage.values() if at_once[np.ix_(group, group)].all()]
    kind = np.full(len(shapes), -1, np.int64)
    if not sets:
        return kind, collide[:0, :0]
    rows = np.stack([collide[group].all(axis=0) for group in sets])
    table = np.stack([rows[:, group].all(axis=1) for group in sets], axis=1)
    # Merge groups that have identical collisions.
    numbers: dict[bytes, int] = {}
    merged = [numbers.setdefault(row.tobytes(), len(numbers)) for row in table]
    for group, number in zip(sets, merged, strict=True):
        kind[group] = number
    kept = np.unique(merged, return_index=True)[1]
    return kind, table[kept][:, kept]


def segments(shape: Shape) -> tuple[tuple[int, int, int], ...]:
    """Return (pool, begin, end) of what a shape holds, ascending."""
    columns = shape.pool.tolist(), shape.begin.tolist(), shape.end.tolist()
    return tuple(sorted(zip(*columns, strict=True)))


def skip_blocked_slots(vector: int, kinds: int) -> tuple[int, int]:
    """Advance a collision vector until some kind may start; return it and the slots skipped."""
    slots = ((vector ^ (vector + 1)).bit_length() - 1) // kinds
    return vector >> slots * kinds, slots


def bits_of(flags: Flags) -> int:
    """Return the number whose bit i is flag i."""
    return int.from_bytes(np.packbits(flags, bitorder="little").tobytes(), "little")


def set_bits(bits: int) -> list[int]:
    """Return which bits of a number are set, ascending."""
    indices = []
    while bits:
        indices.append((bits & -bits).bit_length() - 1)
        bits &= bits - 1
    return indices
