"""Communication times in the simulator of Sailor (Strati et al., SOSP 2025).

The bandwidth between two nodes is a *fit*: three coefficients (a, b, c), which give
a x^2 + b x + c GB/s for a message of 2^x MB. Gradients are all-reduced on a ring, bucket by bucket.
The formulas reproduce that simulator, special cases included, so that plans can be compared with
Sailor's. Arguments of type `Any` may be numbers or arrays, which broadcast.
"""

from itertools import pairwise
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.places import Place, facing
from planner.models.heterogeneous_training.view import View

BUCKET = 5e8
"""Bytes of gradients that are reduced at a time."""
_MAX_GRADIENT_SHARDS = 4
"""Sailor divides the gradients of a stage by its TP degree, but by no more than this."""


def fit_of(view: View, ends: tuple[int, int, int, int]) -> tuple[float, ...]:
    """Return the coefficients of a connection, or zeros if the instance has no fit for it.

    `ends` is the sender's cluster and TP degree, followed by the receiver's.
    """
    return view.sailor_fits.get(ends, (0.0, 0.0, 0.0))


def transfer(fit: Any, size: Any) -> FloatArray:
    """Return the seconds to transfer `size` bytes; infinite where the fit gives no bandwidth."""
    quadratic, linear, constant = fit
    log_size = np.log2(np.maximum(size, 1) / 1e6)
    rate = 1e9 * ((quadratic * log_size + linear) * log_size + constant)

    seconds_without_bandwidth = np.where(size > 0, np.inf, 0.0)
    seconds_at_rate = size / np.maximum(rate, 1e-30)
    seconds: FloatArray = np.where(rate > 0, seconds_at_rate, seconds_without_bandwidth)
    return seconds


def send(view: View, sender: Place, receiver: Place, size: Any) -> FloatArray:
    """Return the seconds to send `size` bytes between two stages, for the slowest replica.

    A `Place` is the GPUs of a stage: its tensor-parallel (TP) degree `tensor`, and its `parts`,
    each a number of replicas in one cluster. Replica j sends to replica j of the other stage, and
    `facing` yields the pairs of parts that are connected in this way.
    """
    connections = {
        (source.cluster, sender.tensor, target.cluster, receiver.tensor)
        for source, target in facing(sender, receiver)
    }
    seconds = [transfer(fit_of(view, ends), size) for ends in connections]
    return np.asarray(np.max(seconds, axis=0))


def gradient_size(view: View, cluster: int, tensor: int, start: Any, end: Any) -> FloatArray:
    """Return the bytes that a GPU reduces for the layers from `start` to before `end`."""
    # Measured profiles are keyed by (name of a cluster or of a GPU type, TP degree, micro-batch
    # size). They list parameters per GPU, so the total is taken from the one with the smallest TP
    # degree, multiplied by that degree.
    names = view.clusters[cluster].name, view.clusters[cluster].gpu.name
    min_tensor, micro_batch = min(
        (degree, batch_size) for name, degree, batch_size in view.profiles if name in names
    )
    # The argument "none" is the recomputation, which does not affect the parameters.
    layer_parameters = view.layer_costs(cluster, min_tensor, micro_batch, "none").parameters
    parameters_before = np.cumsum([0, *layer_parameters]) * min_tensor

    parameters = parameters_before[end] - parameters_before[start]
    shards = min(_MAX_GRADIENT_SHARDS, tensor)
    return np.asarray(view.training.gradient_bytes * parameters / shards)


def reduction(fit: Any, size: Any, data: int) -> FloatArray:
    """Return the seconds of a ring all-reduce of `size` bytes among `data` > 1 replicas.

    Each bucket takes 2 (`data` - 1) steps, and a step sends 1 / `data` of the bucket.
    """
    full_buckets, remainder = np.divmod(size, BUCKET)
    # Without the `where`, zero buckets of infinite time would give NaN.
    full_bucket_step = np.where(full_buckets > 0, transfer(fit, BUCKET / data), 0.0)
    step_of_all_buckets = full_buckets * full_bucket_step + transfer(fit, remainder / data)
    return np.asarray(2 * (data - 1) * step_of_all_buckets)


def sync(view: View, place: Place, start: Any, end: Any) -> FloatArray:
    """Return the seconds to reduce the gradients of the layers from `start` to before `end`."""
    data = sum(part.replicas for part in place.parts)
    size = gradient_size(view, place.parts[0].cluster, place.tensor, start, end)

    # The ring is as slow as its slowest hop, between two clusters or within one.
    hops = {(part.cluster, following.cluster) for part, following in pairwise(place.parts)}
    hops |= {(part.cluster, part.cluster) for part in place.parts if part.replicas > 1}

    seconds = np.zeros(np.shape(size))
    for source, target in hops:
        fit = fit_of(view, (source, 1, target, 1))  # Rings use the fit for TP 1 at any TP degree.
        seconds = np.maximum(seconds, reduction(fit, size, data))
    return seconds


def send_counts(stage: int, stages: int) -> tuple[int, int]:
    """Return how often Sailor charges a stage for its send to the next stage, and to the previous.

    The counts are per micro-batch. They follow Sailor's own rules, in which both ends of the
    pipeline are special cases.
    """
    if stages == 1:
        return 0, 0
    if stage == stages - 1:
        return 0, 2
    if stage > 0:
        return 1, 1
    if stages <= 3:
        return 1, 0
    return 2, 0
