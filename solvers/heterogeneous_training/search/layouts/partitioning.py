"""Heuristics for the min-max partition of a model's layers over the stages of a pipeline.

A *partition* is the layer count of each stage. Its *score* estimates the iteration time in seconds
by critical paths of the schedule, and a `Candidate` is a partition with its score as `time`.

`balanced_partition` allocates layers greedily, as if all had the mean cost. If they differ, it also
bisects on the time with a greedy probe, as in chains-on-chains partitioning (Pinar and Aykanat
2004). `descend_by_score` then moves one layer at a time.

A partition that overflows memory gets a penalty of at least `OUT_OF_MEMORY` seconds, so it ranks
after all that fit.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.layouts.partitions import IntervalCosts
from planner.models.heterogeneous_training.search_space.critical_paths import path_bounds
from planner.models.heterogeneous_training.search_space.layer_counts import costs_by_layer_count
from planner.models.heterogeneous_training.search_space.pipeline import (
    OUT_OF_MEMORY,
    Candidate,
    PlacedPipeline,
)
from planner.models.heterogeneous_training.search_space.stage_costs import StageCosts
from planner.solvers.heterogeneous_training.search.layouts import parameters

_BACKWARD_SHARE = 2 / 3
"""The share of the backward pass in a stage's load: it takes about twice the forward pass."""
_SYNC_PENALTY = OUT_OF_MEMORY / 2
"""The penalty for exceeding a limit on synchronisation, which is better than overflowing memory."""
_MIN_GAIN = 1e-12
"""The share of the score by which a move must lower it."""


def scores(pipeline: PlacedPipeline, costs: StageCosts) -> FloatArray:
    """Return each plan's longest path, with a tie-break and a penalty for memory overflow."""
    # For each stage, the length of the schedule's critical path if that stage is the bottleneck.
    paths = path_bounds(pipeline, costs)  # [stage, plan]
    longest = paths.max(axis=0)

    # If several stages have the longest path, relieving one of them leaves `longest` unchanged, and
    # a descent would stall. So a plan with fewer bottlenecks gets a small discount. Raised to a
    # high power, path / longest is 1 for a bottleneck, and near 0 for a much faster stage.
    bottleneck_share = ((paths / longest) ** parameters.TIE_BREAK_EXPONENT).mean(axis=0)
    discount = parameters.TIE_BREAK_WEIGHT * (1 - bottleneck_share)

    # The excess is a share of each stage's limit.
    overflow = np.maximum(costs.excess_memory, 0).sum(axis=0)
    penalty = np.where(overflow > 0, OUT_OF_MEMORY * (1 + overflow), 0)
    return np.asarray(longest * (1 - discount) + penalty)


def best_partition(pipeline: PlacedPipeline, layers: IntArray) -> Candidate:
    """Return the partition with the lowest score among `layers`, which is `[plan, stage]`."""
    estimates = scores(pipeline, pipeline.stage_costs(layers))
    return Candidate(float(estimates.min()), pipeline, layers[estimates.argmin()])


def balanced_partition(pipeline: PlacedPipeline) -> Candidate | None:
    """Return the best of several greedy partitions; `None` if there are too few layers."""
    layers_by_kind = np.bincount(pipeline.view.prices.kind_of_layer)

    # A stage's load is its time for one micro-batch. Its closing time is its gradient
    # synchronisation and update. Both are [stage, layer count], for the model's mean mix of kinds.
    load, closing = costs_by_layer_count(pipeline, layers_by_kind / layers_by_kind.sum())

    # Every stage starts with its minimum of layers, and only the spare ones are allocated.
    spare_layers = pipeline.view.layers - int(pipeline.min_layers.sum())
    if spare_layers < 0:
        return None
    if spare_layers == 0:
        return best_partition(pipeline, pipeline.min_layers[None])

    partitions = _greedy_partitions(pipeline, load, closing, spare_layers)
    if pipeline.limits and pipeline.limits.coupled_layer_rules:
        distinct = np.unique(partitions, axis=0)
        partitions = [_repaired(pipeline, layers, load) for layers in distinct]
    best = best_partition(pipeline, np.array(partitions))

    has_unequal_layers = len(layers_by_kind) > 1
    # The probe gives each stage one run of consecutive layers, so it cannot handle interleaving.
    if has_unequal_layers and pipeline.chunks == 1:
        return bisect_partition(best)
    return best


