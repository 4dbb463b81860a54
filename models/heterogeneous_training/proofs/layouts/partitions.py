"""Enumeration of the layer partitions of a pipeline that may beat a given iteration time.

Time and memory limit how far a stage can extend from each first layer. A backward pass finds the
earliest layer at which each stage may start; a forward pass then extends all partial partitions,
one stage at a time.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.search_space.pipeline import (
    ACTIVATIONS,
    BACKWARD,
    FORWARD,
    OVERHEAD,
    RESIDENT,
    SYNC,
    UPDATE,
    PlacedPipeline,
)

MAX_PARTITIONS = 100_000
_ROUNDING = 1 + 1e-11


def partitions_below(pipeline: PlacedPipeline, seconds: float) -> IntArray:
    """Return layer counts as `[plan, stage]`; raises `SpentError` if there are too many."""
    total = pipeline.view.layers
    # Whatever the partition, the first stage closes only after the slowest boundary's transfers.
    slowest = pipeline.busy[: pipeline.stages - 1].max(initial=0)
    sending_time = pipeline.batches * pipeline.chunks * slowest
    if sending_time + pipeline.fixed[:, :, 0, SYNC].min() > seconds * _ROUNDING:
        return np.zeros((0, pipeline.stages), np.int64)
    if pipeline.chunks == 1:
        latest_ends = IntervalCosts(pipeline).latest_ends(seconds)
    else:
        # Where the chunks of a stage lie depends on all other stages, so only their sizes count.
        load, closing = pipeline.costs_by_layer_count()
        max_layers = (pipeline.batches * load + closing < seconds * _ROUNDING).sum(axis=1) - 1
        latest_ends = np.minimum(np.arange(total + 1) + max_layers[:, None], total)
    # The fewest layers before each stage that leave no more than it and the later ones can hold.
    earliest = [total]
    for row in latest_ends[::-1]:
        earliest.insert(0, int(row.searchsorted(earliest[0])))
    if earliest[0] > 0:
        return np.zeros((0, pipeline.stages), np.int64)
    ends, cuts = np.arange(total + 1), np.zeros((1, 1), np.int64)
    for stage in range(pipeline.stages):
        start, latest = cuts[:, -1:], total - pipeline.min_layers[stage + 1 :].sum()
        is_end = (ends >= start + pipeline.min_layers[stage]) & (ends <= latest_ends[stage, start])
        plan, end = np.nonzero(is_end & (ends >= earliest[stage + 1]) & (ends <= latest))
        if len(plan) > MAX_PARTITIONS:
            raise SpentError
        cuts = np.column_stack([cuts[plan], end])
    return np.diff(cuts, axis=1)


class IntervalCosts:
    """Prefix sums of the time and memory of layers, on each stage of a plain 1F1B pipeline."""

    def __init__(self, pipeline: PlacedPipeline) -> None:
        self.pipeline = pipeline
        # `[recomputation, cluster, stage, layers before, metric]`
        sums = pipeline.kind_prefix_sums @ pipeline.part_costs[:, :, :, :OVERHEAD]
        fixed = pipeline.fixed
        self._work = sums[..., FORWARD] + sums[..., BACKWARD]
        self._total_time = pipeline.batches * self._work + sums[..., SYNC] + sums[..., UPDATE]
        self._fixed_load = fixed[..., FORWARD] + fixed[..., BACKWARD] + pipeline.boundary_wait
        self._fixed_closing = fixed[..., SYNC] + fixed[..., UPDATE]
        memory = sums[..., RESIDENT] + pipeline.depths[:, None] * sums[..., ACTIVATIONS]
        free_memory = pipeline.memory_limit * _ROUNDING - fixed[..., RESIDENT]
        self._ends_in_memory = _farthest(memory, free_memory)
        # A mixed stage takes at least as long as its slowest cluster.
        slowest, stages = self._work[0, :, :, -1].argmax(axis=0), np.arange(pipeline.stages)
        fastest_layer_times = np.diff(self._work[:, slowest, stages]).min(axis=(0, 1))
        fixed_loads = self._fixed_load[:, slowest, stages].min(axis=0)
        self._round_trip = fastest_layer_times.sum() + fixed_loads.sum()

    def latest_ends(self, seconds: float) -> IntArray:
        """Return the latest end of each stage within a time, as `[stage, first layer]`."""
        pipeline, seconds = self.pipeline, seconds * _ROUNDING
        time_budget = seconds - pipeline.batches * self._fixed_load - self._fixed_closing
        ends = np.minimum(self._ends_in_memory, _farthest(self._total_time, time_budget))
        if (cycles := pipeline.batches - pipeline.depths[0] - 1) > 0:
            # The first and last micro-batch make a round trip; the slowest stage cycles between.
            passes_end = seconds - self._fixed_closing[:, :, 0].min()
            period = (passes_end - 2 * self._round_trip) / cycles
            ends = np.minimum(ends, _farthest(self._work, period - self._fixed_load))
        return np.asarray(ends.min(axis=1).max(axis=0))


def _farthest(prefix_sums: FloatArray, budget: FloatArray) -> IntArray:
    """Return for each first layer the last end at which the interval's sum is within the budget."""
    length = prefix_sums.shape[-1]
    rows = prefix_sums.reshape(-1, length)
    limits = rows + budget.reshape(-1, 1)
    ends = [row.searchsorted(limit, "right") for row, limit in zip(rows, limits, strict=True)]
    return np.asarray(np.concatenate(ends).reshape(prefix_sums.shape) - 1)
