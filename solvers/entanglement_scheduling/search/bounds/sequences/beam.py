"""Beam search over the slots, ranking partial schedules by their Lagrangian bound.

An alternative is one protocol of one demand, and sets of alternatives are bit masks. Future qubit
usage is packed into one integer, with a bit field per slot and pool. After a bias is added, the top
bit of a field is set if the pool overflows, so one addition tests all capacities.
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
"""Most partial schedules generated in one slot, as a multiple of the beam's width."""


@dataclass(slots=True, eq=False)
class UsageState:
    """The qubit usage of the running protocols from the current slot on, with cached successors."""

    held: int
    vectors: tuple[int, ...]
    """Per group of pools, the collision vector of its automaton."""
    fitting: int
    """Alternatives that can start now."""
    path_indices: tuple[int, ...] = ()
    """Per group, the index in `LongestPaths.to_go`, relative to the current slot."""
    later: "UsageState | None" = None
    started: dict[int, "UsageState"] = field(default_factory=dict)


class UsageStates:
    """The lazily built transition graph of usage states."""

    def __init__(self, relaxation: LagrangianRelaxation) -> None:
        windows = relaxation.windows
        self._automata = [paths.automaton for paths in relaxation.paths]
        pools = np.unique(windows.table.pools).tolist()
        capacity = windows.view.capacity[pools].tolist()
        width: int = max(capacity).bit_length() + 1
        self._slot_bits, top = width * len(pools), 1 << (width - 1)
        shift = {pool: width * index for index, pool in enumerate(pools)}
        reach = windows.collide.shape[2] // 2
        self._every_slot = every_slot = bits_of(np.tile(np.arange(self._slot_bits) == 0, reach))
        self._overflow = every_slot * sum(top << bits for bits in shift.values())
        self._bias = every_slot * sum(
            (top - 1 - c) << shift[q] for q, c in zip(pools, capacity, strict=True)
        )
        self._usage = [
            sum(self._during(begin, end) << shift[pool] for pool, begin, end in segments(shape))
            for shape in windows.shapes
        ]
        self._alternatives = [
            bits_of(windows.shape == shape) for shape in range(len(windows.shapes))
        ]
        self._cache: dict[int, UsageState] = {}
        self._cache_limit = CACHE_BYTES // (1000 + self._overflow.bit_length() // 4)

    def empty(self) -> UsageState:
        """Return the state in which nothing runs."""
        return self._intern(0, (0,) * len(self._automata))

    def start(self, state: UsageState, shape: int) -> UsageState:
        """Return the state after a shape starts in the current slot."""
        vectors = tuple(
            vector | automaton.forbids[automaton.kind[shape]]
            if automaton.kind[shape] >= 0
            else vector
            for vector, automaton in zip(state.vectors, self._automata, strict=True)
        )
        held = state.held + self._usage[shape]
        state.started[shape] = UsageState(held, vectors, self._fitting(held, state.fitting))
        return state.started[shape]

    def tick(self, state: UsageState) -> UsageState:
        """Return the state one slot later."""
        pairs = zip(state.vectors, self._automata, strict=True)
        state.later = self._intern(
            state.held >> self._slot_bits, tuple(v >> len(a.forbids) for v, a in pairs)
        )
        return state.later

    def _intern(self, held: int, vectors: tuple[int, ...]) -> UsageState:
        if held not in self._cache:
            if len(self._cache) > self._cache_limit:
                for old in self._cache.values():
                    old.later, old.started = None, {}
                self._cache.clear()
            path_indices = []
            for vector, automaton in zip(vectors, self._automata, strict=True):
                after, slots = skip_blocked_slots(vector, len(automaton.forbids))
                path_indices.append(slots * len(automaton.states) + automaton.states[after])
            self._cache[held] = UsageState(
                held, vectors, self._fitting(held, -1), tuple(path_indices)
            )
        return self._cache[held]

    def _fitting(self, held: int, among: int) -> int:
        """Return the alternatives that can start now, testing only the shapes of those `among`."""
        held += self._bias
        pairs = zip(self._usage, self._alternatives, strict=True)
        return sum(
            alternatives
            for usage, alternatives in pairs
            if alternatives & among and not (held + usage) & self._overflow
        )

    def _during(self, begin: int, end: int) -> int:
        """Return the packed usage of one qubit of the first pool in the slots [begin, end)."""
        return (
            self._every_slot & (1 << self._slot_bits * (end - begin)) - 1
        ) << self._slot_bits * begin


