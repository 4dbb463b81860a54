"""A Chernoff bound on each layer's expected peak GPU load, updated as its placement changes.

A GPU's time is its load divided by its speed. If the time of GPU g is normal with mean m_g and
variance v_g, then for every b > 0

    E[max time] <= log(sum_g exp(x_g)) / b,    where x_g = b m_g + b^2 v_g / 2.

We call x_g the GPU's *exponent*, and exp(x_g) its *term*. The local search minimises the sum of
the terms. For that it needs the exponent that a GPU would have with another replica in one slot.
`ChernoffBound` writes this as a dot product, so that one matrix product scores all such changes.
"""

import numpy as np

from planner.solvers.rebalancing import Float32Array, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast, on_grid

SHARPNESS = 2.0
"""A constant in the choice of b, which is 1 / sqrt((d / SHARPNESS)^2 + v).

Here d is the standard deviation of the mean times across the GPUs, and v is their mean variance
over time. So b is SHARPNESS / d if loads do not vary, and 1 / sqrt(v) if that variation
dominates. A larger b would overrate the variation, because the GPUs' loads are correlated.
"""
RESCALE_FACTOR = 1.4
"""A layer is recomputed once its ideal b exceeds the b in use by this factor."""
MIN_LARGEST_TERM = 1e-3
"""A layer is also recomputed once its largest term, which starts at 1, has fallen below this."""
SQUARINGS = 5
"""Number of squarings in `fast_exp`, which so raises to the power 32."""

# Scores should be equal on all processors, in whatever order these add up a dot product. So its
# summands are multiples of 2^-14, and its sums stay below 2^10. At equal GPU speeds, the 24 bits of
# single precision then hold every sum exactly.
GRID_BITS = 14
MAX_MEAN = 128
"""Limit on b times a replica's mean load."""
MAX_DEVIATION = 8
"""Limit on b times a replica's standard deviation."""
MIN_EXPONENT = -2 * MAX_MEAN
"""Limit on the exponent of a nearly idle GPU."""

# The components of the two vectors whose dot product is a GPU's exponent: `replica` describes one
# replica, and `rest` the other slots of the GPU. `ChernoffBound` lists their entries in a table.
CONSTANT = 0
MEAN = 1
VARIANCE = 2
FACTORS = slice(3, None)


def fast_exp(exponents: Float32Array) -> Float32Array:
    """Approximate exp(x) by (1 + x / 32)^32, in place, with equal results on all processors."""
    exponents *= 2.0**-SQUARINGS
    exponents += 1
    exponents.clip(0.25, 2, out=exponents)  # This limits x to [-24, 32].
    for _ in range(SQUARINGS):
        np.square(exponents, out=exponents)
    return exponents


def dot(left: Float32Array, right: Float32Array) -> Float32Array:
    """Return the dot products along the last axis."""
    return np.asarray(np.einsum("...k,...k->...", left, right))


def _min_inverse_beta(mean: FloatArray, variance: FloatArray, speed: FloatArray) -> FloatArray:
    """Return the least 1 / b [L] that keeps the slots' loads within `MAX_MEAN` and `MAX_DEVIATION`.

    `mean` and `variance` are [L, G, c]. A layer without any load gets 1.
    """
    by_slot = np.maximum(mean / MAX_MEAN, np.sqrt(variance) / MAX_DEVIATION)
    by_layer = by_slot.max(axis=(1, 2))
    return np.where(by_layer > 0, by_layer / speed.mean(), 1.0)


def _rest_vectors(
    other_slots: Float32Array,
    replica: Float32Array,
    exponent: Float32Array,
    inverse_speed: FloatArray,
) -> Float32Array:
    """Return the vector `rest` [..., GPUs, c, components] of each slot; reuses `other_slots`.

    `other_slots` is the sum of the `replica` vectors in the other slots of the same GPU, and
    `exponent` [..., GPUs] is that of the GPU with all its slots.
    """
    # With the GPU's speed s, the components become FACTORS / s^2, VARIANCE = 1 / (2 s^2) and
    # MEAN = 1 / s. The first two are scaled in one operation.
    rest = other_slots
    rest[..., VARIANCE] = 0.5
    rest *= (inverse_speed**2).astype(np.float32)[:, None, None]
    rest[..., MEAN] = inverse_speed[:, None]

    # Without a constant, the dot product is what the slot's own replica adds to the exponent.
    rest[..., CONSTANT] = 0
    own_contribution = dot(rest, replica)
    rest[..., CONSTANT] = exponent[..., None] - own_contribution
    return rest


