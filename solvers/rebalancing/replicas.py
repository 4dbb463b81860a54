"""Apportionment of replicas by EPLB's greedy rule, starting from an existing placement.

A placement [L, G, c] holds one of E experts in each of c slots of G GPUs in L layers. An expert
in several slots has several *replicas*, which share its load equally. DeepSeek's load balancer EPLB
gives each redundant slot to the expert with the highest load per replica. `apportion` approaches
the same replica counts by reassigning one slot at a time, so that few weights have to be copied.

The module also has the helpers that count the replicas in a placement.
"""

import numpy as np

from planner.solvers.rebalancing import BoolArray, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast

RISK = 1.0
"""Standard deviations that are added to an expert's mean load. A tuning value."""
TIE_BREAK = 1e-3
"""Weight of a GPU's other load in the choice of a slot. It is small, to decide only near ties."""


def tally(items: IntArray, size: int, weights: np.ndarray | None = None) -> np.ndarray:
    """Return [..., size]: the count, or total weight, of each item along the last axis."""
    rows = items.reshape(-1, items.shape[-1])
    # Each row gets its own range of bins, so that one `bincount` serves all rows.
    bins = (rows + size * np.arange(len(rows))[:, None]).ravel()
    totals = np.bincount(bins, None if weights is None else weights.ravel(), size * len(rows))
    return totals.reshape(*items.shape[:-1], size)


def holds(slots: IntArray, size: int) -> BoolArray:
    """Return [..., size]: whether each of `size` items occurs along the last axis of `slots`."""
    occurs = np.zeros((*slots.shape[:-1], size), dtype=bool)
    np.put_along_axis(occurs, slots, True, axis=-1)
    return occurs


def occurrences(slots: IntArray) -> IntArray:
    """Return how often each slot's expert occurs before it: [5, 2, 5, 5] gives [0, 0, 1, 2]."""
    # After a stable sort, that number is the distance from the start of the run of equal experts.
    order = slots.argsort(kind="stable")
    starts_run = np.diff(np.take_along_axis(slots, order, axis=-1), prepend=0) != 0
    position = np.arange(slots.shape[-1])
    run_start = np.maximum.accumulate(np.where(starts_run, position, 0), axis=-1)

    counts = np.empty_like(slots)
    np.put_along_axis(counts, order, position - run_start, axis=-1)
    return counts


def even_shares(placed: IntArray) -> FloatArray:
    """Return [n, G, c]: one over the number of replicas of each slot's expert, for n layers."""
    bins = placed + (placed.max() + 1) * np.arange(len(placed))[:, None, None]
    return np.asarray(1 / np.bincount(bins.ravel())[bins])


