"""Re-planning under a budget of moves: greedy descent, then a multiple-choice knapsack.

Moves may have a price, a total limit, and a limit per GPU and layer. The cost of a layer is its
peak GPU load. If `view.sums_steps`, it is the sum of the peaks of all recorded inference steps, and
otherwise the peak under the total loads.

1. `repair_current` makes the current placement feasible with few moves, as after a GPU failure.
2. A descent from there gives each layer a sequence of candidates that trade moves for peak load.
3. A knapsack picks one candidate per layer, at the lowest cost within the total limit.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.loads import split_peaks, step_peaks
from planner.models.expert_placement.costs.objectives import moves
from planner.models.expert_placement.view import View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.search.load.migration_start import repair_current
from planner.solvers.expert_placement.search.load.step_search import constraints, objective_forecast
from planner.solvers.rebalancing.neighbourhood import Neighbourhood
from planner.solvers.rebalancing.replicas import even_shares
from planner.solvers.rebalancing.rows import Rows
from planner.solvers.rebalancing.search import THOROUGH, Effort, descend

SOURCES = 4
"""The descent picks the best change from this many of the busiest GPUs.

A wider choice needs fewer moves for the same gain.
"""
DISCOUNT = 0.5
"""Share of a move's price that the descent charges; the knapsack then decides where to stop."""
CHECKPOINTS = 8
"""Placements of a descent that are evaluated on every step; all of them would take too long."""
SPARE_MOVES = 3
"""Moves per layer by which the descent on total loads may exceed `limits.moves`.

It minimises a smooth surrogate of the peak, so the knapsack gains from extra candidates.
"""


class _Candidates(NamedTuple):
    """The n placements of one layer among which the knapsack chooses."""

    placed: IntArray
    """[n, G, c] expert in each slot."""
    moves: IntArray
    """[n] moves from the current placement."""
    costs: FloatArray
    """[n] objective including the price of the moves; infinite if a GPU has too many moves."""


def plan_migration(
    view: View,
    fresh: IntArray,
    run: Run,
    start: IntArray | None = None,
    depth: Effort = THOROUGH,
    rows: Rows | None = None,
) -> IntArray | None:
    """Return a placement with low peaks and few moves; `None` if no candidate meets the limits.

    Parameters
    ----------
    view
        The instance as arrays.
    fresh
        [L, G, c] placement planned without regard to moves. Its layers are further candidates.
    run
        Tells the descent when to stop.
    start
        The result of `repair_current`, if the caller already has it.
    depth
        How much of its neighbourhood the descent searches.
    rows
        The user's rules, which `fresh` and a given `start` must meet.
    """
    if start is None:
        start = repair_current(view, fresh)
    trajectories = _descend_from(view, start, depth, run, rows)
    may_use_fresh = _may_use_fresh(view, run)

    candidates = []
    for layer, trajectory in enumerate(trajectories):
        # The candidates are points along the descent, its end, and `fresh` if that may be used.
        # A second copy of the end fills the place of a `fresh` that may not.
        stride = len(trajectory) // CHECKPOINTS + 1 if view.sums_steps else 1
        end = trajectory[-1]
        placements = [*trajectory[:-1:stride], end, fresh[layer] if may_use_fresh else end]
        candidates.append(_evaluate_candidates(view, layer, np.array(placements)))

    chosen = _knapsack(candidates, view.fields.limits.moves)
    if chosen is None:
        return None
    return np.array([candidates[layer].placed[option] for layer, option in enumerate(chosen)])


def _may_use_fresh(view: View, run: Run) -> bool:
    """Return whether the placement that ignores moves competes with those of the descent."""
    has_move_limit = view.fields.limits_moves  # In total, or per GPU.
    if has_move_limit:
        return True  # It may be the only candidate that meets the limit.
    if view.move_price > 0:
        # It could beat an interrupted descent merely because that did not get far. The user would
        # then pay for many moves that a finished descent does not need.
        has_descent_finished = run.stopping() is None
        return has_descent_finished
    return True  # Moves are free.


