"""Beam search for a periodic schedule, slot by slot, guided by a Lagrangian bound.

An alternative is one protocol of one demand, and its shape says when it holds qubits of which pool.
An admitted demand must start one alternative once in each of its windows, which last one period.
The Lagrangian relaxation (see `relaxation`) has a multiplier for each window: a demand pays the
multipliers of all its windows, and a start earns that of its window back. The reduced value of an
alternative is its value less these payments, and a demand's surplus is its best reduced value.

In each slot of the hyperperiod, the search

1. extends every partial schedule by each set of alternatives that can start together (`_extend`);
2. rejects the demands whose windows close without a start, and moves on one slot (`_advance`);
3. keeps the partial schedules with the highest bounds. A bound is the schedule's value plus the
   most that later starts can earn, which is a longest path in each collision automaton.

A *collision automaton* watches one group of pools, and merges shapes that behave alike into K
*kinds*. Its state is a *collision vector*, whose bit d K + b is set if kind b may not start d slots
from now. Starting a kind ORs `forbids[kind]` into it, and each slot shifts it right by K bits.

Sets of alternatives are bit masks, in which bit a stands for alternative a.
"""

from dataclasses import dataclass, field
from operator import itemgetter
from typing import Any

import numpy as np

from planner.models.entanglement_scheduling.proofs.automaton import (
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


@dataclass(slots=True, eq=False)
class UsageState:
    """The qubit usage of the running protocols from the current slot on, with cached successors."""

    usage: int
    """The busy qubits of each pool in each coming slot, packed as `UsageStates` describes."""
    vectors: tuple[int, ...]
    """Per group of pools, the collision vector of its automaton."""
    fitting: int
    """Alternatives that can start now without overfilling a pool."""
    path_indices: tuple[int, ...] = ()
    """Per group, the index of this state in `LongestPaths.to_go`, relative to the current slot."""
    later: "UsageState | None" = None
    """The cached result of `UsageStates.tick`."""
    started: dict[int, "UsageState"] = field(default_factory=dict)
    """The cached results of `UsageStates.start`, by shape."""


class UsageStates:
    """The lazily built transition graph of usage states.

    Usage is packed into one integer, with a counter for each slot and pool. The current slot is in
    the lowest bits, so a right shift advances time, and an addition starts a protocol. Adding a
    bias sets the top bit of exactly those counters that exceed their pool's capacity, so one mask
    tests all pools in all slots. With 3-bit counters, a pool of 2 qubits has the bias 1: a use of
    2 becomes 0b011, and a use of 3 becomes 0b100.
    """

    def __init__(self, relaxation: LagrangianRelaxation) -> None:
        windows = relaxation.windows
        self._automata = [paths.automaton for paths in relaxation.paths]
        pools = np.unique(windows.table.pools).tolist()
        capacity = windows.view.capacity[pools].tolist()

        # A counter has the bits for the largest capacity, and a top bit that signals an excess.
        # `shift` is the position of each pool's counter within the bits of one slot.
        counter_bits: int = max(capacity).bit_length() + 1
        top_bit = 1 << (counter_bits - 1)
        shift = {pool: counter_bits * index for index, pool in enumerate(pools)}
        self._slot_bits = counter_bits * len(pools)

        # `_every_slot` has the lowest bit of each slot set. Multiplying it by the counters of one
        # slot copies them to all slots: with 3 bits per slot, 0b001_001 * 0b100 = 0b100_100.
        longest_shape = windows.collide.shape[2] // 2  # That axis has the offsets -L to L.
        is_lowest_bit = np.arange(self._slot_bits) == 0
        self._every_slot = bits_of(np.tile(is_lowest_bit, longest_shape))
        self._top_bits = self._every_slot * sum(top_bit << shift[pool] for pool in pools)
        self._bias = self._every_slot * sum(
            (top_bit - 1 - qubits) << shift[pool]
            for pool, qubits in zip(pools, capacity, strict=True)
        )

        # For each distinct shape: its packed usage, and the alternatives that have it.
        self._shape_usage = [
            sum(self._during(begin, end) << shift[pool] for pool, begin, end in segments(shape))
            for shape in windows.shapes
        ]
        self._shape_alternatives = [
            bits_of(windows.shape == shape) for shape in range(len(windows.shapes))
        ]

        # A state takes a fixed overhead, plus a share that grows with the length of its usage.
        self._cache: dict[int, UsageState] = {}
        estimated_state_bytes = 1000 + self._top_bits.bit_length() // 4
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
                vector |= automaton.forbids[kind]
            vectors.append(vector)

        usage = state.usage + self._shape_usage[shape]
        successor = UsageState(usage, tuple(vectors), self._fitting(usage, state.fitting))
        state.started[shape] = successor
        return successor

    def tick(self, state: UsageState) -> UsageState:
        """Return the state one slot later."""
        # In each slot, a collision vector has one bit per kind of shape.
        vectors = tuple(
            vector >> len(automaton.forbids)
            for vector, automaton in zip(state.vectors, self._automata, strict=True)
        )
        state.later = self._intern(state.usage >> self._slot_bits, vectors)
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

        # An automaton has states only for the slots in which something may start, so skip to the
        # next such slot. `to_go` is indexed by slot * states + state.
        path_indices = []
        for vector, automaton in zip(vectors, self._automata, strict=True):
            next_vector, skipped = skip_blocked_slots(vector, len(automaton.forbids))
            path_indices.append(skipped * len(automaton.states) + automaton.states[next_vector])

        state = UsageState(
            usage, vectors, self._fitting(usage, ALL_ALTERNATIVES), tuple(path_indices)
        )
        self._cache[usage] = state
        return state

    def _fitting(self, usage: int, among: int) -> int:
        """Return the alternatives that can start now, testing only the shapes of those `among`."""
        biased = usage + self._bias
        shapes = zip(self._shape_usage, self._shape_alternatives, strict=True)
        return sum(
            alternatives
            for added, alternatives in shapes
            if alternatives & among and not (biased + added) & self._top_bits
        )

    def _during(self, begin: int, end: int) -> int:
        """Return the packed usage of one qubit of the first pool in the slots [begin, end)."""
        first_slots = (1 << (self._slot_bits * (end - begin))) - 1
        return (self._every_slot & first_slots) << (self._slot_bits * begin)


BeamEntry = tuple[float, UsageState, int, int, int, int, Any]
"""A partial schedule (value, state, admitted, due, skipped, signature, history).

It is a plain tuple, because the innermost loop creates them.

- value: the sum of the demands' surpluses at first. Each start adds the multipliers that it earns,
  so a demand that has started in all its windows contributes its full value;
- state: the qubit usage of the protocols that it has started;
- admitted: the alternatives that have started in all their windows so far;
- due: the alternatives that have yet to start in their present window;
- skipped: the alternatives that could have started just before, and so need not be tried now;
- signature: a hash of how often each class of equivalent demands has started;
- history: the starts, as a linked list (alternative, slot, earlier starts).
"""


class BeamSearch:
    """A beam search with the multipliers of one branch-and-bound node, ignoring jitter limits.

    There are A alternatives and H slots.

    Attributes
    ----------
    initial_value
        The value of the empty schedule, which is the sum of the demands' surpluses.
    surplus, reduced_value
        Per alternative, the surplus of its demand, and its own reduced value.
    gain, earned
        (A, H): what a start in a slot earns, and what the starts in all earlier windows have.
    required, certain, possible
        The alternatives of demands that must be admitted; those among them that are their demand's
        only one; and the alternatives that have a start in each of their windows.
    siblings
        Per alternative, all alternatives of its demand.
    allowed, opens, closes
        Per slot, the alternatives that may start in it, whose window begins with it, and for which
        it is the last start of a window.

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
        offset_in_window = np.arange(allowed.shape[1]) % period[:, None]  # (A, H)
        is_first_slot = offset_in_window == 0
        is_last_start = offset_in_window == windows.slack[:, None]

        # A start earns its window's multiplier from every group of pools that it uses.
        self.gain = np.zeros(allowed.shape)
        groups = zip(self.paths, node.multipliers, relaxation.uses_group, strict=True)
        for paths, multipliers, uses_group in groups:
            paths.solve(multipliers, allowed)  # Fills `to_go` for this node.
            self.gain += np.where(uses_group[:, None], multipliers[windows.window], 0.0)

        # The gain is the same in all slots of a window, so a running sum over their first slots
        # counts each window once. It includes the present window, which is then subtracted.
        gain_once_per_window = np.where(is_first_slot, self.gain, 0.0)
        self.earned = np.cumsum(gain_once_per_window, axis=1) - self.gain

        # An optional demand can be rejected, so its surplus is at least zero.
        reduced_value, best_reduced = relaxation.surplus(node.multipliers, allowed)
        surplus = np.where(required, best_reduced, np.maximum(best_reduced, 0.0))
        self.initial_value = float(surplus.sum())
        self.surplus = surplus[demand].tolist()
        self.reduced_value = reduced_value.tolist()

        is_only_alternative = np.bincount(demand)[demand] == 1
        self.required = bits_of(required[demand])
        self.certain = self.required & bits_of(is_only_alternative)
        self.possible = bits_of(np.isfinite(reduced_value))
        self.siblings = [bits_of(demand == j) for j in demand]
        self.allowed = [bits_of(flags) for flags in allowed.T]
        # `_blocked` may look at slot H, just after the hyperperiod, in which no window opens.
        self.opens = [bits_of(flags) for flags in is_first_slot.T] + [0]
        self.closes = [bits_of(flags) for flags in is_last_start.T]

        # Equivalent demands share a signature; otherwise symmetric schedules would fill the beam.
        # Each distinct column of `traits`, (traits, A), is one class, and gets a random number. A
        # schedule's signature is the sum of these numbers over its starts, whatever their order.
        kinds = [paths.kind for paths in self.paths]
        traits = np.stack([period, windows.table.value, required[demand], *kinds])
        _, job_class = np.unique(traits, axis=1, return_inverse=True)
        self.signature = rng.integers(1 << 40, size=len(demand))[job_class.ravel()].tolist()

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

                # Prune the start if another alternative that must run loses its present window
                # while it is still due there, or loses any later window.
                blocked_now, blocked_later = blocked[after]
                must_run = (admitted | self.certain) & ~bit
                if must_run & ((blocked_now & due) | blocked_later):
                    continue

                increase = gain[alternative]
                if not admitted & bit:
                    # The first start commits the demand to this alternative instead of its best.
                    increase += self.reduced_value[alternative]
                    increase -= self.surplus[alternative]

                # No alternative of this demand is due any more. `bit - 1` is the mask of all lower
                # alternatives; marking the ready ones as skipped generates each set only once.
                beam.append(
                    (
                        value + increase,
                        after,
                        admitted | bit,
                        due & ~self.siblings[alternative],
                        skipped | (ready & (bit - 1)),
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

                    # A required demand makes the schedule infeasible. Any other takes back its
                    # part of the value: its reduced value and earnings if it has started, and
                    # otherwise the surplus with which it was counted in `initial_value`.
                    if self.required & bit:
                        value -= np.inf
                    elif admitted & bit:
                        earned = self.earned.item(alternative, slot)
                        value -= self.reduced_value[alternative] + earned
                    else:
                        value -= self.surplus[alternative]
                    admitted &= ~bit

            # Later starts earn at most the sum of the longest paths from the automata's states.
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


def _with_new_windows(beam: list[BeamEntry], opens: int) -> list[BeamEntry]:
    """Return the entries after the windows of `opens` begin: their admitted ones are due again."""
    return [
        (value, state, admitted, due | (admitted & opens), skipped & ~opens, signature, history)
        for value, state, admitted, due, skipped, signature, history in beam
    ]
