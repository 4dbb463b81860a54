"""Greedy repair of an arrangement that breaks a user's rule on `gpus` or `tensor`."""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.constraints.integer_rows import ROUNDING
from planner.models.heterogeneous_training.costs.constraints.stage_limits import StageLimits
from planner.solvers.heterogeneous_training.search.layouts.arrangements.arranger import (
    Allocation,
    Arrangement,
    Arranger,
)


def reordered_within(limits: StageLimits, stages: Arrangement) -> Arrangement:
    """Give each position that the rules restrict the nearest stage that it allows.

    The other stages keep their order. If some position finds no stage, all of them do.
    """
    kinds = dict.fromkeys(stages)
    allowed = [
        {kind for kind in kinds if limits.allows_stage(position, *kind)}
        for position in range(len(stages))
    ]

    unplaced = dict(enumerate(stages))
    placed = {}
    for position in sorted(range(len(stages)), key=lambda position: len(allowed[position])):
        if len(allowed[position]) == len(kinds):
            break
        origins = [origin for origin, stage in unplaced.items() if stage in allowed[position]]
        if not origins:
            return stages
        placed[position] = unplaced.pop(min(origins, key=lambda origin: abs(origin - position)))

    others = iter(unplaced.values())
    return tuple(placed.get(position) or next(others) for position in range(len(stages)))


def moved_within(
    arranger: Arranger, limits: StageLimits, stages: list[Allocation]
) -> list[Allocation]:
    """Move whole stages to other clusters, by steepest descent on the excess of the rows on GPUs.

    The best stage is given first. In a tie, the worst one moves, to the fastest cluster.
    """
    factors = limits.gpu_factors  # [row, stage, cluster]
    gpus: FloatArray = np.zeros(factors.shape[1:])
    for position, stage in enumerate(stages):
        for cluster, replicas in stage.parts:
            gpus[position, cluster] = replicas * stage.tensor
    sizes = gpus.sum(axis=1)

    stages = list(stages)
    while True:
        terms = (factors * gpus).sum(axis=2)  # [row, stage]
        excess = terms.sum(axis=1) - limits.gpus.limit
        change = factors[:, :, arranger.clusters] * sizes[:, None] - terms[:, :, None]
        remaining = (excess[:, None, None] + change).clip(0).sum(axis=0)  # [stage, target]
        if remaining.min() >= excess.clip(0).sum() - ROUNDING:
            return stages

        positions, targets = np.nonzero(remaining == remaining.min())
        best = np.lexsort((-positions, targets))[0]
        position, cluster = positions[best], arranger.clusters[targets[best]]
        stages[position] = arranger.pure_stage(stages[position].tensor, cluster)
        gpus[position] = 0
        gpus[position, cluster] = sizes[position]
