"""Ruin and recreate (Schrimpf et al. 2000) to reduce the number of subflows within a fixed time.

On a two-tier fabric, each flow is split into equal subflows. A move removes some flows, and
reinserts each with the fewest subflows that fit into the free capacity of the links. Best fit
takes the fullest paths that suffice, and worst fit the emptiest. Solutions are compared
lexicographically by `Rank`.

A solution (`Routed`) lists the flow, route and size of each subflow. The `source` and `target` of a
flow are leaves. The `residual` of a link is its rate times the allowed `time`, less its load.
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
from planner.solvers.flow_splitting.common.trees import spans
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
"""Most moves that reinsert every flow singly."""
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
    """The most subflows of one flow."""


def reduce_subflows(
    fabric: Fabric, flows: Flows, best: Routed, time: float, run: Run
) -> Iterator[Routed]:
    """Yield solutions within `time`, each of a better rank than `best` and those before it.

    The search has three phases: it inserts all flows from scratch, then reinserts single flows, and
    then reinserts all flows of a few random leaves.
    """
    rng = run.rng("equal parts")
    best_rank = rank_of(fabric, flows, best, time)

    # `squeaky_wheel` inserts all flows from scratch in several rounds. Flows that did not fit or
    # were split move forward in the order of the next round.
    for candidate in squeaky_wheel(fabric, flows, time, rng, run):
        rank = rank_of(fabric, flows, candidate, time)
        if rank < best_rank:
            yield candidate
            best, best_rank = candidate, rank

    # The number of moves shrinks as the problem grows. `rounds_for` says how often a fixed work
    # limit allows all flows to be inserted. Each round beyond the first permits 2 sweeps and 8
    # moves of leaves, so the largest problems get no moves at all.
    spare_rounds = rounds_for(fabric, flows) - 1
    flow_sweeps = [_reinsert_each_flow] * min(MAX_FLOW_SWEEPS, 2 * spare_rounds)
    leaf_moves = [_reinsert_some_leaves] * min(MAX_LEAF_REINSERTIONS, 8 * spare_rounds)

    for number, move in enumerate(flow_sweeps + leaf_moves):
        if best_rank.split_flows == 0 or run.stopping() is not None:
            return

        best_fit = number % WORST_FIT_PERIOD > 0
        candidate = move(fabric, flows, best, time, rng, run, best_fit=best_fit)
        rank = rank_of(fabric, flows, candidate, time)
        if rank < best_rank:
            yield candidate
        if rank <= best_rank:  # Equal ranks are accepted, to cross plateaus.
            best, best_rank = candidate, rank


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
    """Remove and reinsert one flow after another in random order, which never adds subflows."""
    residual = residual_capacity(fabric, flows, subflows, time)
    subflows = concatenate_by_flow([subflows])  # Sorts them by flow.
    subflow_count = np.bincount(subflows.flow, minlength=len(flows))
    first_subflow = np.cumsum(subflow_count) - subflow_count
    # Flows within one leaf have no subflows, and are left out.
    order = rng.permutation(np.flatnonzero(subflow_count))

    # Flows that share no leaf do not affect each other, so they are handled together.
    new_subflows = []
    for batch in independent_batches(flows.source[order], flows.target[order], fabric.leaves):
        flow = order[batch]
        # `spans` concatenates the index ranges of these flows' subflows.
        _, removed_index = spans(first_subflow[flow], subflow_count[flow])
        removed = subflows.take(removed_index)
        release(flows, removed, residual)
        inserted, is_placed = insert_batch(flows, flow, residual, best_fit=best_fit)

        # Rounding errors may keep a flow from fitting where it was; it then keeps its subflows.
        restored = removed.take(np.flatnonzero(np.isin(removed.flow, flow[~is_placed])))
        reserve(flows, restored, residual)
        new_subflows += [inserted, restored]
        if run.stopping() is not None:
            return subflows

    return concatenate_by_flow(new_subflows)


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
    """Reinsert the flows at both ends of a random split flow, and at up to two more leaves.

    Returns `subflows` unchanged if a flow does not fit.
    """
    subflow_count = np.bincount(subflows.flow, minlength=len(flows))
    split_flow = rng.choice(np.flatnonzero(subflow_count > 1))
    other_leaves = rng.permutation(fabric.leaves)[: int(rng.integers(0, 3))]

    is_removed = np.isin(flows.source, [flows.source[split_flow], *other_leaves])
    is_removed |= np.isin(flows.target, [flows.target[split_flow], *other_leaves])
    removed = np.flatnonzero(is_removed & (subflow_count > 0))
    remaining = subflows.take(np.flatnonzero(~is_removed[subflows.flow]))

    # The order is random, but large split flows tend to come first.
    relative_size = flows.size[removed] / flows.size[removed].max()
    priority: FloatArray = np.where(subflow_count[removed] > 1, relative_size, 0.0)
    order: IntArray = removed[np.argsort(-priority - rng.random(len(removed)), kind="stable")]

    residual = residual_capacity(fabric, flows, remaining, time)
    inserted, failed = insert_flows(flows, order, residual, run, best_fit=best_fit)
    if len(failed):
        return subflows
    return concatenate_by_flow([remaining, inserted])


def rank_of(fabric: Fabric, flows: Flows, subflows: Routed, target_time: float) -> Rank:
    """Return the rank of a solution; all solutions that meet `target_time` are equally fast."""
    time = max_link_time(fabric, flows, subflows)
    if time <= target_time * (1 + COMBINATORIAL):  # A tolerance for rounding error.
        time = target_time
    return Rank(time, *count_subflows(subflows.flow))
