"""Depth-first branch and bound over the paths of a stage graph.

A node of the tree is a pipeline suffix, and branching prepends one candidate stage. Suffixes are
bounded in batches, together with the best prefix that the graph allows. The complete plans that
remain below the cutoff are simulated exactly.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    StageGraph,
    StageGraphBuilder,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.labelling import (
    bounds_factory,
    search_labels,
)
from planner.models.heterogeneous_training.proofs.profiles.pooled.pools import Pools
from planner.models.heterogeneous_training.proofs.profiles.work_bound import (
    bounded_configurations,
    family_groups,
    group_of,
)
from planner.models.heterogeneous_training.view import Configuration, View

MAX_STEPS = 2e10
"""Of one configuration. A step is one pass of one plan in the recurrence, a few nanoseconds."""
_POOLED_BEAM_WIDTH = 200
_STEPS_PER_EFFORT = 200
"""Such steps in one step of an `Effort`."""
_BATCH, _MAX_STORED_STAGES = 2_048, 20_000_000


class BestPlan(NamedTuple):
    """The best plan below the cutoff, if there is one, and the steps that it took to know."""

    time: float
    plan: PipelinePlan | None
    steps: float


def exhaust(
    graph: StageGraph, max_steps: float = MAX_STEPS, tick: Callable[[], None] = lambda: None
) -> BestPlan:
    """Return the best plan below the graph's cutoff; raise `SpentError` beyond `max_steps`."""
    stages, paths = graph.config.stages, graph.paths
    stack = [(np.zeros((2, 0, 1), np.int64), np.zeros((2, 1)))] if graph.has_plans else []
    leaves, plans, steps = [], 0, 0.0
    while stack:
        trail, suffix_spans = stack.pop()
        parents, heads = graph.extensions(trail)
        steps += 50 * len(parents) * (trail.shape[1] + 2)
        for first in range(0, len(parents), _BATCH):
            tick()
            parent = parents[first : first + _BATCH]
            head = heads[:, first : first + _BATCH]
            children = np.concatenate([head[:, None], trail[:, :, parent]], axis=1)
            prefix = graph.prefix[-children.shape[1]][:, head[0]]
            bound, spans = paths.bound(prefix, graph.suffixes(children), suffix_spans[:, parent])
            keep = bound < graph.cutoff
            if children.shape[1] < stages:
                stack.append((children[:, :, keep], spans[:, keep]))
            else:
                leaves.append(children[:, :, keep])
                plans += int(keep.sum())
            if steps + paths.steps(plans, 0) > max_steps or plans * stages > _MAX_STORED_STAGES:
                raise SpentError
    if not plans:
        return BestPlan(math.inf, None, steps)
    trail = np.concatenate(leaves, axis=2)
    extra = np.array(
        [candidates.extra[rows] for candidates, rows in zip(graph.stages, trail[0], strict=True)]
    )
    order = np.lexsort(extra)  # Plans with equal warm-ups are simulated together.
    steps += paths.steps(plans, int(np.diff(extra[:, order]).any(axis=0).sum()))
    if steps > max_steps:
        raise SpentError
    batches = np.array_split(order, -(-plans // _BATCH))
    times = np.concatenate(
        [paths.times(graph.suffixes(trail[:, :, rows]), tick) for rows in batches]
    )
    if times.min() >= graph.cutoff:
        return BestPlan(math.inf, None, steps)
    return BestPlan(float(times.min()), graph.plan(trail, order[times.argmin()]), steps)


def _open_configurations(view: View, value: float, effort: Effort) -> list[Configuration]:
    """Return the configurations whose work bound and pooled bound are both below `value`."""
    bounded = bounded_configurations(view, effort.tick)
    configs = [config for bound, config in bounded if bound < value]
    if not view.profiles or not (pools := Pools(view)).is_tractable:
        return configs
    groups, make_bounds = {group_of(view, config) for config in configs}, bounds_factory(pools)
    for family, datas in family_groups(view):
        if (group := group_of(view, family)) in groups:
            result = search_labels(make_bounds(family, datas, effort), value, _POOLED_BEAM_WIDTH)
            if result.bound >= value:
                groups.remove(group)
    return [config for config in configs if group_of(view, config) in groups]


def has_faster_contiguous(view: View, value: float, effort: Effort) -> bool:
    """Return whether a contiguous plan takes less than `value`; raises `SpentError`."""
    graphs = StageGraphBuilder(view, effort.tick)
    for config in _open_configurations(view, value, effort):
        graph = graphs.below(config, value)
        effort.spend(graph.steps // _STEPS_PER_EFFORT)
        best = exhaust(graph, (effort.most - effort.steps) * _STEPS_PER_EFFORT, effort.tick)
        if best.plan is not None:
            return True
        effort.spend(int(best.steps / _STEPS_PER_EFFORT))
    return False
