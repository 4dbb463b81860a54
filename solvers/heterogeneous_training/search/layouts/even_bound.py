"""A critical-path bound that finds the configurations whose even split may beat a given time.

An even split fixes the layers and the cluster of every stage, so its bound needs no search. Each
stage must wait for the first micro-batch and work on all of them, and the last gradient must then
return to the first stage. The longest such path bounds the iteration time, with transfers taken as
free. A split that does not fit in memory has an infinite bound.

For example, take 8 micro-batches and two stages that each need 1 s forward and 2 s backward. The
path through the second stage takes 1 + 8 * 3 + 2 = 27 s, after which the first stage closes.

Many families are bounded at once, along the last axis of the arrays.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable, Tick
from planner.models.heterogeneous_training.search_space.families import (
    Configurations,
)
from planner.models.heterogeneous_training.search_space.pipeline import chunk_sizes
from planner.models.heterogeneous_training.view import View
from planner.solvers.heterogeneous_training.search.layouts.even_costs import (
    ClusterCosts,
    costs_by_variant,
)

_FAMILIES_AT_ONCE = 8_192

# The axis `part` lists the kinds of layer, and ends with `EMBEDDING` (-2) and `OUTPUT` (-1).
_LAYER_PARTS = slice(None, EMBEDDING)
_END_PARTS = slice(EMBEDDING, None)


def even_split_configurations(table: FamilyTable, cutoff: float, tick: Tick) -> Configurations:
    """Return the configurations whose even split may fit and beat `cutoff` seconds, best first."""
    survivors = []
    for family_rows in _batches_of_one_style(table, table.below(cutoff)):
        tick()

        # The table gives each configuration a first bound, from its total work alone.
        configs = table.configurations(family_rows)
        configs = configs.take(configs.bound < cutoff)
        if len(configs.bound):
            bounds = np.maximum(configs.bound, _even_split_bounds(table, configs))
            survivors.append(configs._replace(bound=bounds).take(bounds < cutoff))
    return Configurations.concatenate(survivors).by_bound()


def _batches_of_one_style(table: FamilyTable, family_rows: IntArray) -> Iterator[IntArray]:
    """Divide rows of the table into batches whose costs can be computed together."""
    style_of_row = table.families.style[family_rows]
    for style in np.unique(style_of_row):
        rows = family_rows[style_of_row == style]
        for start in range(0, len(rows), _FAMILIES_AT_ONCE):
            yield rows[start : start + _FAMILIES_AT_ONCE]


def _even_split_bounds(table: FamilyTable, configs: Configurations) -> FloatArray:
    """Return the bound of each configuration in its best variant; all must have one style."""
    family_rows, family_of_config = np.unique(configs.family, return_inverse=True)
    chunks_per_stage = configs.interleave
    pipeline_shapes = set(zip(configs.stages.tolist(), chunks_per_stage.tolist(), strict=True))

    bounds = np.full(len(configs.bound), np.inf)
    for costs in costs_by_variant(table, family_rows):
        max_stages = costs.cumulative_stages[-1, family_of_config]  # On all clusters together.
        has_enough_gpus = configs.stages <= max_stages
        for stages, chunks in pipeline_shapes:
            selected = has_enough_gpus & (configs.stages == stages) & (chunks_per_stage == chunks)
            selected_costs = costs.take(family_of_config[selected])
            seconds = _pipeline_bound(table.view, selected_costs, stages, chunks)
            known_bounds = bounds[selected]
            bounds[selected] = np.minimum(known_bounds, seconds)

    # The user's trials rescale the predicted times; the bound must hold for the smallest factor.
    return np.asarray(bounds * table.view.corrections.least_factor)


def _pipeline_bound(view: View, costs: ClusterCosts, stages: int, chunks: int) -> FloatArray:
    """Return each family's bound with `stages` stages of `chunks` chunks each."""
    part_counts = _part_counts(view, stages, chunks)
    placement = _placement(costs.cumulative_stages, stages)
    seconds = _critical_path(costs, part_counts, placement)
    return np.where(_fits_memory(costs, part_counts, placement), seconds, np.inf)


