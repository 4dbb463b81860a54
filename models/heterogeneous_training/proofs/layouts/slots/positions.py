"""Grouping of a pipeline's stages into *positions*, whose stages a bound treats alike.

The positions are the first stage, some runs of middle stages, and the last stage. The two ends are
kept apart because they hold the embedding and the output layer.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.heterogeneous_training.costs.constraints.stage_limits import (
    PipelineRules,
)
from planner.models.heterogeneous_training.costs.part_costs import EMBEDDING, OUTPUT

COARSE, FINE = 2, 24
"""Numbers of middle positions. More give a tighter but slower bound."""


class Positions(NamedTuple):
    """Runs of consecutive stages, as `[position, configuration]`."""

    stage_counts: IntArray
    min_downstream: IntArray
    max_downstream: IntArray
    """The range of the number of stages that follow a stage of the run."""
    is_first: BoolArray
    is_last: BoolArray


def group_stages(stages: IntArray, max_middle: int) -> Positions:
    """Group the stages into the first, at most `max_middle` nearly equal runs, and the last.

    For example, 7 stages with two middle runs give positions of 1, 2, 3 and 1 stages. All
    configurations get equally many positions, so those of a short pipeline may be empty.
    """
    middle = min(max_middle, max(int(stages.max()) - 2, 0))
    middle_stages = np.maximum(stages - 2, 0)
    middle_offsets = middle_stages * np.arange(middle + 1)[:, None] // max(middle, 1)

    # The first stage of each position, followed by the end of the pipeline.
    starts = np.vstack([np.zeros_like(stages), 1 + middle_offsets, stages])
    stage_counts = np.diff(starts, axis=0)
    max_downstream = stages - 1 - starts[:-1]

    is_first = np.zeros(stage_counts.shape, bool)
    is_first[0] = True
    return Positions(
        stage_counts=stage_counts,
        min_downstream=np.maximum(max_downstream - stage_counts + 1, 0),
        max_downstream=max_downstream,
        is_first=is_first,
        is_last=max_downstream <= 0,
    )


def min_layers(
    positions: Positions, stages: IntArray, chunks: IntArray, model_layers: int
) -> IntArray:
    """Return the fewest layers of a stage at each position, which is usually one per chunk."""
    # A chunk of an end stage may hold only the embedding or the loss.
    is_end = positions.is_first | positions.is_last
    has_too_few_layers = stages * chunks > model_layers
    may_have_empty_chunk = is_end | has_too_few_layers
    return np.asarray(np.maximum(np.where(may_have_empty_chunk, chunks - 1, chunks), 1))


def ruled_layers(
    rules: PipelineRules, positions: Positions, stages: IntArray
) -> tuple[FloatArray, FloatArray]:
    """Return the fewest and the most layers that the rules allow a stage at each position."""
    fewest = np.zeros(positions.stage_counts.shape)
    most = np.full(fewest.shape, np.inf)
    for count in np.unique(stages).tolist():
        # Configurations with equally many stages have the same positions.
        configs = np.flatnonzero(stages == count)
        lengths = positions.stage_counts[:, configs[0]]
        nonempty = np.flatnonzero(lengths > 0)
        starts = count - 1 - positions.max_downstream[nonempty, configs[0]]

        layers = rules.limits[count].layers
        fewest[nonempty[:, None], configs] = np.minimum.reduceat(layers.low, starts)[:, None]
        most[nonempty[:, None], configs] = np.maximum.reduceat(layers.high, starts)[:, None]
    return fewest, most


def end_costs(
    values: FloatArray, positions: Positions, embeddings: IntArray | int = 1
) -> FloatArray:
    """Return the cost of the embedding at the first position, and of the output at the last.

    `values` is a field of `BestCaseCosts`, whose axis for the parts of the model becomes that for
    the positions. The cost of the embedding counts `embeddings` times.
    """
    embedding = values[:, :, :, EMBEDDING, None] * np.where(positions.is_first, embeddings, 0)
    output = np.where(positions.is_last, values[:, :, :, OUTPUT, None], 0)
    return np.asarray(embedding + output)
