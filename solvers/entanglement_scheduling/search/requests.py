"""Memory allocation for random requests: local search that moves memories between routers."""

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
"""The `work_size` that is evaluated between two looks at the clock."""
SHORTLIST = 3


def even_answer(network: Network) -> Answer:
    """Return the even allocation, or the given memories if there is no budget."""
    memories = (network.even or network).communication
    return Answer(plan=AllocationPlan(routers=network.names, memories=memories))


def solve(instance: EntanglementScheduling, run: Run) -> Answer:
    """Return the best allocation found from two starts: by load, and even if that is better."""
    network, traffic = instance.view.network, instance.view.traffic
    if network.even is None:
        return even_answer(network)
    answer, best = even_answer(network), -1.0
    by_load = _by_load(traffic, network.minimum, int(network.even.communication.sum()))
    with suppress(StoppedError):
        for start in (by_load, network.even.communication):
            for memories, value in _ascent(traffic, start, network.minimum, run):
                if value <= best:
                    break
                plan = AllocationPlan(routers=network.names, memories=memories)
                answer, best = Answer(plan=plan), value
                run.report("exchange", answer=answer, objective=float(per_hour(value)))
        return answer
    return Answer(plan=answer.plan, stopped_by=run.stopping(), deterministic=False)


def _by_load(traffic: Traffic, minimum: IntArray, budget: int) -> IntArray:
    """Return an allocation by load, in which as many callers as possible can be served at all."""
    if (ample := np.maximum(minimum, traffic.ample)).sum() <= budget:
        return apportion(ample, budget, traffic.ample.astype(float))
    # A route that lacks memories at two routers gains nothing from any single move.
    needs = traffic.use * traffic.smallest
    of_caller = np.maximum.reduceat(needs, traffic.first)[traffic.caller]
    needs = np.where(traffic.arrivals[:, None], needs, of_caller)
    base = minimum
    if (for_all := np.maximum(minimum, needs.max(axis=0))).sum() <= budget:
        base = for_all
    while True:
        cost = (needs - base).clip(0).sum(axis=1)
        affordable = np.flatnonzero((cost > 0) & (cost <= budget - base.sum()))
        if not len(affordable):
            break
        cheapest = affordable[np.argmin((cost / traffic.offered)[affordable])]
        base = np.maximum(base, needs[cheapest])
    load = traffic.load * needs[cost == cost.min()].any(axis=0)
    # Memories are of use only in multiples of the sizes' common divisor.
    unit = np.gcd.reduce(traffic.sizes)
    units = -(-base // unit)
    added = apportion(units, units.sum() + (budget - base.sum()) // unit, load) - units
    return apportion(base + unit * added, budget, load)


def _ascent(
    traffic: Traffic, memories: IntArray, minimum: IntArray, run: Run
) -> Iterator[tuple[IntArray, float]]:
    """Yield an allocation and its improvements, each with its grants per second."""

    def score(start: FloatArray, trials: IntArray) -> FloatArray:
        values = np.full(len(trials), -np.inf)
        allowed = np.flatnonzero((trials >= minimum).all(axis=1))
        size = 1 + CHUNK // traffic.work_size
        for chunk in (allowed[first : first + size] for first in range(0, len(allowed), size)):
            run.check()
            values[chunk] = equilibrium(traffic, trials[chunk], start, TOLERANCE).grants.sum(axis=1)
        return values

    state = equilibrium(traffic, memories[None])
    yield memories, state.grants.sum()
    unit = np.gcd.reduce(traffic.sizes)
    longest = max(memories.mean() / 6, traffic.sizes[0], 2 * unit)
    for step in unit * 2 ** np.arange(int(np.log2(longest / unit)), -1, -1):
        while (target := state.grants.sum() * (1 + TOLERANCE)) < traffic.offered.sum():
            nearby = partial(score, state.log_fit)
            trials = memories + np.array(list(_moves(memories, step, nearby)))
            best = trials[nearby(trials).argmax()]
            found = equilibrium(traffic, best[None])
            if found.grants.sum() <= target:
                break
            memories, state = best, found
            yield memories, state.grants.sum()


def _moves(
    memories: IntArray, step: int, score: Callable[[IntArray], FloatArray]
) -> Iterator[IntArray]:
    """Yield transfers from the routers that lose least by a step to those that gain most."""
    single = step * np.eye(len(memories), dtype=np.int64)
    values = score(memories + np.r_[-single, single]).reshape(2, -1)
    donors, receivers = single[np.argsort(-values, kind="stable")]
    yield 0 * memories
    for donor, receiver in itertools.product(donors[:SHORTLIST], receivers[:SHORTLIST]):
        yield receiver - donor
    # Many transfers at once keep the number of rounds small in a large network.
    yield from (receivers - donors).cumsum(axis=0)[1 : len(memories) // 2]
    # A swap needs two memories where an end needs one.
    for router in single[np.argsort(-memories, kind="stable")[:SHORTLIST]]:
        for sign, ranked in ((1, donors), (-1, receivers)):
            others = ranked[ranked @ router == 0][:2]
            yield sign * (len(others) * router - others.sum(axis=0))
