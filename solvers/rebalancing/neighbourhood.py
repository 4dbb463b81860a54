"""The best swap or replacement for one GPU of each layer, scored by batched matrix products.

A *move* is a replica that a GPU has to fetch, and *growth* is an increase in the terms of the
Chernoff bound. Scores assume that a swap changes no share of the tokens; `apply` checks them.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.solvers.rebalancing import BoolArray, Float32Array, FloatArray, IntArray
from planner.solvers.rebalancing.chernoff import ChernoffBound, fast_exp
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.replicas import even_shares, tally

FREE_MOVE = 0.3
"""Moves charged to a change that needs none if loads are exact, so that it is made early.

Under varying loads it is charged one: that takes fewer rounds, and future steps are as balanced.
"""
FETCHES, BARRED = np.array([0, 1, np.inf, np.inf], np.float32), np.uint8(2)
"""The moves for a GPU to receive an expert, by whether it is one, plus 2 if it may not."""
CHANGE = np.dtype([("gain", float), ("moves", int), ("slots", int, 2), ("experts", int, 2)])
"""Two slots of a flattened layer get new experts; a replacement names one slot twice.

`gain` is the fall in the layer's terms per move.
"""


@dataclass(frozen=True, eq=False, kw_only=True)
class Constraints:
    """The constraints on placing E experts on G GPUs in L layers."""

    speed: FloatArray
    """[G]."""
    allowed: BoolArray
    """[L, G, E]: whether a GPU may receive an expert."""
    is_move: BoolArray
    """[L, G, E]: whether receiving it counts as a move."""
    nodes: int = 1
    """Equal ranges of GPUs between which nothing is swapped."""
    moves_per_gpu: int | None = None
    distinct: bool = True
    """Whether a GPU must not receive an expert that it has."""
    max_time: FloatArray | None = None
    """[L]: cap on each GPU's mean load over its speed."""
    shares: Callable[[IntArray], FloatArray] = even_shares
    """Returns each slot's share of its expert's tokens in placements [n, G, c]."""


