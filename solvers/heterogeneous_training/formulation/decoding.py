"""Decoding: the layers and the stages that the solution of an integer program has chosen."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.solvers.heterogeneous_training.formulation.layer_partition import PartitionIlp
from planner.solvers.heterogeneous_training.formulation.stage_assignment import StageAssignmentIlp


def chosen_layers(program: PartitionIlp) -> list[int]:
    """Return the layers of each stage in the current solution."""
    return [
        max((pick.value(), n) for n, pick in options.items())[1] for options in program.has_layers
    ]


def chosen_trail(program: StageAssignmentIlp) -> IntArray:
    """Return the current solution, as the trail of one plan through the stage graph."""
    taken = [np.argmax([x.value() for x in row]) for row in program.picks + program.joins]
    candidates = [rows[index] for rows, index in zip(program.rows, taken, strict=False)]
    return np.array([*candidates, *taken[len(candidates) :], 0]).reshape(2, -1, 1)
