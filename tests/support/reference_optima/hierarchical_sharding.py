"""Reference optimum of small instances, for tests of the searches.

Uniform plans, which shard all layers alike, are enumerated. Mixed plans, with a sharding per layer,
are built layer by layer, keeping the non-dominated partial sums (the knapsack dynamic program of
Nemhauser and Ullmann, 1969), without any solver. One sum dominates another if none of its costs is
higher, and it uses a subset of the other's process groups.
"""

from collections.abc import Hashable
from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import lower
from planner.models.hierarchical_sharding.costs.lattice import chain_count
from planner.models.hierarchical_sharding.costs.options import (
    GATHER,
    SCATTER,
    STATE,
    TERMS,
    compute_per_parameter,
    join_options,
    option_batches,
    process_groups,
)
from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans, uniform_front
from planner.models.hierarchical_sharding.frameworks.precision import UNIFORM_ONLY
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.proofs.all_reduce import ROUNDINGS
from planner.models.hierarchical_sharding.proofs.lagrangian import overprices_uniform_plans
from planner.models.hierarchical_sharding.view import TIE_RTOL, Layers, View

MAX_CANDIDATES = 20_000
"""Limit on the shardings of a class, and on the partial sums compared for one layer."""
MAX_GROUPS = 62
"""Limit on distinct process groups, so that a set of them fits in an int64."""


class PartialSums(NamedTuple):
    """The total costs of some layers, with one row for each way to shard them."""

    costs: FloatArray
    """Shape (n, 6). Three times in seconds: the forward and backward communication of a
    micro-batch, and the time once per step. Then three sizes in bytes: the state, the all-gather
    buffer and the reduce-scatter buffer."""
    groups: IntArray
    """Shape (n,). The process groups in use as a bit set; 0 if their number is not limited."""


# The columns of `PartialSums.costs`. The first TERMS = 4 add up over the layers: the three times,
# and the state in column STATE = 3. The two buffers follow.
_WIDTH = TERMS + 2
_TIMES = slice(STATE)
_BYTES = slice(STATE, None)
_BUFFERS = slice(TERMS, None)


def optimum(instance: HierarchicalSharding) -> float | None:
    """Return the least time of a plan that fits, or `None` if there is none or too many plans."""
    view = instance.view
    most_shardings = max(chain_count(layer.fanout, secondary=True) for layer in view.layers)
    if most_shardings > MAX_CANDIDATES:
        return None
    if not view.mixed:
        return _uniform_optimum(view)

    # One framework must run all layers, so each is searched separately. `any` allows every
    # sharding, and so includes the others.
    frameworks = ("any",) if "any" in view.frameworks else view.frameworks
    values = [_uniform_optimum(view)] if overprices_uniform_plans(view) else []
    for framework in frameworks:
        restricted = replace(view, frameworks=(framework,))
        if framework in UNIFORM_ONLY:
            values.append(_uniform_optimum(restricted))
            continue

        for schedule in view.schedules:
            sums = _sum_over_layers(restricted, schedule)
            if sums is None:
                return None
            values.append(_fastest(view, schedule, sums))
    return min((value for value in values if value is not None), default=None)


def _uniform_optimum(view: View) -> float | None:
    """Return the time of the fastest uniform plan that fits, or `None` if there is none."""
    if not has_uniform_plans(view):
        return None
    # On the Pareto front of memory and time, the last plan that fits is the fastest.
    fitting = uniform_front(view).fitting(view.memory)
    return lower(float(fitting.time[-1]), ROUNDINGS) if len(fitting) else None


def _sum_over_layers(view: View, schedule: Schedule) -> PartialSums | None:
    """Return the non-dominated sums of one sharding per layer, or `None` if too many."""
    sums = PartialSums(np.zeros((1, _WIDTH)), np.zeros(1, dtype=np.int64))
    bit_of_group: dict[Hashable, int] = {}
    for layer in view.layers:
        options = _undominated(_layer_costs(view, schedule, layer, bit_of_group))
        if len(bit_of_group) > MAX_GROUPS:
            return None

        for _ in range(layer.count):
            if len(sums.costs) * len(options.costs) > MAX_CANDIDATES:
                return None
            sums = _undominated(_add_layer(sums, options))
    return sums