def _descend_from(
    view: View, start: IntArray, depth: Effort, run: Run, rows: Rows | None
) -> list[list[IntArray]]:
    """Return, for each layer, the placements [G, c] that a descent from `start` passes through."""
    limits = constraints(view, start, view.held_now, rows=rows)
    state = Neighbourhood(objective_forecast(view), limits, start)

    # The moves that made `start` feasible are already spent.
    budget = view.fields.limits.moves
    if budget is not None:
        budget -= int(moves(view, start).sum())
        if not view.sums_steps:
            budget += SPARE_MOVES * view.layers

    # After each change, `descend` appends the layer's new placement to its trajectory.
    trajectories = [[layer] for layer in start]
    effort = depth._replace(sources=SOURCES)
    descend(
        state,
        effort,
        max_moves=budget,
        price=DISCOUNT * view.move_price,
        should_stop=run.stopping,
        trajectories=trajectories,
    )
    return trajectories


def _evaluate_candidates(view: View, layer: int, placed: IntArray) -> _Candidates:
    """Return the placements [n, G, c] of one layer with their moves and exact costs."""
    if view.sums_steps:
        # `shares` [n, G, c] is each slot's share of its expert's tokens. The serving engine may
        # have a `rule` for dividing them among the replicas; otherwise the shares are equal.
        shares = view.rule.shares(placed) if view.rule else even_shares(placed)
        tokens = view.profile.by_step(layer)  # [steps, E]
        peak_by_step = step_peaks(tokens, placed, shares, view.speed)  # [n, steps]
        peaks = peak_by_step.sum(axis=1)
    else:
        total_loads = np.tile(view.profile.weights[layer], (len(placed), 1))  # [n, E]
        peaks = split_peaks(view, total_loads, placed)  # [n]

    # `holdings` [n, G, E] says whether a GPU holds an expert, so `gpu_moves` is [n, G].
    gpu_moves = (holdings(placed, view.experts) & ~view.held_now[layer]).sum(axis=2)
    total_moves = gpu_moves.sum(axis=1)
    costs = peaks + view.move_price * total_moves
    gpu_limit = view.fields.limits.moves_per_gpu
    if gpu_limit is not None:
        costs[gpu_moves.max(axis=1) > gpu_limit] = np.inf
    return _Candidates(placed, total_moves, costs)


def _knapsack(layers: list[_Candidates], budget: int | None) -> list[int] | None:
    """Return the option of each layer that minimises the total cost within `budget` moves.

    This is a multiple-choice knapsack, solved by dynamic programming. `None` means infeasible.
    """
    if any(np.isinf(layer.costs).all() for layer in layers):
        return None

    cheapest = [int(layer.costs.argmin()) for layer in layers]
    moves_needed = sum(layer.moves[option] for layer, option in zip(layers, cheapest, strict=True))
    if budget is None or moves_needed <= budget:
        return cheapest

    # `best[m]` is the lowest cost of the layers so far with at most m moves, and `choices[l, m]`
    # the option of layer l that attains it.
    best = np.zeros(budget + 1)
    choices = np.zeros((len(layers), budget + 1), dtype=np.int32)
    for layer, choice in zip(layers, choices, strict=True):
        previous_best = best
        best = np.full(budget + 1, np.inf)
        for option in np.flatnonzero(layer.moves <= budget):
            used = layer.moves[option]
            total = previous_best[: budget + 1 - used] + layer.costs[option]
            choice[used:][total < best[used:]] = option
            np.minimum(best[used:], total, out=best[used:])
    if np.isinf(best[budget]):
        return None

    # Backtrack from the last layer.
    chosen = []
    moves_left = budget
    for layer, choice in zip(layers[::-1], choices[::-1], strict=True):
        chosen.append(int(choice[moves_left]))
        moves_left -= int(layer.moves[chosen[-1]])
    return chosen[::-1]
