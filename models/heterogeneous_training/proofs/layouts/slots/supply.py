"""Division of each cluster into *slots* with the GPUs of one stage, and the transfers of each slot.

The type of a slot decides how fast its stage can send:

0. An *inner* slot holds a pure stage whose neighbours may be in the same cluster.
1. An *edge* slot holds a pure stage that must send to another cluster.
2. A *mixed* slot holds a mixed stage, which sends over NICs.
3. A *sharing* slot is a mixed one whose stage has a neighbour in the same NVLink domains.

`BestCaseCosts` has the axes `[kind of stage, cluster, variant, ...]`, where the kinds are `PURE`,
`MIXED` and `SHARING`.
"""

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.proofs.layouts.best_case.sends import BoundaryTimes
from planner.models.heterogeneous_training.proofs.layouts.best_case.stage_costs import (
    MIXED,
    PURE,
    SHARING,
    BestCaseCosts,
    BestCaseModel,
)
from planner.models.heterogeneous_training.proofs.layouts.relaxation import EDGE, INNER
from planner.models.heterogeneous_training.proofs.layouts.slots.cost_arrays import (
    ConfigurationCosts,
)
from planner.models.heterogeneous_training.proofs.layouts.slots.positions import Positions


def cost_rows_of_slots(best_case: BestCaseModel) -> list[int]:
    """Return the row of `BestCaseCosts` for each type of slot that the instance has."""
    if len(best_case.clusters) <= 1:
        return [PURE]
    if best_case.may_mix:
        return [PURE, PURE, MIXED, SHARING]
    return [PURE, PURE]


def variant_sizes(best_case: BestCaseModel, costs: BestCaseCosts) -> FloatArray:
    """Return the slots that a stage of each variant takes; a slot suits the smallest TP degree."""
    view = best_case.view
    variant_count = costs.work.shape[2]
    if "tensor" not in view.search.per_stage:  # All stages have the same TP degree.
        return np.ones(variant_count)

    # The variants are ordered by TP degree, the smallest first, and then by recomputation.
    variant_tensors = np.repeat(view.tensors, variant_count // len(view.tensors))
    return np.asarray(variant_tensors / view.tensors[0])


def count_slots(
    best_case: BestCaseModel, inputs: ConfigurationCosts, stage_gpus: IntArray, stages: IntArray
) -> FloatArray:
    """Return the inner, edge and mixed slots, as `[type of slot, cluster, configuration]`.

    Each configuration has a number of `stages`, and `stage_gpus` GPUs in each of them.
    """
    # Whether a stage can run with some variant, as `[kind of stage, cluster, configuration]`.
    is_possible = np.asarray(inputs.costs.is_possible.any(axis=2))
    cluster_gpus = best_case.gpus[:, None]

    if "tensor" in best_case.view.search.per_stage:
        # Stages of several sizes share the GPUs, so all slots count as inner. A mixed stage takes
        # a fraction of a slot from each of its clusters.
        slots = cluster_gpus / stage_gpus if best_case.may_mix else cluster_gpus // stage_gpus
        inner = np.where(is_possible.any(axis=0), slots, 0)
        return np.array([inner, np.zeros_like(inner), np.zeros_like(inner)], float)

    # A pipeline must leave a cluster that is too small for it, at one end or both.
    pure = np.where(is_possible[PURE], cluster_gpus // stage_gpus, 0)
    edges = np.where(pure < stages, np.minimum(pure, 2), 0)

    # Mixed stages, sharing or not, take the GPUs that the pure slots leave over. Such a stage has a
    # multiple of `inputs.block` GPUs in each cluster.
    can_mix = is_possible[MIXED:].any(axis=0)
    gpus_in_blocks = cluster_gpus // inputs.block * inputs.block
    left_over = np.where(can_mix, gpus_in_blocks - pure * stage_gpus, 0)
    return np.array([pure - edges, edges, _mixed_slots(left_over, stage_gpus)], float)


def _mixed_slots(left_over: IntArray, stage_gpus: IntArray) -> IntArray:
    """Return the slots formed from the GPUs `left_over`, both as `[cluster, configuration]`.

    The GPUs are accumulated from the fastest cluster on, and each slot is credited to the cluster
    that completes it. If a stage has 4 GPUs and three clusters leave 2 each, that gives (0, 1, 0).
    """
    completed_slots = left_over.cumsum(axis=0) // stage_gpus
    return np.asarray(np.diff(completed_slots, axis=0, prepend=0))


def transfers_by_slot(
    boundaries: BoundaryTimes, slots: FloatArray, positions: Positions
) -> FloatArray:
    """Return a stage's transfer time, as `[type of slot, cluster, position, configuration]`.

    A position is the first stage, a run of middle stages, or the last stage. `boundaries` has the
    least time of one transfer to a neighbour, as `[cluster, configuration]`, for each type of
    boundary.
    """
    # An edge slot has a neighbour in another cluster, behind an `outer` boundary. Its other
    # neighbour can be in the same cluster only if that has a second pure slot.
    is_only_slot = slots[INNER] + slots[EDGE] < 2
    other_side_of_edge = np.where(is_only_slot, boundaries.outer, boundaries.inner)

    # The two boundaries of a stage in an inner, an edge, a mixed and a sharing slot.
    faster = np.array([boundaries.inner, other_side_of_edge, boundaries.mixed, boundaries.sharing])
    slower = np.array([boundaries.inner, boundaries.outer, boundaries.mixed, boundaries.sharing])

    # A middle stage has both boundaries. An end stage has only one, which at best is the faster.
    has_neighbour = ~(positions.is_first & positions.is_last)
    has_two_neighbours = ~(positions.is_first | positions.is_last)
    first_boundary = np.where(has_neighbour, faster[:, :, None], 0)
    second_boundary = np.where(has_two_neighbours, slower[:, :, None], 0)
    return np.asarray(first_boundary + second_boundary)


def round_trip_transfers(
    best_case: BestCaseModel, boundaries: BoundaryTimes, stages: IntArray, blocks_sends: BoolArray
) -> FloatArray:
    """Return the least time for which all stages together wait for one micro-batch's transfers."""
    # The micro-batch crosses each boundary forward and backward. Stages wait only if sends block.
    blocking_sends = np.where(blocks_sends, 2 * (stages - 1), 0)

    # Each counts at the speed of the fastest type of boundary that the instance allows.
    fastest_boundary = boundaries.sharing if best_case.may_mix else boundaries.inner
    return np.asarray(blocking_sends * fastest_boundary.min(axis=0))