def _add_layer(sums: PartialSums, options: PartialSums) -> PartialSums:
    """Return every combination of a partial sum with an option for one more layer."""
    costs = sums.costs[:, None] + options.costs  # Shape (sums, options, columns).
    # Buffers and process groups are shared by all layers, so they do not add up.
    costs[..., _BUFFERS] = np.maximum(sums.costs[:, None, _BUFFERS], options.costs[:, _BUFFERS])
    groups = sums.groups[:, None] | options.groups
    return PartialSums(costs.reshape(-1, _WIDTH), groups.ravel())


def _undominated(sums: PartialSums) -> PartialSums:
    """Sort the sums by state and then by time, and drop those that an earlier one dominates."""
    order = np.lexsort((sums.costs[:, _TIMES].sum(axis=1), sums.costs[:, STATE]))
    costs, groups = sums.costs[order], sums.groups[order]

    row = 0
    while row < len(costs):
        costs_no_less = (costs >= costs[row]).all(axis=1)
        uses_superset = (groups[row] & ~groups) == 0
        is_dominated = costs_no_less & uses_superset
        is_dominated[: row + 1] = False
        costs, groups = costs[~is_dominated], groups[~is_dominated]
        row += 1
    return PartialSums(costs, groups)


def _layer_costs(
    view: View, schedule: Schedule, layer: Layers, bit_of_group: dict[Hashable, int]
) -> PartialSums:
    """Return the costs of one layer under each allowed sharding.

    Process groups that `bit_of_group` lacks are added to it.
    """
    options = join_options(layer, list(option_batches(view, layer, costs_only=True)))
    options = options.with_compute(compute_per_parameter(view, schedule))

    # `options.buffers` has a bit flag for each buffer that an option needs. Parameters are gathered
    # `layer.largest_unit` at a time, and the all-gather buffer holds the current and the prefetched
    # unit.
    gather = np.where(options.buffers & GATHER, 2 * view.parameter_bytes * layer.largest_unit, 0.0)
    scatter = np.where(options.buffers & SCATTER, view.gradient_bytes * layer.largest_unit, 0.0)

    groups = np.zeros(len(options), dtype=np.int64)
    if view.communicators is not None:
        for option in range(len(options)):
            for group in process_groups(options, option):
                bit = bit_of_group.setdefault(group, len(bit_of_group))
                # The cap only prevents an overflow; with more groups, the caller gives up.
                groups[option] |= 1 << min(bit, MAX_GROUPS)
    return PartialSums(np.column_stack([options.terms, gather, scatter]), groups)


def _fastest(view: View, schedule: Schedule, sums: PartialSums) -> float | None:
    """Return the least objective of the sums within the limits on memory and groups.

    A `schedule` gives the micro-batches of a step, their activation memory, and the compute seconds
    of one forward and one backward pass. Compute counts only if the objective is the step time.
    """
    costs, groups = sums
    fits = np.ones(len(costs), dtype=bool)
    if view.memory is not None:
        used = costs[:, _BYTES].sum(axis=1) + schedule.activations + view.reserved_memory
        fits &= used <= view.memory * (1 + TIE_RTOL)
    if view.communicators is not None:
        fits &= np.array([bits.bit_count() for bits in groups.tolist()]) <= view.communicators

    forward, backward, once = costs[fits, _TIMES].T
    if view.minimises_step_time and view.overlap:
        forward = np.maximum(forward, schedule.forward)
        backward = np.maximum(backward, schedule.backward)
    elif view.minimises_step_time:
        # Without overlap only the sum matters, so `forward` takes the compute of both passes.
        forward = forward + schedule.forward + schedule.backward

    values = schedule.microbatches * (forward + backward) + once
    return float(values.min()) if len(values) else None
