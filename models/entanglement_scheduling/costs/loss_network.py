"""Reduced-load (Erlang fixed point) approximation of a multirate loss network with retries.

Routers are taken to refuse independently. Each is offered, as Poisson traffic, the attempts that
fit at the other routers of their route. All functions work on P allocations at once.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.traffic import Traffic

MAX_ITERATIONS = 500
STEP_RANGE = (0.05, 10.0)
"""Limits of the relaxation factor, which damps oscillation and speeds up slow drift."""
NEVER = 1e-100
"""Stands for an acceptance probability of zero in a denominator."""


class Equilibrium(NamedTuple):
    """The fixed point of each allocation."""

    grants: FloatArray
    """(P, R): requests granted per second."""
    log_fit: FloatArray
    """(P, n, 2, S): log probability that a size fits at a router, as an end and as a swap."""
    has_converged: BoolArray


def equilibrium(
    traffic: Traffic, memories: IntArray, start: FloatArray | float = 0.0, tolerance: float = 1e-10
) -> Equilibrium:
    """Iterate from `start`, a `log_fit`, for `memories` (P, n); steps are Barzilai-Borwein's."""
    need, by_role = traffic.need, traffic.roles.T
    is_possible = need <= memories[..., None, None]
    # Poisson traffic has no peak, so the recursion would refuse even where all callers fit at once.
    scarce = np.where(traffic.is_contended & (memories < traffic.ample), memories, 0)
    log_fit = np.where(is_possible, start, 0.0)
    residual, step = np.zeros_like(log_fit), np.full(len(memories), 0.5)
    grants, active = np.zeros((len(memories), len(traffic.use))), np.arange(len(memories))
    for iteration in range(MAX_ITERATIONS):
        present = log_fit[active]
        by_size = _grants(traffic, np.where(is_possible[active], present, -np.inf))
        grants[active] = by_size.sum(axis=2)
        carried = np.array([by_role @ each for each in by_size * traffic.duration[:, None]])
        erlangs = carried.reshape(present.shape) * np.exp(-present)
        latest = kaufman_roberts(erlangs, need, scarce[active]).clip(np.log(NEVER)) - present
        if iteration:
            change = residual[active] - latest
            progress = (residual[active] * change).sum(axis=(1, 2, 3))
            secant = step[active] * progress / ((change**2).sum(axis=(1, 2, 3)) + NEVER)
            step[active] = np.where(secant > 0, secant.clip(*STEP_RANGE), 1)
        residual[active] = latest
        moved = present + step[active, None, None, None] * latest
        log_fit[active] = moved.clip(np.log(NEVER), 0)
        active = active[abs(latest).max(axis=(1, 2, 3)) > tolerance]
        if not len(active):
            break
    return Equilibrium(grants, log_fit, ~np.isin(np.arange(len(memories)), active))


def _grants(traffic: Traffic, log_fit: FloatArray) -> FloatArray:
    """Return the grants per second of each stream and size, (P, R, S)."""
    along_route = [traffic.roles @ each.reshape(-1, len(traffic.sizes)) for each in log_fit]
    accepted = np.exp(along_route) * traffic.share
    tries = 1 / (accepted.sum(axis=2) + NEVER)
    # A caller keeps its destination until it is granted, so all its streams have the same rate.
    seconds = np.add.reduceat(traffic.cycle + traffic.retry * (tries - 1), traffic.first, axis=1)
    attempts = np.where(traffic.arrivals, traffic.arrivals, tries / seconds[:, traffic.caller])
    return np.asarray(attempts[..., None] * accepted)


def kaufman_roberts(erlangs: FloatArray, need: IntArray, memories: IntArray) -> FloatArray:
    """Return the log probability that `need` (2, S) memories are free, for `erlangs` (P, n, 2, S).

    With a(b) erlangs of requests for b memories, k g(k) = sum of b a(b) g(k - b) is proportional
    to the probability that k are busy. If G accumulates g, b of C memories are free with
    probability G(C - b) / G(C). Each step is rescaled to G(k) = 1, so nothing overflows. The value
    for b > C is that for b = C.
    """
    width, order = need.max(), np.argsort(-memories, axis=None)
    capacity, routers = memories.ravel()[order], np.arange(len(order))
    load = np.zeros((width, len(order)))  # Row i is for b = width - i, as in a window of g.
    for role, sizes in enumerate(need):
        load[width - sizes] += (erlangs[..., role, :] * sizes).reshape(len(order), -1)[order].T
    busy = np.zeros((width + capacity[0] + 1, len(order)))  # Row width + k is g(k).
    busy[width] = 1
    growth = np.ones((capacity[0] + 1, len(order)))  # G(k) / G(k - 1)
    levels = np.arange(1, capacity[0] + 1)
    for k, count in enumerate(np.searchsorted(-capacity, -levels, "right").tolist(), 1):
        window = busy[k : k + width + 1, :count]
        window[-1] = np.einsum("br,br->r", load[:, :count], window[:-1]) / k
        growth[k, :count] += window[-1]
        window /= growth[k, :count]
    log_total = np.log(growth).cumsum(axis=0)
    log_fit = log_total[(capacity - need.reshape(-1, 1)).clip(0), routers] - log_total[-1]
    return np.asarray(log_fit.T[np.argsort(order)].reshape(erlangs.shape))
