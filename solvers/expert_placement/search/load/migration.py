"""Re-planning under a budget of moves: greedy descent, then a multiple-choice knapsack.

A move is a replica that a GPU has to fetch. Descent from the current placement gives each layer a
sequence of candidates that trade moves for peak load, and the knapsack picks one per layer. A
placement [L, G, c] holds the expert in each of c slots of G GPUs in L layers.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs.objectives import moves, split_peaks, step_peaks
from planner.models.expert_placement.evaluation.violations import surplus_groups
from planner.models.expert_placement.view import BoolArray, View, holdings
from planner.solvers.contract import Run
from planner.solvers.expert_placement.common.pins import assign_groups, repair_layer_pins
from planner.solvers.expert_placement.common.symmetry import linear_assignment
from planner.solvers.expert_placement.search.load.step_search import constraints, step_forecast
from planner.solvers.rebalancing.forecast import Forecast
from planner.solvers.rebalancing.neighbourhood import Neighbourhood
from planner.solvers.rebalancing.replicas import even_shares
from planner.solvers.rebalancing.search import THOROUGH, Effort, descend

SOURCES = 4
"""See `Effort.sources`."""
DISCOUNT = 0.5
"""Share of the move penalty that the descent charges; the knapsack then decides where to stop."""
CHECKPOINTS = 8
"""Placements of a descent that are evaluated on every step; all of them would take too long."""
SPARE_MOVES = 3
"""Moves per layer by which the descent on exact loads may exceed `limits.moves`.