def _part_counts(view: View, stages: int, chunks: int) -> FloatArray:
    """Return how often each part occurs in each chunk, as `[chunk of a stage, stage, part]`."""
    layers_by_stage = even_partition(view.layers, stages)
    layers_by_chunk = chunk_sizes(np.array([layers_by_stage]), chunks).ravel()
    chunk_of_layer = np.repeat(np.arange(chunks * stages), layers_by_chunk)
    kind_of_layer = view.prices.kind_of_layer
    layer_kinds = len(np.bincount(kind_of_layer))

    counts = np.zeros((chunks * stages, layer_kinds + len((EMBEDDING, OUTPUT))))
    np.add.at(counts, (chunk_of_layer, kind_of_layer), 1)
    counts[0, EMBEDDING] = 1
    counts[-1, OUTPUT] = 1

    # The model's chunks go to the stages in round-robin order.
    return counts.reshape(chunks, stages, -1)


def even_partition(layers: int, stages: int) -> list[int]:
    """Return the layer count of each stage in an even split; the first stages get the remainder."""
    return [(layers + stages - 1 - index) // stages for index in range(stages)]


def _placement(cumulative_stages: IntArray, stages: int) -> IntArray:
    """Return each stage's cluster, as `[stage, family]`; the last one if it spans several.

    For example, the cumulative stages [2, 3] place three stages on the clusters [0, 0, 1].
    """
    stage = np.arange(stages)[:, None]
    is_used_up = cumulative_stages[:, None] <= stage  # [cluster, stage, family]
    return np.asarray(is_used_up.sum(axis=0))


def _critical_path(costs: ClusterCosts, part_counts: FloatArray, placement: IntArray) -> FloatArray:
    """Return, by family, the seconds of the longest path that includes all passes of one stage."""
    chunks = len(part_counts)
    stage_parts = part_counts.sum(axis=0)  # [stage, part]
    first_chunk_parts = part_counts[0]

    # [stage, part] @ [cluster, part, family] gives each stage's total on every cluster.
    passes = 2 * chunks  # A micro-batch passes each chunk forward and backward.
    load = stage_parts @ costs.work + passes * costs.overhead_per_pass[:, None]
    busy = costs.micro_batches * _on_own_cluster(load, placement)
    closing = _on_own_cluster(stage_parts @ costs.closing, placement)

    # The first micro-batch reaches a stage through the first chunks of all earlier stages, and the
    # last gradient returns through the same chunks.
    first_chunk_forward = _on_own_cluster(first_chunk_parts @ costs.forward, placement)
    first_chunk_work = _on_own_cluster(first_chunk_parts @ costs.work, placement)
    way_there = _sum_of_earlier_stages(first_chunk_forward)
    way_there_and_back = _sum_of_earlier_stages(first_chunk_work)

    # The iteration cannot end until both this stage and the first have closed.
    rest_of_path = np.maximum(way_there + closing, way_there_and_back + closing[0])
    return np.asarray((busy + rest_of_path).max(axis=0))


def _on_own_cluster(values: FloatArray, placement: IntArray) -> FloatArray:
    """Reduce `[cluster, stage, family]` to `[stage, family]`, by taking each stage's cluster."""
    return np.asarray(np.take_along_axis(values, placement[None], axis=0)[0])


def _sum_of_earlier_stages(seconds: FloatArray) -> FloatArray:
    return np.asarray(seconds.cumsum(axis=0) - seconds)


def _fits_memory(costs: ClusterCosts, part_counts: FloatArray, placement: IntArray) -> BoolArray:
    """Return, by family, whether every stage fits in the memory of its cluster's GPUs."""
    chunks, stages, _ = part_counts.shape
    stage_parts = part_counts.sum(axis=0)  # [stage, part]

    # A stage reaches its depth under 1F1B only if the iteration has that many forward passes.
    depths = usual_depth(np.arange(stages), stages, chunks)
    chunks_in_flight = np.minimum(depths[:, None], costs.micro_batches * chunks)  # [stage, family]

    layer_counts = part_counts[:, None, :, _LAYER_PARTS]  # [chunk, any cluster, stage, part]
    activations_by_chunk = layer_counts @ costs.activations[:, _LAYER_PARTS]

    # The following are bytes, as [cluster, stage, family]. As in the evaluator, each chunk in
    # flight counts as the stage's largest.
    largest_chunk = activations_by_chunk.max(axis=0)
    in_flight = chunks_in_flight * largest_chunk
    embedding_and_output = stage_parts[:, _END_PARTS] @ costs.activations[:, _END_PARTS]
    needed = stage_parts @ costs.resident + in_flight + embedding_and_output
    spare = costs.free_memory[:, None] - needed

    return np.asarray((_on_own_cluster(spare, placement) >= 0).all(axis=0))
