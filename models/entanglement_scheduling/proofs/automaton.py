"""Collision-vector automaton, whose paths are the conflict-free sequences of protocol starts.

The construction comes from pipeline scheduling (Davidson 1971). Its reservation tables are the
shapes of protocols, which say in which time slots a protocol holds qubits of which pool. Two starts
collide if together they need more qubits of a pool than it has.

Shapes that behave alike are merged into one of K kinds. A state is a collision vector: an integer
whose bit d K + b is set if kind b may not start d slots from now. Starting a kind ORs its own
vector into the state, and the passing of a slot shifts the state right by K bits. With two kinds,
for example, the state 0b01_11 forbids both kinds now, and kind 0 in the next slot. One slot later,
the state is 0b01.

Only pairwise collisions count, so the automaton is a relaxation: every schedule is a path, but not
every path is a schedule. The longest path therefore bounds what any schedule can gain.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.shape import Shape, levels_of

Flags = NDArray[np.bool_]


def collisions(shapes: Sequence[Shape], capacity: IntArray) -> Flags:
    """Return the start offsets at which each two of n shapes collide, (n, n, 2L + 1).

    Entry [a, b, L + d] says that b cannot start d slots after a, where L is the length of the
    longest shape. `capacity` is the number of qubits in each pool.
    """
    longest = max(shape.length for shape in shapes)

    # (pool, q) -> each (shape, begin, end) in which a shape holds at least q qubits of the pool.
    holding: dict[tuple[int, int], list[tuple[int, int, int]]] = {}
    for index, shape in enumerate(shapes):
        # For q = 1, 2, ..., a pool's `levels` list the intervals with at least q qubits in use.
        for pool, levels in levels_of(shape).items():
            for qubits, spans in enumerate(levels, 1):
                intervals = holding.setdefault((pool, qubits), [])
                intervals.extend((index, begin, end) for begin, end in spans.tolist())

    # Two shapes overload a pool if they hold capacity + 1 qubits together. An interval with at
    # least q qubits must therefore not overlap one with at least capacity + 1 - q.
    change = np.zeros((len(shapes), len(shapes), 2 * longest + 1), np.int32)
    for (pool, qubits), intervals in holding.items():
        incompatible = holding.get((pool, int(capacity[pool]) + 1 - qubits))
        if not incompatible:
            continue

        # If the other shape starts d slots later, its interval is [other_begin + d, other_end + d).
        # That overlaps [begin, end) for begin - other_end < d < end - other_begin. Add 1 where this
        # range of d begins and -1 after it, so that the running sum over d counts the overlaps.
        other, other_begin, other_end = np.array(incompatible).T
        for index, begin, end in intervals:
            np.add.at(change[index], (other, longest + begin - other_end + 1), 1)
            np.add.at(change[index], (other, longest + end - other_begin), -1)
    return np.cumsum(change, axis=2, dtype=np.int32) > 0


@dataclass(frozen=True, slots=True)
class Automaton:
    """An automaton over K kinds of shapes, with E edges.

    An edge makes a move, which starts a set of kinds (possibly none) in the current slot. It then
    waits until the next slot in which some kind may start.
    """

    kind: IntArray
    """Kind of each shape; -1 if the automaton ignores it."""
    forbids: tuple[int, ...]
    """Per kind, its collision vector: bit d K + b says that b may not start d slots later."""
    states: dict[int, int]
    """Collision vector -> number of the state. The initial state 0 forbids nothing."""
    source: IntArray
    """(E,): the state that each edge leaves, ascending."""
    target: IntArray
    """(E,): the state that it enters."""
    slots: IntArray
    """(E,): its duration, at least 1."""
    move: IntArray
    """(E,): its row of `moves`."""
    moves: FloatArray
    """(moves, K): 1 for the kinds that start together."""

    def longest_path(self, gain: FloatArray) -> float:
        """Return the largest total gain of a path, by dynamic programming over the slots.

        `gain` is (K, H): what a start of each kind earns in each of the H slots.
        """
        state_count = len(self.states)
        _, horizon = gain.shape

        # `best[slot * state_count + state]` is the best gain with which a path arrives at that
        # state in that slot. It has extra slots, since a last edge may end beyond the horizon.
        best = np.full((horizon + int(self.slots.max())) * state_count, -np.inf)
        best[0] = 0.0

        # Extend the paths of each slot by all edges. `from_now` is the part of `best` from that
        # slot on, in which an edge leads from the index `source` to the index `arrival`.
        arrival = self.slots * state_count + self.target
        gain_by_move = gain.T @ self.moves.T  # (H, moves): summed over the kinds that start.
        for slot, move_gain in enumerate(gain_by_move):
            from_now = best[slot * state_count :]
            np.maximum.at(from_now, arrival, from_now[self.source] + move_gain[self.move])
        return float(best.max())


def build_automaton(
    shapes: Sequence[Shape], collide: Flags, pools: Sequence[int], max_edges: int
) -> Automaton | None:
    """Return the automaton of the shapes that use `pools`; `collide` is their `collisions`.

    Shapes that use these pools identically are of the same kind. Two kinds collide only if all
    their shapes do, on any pool, so merging shapes never forbids a feasible start. A kind that can
    start twice in one slot is ignored. The result is `None` if no kind remains, or if there are
    more than `max_edges` edges.
    """
    kind, kind_collisions = _kinds(shapes, collide, pools)
    kinds = len(kind_collisions)
    if not kinds:
        return None

    # A start constrains only the present and the future, which are the offsets d >= 0.
    zero_offset = kind_collisions.shape[2] // 2
    future_collisions = kind_collisions[:, :, zero_offset:]  # [started kind, other kind b, d]
    # Flattening a started kind's table in the order [d, b] puts each entry at the bit d K + b.
    forbids = tuple(bits_of(row.T.ravel()) for row in future_collisions)

    # Breadth-first search: `vectors` grows while it is traversed.
    vectors = [0]
    states = {0: 0}
    move_numbers: dict[int, int] = {}  # The started kinds as a bit mask -> row of `moves`.
    edges: list[tuple[int, int, int, int]] = []  # (source, target, slots, move)
    for state, vector in enumerate(vectors):
        # List each set of kinds that may start together now, with the vector that results. Begin
        # with the empty set, and add each free kind to every set so far that does not forbid it.
        options = [(0, vector)]
        may_start_now = ~vector & ((1 << kinds) - 1)  # The clear bits among those with d = 0.
        for free_kind in set_bits(may_start_now):
            bit = 1 << free_kind
            options += [
                (started | bit, forbidden | forbids[free_kind])
                for started, forbidden in options
                if not forbidden & bit
            ]
            if len(edges) + len(options) > max_edges:
                return None

        for started, forbidden in options:
            # One slot passes, and then all further slots in which no kind may start.
            next_vector, waited = skip_blocked_slots(forbidden >> kinds, kinds)
            if next_vector not in states:
                states[next_vector] = len(vectors)
                vectors.append(next_vector)
            move_number = move_numbers.setdefault(started, len(move_numbers))
            edges.append((state, states[next_vector], waited + 1, move_number))

    moves = np.zeros((len(move_numbers), kinds))
    for started, move_number in move_numbers.items():
        moves[move_number, set_bits(started)] = 1.0
    source, target, slots, move = np.array(edges, np.int64).T.copy()
    return Automaton(kind, forbids, states, source, target, slots, move, moves)


def _kinds(shapes: Sequence[Shape], collide: Flags, pools: Sequence[int]) -> tuple[IntArray, Flags]:
    """Return the kind of each shape (-1 if ignored), and the kinds' collisions, (K, K, offsets)."""
    # Group the shapes by their use of the given pools.
    watched = set(pools)
    by_usage: dict[object, list[int]] = {}
    for index, shape in enumerate(shapes):
        usage = tuple((pool, begin, end) for pool, begin, end in segments(shape) if pool in watched)
        if usage:
            by_usage.setdefault(usage, []).append(index)

    # A move starts each kind at most once, so keep only groups that cannot start twice in a slot.
    zero_offset = collide.shape[2] // 2
    collide_at_once = collide[:, :, zero_offset]
    groups = [group for group in by_usage.values() if collide_at_once[np.ix_(group, group)].all()]
    kind = np.full(len(shapes), -1, np.int64)
    if not groups:
        return kind, collide[:0, :0]  # An empty table, (0, 0, offsets).

    # Two groups collide at an offset if every shape of one collides with every shape of the other.
    # `group_with_shape` is (groups, shapes, offsets), and `by_group` is (groups, groups, offsets).
    group_with_shape = np.stack([collide[group].all(axis=0) for group in groups])
    by_group = np.stack([group_with_shape[:, group].all(axis=1) for group in groups], axis=1)

    # Groups with identical collisions form one kind, which its first group represents.
    numbers: dict[bytes, int] = {}
    kind_of_group = [numbers.setdefault(row.tobytes(), len(numbers)) for row in by_group]
    for group, number in zip(groups, kind_of_group, strict=True):
        kind[group] = number
    _, first_group = np.unique(kind_of_group, return_index=True)
    return kind, by_group[first_group][:, first_group]


def segments(shape: Shape) -> tuple[tuple[int, int, int], ...]:
    """Return the sorted (pool, begin, end) of the intervals in which a shape holds a qubit."""
    columns = shape.pool.tolist(), shape.begin.tolist(), shape.end.tolist()
    return tuple(sorted(zip(*columns, strict=True)))


def skip_blocked_slots(vector: int, kinds: int) -> tuple[int, int]:
    """Advance a collision vector until some kind may start; return it and the slots skipped."""
    # A slot is blocked if all its `kinds` bits are set, so count the ones at the low end. Adding 1
    # flips them and the zero above them: 0b1011 ^ 0b1100 = 0b111, for two trailing ones.
    trailing_ones = (vector ^ (vector + 1)).bit_length() - 1
    slots = trailing_ones // kinds
    return vector >> (slots * kinds), slots


def bits_of(flags: Flags) -> int:
    """Return the number whose bit i is flag i."""
    return int.from_bytes(np.packbits(flags, bitorder="little").tobytes(), "little")


def set_bits(bits: int) -> list[int]:
    """Return which bits of a number are set, ascending."""
    indices = []
    while bits:
        lowest = bits & -bits
        indices.append(lowest.bit_length() - 1)
        bits ^= lowest
    return indices