def _greedy_partitions(
    pipeline: PlacedPipeline, load: FloatArray, closing: FloatArray, spare_layers: int
) -> list[IntArray]:
    """Return the partition that balances the loads, and variants that also weigh closing times."""
    penalised_load = _with_penalties(load, pipeline)
    balanced = _allocate(pipeline, penalised_load, spare_layers)
    partitions = [balanced]

    # The variants estimate the other stages' times from `balanced`. A stage has `pipeline.chunks`
    # runs of layers, which is 1 without interleaving. The minimum keeps the load finite where the
    # layers overflow memory.
    stages = np.arange(pipeline.stages)
    chunk_seconds = np.minimum(load[stages, balanced], OUT_OF_MEMORY) / pipeline.chunks
    upstream_seconds = chunk_seconds.cumsum() - chunk_seconds  # One chunk of each earlier stage.

    # While a stage closes, the earlier stages still make one backward pass each. The rest of its
    # closing time is its exposed synchronisation, as [stage, layer count].
    exposed_sync = closing - _BACKWARD_SHARE * upstream_seconds[:, None]

    if pipeline.chunks > 1:
        # Balance the critical path through each stage: all its micro-batches, one round trip
        # through the earlier stages, and its exposed synchronisation.
        own_seconds = pipeline.batches * penalised_load
        path = own_seconds + upstream_seconds[:, None] + np.maximum(exposed_sync, 0)
        partitions.append(_allocate(pipeline, path, spare_layers))

    # Balance the loads under several limits on the exposed synchronisation, each a share of its
    # maximum under `balanced`. Skip this if that maximum is tiny.
    max_exposed = exposed_sync[stages, balanced].max()
    bottleneck_seconds = pipeline.batches * pipeline.chunks * chunk_seconds.max()
    if max_exposed > parameters.NEGLIGIBLE_SYNC * bottleneck_seconds:
        for share in parameters.SYNC_LIMITS:
            penalty = np.where(exposed_sync > share * max_exposed, _SYNC_PENALTY, 0)
            partitions.append(_allocate(pipeline, penalised_load + penalty, spare_layers))
    return partitions


def _with_penalties(load: FloatArray, pipeline: PlacedPipeline) -> FloatArray:
    """Return the loads [stage, layer count] as costs from which `_allocate` can choose."""
    # `load` is infinite where layers of the mean size overflow memory. The actual layers may be
    # smaller and still fit, so such a count stays available at a finite, rising penalty.
    layer_counts = np.arange(load.shape[1])
    cost: FloatArray = np.where(np.isfinite(load), load, OUT_OF_MEMORY * (1 + layer_counts))

    # A stage already has its first `min_layers` layers, so they must not be chosen again.
    cost[layer_counts <= pipeline.min_layers[:, None]] = np.inf
    cost[layer_counts > pipeline.max_layers[:, None]] = np.inf
    return cost


def _allocate(pipeline: PlacedPipeline, cost: FloatArray, spare_layers: int) -> IntArray:
    """Return the partition that adds each spare layer to the stage whose cost then is lowest.

    `cost` is `[stage, layer count]` and rises along each row. So the greedy choices are the
    smallest entries of the whole table, and each of them adds one layer to the stage of its row.
    With the rows [2, 4, 6] and [3, 6, 9], three layers take 2, 3 and 4: the first stage gets two.
    """
    smallest_entries = np.argpartition(cost, spare_layers - 1, axis=None)[:spare_layers]
    stage_of_entry = smallest_entries // cost.shape[1]  # From flat indices to rows.
    added_layers = np.bincount(stage_of_entry, minlength=pipeline.stages)
    return np.asarray(pipeline.min_layers + added_layers)


