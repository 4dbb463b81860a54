"""Baselines for gradient compression: one choice for all layers, and L-GreCo (arXiv 2210.17357).

A plan is an array `chosen` with the column of each layer's choice in the view's tables of size and
error, and `of` reads these entries from a table.
"""

from collections import Counter

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import refuse
from planner.models.gradient_compression.instance import GradientCompression, of
from planner.solvers.contract import Answer, Run
from planner.solvers.gradient_compression.prices import make_answer

MAX_UNIFORM_CANDIDATES = 256
"""Choices that `uniform` tries; it takes those that most layers have."""
DEFAULT_CELLS = 10_000
MAX_CELLS = 10**6
MAX_TABLE_ENTRIES = 10**8
"""Limit on layers x cells in L-GreCo's table, which then takes 400 MB."""


def uniform(instance: GradientCompression, run: Run) -> Answer:
    """Return the instance's `uniform` choice for all layers, or else the best such plan."""
    view = instance.view
    if instance.uniform:
        names = [instance.uniform]
    else:
        layers_with = Counter(name for choices in view.choices for name in choices)
        names = [name for name, _ in layers_with.most_common(MAX_UNIFORM_CANDIDATES)]

    def error_then_objective(chosen: IntArray) -> tuple[float, float]:
        # All plans within the budget tie on the error, so the objective decides among them.
        return max(of(view.error, chosen).sum(), instance.error_limit), view.value(chosen)

    best = min((view.uniform(name) for name in names), key=error_then_objective)
    return make_answer(view, run, best, proof=None)


def l_greco(instance: GradientCompression, run: Run) -> Answer:
    """Return the smallest plan whose errors fit the budget when rounded up to a grid of cells.

    If there is no such plan, or the time runs out, return the uniform plan.
    """
    view = instance.view
    cells = run.options.get("cells", DEFAULT_CELLS)
    max_cells = min(MAX_CELLS, MAX_TABLE_ENTRIES // len(view.layers))
    if type(cells) is not int or not 1 <= cells <= max_cells:
        fix = f"Give an integer from 1 to {max_cells}."
        raise refuse("option-value", f"`cells` is {cells!r}", fix, "cells")

    positive_budget = max(instance.error_budget, 1e-200)
    error_cells = np.ceil(view.error * cells / positive_budget)
    chosen = _solve_knapsack(view.size, error_cells, cells, run)
    if chosen is None:
        return uniform(instance, run)
    return make_answer(view, run, chosen, proof=None)


def _solve_knapsack(
    size: FloatArray, error_cells: FloatArray, cells: int, run: Run
) -> IntArray | None:
    """Solve the multiple-choice knapsack by dynamic programming over the cells of error used."""
    layers = len(size)

    # min_size[c] is the smallest size of the layers so far within c cells of error, and
    # best_choice[layer, c] is that layer's choice in such a plan.
    min_size = np.zeros(cells + 1)
    best_choice = np.zeros((layers, cells + 1), np.int32)
    for layer in range(layers):
        if run.stopping():
            return None

        previous_min_size = min_size
        min_size = np.full(cells + 1, np.inf)
        for choice in np.flatnonzero(error_cells[layer] <= cells):
            needed = int(error_cells[layer, choice])
            size_with_choice = previous_min_size[: cells + 1 - needed] + size[layer, choice]
            is_better = size_with_choice < min_size[needed:]
            best_choice[layer, needed:][is_better] = choice
            np.minimum(min_size[needed:], size_with_choice, out=min_size[needed:])

    if np.isinf(min_size[cells]):
        return None

    # Trace the plan back from the last layer.
    chosen = np.zeros(layers, np.int64)
    cells_left = cells
    for layer in reversed(range(layers)):
        chosen[layer] = best_choice[layer, cells_left]
        cells_left -= int(error_cells[layer, chosen[layer]])
    return chosen
