"""The inputs of `even_bound`: what a stage costs on each cluster, and how many stages fit there.

`BestCaseCosts` has the costs of pure and of mixed stages, in every variant. This module takes one
variant at a time, and the best value over those kinds of stage, so that a bound holds for each.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.costs.layout import Layout
from planner.models.heterogeneous_training.costs.degrees import block_gpus
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import BestCaseCosts
from planner.models.heterogeneous_training.proofs.layouts.table import FamilyTable
from planner.models.heterogeneous_training.search_space.families import (
    styles,
    variants,
)
from planner.models.heterogeneous_training.view import View

_PROHIBITIVE = 1e30
"""The seconds or bytes of a stage that cannot run; finite, so that it can be multiplied by zero."""


class ClusterCosts(NamedTuple):
    """Best-case costs per GPU in one variant, with the clusters in their listed order."""

    forward: FloatArray
    """Seconds of a micro-batch's forward pass, as `[cluster, part, family]`."""
    work: FloatArray
    """Seconds of its forward and backward pass, as `[cluster, part, family]`."""
    closing: FloatArray
    """Seconds of gradient synchronisation and optimizer step, as `[cluster, part, family]`."""
    resident: FloatArray
    """Bytes of model state and buffers, as `[cluster, part, family]`."""
    activations: FloatArray
    """Bytes for each micro-batch in flight, as `[cluster, part, family]`."""
    overhead_per_pass: FloatArray
    """Seconds that each pass of a chunk takes besides its parts, as `[cluster, family]`."""
    free_memory: FloatArray
    """Bytes available for `resident` and `activations`, as `[cluster, family]`."""
    cumulative_stages: IntArray
    """The stages for which a cluster and those before it have GPUs, as `[cluster, family]`."""
    micro_batches: IntArray
    """The micro-batches that pass through the pipeline in an iteration, as `[family]`."""

    def take(self, families: IntArray) -> "ClusterCosts":
        """Return the costs at these indices of the axis `family`."""
        return ClusterCosts._make(values[..., families] for values in self)


def costs_by_variant(table: FamilyTable, family_rows: IntArray) -> Iterator[ClusterCosts]:
    """Yield each variant's costs for some families of the table, which must have one style."""
    view = table.view
    families = table.families.take(family_rows)
    style = styles(view)[families.style[0]]
    micro_batches = view.batches(families.data, families.micro_batch)

    # These arrays have the axes [kind of stage, cluster, variant, ...]. They have the fastest
    # cluster first, but an even split takes the clusters as listed.
    all_costs = table.costs(family_rows).costs
    listed_order = [table.best_case.clusters.index(cluster) for cluster in view.nonempty_clusters]

    for variant, layout in enumerate(variants(view, style, families)):
        costs = BestCaseCosts._make(values[:, listed_order, variant] for values in all_costs)
        can_run = costs.is_possible  # [kind of stage, cluster, family]
        can_run_part = can_run[:, :, None, :]  # [kind of stage, cluster, part, family]
        yield ClusterCosts(
            forward=_min_over_kinds(costs.forward, can_run_part),
            work=_min_over_kinds(costs.work, can_run_part),
            closing=_min_over_kinds(costs.closing, can_run_part),
            resident=_min_over_kinds(costs.resident, can_run_part),
            activations=_min_over_kinds(costs.activations, can_run_part),
            overhead_per_pass=_min_over_kinds(costs.handoff, can_run),
            free_memory=_max_over_kinds(costs.free_memory, can_run),
            cumulative_stages=_cumulative_stages(view, layout),
            micro_batches=micro_batches,
        )


def _min_over_kinds(cost: FloatArray, can_run: BoolArray) -> FloatArray:
    """Return the least cost among the kinds of stage (axis 0) that can run."""
    return np.asarray(np.where(can_run, cost, _PROHIBITIVE).min(axis=0))


def _max_over_kinds(capacity: FloatArray, can_run: BoolArray) -> FloatArray:
    """Return the largest capacity among the kinds of stage that can run; if none, nothing fits."""
    return np.asarray(np.where(can_run, capacity, -np.inf).max(axis=0))


def _cumulative_stages(view: View, layout: Layout) -> IntArray:
    """Return how many stages each cluster and those before it supply, as `[cluster, family]`."""
    gpus = np.array([view.usable[cluster] for cluster in view.nonempty_clusters])[:, None]

    # A cluster supplies whole stages. If stages may be mixed, it supplies smaller blocks: the
    # fewest GPUs that split no group of TP, CP, EP or hybrid sharding.
    block_size = block_gpus(layout) if view.may_mix else layout.stage_gpus
    supplied_gpus = gpus - gpus % block_size
    return np.asarray(supplied_gpus.cumsum(axis=0) // layout.stage_gpus)
