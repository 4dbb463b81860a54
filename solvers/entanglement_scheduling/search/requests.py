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
"""The `work_size` of the allocations that are evaluated between two checks of the time limit."""
SHORTLIST = 3
"""Number of best donors, and of best receivers, whose pairs are all tried. A tuning value."""
FIRST_STEP_DIVISOR = 6
"""The first step is about a router's mean memories divided by this. A tuning value."""


def even_answer(network: Network) -> Answer:
    """Return the even allocation, or the given memories if there is no budget."""
    memories = (network.even or network).communication
    return Answer(plan=AllocationPlan(routers=network.names, memories=memories))


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best allocation found from two starts: by load, and even if that is better."""
    network, traffic = instance.view.network, instance.view.traffic
    if network.even is None:  # No spare memories are left to allocate.
        return even_answer(network)

    answer = even_answer(network)
    best_grants = -1.0
    by_load = _by_load(traffic, network.minimum, int(network.even.communication.sum()))
    with suppress(StoppedError):
        for start in (by_load, network.even.communication):
            for memories, grants in _ascent(traffic, start, network.minimum, run):
                # An ascent only improves, so this test can only stop at the even allocation.
                # If that does not beat the first ascent's result, no second ascent is made.
                if grants <= best_grants:
                    break
                best_grants = grants
                answer = Answer(plan=AllocationPlan(routers=network.names, memories=memories))
                run.report("exchange", answer=answer, objective=float(per_hour(grants)))
        return answer
    return Answer(plan=answer.plan, stopped_by=run.stopping(), deterministic=False)


def _by_load(traffic: Traffic, minimum: IntArray, budget: int) -> IntArray:
    """Return an allocation by load, in which as many callers as possible can be served at all."""
    # `apportion(start, total, load)` adds to `start` until it sums to `total`, one at a time to the
    # router with the highest load per memory. With `ample` memories, a router hardly ever refuses.
    ample = np.maximum(minimum, traffic.ample)
    if ample.sum() <= budget:
        return apportion(ample, budget, traffic.ample.astype(float))

    # These are the memories (streams, n) with which each stream's smallest request fits.
    own_needs = traffic.use * traffic.smallest

    # A caller either sends Poisson requests, or has no arrival rate and retries until it succeeds.
    # One that retries gets stuck on an impossible request, so its streams are served only if all of
    # them fit. The streams of a caller are consecutive, and begin at its entry of `traffic.first`.
    is_poisson = traffic.arrivals[:, None] != 0
    needs_by_caller = np.maximum.reduceat(own_needs, traffic.first)  # (callers, n)
    needs = np.where(is_poisson, own_needs, needs_by_caller[traffic.caller])

    # Cover these needs first, since a route that lacks memories at two routers gains nothing from
    # any single move. If the budget cannot cover all, take the cheapest per offered request.
    base = minimum
    covers_all = np.maximum(minimum, needs.max(axis=0))
    if covers_all.sum() <= budget:
        base = covers_all
    while True:
        shortfall = (needs - base).clip(0).sum(axis=1)
        affordable = np.flatnonzero((shortfall > 0) & (shortfall <= budget - base.sum()))
        if not len(affordable):
            break
        cheapest = affordable[np.argmin((shortfall / traffic.offered)[affordable])]
        base = np.maximum(base, needs[cheapest])

    # The rest goes by load to the routers of the covered streams, whose final shortfall is 0. If no
    # stream could be covered, it goes to the routers of those that lack the fewest memories.
    is_best_covered = shortfall == shortfall.min()  # (streams,)
    is_useful = needs[is_best_covered].any(axis=0)  # (n,)
    load = np.where(is_useful, traffic.load, 0.0)

    # Requests take memories only in multiples of the sizes' greatest common divisor, so the rest is
    # handed out in units of that many memories.
    unit = np.gcd.reduce(traffic.sizes)
    base_units = -(-base // unit)  # Rounded up.
    spare_units = (budget - base.sum()) // unit
    added_units = apportion(base_units, base_units.sum() + spare_units, load) - base_units
    in_whole_units = base + unit * added_units

    # Less than one unit is left of the budget, and is handed out in single memories.
    return apportion(in_whole_units, budget, load)


def _ascent(
    traffic: Traffic, memories: IntArray, minimum: IntArray, run: Run
) -> Iterator[tuple[IntArray, float]]:
    """Yield an allocation and its successive improvements, each with its grants per second."""

    def estimate_grants(warm_start: FloatArray, trials: IntArray) -> FloatArray:
        """Return each trial's grants per second; -inf if a router is below its minimum."""
        grants = np.full(len(trials), -np.inf)
        allowed = np.flatnonzero((trials >= minimum).all(axis=1))
        chunk_size = 1 + CHUNK // traffic.work_size
        for first in range(0, len(allowed), chunk_size):
            run.check()
            chunk = allowed[first : first + chunk_size]
            fixed_point = equilibrium(traffic, trials[chunk], warm_start, TOLERANCE)
            grants[chunk] = fixed_point.grants.sum(axis=1)
        return grants

    state = equilibrium(traffic, memories[None])
    yield memories, state.grants.sum()

    # The steps are the sizes' common divisor times falling powers of two.
    unit = np.gcd.reduce(traffic.sizes)
    max_step = max(memories.mean() / FIRST_STEP_DIVISOR, traffic.sizes[0], 2 * unit)
    doublings = int(np.log2(max_step / unit))
    for step in unit * 2 ** np.arange(doublings, -1, -1):
        # No allocation grants more than is offered.
        while (target := state.grants.sum() * (1 + TOLERANCE)) < traffic.offered.sum():
            estimate = partial(estimate_grants, state.log_fit)
            trials = memories + np.array(list(_moves(memories, step, estimate)))
            best = trials[estimate(trials).argmax()]

            # Confirm the gain at full accuracy.
            best_state = equilibrium(traffic, best[None])
            if best_state.grants.sum() <= target:
                break
            memories, state = best, best_state
            yield memories, state.grants.sum()