def apportion(
    forecast: Forecast,
    placed: IntArray,
    allowed: BoolArray,
    hysteresis: float = 1e-9,
    max_moves: float = np.inf,
    gpu_moves: IntArray | None = None,
    small_replica: float = 0.0,
) -> IntArray:
    """Return the placement [L, G, c] with better replica counts.

    In each round and layer, the expert with the highest load per replica (the *taker*) gets one
    more slot. That slot comes from the expert (the *donor*) whose remaining replicas would be the
    lightest. No GPU receives an expert that it already has. If the taker cannot enter any slot that
    may be freed, it takes a slot of another GPU, whose expert moves into the freed slot instead.

    Parameters
    ----------
    forecast
        The distribution of the experts' loads.
    placed
        [L, G, c] placement to start from.
    allowed
        [L, G, E]: whether a GPU may receive an expert.
    hysteresis
        Amount by which a reassignment must lighten the heaviest replica of the two experts,
        relative to the mean load of a GPU.
    max_moves
        Limit on the slots that change, in all layers together.
    gpu_moves
        [L, G] limit on the slots that change on each GPU; `None` for no limit.
    small_replica
        Replicas up to this fraction of a GPU's mean load are not split further.
    """
    layer_count, gpus, slots_per_gpu = placed.shape
    experts = allowed.shape[2]
    load = forecast.mean + RISK * np.sqrt(forecast.variance)  # [L, E]
    mean_gpu_load = forecast.mean.sum(axis=1) / gpus  # [L]
    min_gain = hysteresis * mean_gpu_load

    # The rounds update the expert in each slot and, for each expert [L, E], its number of replicas,
    # its load per replica, and what that load would be after it has donated a slot.
    slots = placed.reshape(layer_count, -1).copy()  # [L, G c]
    counts = tally(slots, experts)
    replica_load = load / counts
    load_if_donor = _replica_load_with_one_fewer(load, counts)

    # They also update which experts each GPU may still receive, and in how many slots.
    may_receive = allowed & ~holds(placed, experts)  # [L, G, E]
    gpu_moves_left = np.full((layer_count, gpus), np.inf)
    if gpu_moves is not None:
        gpu_moves_left = gpu_moves.astype(float)

    # Among slots that are otherwise equal, the one whose GPU has the least other load is chosen.
    slot_load = replica_load[np.arange(layer_count)[:, None, None], placed]
    other_load = slot_load.sum(axis=2, keepdims=True) - slot_load
    tie_break = TIE_BREAK * other_load.reshape(slots.shape)

    while max_moves >= 1:
        # A layer continues while its heaviest replica is not small, and outweighs by `min_gain`
        # the replicas that the best donor would be left with.
        threshold = np.maximum(load_if_donor.min(axis=1) + min_gain, small_replica * mean_gpu_load)
        layers = np.flatnonzero(replica_load.max(axis=1) > threshold)
        if not len(layers):
            break

        # For the n layers that continue, `donor_load` [n, G c] is the load per replica that a
        # slot's expert would have without that slot.
        taker = replica_load[layers].argmax(axis=1)  # [n]
        flat_expert_of_slot = slots[layers] + experts * layers[:, None]  # Indexes [L, E].
        donor_load = load_if_donor.take(flat_expert_of_slot)

        # A slot can be freed if that load stays `min_gain` below the taker's, and its GPU is
        # allowed for the taker. A slot can host the taker if its GPU is allowed and does not have
        # the taker yet. In both cases, the GPU must have a move left.
        has_moves = gpu_moves_left[layers] > 0  # [n, G]
        can_free = donor_load < (replica_load[layers, taker] - min_gain[layers])[:, None]
        can_free &= (allowed[layers, :, taker] & has_moves).repeat(slots_per_gpu, axis=1)
        can_host = (may_receive[layers, :, taker] & has_moves).repeat(slots_per_gpu, axis=1)

        # A zero load takes the taker out of later rounds. It is recomputed below if a slot is
        # found, so only a taker without a slot is not tried again.
        replica_load[layers, taker] = 0
        if not can_free.any():
            continue
        freed, target, moves = _choose_slots(
            slots[layers], donor_load, tie_break[layers], can_free, can_host, may_receive, layers
        )

        # The layers use up `max_moves` in their order. Drop those that make no reassignment.
        is_made = (moves > 0) & (moves.cumsum() <= max_moves)
        max_moves -= moves[is_made].sum()
        layers, taker, freed, target = (array[is_made] for array in (layers, taker, freed, target))

        donor = slots[layers, freed]
        counts[layers, taker] += 1
        counts[layers, donor] -= 1
        both = (layers, np.array([taker, donor]))  # Indexes [L, E] at the two experts of a layer.
        replica_load[both] = load[both] / counts[both]
        load_if_donor[both] = _replica_load_with_one_fewer(load[both], counts[both])

        # The taker gets `target`. Unless that is the freed slot, its old expert moves to `freed`.
        slots[layers, freed] = slots[layers, target]
        slots[layers, target] = taker
        changed_slots = np.array([freed, target])
        changed_gpus = changed_slots // slots_per_gpu
        may_receive[layers, changed_gpus, slots[layers, changed_slots]] = False
        # A direct move lists its GPU twice, but numpy subtracts only once at a repeated index.
        gpu_moves_left[layers, changed_gpus] -= 1

    return slots.reshape(placed.shape)


def _choose_slots(
    slots: IntArray,
    donor_load: FloatArray,
    tie_break: FloatArray,
    can_free: BoolArray,
    can_host: BoolArray,
    may_receive: BoolArray,
    layers: IntArray,
) -> tuple[IntArray, IntArray, IntArray]:
    """Return, for n `layers`, the donor's slot, the taker's slot, and the moves that this takes.

    The moves are 1 if the two slots are the same, 2 if they differ, and 0 if no slots qualify.
    The arguments up to `can_host` are [n, G c], by slot, and `may_receive` is [L, G, E].
    """
    # If possible, the taker goes directly into the freed slot.
    cost = donor_load + tie_break
    freed, is_direct = _cheapest_slot(cost, can_free & can_host)
    moves = np.where(is_direct, 1, 0)
    if not can_free[~is_direct].any():  # The remaining layers have no slot to free.
        return freed, freed, moves

    # Engines start with all redundant slots on a few GPUs, which soon hold the taker. It then
    # displaces an expert of another GPU into the freed slot: an ejection chain of two moves.
    slots_per_gpu = slots.shape[1] // may_receive.shape[1]
    chain_freed, has_freed = _cheapest_slot(cost, can_free)
    freed_gpu = chain_freed[:, None] // slots_per_gpu
    # The taker can displace an expert only if the GPU of the freed slot may receive that expert.
    can_displace = can_host & may_receive[layers[:, None], freed_gpu, slots]
    chain_target, has_target = _cheapest_slot(tie_break, can_displace)

    moves[~is_direct & has_freed & has_target] = 2
    return np.where(is_direct, freed, chain_freed), np.where(is_direct, freed, chain_target), moves


def _replica_load_with_one_fewer(load: FloatArray, counts: IntArray) -> FloatArray:
    """Return each expert's load per replica if it loses one; infinite if it has only one."""
    return np.where(counts > 1, load / np.maximum(counts - 1, 1), np.inf)


def _cheapest_slot(cost: FloatArray, is_eligible: BoolArray) -> tuple[IntArray, BoolArray]:
    """Return each layer's eligible slot of lowest cost, and whether the layer has such a slot."""
    return np.where(is_eligible, cost, np.inf).argmin(axis=1), np.asarray(is_eligible.any(axis=1))
