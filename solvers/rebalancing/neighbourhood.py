"""An expert placement under local search: its constraints, its objective, and how a change is made.

The objective of a layer is a smooth bound on its peak load: a sum of one *term* per GPU, which
grows exponentially with the GPU's load. Two kinds of change lead to a neighbouring placement:

- A *swap* exchanges two replicas on different GPUs.
- A *replacement* gives one slot to another expert, and so changes two replica counts.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.solvers.rebalancing import BoolArray, Float32Array, FloatArray, IntArray
from planner.solvers.rebalancing.chernoff import ChernoffBound
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.replicas import even_shares
from planner.solvers.rebalancing.rows import Rows, RowSums

FREE_MOVE = 0.3
"""Moves charged to a change that needs none, if the loads do not vary."""
MOVES_BY_ACCESS = np.array([0, 1, np.inf], np.float32)
"""Moves for a GPU to receive an expert, by *access code*: 0 is free, 1 a move, and 2 `BARRED`."""
BARRED = np.uint8(2)
CHANGE = np.dtype([("gain", float), ("moves", int), ("slots", int, 2), ("experts", int, 2)])
"""A change puts two `experts` into two `slots` of a layer, where slot s of GPU g is g c + s.

A replacement names its slot and its expert twice. `gain` is the decrease of the objective per move.
`moves` is negative if the change takes back earlier moves.
"""


@dataclass(frozen=True, eq=False, kw_only=True)
class Constraints:
    """The constraints on placing E experts on G GPUs in L layers."""

    speed: FloatArray
    """[G] relative speed of each GPU."""
    allowed: BoolArray
    """[L, G, E]: whether a GPU may receive an expert."""
    is_move: BoolArray
    """[L, G, E]: whether receiving that expert counts as a move."""
    nodes: int = 1
    """Number of equal ranges of GPUs; replicas are swapped only within a range."""
    moves_per_gpu: int | None = None
    """Limit on the moves of one GPU in one layer."""
    distinct: bool = True
    """Whether a GPU must not receive an expert that it already has."""
    max_time: FloatArray | None = None
    """[L] cap on each GPU's mean load divided by its speed."""
    shares: Callable[[IntArray], FloatArray] = even_shares
    """Returns each slot's share of its expert's tokens in placements [n, G, c]."""
    rows: Rows | None = None
    """Linear limits on the replicas, which the start must meet."""


