"""Memory allocation for random requests: local search that moves memories between routers.

A budget of quantum memories is to be divided among n routers, so that as many requests as possible
are granted per second. A stream is the requests of one caller to one destination. A granted request
of size m holds m memories at both ends of its route, and 2m at each router between them. The grants
of an allocation are estimated by the fixed point of a loss network (`equilibrium`).

The search is steepest ascent from an allocation by load. A move transfers `step` memories between
routers, and the step is halved whenever no move gains. If the even allocation is better than the
result, the search continues from there. Arrays of memories are (n,), or (allocations, n).
"""

import itertools
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.errors import StoppedError
from planner.models.entanglement_scheduling.compiled.network import Network, apportion
from planner.models.entanglement_scheduling.compiled.traffic import Traffic
from planner.models.entanglement_scheduling.costs.loss_network import equilibrium
from planner.models.entanglement_scheduling.evaluation.requests import per_hour
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import AllocationPlan
from planner.solvers.contract import Answer, Run

TOLERANCE = 1e-4
"""Accuracy of the fixed point during the search, and the least relative gain of a move."""
CHUNK = 500_000
"""Array entries between two checks of the time limit; an allocation takes `traffic.work_size`."""
SHORTLIST = 3
"""Number of best donors, and of best receivers, whose pairs are all tried."""
FIRST_STEP_DIVISOR = 6
"""The first step is about a router's mean memories divided by this."""


