"""Beam search for a periodic schedule, slot by slot, guided by a Lagrangian bound.

An *alternative* is one protocol of one demand. An admitted demand must start one alternative once
in each of its *windows*, which last one period. In each slot of the hyperperiod, the search

1. extends every partial schedule by each set of alternatives that can start together (`_extend`);
2. rejects the demands whose windows close without a start, and moves on one slot (`_advance`);
3. keeps the partial schedules with the highest bounds on their final value.

`UsageStates` tracks the busy qubits, and so which alternatives can start. `BeamSearch` defines the
bound. Sets of alternatives are bit masks, in which bit a stands for alternative a.
"""

from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.entanglement_scheduling.compiled.shape import Shape
from planner.models.entanglement_scheduling.proofs.automaton import (
    Flags,
    bits_of,
    segments,
    set_bits,
    skip_blocked_slots,
)
from planner.solvers.contract import Run
from planner.solvers.entanglement_scheduling.common.jobs import Starts
from planner.solvers.entanglement_scheduling.search.bounds.sequences.relaxation import (
    DualNode,
    LagrangianRelaxation,
)

CACHE_BYTES = 100_000_000
"""Approximate memory limit of the cached usage states."""
EXPANSION = 20
"""Most partial schedules generated in one slot, as a multiple of the beam's width; tuning value."""
ALL_ALTERNATIVES = -1
"""The mask in which every bit is set."""


class _UsageLayout:
    """Packs how many qubits of each pool are busy in each of the coming `slots` into one integer.

    1. Each slot has a counter per pool, and the current slot is in the lowest bits. An addition
       thus starts a protocol, and a right shift by `slot_bits` advances time.
    2. A counter has the bits for the largest capacity, and a top bit that signals an excess.
    3. Adding `bias` sets the top bit of exactly those counters that exceed their pool's capacity.
       The mask `top_bits` then tests all pools in all slots at once.

    With 3-bit counters, a pool of 2 qubits has the bias 1. A use of 2 becomes 0b011, and a use of 3
    becomes 0b100.
    """

    def __init__(self, pools: list[int], capacity: list[int], slots: int) -> None:
        counter_bits = max(capacity).bit_length() + 1
        self.slot_bits = counter_bits * len(pools)
        self._position = {pool: counter_bits * index for index, pool in enumerate(pools)}
        """Where each pool's counter begins within the bits of a slot."""

        is_lowest_bit = np.arange(self.slot_bits) == 0
        self._lowest_bit_of_every_slot = bits_of(np.tile(is_lowest_bit, slots))

        top_bit = 1 << (counter_bits - 1)
        top_bits_of_slot = sum(top_bit << self._position[pool] for pool in pools)
        bias_of_slot = sum(
            (top_bit - 1 - qubits) << self._position[pool]
            for pool, qubits in zip(pools, capacity, strict=True)
        )

        self.top_bits = self._repeated(top_bits_of_slot, slots)
        self.bias = self._repeated(bias_of_slot, slots)

    def usage_of(self, shape: Shape) -> int:
        """Return the usage of a protocol that starts now; its shape says when it holds qubits."""
        usage = 0
        for pool, begin, end in segments(shape):
            one_qubit = 1 << self._position[pool]
            usage += self._repeated(one_qubit, end - begin) << (self.slot_bits * begin)
        return usage

    def _repeated(self, counters: int, slots: int) -> int:
        """Copy the counters of one slot to several: two 3-bit slots of 0b100 give 0b100_100."""
        first_slots = (1 << (self.slot_bits * slots)) - 1
        return counters * (self._lowest_bit_of_every_slot & first_slots)


