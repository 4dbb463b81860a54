"""Heuristics for equal splits on a graph: greedy insertion, bisection, and ruin and recreate.

Each flow is split equally over some of its candidate paths, and the objective is the highest
utilisation (load over rate) of any arc. All heuristics modify an `EqualSplitRouting` in place.

A *split* is a tuple of indices of candidate paths, and `routing.chosen[flow]` is a flow's current
one. `put(flow, split)` sets it, so the empty split removes the flow. For a removed flow, `place`
sets the split with the least utilised bottleneck. `fewest_within` instead returns the smallest
split that stays within a target utilisation, or the empty split if none does.

`IMPROVEMENT_FACTOR` is 1 - 1e-12; utilisations within that ratio count as equal.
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
"""Most rounds of insertion for one target utilisation."""
BISECTION_TOLERANCE = 2e-3
"""Relative width of the interval at which bisection ends."""
MAX_REMOVED_FLOWS = 30
"""Limit on the flows that ruin and recreate removes at a time."""


def split_greedily(routing: EqualSplitRouting, run: Run) -> None:
    """Split every flow, largest first, so that its bottleneck is least utilised.

    Once the run stops, the remaining flows take their first candidate path unsplit.
    """
    for flow in routing.flows.largest_first:
        if run.stopping() is None:
            routing.place(flow)
        else:
            routing.put(flow, (0,))


def bisect_on_utilisation(routing: EqualSplitRouting, lower_bound: float, run: Run) -> None:
    """Bisect on the target utilisation, trying `lower_bound` first; keep the best routing."""
    low = lower_bound
    high = routing.utilisation()
    best_splits = routing.chosen.copy()

    # The first target is the bound times 1 + 1e-12, which allows for rounding errors.
    target = lower_bound * (2 - IMPROVEMENT_FACTOR)
    while high > low * (1 + BISECTION_TOLERANCE) and run.stopping() is None:
        if _insert_all(routing, target, run):
            high = routing.utilisation()
            best_splits = routing.chosen.copy()
        else:
            low = target
        target = (low + high) / 2

    routing.restore(best_splits)


def _insert_all(routing: EqualSplitRouting, target: float, run: Run) -> bool:
    """Reinsert all flows with the fewest subflows that keep `target`; return whether all fit."""
    order = routing.flows.largest_first
    for _ in range(MAX_ROUNDS):
        for flow in order:
            routing.put(flow, ())

        failed = []
        for flow in order:
            if run.stopping() is not None:
                return False
            split = routing.fewest_within(flow, target)
            routing.put(flow, split)
            if not split:
                failed.append(flow)
        if not failed:
            return True

        # Flows that did not fit go first in the next round.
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
    best_utilisation = routing.utilisation()
    best_splits = routing.chosen.copy()
    failed_tries = 0

    while best_utilisation > lower_bound and failed_tries < tries and run.stopping() is None:
        on_bottleneck = routing.flows_of_busiest(rng)
        flows = flows_to_remove(on_bottleneck, routing.flows.largest_first, MAX_REMOVED_FLOWS, rng)
        old_splits = [routing.chosen[flow] for flow in flows]
        for flow in flows:
            routing.put(flow, ())
        for flow in flows:
            routing.place(flow)

        # A worse routing is undone. An equally good one stays, but counts as a failed attempt.
        failed_tries += 1
        utilisation = routing.utilisation()
        if utilisation > best_utilisation / IMPROVEMENT_FACTOR:
            for flow in flows:
                routing.put(flow, ())
            for flow, split in zip(flows, old_splits, strict=True):
                routing.put(flow, split)
        elif utilisation < best_utilisation * IMPROVEMENT_FACTOR:
            routing.relieve(lower_bound, run)  # Re-splits the flows of the busiest arc.
            best_utilisation = routing.utilisation()
            best_splits = routing.chosen.copy()
            failed_tries = 0
            yield

    routing.restore(best_splits)


def reduce_subflows(routing: EqualSplitRouting, run: Run) -> None:
    """Give each split flow the fewest subflows that keep the maximum utilisation."""
    target = routing.utilisation()
    most_split_first = sorted(
        routing.flows.largest_first, key=lambda flow: -len(routing.chosen[flow])
    )

    for flow in most_split_first:
        old_split = routing.chosen[flow]
        # In this order, the first unsplit flow is followed only by unsplit flows.
        if len(old_split) < 2 or run.stopping() is not None:
            return

        routing.put(flow, ())
        new_split = routing.fewest_within(flow, target)
        has_fewer_subflows = 0 < len(new_split) < len(old_split)
        routing.put(flow, new_split if has_fewer_subflows else old_split)