class Neighbourhood:
    """The search state: the expert in each of the `slots` [L, G, c], and the resulting bound.

    Methods take n distinct `layers`, and for each the `source` GPU that is to be relieved.
    """

    def __init__(self, forecast: Forecast, rules: Constraints, start: IntArray) -> None:
        self.rules, self.slots = rules, start.copy()
        self.bound = ChernoffBound(forecast, self.slots, rules.shares(start), rules.speed)
        self.moves_left = np.inf
        self._free_move = 1.0 if forecast.own.any() else FREE_MOVE
        self._experts = forecast.mean.shape[1]
        self._access = rules.is_move + ~rules.allowed * BARRED
        self._entry = self._entries(...)
        self._moved = np.take_along_axis(rules.is_move, start, axis=2).astype(np.float32)

    def swaps(self, layers: IntArray, source: IntArray, others: IntArray) -> np.ndarray:
        """Return the best swaps [n] with the GPUs `others` [n, m]. Layers may be repeated."""
        bound, row, per_gpu = self.bound, layers[:, None], self.slots.shape[2]
        given, taken = self.slots[layers, source], _flat(self.slots[row, others])
        growth, moves = self._into_source(layers, source, taken, _flat(bound.replica[row, others]))
        back, moves_back = self._into_others(layers, others, given, bound.replica[layers, source])
        growth += back
        moves += moves_back
        if self.rules.max_time is not None:
            free = self._free_load(layers)
            added = bound.load[layers, source, :, None] - _flat(bound.load[row, others])[:, None]
            moves[added > np.take_along_axis(free, others.repeat(per_gpu, 1), 1)[:, None]] = np.inf
            moves[-added > np.take_along_axis(free, source[:, None], 1)[:, None]] = np.inf
        changes, own, other = self._best(growth, moves)
        each = np.arange(len(layers))
        partner = others[each, other // per_gpu] * per_gpu + other % per_gpu
        changes["slots"].T[:] = source * per_gpu + own, partner
        changes["experts"].T[:] = taken[each, other], given[each, own]
        return changes

    def replacements(self, layers: IntArray, source: IntArray) -> np.ndarray:
        """Return the best changes [n] that add or drop a replica of one of the source's experts."""
        slots, each, per_gpu = self.slots[layers], np.arange(len(layers)), self.slots.shape[2]
        counts, cells = tally(_flat(slots), self._experts), (each[:, None, None], slots)
        count = counts[cells]
        # The other replicas of the new expert are relieved, and those of the old one burdened.
        ratios = count / np.array([count + 1, np.maximum(count - 1, 1)])
        shrunk, grown = self.bound.resized(layers, ratios)
        relief = tally(_flat(slots), self._experts, shrunk).astype(np.float32)
        burden = tally(_flat(slots), self._experts, grown).astype(np.float32)[cells] - grown
        burden[count == 1] = 1e30  # Finite, because it may be divided by infinite moves.
        experts = np.broadcast_to(np.arange(self._experts), counts.shape)
        vectors = self.bound.vectors(layers[:, None], experts, 1 / (counts + 1))

        growth, moves = self._into_source(layers, source, experts, vectors)
        growth += burden[each, source, :, None] + relief[:, None]
        dropped, own, expert = self._best(growth, moves)
        dropped["slots"].T[:], dropped["experts"].T[:] = source * per_gpu + own, expert

        given = slots[each, source]
        others, mine = np.arange(slots.shape[1])[None], (each[:, None], given)
        growth, moves = self._into_others(layers, others, given, vectors[mine])
        growth += _flat(burden)[:, None] + relief[mine][..., None]
        added, own, slot = self._best(growth, moves)
        added["slots"].T[:], added["experts"].T[:] = slot, given[each, own]
        return better(added, dropped)

    def swap(self, layers: IntArray, changes: np.ndarray) -> None:
        """Make swaps [n] on different GPUs, if replicas keep their shares wherever they are."""
        gpus, slots = np.divmod(changes["slots"], self.slots.shape[2])
        at = layers[:, None], gpus, slots
        for array in self.slots, self.bound.shares, self.bound.load, self.bound.replica:
            array[at] = array[at][:, ::-1]
        self._refresh(layers.repeat(2), gpus.ravel())

    def apply(self, layers: IntArray, changes: np.ndarray) -> BoolArray:
        """Make those `changes` [n] that gain at least half of their score; return which do."""
        if self.rules.shares is even_shares and np.diff(changes["slots"]).all():
            self.swap(layers, changes)
            return np.ones(len(layers), dtype=bool)
        old, new, terms = self.slots[layers], self.slots[layers], self.bound.terms[layers]
        np.put_along_axis(_flat(new), changes["slots"], changes["experts"], axis=1)
        free, load = self._free_load(layers), self.bound.load[layers]
        self._place(layers, new)
        scored = changes["gain"] * changes["moves"].clip(self._free_move)
        is_kept = (terms - self.bound.terms[layers]).sum(axis=1) > scored / 2
        if self.rules.max_time is not None:
            is_kept &= ((self.bound.load[layers] - load).sum(axis=2) <= free).all(axis=1)
        if not is_kept.all():
            # The expert with more replicas upset the score. Barring it gives the runner-up a turn.
            layers, old, failed = layers[~is_kept], old[~is_kept], changes[~is_kept]
            counts = (_flat(old)[:, None] == failed["experts"][..., None]).sum(axis=2)
            side = np.arange(len(layers)), counts.argmax(axis=1)
            gpu = failed["slots"][side] // old.shape[2]
            cells = layers, gpu, failed["experts"][side]
            self._access[cells] = self._entry[cells] = BARRED
            self._place(layers, old)
        return np.asarray(is_kept)

    def _place(self, layers: IntArray, new: IntArray) -> None:
        shares = self.rules.shares(new)
        is_changed = (new != self.slots[layers]) | (shares != self.bound.shares[layers])
        self.slots[layers], self.bound.shares[layers] = new, shares
        index, gpus = np.divmod(np.flatnonzero(is_changed) // new.shape[2], new.shape[1])
        self.bound.read(layers[index], gpus)
        self._refresh(layers[index], gpus)

    def _refresh(self, *at: IntArray) -> None:
        self.bound.update(*at)
        self._entry[at] = self._entries(at)
        self._moved[at] = np.take_along_axis(self.rules.is_move[at], self.slots[at], axis=1)

    def _entries(self, at: Any) -> np.ndarray:
        """Return the indices into `FETCHES` [..., E] of some GPUs, given what they hold now."""
        entries: np.ndarray = self._access[at].copy()
        if self.rules.distinct:
            np.put_along_axis(entries, self.slots[at], BARRED, axis=-1)
        return entries

    def _free_load(self, layers: IntArray) -> FloatArray:
        """Return [n, G]: the mean load that each GPU can still take under its cap."""
        if self.rules.max_time is None:
            return np.array(np.inf)
        caps = self.rules.max_time[layers, None] * self.rules.speed
        return np.asarray(np.maximum(caps - self.bound.load[layers].sum(axis=2), 0.0))

    def _into_source(
        self, layers: IntArray, source: IntArray, experts: IntArray, vectors: Float32Array
    ) -> tuple[Float32Array, Float32Array]:
        """Return growth and moves [n, c, m] if the source's slots get `experts` [n, m]."""
        growth = fast_exp(self.bound.rest[layers, source] @ vectors.swapaxes(1, 2))
        growth -= self.bound.terms[layers, source, None, None]
        moved = self._moved[layers, source, :, None]
        moves = self._fetches(layers[:, None], source[:, None], experts)[:, None] - moved
        if (limit := self.rules.moves_per_gpu) is not None:
            moves[(moves > 0) & (moved.sum(axis=1, keepdims=True) >= limit)] = np.inf
        return growth, moves

    def _into_others(
        self, layers: IntArray, gpus: IntArray, experts: IntArray, vectors: Float32Array
    ) -> tuple[Float32Array, Float32Array]:
        """Return growth and moves [n, c, m c] if `experts` [n, c] go to slots of `gpus` [n, m]."""
        at, per_gpu = (layers[:, None], gpus), experts.shape[1]
        growth = fast_exp(vectors @ _flat(self.bound.rest[at]).swapaxes(1, 2))
        growth -= self.bound.terms[at].repeat(per_gpu, axis=1)[:, None]
        moves = self._fetches(layers[:, None, None], gpus[:, None], experts[..., None])
        moves = moves.repeat(per_gpu, axis=2)
        moves -= _flat(self._moved[at])[:, None]
        if (limit := self.rules.moves_per_gpu) is not None:
            is_full = self._moved[at].sum(axis=2) >= limit
            moves[(moves > 0) & is_full.repeat(per_gpu, axis=1)[:, None]] = np.inf
        return growth, moves

    def _fetches(self, layers: IntArray, gpus: IntArray, experts: IntArray) -> Float32Array:
        """Return the moves for GPUs to receive experts: 0, 1, or infinity if they may not."""
        cells = (layers * self.slots.shape[1] + gpus) * self._experts + experts
        return np.asarray(FETCHES.take(self._entry.take(cells)))

    def _best(
        self, growth: Float32Array, moves: Float32Array
    ) -> tuple[np.ndarray, IntArray, IntArray]:
        """Return the changes [n] of the highest gain per move, with their rows and columns."""
        if self.moves_left < 2:
            moves[moves > self.moves_left] = np.inf
        growth /= moves.clip(self._free_move, np.inf)
        row, column = np.divmod(_flat(growth).argmin(axis=1), growth.shape[2])
        changes, best = np.zeros(len(row), CHANGE), (np.arange(len(row)), row, column)
        changes["gain"], changes["moves"] = -growth[best], np.minimum(moves[best], 2)
        return changes, row, column


def better(first: np.ndarray, second: np.ndarray) -> np.ndarray:
    """Return, for each layer, the change with the higher gain."""
    return np.where(first["gain"] >= second["gain"], first, second)


def _flat(array: np.ndarray) -> np.ndarray:
    """Return [n, G, c, ...] as [n, G c, ...]."""
    return array.reshape(len(array), -1, *array.shape[3:])
