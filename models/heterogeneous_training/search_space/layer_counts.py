"""The times of each stage of a placed pipeline, tabulated by its number of layers.

Layers are of several *kinds*, such as dense and MoE, so a count alone does not fix their cost. The
table therefore assumes either an average layer, or the cheapest run of consecutive layers.

A stage may span several clusters, and chooses one of several modes of recomputation; each of these
is an array axis.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.search_space.pipeline import PlacedPipeline
from planner.models.heterogeneous_training.search_space.stage_costs import (
    ACTIVATIONS,
    BACKWARD,
    FORWARD,
    LAYER_KINDS,
    RESIDENT,
    SYNC,
    UPDATE,
)


def costs_by_layer_count(
    pipeline: PlacedPipeline, mix: FloatArray | None = None
) -> tuple[FloatArray, FloatArray]:
    """Return the load and the closing time of each stage, as `[stage, layer count]`.

    The load is infinite where the layers do not fit into memory. `mix` gives the share of each
    kind in an average layer. Without it, every chunk is taken to be the cheapest run of its
    length, so that the times are lower bounds.
    """
    # A stage has the most layers if all others have their minimum.
    max_layers = pipeline.view.layers - pipeline.min_layers.sum() + pipeline.min_layers.max()

    # The chunks of a stage differ by at most one layer. For example, 7 layers in 3 chunks have
    # a `small_size` of 2, and one large chunk of 3.
    small_size, large_count = np.divmod(np.arange(max_layers + 1), pipeline.chunks)
    large_size = np.where(large_count, small_size + 1, small_size)

    # From here on, the last two axes are `[layer count, metric]`.
    by_size = _costs_by_chunk_size(pipeline, int(small_size[-1]) + 1, mix)
    small = by_size[:, :, :, small_size]
    large = by_size[:, :, :, large_size]

    # Count all chunks as small, and add the difference for the large ones.
    remainder = large_count[:, None] * (large - small)
    totals = pipeline.fixed[:, :, :, None] + pipeline.chunks * small + remainder
    memory = totals[..., RESIDENT] + pipeline.depths[:, None] * large[..., ACTIVATIONS]

    # Take the worst cluster (axis 1), and then the best recomputation (axis 0).
    fits = memory.max(axis=1) <= pipeline.memory_limit[:, None] * (1 + 1e-9)
    work = (totals[..., FORWARD] + totals[..., BACKWARD]).max(axis=1)
    closing = (totals[..., SYNC] + totals[..., UPDATE]).max(axis=1)
    load = np.where(fits, work, np.inf).min(axis=0) + pipeline.boundary_wait[:, None]
    return load, closing.min(axis=0)


def _costs_by_chunk_size(
    pipeline: PlacedPipeline, max_size: int, mix: FloatArray | None
) -> FloatArray:
    """Return the costs of one chunk, as `[recomputation, cluster, stage, size, metric]`."""
    layer_costs = pipeline.part_costs[:, :, :, LAYER_KINDS]
    sizes = np.minimum(np.arange(max_size + 1), pipeline.view.layers)
    if mix is not None:
        average_layer = mix @ layer_costs
        return np.asarray(sizes[:, None] * average_layer[:, :, :, None])

    by_run = pipeline.windows[sizes] @ layer_costs[:, :, :, None]  # [..., size, run, metric]
    return np.asarray(by_run.min(axis=4))
