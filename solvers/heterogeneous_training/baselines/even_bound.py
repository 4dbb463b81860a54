"""A vectorised lower bound on the iteration time of an even layer split.

The rule fixes the layers and the cluster of every stage, so this bound is much cheaper than the
period bound, which covers all partitions and placements. It ignores transfers between stages.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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


def even_partition(layers: int, stages: int) -> list[int]:
    """Return the layer count of each stage in an even split; the first stages get the remainder."""
    return [(layers + stages - 1 - index) // stages for index in range(stages)]


class _Costs(NamedTuple):
    """`BestCaseCosts` of one variant, as `[cluster, part, family]` with the clusters as listed.

    The last two fields belong to the whole stage, so their axis `part` has length 1.
    """

    forward: FloatArray
    work: FloatArray
    closing: FloatArray
    resident: FloatArray
    activations: FloatArray
    handoff: FloatArray
    free_memory: FloatArray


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
    view = table.view
    rows, family_of_config = np.unique(configs.family, return_inverse=True)
    families = table.families.take(rows)
    best_case = table.costs(rows).costs
    batches = view.batches(families.data, families.micro_batch)
    schedules = set(zip(configs.stages.tolist(), configs.interleave.tolist(), strict=True))

    bounds = np.full(len(configs.bound), np.inf)
    for variant, layout in enumerate(variants(view, styles(view)[families.style[0]], families)):
        costs = _least_costs(best_case, variant, np.argsort(table.best_case.clusters))
        supply = _cumulative_stages(view, layout)
        for stages, chunks in schedules:
            is_member = (configs.stages == stages) & (configs.interleave == chunks)
            is_member &= supply[-1, family_of_config] >= stages
            members = family_of_config[is_member]

            # A stage that spans clusters is priced in the last of them.
            hosts = (supply[:, None, members] <= np.arange(stages)[:, None]).sum(axis=0)
            member_costs = _Costs._make(values[..., members] for values in costs)
            parts = _parts_by_chunk(view, stages, chunks)
            seconds = _critical_path(member_costs, parts, hosts, batches[members])
            bounds[is_member] = np.minimum(bounds[is_member], seconds)
    return np.asarray(bounds * view.corrections.least_factor)


def _least_costs(costs: BestCaseCosts, variant: int, clusters: IntArray) -> _Costs:
    """Return the best case over the kinds of stage; where none can run, no memory is free."""
    is_possible = costs.is_possible[:, clusters, variant, None]

    def least(values: FloatArray) -> FloatArray:
        return np.asarray(np.where(is_possible, values[:, clusters, variant], NEVER).min(axis=0))

    return _Costs(
        forward=least(costs.forward),
        work=least(costs.work),
        closing=least(costs.closing),
        resident=least(costs.resident),
        activations=least(costs.activations),
        handoff=least(costs.handoff[..., None, :]),
        free_memory=-least(-costs.free_memory[..., None, :]),
    )


def _cumulative_stages(view: View, layout: Layout) -> IntArray:
    """Return how many stages each cluster and those before it supply, as `[cluster, family]`."""
    gpus = np.array([[view.usable[cluster]] for cluster in view.nonempty_clusters])
    indivisible = block_gpus(layout) if view.may_mix else layout.stage_gpus
    return np.asarray((gpus - gpus % indivisible).cumsum(axis=0) // layout.stage_gpus)


def _parts_by_chunk(view: View, stages: int, chunks: int) -> FloatArray:
    """Return how often each part of the model occurs in each chunk, as `[turn, stage, part]`."""
    sizes = chunk_sizes(np.array([even_partition(view.layers, stages)]), chunks)
    chunk_of_layer = np.repeat(np.arange(sizes.size), sizes.ravel())
    kinds = view.prices.kind_of_layer

    counts = np.zeros((sizes.size, len(np.bincount(kinds)) + len((EMBEDDING, OUTPUT))))
    np.add.at(counts, (chunk_of_layer, kinds), 1)
    counts[0, EMBEDDING] = 1
    counts[-1, OUTPUT] = 1
    return counts.reshape(chunks, stages, -1)


def _critical_path(
    costs: _Costs, parts: FloatArray, hosts: IntArray, batches: IntArray
) -> FloatArray:
    """Return the longest path through all passes of one stage; infinite if some stage overflows.

    `hosts` has the cluster of each stage, as `[stage, family]`.
    """
    chunks, stages, _ = parts.shape
    stage_parts = parts.sum(axis=0)

    def on_hosts(by_cluster: FloatArray) -> FloatArray:
        return np.asarray(np.take_along_axis(by_cluster, hosts[None], axis=0)[0])

    def upstream(by_part: FloatArray) -> FloatArray:
        first_chunks = on_hosts(parts[0] @ by_part)
        return np.asarray(first_chunks.cumsum(axis=0) - first_chunks)

    # After a stage's last pass, both it and the first stage must still synchronise and update.
    busy = batches * on_hosts(stage_parts @ costs.work + 2 * chunks * costs.handoff)
    closing = on_hosts(stage_parts @ costs.closing)
    idle = np.maximum(upstream(costs.forward) + closing, upstream(costs.work) + closing[0])

    # Each chunk in flight counts as the stage's largest, as in the evaluator.
    depths = usual_depth(np.arange(stages), stages, chunks)
    in_flight = np.minimum(depths[:, None], batches * chunks)
    largest_chunk = (parts[:, None, :, :EMBEDDING] @ costs.activations[:, :EMBEDDING]).max(axis=0)
    at_ends = stage_parts[:, EMBEDDING:] @ costs.activations[:, EMBEDDING:]
    memory = stage_parts @ costs.resident + in_flight * largest_chunk + at_ends
    fits = (on_hosts(costs.free_memory - memory) >= 0).all(axis=0)
    return np.where(fits, (busy + idle).max(axis=0), np.inf)
