"""The best swap or replacement for a busy GPU (the *source*), scored by batched matrix products.

A layer has G GPUs with c slots, each with a replica of one of E experts. Its objective is a sum of
one *term* per GPU, which grows exponentially with the GPU's load. A *swap* exchanges two replicas
between GPUs. A *replacement* gives one slot to another expert, and so changes two replica counts.

The *growth* of a change is the increase in the objective. The lowest growth per move wins: a growth
of -0.3 with one move beats -0.4 with two. A forbidden change is given infinitely many moves, so
that any improvement beats it.

Each function works on n `layers` at once, with one `source` and one `CHANGE` for each. A change
puts two `experts` into two `slots`; a replacement names its own twice. `state.slots` is the expert
by [layer, GPU, slot], and `flat_slots` merges the last two: with c = 4, slot 1 of GPU 2 is slot 9.
"""

from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.solvers.rebalancing import BoolArray, Float32Array, IntArray
from planner.solvers.rebalancing.chernoff import fast_exp
from planner.solvers.rebalancing.neighbourhood import CHANGE, Neighbourhood, flat_slots
from planner.solvers.rebalancing.replicas import tally
from planner.solvers.rebalancing.rows import RowSums

MAX_MOVES_OF_CHANGE = 2
"""A swap makes two GPUs fetch a replica."""
LAST_REPLICA_GROWTH = 1e30
"""Growth that rules out dropping an expert's last replica.

It is finite, because it may be divided by infinitely many moves.
"""
TESTED_GAIN_SHARES = (0.7, 0.0)
"""Changes are tested against rows in rounds, down to these shares of their table's best gain."""

_ChangesAt = Callable[[IntArray, IntArray, IntArray], tuple[IntArray, IntArray]]
"""Given the table, row and column [k] of some entries, returns their slots and experts [k, 2]."""


class _SideEffects(NamedTuple):
    """The growth on the GPUs of an expert's other replicas, if its replica count changes."""

    if_added: Float32Array
    """[n, E] for adding a replica of an expert."""
    if_dropped: Float32Array
    """[n, G, c] for dropping the replica in a slot."""


def best_swaps(
    state: Neighbourhood, layers: IntArray, source: IntArray, partners: IntArray
) -> np.ndarray:
    """Return the best swap [n] between each source and its m `partners` [n, m].

    The same layer may occur several times.
    """
    slots_per_gpu = state.slots.shape[2]

    # `state.bound` holds the objective. It describes the load of each replica by a vector, such
    # that the logarithm of a GPU's term is linear in that vector; see `_score_into_source`.
    source_experts = state.slots[layers, source]
    source_vectors = state.bound.replica[layers, source]
    partner_experts = flat_slots(state.slots[layers[:, None], partners])
    partner_vectors = flat_slots(state.bound.replica[layers[:, None], partners])

    # The tables are [n, c, m c], by slot of the source and slot of a partner.
    growth, moves = _score_into_source(state, layers, source, partner_experts, partner_vectors)
    partner_growth, partner_moves = _score_into_partners(
        state, layers, partners, source_experts, source_vectors
    )
    growth += partner_growth
    moves += partner_moves
    if state.rules.max_time is not None:  # A cap on each GPU's mean load over its speed.
        moves[_exceeds_cap(state, layers, source, partners)] = np.inf

    def swaps_at(
        index: IntArray, source_slot: IntArray, column: IntArray
    ) -> tuple[IntArray, IntArray]:
        partner_number, partner_slot = np.divmod(column, slots_per_gpu)
        own_slot = source[index] * slots_per_gpu + source_slot
        other_slot = partners[index, partner_number] * slots_per_gpu + partner_slot

        # Each of the two slots gets the expert of the other.
        arriving, leaving = partner_experts[index, column], source_experts[index, source_slot]
        return np.transpose([own_slot, other_slot]), np.transpose([arriving, leaving])

    return _best_entries(state, layers, growth, moves, swaps_at)


def best_replacements(state: Neighbourhood, layers: IntArray, source: IntArray) -> np.ndarray:
    """Return the best change [n] that drops or adds a replica of one of a source's experts.

    The growth of a replacement is estimated as the sum of three parts:

    1. The GPU whose slot changes exchanges one replica for another.
    2. The remaining replicas of the dropped expert take more tokens.
    3. The existing replicas of the added expert take fewer tokens.
    """
    counts = tally(flat_slots(state.slots[layers]), state.expert_count)
    side_effects = _side_effects(state, layers, counts)  # Parts 2 and 3.

    # A new replica beside r existing ones takes the share 1 / (r + 1) of its expert's tokens.
    all_experts = np.broadcast_to(np.arange(state.expert_count), counts.shape)
    new_vectors = state.bound.vectors(layers[:, None], all_experts, 1 / (counts + 1))

    drops = _best_drops(state, layers, source, all_experts, new_vectors, side_effects)
    additions = _best_additions(state, layers, source, new_vectors, side_effects)
    return better(additions, drops)