BeamEntry = tuple[float, UsageState, int, int, int, int, Any]
"""A partial schedule (value, state, admitted, due, passed, signature, history).

- value: its objective minus the multipliers of future windows;
- admitted, due, passed: the alternatives that are admitted, that have yet to start in their
  window, and that have skipped a feasible start;
- signature: a hash of the classes of demands that were started;
- history: the starts, as a linked list (alternative, slot, earlier starts).
"""


class BeamSearch:
    """A beam search with the multipliers of one branch-and-bound node, ignoring jitter limits."""

    def __init__(
        self,
        relaxation: LagrangianRelaxation,
        states: UsageStates,
        node: DualNode,
        rng: np.random.Generator,
    ) -> None:
        self.windows = windows = relaxation.windows
        self.paths, self.states = relaxation.paths, states
        allowed, demand = windows.allowed(node.fixings), windows.table.demand
        gain = np.zeros(allowed.shape)
        for paths, multipliers, pays in zip(
            self.paths, node.multipliers, relaxation.pays, strict=True
        ):
            paths.solve(multipliers, allowed)
            gain += multipliers[windows.window] * pays[:, None]
        required = windows.required(node.fixings)
        reduced_value, best = relaxation.surplus(node.multipliers, allowed)
        surplus = np.where(required, best, np.maximum(best, 0.0))
        self.initial = float(surplus.sum())
        self.surplus = surplus[demand].tolist()
        self.reduced_value = reduced_value.tolist()
        # Bit masks of alternatives; those in `certain` are the only ones of required demands.
        self.required = bits_of(required[demand])
        self.certain = self.required & bits_of(np.bincount(demand)[demand] == 1)
        self.possible = bits_of(np.isfinite(reduced_value))
        self.siblings = [bits_of(demand == j) for j in demand]
        self.shape = windows.shape.tolist()
        period = windows.view.period[demand]
        offset = np.arange(allowed.shape[1]) % period[:, None]
        self.gain, self.earned = gain, np.cumsum(gain * (offset == 0), axis=1) - gain
        # Per slot: which alternatives may start, begin a window, and have their last start in it.
        self.allowed = [bits_of(flags) for flags in allowed.T]
        self.opens = [bits_of(flags) for flags in (offset == 0).T] + [0]
        self.closes = [bits_of(flags) for flags in (offset == windows.slack[:, None]).T]
        # Equivalent demands share a signature; otherwise symmetric schedules would fill the beam.
        traits = np.stack(
            [period, windows.table.value, required[demand], *(p.kind for p in self.paths)]
        )
        job_class = np.unique(traits, axis=1, return_inverse=True)[1].ravel()
        self.signature = rng.integers(1 << 40, size=len(demand))[job_class].tolist()

    def search(self, width: int, goal: float, run: Run) -> Starts | None:
        """Return the best schedule found with a value of at least `goal`."""
        beam: list[BeamEntry] = [(self.initial, self.states.empty(), 0, self.possible, 0, 0, None)]
        for slot in range(len(self.allowed)):
            ranked = self._advance(self._extend(beam, slot, EXPANSION * width, run), slot, goal)
            if not ranked or run.stopping() is not None:
                return None
            ranked.sort(key=itemgetter(0), reverse=True)
            beam = [entry for _, entry in ranked[:width]]
        table = self.windows.table
        _, _, admitted, *_, history = beam[0]
        times: dict[int, list[int]] = {alternative: [] for alternative in set_bits(admitted)}
        while history is not None:
            alternative, slot, history = history
            if alternative in times:
                times[alternative].append(slot)
        return {
            int(table.demand[a]): (int(table.index[a]), tuple(slots[::-1]))
            for a, slots in times.items()
        }

    def _extend(self, beam: list[BeamEntry], slot: int, limit: int, run: Run) -> list[BeamEntry]:
        """Extend the partial schedules by every set of starts in a slot, up to about `limit`.

        Two kinds of start are pruned: those that were possible a slot earlier (left-shift
        dominance), and those that block an entire window of an admitted demand.
        """
        allowed, opens, gain = self.allowed[slot], self.opens[slot], self.gain[:, slot].tolist()
        if opens:
            beam = [
                (
                    value,
                    state,
                    admitted,
                    due | admitted & opens,
                    passed & ~opens,
                    signature,
                    history,
                )
                for value, state, admitted, due, passed, signature, history in beam
            ]
        blocked: dict[UsageState, tuple[int, int]] = {}
        # Entries appended in this loop are extended in turn, which enumerates the sets of starts.
        for value, state, admitted, due, passed, signature, history in beam:
            ready = state.fitting & allowed & due & ~passed
            if not ready or len(beam) > limit:
                continue
            for alternative in set_bits(ready):
                bit, shape = 1 << alternative, self.shape[alternative]
                increase = gain[alternative]
                if not admitted & bit:
                    # The first start commits the demand to this alternative instead of its best.
                    increase += self.reduced_value[alternative]
                    increase -= self.surplus[alternative]
                after = state.started.get(shape) or self.states.start(state, shape)
                if after not in blocked:
                    # With long protocols on many pools, one slot can outlast the whole run.
                    if after.later is None and run.stopping() is not None:
                        return []
                    blocked[after] = self._blocked(after, slot)
                present, coming = blocked[after]
                if (admitted | self.certain) & ~bit & (present & due | coming):
                    continue
                beam.append(
                    (
                        value + increase,
                        after,
                        admitted | bit,
                        due & ~self.siblings[alternative],
                        passed | ready & (bit - 1),
                        signature + self.signature[alternative],
                        (alternative, slot, history),
                    )
                )
        return beam

    def _blocked(self, state: UsageState, slot: int) -> tuple[int, int]:
        """Return the alternatives without a start in their present window, and in a coming one."""
        present = coming = opened = 0
        waiting = -1
        while state.held:
            waiting &= ~state.fitting
            if missed := waiting & self.closes[slot]:
                present, coming = present | missed & ~opened, coming | missed & opened
            state, slot = state.later or self.states.tick(state), slot + 1
            waiting, opened = waiting | self.opens[slot], opened | self.opens[slot]
        return present, coming

    def _advance(
        self, beam: list[BeamEntry], slot: int, goal: float
    ) -> list[tuple[float, BeamEntry]]:
        """Return the distinct partial schedules a slot later, with bounds of at least `goal`.

        A demand whose window closes without a start is rejected, and loses its value.
        """
        allowed, closes = self.allowed[slot], self.closes[slot]
        to_go = [paths.to_go[(slot + 1) * paths.states :] for paths in self.paths]
        future_value: dict[tuple[int, ...], float] = {}
        best: dict[object, tuple[float, BeamEntry]] = {}
        for entry in beam:
            value, state, admitted, due, _, signature, history = entry
            for alternative in set_bits(due & closes) if due & closes else ():
                bit = 1 << alternative
                due ^= bit
                if due & self.siblings[alternative]:
                    continue
                lost = (
                    self.reduced_value[alternative] + self.earned.item(alternative, slot)
                    if admitted & bit
                    else self.surplus[alternative]
                )
                value -= np.inf if self.required & bit else lost
                admitted &= ~bit
            later = state.later or self.states.tick(state)
            path_indices = later.path_indices
            if path_indices not in future_value:
                future_value[path_indices] = sum(
                    table.item(index) for table, index in zip(to_go, path_indices, strict=True)
                )
            bound, key = value + future_value[path_indices], (path_indices, signature)
            if bound >= goal and (key not in best or bound > best[key][0]):
                best[key] = (
                    bound,
                    (value, later, admitted, due, state.fitting & allowed, signature, history),
                )
        return list(best.values())
