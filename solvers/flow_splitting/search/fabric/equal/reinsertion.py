"""Ruin and recreate (Schrimpf et al. 2000) to reduce the equal subflows within a fixed time.

Flows are removed, and reinserted greedily with as few subflows as fit. Solutions are compared
lexicographically by `Rank`.
"""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import independent_batches
from planner.solvers.flow_splitting.common.search_state import count_subflows
from planner.solvers.flow_splitting.common.subflows import concatenate_by_flow, max_link_time
from planner.solvers.flow_splitting.search.fabric.equal.insertion import (
    insert_batch,
    insert_flows,
    release,
    reserve,
    residual_capacity,
    rounds_for,
    squeaky_wheel,
)

MAX_FLOW_SWEEPS = 60
"""Most sweeps that reinsert every flow singly."""
MAX_LEAF_REINSERTIONS = 300
"""Most moves that reinsert all flows of a few leaves."""
WORST_FIT_PERIOD = 4
"""One move in this many inserts by worst fit, and the others by best fit."""


class Rank(NamedTuple):
    """The objectives in order; less is better."""

    time: float
    """The time of the busiest link, or the target time if that is met."""
    subflows: int
    split_flows: int
    max_subflows: int


def reduce_subflows(
    fabric: Fabric, flows: Flows, best: Routed, time: float, run: Run
) -> Iterator[Routed]:
    """Yield solutions within `time`, each of a better rank than `best` and those before it.

    First all flows are inserted from scratch; then each is reinserted singly, in random order; then
    all flows of a few random leaves, the split ones first. Equal ranks are accepted, to cross
    plateaus.
    """
    rng, rank = run.rng("equal parts"), rank_of(fabric, flows, best, time)
    for inserted in squeaky_wheel(fabric, flows, time, rng, run):
        if (new_rank := rank_of(fabric, flows, inserted, time)) < rank:
            yield inserted
            best, rank = inserted, new_rank
    # No moves are made on a step so large that the work limit allows only one round.
    trials = rounds_for(fabric, flows) - 1
    moves = [_reinsert_each_flow] * min(MAX_FLOW_SWEEPS, 2 * trials) + [
        _reinsert_some_leaves
    ] * min(MAX_LEAF_REINSERTIONS, 8 * trials)
    for number, move in enumerate(moves):
        if rank.split_flows == 0 or run.stopping() is not None:
            return
        candidate = move(
            fabric, flows, best, time, rng, run, best_fit=number % WORST_FIT_PERIOD > 0
        )
        if (new_rank := rank_of(fabric, flows, candidate, time)) < rank:
            yield candidate
        if new_rank <= rank:
            best, rank = candidate, new_rank


def _reinsert_each_flow(
    fabric: Fabric,
    flows: Flows,
    subflows: Routed,
    time: float,
    rng: np.random.Generator,
    run: Run,
    *,
    best_fit: bool,
) -> Routed:
    """Remove and reinsert one flow after another, which never adds subflows."""
    residual = residual_capacity(fabric, flows, subflows, time)
    count = np.bincount(subflows.flow, minlength=len(flows))
    subflows = concatenate_by_flow([subflows])
    first = np.cumsum(count) - count
    order = rng.permutation(np.flatnonzero(count))
    candidate = []
    for batch in independent_batches(flows.source[order], flows.target[order], fabric.leaves):
        flow = order[batch]
        entry = np.repeat(first[flow] - np.cumsum(count[flow]) + count[flow], count[flow])
        old = subflows.take(entry + np.arange(len(entry)))
        release(flows, old, residual)
        inserted, is_placed = insert_batch(flows, flow, residual, best_fit=best_fit)
        # Rounding errors may keep a flow from fitting where it was.
        kept = old.take(np.flatnonzero(np.isin(old.flow, flow[~is_placed])))
        reserve(flows, kept, residual)
        candidate += [inserted, kept]
        if run.stopping() is not None:
            return subflows
    return concatenate_by_flow(candidate)


def _reinsert_some_leaves(
    fabric: Fabric,
    flows: Flows,
    subflows: Routed,
    time: float,
    rng: np.random.Generator,
    run: Run,
    *,
    best_fit: bool,
) -> Routed:
    """Remove and reinsert the flows at both ends of a split flow, and at up to two more leaves."""
    count = np.bincount(subflows.flow, minlength=len(flows))
    split = np.flatnonzero(count > 1)
    seed = rng.choice(split)
    others = rng.permutation(fabric.leaves)[: int(rng.integers(0, 3))]
    is_removed = np.isin(flows.source, [flows.source[seed], *others])
    is_removed |= np.isin(flows.target, [flows.target[seed], *others])
    removed = np.flatnonzero(is_removed & (count > 0))
    kept = subflows.take(np.flatnonzero(~is_removed[subflows.flow]))
    priority: FloatArray = np.where(
        count[removed] > 1, flows.size[removed] / flows.size[removed].max(), 0.0
    )
    order: IntArray = removed[np.argsort(-priority - rng.random(len(removed)), kind="stable")]
    residual = residual_capacity(fabric, flows, kept, time)
    inserted, failed = insert_flows(flows, order, residual, run, best_fit=best_fit)
    return subflows if len(failed) else concatenate_by_flow([kept, inserted])


def rank_of(fabric: Fabric, flows: Flows, subflows: Routed, lower_bound: float) -> Rank:
    """Return the rank of a plan where nothing is gained below the time `lower_bound`."""
    time = max_link_time(fabric, flows, subflows)
    return Rank(
        lower_bound if time <= lower_bound * (1 + COMBINATORIAL) else time,
        *count_subflows(subflows.flow),
    )
