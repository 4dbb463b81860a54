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
    """Return the solution of `load_ilp` as [layers, G, c]."""
    assert values is not None

    def slots(on_gpu: list[Any]) -> IntArray:
        counts = [round(values[n.index] if program.is_integral else n.value()) for n in on_gpu]
        return np.arange(len(on_gpu)).repeat(counts)

    return np.array([[slots(on_gpu) for on_gpu in layer] for layer in copies])


def chosen_parts(member: NDArray[Any]) -> IntArray:
    """Return the part [L, E] of each expert, from the binaries [L, E, parts] of `affinity_ilp`."""
    values = np.array([binary.value() for binary in member.flat]).reshape(member.shape)
    return np.asarray(values.argmax(axis=2))
