"""The epoch time of a GNN for each number of pipeline stages (GNNPipe, arXiv 2308.10087).

The L layers are divided into P stages, and the G = devices / P devices of a stage each hold one
partition of the graph. The *halo* r of a partitioning is the mean number of other partitions that
need a vertex. The vertices pass through the pipeline in C chunks.

If the features of all vertices have H bytes, then each layer exchanges 2 r H bytes, forward and
backward, and each boundary between stages 2 H. The slowest stage has ceil(L / P) layers, and is
busy during C of the pipeline's C + P - 1 time slots.
"""

import math
from typing import NamedTuple

from planner.models.operator_sharding.input.fields import Fields


class Epoch(NamedTuple):
    """One epoch with some number of stages."""

    parts: int
    """Graph partitions within a stage."""
    seconds: float
    volume: float
    """Bytes that all devices send."""


def offers(instance: Fields) -> dict[int, Epoch]:
    """Return the epoch for each number of stages whose partitioning has a known halo."""
    gnn = instance.model.gnn
    assert gnn is not None
    assert gnn.pipeline is not None
    (dimension,) = instance.topology.dimensions
    chunks = gnn.pipeline.chunks

    halo_by_parts = {partition.parts: partition.halo for partition in gnn.pipeline.partitions}
    halo_by_parts[dimension.size] = gnn.halo
    halo_by_parts[1] = 0.0

    # The times of a single device. A layer takes 2 FLOP per vertex and weight forward, 4 backward.
    feature_bytes = gnn.vertices * gnn.width * instance.model.element_bytes
    layer_seconds = 6.0 * gnn.vertices * gnn.width**2 / instance.topology.device.compute
    exchange_seconds = 2 * feature_bytes / dimension.bandwidth

    epochs = {}
    for parts, halo in sorted(halo_by_parts.items(), reverse=True):
        stages = dimension.size // parts
        if stages > gnn.layers:
            continue

        stage_seconds = math.ceil(gnn.layers / stages) * (layer_seconds + halo * exchange_seconds)
        if stages > 1:
            stage_seconds += exchange_seconds
        seconds = (chunks + stages - 1) / chunks * stage_seconds / parts
        volume = 2 * (gnn.layers * halo + stages - 1) * feature_bytes
        epochs[stages] = Epoch(parts, seconds, volume)
    return epochs