@dataclass(slots=True, eq=False)
class UsageState:
    """The qubit usage of the running protocols from the current slot on, with cached successors.

    For the bound, the pools are also watched in groups, each by a *collision automaton* that merges
    protocols into K *kinds*. Its state is a *collision vector*, with K bits for each coming slot.
    They say which kinds may not start in that slot.
    """

    usage: int
    """The busy qubits, packed by `_UsageLayout`."""
    vectors: tuple[int, ...]
    """The collision vector of each automaton."""
    fitting: int
    """Alternatives that can start now without overfilling a pool."""
    path_indices: tuple[int, ...] = ()
    """Per automaton, where its table of longest paths has this state; see `_path_indices`."""
    later: "UsageState | None" = None
    """The cached result of `UsageStates.tick`."""
    started: dict[int, "UsageState"] = field(default_factory=dict)
    """The cached results of `UsageStates.start`, by shape."""


class UsageStates:
    """The lazily built transition graph of usage states."""

    def __init__(self, relaxation: LagrangianRelaxation) -> None:
        windows = relaxation.windows
        self._automata = [paths.automaton for paths in relaxation.paths]

        pools = np.unique(windows.table.pools).tolist()
        longest_shape = windows.collide.shape[2] // 2  # That axis has the offsets -L to L.
        self._layout = _UsageLayout(pools, windows.view.capacity[pools].tolist(), longest_shape)

        # For each distinct shape: its packed usage, and the alternatives that have it.
        self._shape_usage = [self._layout.usage_of(shape) for shape in windows.shapes]
        self._shape_alternatives = [
            bits_of(windows.shape == shape) for shape in range(len(windows.shapes))
        ]

        # A state takes a fixed overhead, plus a share that grows with the length of its usage.
        self._cache: dict[int, UsageState] = {}
        estimated_state_bytes = 1000 + self._layout.top_bits.bit_length() // 4
        self._cache_limit = CACHE_BYTES // estimated_state_bytes

    def empty(self) -> UsageState:
        """Return the state in which nothing runs."""
        return self._intern(0, (0,) * len(self._automata))

    def start(self, state: UsageState, shape: int) -> UsageState:
        """Return the state after a shape starts in the current slot."""
        vectors = []
        for vector, automaton in zip(state.vectors, self._automata, strict=True):
            kind = automaton.kind[shape]
            if kind >= 0:  # Otherwise the automaton ignores this shape.
                vector |= automaton.forbids[kind]  # The starts that would collide with it.
            vectors.append(vector)

        usage = state.usage + self._shape_usage[shape]
        successor = UsageState(usage, tuple(vectors), self._fitting(usage, state.fitting))
        state.started[shape] = successor
        return successor

    def tick(self, state: UsageState) -> UsageState:
        """Return the state one slot later."""
        # A collision vector loses the K bits of the current slot; `forbids` has K entries.
        vectors = tuple(
            vector >> len(automaton.forbids)
            for vector, automaton in zip(state.vectors, self._automata, strict=True)
        )
        state.later = self._intern(state.usage >> self._layout.slot_bits, vectors)
        return state.later

    def _intern(self, usage: int, vectors: tuple[int, ...]) -> UsageState:
        """Return the shared state of a usage at the beginning of a slot."""
        if usage in self._cache:
            return self._cache[usage]

        if len(self._cache) > self._cache_limit:
            # States that are still in the beam would otherwise keep their successors alive.
            for old in self._cache.values():
                old.later = None
                old.started = {}
            self._cache.clear()

        path_indices = self._path_indices(vectors)
        state = UsageState(usage, vectors, self._fitting(usage, ALL_ALTERNATIVES), path_indices)
        self._cache[usage] = state
        return state

    def _path_indices(self, vectors: tuple[int, ...]) -> tuple[int, ...]:
        """Return each vector's index in a flattened table [slots from now, automaton state]."""
        indices = []
        for vector, automaton in zip(vectors, self._automata, strict=True):
            # An automaton has states only for the slots in which something may start.
            next_vector, slots_from_now = skip_blocked_slots(vector, len(automaton.forbids))
            indices.append(slots_from_now * len(automaton.states) + automaton.states[next_vector])
        return tuple(indices)

    def _fitting(self, usage: int, among: int) -> int:
        """Return the alternatives that can start now, testing only the shapes of those `among`."""
        biased = usage + self._layout.bias
        top_bits = self._layout.top_bits
        shapes = zip(self._shape_usage, self._shape_alternatives, strict=True)
        return sum(
            alternatives
            for added, alternatives in shapes
            if alternatives & among and not (biased + added) & top_bits
        )


