"""Steepest descent on the MIP start of the layer partition, by moving one or two layers at a time.

After a user has added constraints, the start is a feasible partition that is nearest to the default
plan, which ignores the time. Branch and bound takes long to repair that, so moves are simulated.
"""

import itertools
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import CONTINUOUS
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.formulation.decoding import chosen_layers
from planner.solvers.heterogeneous_training.formulation.layer_partition import PartitionIlp
from planner.solvers.libraries.pulp_library import PULP

_DERIVED_ROWS = ("duration_", "finish_", "layer_kinds_", "order_")
"""The prefixes of the rows whose other variables follow from the layer counts."""
_FIRST_MOVES = 4
"""How many of the fastest moves are tried together with a second one."""


def repair_by_moves(
    pipeline: PlacedPipeline,
    program: PartitionIlp,
    _original: PipelinePlan,
    rows: Sequence[Any],
    run: Run,
) -> None:
    """Improve the partition in the program's binaries, such that the `rows` still hold."""
    rows = [row for row in rows if not row.name.startswith(_DERIVED_ROWS)]
    layers = chosen_layers(program)

    while not run.stopping():
        for faster in _faster_partitions(pipeline, program, layers):
            if _assign(program, faster) and not any(map(PULP.violation, rows)):
                layers = faster
                break
        else:
            break
    _assign(program, layers)


def _faster_partitions(
    pipeline: PlacedPipeline, program: PartitionIlp, layers: list[int]
) -> Iterator[list[int]]:
    """Yield the faster partitions that differ by one move, and then some that differ by two."""
    cutoff = _times(pipeline, [layers])[0] * (1 - CONTINUOUS)
    after_one_move = _moves_below(cutoff, pipeline, program, layers)
    yield from after_one_move

    # A row on several stages, such as an equation, may forbid each move alone.
    for moved in after_one_move[:_FIRST_MOVES]:
        yield from _moves_below(cutoff, pipeline, program, moved)


def _moves_below(
    cutoff: float, pipeline: PlacedPipeline, program: PartitionIlp, layers: list[int]
) -> list[list[int]]:
    """Return the partitions one move away whose time is below a cutoff, the fastest first."""
    partitions = [layers]
    for source, target in itertools.permutations(range(len(layers)), 2):
        moved = layers.copy()
        moved[source] -= 1
        moved[target] += 1
        if all(moved[stage] in program.has_layers[stage] for stage in (source, target)):
            partitions.append(moved)

    times = _times(pipeline, partitions)
    return [partitions[index] for index in times.argsort(kind="stable") if times[index] < cutoff]


def _times(pipeline: PlacedPipeline, partitions: list[list[int]]) -> FloatArray:
    """Return the time of each partition; infinite if it does not fit in memory."""
    costs = pipeline.stage_costs(np.array(partitions))
    fits = (costs.excess_memory <= 0).all(axis=0)
    return np.where(fits, pipeline.simulate(costs), np.inf)


def _assign(program: PartitionIlp, layers: list[int]) -> bool:
    """Store a partition in the binaries, and return whether they are within their bounds."""
    for binaries, stage_layers in zip(program.has_layers, layers, strict=True):
        for count, binary in binaries.items():
            binary.varValue = int(count == stage_layers)
    return all(binary.valid(0) for binaries in program.has_layers for binary in binaries.values())
