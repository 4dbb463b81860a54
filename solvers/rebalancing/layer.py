"""The neighbourhood of one layer: swap two replicas, or give a redundant slot to another expert.

Changes are first scored as if no other share changed, and the best are then evaluated exactly.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.chernoff import Bound
from planner.solvers.rebalancing.forecast import Forecast

SOURCES = 64
"""Slots of the busiest GPUs whose swaps are scored in a round."""
PARTNERS = 320
"""Slots that they may swap with; in a larger layer these are drawn at random."""
SHORTLIST = 12
"""Replacements, and about as many swaps, that a round evaluates exactly."""
LEAST_GAIN = 3e-3
"""Of a change, relative to the term of an average GPU."""
FREE_MOVE = 0.5
"""What a change without further moves counts as when changes are ranked by gain per move."""


def even_shares(placed: IntArray) -> FloatArray:
    """Return [n, G, c]: one over the number of replicas of each slot's expert."""
    cells = placed + (placed.max() + 1) * np.arange(len(placed))[:, None, None]
    return np.asarray(1 / np.bincount(cells.ravel())[cells])


@dataclass(frozen=True, eq=False, kw_only=True)
class Rules:
    """The G GPUs of a layer with E experts, and the constraints on its placement."""

    speed: FloatArray
    """[G]."""
    allowed: BoolArray
    """[G, E]: whether a GPU may receive an expert."""
    is_move: BoolArray
    """[G, E]: whether receiving it counts as a move."""
    moves_per_gpu: int | None = None
    distinct: bool = True
    """Whether a GPU must not receive an expert that it has."""
    most_time: float | None = None
    """Cap on each GPU's mean load over its speed."""
    shares: Callable[[IntArray], FloatArray] = even_shares
    """Returns each slot's share of its expert's tokens in placements [n, G, c]."""


class Change(NamedTuple):
    """An improvement. Changes that share neither GPUs nor experts can be made together."""

    gain_per_move: float
    """In tokens."""
    moves: int
    difference: IntArray
    """[G, c] to be added to the placement."""
    gpus: set[int]
    """Those whose load changes."""
    experts: set[int]


def _rounded(scores: FloatArray) -> FloatArray:
    """Drop the last digits, which differ between processors and must not break ties."""
    return np.round(scores, 9)


def _score(growth: FloatArray, moves: IntArray) -> FloatArray:
    return _rounded(-growth / np.maximum(moves, FREE_MOVE))