def _moves(
    memories: IntArray, step: int, estimate: Callable[[IntArray], FloatArray]
) -> Iterator[IntArray]:
    """Yield changes of the allocation, (n,), each of which keeps the total of memories."""
    # Router v is represented by row v of `one_step`, which adds one step to it. A move is then a
    # difference of rows: [0, 0, 4] - [4, 0, 0] moves four memories from router 0 to router 2.
    one_step = step * np.eye(len(memories), dtype=np.int64)

    # Estimate the grants if each router alone had one step less, or one step more. The best donor
    # is the router that misses a step least, and the best receiver gains most from one.
    grants = estimate(memories + np.concatenate([-one_step, one_step]))
    grants_with_less, grants_with_more = grants.reshape(2, -1)
    donors = one_step[np.argsort(-grants_with_less, kind="stable")]
    receivers = one_step[np.argsort(-grants_with_more, kind="stable")]

    yield np.zeros_like(memories)
    for donor, receiver in itertools.product(donors[:SHORTLIST], receivers[:SHORTLIST]):
        yield receiver - donor

    # Pair the k-th best donor with the k-th best receiver, and make the first 2, 3, ... of these
    # transfers at once. That keeps the number of rounds small in a large network.
    yield from (receivers - donors).cumsum(axis=0)[1 : len(memories) // 2]

    # A swap needs two memories where an end needs one, so each of the largest routers also takes
    # a step from two donors, or gives one to two receivers.
    for router in one_step[np.argsort(-memories, kind="stable")[:SHORTLIST]]:
        # With the sign 1 the router takes from its partners, and with -1 it gives to them.
        for sign, ranked in ((1, donors), (-1, receivers)):
            is_other_router = ranked @ router == 0  # The rows of different routers are orthogonal.
            partners = ranked[is_other_router][:2]
            take_from_partners = len(partners) * router - partners.sum(axis=0)
            yield sign * take_from_partners