def _repaired(pipeline: PlacedPipeline, layers: IntArray, load: FloatArray) -> IntArray:
    """Move single layers until the coupled rules are met, or no move comes nearer to that.

    Each move is the one that leaves the lowest loads, which are `[stage, layer count]`.
    """
    assert pipeline.limits is not None
    excess = pipeline.limits.coupled_excess(layers[None])[0]
    while excess > 0:
        donors = np.flatnonzero(layers > pipeline.min_layers)
        moved = layers + _single_layer_moves(donors, pipeline.stages)
        moved = moved[(moved <= pipeline.max_layers).all(axis=1)]

        remaining = pipeline.limits.coupled_excess(moved)
        nearer = np.flatnonzero(remaining < excess)
        if not len(nearer):
            break

        # The sum of squares decides between moves that leave the same bottleneck.
        loads = load[np.arange(pipeline.stages), moved[nearer]]
        best = nearer[np.lexsort(((loads**2).sum(axis=1), loads.max(axis=1)))[0]]
        layers, excess = moved[best], remaining[best]
    return layers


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

    Returns that partition, or `None` if layers are left over or a stage gets too few.
    """
    total = pipeline.view.layers
    needed_later = (pipeline.min_layers.sum() - pipeline.min_layers.cumsum()).tolist()

    # Stage s gets the layers from cuts[s] to before cuts[s + 1]. For each layer at which a stage
    # may start, `latest_ends` gives the furthest cut at which it can end.
    cuts = [0]
    for stage, latest_end_by_start in enumerate(intervals.latest_ends(seconds)):
        start = max(cuts[-1], 0)  # The previous end is negative if that stage is impossible.
        cuts.append(min(int(latest_end_by_start[start]), total - needed_later[stage]))

    layers: IntArray = np.diff(cuts)
    if cuts[-1] == total and (layers >= pipeline.min_layers).all():
        return layers
    return None


def neighbours(pipeline: PlacedPipeline, layers: IntArray) -> IntArray:
    """Return a partition, and those that move one layer to another stage, as `[plan, stage]`."""
    donors = np.flatnonzero(layers > pipeline.min_layers)
    if len(donors) * pipeline.stages > parameters.MAX_LAYER_MOVES:
        donors = _most_urgent_donors(pipeline, layers, donors)
    return np.vstack([layers, layers + _single_layer_moves(donors, pipeline.stages)])


def _most_urgent_donors(pipeline: PlacedPipeline, layers: IntArray, donors: IntArray) -> IntArray:
    """Return the few stages among `donors` that most need to give up a layer."""
    # The last axis of the costs is the plan, of which there is only one.
    costs = pipeline.stage_costs(layers[None])
    max_donors = max(parameters.MAX_LAYER_MOVES // pipeline.stages, 2)

    # All but one are the stages that overflow memory, or have the longest paths.
    penalty = OUT_OF_MEMORY * np.maximum(costs.excess_memory[:, 0], 0)
    urgency = path_bounds(pipeline, costs)[:, 0] + penalty
    slowest = donors[np.argsort(-urgency[donors])[: max_donors - 1]]

    # One more is the stage with the most exposed synchronisation: its closing time minus the
    # backward passes of the stages up to it.
    first_chunk_backward = costs.backward[0, :, 0]  # From [chunk, stage, plan] to [stage].
    overhang = costs.closing[:, 0] - first_chunk_backward.cumsum()
    return np.append(slowest, donors[overhang[donors].argmax()])


def _single_layer_moves(donors: IntArray, stages: int) -> IntArray:
    """Return the changes `[move, stage]` that pass one layer from a donor to another stage.

    For the donor 0 among three stages, they are [-1, 1, 0] and [-1, 0, 1].
    """
    gain = np.eye(stages, dtype=np.int64)  # [receiver, stage]
    loss = gain[donors, None]  # [donor, 1, stage]
    moves = (gain - loss).reshape(-1, stages)
    is_between_two_stages = moves.any(axis=1)
    return np.asarray(moves[is_between_two_stages])


def descend_by_score(candidate: Candidate, spend: Callable[[int], None]) -> Candidate:
    """Return the result of steepest descent over single-layer moves.

    It makes at most two moves per boundary between stages. `spend` is called with the estimated
    microseconds of each iteration.
    """
    pipeline = candidate.pipeline
    boundaries = pipeline.stages - 1
    for _ in range(2 * boundaries):
        partitions = neighbours(pipeline, candidate.layers)
        spend(_scoring_microseconds(partitions, pipeline.chunks))

        best = best_partition(pipeline, partitions)
        if best.time >= candidate.time * (1 - _MIN_GAIN):
            break
        candidate = best
    return candidate


def _scoring_microseconds(partitions: IntArray, chunks: int) -> int:
    """Estimate the time to score some partitions."""
    return 300 + partitions.size * (3 + chunks) // 12
