"""Communication times in the simulator of Sailor (Strati et al., SOSP 2025).

The bandwidth between two nodes is a fitted quadratic in log2 of the message size. Gradients are
all-reduced on a ring, bucket by bucket. The formulas reproduce that simulator, special cases
included, so that plans can be compared with Sailor's.
"""

from itertools import pairwise
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.heterogeneous_training.costs.network import Place, facing
from planner.models.heterogeneous_training.view import View

BUCKET = 5e8
"""Bytes of gradients that are reduced at a time."""


def fit_of(view: View, ends: tuple[int, int, int, int]) -> tuple[float, ...]:
    """Return the coefficients from a cluster and tensor degree to another; zeros without a fit."""
    return view.sailor_fits.get(ends, (0.0, 0.0, 0.0))


def transfer(fit: Any, size: Any) -> FloatArray:
    """Return the seconds for `size` bytes; infinite where the fit gives no bandwidth.

    The three coefficients and the size may be arrays, which broadcast.
    """
    square, linear, constant = fit
    log = np.log2(np.maximum(size, 1) / 1e6)
    rate = 1e9 * ((square * log + linear) * log + constant)
    return np.where(rate > 0, size / np.maximum(rate, 1e-30), np.where(size > 0, np.inf, 0.0))


def send(view: View, sender: Place, receiver: Place, size: Any) -> FloatArray:
    """Return the seconds to send `size` bytes from one stage to another."""
    ends = {
        (a.cluster, sender.tensor, b.cluster, receiver.tensor) for a, b in facing(sender, receiver)
    }
    return np.asarray(np.max([transfer(fit_of(view, x), size) for x in ends], axis=0))


def gradient_size(view: View, cluster: int, tensor: int, start: Any, end: Any) -> FloatArray:
    """Return the bytes that a stage reduces for the layers from `start` to before `end`."""
    names = view.clusters[cluster].name, view.clusters[cluster].gpu.name
    least_tensor, micro_batch = min(key[1:] for key in view.profiles if key[0] in names)
    parameters_before = (
        np.cumsum([0, *view.layer_costs(cluster, least_tensor, micro_batch, "none").parameters])
        * least_tensor
    )
    return np.asarray(
        view.training.gradient_bytes
        * (parameters_before[end] - parameters_before[start])
        / min(4, tensor)
    )


def reduction(fit: Any, size: Any, data: int) -> FloatArray:
    """Return the seconds of a ring of `data` > 1 replicas at the speed of a fit."""
    full, rest = np.divmod(size, BUCKET)
    buckets = full * np.where(full > 0, transfer(fit, BUCKET / data), 0.0)
    return np.asarray(2 * (data - 1) * (buckets + transfer(fit, rest / data)))


def sync(view: View, place: Place, start: Any, end: Any) -> FloatArray:
    """Return the seconds to reduce the gradients of the layers from `start` to before `end`."""
    data = sum(part.replicas for part in place.parts)
    size = gradient_size(view, place.parts[0].cluster, place.tensor, start, end)
    pairs = {(a.cluster, b.cluster) for a, b in pairwise(place.parts)}
    pairs |= {(part.cluster, part.cluster) for part in place.parts if part.replicas > 1}
    seconds = np.zeros(np.shape(size))
    for a, b in pairs:
        seconds = np.maximum(seconds, reduction(fit_of(view, (a, 1, b, 1)), size, data))
    return seconds


def send_counts(stage: int, stages: int) -> tuple[int, int]:
    """Return how often a stage is charged with its send to the next stage, and to the previous."""
    if stage == stages - 1:
        return 0, 2 if stage else 0
    return (1, 1) if stage else (1 if stages <= 3 else 2, 0)
