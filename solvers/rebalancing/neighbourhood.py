"""Swap and replacement neighbourhoods of an expert placement, scored by batched matrix products.

Each of L layers has G GPUs with c slots, and each slot holds a replica of one of E experts. The
objective of a layer is a smooth bound on its peak load: a sum of one *term* per GPU, which grows
exponentially with the GPU's load. Two kinds of change can relieve a busy GPU, the *source*:

- A *swap* exchanges one of its replicas with a replica on another GPU.
- A *replacement* gives one slot to another expert, and so changes two replica counts.

The *growth* of a change is the increase in the objective, and its *moves* are the replicas that
GPUs have to fetch. The lowest growth per move wins: a growth of -0.3 with one move beats -0.4 with
two. A forbidden change is given infinitely many moves, so that any improvement beats it.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from planner.solvers.rebalancing import BoolArray, Float32Array, FloatArray, IntArray
from planner.solvers.rebalancing.chernoff import ChernoffBound, fast_exp
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.replicas import even_shares, tally

FREE_MOVE = 0.3
"""Moves charged to a change that needs none, if the loads do not vary. A tuning value."""
MAX_MOVES_OF_CHANGE = 2
"""A swap makes two GPUs fetch a replica."""
LAST_REPLICA_GROWTH = 1e30
"""Growth that rules out dropping an expert's last replica.

It is finite, because it may be divided by infinitely many moves.
"""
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


class _SideEffects(NamedTuple):
    """The growth on the GPUs of an expert's other replicas, if its replica count changes."""

    if_added: Float32Array
    """[n, E] for adding a replica of an expert."""
    if_dropped: Float32Array
    """[n, G, c] for dropping the replica in a slot."""


