"""Heuristics for the min-max partition of a model's layers over the stages of a pipeline.

`balanced_partition` allocates layers greedily, as if all had the mean cost. If they differ, it also
bisects on the time with a greedy probe, as in chains-on-chains partitioning (Pinar and Aykanat
2004). `descend_by_score` then moves one layer at a time. A partition is the layer count of each
stage, and its score is a critical-path estimate of the iteration time in seconds.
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
"""Of a stage's load, which is its time for one micro-batch."""


def scores(pipeline: PlacedPipeline, costs: StageCosts) -> FloatArray:
    """Return each plan's longest path, with a tie-break and a penalty for memory overflow."""
    paths = pipeline.path_bounds(costs)
    longest = paths.max(axis=0)
    # Relieving one of several bottlenecks must lower the score, or a descent would stall.
    crowding = ((paths / longest) ** parameters.TIE_BREAK_EXPONENT).mean(axis=0) - 1
    overflow = np.maximum(costs.overflow, 0).sum(axis=0)
    penalty = np.where(overflow > 0, OUT_OF_MEMORY * (1 + overflow), 0)
    return np.asarray(longest * (1 + parameters.TIE_BREAK_WEIGHT * crowding) + penalty)


def best_partition(pipeline: PlacedPipeline, layers: IntArray) -> Candidate:
    """Return the partition with the lowest score among `layers`, which is `[plan, stage]`."""
    estimates = scores(pipeline, pipeline.stage_costs(layers))
    return Candidate(float(estimates.min()), pipeline, layers[estimates.argmin()])


def balanced_partition(pipeline: PlacedPipeline) -> Candidate | None:
    """Return the best of several greedy partitions; `None` if there are too few layers.

    They differ in their limit on exposed synchronisation: the part of a stage's gradient reduction
    and update that outlasts the backward passes of the stages before it.
    """
    kinds = np.bincount(pipeline.view.prices.kinds)
    load, closing = pipeline.costs_by_layer_count(kinds / kinds.sum())
    spare = pipeline.view.layers - int(pipeline.min_layers.sum())
    if spare <= 0:
        return best_partition(pipeline, pipeline.min_layers[None]) if spare == 0 else None
    # Counts that overflow with mean layers are a last resort: the actual layers may still fit.
    count = np.arange(load.shape[1])
    cost = np.where(np.isfinite(load), load, OUT_OF_MEMORY * (1 + count))
    cost[count <= pipeline.min_layers[:, None]] = np.inf

    def allocate(cost: FloatArray) -> IntArray:
        """Return the layers of each stage if the spare ones go where the load stays lowest."""
        stage = np.argpartition(cost, spare - 1, axis=None)[:spare] // cost.shape[1]
        return np.asarray(pipeline.min_layers + np.bincount(stage, minlength=pipeline.stages))

    partitions = [allocate(cost)]
    stages = np.arange(pipeline.stages)
    chunk_load = np.minimum(load[stages, partitions[0]], OUT_OF_MEMORY) / pipeline.chunks
    upstream_load = chunk_load.cumsum() - chunk_load
    exposed_sync = closing - _BACKWARD_SHARE * upstream_load[:, None]
    if pipeline.chunks > 1:
        path = pipeline.batches * cost + upstream_load[:, None] + np.maximum(exposed_sync, 0)
        partitions.append(allocate(path))
    max_exposed = exposed_sync[stages, partitions[0]].max()
    bottleneck_work = pipeline.batches * pipeline.chunks * chunk_load.max()
    if max_exposed > parameters.NEGLIGIBLE_SYNC * bottleneck_work:
        for limit in parameters.SYNC_LIMITS:
            penalty = np.where(exposed_sync > limit * max_exposed, OUT_OF_MEMORY / 2, 0)
            partitions.append(allocate(cost + penalty))
    best = best_partition(pipeline, np.array(partitions))
    return bisect_partition(best) if pipeline.chunks == 1 and len(kinds) > 1 else best


def bisect_partition(candidate: Candidate) -> Candidate:
    """Improve a partition by bisection on a time, within which each stage takes all it can."""
    pipeline = candidate.pipeline
    intervals, total = IntervalCosts(pipeline), pipeline.view.layers
    partitions = [candidate.layers]
    low, high = 0.0, candidate.time if candidate.fits else math.inf
    for _ in range(parameters.BISECTION_PROBES):
        # Until a partition fits, this is infinite and memory is the only limit.
        seconds = max((low + high) / 2, parameters.MIN_PROBE_SHARE * high)
        cuts = [0]
        for stage, row in enumerate(intervals.latest_ends(seconds)):
            cuts.append(min(int(row[max(cuts[-1], 0)]), total - (pipeline.stages - 1 - stage)))
        layers = np.diff(cuts)
        if cuts[-1] == total and layers.min() > 0:
            partitions.append(layers)
            if math.isinf(high):
                first_fit = best_partition(pipeline, layers[None])
                return bisect_partition(first_fit) if first_fit.fits else candidate
            high = seconds
        elif math.isinf(high):
            break
        else:
            low = seconds
    return best_partition(pipeline, np.array(partitions))


def neighbours(pipeline: PlacedPipeline, layers: IntArray) -> IntArray:
    """Return a partition and its single-layer moves; of too many, those off the slowest stages."""
    donors = np.flatnonzero(layers > pipeline.min_layers)
    if len(donors) * pipeline.stages > parameters.MAX_LAYER_MOVES:
        costs = pipeline.stage_costs(layers[None])
        penalty = OUT_OF_MEMORY * np.maximum(costs.overflow[:, 0], 0)
        urgency = pipeline.path_bounds(costs)[:, 0] + penalty
        exposed_sync = costs.closing[:, 0] - costs.backward[0, :, 0].cumsum()
        max_donors = max(parameters.MAX_LAYER_MOVES // pipeline.stages, 2)
        slowest = donors[np.argsort(-urgency[donors])[: max_donors - 1]]
        donors = np.append(slowest, donors[exposed_sync[donors].argmax()])
    unit = np.eye(pipeline.stages, dtype=np.int64)
    moves = (unit - unit[donors, None]).reshape(-1, pipeline.stages)
    return np.vstack([layers, layers + moves[moves.any(axis=1)]])


def descend_by_score(candidate: Candidate, spend: Callable[[int], None]) -> Candidate:
    """Return the result of steepest descent over single-layer moves."""
    pipeline = candidate.pipeline
    for _ in range(2 * pipeline.stages - 2):
        partitions = neighbours(pipeline, candidate.layers)
        spend(300 + partitions.size * (3 + pipeline.chunks) // 12)
        best = best_partition(pipeline, partitions)
        if best.time >= candidate.time * (1 - 1e-12):
            break
        candidate = best
    return candidate
