"""Enumeration of the layer partitions of a pipeline that may beat a given iteration time.

The GPUs of each stage are fixed, and a *partition* gives each stage its number of layers. A stage
holds the layers from its *start* to before its *end*. `partitions_below` has three steps:

1. Time and memory limit the end that each stage can reach from each start.
2. A backward pass over the stages finds the earliest start from which the rest can be covered.
3. A forward pass extends all partial partitions within these limits, one stage at a time.

A stage's *load* is its time per micro-batch, and its *closing* time is its gradient synchronisation
and optimizer step. Its *fixed* costs are those that it has without any layers. The *round trip* of
a micro-batch is the sum of all loads. With interleaving, a stage has several *chunks* of layers.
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
"""The enumeration gives up above this many partial partitions; a tuning value."""
_ROUNDING = 1 + 1e-11
"""Limits are widened by this factor, so that rounding errors exclude no partition."""


def partitions_below(pipeline: PlacedPipeline, seconds: float) -> IntArray:
    """Return the partitions that may take less than `seconds`, as layer counts `[plan, stage]`.

    Raises `SpentError` if there are too many.
    """
    layer_count = pipeline.view.layers
    no_partitions = np.zeros((0, pipeline.stages), np.int64)

    # Whatever the partition, the slowest boundary carries its transfers one by one, and the first
    # stage synchronises its gradients only after that. `fixed` has the costs without layers, as
    # `[recomputation, cluster, stage, metric]`.
    slowest_transfer = pipeline.busy[: pipeline.stages - 1].max(initial=0)
    sending_time = pipeline.batches * pipeline.chunks * slowest_transfer
    first_stage_sync = pipeline.fixed[:, :, 0, SYNC].min()
    if sending_time + first_stage_sync > seconds * _ROUNDING:
        return no_partitions

    latest_ends = _latest_ends(pipeline, seconds)

    # The latest end rises with the start, so a binary search finds the earliest start from which
    # a stage reaches the earliest start of the next one.
    earliest_starts = [layer_count]
    for ends_by_start in latest_ends[::-1]:
        earliest_starts.insert(0, int(ends_by_start.searchsorted(earliest_starts[0])))
    if earliest_starts[0] > 0:
        return no_partitions

    # Each row of `cuts` is a partial partition: 0, followed by the end of each stage so far.
    cuts = np.zeros((1, 1), np.int64)
    ends = np.arange(layer_count + 1)
    for stage in range(pipeline.stages):
        starts = cuts[:, -1:]
        has_enough_layers = ends >= starts + pipeline.min_layers[stage]
        is_within_limits = ends <= latest_ends[stage, starts]

        # The later stages must be able to hold the remaining layers, and each needs some.
        max_end = layer_count - pipeline.min_layers[stage + 1 :].sum()
        suits_later_stages = (ends >= earliest_starts[stage + 1]) & (ends <= max_end)

        parents, new_ends = np.nonzero(has_enough_layers & is_within_limits & suits_later_stages)
        if len(parents) > MAX_PARTITIONS:
            raise SpentError
        cuts = np.column_stack([cuts[parents], new_ends])

    return np.diff(cuts, axis=1)


def _latest_ends(pipeline: PlacedPipeline, seconds: float) -> IntArray:
    """Return the latest end of each stage within an iteration time, as `[stage, start]`."""
    if pipeline.chunks == 1:
        return IntervalCosts(pipeline).latest_ends(seconds)

    # With interleaving, which layers a stage gets depends on the chunks of all other stages. So
    # only their number is limited, by the time of the cheapest layers. Both tables are
    # `[stage, layer count]`, and the load is infinite where the layers do not fit into memory.
    load, closing = pipeline.costs_by_layer_count()
    is_in_time = pipeline.batches * load + closing < seconds * _ROUNDING
    max_layers = is_in_time.sum(axis=1) - 1  # The layer counts start at 0.

    starts = np.arange(pipeline.view.layers + 1)
    return np.asarray(np.minimum(starts + max_layers[:, None], pipeline.view.layers))


class IntervalCosts:
    """Prefix sums of the time and memory of layers, on each stage of a plain 1F1B pipeline.

    The sums are `[recomputation, cluster, stage, layers before]`, where `cluster` runs over the
    clusters that a stage spans. Costs that do not depend on the layers lack the last axis.
    """

    def __init__(self, pipeline: PlacedPipeline) -> None:
        self.pipeline = pipeline

        # `part_costs` is `[recomputation, cluster, stage, part, metric]`, and its parts before
        # `OVERHEAD` are the kinds of layer, such as dense and MoE. `kind_prefix_sums` counts the
        # layers of each kind before each layer, so the product has the prefix sums of each metric.
        costs_by_kind = pipeline.part_costs[:, :, :, :OVERHEAD]
        sums = pipeline.kind_prefix_sums @ costs_by_kind
        self._work = sums[..., FORWARD] + sums[..., BACKWARD]
        self._total_time = pipeline.batches * self._work + sums[..., SYNC] + sums[..., UPDATE]

        fixed = pipeline.fixed
        self._fixed_load = fixed[..., FORWARD] + fixed[..., BACKWARD] + pipeline.boundary_wait
        self._fixed_closing = fixed[..., SYNC] + fixed[..., UPDATE]

        # A stage holds the activations of `depths` micro-batches at once.
        memory = sums[..., RESIDENT] + pipeline.depths[:, None] * sums[..., ACTIVATIONS]
        free_memory = pipeline.memory_limit * _ROUNDING - fixed[..., RESIDENT]
        self._ends_within_memory = _ends_within_budget(memory, free_memory)

        # The round trip of a micro-batch is at least the sum of all fixed loads, plus each layer
        # on its fastest stage. A stage waits for all of its clusters, so the times of any one of
        # them give a valid bound. We take the cluster that is slowest for the whole model.
        stages = np.arange(pipeline.stages)
        model_work = self._work[0, :, :, -1]  # [cluster, stage], under the first recomputation.
        slowest_cluster = model_work.argmax(axis=0)
        work_sums = self._work[:, slowest_cluster, stages]  # [recomputation, stage, layers before]
        fastest_layer_times = np.diff(work_sums).min(axis=(0, 1))  # [layer]
        fixed_loads = self._fixed_load[:, slowest_cluster, stages].min(axis=0)  # [stage]
        self._min_round_trip = fastest_layer_times.sum() + fixed_loads.sum()

    def latest_ends(self, seconds: float) -> IntArray:
        """Return the latest end of each stage within an iteration time, as `[stage, start]`."""
        pipeline = self.pipeline
        seconds = seconds * _ROUNDING

        # A stage must process all micro-batches and close within the time.
        time_budget = seconds - pipeline.batches * self._fixed_load - self._fixed_closing
        ends_within_time = _ends_within_budget(self._total_time, time_budget)
        ends = np.minimum(self._ends_within_memory, ends_within_time)

        # The first stage holds at most w = `depths[0]` of the m micro-batches, so micro-batch w + 1
        # starts only when the first has made its round trip. The last one follows m - w - 1 cycles
        # of the slowest stage later, and makes a round trip too. Every load is thus limited by
        #
        #     2 round trips + (m - w - 1) load + closing of the first stage <= `seconds`.
        cycles = pipeline.batches - pipeline.depths[0] - 1
        if cycles > 0:
            first_stage_closing = self._fixed_closing[:, :, 0].min()
            passes_end = seconds - first_stage_closing
            max_load = (passes_end - 2 * self._min_round_trip) / cycles
            ends = np.minimum(ends, _ends_within_budget(self._work, max_load - self._fixed_load))

        # All clusters of a stage (axis 1) must keep the limits, and the stage may choose the
        # recomputation (axis 0) with which it gets furthest.
        return np.asarray(ends.min(axis=1).max(axis=0))


def _ends_within_budget(prefix_sums: FloatArray, budget: FloatArray) -> IntArray:
    """Return for each start the last end with `prefix_sums[end] - prefix_sums[start] <= budget`.

    The layers are the last axis of `prefix_sums` and of the result; `budget` has the other axes.
    """
    rows = prefix_sums.reshape(-1, prefix_sums.shape[-1])
    limits = rows + budget.reshape(-1, 1)
    counts = [row.searchsorted(limit, "right") for row, limit in zip(rows, limits, strict=True)]
    return np.asarray(np.concatenate(counts).reshape(prefix_sums.shape) - 1)
