"""Gradient buckets: how many a backward pass reduces, and how many parameters wait in them.

A bucket is a group of gradients that one collective reduces. Each bucket pays the latency of the
ring, and its gradients stay unsharded until it has been reduced.

On four CPU ranks, Megatron-FSDP's measured peak memory was 0.82 to 0.94 times the prediction.
"""

from types import SimpleNamespace

import numpy as np

from planner.models.costs.layout import Values

MEGATRON_BUCKET_RING = 40
"""Replicas beyond which Megatron-Core enlarges its buckets in proportion."""
MEGATRON_BUCKET = 40e6
"""Parameters of a gradient bucket, up to `MEGATRON_BUCKET_RING` replicas."""
LONGEST_QUEUE = 1e9
"""The most parameters whose gradients wait in Megatron-FSDP's reduction queue."""
BUCKET_RING = 128
"""Replicas beyond which the other frameworks are assumed to enlarge their buckets too. It is the
most that any of their measured runs has."""


def bucket_count(fit: SimpleNamespace, framework: str, gradients: Values, shards: Values) -> Values:
    """Return the number of collectives that reduce `gradients` bytes during the backward pass."""
    # On a longer ring than this, buckets grow in proportion, so there are fewer of them.
    ring_limit = MEGATRON_BUCKET_RING if framework == "megatron" else BUCKET_RING
    return fit.buckets_per_gb * gradients / 1e9 * np.minimum(1, ring_limit / shards)


def gradient_buckets(
    stage: int,
    replicas: Values,
    layer: Values,
    table: Values,
    *,
    is_tied: bool,
    total: float = np.inf,
) -> Values:
    """Return the number of parameters whose unsharded gradients Megatron-FSDP holds at once.

    These are the gradients in its reduction queue, those of the layer that has just been sent, and
    those that the backward pass is writing.

    Parameters
    ----------
    stage
        The ZeRO stage.
    replicas
        The number of data-parallel replicas.
    layer, table
        The trained parameters of one layer, and of the embedding table.
    is_tied
        Whether the output layer uses the same table.
    total
        The parameters of the whole model, which no bucket exceeds.
    """
    bucket = MEGATRON_BUCKET * np.maximum(1, replicas / MEGATRON_BUCKET_RING)
    queue_capacity = 2 * layer if stage == 3 else np.minimum(bucket, total)
    queued = np.minimum(LONGEST_QUEUE, queue_capacity)

    # The gradient of a tied table is incomplete throughout the backward pass.
    being_written = layer + table if is_tied else np.maximum(layer, table)
    return queued + layer + being_written