It minimises a smooth surrogate of the peak, so the knapsack gains from extra candidates.
"""


def plan_migration(
    view: View,
    fresh: IntArray,
    run: Run,
    starts: IntArray | None = None,
    depth: Effort = THOROUGH,
) -> IntArray | None:
    """Return a placement with low peaks plus move penalties; `None` if none meets the limits.

    Each layer comes from its descent or from `fresh`, a placement planned without regard to moves.
    `starts` is the result of `repair_current`, if the caller has it.
    """
    starts = repair_current(view, fresh) if starts is None else starts
    limits, weights = view.fields.limits, view.profile.weights
    forecast = step_forecast(view) if view.sums_steps else Forecast.exact(weights)
    budget = limits.moves
    if budget is not None:
        budget += 0 if view.sums_steps else SPARE_MOVES * view.layers
        budget -= int(moves(view, starts).sum())
    state = Neighbourhood(forecast, constraints(view, starts, view.held), starts)
    paths = [[start] for start in starts]
    descend(
        state, depth._replace(sources=SOURCES), budget, DISCOUNT * view.price, run.stopping, paths
    )
    # Beside an unfinished descent, `fresh` would win with many moves that are not needed.
    excludes_fresh = view.price > 0 and not view.fields.limits_moves and run.stopping()
    options, counts, costs = [], [], []
    for layer, path in enumerate(paths):
        stride = len(path) // CHECKPOINTS + 1 if view.sums_steps else 1
        placed = np.array(
            [*path[:-1:stride], path[-1], path[-1] if excludes_fresh else fresh[layer]]
        )
        by_gpu = (holdings(placed, view.experts) & ~view.held[layer]).sum(axis=2)
        cost = _candidate_costs(view, layer, placed) + view.price * by_gpu.sum(axis=1)
        if limits.moves_per_gpu is not None:
            cost[by_gpu.max(axis=1) > limits.moves_per_gpu] = np.inf
        options.append(placed)
        counts.append(by_gpu.sum(axis=1))
        costs.append(cost)
    chosen = _knapsack(counts, costs, limits.moves)
    if chosen is None:
        return None
    return np.array([options[layer][option] for layer, option in enumerate(chosen)])


def _candidate_costs(view: View, layer: int, placed: IntArray) -> FloatArray:
    """Return the objective of placements [n, G, c] of one layer, without the move penalty."""
    if not view.sums_steps:
        return split_peaks(view, np.tile(view.profile.weights[layer], (len(placed), 1)), placed)
    steps, shares = view.profile.by_step(layer), (view.rule.shares if view.rule else even_shares)
    return np.asarray(step_peaks(steps, placed, shares(placed), view.speed).sum(axis=1))


def _knapsack(
    sizes: list[IntArray], costs: list[FloatArray], budget: int | None
) -> list[int] | None:
    """Pick one option per layer at minimum cost within `budget` moves, by dynamic programming."""
    cheapest_options = [int(row.argmin()) for row in costs]
    if any(np.isinf(row).all() for row in costs):
        return None
    if (
        budget is None
        or sum(row[option] for row, option in zip(sizes, cheapest_options, strict=True)) <= budget
    ):
        return cheapest_options
    best, choices = np.zeros(budget + 1), np.zeros((len(sizes), budget + 1), dtype=np.int32)
    for counts, values, choice in zip(sizes, costs, choices, strict=True):
        before, best = best, np.full(budget + 1, np.inf)
        for option in np.flatnonzero(counts <= budget):
            count = counts[option]
            total = before[: budget + 1 - count] + values[option]
            choice[count:][total < best[count:]] = option
            np.minimum(best[count:], total, out=best[count:])
    if np.isinf(best[budget]):
        return None
    chosen = []
    for counts, choice in zip(sizes[::-1], choices[::-1], strict=True):
        chosen.append(int(choice[budget]))
        budget -= int(counts[chosen[-1]])
    return chosen[::-1]


def repair_current(view: View, fresh: IntArray) -> IntArray:
    """Return the current placement, made feasible with few moves."""
    current = view.current
    assert current is not None
    is_feasible = np.asarray(
        (view.held.sum(axis=1).min(axis=1) > 0) & (current.min(axis=(1, 2)) >= 0)
    )
    is_feasible &= current.shape == fresh.shape
    if view.fields.limits.distinct_gpus:
        is_feasible &= (view.held.sum(axis=2) == view.slots).all(axis=1)
    if view.groups:
        is_feasible &= (surplus_groups(view, current) <= 0).all(axis=1)
    if view.allowed is not None:
        is_feasible &= ~(view.held & ~view.allowed).any(axis=(1, 2))
    return np.array(
        [
            current[layer] if ok else _repair_layer(view, layer, fresh[layer])
            for layer, ok in enumerate(is_feasible)
        ]
    )


def _repair_layer(view: View, layer: int, fresh: IntArray) -> IntArray:
    """Give each expert one slot by linear assignment, then fill the other slots greedily."""
    held, weights = view.held[layer], view.profile.weights[layer]
    allowed, distinct = _allowed_gpus(view, layer, held), view.fields.limits.distinct_gpus
    if view.allowed is not None and repair_layer_pins(view, layer, fresh, allowed) is None:
        allowed = _allowed_gpus(view, layer, holdings(fresh, view.experts))
    held = held & allowed
    kept = held.sum(axis=1) if distinct else np.where(held.any(axis=1), view.slots, view.slots - 1)
    # A slot beyond those that a GPU can fill from its own takes a move whatever comes into it.
    is_open = (np.arange(view.slots) >= kept[:, None]).reshape(-1, 1)
    is_held = held.repeat(view.slots, axis=0)
    costs = np.where(is_open, 0.5 / view.width, ~is_held * 1.0)
    # Among equals, heavy experts that were lost go to light GPUs.
    load = held @ (weights / np.maximum(held.sum(axis=0), 1)) / view.speed
    tie_break = np.outer(load.repeat(view.slots), weights) * ~is_held
    costs += 0.1 / view.width * tie_break / max(tie_break.max(), 1e-300)
    if (limit := view.fields.limits.moves_per_gpu) is not None:
        # Only a GPU's last slots, the open ones among them, should receive experts.
        is_closed = np.tile(np.arange(view.slots) < view.slots - limit, view.gpus)
        costs[is_closed[:, None] & ~is_held] += view.width
    costs[~allowed.repeat(view.slots, axis=0)] = np.inf
    slots = np.full((view.gpus, view.slots), -1)
    slots.ravel()[linear_assignment(costs.T)] = np.arange(view.experts)
    replicas = np.ones(view.experts)
    for gpu, slot in np.argwhere(slots < 0):
        is_present = holdings(slots[gpu], view.experts)
        # Prefer experts that need no move: one held before, then a repeat, then any other.
        preferences = (
            held[gpu] & ~is_present,
            is_present & (not distinct),
            allowed[gpu] & ~is_present,
        )
        options = np.flatnonzero(next(mask for mask in preferences if mask.any()))
        slots[gpu, slot] = expert = options[(weights / replicas)[options].argmax()]
        replicas[expert] += 1
    return slots


def _allowed_gpus(view: View, layer: int, held: BoolArray) -> BoolArray:
    """Return [G, E]: where experts may be if each group takes the node that holds most of it."""
    if not view.groups:
        return np.ones_like(held) if view.allowed is None else view.allowed[layer]
    by_group = held.reshape(view.nodes, -1, view.groups, view.experts // view.groups)
    return assign_groups(view, layer, by_group.sum(axis=(1, 3)))
