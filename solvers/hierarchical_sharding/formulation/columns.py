"""Columns of the knapsack: the options that become variables, and their values in a solution.

An option is a sharding that a layer may take, and its variable counts the layers that do. Its four
`terms` are one layer's seconds in the forward pass, in the backward pass and once per step, and its
bytes of state.
"""

from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.costs.options import LayerOptions
from planner.models.hierarchical_sharding.view import View
from planner.solvers.hierarchical_sharding.common.branches import Branch, branch_terms


@dataclass(frozen=True, slots=True)
class ClassColumns:
    """The options of one layer class that become variables."""

    layers: int
    """Number of layers in the class."""
    terms: FloatArray
    """The options' costs, shape (options, 4)."""
    groups: Sequence[frozenset[Hashable]]
    """Groups of more than one device by option; empty where their number is not limited."""


def class_columns(
    view: View,
    branch: Branch,
    options: LayerOptions,
    rows: IntArray,
    groups: Sequence[frozenset[Hashable]],
) -> ClassColumns:
    """Return the columns of some options of a class, in a branch."""
    return ClassColumns(options.layer.count, branch_terms(view, branch, options)[rows], groups)


def layer_counts(x: Sequence[Sequence[Any]]) -> list[IntArray]:
    """Return how many layers take each option, by class, from the solved variables."""
    return [
        np.array([round(variable.varValue) for variable in variables], dtype=np.int64)
        for variables in x
    ]


def total_terms(classes: Sequence[ClassColumns], counts: Sequence[IntArray]) -> FloatArray:
    """Return the terms summed over all layers, 4 entries."""
    by_class = [columns.terms.T @ count for columns, count in zip(classes, counts, strict=True)]
    total: FloatArray = np.sum(by_class, axis=0)
    return total