def even_answer(network: Network) -> Answer:
    """Return the even allocation, or the given memories if there is no budget."""
    memories = (network.evenly_allocated or network).communication_qubits
    return Answer(plan=AllocationPlan(routers=network.names, memories=memories))


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best allocation found from two starts: by load, and even if that is better."""
    network, traffic = instance.view.network, instance.view.traffic
    if network.evenly_allocated is None:  # No spare memories are left to allocate.
        return even_answer(network)

    answer = even_answer(network)
    even = network.evenly_allocated.communication_qubits
    with suppress(StoppedError):
        for memories, grants in _improvements(traffic, network.minimum, even, run):
            answer = Answer(plan=AllocationPlan(routers=network.names, memories=memories))
            run.report("exchange", answer=answer, objective=float(per_hour(grants)))
        return answer
    return Answer(plan=answer.plan, stopped_by=run.stopping(), deterministic=False)


def _improvements(
    traffic: Traffic, minimum: IntArray, even: IntArray, run: Run
) -> Iterator[tuple[IntArray, float]]:
    """Yield ever better allocations, each with its grants per second.

    `minimum` is the fewest memories that each router may have, and `even` the even allocation.
    """
    by_load = _by_load(traffic, minimum, budget=int(even.sum()))

    best_grants = -1.0  # Below that of any allocation.
    for start in (by_load, even):
        for memories, grants in _ascent(traffic, start, minimum, run):
            if grants <= best_grants:
                return  # The even start is no better than the result of the first ascent.
            best_grants = grants
            yield memories, grants


def _by_load(traffic: Traffic, minimum: IntArray, budget: int) -> IntArray:
    """Return an allocation by load, in which as many callers as possible can be served at all.

    `apportion(start, total, load)` adds to `start` until it sums to `total`, each time to the
    router with the highest load per memory. `traffic.load` is the mean number of memories that
    each router has in use if no request is refused.
    """
    # With `ample` memories, a router hardly ever refuses a request.
    ample = np.maximum(minimum, traffic.ample)
    if ample.sum() <= budget:
        return apportion(ample, budget, traffic.ample.astype(float))

    # The streams' needs come first, since the ascent cannot repair a route that lacks memories at
    # two routers: no single transfer gains anything.
    needs = _stream_needs(traffic)
    base = _cover_needs(needs, traffic.offered, minimum, budget)

    # The rest goes to the routers of the covered streams, or else of those that lack the least.
    shortfall = _shortfall(needs, base)
    is_best_covered = shortfall == shortfall.min()
    is_useful_router = needs[is_best_covered].any(axis=0)
    load = np.where(is_useful_router, traffic.load, 0.0)
    return _apportion_in_units(base, budget, load, _size_unit(traffic))


def _stream_needs(traffic: Traffic) -> IntArray:
    """Return the memories (streams, n) without which each stream cannot be served.

    A stream of Poisson requests needs the memories of its own smallest request. Any other caller
    retries until it succeeds, and so gets stuck on an impossible request. Each of its streams
    therefore needs enough memories for all of them.
    """
    # `use` (streams, n) is the memories per unit of size: 1 at an end, 2 between the ends, and else
    # 0. `smallest` (streams, 1) is the size of each stream's smallest request.
    own_needs = traffic.use * traffic.smallest

    # The streams of a caller are consecutive, and begin at its entry of `traffic.first`.
    needs_by_caller = np.maximum.reduceat(own_needs, traffic.first)  # (callers, n)
    is_poisson = traffic.arrivals[:, None] != 0  # The arrival rate is 0 for callers that retry.
    return np.where(is_poisson, own_needs, needs_by_caller[traffic.caller])


def _shortfall(needs: IntArray, memories: IntArray) -> IntArray:
    """Return for each stream how many memories it lacks, over all routers."""
    return np.asarray((needs - memories).clip(0).sum(axis=1))


def _cover_needs(needs: IntArray, offered: FloatArray, minimum: IntArray, budget: int) -> IntArray:
    """Return memories that cover the needs of all streams, or of as many as the budget allows.

    In the latter case, streams are taken greedily by the least shortfall / `offered`, where
    `offered` is each stream's grants per second if no request is refused.
    """
    covers_all: IntArray = np.maximum(minimum, needs.max(axis=0))
    if covers_all.sum() <= budget:
        return covers_all

    memories = minimum
    while True:
        shortfall = _shortfall(needs, memories)
        affordable = np.flatnonzero((shortfall > 0) & (shortfall <= budget - memories.sum()))
        if not len(affordable):
            return memories
        cheapest = affordable[np.argmin((shortfall / offered)[affordable])]
        memories = np.maximum(memories, needs[cheapest])


def _size_unit(traffic: Traffic) -> int:
    """Return the greatest common divisor of the sizes; requests take only multiples of it."""
    return int(np.gcd.reduce(traffic.sizes))


def _apportion_in_units(base: IntArray, budget: int, load: FloatArray, unit: int) -> IntArray:
    """Add the rest of the budget to `base` by load, `unit` memories at a time."""
    base_units = -(-base // unit)  # Rounded up.
    spare_units = (budget - base.sum()) // unit
    total_units = int(base_units.sum() + spare_units)
    added_units = apportion(base_units, total_units, load) - base_units

    # Less than one unit is then left of the budget, and is handed out in single memories.
    return apportion(base + unit * added_units, budget, load)


def _ascent(
    traffic: Traffic, memories: IntArray, minimum: IntArray, run: Run
) -> Iterator[tuple[IntArray, float]]:
    """Yield an allocation and its successive improvements, each with its grants per second."""

    def estimate_grants(warm_start: FloatArray, trials: IntArray) -> FloatArray:
        """Return each trial's grants per second; -inf if a router is below its minimum.

        `warm_start` is the first guess of the fixed point.
        """
        grants = np.full(len(trials), -np.inf)
        allowed = np.flatnonzero((trials >= minimum).all(axis=1))
        chunk_size = 1 + CHUNK // traffic.work_size
        for first in range(0, len(allowed), chunk_size):
            run.check()
            chunk = allowed[first : first + chunk_size]
            fixed_point = equilibrium(traffic, trials[chunk], warm_start, TOLERANCE)
            grants[chunk] = fixed_point.grants.sum(axis=1)
        return grants

    # A fixed point has `grants` as (allocations, streams). `log_fit` holds the unknowns that it
    # solves for: the logarithms of the probabilities that a request fits into a router.
    state = equilibrium(traffic, memories[None])
    yield memories, state.grants.sum()

    for step in _steps(traffic, memories):
        while True:
            grants_to_beat = state.grants.sum() * (1 + TOLERANCE)
            can_improve = grants_to_beat < traffic.offered.sum()  # At most all are granted.
            if not can_improve:
                break

            estimate = partial(estimate_grants, state.log_fit)
            trials = memories + np.array(list(_moves(memories, step, estimate)))
            best = trials[estimate(trials).argmax()]

            # Confirm the gain at full accuracy.
            best_state = equilibrium(traffic, best[None])
            if best_state.grants.sum() <= grants_to_beat:
                break
            memories, state = best, best_state
            yield memories, state.grants.sum()


def _steps(traffic: Traffic, memories: IntArray) -> IntArray:
    """Return the sizes of a transfer, halving down to the unit: [12, 6, 3] for a unit of 3."""
    unit = _size_unit(traffic)
    smallest_request = traffic.sizes[0]  # The sizes ascend.
    max_step = max(memories.mean() / FIRST_STEP_DIVISOR, smallest_request, 2 * unit)
    doublings = int(np.log2(max_step / unit))
    return np.asarray(unit * 2 ** np.arange(doublings, -1, -1))


def _moves(
    memories: IntArray, step: int, estimate: Callable[[IntArray], FloatArray]
) -> Iterator[IntArray]:
    """Yield changes of the allocation, (n,), each of which keeps the total of memories."""
    one_step = step * np.eye(len(memories), dtype=np.int64)  # Row v adds a step to router v.

    # Estimate the grants if each router alone had one step less, or one step more. The best donor
    # is the router that misses a step least, and the best receiver gains most from one.
    grants = estimate(memories + np.concatenate([-one_step, one_step]))
    grants_with_less, grants_with_more = grants.reshape(2, -1)
    donors = np.argsort(-grants_with_less, kind="stable")
    receivers = np.argsort(-grants_with_more, kind="stable")

    yield np.zeros_like(memories)  # Staying put.
    for donor, receiver in itertools.product(donors[:SHORTLIST], receivers[:SHORTLIST]):
        yield one_step[receiver] - one_step[donor]

    # Pair the k-th best donor with the k-th best receiver, and make the first 2, 3, ... of these
    # transfers at once. That keeps the number of rounds small in a large network.
    transfers = one_step[receivers] - one_step[donors]
    yield from transfers.cumsum(axis=0)[1 : len(memories) // 2]

    def take_from_two(router: int, ranked: IntArray) -> IntArray:
        """Return the move that gives `router` a step from each of the first two other routers."""
        partners = ranked[ranked != router][:2]
        return np.asarray(len(partners) * one_step[router] - one_step[partners].sum(axis=0))

    # A request holds twice as many memories within its route as at an end. So each of the largest
    # routers also takes a step from two donors, or gives one to two receivers.
    for router in np.argsort(-memories, kind="stable")[:SHORTLIST]:
        yield take_from_two(router, donors)
        yield -take_from_two(router, receivers)