BeamEntry = tuple[float, UsageState, int, int, int, int, Any]
"""A partial schedule (value, state, admitted, due, skipped, signature, history).

It is a plain tuple, because the innermost loop creates them.

- value: what its demands are worth so far, as `BeamSearch` describes;
- state: the qubit usage of the protocols that it has started;
- admitted: the alternatives that have started in all their windows so far;
- due: the alternatives that have yet to start in their present window;
- skipped: the alternatives that could have started just before, and so need not be tried now;
- signature: a hash of how often each class of equivalent demands has started;
- history: the starts, as a linked list (alternative, slot, earlier starts).
"""


class BeamSearch:
    """A beam search with the multipliers of one branch-and-bound node, ignoring jitter limits.

    The Lagrangian relaxation has a multiplier for each window. A partial schedule is valued thus:

    1. An alternative pays the multipliers of all its windows in advance, which leaves its
       `reduced_value`. A demand that has not started counts with the best of these, its `surplus`.
    2. Each start gets the multiplier of its window back, as its `gain`. A demand that has started
       in all its windows therefore counts with its full value.
    3. The bound adds the most that later starts can gain: a longest path in each automaton.

    For example, an alternative of value 10 whose two windows have the multipliers 3 and 4 counts 3
    before its first start, then 6, and finally 10.
    """

    def __init__(
        self,
        relaxation: LagrangianRelaxation,
        states: UsageStates,
        node: DualNode,
        rng: np.random.Generator,
    ) -> None:
        windows = relaxation.windows
        self.windows = windows
        self.paths = relaxation.paths
        self.states = states
        self.shape = windows.shape.tolist()

        demand = windows.table.demand
        period = windows.view.period[demand]
        allowed = windows.allowed(node.fixings)
        required = windows.required(node.fixings)

        # These arrays are indexed by [alternative, slot].
        offset_in_window = np.arange(allowed.shape[1]) % period[:, None]
        is_first_slot = offset_in_window == 0
        is_last_start = offset_in_window == windows.slack[:, None]
        self.gain = _start_gains(relaxation, node, allowed)
        self.earlier_gains = _gains_of_earlier_windows(self.gain, is_first_slot)

        # An optional demand can be rejected, so its surplus is at least zero.
        reduced_value, best_reduced = relaxation.surplus(node.multipliers, allowed)
        surplus = np.where(required, best_reduced, np.maximum(best_reduced, 0.0))
        self.initial_value = float(surplus.sum())

        # These lists have an entry for each alternative.
        self.surplus = surplus[demand].tolist()
        self.reduced_value = reduced_value.tolist()
        self.signature = _signatures(relaxation, required, rng)
        self.siblings = [bits_of(demand == j) for j in demand]
        """All alternatives of the same demand."""

        is_only_alternative = np.bincount(demand)[demand] == 1
        self.required = bits_of(required[demand])
        """The alternatives of the demands that must be admitted."""
        self.certain = self.required & bits_of(is_only_alternative)
        """The alternatives that every schedule must run."""
        self.possible = bits_of(np.isfinite(reduced_value))
        """The alternatives that have a start in each of their windows."""

        self.allowed = [bits_of(flags) for flags in allowed.T]
        """Per slot, the alternatives that may start in it."""
        self.opens = [bits_of(flags) for flags in is_first_slot.T] + [0]
        """Per slot, those whose window begins with it; none in the slot after the hyperperiod."""
        self.closes = [bits_of(flags) for flags in is_last_start.T]
        """Per slot, those for which it is the last chance to start in their window."""

    def search(self, width: int, goal: float, run: Run) -> Starts | None:
        """Return the best schedule that a beam of `width` finds, if its value reaches `goal`."""
        # At first nothing is admitted or skipped, and every possible alternative is due.
        empty: BeamEntry = (self.initial_value, self.states.empty(), 0, self.possible, 0, 0, None)
        beam = [empty]
        for slot in range(len(self.allowed)):
            extended = self._extend(beam, slot, EXPANSION * width, run)
            with_bounds = self._advance(extended, slot, goal)
            if not with_bounds or run.stopping() is not None:
                return None
            with_bounds.sort(key=itemgetter(0), reverse=True)
            beam = [entry for _, entry in with_bounds[:width]]
        return self._starts_of(beam[0])

    def _starts_of(self, entry: BeamEntry) -> Starts:
        """Return the schedule of a finished entry, without the demands that it rejected later."""
        _, _, admitted, *_, history = entry
        latest_first: dict[int, list[int]] = {alternative: [] for alternative in set_bits(admitted)}
        while history is not None:
            alternative, slot, history = history
            if alternative in latest_first:
                latest_first[alternative].append(slot)

        table = self.windows.table
        return {
            int(table.demand[alternative]): (int(table.index[alternative]), tuple(slots[::-1]))
            for alternative, slots in latest_first.items()
        }

    def _extend(self, beam: list[BeamEntry], slot: int, limit: int, run: Run) -> list[BeamEntry]:
        """Extend the partial schedules by every set of starts in a slot, up to about `limit`.

        Two kinds of start are pruned: those that were possible a slot earlier (left-shift
        dominance), and those that block an entire window of an admitted demand.
        """
        allowed = self.allowed[slot]
        gain = self.gain[:, slot].tolist()
        if self.opens[slot]:
            beam = _with_new_windows(beam, self.opens[slot])

        # Entries appended in this loop are extended in turn, which enumerates the sets of starts.
        blocked: dict[UsageState, tuple[int, int]] = {}  # Caches `_blocked` for this slot.
        for value, state, admitted, due, skipped, signature, history in beam:
            ready = state.fitting & allowed & due & ~skipped
            if not ready or len(beam) > limit:
                continue

            for alternative in set_bits(ready):
                bit = 1 << alternative
                shape = self.shape[alternative]
                after = state.started.get(shape) or self.states.start(state, shape)
                if after not in blocked:
                    # Without a cached `later`, `_blocked` has to build new states. With long
                    # protocols on many pools, that can make one slot outlast the whole run.
                    if after.later is None and run.stopping() is not None:
                        return []
                    blocked[after] = self._blocked(after, slot)

                # Prune the start if it leaves no start to another alternative that must run. A
                # blocked present window matters only to those that are still due in it.
                blocked_now, blocked_later = blocked[after]
                shut_out = (blocked_now & due) | blocked_later
                must_run = (admitted | self.certain) & ~bit
                if must_run & shut_out:
                    continue

                increase = gain[alternative]
                if not admitted & bit:
                    # The first start commits the demand to this alternative instead of its best.
                    increase += self.reduced_value[alternative]
                    increase -= self.surplus[alternative]

                # Skipping the ready alternatives below this one generates each set only once.
                ready_below = ready & (bit - 1)
                beam.append(
                    (
                        value + increase,
                        after,
                        admitted | bit,
                        due & ~self.siblings[alternative],
                        skipped | ready_below,
                        signature + self.signature[alternative],
                        (alternative, slot, history),
                    )
                )
        return beam

    def _blocked(self, state: UsageState, slot: int) -> tuple[int, int]:
        """Return the alternatives that a state leaves no start: in their present window, and later.

        This lets time pass until the running protocols have ended.
        """
        blocked_now = blocked_later = 0
        in_later_window = 0
        without_start = ALL_ALTERNATIVES  # Those that have not fitted so far in their window.
        while state.usage:
            without_start &= ~state.fitting
            missed = without_start & self.closes[slot]
            if missed:
                blocked_now |= missed & ~in_later_window
                blocked_later |= missed & in_later_window

            state = state.later or self.states.tick(state)
            slot += 1
            without_start |= self.opens[slot]
            in_later_window |= self.opens[slot]
        return blocked_now, blocked_later

    def _advance(
        self, beam: list[BeamEntry], slot: int, goal: float
    ) -> list[tuple[float, BeamEntry]]:
        """Return (bound, entry) of the partial schedules a slot later that may reach `goal`.

        Of those with the same signature and the same states of the automata, only the best is kept.
        """
        allowed, closes = self.allowed[slot], self.closes[slot]
        # Each automaton's table of longest paths, from the next slot on.
        to_go = [paths.to_go[(slot + 1) * paths.states :] for paths in self.paths]
        future_gain: dict[tuple[int, ...], float] = {}
        best: dict[object, tuple[float, BeamEntry]] = {}

        for value, state, admitted, due, _, signature, history in beam:
            # A demand is rejected once its last due alternative misses its window.
            missed = due & closes
            if missed:
                for alternative in set_bits(missed):
                    bit = 1 << alternative
                    due ^= bit
                    if due & self.siblings[alternative]:
                        continue

                    # Take back what the demand has counted for so far.
                    if self.required & bit:  # The schedule is infeasible.
                        value -= np.inf
                    elif admitted & bit:
                        earlier_gains = self.earlier_gains.item(alternative, slot)
                        value -= self.reduced_value[alternative] + earlier_gains
                    else:
                        value -= self.surplus[alternative]
                    admitted &= ~bit

            # Later starts gain at most the sum of the longest paths from the automata's states.
            later = state.later or self.states.tick(state)
            path_indices = later.path_indices
            if path_indices not in future_gain:
                future_gain[path_indices] = sum(
                    table.item(index) for table, index in zip(to_go, path_indices, strict=True)
                )
            bound = value + future_gain[path_indices]

            key = (path_indices, signature)
            if bound >= goal and (key not in best or bound > best[key][0]):
                # What could still have started in this slot need not be tried in the next one.
                skipped = state.fitting & allowed
                best[key] = bound, (value, later, admitted, due, skipped, signature, history)
        return list(best.values())