class Neighbourhood:
    """The state of a local search, with methods that find and make the best changes.

    `swaps` and `replacements` find changes, and `swap` and `apply` make them. They work on n
    `layers` at once, with one `source` GPU or one `CHANGE` for each. Only `swaps` and `swap` accept
    the same layer twice.

    Attributes
    ----------
    slots
        [L, G, c] expert in each slot; at first a copy of `start`.
    bound
        The objective of that placement.
    moves_left
        Moves that all layers together may still make. The caller keeps it up to date.
    """

    def __init__(self, forecast: Forecast, rules: Constraints, start: IntArray) -> None:
        self.rules = rules
        self.slots = start.copy()
        self.bound = ChernoffBound(forecast, self.slots, rules.shares(start), rules.speed)
        self.moves_left = np.inf
        self._experts = forecast.mean.shape[1]
        self._min_charged_moves = _min_charged_moves(forecast)

        # Access codes [L, G, E]. `_access` also bars the experts that a GPU has at present.
        self._base_access = rules.is_move.astype(np.uint8)
        self._base_access[~rules.allowed] = BARRED
        every_gpu = np.s_[...]
        self._access = self._current_access(every_gpu)

        # [L, G, c]: 1 if the replica in a slot took a move. Evicting it takes that move back.
        self._moved = np.take_along_axis(rules.is_move, start, axis=2).astype(np.float32)

    def swaps(self, layers: IntArray, source: IntArray, partners: IntArray) -> np.ndarray:
        """Return the best swap [n] between each source and its m `partners` [n, m]."""
        slots_per_gpu = self.slots.shape[2]

        # A replica's vector describes its load, in the form that the scoring methods need.
        source_experts = self.slots[layers, source]
        source_vectors = self.bound.replica[layers, source]
        partner_experts = _flat(self.slots[layers[:, None], partners])
        partner_vectors = _flat(self.bound.replica[layers[:, None], partners])

        # The tables are [n, c, m c], by slot of the source and slot of a partner.
        growth, moves = self._score_into_source(layers, source, partner_experts, partner_vectors)
        partner_growth, partner_moves = self._score_into_partners(
            layers, partners, source_experts, source_vectors
        )
        growth += partner_growth
        moves += partner_moves
        if self.rules.max_time is not None:
            moves[self._exceeds_cap(layers, source, partners)] = np.inf

        changes, source_slot, column = self._best_entries(growth, moves)
        index = np.arange(len(layers))
        partner_number, partner_slot = np.divmod(column, slots_per_gpu)
        partner = partners[index, partner_number]

        # Each of the two slots gets the expert of the other.
        changes["slots"] = np.transpose(
            [source * slots_per_gpu + source_slot, partner * slots_per_gpu + partner_slot]
        )
        changes["experts"] = np.transpose(
            [partner_experts[index, column], source_experts[index, source_slot]]
        )
        return changes

    def replacements(self, layers: IntArray, source: IntArray) -> np.ndarray:
        """Return the best change [n] that drops or adds a replica of one of a source's experts.

        The growth of a replacement is estimated as the sum of three parts:

        1. The GPU whose slot changes exchanges one replica for another.
        2. The remaining replicas of the dropped expert take more tokens.
        3. The existing replicas of the added expert take fewer tokens.
        """
        counts = tally(_flat(self.slots[layers]), self._experts)
        side_effects = self._side_effects(layers, counts)  # Parts 2 and 3.

        # A new replica beside r existing ones takes the share 1 / (r + 1) of its expert's tokens.
        all_experts = np.broadcast_to(np.arange(self._experts), counts.shape)
        new_vectors = self.bound.vectors(layers[:, None], all_experts, 1 / (counts + 1))

        drops = self._best_drops(layers, source, all_experts, new_vectors, side_effects)
        additions = self._best_additions(layers, source, new_vectors, side_effects)
        return better(additions, drops)

    def _best_drops(
        self,
        layers: IntArray,
        source: IntArray,
        all_experts: IntArray,
        new_vectors: Float32Array,
        side_effects: _SideEffects,
    ) -> np.ndarray:
        """Return the best change [n] that gives a slot of the source to any expert."""
        slots_per_gpu = self.slots.shape[2]
        index = np.arange(len(layers))

        # The tables are [n, c, E], by slot of the source and new expert.
        growth, moves = self._score_into_source(layers, source, all_experts, new_vectors)
        of_dropped = side_effects.if_dropped[index, source, :, None]  # [n, c, 1]
        of_added = side_effects.if_added[:, None]  # [n, 1, E]
        growth += of_dropped + of_added

        changes, source_slot, new_expert = self._best_entries(growth, moves)
        changes["slots"] = (source * slots_per_gpu + source_slot)[:, None]
        changes["experts"] = new_expert[:, None]
        return changes

    def _best_additions(
        self,
        layers: IntArray,
        source: IntArray,
        new_vectors: Float32Array,
        side_effects: _SideEffects,
    ) -> np.ndarray:
        """Return the best change [n] that gives any slot to one of the source's experts."""
        index = np.arange(len(layers))
        source_experts = self.slots[layers, source]
        of_source = (index[:, None], source_experts)
        all_gpus = np.arange(self.slots.shape[1])[None]

        # The tables are [n, c, G c], by expert of the source and slot that receives it.
        growth, moves = self._score_into_partners(
            layers, all_gpus, source_experts, new_vectors[of_source]
        )
        of_dropped = _flat(side_effects.if_dropped)[:, None]  # [n, 1, G c]
        of_added = side_effects.if_added[of_source][..., None]  # [n, c, 1]
        growth += of_dropped + of_added

        changes, source_slot, target_slot = self._best_entries(growth, moves)
        changes["slots"] = target_slot[:, None]
        changes["experts"] = source_experts[index, source_slot][:, None]
        return changes

    def swap(self, layers: IntArray, changes: np.ndarray) -> None:
        """Make swaps [n] that have no GPU in common, assuming that replicas keep their shares."""
        gpus, slots = np.divmod(changes["slots"], self.slots.shape[2])
        slot_pairs = (layers[:, None], gpus, slots)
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
        old_headroom = self._headroom(layers)

        new = old.copy()
        np.put_along_axis(_flat(new), changes["slots"], changes["experts"], axis=1)
        self._set_layers(layers, new)

        charged_moves = changes["moves"].clip(self._min_charged_moves)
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
        is_replica = _flat(old)[:, None] == changes["experts"][..., None]  # [n, 2, G c]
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
        self._moved[changed] = np.take_along_axis(is_move, self.slots[changed], axis=1)

    def _current_access(self, gpus: Any) -> np.ndarray:
        """Return the access codes [..., E] of `gpus`, an index into [L, G]."""
        access: np.ndarray = self._base_access[gpus].copy()
        if self.rules.distinct:
            np.put_along_axis(access, self.slots[gpus], BARRED, axis=-1)
        return access

    def _headroom(self, layers: IntArray) -> FloatArray:
        """Return [n, G]: the mean load that each GPU can still take under its cap."""
        if self.rules.max_time is None:
            return np.array(np.inf)
        caps = self.rules.max_time[layers, None] * self.rules.speed
        return np.asarray(np.maximum(caps - self.bound.load[layers].sum(axis=2), 0.0))

    def _exceeds_cap(self, layers: IntArray, source: IntArray, partners: IntArray) -> BoolArray:
        """Return [n, c, m c]: whether a swap takes the source or the partner beyond its cap."""
        headroom = self._headroom(layers)
        gpu_of_column = partners.repeat(self.slots.shape[2], axis=1)
        partner_headroom = np.take_along_axis(headroom, gpu_of_column, axis=1)[:, None]
        source_headroom = np.take_along_axis(headroom, source[:, None], axis=1)[:, None]

        partner_load = _flat(self.bound.load[layers[:, None], partners])
        shifted_load = self.bound.load[layers, source, :, None] - partner_load[:, None]
        return np.asarray((shifted_load > partner_headroom) | (-shifted_load > source_headroom))

    def _side_effects(self, layers: IntArray, counts: IntArray) -> _SideEffects:
        """Return the side effects of all replacements, given the replica `counts` [n, E].

        For example, a fourth replica multiplies the shares of the three existing ones by 3 / 4.
        Dropping one of the three multiplies the shares of the other two by 3 / 2.
        """
        placed = self.slots[layers]
        expert_of_slot = (np.arange(len(layers))[:, None, None], placed)
        count = counts[expert_of_slot]

        # The growth [n, G, c] on each slot's GPU if that slot's share shrinks or is enlarged.
        new_counts = np.array([count + 1, np.maximum(count - 1, 1)])
        if_shrunk, if_enlarged = self.bound.growth_if_scaled(layers, count / new_counts)

        # `tally` sums these over the slots of each expert.
        if_added = tally(_flat(placed), self._experts, if_shrunk).astype(np.float32)
        if_all_enlarged = tally(_flat(placed), self._experts, if_enlarged).astype(np.float32)

        # A dropped replica is not itself enlarged, so its own part is subtracted again.
        if_dropped = if_all_enlarged[expert_of_slot] - if_enlarged
        if_dropped[count == 1] = LAST_REPLICA_GROWTH
        return _SideEffects(if_added, if_dropped)

    def _score_into_source(
        self, layers: IntArray, source: IntArray, experts: IntArray, vectors: Float32Array
    ) -> tuple[Float32Array, Float32Array]:
        """Return the source's growth and moves [n, c, k] if a slot gets one of `experts` [n, k].

        `vectors` [n, k, components] describe the incoming replicas, and `bound.rest` describes a
        GPU without the replica in one slot. The GPU's new term is exp(rest . vector), so one matrix
        product scores every replica in every slot.
        """
        rest = self.bound.rest[layers, source]  # [n, c, components]
        growth = fast_exp(rest @ vectors.swapaxes(1, 2))
        growth -= self.bound.terms[layers, source, None, None]

        # Fetching the new expert may take a move, and evicting the old one may take a move back.
        moved = self._moved[layers, source, :, None]  # [n, c, 1]
        to_fetch = self._moves_to_receive(layers[:, None], source[:, None], experts)  # [n, k]
        moves = to_fetch[:, None] - moved
        if self.rules.moves_per_gpu is not None:
            is_at_limit = moved.sum(axis=1, keepdims=True) >= self.rules.moves_per_gpu
            moves[(moves > 0) & is_at_limit] = np.inf
        return growth, moves

    def _score_into_partners(
        self, layers: IntArray, partners: IntArray, experts: IntArray, vectors: Float32Array
    ) -> tuple[Float32Array, Float32Array]:
        """Return a partner's growth and moves [n, c, m c] if one of `experts` [n, c] gets a slot.

        This is `_score_into_source` for the GPUs `partners` [n, m], with the experts in the rows
        and the slots in the columns. `vectors` [n, c, components] describe the incoming replicas.
        """
        slots_per_gpu = experts.shape[1]
        of_partners = (layers[:, None], partners)

        def by_column(by_partner: np.ndarray) -> np.ndarray:
            """Repeat each partner's value [n, m] for all of its slots: [n, 1, m c]."""
            return by_partner.repeat(slots_per_gpu, axis=1)[:, None]

        rest = _flat(self.bound.rest[of_partners])  # [n, m c, components]
        growth = fast_exp(vectors @ rest.swapaxes(1, 2))
        growth -= by_column(self.bound.terms[of_partners])

        # The moves to fetch an expert are [n, c, m], and the same for all slots of a partner.
        moved = self._moved[of_partners]  # [n, m, c]
        moves = self._moves_to_receive(layers[:, None, None], partners[:, None], experts[..., None])
        moves = moves.repeat(slots_per_gpu, axis=2)
        moves -= _flat(moved)[:, None]
        if self.rules.moves_per_gpu is not None:
            is_at_limit = moved.sum(axis=2) >= self.rules.moves_per_gpu
            moves[(moves > 0) & by_column(is_at_limit)] = np.inf
        return growth, moves

    def _moves_to_receive(
        self, layers: IntArray, gpus: IntArray, experts: IntArray
    ) -> Float32Array:
        """Return the moves for GPUs to receive experts: 0, 1, or infinity if they may not."""
        flat_index = (layers * self.slots.shape[1] + gpus) * self._experts + experts
        return np.asarray(MOVES_BY_ACCESS.take(self._access.take(flat_index)))

    def _best_entries(
        self, growth: Float32Array, moves: Float32Array
    ) -> tuple[np.ndarray, IntArray, IntArray]:
        """Find the lowest growth per move in each of n tables, which are overwritten.

        Returns the changes [n], with only `gain` and `moves` set, and their rows and columns.
        """
        if self.moves_left < MAX_MOVES_OF_CHANGE:
            moves[moves > self.moves_left] = np.inf
        growth /= moves.clip(self._min_charged_moves, np.inf)

        row, column = np.divmod(_flat(growth).argmin(axis=1), growth.shape[2])
        best = (np.arange(len(row)), row, column)
        changes = np.zeros(len(row), CHANGE)
        changes["gain"] = -growth[best]
        changes["moves"] = np.minimum(moves[best], MAX_MOVES_OF_CHANGE)  # Infinity is no integer.
        return changes, row, column


def _min_charged_moves(forecast: Forecast) -> float:
    """Return the moves that are charged to a change that needs none, or takes moves back.

    The charge must be positive, since growth is divided by it. A low one makes such changes early.
    """
    loads_vary = forecast.independent.any()
    if loads_vary:
        return 1.0  # This takes fewer rounds, and balances future steps equally well.
    return FREE_MOVE


def better(first: np.ndarray, second: np.ndarray) -> np.ndarray:
    """Return, for each layer, the change with the higher gain."""
    return np.where(first["gain"] >= second["gain"], first, second)


def _are_all_swaps(changes: np.ndarray) -> bool:
    """Return whether every change names two different slots, which only a swap does."""
    return bool(np.diff(changes["slots"]).all())


def _flat(array: np.ndarray) -> np.ndarray:
    """Return [n, G, c, ...] as [n, G c, ...]."""
    return array.reshape(len(array), -1, *array.shape[3:])
