"""The data of `layer_partition`: the contents of each stage, enumerated and priced.

A content is the number of layers of each kind in each chunk of a stage.
"""

from itertools import product
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.search_space.pipeline import (
    PlacedPipeline,
    StageCosts,
)
from planner.solvers.heterogeneous_training.formulation.durations import Duration, Durations


class Contents(NamedTuple):
    """The contents of one stage that fit into its memory, by ascending number of layers."""

    layers: IntArray
    kinds: FloatArray
    """The layers of each kind, as `[turn, content, kind]`."""
    costs: StageCosts


def fitting_contents(
    pipeline: PlacedPipeline, max_contents: int
) -> tuple[list[Contents], str | None]:
    """Return the contents of each stage, and why their costs are not exact, if they are not."""
    enumerated, estimate = _enumerate(pipeline, max_contents)
    contents = []
    for stage, counts in enumerate(enumerated):
        layers = counts.sum(axis=(1, 2)).round().astype(int)
        kinds = counts.swapaxes(0, 1)
        costs = pipeline.chunk_costs(kinds[:, None].repeat(pipeline.stages, axis=1))
        fits = costs.overflow[stage] <= 0
        contents.append(Contents(layers[fits], kinds[:, fits], costs.take(fits)))
    return contents, estimate


def _enumerate(pipeline: PlacedPipeline, max_contents: int) -> tuple[list[FloatArray], str | None]:
    """Return each stage's counts as `[content, turn, kind]`, and why they are not exact."""
    spare = max(pipeline.view.layers - pipeline.min_layers.sum(), 0)
    sizes = pipeline.chunk_sizes(pipeline.min_layers + np.arange(spare + 1)[:, None])
    sizes = sizes.transpose(1, 2, 0)  # `[stage, number of layers, turn]`
    windows = [np.unique(each, axis=0) for each in pipeline.windows]
    ways = np.array([len(each) for each in windows], float)

    estimate = None
    if ways[sizes].prod(axis=2).sum() > max_contents and ways.max() > 1:
        mean_layer = pipeline.kind_prefix_sums[-1:] / pipeline.view.layers
        windows = [size * mean_layer for size in range(len(windows))]
        estimate = (
            "time and memory are those of the mean layer, as there are more than "
            f"{max_contents:,} ways to fill the stages with unequal layers"
        )

    contents = []
    for stage_sizes in sizes:
        kinds = np.array(
            [each for row in stage_sizes for each in product(*(windows[n] for n in row))]
        )
        contents.append(kinds)
    return contents, estimate


def content_durations(
    pipeline: PlacedPipeline, contents: list[Contents], binaries: list[list[Any]]
) -> Durations:
    """Return the durations of passes and transfers, given a binary for each content of a stage."""
    chunks = list(np.ndindex(pipeline.chunks, pipeline.stages))
    costs = [each.costs for each in contents]
    return Durations(
        forward=[
            Duration(costs[stage].forward[turn, stage], binaries[stage]) for turn, stage in chunks
        ],
        backward=[
            Duration(costs[stage].backward[turn, stage], binaries[stage]) for turn, stage in chunks
        ],
        busy=[Duration([pipeline.busy[stage]]) for _, stage in chunks[:-1]],
        delay=[Duration([pipeline.delay[stage]]) for _, stage in chunks[:-1]],
        closing=[
            Duration(each.closing[stage], binaries[stage]) for stage, each in enumerate(costs)
        ],
        depths=tuple(pipeline.depths.tolist()),
        batches=pipeline.batches,
        blocks_sends=pipeline.blocks_sends,
    )
