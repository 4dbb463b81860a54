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
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.compiled.traffic import Traffic

MAX_ITERATIONS = 500
"""An allocation that needs more iterations is reported as not converged."""
FIRST_STEP = 0.5
"""The first step size: the share of the residual by which an iteration moves."""
STEP_RANGE = (0.05, 10.0)
"""Limits of the step size, which damps oscillation and speeds up slow drift."""
NEVER = 1e-100
"""Stands for zero in a denominator or a logarithm."""

_PER_ALLOCATION = (1, 2, 3)
"""The axes to reduce for one value per allocation, in an array of the shape (P, n, 2, S)."""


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
        An allocation has converged once no entry of its residual is larger than this. The residual
        is the change in the log fit probabilities that steps 1 to 3 ask for.

    """
    allocations = len(memories)
    need = traffic.need  # (2, S): the memories of a request, by role and size.
    streams_by_role = traffic.roles.T  # (2n, R): the streams that pass each router in each role.
    can_ever_fit = need <= memories[..., None, None]  # (P, n, 2, S)

    # The recursion gives a router with 0 memories a fit probability of 1, so 0 means no refusals.
    scarce_memories = np.where(_can_refuse(traffic, memories), memories, 0)

    log_fit = np.where(can_ever_fit, start, 0.0)
    last_residual = np.zeros_like(log_fit)
    step = np.full(allocations, FIRST_STEP)
    streams = len(traffic.use)
    grants = np.zeros((allocations, streams))
    active = np.arange(allocations)  # The allocations that have not converged yet.

    for iteration in range(MAX_ITERATIONS):
        current = log_fit[active]

        # Step 1. A request that is larger than a router is never granted.
        grants_by_size = _grants(traffic, np.where(can_ever_fit[active], current, -np.inf))
        grants[active] = grants_by_size.sum(axis=2)

        # Step 2. A router carries the loads of all streams that pass it. It carries only what fits,
        # so the offered load is the carried load divided by its own fit probability.
        holding_seconds = traffic.duration[:, None]  # (R, 1): how long a grant holds its memories.
        stream_erlangs = grants_by_size * holding_seconds  # (P, R, S)
        carried = np.array([streams_by_role @ erlangs for erlangs in stream_erlangs])  # (P, 2n, S)
        offered = carried.reshape(current.shape) * np.exp(-current)

        # Step 3, and a move towards its result.
        target = kaufman_roberts(offered, need, scarce_memories[active]).clip(np.log(NEVER))
        residual = target - current

        if iteration > 0:
            step[active] = _barzilai_borwein_step(step[active], last_residual[active], residual)
        last_residual[active] = residual

        moved = current + step[active, None, None, None] * residual
        log_fit[active] = moved.clip(np.log(NEVER), 0)

        active = active[abs(residual).max(axis=_PER_ALLOCATION) > tolerance]
        if not len(active):
            break

    has_converged = ~np.isin(np.arange(allocations), active)
    return Equilibrium(grants, log_fit, has_converged)


def _can_refuse(traffic: Traffic, memories: IntArray) -> BoolArray:
    """Return whether the refusals of each router are modelled, (P, n).

    Poisson traffic is unbounded, so it would cause refusals even at a router with memories for all
    its callers. A router therefore refuses only if two reservations can meet there, and it has
    fewer than the `ample` memories that practically always suffice.
    """
    return np.asarray(traffic.is_contended & (memories < traffic.ample))


def _grants(traffic: Traffic, log_fit: FloatArray) -> FloatArray:
    """Return the grants per second of each stream and size, (P, R, S)."""
    # `traffic.roles` (R, 2n) marks the routers of each route with their roles, so a product with it
    # sums along the routes.
    sizes = len(traffic.sizes)
    log_route_fit = [traffic.roles @ by_router.reshape(-1, sizes) for by_router in log_fit]

    # The probability that an attempt has a given size, and fits at every router of its route.
    size_probability = traffic.share  # (R, S)
    accepted = np.exp(log_route_fit) * size_probability

    tries_per_grant = 1 / (accepted.sum(axis=2) + NEVER)
    retrying_rate = _attempt_rate_with_retries(traffic, tries_per_grant)

    # Poisson streams do not retry, and attempt at the fixed rate `arrivals`. It is 0 for others.
    attempt_rate = np.where(traffic.arrivals, traffic.arrivals, retrying_rate)
    return np.asarray(attempt_rate[..., None] * accepted)


def _attempt_rate_with_retries(traffic: Traffic, tries_per_grant: FloatArray) -> FloatArray:
    """Return the attempts per second of each stream, (P, R), if its caller retries until granted.

    The caller keeps its destination while it retries, so all its streams get equally many grants.
    If a grant takes 2 s on one stream and 3 s on the caller's other one, each gets one every 5 s.
    """
    # A grant takes `cycle` seconds without refusals. Each refusal adds a pause of `retry` seconds.
    seconds_per_grant = traffic.cycle + traffic.retry * (tries_per_grant - 1)

    # The streams of a caller are consecutive, so `reduceat` sums them, giving (P, callers).
    first_stream_of_caller = traffic.first
    caller_seconds = np.add.reduceat(seconds_per_grant, first_stream_of_caller, axis=1)
    caller_of_stream = traffic.caller
    return np.asarray(tries_per_grant / caller_seconds[:, caller_of_stream])


def _barzilai_borwein_step(
    last_step: FloatArray, last_residual: FloatArray, residual: FloatArray
) -> FloatArray:
    """Return the step size (s . y) / (y . y) of each allocation, or 1 if that is not positive.

    Here s = last_step * last_residual is the last move, and y is the fall of the residual.
    """
    y = last_residual - residual
    s_dot_y = last_step * (last_residual * y).sum(axis=_PER_ALLOCATION)
    y_dot_y = (y**2).sum(axis=_PER_ALLOCATION)
    step = s_dot_y / (y_dot_y + NEVER)
    return np.where(step > 0, step.clip(*STEP_RANGE), 1)


def kaufman_roberts(erlangs: FloatArray, need: IntArray, memories: IntArray) -> FloatArray:
    """Return the log probability that `need` (2, S) memories are free, for `erlangs` (P, n, 2, S).

    Let a router have C memories, and be offered a(b) erlangs of requests for b memories.

    1. The relative probability g(k) that k memories are busy follows from g(0) = 1 and the
       recursion k g(k) = sum over b of b a(b) g(k - b).
    2. With G(k) = g(0) + ... + g(k), b memories are free with probability G(C - b) / G(C).

    For example, C = 2 and a(1) = 1 give g = 1, 1, 0.5. One memory is free with probability 2 / 2.5.

    `memories` (P, n) holds C. A need above C counts as C. The result has the shape of `erlangs`.
    """
    # The routers of all allocations become columns, the largest first.
    largest_first = np.argsort(-memories, axis=None)
    capacity = memories.ravel()[largest_first]
    routers = len(largest_first)

    # The coefficients b a(b) of the recursion, with a row for each b from `max_need` down to 1.
    max_need = need.max()
    coefficients = np.zeros((max_need, routers))
    for role, b in enumerate(need):
        memory_load = (erlangs[..., role, :] * b).reshape(routers, -1)  # (routers, S)
        coefficients[max_need - b] += memory_load[largest_first].T

    log_cumulative = _log_cumulative_occupancy(coefficients, capacity)
    max_busy = (capacity - need.reshape(-1, 1)).clip(0)  # C - b, (2S, routers)
    log_fit = log_cumulative[max_busy, np.arange(routers)] - log_cumulative[-1]

    original_order = np.argsort(largest_first)
    return np.asarray(log_fit.T[original_order].reshape(erlangs.shape))


def _log_cumulative_occupancy(coefficients: FloatArray, capacity: IntArray) -> FloatArray:
    """Return log G(k) of `kaufman_roberts` as [k, router]; the last row is log G(C) for all.

    The routers are sorted by falling `capacity` C. Since g would overflow, the recursion is
    rescaled as it goes. For each k:

    1. The earlier values of g are held divided by G(k - 1), so it yields g(k) / G(k - 1).
    2. One plus that is the growth G(k) / G(k - 1).
    3. Dividing by the growth leaves the values divided by G(k), as the next step needs them.

    G(k) is then the product of the growths up to k.
    """
    max_need, routers = coefficients.shape
    max_capacity = capacity[0]

    # The rows are g(-max_need) ... g(max_capacity), and g is 0 for negative k.
    g = np.zeros((max_need + max_capacity + 1, routers))
    g[max_need] = 1
    growth = np.ones((max_capacity + 1, routers))

    # Step k concerns only the routers with C >= k, which are the leading columns.
    all_k = np.arange(1, max_capacity + 1)
    columns_by_step = np.searchsorted(-capacity, -all_k, "right").tolist()
    for k, columns in enumerate(columns_by_step, 1):
        window = g[k : k + max_need + 1, :columns]  # g(k - max_need) ... g(k)
        window[-1] = np.einsum("br,br->r", coefficients[:, :columns], window[:-1]) / k
        growth[k, :columns] += window[-1]
        window /= growth[k, :columns]

    return np.asarray(np.log(growth).cumsum(axis=0))
