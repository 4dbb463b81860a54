"""A vectorised lower bound on the iteration time of an even layer split.

An even split gives the stages equal layer counts, and fills the clusters in their listed order. So
this bound is much cheaper than the period bound, which covers all partitions and placements. It
ignores transfers between stages.

A *style* fixes the categorical choices such as the sharding, a *family* adds the degrees and the
micro-batch size, and a *configuration* adds the numbers of stages and chunks. A *variant* is a
stage's TP degree and recomputation. A *part* is a kind of layer, the embedding or the output.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import Layout
from planner.models.heterogeneous_training.costs.degrees import block_gpus
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT
from planner.models.heterogeneous_training.costs.recurrence import usual_depth
from planner.models.heterogeneous_training.proofs.layouts.best_case.sends import NEVER
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import BestCaseCosts
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable
from planner.models.heterogeneous_training.search_space.families import (
    Configurations,
    styles,
    variants,
)
from planner.models.heterogeneous_training.search_space.pipeline import chunk_sizes
from planner.models.heterogeneous_training.view import View

_FAMILIES_AT_ONCE = 8_192
_LAYER_PARTS = slice(None, EMBEDDING)
_END_PARTS = slice(EMBEDDING, None)
"""The axis `part` lists the kinds of layer, and then the two ends: the embedding and the output."""


def even_partition(layers: int, stages: int) -> list[int]:
    """Return the layer count of each stage in an even split; the first stages get the remainder."""
    return [(layers + stages - 1 - index) // stages for index in range(stages)]


class _Costs(NamedTuple):
    """The inputs of the bound in one variant, with the clusters as listed.

    Costs are `[cluster, part, family]`. For those of a whole stage, the axis `part` has length 1.
    """

    forward: FloatArray
    work: FloatArray
    closing: FloatArray
    resident: FloatArray
    activations: FloatArray
    overhead_per_pass: FloatArray
    free_memory: FloatArray
    cumulative_stages: IntArray
    batches: IntArray

    def take(self, families: IntArray) -> "_Costs":
        return _Costs._make(values[..., families] for values in self)


def even_split_configurations(table: FamilyTable, cutoff: float) -> Configurations:
    """Return the configurations whose even split may fit and beat `cutoff`, by ascending bound."""
    rows = table.below(cutoff)
    survivors = []
    for style in np.unique(table.families.style[rows]):
        of_style = rows[table.families.style[rows] == style]
        for start in range(0, len(of_style), _FAMILIES_AT_ONCE):
            configs = table.configurations(of_style[start : start + _FAMILIES_AT_ONCE])
            configs = configs.take(configs.bound < cutoff)
            if len(configs.bound):
                bounds = np.maximum(configs.bound, _bounds_of_style(table, configs))
                survivors.append(configs._replace(bound=bounds).take(bounds < cutoff))
    return Configurations.concatenate(survivors).by_bound()


def _bounds_of_style(table: FamilyTable, configs: Configurations) -> FloatArray:
    """Return the bound of each configuration in its best variant; all must have one style."""
    distinct_families, family_of_config = np.unique(configs.family, return_inverse=True)
    schedules = set(zip(configs.stages.tolist(), configs.interleave.tolist(), strict=True))

    bounds = np.full(len(configs.bound), np.inf)
    for costs in _costs_by_variant(table, distinct_families):
        has_enough_gpus = costs.cumulative_stages[-1, family_of_config] >= configs.stages
        for stages, chunks in schedules:
            selected = has_enough_gpus & (configs.stages == stages) & (configs.interleave == chunks)
            seconds = _bound(table.view, costs.take(family_of_config[selected]), stages, chunks)
            bounds[selected] = np.minimum(bounds[selected], seconds)

    # Measured runs rescale the predicted times, and the bound must hold for the smallest factor.
    return np.asarray(bounds * table.view.corrections.least_factor)


def _bound(view: View, costs: _Costs, stages: int, chunks: int) -> FloatArray:
    """Return, by family, the bound of one schedule; infinite if a stage runs out of memory."""
    parts = _parts_by_chunk(view, stages, chunks)
    hosts = _host_clusters(costs.cumulative_stages, stages)
    return np.where(_fits_memory(costs, parts, hosts), _critical_path(costs, parts, hosts), np.inf)


def _costs_by_variant(table: FamilyTable, rows: IntArray) -> Iterator[_Costs]:
    """Yield each variant's costs for some families of the table, which must have one style."""
    view = table.view
    families = table.families.take(rows)
    style = styles(view)[families.style[0]]
    costs = table.costs(rows).costs
    batches = view.batches(families.data, families.micro_batch)

    # The table has the fastest cluster first, but an even split takes them as listed.
    listed_order = [table.best_case.clusters.index(cluster) for cluster in view.nonempty_clusters]
    for variant, layout in enumerate(variants(view, style, families)):
        yield _best_costs(costs, variant, listed_order, _cumulative_stages(view, layout), batches)


