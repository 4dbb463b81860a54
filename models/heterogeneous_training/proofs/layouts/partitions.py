"""Enumeration of the layer partitions of a pipeline that may beat a given iteration time.

The GPUs of each stage are fixed, and a *partition* gives each stage its number of layers. A stage
holds the layers from its *start* to before its *end*. `partitions_below` has three steps:

1. Time and memory limit the end that each stage can reach from each start.
2. A backward pass over the stages finds the earliest start from which the rest can be covered.
3. A forward pass extends all partial partitions within these limits, one stage at a time.

An iteration has `pipeline.batches` micro-batches. With interleaving, each stage has
`pipeline.chunks` separate ranges of layers; otherwise that number is 1.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import SpentError
from planner.models.heterogeneous_training.search_space.layer_counts import costs_by_layer_count
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.models.heterogeneous_training.search_space.stage_costs import (
    ACTIVATIONS,
    BACKWARD,
    FORWARD,
    LAYER_KINDS,
    RESIDENT,
    SYNC,
    UPDATE,
)

MAX_PARTITIONS = 100_000
"""The enumeration gives up above this many partial partitions."""
_ROUNDING = 1 + 1e-11
"""Limits are widened by this factor, so that rounding errors exclude no partition."""


def partitions_below(pipeline: PlacedPipeline, seconds: float) -> IntArray:
    """Return the partitions that may take less than `seconds`, as layer counts `[plan, stage]`.

    Raises `SpentError` if there are too many.
    """
    layer_count = pipeline.view.layers
    no_partitions = np.zeros((0, pipeline.stages), np.int64)

    if _sending_bound(pipeline) > seconds * _ROUNDING:
        return no_partitions

    latest_ends = _latest_ends(pipeline, seconds)
    earliest_starts = _earliest_starts(latest_ends, layer_count)
    if earliest_starts[0] > 0:  # The stages cannot cover all layers.
        return no_partitions

    # A partial partition is stored as its last end, and the index of the partition that it extends.
    starts = np.zeros(1, np.int64)
    extensions = []
    for stage in range(pipeline.stages):
        # The later stages must be able to hold the remaining layers, and each needs some.
        max_end = layer_count - pipeline.min_layers[stage + 1 :].sum()
        shortest_ends = starts + pipeline.min_layers[stage]
        first_ends = np.maximum(shortest_ends, earliest_starts[stage + 1])
        latest_by_start = latest_ends[stage, starts]
        last_ends = np.minimum(latest_by_start, max_end)

        end_counts = np.maximum(last_ends - first_ends + 1, 0)
        if end_counts.sum() > MAX_PARTITIONS:
            raise SpentError

        parents = np.repeat(np.arange(len(starts)), end_counts)
        first_children = end_counts.cumsum() - end_counts
        ends = (first_ends - first_children)[parents] + np.arange(len(parents))
        extensions.append((parents, ends - starts[parents]))
        starts = ends

    # Follow each complete partition back to its first stage.
    partitions = np.zeros((len(starts), pipeline.stages), np.int64)
    rows = np.arange(len(starts))
    for stage, (parents, layers) in reversed(list(enumerate(extensions))):
        partitions[:, stage] = layers[rows]
        rows = parents[rows]
    return partitions


def _sending_bound(pipeline: PlacedPipeline) -> float:
    """Return a lower bound on the iteration time that holds for every partition.

    The slowest boundary carries its transfers one by one, and the first stage synchronises its
    gradients only after that.
    """
    slowest_transfer = pipeline.link_time[: pipeline.stages - 1].max(initial=0)
    sending_time = pipeline.batches * pipeline.chunks * slowest_transfer

    # `fixed` has the costs of a stage without layers, as `[recomputation, cluster, stage, metric]`.
    first_stage_sync = pipeline.fixed[:, :, 0, SYNC].min()
    return float(sending_time + first_stage_sync)


def _earliest_starts(latest_ends: IntArray, layer_count: int) -> list[int]:
    """Return for each stage the earliest start from which the remaining layers can be covered.

    The list ends with `layer_count`. For example, if 10 layers go to three stages that hold at most
    4 each, it is [0, 2, 6, 10].
    """
    starts = [layer_count]
    for end_by_start in latest_ends[::-1]:
        # A stage must reach the next one's start. Its end rises with its start, so bisection works.
        next_start = starts[0]
        starts.insert(0, int(end_by_start.searchsorted(next_start)))
    return starts


def _latest_ends(pipeline: PlacedPipeline, seconds: float) -> IntArray:
    """Return the latest end of each stage within an iteration time, as `[stage, start]`."""
    if pipeline.chunks == 1:
        return IntervalCosts(pipeline).latest_ends(seconds)

    # With interleaving, which layers a stage gets depends on all other stages. So only their number
    # is limited, by the time of the cheapest layers.
    # Both tables are `[stage, layer count]`. The load is infinite where the layers do not fit.
    load, closing = costs_by_layer_count(pipeline)
    is_in_time = pipeline.batches * load + closing < seconds * _ROUNDING
    max_layers = is_in_time.sum(axis=1) - 1  # The layer counts start at 0.
    max_layers = np.minimum(max_layers, pipeline.max_layers)

    starts = np.arange(pipeline.view.layers + 1)
    ends = starts + max_layers[:, None]
    return np.asarray(np.minimum(ends, pipeline.view.layers))


class IntervalCosts:
    """Prefix sums of the time and memory of layers, on each stage of a plain 1F1B pipeline.

    The sums are `[recomputation, cluster, stage, layers before]`, where `cluster` runs over the
    clusters that a stage spans. *Fixed* costs do not depend on the layers, and lack the last axis.
    """

    def __init__(self, pipeline: PlacedPipeline) -> None:
        self.pipeline = pipeline

        sums = _metric_prefix_sums(pipeline)
        self._load_sums = sums[..., FORWARD] + sums[..., BACKWARD]
        # The time that layers add to a whole iteration: all micro-batches, and the closing.
        self._time_sums = pipeline.batches * self._load_sums + sums[..., SYNC] + sums[..., UPDATE]

        fixed = pipeline.fixed
        self._fixed_load = fixed[..., FORWARD] + fixed[..., BACKWARD] + pipeline.boundary_wait
        self._fixed_closing = fixed[..., SYNC] + fixed[..., UPDATE]

        # A stage holds its state and buffers (`RESIDENT`), and the activations of all its
        # micro-batches in flight.
        in_flight = pipeline.depths[:, None]  # [stage, 1]
        memory_sums = sums[..., RESIDENT] + in_flight * sums[..., ACTIVATIONS]
        free_memory = pipeline.memory_limit * _ROUNDING - fixed[..., RESIDENT]
        self._ends_within_memory = _ends_within_budget(memory_sums, free_memory)

        self._min_round_trip = self._round_trip_bound()

    def latest_ends(self, seconds: float) -> IntArray:
        """Return the latest end of each stage within an iteration time, as `[stage, start]`."""
        seconds = seconds * _ROUNDING

        # A stage must process all micro-batches and close within the time.
        time_budget = seconds - self.pipeline.batches * self._fixed_load - self._fixed_closing
        ends_within_time = _ends_within_budget(self._time_sums, time_budget)
        ends = np.minimum(self._ends_within_memory, ends_within_time)

        max_load = self._max_load(seconds)
        if max_load is not None:
            ends_within_load = _ends_within_budget(self._load_sums, max_load - self._fixed_load)
            ends = np.minimum(ends, ends_within_load)

        # All clusters of a stage (axis 1) must keep the limits, and the stage may choose the
        # recomputation (axis 0) with which it gets furthest.
        furthest_ends = ends.min(axis=1).max(axis=0)
        starts = np.arange(furthest_ends.shape[1])
        return np.asarray(np.minimum(furthest_ends, starts + self.pipeline.max_layers[:, None]))

    def _round_trip_bound(self) -> float:
        """Return a lower bound on the *round trip* of a micro-batch, which is the sum of all loads.

        It counts each layer on its fastest stage, and the fixed loads of all stages.
        """
        # A stage waits for all of its clusters, so the times of any one of them give a valid bound.
        # Take the cluster that is slowest for the whole model, under the first recomputation.
        whole_model_load = self._load_sums[0, :, :, -1]  # [cluster, stage]
        slowest_cluster = whole_model_load.argmax(axis=0)
        stages = np.arange(self.pipeline.stages)

        # The two index arrays select one cluster for each stage, which removes the cluster axis.
        load_sums = self._load_sums[:, slowest_cluster, stages]
        layer_loads = np.diff(load_sums)  # [recomputation, stage, layer]
        fixed_loads = self._fixed_load[:, slowest_cluster, stages]  # [recomputation, stage]
        return float(layer_loads.min(axis=(0, 1)).sum() + fixed_loads.min(axis=0).sum())

    def _max_load(self, seconds: float) -> float | None:
        """Return the highest load that any stage may have; `None` if micro-batches are too few.

        The first stage holds w of the m micro-batches in flight. These steps follow one another:

        1. The first micro-batch makes a round trip. Only then does micro-batch w + 1 start.
        2. The last micro-batch follows m - w - 1 `cycles` later, each as long as the highest load.
        3. It makes a round trip too, and the first stage closes.

        For example, take m = 10, w = 4, a round trip of 4 s and a closing time of 1 s. An iteration
        of 19 s leaves 10 s for 5 cycles, so no load may exceed 2 s.
        """
        in_flight = self.pipeline.depths[0]
        cycles = self.pipeline.batches - in_flight - 1
        if cycles <= 0:
            return None

        first_stage_closing = self._fixed_closing[:, :, 0].min()
        time_for_cycles = seconds - first_stage_closing - 2 * self._min_round_trip
        return float(time_for_cycles / cycles)


def _metric_prefix_sums(pipeline: PlacedPipeline) -> FloatArray:
    """Return each metric's sum, as `[recomputation, cluster, stage, layers before, metric]`."""
    costs_by_kind = pipeline.part_costs[:, :, :, LAYER_KINDS]  # [..., kind, metric]
    counts_by_kind = pipeline.kind_prefix_sums  # [layers before, kind]
    sums: FloatArray = counts_by_kind @ costs_by_kind
    return sums


def _ends_within_budget(prefix_sums: FloatArray, budget: FloatArray) -> IntArray:
    """Return for each start the last end with `prefix_sums[end] - prefix_sums[start] <= budget`.

    The layers are the last axis of `prefix_sums` and of the result; `budget` has the other axes.
    """
    rows = prefix_sums.reshape(-1, prefix_sums.shape[-1])
    limits = rows + budget.reshape(-1, 1)
    counts = [row.searchsorted(limit, "right") for row, limit in zip(rows, limits, strict=True)]
    return np.asarray(np.concatenate(counts).reshape(prefix_sums.shape) - 1)
