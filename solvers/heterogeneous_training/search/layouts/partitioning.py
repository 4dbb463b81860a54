"""Heuristics for the min-max partition of a model's layers over the stages of a pipeline.

A *partition* is the layer count of each stage. Its *score* estimates the iteration time in seconds
by critical paths of the schedule, and a `Candidate` is a partition with its score as `time`.

`balanced_partition` allocates layers greedily, as if all had the mean cost. If they differ, it also
bisects on the time with a greedy probe, as in chains-on-chains partitioning (Pinar and Aykanat
2004). `descend_by_score` then moves one layer at a time.

A stage's *load* is its time for one micro-batch, and its *closing* time is its gradient
synchronisation and update. The *exposed synchronisation* is the part of the closing time that
outlasts the backward passes of the stages before it. An interleaved stage has several *chunks*.

A partition that overflows memory gets a penalty of at least `OUT_OF_MEMORY` seconds, so it ranks
after all that fit. Layers of one *kind*, such as dense or MoE, cost the same.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.layouts.partitions import IntervalCosts
from planner.models.heterogeneous_training.search_space.pipeline import (
    OUT_OF_MEMORY,
    Candidate,
    PlacedPipeline,
    StageCosts,
)
from planner.solvers.heterogeneous_training.search.layouts import parameters

_BACKWARD_SHARE = 2 / 3
"""The share of the backward pass in a stage's load: it takes about twice the forward pass."""


def scores(pipeline: PlacedPipeline, costs: StageCosts) -> FloatArray:
    """Return each plan's longest path, with a tie-break and a penalty for memory overflow."""
    paths = pipeline.path_bounds(costs)  # [bottleneck stage, plan]
    longest = paths.max(axis=0)

    # If several stages have the longest path, relieving one of them leaves `longest` unchanged, and
    # a descent would stall. So the score also counts the bottlenecks. The ratio of a stage's path
    # to the longest, raised to a high power, is 1 for a bottleneck and near 0 for a much faster
    # stage. `tie_break` is thus 0 if all stages are bottlenecks, and near -1 if only a few are.
    tie_break = ((paths / longest) ** parameters.TIE_BREAK_EXPONENT).mean(axis=0) - 1

    # `costs.overflow` is the memory over each stage's limit, as a share of that limit.
    overflow = np.maximum(costs.overflow, 0).sum(axis=0)
    penalty = np.where(overflow > 0, OUT_OF_MEMORY * (1 + overflow), 0)
    return np.asarray(longest * (1 + parameters.TIE_BREAK_WEIGHT * tie_break) + penalty)


def best_partition(pipeline: PlacedPipeline, layers: IntArray) -> Candidate:
    """Return the partition with the lowest score among `layers`, which is `[plan, stage]`."""
    estimates = scores(pipeline, pipeline.stage_costs(layers))
    return Candidate(float(estimates.min()), pipeline, layers[estimates.argmin()])


def balanced_partition(pipeline: PlacedPipeline) -> Candidate | None:
    """Return the best of several greedy partitions; `None` if there are too few layers."""
    # Both tables are [stage, layer count], for layers with the model's mean mix of kinds.
    layers_by_kind = np.bincount(pipeline.view.prices.kinds)
    load, closing = pipeline.costs_by_layer_count(layers_by_kind / layers_by_kind.sum())

    # Every stage starts with its minimum of layers, and only the spare ones are allocated.
    spare_layers = pipeline.view.layers - int(pipeline.min_layers.sum())
    if spare_layers < 0:
        return None
    if spare_layers == 0:
        return best_partition(pipeline, pipeline.min_layers[None])

    # cost[s, n] is the load of stage s once it takes its n-th layer. `load` is infinite where n
    # layers of the mean size overflow memory. The actual layers may be smaller and still fit, so
    # such a count stays available as a last resort, at a finite penalty that rises with n.
    layer_counts = np.arange(load.shape[1])
    cost = np.where(np.isfinite(load), load, OUT_OF_MEMORY * (1 + layer_counts))

    # A stage already has its first `min_layers` layers, so `_allocate` must not choose them again.
    is_required = layer_counts <= pipeline.min_layers[:, None]
    cost[is_required] = np.inf

    # The first partition balances the loads. The others also avoid exposed synchronisation,
    # which is estimated from the loads of the first.
    by_load = _allocate(pipeline, cost, spare_layers)
    partitions = [by_load]

    # After a stage's last pass, the stages before it still make one backward pass each, of their
    # first chunk. That hides as much of the stage's closing time. Infinite loads are capped, so
    # that the differences below are defined.
    stages = np.arange(pipeline.stages)
    chunk_load = np.minimum(load[stages, by_load], OUT_OF_MEMORY) / pipeline.chunks
    upstream_load = chunk_load.cumsum() - chunk_load
    exposed_sync = closing - _BACKWARD_SHARE * upstream_load[:, None]  # [stage, layer count]

    if pipeline.chunks > 1:
        # Balance the critical path through each stage: all its micro-batches, one round trip
        # through the earlier stages, and its exposed synchronisation.
        path = pipeline.batches * cost + upstream_load[:, None] + np.maximum(exposed_sync, 0)
        partitions.append(_allocate(pipeline, path, spare_layers))

    # Balance the loads under several limits on the exposed synchronisation.
    max_exposed = exposed_sync[stages, by_load].max()
    bottleneck_work = pipeline.batches * pipeline.chunks * chunk_load.max()
    if max_exposed > parameters.NEGLIGIBLE_SYNC * bottleneck_work:
        for limit in parameters.SYNC_LIMITS:
            # To exceed the limit is still better than to overflow memory.
            penalty = np.where(exposed_sync > limit * max_exposed, OUT_OF_MEMORY / 2, 0)
            partitions.append(_allocate(pipeline, cost + penalty, spare_layers))

    best = best_partition(pipeline, np.array(partitions))
    has_unequal_layers = len(layers_by_kind) > 1
    if has_unequal_layers and pipeline.chunks == 1:
        return bisect_partition(best)
    return best