def _best_costs(
    costs: BestCaseCosts,
    variant: int,
    clusters: list[int],
    cumulative_stages: IntArray,
    batches: IntArray,
) -> _Costs:
    """Return the best costs over the kinds of stage: within one cluster, or spanning several."""

    def by_kind(values: FloatArray, if_impossible: float) -> FloatArray:
        """Return the variant's values as `[kind of stage, cluster, part, family]`."""
        is_possible = costs.is_possible[:, clusters, variant, None]
        return np.where(is_possible, values[:, clusters, variant], if_impossible)

    def least(values: FloatArray) -> FloatArray:
        return np.asarray(by_kind(values, if_impossible=NEVER).min(axis=0))

    part_axis = -2
    overhead_per_pass = np.expand_dims(costs.handoff, part_axis)
    free_memory = np.expand_dims(costs.free_memory, part_axis)
    return _Costs(
        forward=least(costs.forward),
        work=least(costs.work),
        closing=least(costs.closing),
        resident=least(costs.resident),
        activations=least(costs.activations),
        overhead_per_pass=least(overhead_per_pass),
        free_memory=by_kind(free_memory, if_impossible=-NEVER).max(axis=0),
        cumulative_stages=cumulative_stages,
        batches=batches,
    )


def _cumulative_stages(view: View, layout: Layout) -> IntArray:
    """Return how many stages each cluster and those before it supply, as `[cluster, family]`."""
    gpus = np.array([[view.usable[cluster]] for cluster in view.nonempty_clusters])

    # Even if a stage may span clusters, each TP, CP, EP or HSDP shard group stays within one.
    indivisible = block_gpus(layout) if view.may_mix else layout.stage_gpus
    return np.asarray((gpus - gpus % indivisible).cumsum(axis=0) // layout.stage_gpus)


def _host_clusters(cumulative_stages: IntArray, stages: int) -> IntArray:
    """Return each stage's cluster, as `[stage, family]`; the last one if it spans several."""
    # The index of a stage's cluster is the number of clusters that earlier stages have used up.
    stage = np.arange(stages)[:, None]
    is_used_up = cumulative_stages[:, None] <= stage  # [cluster, stage, family]
    return np.asarray(is_used_up.sum(axis=0))


def _on_hosts(values: FloatArray, hosts: IntArray) -> FloatArray:
    """Reduce `[cluster, stage, family]` to `[stage, family]`, by taking each stage's cluster."""
    return np.asarray(np.take_along_axis(values, hosts[None], axis=0)[0])


def _parts_by_chunk(view: View, stages: int, chunks: int) -> FloatArray:
    """Return how often each part occurs in each chunk, as `[chunk of a stage, stage, part]`."""
    sizes = chunk_sizes(np.array([even_partition(view.layers, stages)]), chunks)
    chunk_of_layer = np.repeat(np.arange(sizes.size), sizes.ravel())
    kinds = view.prices.kind_of_layer

    counts = np.zeros((sizes.size, len(np.bincount(kinds)) + len((EMBEDDING, OUTPUT))))
    np.add.at(counts, (chunk_of_layer, kinds), 1)
    counts[0, EMBEDDING] = 1
    counts[-1, OUTPUT] = 1
    return counts.reshape(chunks, stages, -1)


def _critical_path(costs: _Costs, parts: FloatArray, hosts: IntArray) -> FloatArray:
    """Return, by family, the longest path that includes all passes of one stage."""
    stage_parts = parts.sum(axis=0)

    def upstream(by_part: FloatArray) -> FloatArray:
        """Return the total time of the first chunks of all earlier stages."""
        first_chunks = _on_hosts(parts[0] @ by_part, hosts)
        return np.asarray(first_chunks.cumsum(axis=0) - first_chunks)

    passes = 2 * len(parts)  # A micro-batch passes each chunk forward and backward.
    per_batch = _on_hosts(stage_parts @ costs.work + passes * costs.overhead_per_pass, hosts)
    busy = costs.batches * per_batch

    # A stage first waits for a forward pass to reach it. The path ends with its own gradient
    # synchronisation and update, or with the first stage's, once the last backward pass gets there.
    closing = _on_hosts(stage_parts @ costs.closing, hosts)
    ending_here = upstream(costs.forward) + closing
    ending_at_first_stage = upstream(costs.work) + closing[0]
    idle = np.maximum(ending_here, ending_at_first_stage)
    return np.asarray((busy + idle).max(axis=0))


def _fits_memory(costs: _Costs, parts: FloatArray, hosts: IntArray) -> BoolArray:
    """Return, by family, whether every stage fits in the memory of its cluster's GPUs."""
    chunks, stages, _ = parts.shape
    stage_parts = parts.sum(axis=0)
    depths = usual_depth(np.arange(stages), stages, chunks)
    in_flight = np.minimum(depths[:, None], costs.batches * chunks)

    # Each chunk in flight counts as the stage's largest, as in the evaluator.
    # [chunk, 1, stage, part] @ [cluster, part, family] gives [chunk, cluster, stage, family].
    by_chunk = parts[:, None, :, _LAYER_PARTS] @ costs.activations[:, _LAYER_PARTS]
    largest_chunk = by_chunk.max(axis=0)  # [cluster, stage, family]
    at_ends = stage_parts[:, _END_PARTS] @ costs.activations[:, _END_PARTS]
    memory = stage_parts @ costs.resident + in_flight * largest_chunk + at_ends
    return np.asarray((_on_hosts(costs.free_memory - memory, hosts) >= 0).all(axis=0))