class Neighbourhood:
    """The state of a local search, to which `swap` and `apply` make changes.

    They work on n `layers` at once, with one `CHANGE` for each. Only `swap` accepts the same layer
    twice.

    Attributes
    ----------
    slots
        [L, G, c] expert in each slot; at first a copy of `start`.
    bound
        The objective of that placement. It has the `terms` [L, G], and by slot [L, G, c] the mean
        `load`, the `shares` of the experts' tokens, and a vector `replica` of load statistics.
    moves_left
        Moves that all layers together may still make. The caller keeps it up to date.
    moved
        [L, G, c]: 1 if the replica in a slot took a move. Evicting it takes that move back.
    min_charged_moves
        The moves by which the gain of a change is divided if it needs fewer.
    row_sums
        Says which changes keep the constraints' `rows`, if there are any.
    """

    def __init__(self, forecast: Forecast, rules: Constraints, start: IntArray) -> None:
        self.rules = rules
        self.slots = start.copy()
        self.bound = ChernoffBound(forecast, self.slots, rules.shares(start), rules.speed)
        self.moves_left = np.inf
        self.expert_count = forecast.mean_load.shape[1]
        self.min_charged_moves = _min_charged_moves(forecast)
        self.row_sums = None if rules.rows is None else RowSums(rules.rows, self.slots)

        # Access codes [L, G, E]. `_access` also bars the experts that a GPU has at present.
        self._base_access = rules.is_move.astype(np.uint8)
        self._base_access[~rules.allowed] = BARRED
        every_gpu = np.s_[...]
        self._access = self._current_access(every_gpu)

        self.moved = np.take_along_axis(rules.is_move, start, axis=2).astype(np.float32)

    def swap(self, layers: IntArray, changes: np.ndarray) -> None:
        """Make swaps [n] that have no GPU in common, assuming that replicas keep their shares."""
        if self.row_sums is not None:
            self.row_sums.book(layers, changes["slots"], changes["experts"])

        # `slot_pairs` picks the two slots [n, 2] of each swap from an array [L, G, c], and
        # reversing that second axis exchanges them.
        gpus, slots_in_gpu = np.divmod(changes["slots"], self.slots.shape[2])
        slot_pairs = (layers[:, None], gpus, slots_in_gpu)
        for array in self.slots, self.bound.shares, self.bound.load, self.bound.replica:
            array[slot_pairs] = array[slot_pairs][:, ::-1]
        self._refresh(layers.repeat(2), gpus.ravel())

    def apply(self, layers: IntArray, changes: np.ndarray) -> BoolArray:
        """Make the `changes` [n] that achieve over half of their estimated gain; return which.

        A gain is only an estimate if the change alters the replicas' shares of their experts'
        tokens. So the change is made, measured, and undone if it falls short.
        """
        # If replicas share tokens evenly, a swap alters no share, so its gain needs no check.
        has_even_shares = self.rules.shares is even_shares
        if has_even_shares and _are_all_swaps(changes):
            self.swap(layers, changes)
            return np.ones(len(layers), dtype=bool)

        old = self.slots[layers]
        old_terms = self.bound.terms[layers]
        old_load = self.bound.load[layers]
        old_headroom = self.headroom(layers)

        new = old.copy()
        np.put_along_axis(flat_slots(new), changes["slots"], changes["experts"], axis=1)
        self._set_layers(layers, new)

        charged_moves = changes["moves"].clip(self.min_charged_moves)
        estimated_gain = changes["gain"] * charged_moves  # `gain` is per move.
        true_gain = (old_terms - self.bound.terms[layers]).sum(axis=1)
        is_accepted = true_gain > estimated_gain / 2
        if self.rules.max_time is not None:
            added_load = (self.bound.load[layers] - old_load).sum(axis=2)
            is_accepted &= (added_load <= old_headroom).all(axis=1)

        if not is_accepted.all():
            self._undo(layers[~is_accepted], old[~is_accepted], changes[~is_accepted])
        return np.asarray(is_accepted)

    def _undo(self, layers: IntArray, old: IntArray, changes: np.ndarray) -> None:
        """Restore the layers `old` [n, G, c], and keep the failed `changes` from recurring."""
        # Of the two experts, the one with more replicas is blamed for the wrong estimate. Barring
        # it from its new GPU lets the next best change be chosen.
        is_replica = flat_slots(old)[:, None] == changes["experts"][..., None]  # [n, 2, G c]
        replica_counts = is_replica.sum(axis=2)
        index = np.arange(len(layers))
        blamed = replica_counts.argmax(axis=1)  # [n] 0 for the first expert, 1 for the second
        gpu = changes["slots"][index, blamed] // old.shape[2]
        expert = changes["experts"][index, blamed]
        self._base_access[layers, gpu, expert] = BARRED
        self._access[layers, gpu, expert] = BARRED

        self._set_layers(layers, old)

    def _set_layers(self, layers: IntArray, new: IntArray) -> None:
        """Adopt the layers `new` [n, G, c], and update the GPUs whose experts or shares change."""
        shares = self.rules.shares(new)
        is_changed = (new != self.slots[layers]) | (shares != self.bound.shares[layers])
        if self.row_sums is not None:
            self.row_sums.book_layers(layers, new)
        self.slots[layers] = new
        self.bound.shares[layers] = shares

        _, gpu_count, slots_per_gpu = new.shape
        flat_gpus = np.flatnonzero(is_changed) // slots_per_gpu  # Positions in [n, G], flattened.
        index, gpus = np.divmod(flat_gpus, gpu_count)
        self.bound.update_replicas(layers[index], gpus)
        self._refresh(layers[index], gpus)

    def _refresh(self, layers: IntArray, gpus: IntArray) -> None:
        """Update the terms, access codes and moves of the GPUs [layers, gpus]."""
        changed = (layers, gpus)
        self.bound.update_terms(layers, gpus)
        self._access[changed] = self._current_access(changed)
        is_move = self.rules.is_move[changed]
        self.moved[changed] = np.take_along_axis(is_move, self.slots[changed], axis=1)

    def _current_access(self, gpus: Any) -> np.ndarray:
        """Return the access codes [..., E] of `gpus`, an index into [L, G]."""
        access: np.ndarray = self._base_access[gpus].copy()
        if self.rules.distinct:
            np.put_along_axis(access, self.slots[gpus], BARRED, axis=-1)
        return access

    def headroom(self, layers: IntArray) -> FloatArray:
        """Return [n, G]: the mean load that each GPU can still take under its cap.

        Without caps, the result is a single infinity, which broadcasts to that shape.
        """
        if self.rules.max_time is None:
            return np.array(np.inf)
        caps = self.rules.max_time[layers, None] * self.rules.speed
        gpu_load = self.bound.load[layers].sum(axis=2)
        return np.asarray(np.maximum(caps - gpu_load, 0.0))

    def moves_to_receive(self, layers: IntArray, gpus: IntArray, experts: IntArray) -> Float32Array:
        """Return the moves for GPUs to receive experts: 0, 1, or infinity if they may not."""
        # This is `_access[layers, gpus, experts]`, through one index into the flattened array.
        flat_index = (layers * self.slots.shape[1] + gpus) * self.expert_count + experts
        return np.asarray(MOVES_BY_ACCESS.take(self._access.take(flat_index)))


def _min_charged_moves(forecast: Forecast) -> float:
    """Return the moves that are charged to a change that needs none, or takes moves back.

    The charge must be positive, since gains are divided by it. A low one makes such changes early.
    """
    loads_vary = forecast.independent.any()  # This is each expert's own variance, [L, E].
    if loads_vary:
        return 1.0  # This takes fewer rounds, and balances future steps equally well.
    return FREE_MOVE


def _are_all_swaps(changes: np.ndarray) -> bool:
    """Return whether every change names two different slots, which only a swap does."""
    return bool(np.diff(changes["slots"]).all())


def flat_slots(array: np.ndarray) -> np.ndarray:
    """Return [n, G, c, ...] as [n, G c, ...]."""
    return array.reshape(len(array), -1, *array.shape[3:])