def _start_gains(relaxation: LagrangianRelaxation, node: DualNode, allowed: Flags) -> FloatArray:
    """Return gain[alternative, slot], and fill the tables of longest paths for the node.

    A start gains its window's multiplier from every group of pools that it uses.
    """
    gain = np.zeros(allowed.shape)
    groups = zip(relaxation.paths, node.multipliers, relaxation.uses_group, strict=True)
    for paths, multipliers, uses_group in groups:
        paths.solve(multipliers, allowed)
        gain += np.where(uses_group[:, None], multipliers[relaxation.windows.window], 0.0)
    return gain


def _gains_of_earlier_windows(gain: FloatArray, is_first_slot: Flags) -> FloatArray:
    """Return the total gain of one start in each earlier window, by [alternative, slot].

    With windows of two slots, the gains [3, 3, 4, 4, 5, 5] give [0, 0, 3, 3, 7, 7].
    """
    once_per_window = np.where(is_first_slot, gain, 0.0)
    return np.asarray(np.cumsum(once_per_window, axis=1) - gain)


def _signatures(
    relaxation: LagrangianRelaxation, required: Flags, rng: np.random.Generator
) -> list[int]:
    """Return a random number for each alternative, the same one for equivalent alternatives.

    A schedule's signature is the sum of these numbers over its starts. Symmetric schedules thus
    share a signature, and do not fill the beam.
    """
    windows = relaxation.windows
    demand = windows.table.demand
    kinds = [paths.kind for paths in relaxation.paths]

    # Alternatives are equivalent if their columns of `traits` are equal.
    traits = np.stack([windows.view.period[demand], windows.table.value, required[demand], *kinds])
    _, job_class = np.unique(traits, axis=1, return_inverse=True)
    signatures: list[int] = rng.integers(1 << 40, size=len(demand))[job_class.ravel()].tolist()
    return signatures


def _with_new_windows(beam: list[BeamEntry], opens: int) -> list[BeamEntry]:
    """Return the entries after the windows of `opens` begin: their admitted ones are due again."""
    return [
        (value, state, admitted, due | (admitted & opens), skipped & ~opens, signature, history)
        for value, state, admitted, due, skipped, signature, history in beam
    ]