def _best_drops(
    state: Neighbourhood,
    layers: IntArray,
    source: IntArray,
    all_experts: IntArray,
    new_vectors: Float32Array,
    side_effects: _SideEffects,
) -> np.ndarray:
    """Return the best change [n] that gives a slot of the source to any expert."""
    slots_per_gpu = state.slots.shape[2]
    index = np.arange(len(layers))

    # The tables are [n, c, E], by slot of the source and new expert.
    growth, moves = _score_into_source(state, layers, source, all_experts, new_vectors)
    of_dropped = side_effects.if_dropped[index, source, :, None]  # [n, c, 1]
    of_added = side_effects.if_added[:, None]  # [n, 1, E]
    growth += of_dropped + of_added

    def drops_at(
        index: IntArray, source_slot: IntArray, new_expert: IntArray
    ) -> tuple[IntArray, IntArray]:
        return _twice(source[index] * slots_per_gpu + source_slot), _twice(new_expert)

    return _best_entries(state, layers, growth, moves, drops_at)


def _best_additions(
    state: Neighbourhood,
    layers: IntArray,
    source: IntArray,
    new_vectors: Float32Array,
    side_effects: _SideEffects,
) -> np.ndarray:
    """Return the best change [n] that gives any slot to one of the source's experts."""
    index = np.arange(len(layers))
    source_experts = state.slots[layers, source]
    of_source = (index[:, None], source_experts)
    all_gpus = np.arange(state.slots.shape[1])[None]

    # The tables are [n, c, G c], by expert of the source and slot that receives it.
    growth, moves = _score_into_partners(
        state, layers, all_gpus, source_experts, new_vectors[of_source]
    )
    of_dropped = flat_slots(side_effects.if_dropped)[:, None]  # [n, 1, G c]
    of_added = side_effects.if_added[of_source][..., None]  # [n, c, 1]
    growth += of_dropped + of_added

    def additions_at(
        index: IntArray, source_slot: IntArray, target_slot: IntArray
    ) -> tuple[IntArray, IntArray]:
        return _twice(target_slot), _twice(source_experts[index, source_slot])

    return _best_entries(state, layers, growth, moves, additions_at)


def _twice(values: IntArray) -> IntArray:
    """Return [k, 2], as a replacement names its slot and its expert."""
    return values[:, None].repeat(2, axis=1)


def _exceeds_cap(
    state: Neighbourhood, layers: IntArray, source: IntArray, partners: IntArray
) -> BoolArray:
    """Return [n, c, m c]: whether a swap takes the source or the partner beyond its cap."""
    headroom = state.headroom(layers)  # [n, G]: the load that a GPU can still take.
    gpu_of_column = partners.repeat(state.slots.shape[2], axis=1)
    partner_headroom = np.take_along_axis(headroom, gpu_of_column, axis=1)[:, None]
    source_headroom = np.take_along_axis(headroom, source[:, None], axis=1)[:, None]

    # `bound.load` is the mean load by [layer, GPU, slot]. A swap shifts the difference between its
    # two replicas' loads from the source to the partner.
    partner_load = flat_slots(state.bound.load[layers[:, None], partners])
    shifted_load = state.bound.load[layers, source, :, None] - partner_load[:, None]
    return np.asarray((shifted_load > partner_headroom) | (-shifted_load > source_headroom))


def _side_effects(state: Neighbourhood, layers: IntArray, counts: IntArray) -> _SideEffects:
    """Return the side effects of all replacements, given the replica `counts` [n, E].

    For example, a fourth replica multiplies the shares of the three existing ones by 3 / 4.
    Dropping one of the three multiplies the shares of the other two by 3 / 2.
    """
    placed = state.slots[layers]
    expert_of_slot = (np.arange(len(layers))[:, None, None], placed)
    count = counts[expert_of_slot]

    # The growth [n, G, c] on each slot's GPU if that slot's share shrinks or is enlarged.
    one_fewer = np.maximum(count - 1, 1)
    new_counts = np.array([count + 1, one_fewer])
    if_shrunk, if_enlarged = state.bound.growth_if_scaled(layers, count / new_counts)

    # `tally` sums these over the slots of each expert.
    if_added = tally(flat_slots(placed), state.expert_count, if_shrunk).astype(np.float32)
    if_all_enlarged = tally(flat_slots(placed), state.expert_count, if_enlarged).astype(np.float32)

    # A dropped replica is not itself enlarged, so its own part is subtracted again.
    if_dropped = if_all_enlarged[expert_of_slot] - if_enlarged
    if_dropped[count == 1] = LAST_REPLICA_GROWTH
    return _SideEffects(if_added, if_dropped)


