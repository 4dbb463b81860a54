"""Heuristics for equal splits on a graph: greedy insertion, bisection, and ruin and recreate.

All of them modify an `EqualSplitRouting` in place. Under a target utilisation, a flow gets the
fewest subflows that fit, and flows that did not fit go first in the next round.
"""

from collections.abc import Iterator

import numpy as np

from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.graph.equal_routing import (
    IMPROVEMENT_FACTOR,
    EqualSplitRouting,
)
from planner.solvers.flow_splitting.search.graph.rerouting import flows_to_remove

MAX_ROUNDS = 5
"""Rounds of insertion for one target."""
BISECTION_TOLERANCE = 2e-3
"""Relative width of the interval at which bisection ends."""
MAX_REMOVED_FLOWS = 30
"""Most flows that are removed at a time."""


def split_greedily(routing: EqualSplitRouting, run: Run) -> None:
    """Split every flow, largest first, so that its bottleneck is least utilised.

    Once the run stops, the remaining flows take their first path unsplit.
    """
    for flow in routing.flows.largest_first:
        routing.put(flow, (0,) if run.stopping() is not None else routing.best_split(flow)[1])


def bisect_on_utilisation(routing: EqualSplitRouting, lower_bound: float, run: Run) -> None:
    """Bisect on the target utilisation, trying `lower_bound` first; keep the best routing."""
    low = lower_bound
    high = routing.utilisation()
    target = lower_bound * (2 - IMPROVEMENT_FACTOR)
    best = routing.chosen.copy()
    while high > low * (1 + BISECTION_TOLERANCE) and run.stopping() is None:
        if _insert(routing, target, run):
            high, best = routing.utilisation(), routing.chosen.copy()
        else:
            low = target
        target = (low + high) / 2
    routing.restore(best)


def _insert(routing: EqualSplitRouting, target: float, run: Run) -> bool:
    """Reinsert all flows within a target utilisation; return whether all of them fit."""
    order = routing.flows.largest_first
    for _ in range(MAX_ROUNDS):
        for flow in order:
            routing.put(flow, ())
        failed = []
        for flow in order:
            if run.stopping() is not None:
                return False
            chosen = routing.fewest_within(flow, target)
            routing.put(flow, chosen)
            if not chosen:
                failed.append(flow)
        if not failed:
            return True
        failed_set = set(failed)
        order = failed + [flow for flow in order if flow not in failed_set]
    return False


def recreate(
    routing: EqualSplitRouting, lower_bound: float, run: Run, rng: np.random.Generator, tries: float
) -> Iterator[None]:
    """Remove and reinsert random flows until `tries` attempts in a row fail.

    This is ruin and recreate (Schrimpf et al. 2000). It yields after each improvement, and leaves
    the best routing in place.
    """
    best, kept, failed = routing.utilisation(), routing.chosen.copy(), 0
    while best > lower_bound and failed < tries and run.stopping() is None:
        on_bottleneck = routing.users_of_busiest(rng)
        flows = flows_to_remove(on_bottleneck, routing.flows.largest_first, MAX_REMOVED_FLOWS, rng)
        before = [routing.chosen[flow] for flow in flows]
        for flow in flows:
            routing.put(flow, ())
        for flow in flows:
            routing.put(flow, routing.best_split(flow)[1])
        failed += 1
        value = routing.utilisation()
        if value > best / IMPROVEMENT_FACTOR:
            for flow in flows:
                routing.put(flow, ())
            for flow, chosen in zip(flows, before, strict=True):
                routing.put(flow, chosen)
        elif value < best * IMPROVEMENT_FACTOR:
            routing.relieve(lower_bound, run)
            best, kept, failed = routing.utilisation(), routing.chosen.copy(), 0
            yield
    routing.restore(kept)


def reduce_subflows(routing: EqualSplitRouting, run: Run) -> None:
    """Give each split flow the fewest subflows that keep the maximum utilisation."""
    limit = routing.utilisation()
    for flow in sorted(routing.flows.largest_first, key=lambda flow: -len(routing.chosen[flow])):
        if len(routing.chosen[flow]) < 2 or run.stopping() is not None:
            return
        old = routing.chosen[flow]
        routing.put(flow, ())
        fewer = routing.fewest_within(flow, limit)
        routing.put(flow, fewer if 0 < len(fewer) < len(old) else old)