class Layer:
    """A placement [G, c] under search. Slots are numbered through all GPUs."""

    def __init__(self, forecast: Forecast, rules: Rules, slots: IntArray) -> None:
        self.forecast, self.rules = forecast, rules
        self._gpu = np.arange(slots.size) // slots.shape[1]
        self._is_settled = np.zeros(len(slots), dtype=bool)
        """Don't-look bits: GPUs that had no good change, and have not changed since."""
        self._rng = np.random.default_rng(0)
        self.place(slots, set())

    def place(self, slots: IntArray, changed_gpus: set[int]) -> None:
        """Continue from another placement."""
        rules = self.rules
        self.slots, self._expert = slots, slots.ravel()
        self._bound = Bound(self.forecast, slots, rules.shares(slots[None])[0], rules.speed)
        self._is_settled[list(changed_gpus)] = False
        self._is_barred = ~rules.allowed
        self._is_barred[self._gpu, self._expert] |= rules.distinct
        self._moved = rules.is_move[self._gpu, self._expert].astype(np.int8)

    def changes(self, price: float) -> list[Change]:
        """Return changes that gain more than `price` per move, the best first; none at the end."""
        gpus, per_gpu = self.slots.shape
        found: list[Change] = []
        while not found and (unsettled := int((~self._is_settled).sum())):
            active = np.lexsort((-_rounded(self._bound.log_terms), self._is_settled))
            sources = active[: min(max(SOURCES // per_gpu, 1), unsettled)]
            if gpus * per_gpu > PARTNERS:
                self._rng.shuffle(active[len(sources) :])
                active = active[: max(PARTNERS // per_gpu, 2)]
            slots = (active[:, None] * per_gpu + np.arange(per_gpu)).ravel()
            trials = self._swaps(slots[: len(sources) * per_gpu], slots) + self._replacements(slots)
            found = self._evaluated(np.array(trials), price) if trials else []
            hopeless = set(sources.tolist()).difference(*(change.gpus for change in found))
            self._is_settled[list(hopeless)] = True
        return found

    def _replicas(self, slots: IntArray) -> Forecast:
        return self.forecast.of_replicas(self._expert[slots], self._bound.shares.ravel()[slots])

    def _free_load(self) -> FloatArray:
        assert self.rules.most_time is not None
        return np.maximum(self.rules.most_time * self.rules.speed - self._bound.gpus.mean, 0.0)

    def _exchanged(
        self, slots: IntArray, experts: IntArray, new: Forecast
    ) -> tuple[FloatArray, IntArray]:
        """Return growth and moves [n, m] if a slot [n] gets a `new` replica of `experts` [m]."""
        rules, gpu, old = self.rules, self._gpu[slots], self._replicas(slots)
        growth = self._bound.exchanged(gpu, old, new)
        is_barred = self._is_barred[:, experts][gpu]
        moves = rules.is_move[:, experts][gpu] - self._moved[slots, None]
        if rules.moves_per_gpu is not None:
            left = rules.moves_per_gpu - self._moved.reshape(self.slots.shape).sum(axis=1)
            is_barred |= moves > np.maximum(left[gpu, None], 0)
        if rules.most_time is not None:
            is_barred |= new.mean > (old.mean + self._free_load()[gpu])[:, None]
        np.putmask(growth, is_barred, np.inf)
        return growth, moves

    def _swaps(self, sources: IntArray, partners: IntArray) -> list[tuple[int, int, int]]:
        """Return good swaps as (slot, new expert, slot that this comes from)."""
        expert, per_gpu = self._expert, self.slots.shape[1]
        growth, moves = self._exchanged(sources, expert[partners], self._replicas(partners))
        back, moves_back = self._exchanged(partners, expert[sources], self._replicas(sources))
        score = _score(growth + back.T, moves + moves_back.T)
        blocks = score.reshape(-1, per_gpu, len(partners) // per_gpu, per_gpu)
        by_pair = blocks.max(axis=1).max(axis=2)
        np.fill_diagonal(by_pair, 0.0)  # The partners begin with the sources.
        swaps = []
        for turn in range(max(len(by_pair), SHORTLIST)):
            source = turn % len(by_pair)
            partner = by_pair[source].argmax()
            if by_pair[source, partner] > 0:
                by_pair[:, partner] = 0.0  # Two swaps with one GPU cannot both be made.
                out, into = divmod(blocks[source, :, partner].argmax(), per_gpu)
                origin = partners[partner * per_gpu + into]
                swaps.append((sources[source * per_gpu + out], expert[origin], origin))
        return swaps

    def _replacements(self, slots: IntArray) -> list[tuple[int, int, int]]:
        """Return good uses of redundant slots as (slot, new expert, the same slot)."""
        expert, replicas = self._expert, np.bincount(self._expert)
        spare = slots[replicas[expert[slots]] > 1]
        if not len(spare):
            return []
        new = np.unique(expert[slots])
        replica = self.forecast.of_replicas(new, 1 / (replicas[new] + 1))
        growth, moves = self._exchanged(spare, new, replica)
        # The other replicas of the new expert are relieved, and those of the old one burdened.
        relief = self._bound.resized(1 / (replicas[self.slots] + 1)).ravel()
        burden = self._bound.resized(1 / np.maximum(replicas[self.slots] - 1, 1)).ravel()
        growth += np.bincount(expert, relief)[new]
        growth += (np.bincount(expert, burden)[expert[spare]] - burden[spare])[:, None]
        growth[expert[spare, None] == new] = np.inf
        score = _score(growth, moves)
        best, slot = score.max(axis=0), spare[score.argmax(axis=0)]
        chosen = np.argsort(-best, kind="stable")[:SHORTLIST]
        return [(slot[at], new[at], slot[at]) for at in chosen if best[at] > 0]

    def _evaluated(self, trials: IntArray, price: float) -> list[Change]:
        """Return those of the `trials` [n, 3] that are worth their moves."""
        rules, bound, at = self.rules, self._bound, np.arange(len(trials))
        slot, new, origin = trials.T
        rows = np.tile(self._expert, (len(trials), 1))
        rows[at, origin] = self._expert[slot]
        rows[at, slot] = new
        placed = rows.reshape(-1, *self.slots.shape)
        experts = np.column_stack([self._expert[slot], new])
        pairs = experts[:, :, None, None]
        before = np.einsum("gc,npgc->npg", bound.shares, self.slots == pairs)
        after = np.einsum("ngc,npgc->npg", rules.shares(placed), placed[:, None] == pairs)
        growth = bound.changed(experts, before, after).sum(axis=1)
        moves = rules.is_move[self._gpu, rows].sum(axis=1) - self._moved.sum()
        is_good = -growth > np.maximum(price * moves * bound.beta, LEAST_GAIN / len(self.slots))
        if rules.most_time is not None:
            added = ((after - before) * self.forecast.mean[experts, None]).sum(axis=1)
            is_good &= (added <= self._free_load()).all(axis=1)
        is_changed = (np.abs(after - before) > 1e-9).any(axis=1)
        score = _score(growth, moves)
        return [
            Change(
                gain_per_move=float(np.float32(score[at] / bound.beta)),
                moves=int(moves[at]),
                difference=placed[at] - self.slots,
                gpus={
                    *np.flatnonzero(is_changed[at]).tolist(),
                    *self._gpu[trials[at, ::2]].tolist(),
                },
                experts=set(experts[at].tolist()),
            )
            for at in np.argsort(-score, kind="stable")
            if is_good[at]
        ]