def _score_into_source(
    state: Neighbourhood,
    layers: IntArray,
    source: IntArray,
    experts: IntArray,
    vectors: Float32Array,
) -> tuple[Float32Array, Float32Array]:
    """Return the source's growth and moves [n, c, k] if a slot gets one of `experts` [n, k].

    `vectors` [n, k, components] describe the incoming replicas, and `bound.rest` describes a
    GPU without the replica in one slot. The GPU's new term is exp(rest . vector), so one matrix
    product scores every replica in every slot.
    """
    rest = state.bound.rest[layers, source]  # [n, c, components]
    growth = fast_exp(rest @ vectors.swapaxes(1, 2))
    growth -= state.bound.terms[layers, source, None, None]

    # Fetching the new expert takes 0 or 1 moves, or infinitely many if it is forbidden. `moved` is
    # 1 for a replica that an earlier change fetched, and evicting it takes that move back.
    moved = state.moved[layers, source, :, None]  # [n, c, 1]
    to_fetch = state.moves_to_receive(layers[:, None], source[:, None], experts)  # [n, k]
    moves = to_fetch[:, None] - moved
    if state.rules.moves_per_gpu is not None:
        is_at_limit = moved.sum(axis=1, keepdims=True) >= state.rules.moves_per_gpu
        moves[(moves > 0) & is_at_limit] = np.inf
    return growth, moves


def _score_into_partners(
    state: Neighbourhood,
    layers: IntArray,
    partners: IntArray,
    experts: IntArray,
    vectors: Float32Array,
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

    rest = flat_slots(state.bound.rest[of_partners])  # [n, m c, components]
    growth = fast_exp(vectors @ rest.swapaxes(1, 2))
    growth -= by_column(state.bound.terms[of_partners])

    # The moves to fetch an expert are [n, c, m], and the same for all slots of a partner.
    moved = state.moved[of_partners]  # [n, m, c]
    moves = state.moves_to_receive(layers[:, None, None], partners[:, None], experts[..., None])
    moves = moves.repeat(slots_per_gpu, axis=2)
    moves -= flat_slots(moved)[:, None]
    if state.rules.moves_per_gpu is not None:
        is_at_limit = moved.sum(axis=2) >= state.rules.moves_per_gpu
        moves[(moves > 0) & by_column(is_at_limit)] = np.inf
    return growth, moves


def _best_entries(
    state: Neighbourhood,
    layers: IntArray,
    growth: Float32Array,
    moves: Float32Array,
    changes_at: _ChangesAt,
) -> np.ndarray:
    """Return the change [n] of lowest growth per move in each of n tables, which are overwritten.

    The `gain` of a change is the decrease in the objective per move.
    """
    if state.moves_left < MAX_MOVES_OF_CHANGE:
        moves[moves > state.moves_left] = np.inf
    # A change may need no move, or take some back, so the divisor has a positive lower limit.
    growth /= moves.clip(state.min_charged_moves, np.inf)

    if state.row_sums is not None:
        _forbid_breaking_rows(state.row_sums, layers, growth, changes_at)

    row, column = np.divmod(growth.reshape(len(growth), -1).argmin(axis=1), growth.shape[2])
    best = (np.arange(len(row)), row, column)
    changes = np.zeros(len(layers), CHANGE)
    changes["gain"] = -growth[best]
    best_moves = moves[best]
    changes["moves"] = np.minimum(best_moves, MAX_MOVES_OF_CHANGE)  # Infinity is no integer.
    changes["slots"], changes["experts"] = changes_at(*best)
    return changes


def _forbid_breaking_rows(
    row_sums: RowSums, layers: IntArray, growth: Float32Array, changes_at: _ChangesAt
) -> None:
    """Take the gain from changes that break a row, until the best of each table keeps them all."""
    lowest = growth.min(axis=(1, 2), initial=0)
    for share in TESTED_GAIN_SHARES:
        is_tested = growth < share * lowest[:, None, None]
        is_tested[lowest == 0] = False
        tested = np.unravel_index(np.flatnonzero(is_tested), growth.shape)
        table = tested[0]

        is_admitted = row_sums.admit(layers[table], *changes_at(*tested))
        growth[tested] = np.where(is_admitted, growth[tested], 0)
        lowest[table[is_admitted]] = 0
        if not lowest.any():
            return


def better(first: np.ndarray, second: np.ndarray) -> np.ndarray:
    """Return, for each layer, the change with the higher gain."""
    is_first_better = first["gain"] >= second["gain"]
    return np.where(is_first_better, first, second)
