"""Lower bounds on the peak GPU loads if changing the current placement has a price or a limit.

Some moves are *forced*, because no valid placement does without them. The others are *optional*,
and each can relieve only a few of the busiest GPUs. `bound_with_moves` divides the budget of moves
among the layers in the most favourable way.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.loads import slot_loads
from planner.models.expert_placement.view import View


def needed_moves(view: View) -> tuple[IntArray, IntArray]:
    """Return lower bounds [L] on the moves of any placement: in total, and to a single GPU.

    Moves are forced by experts that no GPU holds, and by slots that a GPU cannot fill.
    """
    # These masks are [L, G, E].
    can_keep = view.held_now if view.pin_mask is None else view.held_now & view.pin_mask
    lost_experts = (~can_keep.any(axis=1)).sum(axis=1)

    # Without `distinct_gpus` a GPU may repeat an expert, so a single one can fill all its slots.
    min_experts_per_gpu = view.slots if view.fields.limits.distinct_gpus else 1
    shortfall = np.maximum(min_experts_per_gpu - can_keep.sum(axis=2), 0)  # [L, G]

    total = np.maximum(lost_experts, shortfall.sum(axis=1))
    return total, np.maximum(shortfall.max(axis=1), _divide_rounding_up(total, view.gpus))


def _divide_rounding_up(dividend: IntArray, divisor: IntArray | int) -> IntArray:
    return -(-dividend // divisor)


def bound_with_moves(view: View, bounds: FloatArray) -> float:
    """Return a lower bound on the sum of the layers' peaks and of the prices of their moves.

    `bounds` [L] are lower bounds on the peaks that hold for any number of moves. Dividing the
    budget of moves is a multiple-choice knapsack problem, which dynamic programming solves.
    """
    forced_moves, _ = needed_moves(view)
    budget = view.fields.limits.moves

    # [L, G + 1]: the current loads bound the peak too, but only in layers without forced moves.
    current_bounds = np.where(forced_moves[:, None] == 0, _peaks_by_moves(view), 0.0)

    # costs[l, m] bounds the cost of layer l with m optional moves, beyond the forced ones.
    costs = np.maximum(bounds[:, None], current_bounds)
    costs += view.move_price * (forced_moves[:, None] + np.arange(costs.shape[1]))

    # The layers take fewer than `costs.size` optional moves in all. If the budget allows that many,
    # each layer takes its best number.
    if budget is None or budget - forced_moves.sum() >= costs.size:
        return float(costs.min(axis=1).sum())

    # best[b] is the lowest cost of the layers so far with at most b optional moves.
    best = np.zeros(budget - forced_moves.sum() + 1)
    for layer_costs in costs:
        previous = best
        best = previous + layer_costs[0]
        for moves in range(1, min(len(layer_costs), len(best))):
            np.minimum(best[moves:], previous[:-moves] + layer_costs[moves], out=best[moves:])
    return float(best[-1])


def _peaks_by_moves(view: View) -> FloatArray:
    """Return [L, G + 1]: lower bounds on the peak after m = 0 to G moves.

    A GPU that gets no new expert keeps all its experts, and its load falls only if these get more
    replicas elsewhere. So m moves relieve only some of the busiest GPUs, and the next one bounds
    the peak. The last column is 0, and holds for any number of moves.
    """
    current = view.current  # [L, G, slots]: the expert in each slot.
    assert current is not None
    bounds = np.zeros((view.layers, view.gpus + 1))
    slot_count_changes = current.shape[2] != view.slots
    if slot_count_changes or _can_shift_load_without_moves(view):  # The argument above fails.
        return bounds

    loads = slot_loads(view.profile.weights, current).sum(axis=2) / view.speed  # [L, G]
    moves = np.arange(view.gpus)
    for layer, busiest_first in enumerate(np.argsort(-loads, axis=1)):
        # If relieving the 1, 2 and 3 busiest GPUs takes 1, 1 and 2 moves, then 0, 1 and 2 moves
        # relieve 0, 2 and 3 GPUs.
        required_moves = _moves_to_relieve(view, layer, busiest_first)
        relieved_gpus = np.searchsorted(required_moves, moves, side="right")

        peak_by_relieved_gpus = np.append(loads[layer, busiest_first], 0.0)
        bounds[layer, :-1] = peak_by_relieved_gpus[relieved_gpus]
    return bounds


def _can_shift_load_without_moves(view: View) -> bool:
    """Return whether the load of a GPU can fall although no expert is copied."""
    has_spare_slots = view.slots_per_layer > view.experts
    if not has_spare_slots:  # No expert has a second replica to take its load.
        return False
    if not view.fields.limits.distinct_gpus:  # A GPU may change how often it repeats an expert.
        return True
    return not view.splits_evenly  # Unless replicas take equal shares, these shares may change.


def _moves_to_relieve(view: View, layer: int, busiest_first: IntArray) -> IntArray:
    """Return lower bounds on the moves that relieve the k busiest GPUs, for k = 1 to G."""
    k = np.arange(1, view.gpus + 1)

    # Without spare slots, a move relieves only the GPU on which it replaces an expert.
    has_spare_slots = view.slots_per_layer > view.experts
    if not has_spare_slots:
        return k

    # Otherwise it may add a replica, which also relieves every GPU that holds the copied expert.
    # [k, E]: among the k busiest GPUs.
    holders = view.held_now[layer, busiest_first].cumsum(axis=0)
    relieved_per_move = 1 + holders.max(axis=1)
    moves = _divide_rounding_up(k, relieved_per_move)

    # Relieving more GPUs never takes fewer moves.
    return np.maximum.accumulate(moves)
