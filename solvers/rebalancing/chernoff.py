"""A Chernoff bound on each layer's expected peak GPU load, updated as its placement changes.

If the time of GPU g is normal with mean m_g and variance v_g, then for every b > 0

    E[max time] <= log(sum_g exp(b m_g + b^2 v_g / 2)) / b.

A GPU's exponent is the dot product of a vector for one of its replicas (`replica`) and a vector for
all its others (`rest`), so a matrix product scores every replica in every slot. At equal speeds
these products are exact: they lie on a grid of 2^-14 and stay below 2^10.
"""

import numpy as np

from planner.solvers.rebalancing import Float32Array, FloatArray, IntArray
from planner.solvers.rebalancing.forecast import Forecast, on_grid

SHARPNESS = 2.0
"""b times the standard deviation of the GPUs' mean times, if loads do not vary. If variation
dominates, b is one over its standard deviation; a larger b overrates it, as GPUs are correlated."""
RESCALE = 1.4
"""Factor by which b may lag behind the improving balance."""
MAX_MEAN, MAX_DEVIATION = 128, 8
"""Limits on b times a replica's mean and standard deviation, which keep the products exact."""
GRID_BITS = 14
SQUARINGS = 5
ONE, MEAN, VARIANCE, FACTORS = 0, 1, 2, slice(3, None)
"""The components of a replica's vector."""


def fast_exp(exponents: Float32Array) -> Float32Array:
    """Return (1 + x / 32)^32 in place. It ranks as exp(x) does, and is equal on all processors."""
    exponents *= 2.0**-SQUARINGS
    exponents += 1
    exponents.clip(0.25, 2, out=exponents)  # Terms beyond these limits decide nothing.
    for _ in range(SQUARINGS):
        np.square(exponents, out=exponents)
    return exponents


def dot(left: Float32Array, right: Float32Array) -> Float32Array:
    """Return the dot products along the last axis."""
    return np.asarray(np.einsum("...k,...k->...", left, right))


class ChernoffBound:
    """The bounds of L layers whose `slots` [L, G, c] take `shares` of their experts' tokens.

    A GPU's time is its load / `speed` [G]. After a change, call `read` and `update`.
    """

    def __init__(
        self, forecast: Forecast, slots: IntArray, shares: FloatArray, speed: FloatArray
    ) -> None:
        self.forecast, self.slots, self.shares, self.speed = forecast, slots, shares, speed
        self.replica, self.rest = np.empty(
            (2, *slots.shape, FACTORS.start + forecast.factors.shape[2]), np.float32
        )
        self.load = np.empty(slots.shape)
        """[L, G, c]: the mean load of each slot."""
        self.terms = np.zeros(slots.shape[:2], np.float32)
        """[L, G]: each GPU's term of the sum, divided by the exponential of its layer's offset."""
        layers = np.arange(len(slots))
        cells = layers[:, None, None], slots
        load, variance = forecast.mean[cells] * shares, forecast.variance[cells] * shares**2
        self._time, self._variance = load.sum(axis=2) / speed, variance.sum(axis=2) / speed**2
        scales = np.maximum(load / MAX_MEAN, np.sqrt(variance) / MAX_DEVIATION).max(axis=(1, 2))
        self._min_scale = np.where(scales > 0, scales / speed.mean(), 1.0)
        self.beta, self._offset = np.zeros((2, len(slots)))
        self.rescale(layers)

    def rescale(self, layers: IntArray) -> IntArray:
        """Raise b in those `layers` whose balance has improved enough; return them."""
        spread, variance = self._time[layers].var(axis=1), self._variance[layers].mean(axis=1)
        beta = 1 / np.maximum(np.sqrt(spread / SHARPNESS**2 + variance), self._min_scale[layers])
        is_stale = (beta > RESCALE * self.beta[layers]) | (self.terms[layers].max(axis=1) < 1e-3)
        layers, gpus = layers[is_stale], np.arange(len(self.speed))
        if len(layers):
            self.beta[layers] = np.maximum(beta[is_stale], self.beta[layers])
            self.read(layers[:, None], gpus)
            self.update(layers[:, None], gpus, normalise=True)
        return np.asarray(layers)

    def vectors(self, layers: IntArray, experts: IntArray, shares: FloatArray) -> Float32Array:
        """Return the vectors of replicas that take `shares` of the tokens of `experts`."""
        cells, scale = layers * self.forecast.mean.shape[1] + experts, self.beta[layers] * shares
        mean, factors, own = self.forecast
        factors = factors.reshape(mean.size, -1).take(cells, axis=0)
        factors *= scale[..., None]
        vectors = np.empty((*cells.shape, self.replica.shape[3]), np.float32)
        vectors[..., FACTORS] = common = on_grid(factors.astype(np.float32), GRID_BITS // 2)
        vectors[..., ONE] = 1
        vectors[..., MEAN] = on_grid(mean.take(cells) * scale, GRID_BITS)
        variance = own.take(cells) * scale**2 + dot(common, common)
        vectors[..., VARIANCE] = on_grid(variance, GRID_BITS - 1)
        return vectors

    def read(self, layers: IntArray, gpus: IntArray) -> None:
        """Recompute the replicas of some GPUs from `slots` and `shares`."""
        experts, shares = self.slots[layers, gpus], self.shares[layers, gpus]
        self.replica[layers, gpus] = self.vectors(layers[..., None], experts, shares)
        self.load[layers, gpus] = self.forecast.mean[layers[..., None], experts] * shares

    def update(self, layers: IntArray, gpus: IntArray, *, normalise: bool = False) -> None:
        """Recompute some GPUs' terms. `normalise` takes whole layers, and makes the largest 1."""
        at, beta, pace = (layers, gpus), self.beta[layers], 1 / self.speed[gpus]
        replica = self.replica[at]
        rest = np.einsum("...ck->...k", replica)[..., None, :] - replica
        covariance = dot(rest[..., FACTORS], replica[..., FACTORS])
        time = replica[..., MEAN].sum(axis=-1, dtype=float) * pace
        variance = (replica[..., VARIANCE] + covariance).sum(axis=-1, dtype=float) * pace**2
        self._time[at], self._variance[at] = time / beta, variance / beta**2
        exponent = time + variance / 2
        if normalise:
            self._offset[layers] = exponent.max(axis=1, keepdims=True)
        exponent = np.maximum(exponent - self._offset[layers], -2 * MAX_MEAN).astype(np.float32)
        rest[..., ONE], rest[..., VARIANCE] = 0, 0.5
        rest *= (pace**2).astype(np.float32)[:, None, None]
        rest[..., MEAN] = pace[:, None]
        rest[..., ONE] = exponent[..., None] - dot(rest, replica)
        self.rest[at], self.terms[at] = rest, fast_exp(exponent)

    def resized(self, layers: IntArray, ratios: FloatArray) -> Float32Array:
        """Return the growth [..., n, G, c] of a GPU's term if one slot's share is scaled."""
        rest, replica, ratio = self.rest[layers], self.replica[layers], ratios.astype(np.float32)
        quadratic = rest[..., VARIANCE] * replica[..., VARIANCE]
        linear = dot(rest, replica) - rest[..., ONE] - quadratic
        terms = fast_exp(rest[..., ONE] + ratio * (linear + ratio * quadratic))
        return terms - self.terms[layers, :, None]
