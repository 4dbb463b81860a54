"""Makes layers meet the rules with few changes, by one LP each.

The program has the rows of `proofs/rule_conflicts.py`, and no loads. It keeps as many replicas as
it can, and prefers heavy ones. Its solution is nearly always integral; otherwise an ILP follows.
"""

from collections.abc import Iterator, Sequence

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.base.errors import PicklableError
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.proofs.rule_conflicts import LayerRows, layer_rows
from planner.models.expert_placement.view import View, holdings
from planner.solvers.contract import Run
from planner.solvers.engines.highs import solve_lp
from planner.solvers.engines.outcome import Outcome, Status

_TOTAL_BONUS = 0.5
"""The most that a layer gains for its loads. Keeping one more replica gains 1, and so wins."""
_SMALL_PROGRAM = 2000
"""Columns up to which a program is solved whole at once."""
_GPU_STRIDE = 8
"""A larger one first offers each expert one in so many GPUs."""
_INTEGRALITY = 1e-9
"""The distance from an integer up to which a value counts as that integer."""


class UnrepairedLayerError(PicklableError):
    """No placement of a layer was found; the solver's `outcome` says whether one may exist."""

    def __init__(self, layer: int, outcome: Outcome) -> None:
        super().__init__(f"MoE layer {layer} was not repaired")
        self.layer, self.outcome = layer, outcome


def broken_layers(view: View, rules: Sequence[Rule], copies: FloatArray) -> BoolArray:
    """Return [L]: whether a layer has a part in a violated row, given a placement's `copies`."""
    is_broken = np.zeros(view.layers, dtype=bool)
    for rule in rules:
        violated = rule.matrix[rule.excess(copies) > 0]
        is_broken[violated.indices // (view.gpus * view.experts)] = True
        if not np.diff(violated.indptr).all():  # A row without entries belongs to every layer.
            is_broken[:] = True
    return is_broken


def repaired_layers(
    view: View, rules: Sequence[Rule], placed: IntArray, layers: IntArray, run: Run
) -> IntArray:
    """Return [n, G, c]: for n `layers` of `placed`, the nearest that meet the rules and limits.

    `placed` may have any number of slots, and empty ones. Raises `UnrepairedLayerError`.
    """
    repaired = np.empty((len(layers), view.gpus, view.slots), dtype=np.int64)
    for index, layer in enumerate(layers.tolist()):
        is_held = holdings(placed[layer], view.experts)
        copies = _nearest_copies(view, layer_rows(view, rules, layer), layer, is_held, run)
        expert_of_column = np.tile(np.arange(view.experts), view.gpus)
        repaired[index] = expert_of_column.repeat(copies).reshape(view.gpus, view.slots)
    return repaired


def _nearest_copies(
    view: View, rows: LayerRows, layer: int, is_held: BoolArray, run: Run
) -> IntArray:
    """Return the replicas [G E] of a layer whose GPUs now have the experts `is_held` [G, E]."""
    replica_load = view.profile.weights[layer] / np.maximum(is_held.sum(axis=0), 1)
    bonus = _TOTAL_BONUS / view.slots_per_layer * replica_load / (replica_load.max() or 1.0)
    cost = np.zeros(len(rows.most))
    cost[: is_held.size] = -(is_held + bonus).ravel()

    for is_free in _neighbourhoods(view, is_held):
        restricted = rows._replace(matrix=rows.matrix[:, is_free], most=rows.most[is_free])
        outcome = integer_solution(restricted, cost[is_free], run)
        if outcome.status is not Status.INFEASIBLE:
            break
    if outcome.values is None:
        raise UnrepairedLayerError(layer, outcome)

    values = np.zeros(len(cost), dtype=np.int64)
    values[is_free] = np.rint(outcome.values)
    return values[: is_held.size]


def _neighbourhoods(view: View, is_held: BoolArray) -> Iterator[BoolArray]:
    """Yield ever larger masks of the columns that need not be 0; the last has them all."""
    # Groups first stay on their nodes, which keeps the nodes balanced and the LP integral.
    has_group = np.zeros(0, dtype=bool)
    if groups := view.confined_groups:
        by_node_and_group = is_held.reshape(view.nodes, -1, groups, view.experts // groups)
        has_group = by_node_and_group.any(axis=(1, 3)).ravel()

    # The descent will move most replicas anyway, so a few GPUs for each expert usually suffice.
    if is_held.size > _SMALL_PROGRAM and not view.counts_moves:
        gpu, expert = np.indices(is_held.shape)
        yield np.append(is_held | ((gpu + expert) % _GPU_STRIDE == 0), has_group)

    if groups:
        yield np.append(np.ones_like(is_held), has_group)
    yield np.ones(is_held.size + has_group.size, dtype=bool)


def integer_solution(rows: LayerRows, cost: FloatArray, run: Run) -> Outcome:
    """Minimise `cost` over the integer solutions of some rows; the LP is tried first."""
    arrays = (cost, rows.matrix, rows.lower, rows.upper, np.zeros(len(cost)), rows.most)
    # On so easy a program, presolve and reading the basis would take longer than the simplex.
    options = {"presolve": "off"}
    outcome = solve_lp(*arrays, run=run, method="simplex", crossover=False, options=options)
    if outcome.values is None:
        return outcome

    is_integral = abs(outcome.values - np.rint(outcome.values)).max() <= _INTEGRALITY
    if is_integral:
        return outcome
    return solve_lp(*arrays, run=run, integrality=np.ones(len(cost), dtype=bool))