def _allocate(pipeline: PlacedPipeline, cost: FloatArray, spare_layers: int) -> IntArray:
    """Return the partition that adds each spare layer to the stage whose cost then is lowest.

    `cost` is `[stage, layer count]` and rises along each row. So the greedy choices are the
    smallest entries of the whole table, and each of them adds one layer to the stage of its row.
    """
    smallest_entries = np.argpartition(cost, spare_layers - 1, axis=None)[:spare_layers]
    stage_of_entry = smallest_entries // cost.shape[1]  # From flat indices to rows.
    added_layers = np.bincount(stage_of_entry, minlength=pipeline.stages)
    return np.asarray(pipeline.min_layers + added_layers)


def bisect_partition(candidate: Candidate) -> Candidate:
    """Improve a partition by bisection on the iteration time, with a greedy probe at each time."""
    pipeline = candidate.pipeline
    intervals = IntervalCosts(pipeline)

    if not candidate.fits:
        # With memory as the only limit, find a partition that fits and start again from there.
        layers = _probe(pipeline, intervals, math.inf)
        if layers is None:
            return best_partition(pipeline, np.array([candidate.layers]))
        first_fit = best_partition(pipeline, layers[None])
        return bisect_partition(first_fit) if first_fit.fits else candidate

    partitions = [candidate.layers]
    low, high = 0.0, candidate.time
    for _ in range(parameters.BISECTION_PROBES):
        # There are only a few probes, so they stay close to `high` even while `low` is still 0.
        seconds = max((low + high) / 2, parameters.MIN_PROBE_SHARE * high)
        layers = _probe(pipeline, intervals, seconds)
        if layers is None:
            low = seconds
        else:
            partitions.append(layers)
            high = seconds
    return best_partition(pipeline, np.array(partitions))


def _probe(pipeline: PlacedPipeline, intervals: IntervalCosts, seconds: float) -> IntArray | None:
    """Give each stage in turn all the layers that its memory and `seconds` allow.

    Returns that partition, or `None` if layers are left over or a stage gets none.
    """
    total = pipeline.view.layers
    # Stage s gets the layers from cuts[s] to before cuts[s + 1]. For each layer at which a stage
    # may start, `latest_ends` gives the furthest cut at which it can end.
    cuts = [0]
    for stage, latest_end_by_start in enumerate(intervals.latest_ends(seconds)):
        start = max(cuts[-1], 0)  # The previous end is negative if that stage is impossible.
        later_stages = pipeline.stages - 1 - stage  # Each of them needs a layer.
        cuts.append(min(int(latest_end_by_start[start]), total - later_stages))

    layers: IntArray = np.diff(cuts)
    if cuts[-1] == total and layers.min() > 0:
        return layers
    return None


def neighbours(pipeline: PlacedPipeline, layers: IntArray) -> IntArray:
    """Return a partition, and those that move one layer to another stage, as `[plan, stage]`."""
    donors = np.flatnonzero(layers > pipeline.min_layers)

    if len(donors) * pipeline.stages > parameters.MAX_LAYER_MOVES:
        # There are too many moves, so only some stages give up a layer: the most urgent ones (that
        # overflow, or have the longest paths), and the one with the most exposed synchronisation.
        # The last axis of the costs is the plan, of which there is only one.
        costs = pipeline.stage_costs(layers[None])
        penalty = OUT_OF_MEMORY * np.maximum(costs.overflow[:, 0], 0)
        urgency = pipeline.path_bounds(costs)[:, 0] + penalty

        # As an estimate, the backward passes of the first chunks up to a stage hide its closing.
        first_chunk_backward = costs.backward[0, :, 0]  # From [chunk, stage, plan] to [stage].
        exposed_sync = costs.closing[:, 0] - first_chunk_backward.cumsum()

        max_donors = max(parameters.MAX_LAYER_MOVES // pipeline.stages, 2)
        slowest = donors[np.argsort(-urgency[donors])[: max_donors - 1]]
        donors = np.append(slowest, donors[exposed_sync[donors].argmax()])

    # `moves` is [pair of donor and receiver, stage], with -1 at the donor and +1 at the receiver.
    # A row is all zeros if the two are the same stage, and is then dropped.
    unit = np.eye(pipeline.stages, dtype=np.int64)
    moves = (unit - unit[donors, None]).reshape(-1, pipeline.stages)
    return np.vstack([layers, layers + moves[moves.any(axis=1)]])


def descend_by_score(candidate: Candidate, spend: Callable[[int], None]) -> Candidate:
    """Return the result of steepest descent over single-layer moves.

    It makes at most two moves per boundary between stages. `spend` is called with the estimated
    microseconds of each iteration.
    """
    pipeline = candidate.pipeline
    for _ in range(2 * pipeline.stages - 2):
        partitions = neighbours(pipeline, candidate.layers)
        spend(300 + partitions.size * (3 + pipeline.chunks) // 12)

        best = best_partition(pipeline, partitions)
        if best.time >= candidate.time * (1 - 1e-12):
            break
        candidate = best
    return candidate
