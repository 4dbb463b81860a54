"""Depth-first branch and bound over the contiguous plans of a pipeline with per-layer costs.

A plan is *contiguous* if its stages take consecutive GPUs of one cluster after another, and a
*configuration* fixes the parallelism degrees and the number of stages. The *stage graph* of a
configuration lists the *candidates* for each stage, which are GPUs with a range of layers, and the
*boundaries* (sends) that can join them. Every contiguous plan that may beat a cutoff time is a path
in this graph.

`exhaust` searches these paths. A node of its tree is a *suffix*, the last stages of a pipeline, and
branching prepends one candidate. Suffixes are bounded in batches, each together with the best
earlier stages that the graph allows. The complete plans that remain below the cutoff are simulated.

A batch of suffixes is stored as a *trail*, an array of indices with the shape `[2, stage, suffix]`.
`trail[CANDIDATE]` has the candidate of each stage, and the other row has the boundary after it.

Effort is counted in *steps*. A step is the simulation of one forward or backward pass of one plan,
and takes a few nanoseconds. The caller's `Effort` counts in a coarser unit, about a microsecond.
"""

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.proofs.effort import Effort
from planner.models.heterogeneous_training.proofs.profiles.contiguous.stage_graph import (
    CANDIDATE,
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

# Tuning values.
MAX_STEPS = 2e10
"""The default limit on the steps for one configuration."""
_STEPS_PER_EFFORT = 200
"""The number of steps in one step of an `Effort`, which is about a microsecond."""
_BATCH_SIZE = 2_048
"""The number of suffixes that are bounded or simulated at once."""
_MAX_STORED_STAGES = 20_000_000
"""Limits the memory of the complete plans that wait for their simulation."""
_POOLED_BEAM_WIDTH = 200
"""The beam width with which the pooled relaxation tries to rule out configurations first."""


class BestPlan(NamedTuple):
    """The result of `exhaust`; without a plan below the cutoff, `time` is infinite."""

    time: float
    plan: PipelinePlan | None
    steps: float


def has_faster_contiguous(view: View, value: float, effort: Effort) -> bool:
    """Return whether a contiguous plan takes less than `value` seconds; may raise `SpentError`."""
    builder = StageGraphBuilder(view, effort.tick)

    for config in _open_configurations(view, value, effort):
        graph = builder.below(config, value)
        effort.spend(graph.steps // _STEPS_PER_EFFORT)

        remaining_steps = (effort.max_steps - effort.steps) * _STEPS_PER_EFFORT
        best = exhaust(graph, remaining_steps, effort.tick)
        if best.plan is not None:
            return True
        effort.spend(int(best.steps / _STEPS_PER_EFFORT))
    return False


def _open_configurations(view: View, value: float, effort: Effort) -> list[Configuration]:
    """Return the configurations whose work bound and pooled bound are both below `value`.

    The work bound needs no search. The pooled bound searches a relaxation in which similar clusters
    are merged. One such search bounds a whole *group* of configurations, which differ only in their
    DP degree and their number of stages.
    """
    bounded = bounded_configurations(view, effort.tick)
    configs = [config for bound, config in bounded if bound < value]

    # The pooled relaxation needs measured profiles of the layers, and not too many layers.
    if not view.profiles:
        return configs
    pools = Pools(view)
    if not pools.is_tractable:
        return configs

    # A group is open until its bound reaches `value`. `family_groups` represents it by a *family*:
    # the configuration with the smallest of its `data_degrees`, with the stage count left open.
    open_groups = {group_of(view, config) for config in configs}
    make_bounds = bounds_factory(pools)
    for family, data_degrees in family_groups(view):
        group = group_of(view, family)
        if group in open_groups:
            bounds = make_bounds(family, data_degrees, effort)
            if search_labels(bounds, value, _POOLED_BEAM_WIDTH).bound >= value:
                open_groups.remove(group)

    return [config for config in configs if group_of(view, config) in open_groups]


def exhaust(
    graph: StageGraph, max_steps: float = MAX_STEPS, tick: Callable[[], None] = lambda: None
) -> BestPlan:
    """Return the best plan below the graph's cutoff; raise `SpentError` beyond `max_steps`."""
    leaves, steps = _branch(graph, max_steps, tick)
    plan_count = sum(leaf.shape[2] for leaf in leaves)
    if plan_count == 0:
        return BestPlan(math.inf, None, steps)
    trail = np.concatenate(leaves, axis=2)

    # A stage may add forward passes to its warm-up, which changes the order of its passes. Only
    # plans with the same order can be simulated together, so the plans are sorted by `warmups`,
    # which is `[stage, plan]`.
    stage_rows = zip(graph.stages, trail[CANDIDATE], strict=True)
    warmups = np.array([candidates.extra_warmup[rows] for candidates, rows in stage_rows])
    order = np.lexsort(warmups)
    schedule_changes = int(np.diff(warmups[:, order]).any(axis=0).sum())

    steps += graph.paths.steps(plan_count, schedule_changes)
    if steps > max_steps:
        raise SpentError

    batch_times = []
    for batch in np.array_split(order, math.ceil(plan_count / _BATCH_SIZE)):
        batch_times.append(graph.paths.times(graph.suffixes(trail[:, :, batch]), tick))
    times = np.concatenate(batch_times)

    if times.min() >= graph.cutoff:
        return BestPlan(math.inf, None, steps)
    return BestPlan(float(times.min()), graph.plan(trail, order[times.argmin()]), steps)


def _branch(
    graph: StageGraph, max_steps: float, tick: Callable[[], None]
) -> tuple[list[IntArray], float]:
    """Return trails of all complete plans whose bound is below the cutoff, and the steps used."""
    stages = graph.config.stages
    leaves: list[IntArray] = []
    plan_count = 0
    steps = 0.0
    if not graph.has_plans:
        return leaves, steps

    # Each entry is a trail with its `spans`, as `[2, suffix]`. These bound the time from the first
    # pass of a suffix until its first stage ends its passes, and until all its stages finish. The
    # bound of a longer suffix builds on them. The search starts from the one empty suffix.
    stack = [(np.zeros((2, 0, 1), np.int64), np.zeros((2, 1)))]
    while stack:
        trail, spans = stack.pop()
        suffix_length = trail.shape[1]
        stage = stages - suffix_length - 1  # The stage to prepend.

        # A child has a parent, which is the index of the suffix that it extends, and a head, which
        # is the new stage's candidate and boundary. The effort per child is a tuning value.
        all_parents, all_heads = graph.extensions(trail)
        steps += 50 * len(all_parents) * (suffix_length + 2)

        for first in range(0, len(all_parents), _BATCH_SIZE):
            tick()
            parents = all_parents[first : first + _BATCH_SIZE]
            heads = all_heads[:, first : first + _BATCH_SIZE]
            children = np.concatenate([heads[:, None], trail[:, :, parents]], axis=1)

            # For each candidate, the graph has the shortest critical paths of any earlier stages.
            prefix = graph.prefix[stage][:, heads[CANDIDATE]]
            suffixes = graph.suffixes(children)
            bound, child_spans = graph.paths.bound(prefix, suffixes, spans[:, parents])
            survives = bound < graph.cutoff

            if stage > 0:
                stack.append((children[:, :, survives], child_spans[:, survives]))
            else:
                leaves.append(children[:, :, survives])
                plan_count += int(survives.sum())

            # Give up as soon as the plans found so far are too many to simulate or to store.
            simulation_steps = graph.paths.steps(plan_count, schedules=0)
            if steps + simulation_steps > max_steps or plan_count * stages > _MAX_STORED_STAGES:
                raise SpentError

    return leaves, steps
