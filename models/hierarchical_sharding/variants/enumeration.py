"""Reference optimum of small instances, for tests of the searches.

Uniform plans are enumerated. Mixed plans are built layer by layer, keeping the non-dominated
partial sums (the knapsack dynamic program of Nemhauser and Ullmann, 1969), without any solver.
"""

from collections.abc import Hashable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.hierarchical_sharding.costs.lattice import chain_count
from planner.models.hierarchical_sharding.costs.options import (
    GATHER,
    SCATTER,
    STATE,
    TERMS,
    join_options,
    option_batches,
    process_groups,
)
from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans, uniform_front
from planner.models.hierarchical_sharding.frameworks.precision import UNIFORM_ONLY
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.proofs.all_reduce import ROUNDINGS
from planner.models.hierarchical_sharding.view import TIE, Layers, View

MAX_CANDIDATES = 20_000
"""Limit on the shardings of a class, and on the partial sums compared for one layer."""
MAX_GROUPS = 62
"""Limit on distinct process groups, so that a set of them fits in an int64."""

PartialSums = tuple[FloatArray, IntArray]
"""Total costs of some layers, shape (n, 6), and their process groups as bit sets, shape (n,).

Columns are the seconds of the forward and of the backward pass of a micro-batch and of the end of a
step, bytes of state, and bytes of the buffers for gathered parameters and for reduced gradients.
"""
_TIMES, _BYTES, _BUFFERS = slice(STATE), slice(STATE, None), slice(TERMS, None)
_WIDTH = TERMS + 2


def optimum(instance: HierarchicalSharding) -> float | None:
    """Return the least time of a plan that fits, or `None` if there is none or too many plans."""
    view = instance.view
    if max(chain_count(layer.fanout, secondary=True) for layer in view.layers) > MAX_CANDIDATES:
        return None
    if not view.mixed:
        return _uniform_optimum(view)
    values = []
    for framework in ("any",) if "any" in view.frameworks else view.frameworks:
        restricted = replace(view, frameworks=(framework,))
        if framework in UNIFORM_ONLY:
            values.append(_uniform_optimum(restricted))
            continue
        sums = _sum_over_layers(restricted)
        if sums is None:
            return None
        values += [_fastest(view, schedule, *sums) for schedule in view.schedules]
    return min((value for value in values if value is not None), default=None)


def _uniform_optimum(view: View) -> float | None:
    if not has_uniform_plans(view):
        return None
    fitting = uniform_front(view).fitting(view.memory)
    return lower(float(fitting.time[-1]), ROUNDINGS) if len(fitting) else None


def _sum_over_layers(view: View) -> PartialSums | None:
    """Return the non-dominated sums of one sharding per layer, or `None` if too many."""
    costs, groups = np.zeros((1, _WIDTH)), np.zeros(1, dtype=np.int64)
    group_bits: dict[Hashable, int] = {}
    for layer in view.layers:
        layer_costs, layer_groups = _undominated(*_layer_costs(view, layer, group_bits))
        if len(group_bits) > MAX_GROUPS:
            return None
        for _ in range(layer.count):
            if len(costs) * len(layer_costs) > MAX_CANDIDATES:
                return None
            total = costs[:, None] + layer_costs
            # Buffers are shared by all layers.
            total[..., _BUFFERS] = np.maximum(costs[:, None, _BUFFERS], layer_costs[:, _BUFFERS])
            costs, groups = _undominated(
                total.reshape(-1, _WIDTH), (groups[:, None] | layer_groups).ravel()
            )
    return costs, groups


def _undominated(costs: FloatArray, groups: IntArray) -> PartialSums:
    """Return the rows that no other row dominates in all costs and in its set of groups."""
    order = np.lexsort((costs[:, _TIMES].sum(axis=1), costs[:, STATE]))
    costs, groups, row = costs[order], groups[order], 0
    while row < len(costs):
        is_dominated = (costs >= costs[row]).all(axis=1) & (groups[row] & ~groups == 0)
        is_dominated[: row + 1] = False
        costs, groups, row = costs[~is_dominated], groups[~is_dominated], row + 1
    return costs, groups


def _layer_costs(view: View, layer: Layers, group_bits: dict[Hashable, int]) -> PartialSums:
    """Return what one layer costs under every sharding that it may have."""
    options = join_options(layer, list(option_batches(view, layer, costs_only=True)))
    gather = np.where(options.buffers & GATHER, 2 * view.parameter_bytes * layer.unit, 0.0)
    scatter = np.where(options.buffers & SCATTER, view.gradient_bytes * layer.unit, 0.0)
    groups = np.zeros(len(options), dtype=np.int64)
    if view.communicators is not None:
        for option in range(len(options)):
            for group in process_groups(options, option):
                groups[option] |= 1 << min(
                    group_bits.setdefault(group, len(group_bits)), MAX_GROUPS
                )
    return np.column_stack([options.terms, gather, scatter]), groups


def _fastest(view: View, schedule: Schedule, costs: FloatArray, groups: IntArray) -> float | None:
    """Return the least objective of the sums within the limits on memory and groups."""
    fits = np.ones(len(costs), dtype=bool)
    if view.memory is not None:
        used = costs[:, _BYTES].sum(axis=1) + schedule.activations + view.reserve
        fits &= used <= view.memory * (1 + TIE)
    if view.communicators is not None:
        fits &= np.array([bits.bit_count() for bits in groups.tolist()]) <= view.communicators
    forward, backward, once = costs[fits, _TIMES].T
    if view.is_step and view.overlap:
        forward = np.maximum(forward, schedule.forward)
        backward = np.maximum(backward, schedule.backward)
    elif view.is_step:
        forward = forward + schedule.forward + schedule.backward
    values = schedule.microbatches * (forward + backward) + once
    return float(values.min()) if len(values) else None
