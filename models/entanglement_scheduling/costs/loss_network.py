"""Reduced-load (Erlang fixed point) approximation of a multirate loss network with retries.

Callers request memories at every router of a route, and are refused if one router has too few free.
This module predicts the requests granted per second, assuming that routers refuse independently.
The fit probability is the chance that a router has enough free memories for a request. Starting
from a guess of all fit probabilities, `equilibrium` repeats these steps until they settle:

1. An attempt is accepted with the product of the fit probabilities along its route.
2. Each router is offered, as Poisson traffic, the attempts that fit at the other routers.
3. The Kaufman-Roberts recursion gives the router's new fit probabilities under that traffic.

All functions work on P allocations of memories to n routers at once. There are R streams (the
requests of one caller to one destination) and S request sizes. An axis of length 2 is the router's
role on a route: an end needs one memory per unit of size, and a swapping router needs two.

`Traffic` describes the streams. Its `need` (2, S) is the memories of a request by role and size,
and its `share` (R, S) the probability of each size. Its sparse matrix `roles` (R, 2n) has a one for
each router on a stream's route, in the column of the router's role.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.traffic import Traffic

MAX_ITERATIONS = 500
"""A tuning value. An allocation that needs more iterations is reported as not converged."""
STEP_RANGE = (0.05, 10.0)
"""Limits of the relaxation factor, which damps oscillation and speeds up slow drift."""
NEVER = 1e-100
"""Stands for zero in a denominator or a logarithm."""


class Equilibrium(NamedTuple):
    """The fixed point of each allocation."""

    grants: FloatArray
    """(P, R): requests granted per second."""
    log_fit: FloatArray
    """(P, n, 2, S): logarithms of the fit probabilities."""
    has_converged: BoolArray
    """(P,)."""


def equilibrium(
    traffic: Traffic, memories: IntArray, start: FloatArray | float = 0.0, tolerance: float = 1e-10
) -> Equilibrium:
    """Return the fixed point of each allocation, by relaxed iteration on the log fit probabilities.

    Parameters
    ----------
    memories
        (P, n): the memories of each router.
    start
        The first guess of `Equilibrium.log_fit`. By default, every request fits.
    tolerance
        An allocation has converged once no entry of its residual is larger than this.

    """
    allocations = len(memories)
    need = traffic.need
    streams_by_role = traffic.roles.T  # (2n, R)
    can_ever_fit = need <= memories[..., None, None]  # (P, n, 2, S)

    # The recursion assumes unbounded Poisson traffic, so it predicts refusals even at a router with
    # memories for all its callers. A router counts as refusing only if two reservations can meet
    # there (`is_contended`), and it has fewer than the `ample` memories with which it would refuse
    # hardly any. Others are passed with 0 memories, for which the recursion gives a fit of 1.
    can_refuse = traffic.is_contended & (memories < traffic.ample)
    scarce_memories = np.where(can_refuse, memories, 0)

    # A request that is larger than a router has a fit probability of 0. Only `_grants` is given
    # that value; `log_fit` stays finite, because the iteration divides by the probabilities.
    log_fit = np.where(can_ever_fit, start, 0.0)
    last_residual = np.zeros_like(log_fit)
    step = np.full(allocations, 0.5)
    grants = np.zeros((allocations, len(traffic.use)))
    active = np.arange(allocations)  # The allocations that have not converged yet.
    per_allocation = (1, 2, 3)  # The axes of `log_fit` after the first.

    for iteration in range(MAX_ITERATIONS):
        current = log_fit[active]
        grants_by_size = _grants(traffic, np.where(can_ever_fit[active], current, -np.inf))
        grants[active] = grants_by_size.sum(axis=2)

        # A stream's load in erlangs is its grant rate times the duration of a reservation. A router
        # carries the loads of all streams that pass it. Dividing by its own fit probability gives
        # the load that it is offered.
        stream_loads = grants_by_size * traffic.duration[:, None]
        carried = np.array([streams_by_role @ load for load in stream_loads])
        offered = carried.reshape(current.shape) * np.exp(-current)
        target = kaufman_roberts(offered, need, scarce_memories[active]).clip(np.log(NEVER))
        residual = target - current

        # The Barzilai-Borwein step is (s . y) / (y . y). The last move s was the last step times
        # the last residual, and y is the `fall` in the residual since then.
        if iteration > 0:
            fall = last_residual[active] - residual
            progress = (last_residual[active] * fall).sum(axis=per_allocation)
            secant = step[active] * progress / ((fall**2).sum(axis=per_allocation) + NEVER)
            step[active] = np.where(secant > 0, secant.clip(*STEP_RANGE), 1)
        last_residual[active] = residual

        moved = current + step[active, None, None, None] * residual
        log_fit[active] = moved.clip(np.log(NEVER), 0)

        active = active[abs(residual).max(axis=per_allocation) > tolerance]
        if not len(active):
            break

    has_converged = ~np.isin(np.arange(allocations), active)
    return Equilibrium(grants, log_fit, has_converged)


def _grants(traffic: Traffic, log_fit: FloatArray) -> FloatArray:
    """Return the grants per second of each stream and size, (P, R, S)."""
    # The probability that an attempt has a given size, and fits at every router of its route.
    sizes = len(traffic.sizes)
    log_route_fit = [traffic.roles @ by_router.reshape(-1, sizes) for by_router in log_fit]
    accepted = np.exp(log_route_fit) * traffic.share
    tries_per_grant = 1 / (accepted.sum(axis=2) + NEVER)

    # Without refusals, a caller starts one reservation every `cycle` seconds. Each refusal adds a
    # pause of `retry` seconds.
    seconds_per_grant = traffic.cycle + traffic.retry * (tries_per_grant - 1)

    # A caller that retries keeps its destination until it is granted, so all its streams get
    # equally many grants. Each gets one per `caller_seconds` (P, callers), the sum of the times
    # above over the caller's streams. These are consecutive: `first` has the first stream of each
    # caller, and `caller` the caller of each stream.
    caller_seconds = np.add.reduceat(seconds_per_grant, traffic.first, axis=1)
    retrying_rate = tries_per_grant / caller_seconds[:, traffic.caller]

    # Poisson streams attempt at the fixed rate `arrivals` instead, which is 0 for all others.
    attempt_rate = np.where(traffic.arrivals, traffic.arrivals, retrying_rate)
    return np.asarray(attempt_rate[..., None] * accepted)


def kaufman_roberts(erlangs: FloatArray, need: IntArray, memories: IntArray) -> FloatArray:
    """Return the log probability that `need` (2, S) memories are free, for `erlangs` (P, n, 2, S).

    With a(b) erlangs of requests for b memories, the recursion k g(k) = sum of b a(b) g(k - b)
    gives the relative probability g(k) that k memories are busy. If G is the cumulative sum of g,
    then b of a router's C memories are free with probability G(C - b) / G(C). The value for b > C
    is that for b = C. `memories` (P, n) holds C, and the result has the shape of `erlangs`.
    """
    # The routers of all allocations become columns, the largest first. Step k of the recursion
    # then concerns only the leading columns, which have C >= k.
    order = np.argsort(-memories, axis=None)
    capacity = memories.ravel()[order]
    routers = len(order)
    max_capacity = capacity[0]
    max_need = need.max()

    # Row max_need - b holds b a(b), so that the rows line up with g(k - max_need) ... g(k - 1).
    load = np.zeros((max_need, routers))
    for role, sizes in enumerate(need):
        memory_load = (erlangs[..., role, :] * sizes).reshape(routers, -1)  # (routers, S)
        load[max_need - sizes] += memory_load[order].T

    # Row max_need + k of `g` is g(k), after zeros for negative k. To prevent overflow, the rows
    # that step k reads are kept divided by G(k - 1). The step thus yields g(k) / G(k - 1), and 1
    # plus that is G(k) / G(k - 1). Dividing by this growth rescales the rows for the next step.
    g = np.zeros((max_need + max_capacity + 1, routers))
    g[max_need] = 1
    growth = np.ones((max_capacity + 1, routers))  # Row k is G(k) / G(k - 1).
    levels = np.arange(1, max_capacity + 1)
    # For k = 1, 2, ..., the number of routers with C >= k.
    columns_by_level = np.searchsorted(-capacity, -levels, "right").tolist()
    for k, columns in enumerate(columns_by_level, 1):
        window = g[k : k + max_need + 1, :columns]  # g(k - max_need) ... g(k)
        window[-1] = np.einsum("br,br->r", load[:, :columns], window[:-1]) / k
        growth[k, :columns] += window[-1]
        window /= growth[k, :columns]

    # Row k of `log_total` is log G(k). It is constant from k = C on, so the last row is log G(C).
    log_total = np.log(growth).cumsum(axis=0)
    max_busy = (capacity - need.reshape(-1, 1)).clip(0)  # C - b, (2S, routers)
    log_fit = log_total[max_busy, np.arange(routers)] - log_total[-1]

    original_order = np.argsort(order)
    return np.asarray(log_fit.T[original_order].reshape(erlangs.shape))
