"""Objective and feasibility of a stack of plans, by batched dense eigenvalues and inverses."""

import numpy as np

from planner.models.base.array_form import Scores
from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.gossip_rates.evaluation.constraints import (
    clock_constraint,
    rate_constraints,
    weight_constraints,
)
from planner.models.gossip_rates.evaluation.objectives import gradient_rate, messages
from planner.models.gossip_rates.input.fields import ACCELERATED, SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import (
    components,
    dense_laplacian,
    edge_forms,
    pseudo_inverse,
)
from planner.models.gossip_rates.laplacian.mixing import error_matrix
from planner.models.gossip_rates.view import NetworkView

MAX_CONDITION = 1e9
"""Condition number of a Laplacian above which rounding errors would show in the objective."""


def score(view: NetworkView, rate: FloatArray, calls: FloatArray) -> tuple[Scores, BoolArray]:
    """Return the scores of rate[plan, edge], and which plans are too ill-conditioned for them."""
    if view.objective in SYNCHRONOUS:
        values = np.linalg.eigvalsh(error_matrix(view.nodes, view.ends, rate))
        # The eigenvalue nearest to 0 belongs to the constant vector.
        is_constant_first = abs(values).argmin(axis=1, keepdims=True) == 0
        smallest = np.where(is_constant_first, values[:, 1:2], values[:, :1])
        value, has_value = abs(values).max(axis=1), np.ones(len(rate), dtype=bool)
        constraints = list(weight_constraints(view, rate, smallest))
    else:
        kept = rate if view.objective == "total_resistance" else rate * view.usable
        has_value = (rate >= 0).all(axis=1) & _is_connected(view, kept > 0)
        value = np.full(len(rate), np.nan)
        value[has_value] = _objective(view, kept[has_value], rate[has_value] @ view.cost)
        constraints = list(rate_constraints(view, rate))
    if view.clock is not None:
        constraints.append(clock_constraint(view, rate, calls))
    is_violated = np.any([each.is_violated.any(axis=1) for each in constraints], axis=0)
    return Scores(value, has_value & ~is_violated), has_value & np.isnan(value)


def _is_connected(view: NetworkView, is_used: BoolArray) -> BoolArray:
    """Return whether each plan connects the nodes, from the disjoint union of their graphs."""
    plan, edge = np.nonzero(is_used)
    union = view.nodes * plan[:, None] + view.ends[edge]
    label = components(view.nodes * len(is_used), union).reshape(-1, view.nodes)
    return np.asarray((label == label[:, :1]).all(axis=1))


def _objective(view: NetworkView, rate: FloatArray, cost: FloatArray) -> FloatArray:
    """Return the objective of connected plans; NaN for ill-conditioned ones."""
    values = np.linalg.eigvalsh(dense_laplacian(view.nodes, view.ends, rate))[:, 1:]
    is_regular = values[:, 0] * MAX_CONDITION > values[:, -1]
    values[~is_regular] = np.nan
    if view.objective == "total_resistance":
        return np.asarray(view.nodes * (1 / values).sum(axis=1))
    connectivity, resistance = values[:, 0].astype(float), np.full(len(rate), np.nan)
    if view.objective not in ACCELERATED or not is_regular.any():
        return np.asarray(connectivity)
    inverse = pseudo_inverse(view.nodes, view.ends, rate[is_regular])
    resistance[is_regular] = edge_forms(inverse, view.ends[view.usable]).max(axis=1)
    if view.objective == "gradient_rate":
        return np.asarray(gradient_rate(connectivity, resistance))
    return np.asarray(messages(connectivity, resistance, cost))
