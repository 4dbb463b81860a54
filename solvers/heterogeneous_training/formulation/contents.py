"""The data of the integer program `layer_partition`: the ways to fill each stage, and their costs.

A pipeline stage runs one *chunk* of consecutive layers in each *turn* of a micro-batch through the
pipeline; there are several turns only with interleaving. A *content* of a stage is its number of
layers of each kind in each chunk, which determines its time and memory. The program has a binary
for each content that fits.
"""

from itertools import product
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline, chunk_sizes
from planner.models.heterogeneous_training.search_space.stage_costs import StageCosts
from planner.solvers.heterogeneous_training.formulation.durations import Duration, Durations


class Contents(NamedTuple):
    """The contents of one stage that fit into its memory, by ascending number of layers."""

    layers: IntArray
    """The total number of layers of each content."""
    kinds: FloatArray
    """The layers of each kind, as `[turn, content, kind]`."""
    costs: StageCosts
    """The costs of each content on every stage; only this stage's entries are used."""


def fitting_contents(
    pipeline: PlacedPipeline, max_contents: int
) -> tuple[list[Contents], str | None]:
    """Return the contents of each stage, and why their costs are approximate (`None` if exact).

    Beyond `max_contents` contents in all, every layer is priced as the mean layer of the model.
    """
    counts_by_stage, approximation = _enumerate_contents(pipeline, max_contents)

    contents = []
    for stage, counts in enumerate(counts_by_stage):
        layers = counts.sum(axis=(1, 2)).round().astype(int)
        kinds = counts.swapaxes(0, 1)

        # `chunk_costs` prices whole pipelines, so every stage is given the same content. It takes
        # the layers as `[turn, stage, content, kind]`.
        costs = pipeline.chunk_costs(kinds[:, None].repeat(pipeline.stages, axis=1))
        fits = costs.excess_memory[stage] <= 0
        contents.append(Contents(layers[fits], kinds[:, fits], costs.take(fits)))
    return contents, approximation


def _enumerate_contents(
    pipeline: PlacedPipeline, max_contents: int
) -> tuple[list[FloatArray], str | None]:
    """Return each stage's contents as `[content, turn, kind]`, and why they are approximate."""
    # A stage has its minimum of layers, plus up to all the layers that no stage requires.
    spare_layers = max(pipeline.view.layers - int(pipeline.min_layers.sum()), 0)
    layer_counts = pipeline.min_layers + np.arange(spare_layers + 1)[:, None]  # [count, stage]
    # [stage, count, turn]
    sizes_by_stage = chunk_sizes(layer_counts, pipeline.chunks).transpose(1, 2, 0)

    # A *mix* is a number of layers of each kind. windows[n] has the mix of every run of n
    # consecutive layers, and mixes[n] the distinct ones among them, as [mix, kind].
    mixes = [np.unique(windows, axis=0) for windows in pipeline.windows]
    mix_counts = np.array([len(mixes_of_size) for mixes_of_size in mixes], float)
    # A stage with a given layer count has as many contents as the product of its chunks' mixes.
    content_count = mix_counts[sizes_by_stage].prod(axis=2).sum()

    approximation = None
    # With only one mix of each size, the mean layer would not reduce the number of contents.
    if content_count > max_contents and mix_counts.max() > 1:
        # The last row of the prefix sums counts the layers of each kind in the whole model.
        mean_layer = pipeline.kind_prefix_sums[-1:] / pipeline.view.layers
        mixes = [size * mean_layer for size in range(len(mixes))]
        approximation = (
            "time and memory are those of the mean layer, as there are more than "
            f"{max_contents:,} ways to fill the stages with unequal layers"
        )

    # A content combines one mix for each chunk.
    contents_by_stage = []
    for stage_sizes in sizes_by_stage:
        contents: list[tuple[FloatArray, ...]] = []
        for sizes in stage_sizes:
            contents.extend(product(*(mixes[size] for size in sizes)))
        contents_by_stage.append(np.array(contents))
    return contents_by_stage, approximation


def content_durations(
    pipeline: PlacedPipeline, contents: list[Contents], binaries: list[list[Any]]
) -> Durations:
    """Return the durations of passes and transfers, given a binary for each content of a stage.

    `Duration(seconds, binaries)` is the linear expression sum_k seconds[k] binaries[k] over the
    contents k. Without binaries, it is a constant.
    """
    chunks = list(np.ndindex(pipeline.chunks, pipeline.stages))  # (turn, stage) in model order.
    costs = [stage_contents.costs for stage_contents in contents]
    return Durations(
        forward=[
            Duration(costs[stage].forward[turn, stage], binaries[stage]) for turn, stage in chunks
        ],
        backward=[
            Duration(costs[stage].backward[turn, stage], binaries[stage]) for turn, stage in chunks
        ],
        link_time=[Duration([pipeline.link_time[stage]]) for _, stage in chunks[:-1]],
        delay=[Duration([pipeline.delay[stage]]) for _, stage in chunks[:-1]],
        # The gradient synchronisation and optimizer step, once per iteration.
        closing=[
            Duration(costs[stage].closing[stage], binaries[stage]) for stage in range(len(costs))
        ],
        depths=tuple(pipeline.depths.tolist()),  # Forward passes before the first backward pass.
        batches=pipeline.batches,
        blocks_sends=pipeline.blocks_sends,
    )
