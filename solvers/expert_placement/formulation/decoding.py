"""Reads placements from the solutions of the integer programs."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.solvers.expert_placement.formulation.load_ilp import Copies
from planner.solvers.expert_placement.formulation.scaled_program import ScaledProgram


def load_placement(
    program: ScaledProgram, copies: list[Copies], values: FloatArray | None
) -> IntArray:
    """Return the expert in each slot [layers, GPUs, slots per GPU] of a solution of `load_ilp`.

    `copies` are the program's replica counts. CP-SAT's solution is in `values`, while PuLP's
    variables hold their own values.
    """
    assert values is not None

    def experts_on(gpu_copies: list[Any]) -> IntArray:
        if program.is_integral:
            counts = [round(values[variable.index]) for variable in gpu_copies]
        else:
            counts = [round(variable.value()) for variable in gpu_copies]
        return np.arange(len(gpu_copies)).repeat(counts)

    layers = []
    for layer_copies in copies:
        layers.append([experts_on(gpu_copies) for gpu_copies in layer_copies])
    return np.array(layers)


def chosen_parts(member: NDArray[Any]) -> IntArray:
    """Return each expert's GPU or node [L, E], from `affinity_ilp`'s binaries [L, E, parts]."""
    values = np.array([binary.value() for binary in member.flat]).reshape(member.shape)
    return np.asarray(values.argmax(axis=2))