class ChernoffBound:
    """The terms of the bound for all GPUs, and the vectors that score changes.

    The forecast is a factor model: each load has a vector of *factor loadings*, and the covariance
    of two different loads is the dot product of these. On a GPU of speed s, a replica thus adds

        b mean / s  +  b^2 variance / (2 s^2)  +  b^2 (covariance with the other slots) / s^2

    to the exponent that the GPU has without it. So the new exponent is the dot product of a vector
    for the replica and a vector for the rest of the GPU:

        component   vector `replica`            vector `rest`
        CONSTANT    1                           the exponent if the slot were empty
        MEAN        b x its mean load           1 / s
        VARIANCE    b^2 x its variance          1 / (2 s^2)
        FACTORS     b x its factor loadings     the sum of FACTORS over the other slots, / s^2

    The caller changes `slots` and `shares` in place. It then calls `update_replicas` and
    `update_terms` for the GPUs concerned.

    Parameters
    ----------
    forecast
        The distribution of the experts' loads.
    slots
        [L, G, c] expert in each slot.
    shares
        [L, G, c] fraction of its expert's tokens that each slot takes.
    speed
        [G] relative speed of each GPU.

    Attributes
    ----------
    replica, rest
        [L, G, c, components] the two vectors of each slot.
    load
        [L, G, c] mean load of each slot.
    terms
        [L, G] term of each GPU. All exponents of a layer are lowered by a common offset, which
        keeps the terms within the range of `fast_exp`.
    beta
        [L] the parameter b of each layer.
    """

    def __init__(
        self, forecast: Forecast, slots: IntArray, shares: FloatArray, speed: FloatArray
    ) -> None:
        self.forecast = forecast
        self.slots = slots
        self.shares = shares
        self.speed = speed

        components = FACTORS.start + forecast.factors.shape[2]
        self.replica = np.empty((*slots.shape, components), np.float32)
        self.rest = np.empty_like(self.replica)
        self.load = np.empty(slots.shape)
        self.terms: Float32Array = np.zeros(slots.shape[:2], np.float32)
        self.beta = np.zeros(len(slots))
        self._offset = np.zeros(len(slots))

        # These are m and v [L, G]. Until the first b is chosen, v lacks the covariances.
        layers = np.arange(len(slots))
        slot_mean = forecast.mean_load[layers[:, None, None], slots] * shares
        slot_variance = forecast.variance[layers[:, None, None], slots] * shares**2
        self._mean_time = slot_mean.sum(axis=2) / speed
        self._time_variance = slot_variance.sum(axis=2) / speed**2

        self._min_inverse_beta = _min_inverse_beta(slot_mean, slot_variance, speed)
        self.rescale(layers)  # Since b is still 0, this computes every layer.

    def _ideal_beta(self, layers: IntArray) -> FloatArray:
        """Return b for each of the layers by the formula at `SHARPNESS`, up to its limit."""
        variance_between_gpus = self._mean_time[layers].var(axis=1)
        variance_over_time = self._time_variance[layers].mean(axis=1)
        inverse_beta = np.sqrt(variance_between_gpus / SHARPNESS**2 + variance_over_time)
        return np.asarray(1 / np.maximum(inverse_beta, self._min_inverse_beta[layers]))

    def rescale(self, layers: IntArray) -> IntArray:
        """Raise b in those `layers` whose balance has improved enough, and return those layers.

        As the GPUs' times become more equal, a larger b is needed to tell the busiest ones apart.
        """
        ideal_beta = self._ideal_beta(layers)
        is_stale = ideal_beta > RESCALE_FACTOR * self.beta[layers]
        is_stale |= self.terms[layers].max(axis=1) < MIN_LARGEST_TERM
        stale = layers[is_stale]
        if len(stale):
            gpus = np.arange(len(self.speed))
            self.beta[stale] = np.maximum(ideal_beta[is_stale], self.beta[stale])
            self.update_replicas(stale[:, None], gpus)
            self.update_terms(stale[:, None], gpus, normalise=True)
        return np.asarray(stale)

    def vectors(self, layers: IntArray, experts: IntArray, shares: FloatArray) -> Float32Array:
        """Return the `replica` vectors [..., components] for `shares` of the tokens of `experts`.

        The three arguments are broadcast together.
        """
        mean, factors, independent = self.forecast  # [L, experts], and a last axis for `factors`.
        flat_index = layers * mean.shape[1] + experts  # Into the forecast's arrays [L, experts].
        scale = self.beta[layers] * shares

        # `on_grid` rounds to multiples of 2^-bits. Loadings are multiplied in pairs, so they get
        # half of the bits.
        loadings = factors.reshape(mean.size, -1).take(flat_index, axis=0)
        loadings *= scale[..., None]
        rounded_loadings = on_grid(loadings.astype(np.float32), GRID_BITS // 2)

        # The variance of a load is its `independent` part plus the squared norm of its loadings.
        variance = independent.take(flat_index) * scale**2 + dot(rounded_loadings, rounded_loadings)

        vectors = np.empty((*flat_index.shape, self.replica.shape[3]), np.float32)
        vectors[..., CONSTANT] = 1
        vectors[..., MEAN] = on_grid(mean.take(flat_index) * scale, GRID_BITS)
        vectors[..., VARIANCE] = on_grid(variance, GRID_BITS - 1)  # The exponent halves it.
        vectors[..., FACTORS] = rounded_loadings
        return vectors

    def update_replicas(self, layers: IntArray, gpus: IntArray) -> None:
        """Recompute `replica` and `load` of the GPUs [layers, gpus] from `slots` and `shares`."""
        experts = self.slots[layers, gpus]
        shares = self.shares[layers, gpus]
        self.replica[layers, gpus] = self.vectors(layers[..., None], experts, shares)
        self.load[layers, gpus] = self.forecast.mean_load[layers[..., None], experts] * shares

    def update_terms(self, layers: IntArray, gpus: IntArray, *, normalise: bool = False) -> None:
        """Recompute `rest` and `terms` of the GPUs [layers, gpus] from `replica`.

        `normalise` also resets each layer's offset so that its largest term is 1. It needs all
        GPUs of these layers.
        """
        beta = self.beta[layers]
        inverse_speed = 1 / self.speed[gpus]
        replica = self.replica[layers, gpus]

        # For each slot, sum the vectors in the other slots of its GPU: [..., c, components].
        other_slots = np.einsum("...ck->...k", replica)[..., None, :] - replica
        covariance = dot(other_slots[..., FACTORS], replica[..., FACTORS])

        # These are b m and b^2 v of each GPU. The sum over the slots counts the covariance of each
        # pair twice, as the variance of a sum requires.
        scaled_mean = replica[..., MEAN].sum(axis=-1, dtype=float) * inverse_speed
        scaled_variance = (replica[..., VARIANCE] + covariance).sum(axis=-1, dtype=float)
        scaled_variance *= inverse_speed**2
        self._mean_time[layers, gpus] = scaled_mean / beta
        self._time_variance[layers, gpus] = scaled_variance / beta**2

        exponent = scaled_mean + scaled_variance / 2
        if normalise:
            self._offset[layers] = exponent.max(axis=1, keepdims=True)
        # A common offset divides all terms of a layer by one factor, and so keeps their ranking.
        lowered = np.maximum(exponent - self._offset[layers], MIN_EXPONENT).astype(np.float32)

        self.rest[layers, gpus] = _rest_vectors(other_slots, replica, lowered, inverse_speed)
        self.terms[layers, gpus] = fast_exp(lowered)

    def growth_if_scaled(self, layers: IntArray, ratios: FloatArray) -> Float32Array:
        """Return by how much a GPU's term grows if one slot's share is multiplied by a ratio r.

        `ratios` and the result are [..., n, G, c] for n `layers`. Each slot is scaled on its own.
        """
        rest = self.rest[layers]
        replica = self.replica[layers]
        ratio = ratios.astype(np.float32)

        # The exponent is constant + r linear + r^2 quadratic: only the variance scales with r^2.
        constant = rest[..., CONSTANT]
        quadratic = rest[..., VARIANCE] * replica[..., VARIANCE]
        linear = dot(rest, replica) - constant - quadratic
        terms = fast_exp(constant + ratio * (linear + ratio * quadratic))
        return terms - self.terms[layers, :, None]
