"""Decoding: the layers and the stages that the solution of an integer program has chosen."""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.solvers.heterogeneous_training.formulation.layer_partition import PartitionIlp
from planner.solvers.heterogeneous_training.formulation.stage_assignment import StageAssignmentIlp


def chosen_layers(program: PartitionIlp) -> list[int]:
    """Return the layer count of each stage in the current solution."""
    layers = []
    for binaries in program.has_layers:
        # A solver's binaries are integers only within a tolerance, so the largest one is taken.
        _, count = max((binary.value(), count) for count, binary in binaries.items())
        layers.append(count)
    return layers


def chosen_trail(program: StageAssignmentIlp) -> IntArray:
    """Return the current solution as a trail of the stage graph, with the shape `[2, stage, 1]`.

    Its two rows hold the index of each stage's candidate, and of the boundary after that stage.
    """
    candidates = [
        rows[_index_of_set_binary(binaries)]
        for rows, binaries in zip(program.rows, program.picks, strict=True)
    ]
    boundaries = [_index_of_set_binary(binaries) for binaries in program.joins]
    # The graph has one dummy boundary after the last stage.
    return np.array([*candidates, *boundaries, 0]).reshape(2, -1, 1)


def _index_of_set_binary(binaries: list[Any]) -> int:
    return int(np.argmax([binary.value() for binary in binaries]))
