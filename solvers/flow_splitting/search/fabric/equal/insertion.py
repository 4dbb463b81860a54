"""Greedy insertion of equally split flows, with squeaky-wheel ordering and bisection on the time.

On a two-tier fabric, a target time gives every link the capacity rate * time. A flow of size w is
split over the fewest paths, k, that each have w / k of capacity free. A path is a spine with an
uplink lane and a downlink lane, where a lane is one of several parallel links, so two paths may
share a link. The width of a path is the smaller free capacity of its two links.

There are three levels:

1. `insert_flows` inserts flows in a given order. Consecutive flows that share no leaf are
   independent, and are inserted in one vectorised batch.
2. `squeaky_wheel` repeats the insertion, and flows that did not fit or were split move forward in
   the order (squeaky-wheel optimisation; Joslin and Clements 1999).
3. `bisect_on_time` bisects on the target, as in MULTIFIT (Coffman, Garey and Johnson 1978).
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import independent_batches
from planner.solvers.flow_splitting.common.subflows import (
    concatenate_by_flow,
    link_slots,
    max_link_time,
    no_subflows,
    on_paths,
)

_FIT_FACTOR = 1 + 1e-11
"""Factor by which rounding error may exceed a capacity."""
_TINY = np.finfo(float).tiny

# The limits below are tuning values.
MAX_WORK = 200_000_000
"""Most paths examined for one target in all its rounds, which takes a few seconds."""
MAX_ROUNDS = 40
"""Most rounds of insertion for one target."""
MAX_TARGETS = 10
"""Most targets that bisection tries."""
BISECTION_TOLERANCE = 1e-4
"""Relative width of the interval at which bisection ends."""
PRIORITY_BOOST = 0.5
"""Priority that a round adds to each flow that did not fit or was split."""
PRIORITY_NOISE = 0.1
"""Largest random priority that a round adds to every flow."""


@dataclass(frozen=True, eq=False)
class ResidualCapacity:
    """Free capacity[leaf, spine, lane] of the uplinks and downlinks."""

    fabric: Fabric
    up: FloatArray
    down: FloatArray


def residual_capacity(
    fabric: Fabric, flows: Flows, subflows: Routed, time: float
) -> ResidualCapacity:
    """Return the capacity that the subflows leave free on each link, for a target time."""
    allowed_time = time * _FIT_FACTOR
    residual = ResidualCapacity(fabric, fabric.up * allowed_time, fabric.down * allowed_time)
    reserve(flows, subflows, residual)
    return residual


def insert_flows(
    flows: Flows, order: IntArray, residual: ResidualCapacity, run: Run, *, best_fit: bool
) -> tuple[Routed, IntArray]:
    """Insert the flows of `order` in that order, updating `residual`.

    Returns the subflows, and the flows that did not fit or were not reached before the run stopped.
    `best_fit` prefers the fullest paths that suffice; otherwise the emptiest are taken.
    """
    placed = [no_subflows()]
    failed = [np.zeros(0, dtype=np.int64)]
    for batch in independent_batches(flows.source[order], flows.target[order], len(residual.up)):
        flow = order[batch]
        if run.stopping() is not None:
            failed.append(flow)
            continue

        subflows, is_placed = insert_batch(flows, flow, residual, best_fit=best_fit)
        placed.append(subflows)
        failed.append(flow[~is_placed])

    return concatenate_by_flow(placed), np.concatenate(failed)


def insert_batch(
    flows: Flows, flow: IntArray, residual: ResidualCapacity, *, best_fit: bool
) -> tuple[Routed, NDArray[np.bool_]]:
    """Insert flows that share no leaf, each with the fewest subflows, and update `residual`.

    Returns the new subflows, and for each entry of `flow` whether it was placed.
    """
    up = residual.up[flows.source[flow]]  # Free capacity[flow, spine, lane].
    down = residual.down[flows.target[flow]]
    width = np.minimum(up[:, :, :, None], down[:, :, None, :])  # [flow, spine, up lane, down lane]
    may_fit = _possible_subflow_counts(width.reshape(len(flow), -1), flows.size[flow])
    path_count = may_fit.shape[1]

    is_placed = np.zeros(len(flow), dtype=bool)
    placed = []
    while may_fit.any():
        # may_fit[flow, k - 1] marks the numbers of subflows k that are still to be tried. Try the
        # smallest, on all flows for which it may work.
        count = int(may_fit.any(axis=0).argmax()) + 1
        trying = np.flatnonzero(may_fit[:, count - 1])
        may_fit[trying, count - 1] = False

        size = flows.size[flow[trying]] / count
        is_usable = _compatible_paths(up[trying], down[trying], size)
        has_enough_paths = is_usable.sum(axis=(1, 2, 3)) >= count
        fitting = trying[has_enough_paths]

        # Each flow that fits takes its `count` usable paths with the lowest score. Scores have the
        # axes of `width`: best fit scores the free capacity of both links together.
        if best_fit:
            score = up[fitting][:, :, :, None] + down[fitting][:, :, None, :]
        else:
            score = -width[fitting]
        score = np.where(is_usable[has_enough_paths], score, np.inf)
        ranked = np.argpartition(score.reshape(len(fitting), path_count), count - 1, axis=1)
        # The first `count` columns of `ranked` are flat indices of [spine, up lane, down lane].
        spine, up_lane, down_lane = np.unravel_index(ranked[:, :count].ravel(), width.shape[1:])

        owner = np.repeat(flow[fitting], count)
        subflow_size = np.repeat(size[has_enough_paths], count)
        placed.append(on_paths(residual.fabric, owner, spine, subflow_size, up_lane, down_lane))
        is_placed[fitting] = True
        may_fit[fitting] = False

    subflows = concatenate_by_flow(placed) if placed else no_subflows()
    reserve(flows, subflows, residual)
    return subflows, is_placed


def _possible_subflow_counts(width: FloatArray, size: FloatArray) -> NDArray[np.bool_]:
    """Return by [flow, k - 1] whether the k-th largest width[flow, path] is at least size / k.

    That is necessary for k equal subflows, and also sufficient if no paths share a link. Only k = 1
    is marked for a flow that fits unsplit.
    """
    may_fit = np.zeros(width.shape, dtype=bool)
    may_fit[:, 0] = width.max(axis=1) >= size

    too_large = np.flatnonzero(~may_fit[:, 0])
    widest_first = -np.sort(-width[too_large], axis=1)
    k = np.arange(1, width.shape[1] + 1)
    may_fit[too_large] = (widest_first * k >= size[too_large, None]) & (widest_first > 0)
    return may_fit


def _compatible_paths(up: FloatArray, down: FloatArray, size: FloatArray) -> NDArray[np.bool_]:
    """Mark paths[flow, spine, up lane, down lane] that can all hold a subflow at the same time.

    `up` and `down` are free capacity[flow, spine, lane], and size[flow] is that of one subflow.
    """
    if up.shape[2] == down.shape[2] == 1:  # Without parallel links, no paths share a link.
        width = np.minimum(up, down)[:, :, :, None]
        is_wide: NDArray[np.bool_] = width >= size[:, None, None, None]
        return is_wide

    # A link's slots are the number of subflows that it can hold. At every spine, each uplink in
    # turn spends its slots on different downlinks, those with the most slots left. This greedy rule
    # (from the proof of the Gale-Ryser theorem) marks as many paths as possible.
    up_slots = np.floor(up / size[:, None, None])
    down_slots = np.floor(down / size[:, None, None])
    is_chosen = np.zeros((*up.shape, down.shape[2]), dtype=bool)
    for lane in range(up.shape[2]):
        # Sorting twice gives each downlink its rank, which is 0 for the one that can hold most.
        down_rank = np.argsort(np.argsort(-down_slots, axis=2, kind="stable"), axis=2)
        is_matched = (down_slots >= 1) & (down_rank < up_slots[:, :, lane, None])
        is_chosen[:, :, lane] = is_matched
        down_slots = np.where(is_matched, down_slots - 1, down_slots)
    return is_chosen


def reserve(flows: Flows, subflows: Routed, residual: ResidualCapacity) -> None:
    """Subtract the subflows from the free capacity of their links."""
    uplink, downlink = link_slots(residual.fabric, subflows.route)
    for free_capacity, leaf, link in (
        (residual.up, flows.source, uplink),
        (residual.down, flows.target, downlink),
    ):
        # Among the links of one leaf, a link has the number spine * lanes + lane.
        spine, lane = np.divmod(link, residual.fabric.lanes)
        np.subtract.at(free_capacity, (leaf[subflows.flow], spine, lane), subflows.size)


def release(flows: Flows, subflows: Routed, residual: ResidualCapacity) -> None:
    """Add the sizes of removed subflows to the free capacity of their links."""
    reserve(flows, subflows._replace(size=-subflows.size), residual)


def rounds_for(fabric: Fabric, flows: Flows) -> int:
    """Return the rounds of insertion that the work limit allows, at least one."""
    # Only the flows that leave their leaf, `flows.crosses`, need a path.
    paths_per_round = len(flows.crosses) * fabric.spines * fabric.lanes**2
    return max(1, min(MAX_ROUNDS, MAX_WORK // max(1, paths_per_round)))


def bisect_on_time(
    fabric: Fabric, flows: Flows, best: Routed, lower_bound: float, run: Run
) -> Iterator[Routed]:
    """Yield ever faster solutions, by geometric bisection between `lower_bound` and `best`."""
    low = lower_bound
    high = max_link_time(fabric, flows, best)
    if high <= lower_bound * (1 + COMBINATORIAL):  # The bound is met, up to rounding error.
        return

    # A step so large that the work limit allows few rounds also gets fewer targets.
    rng = run.rng("equal targets")
    target = lower_bound
    for _ in range(min(MAX_TARGETS, 2 * rounds_for(fabric, flows))):
        solution = next(squeaky_wheel(fabric, flows, target, rng, run), None)
        if solution is None:
            low = target
        elif (time := max_link_time(fabric, flows, solution)) < high:
            yield solution
            high = time

        if high <= low * (1 + BISECTION_TOLERANCE) or run.stopping() is not None:
            return
        target = (low * high) ** 0.5


def squeaky_wheel(
    fabric: Fabric, flows: Flows, time: float, rng: np.random.Generator, run: Run
) -> Iterator[Routed]:
    """Yield the subflows of every round of insertion in which all flows fit within `time`."""
    flow = flows.crosses
    priority = _initial_priority(fabric, flows)

    for round_number in range(rounds_for(fabric, flows)):
        if run.stopping() is not None:
            return

        order = flow[np.argsort(-priority[flow], kind="stable")]
        residual = residual_capacity(fabric, flows, no_subflows(), time)
        best_fit = round_number % 2 == 1
        subflows, failed = insert_flows(flows, order, residual, run, best_fit=best_fit)

        if len(failed):
            priority[failed] += PRIORITY_BOOST
        else:
            yield subflows
            split_flows = np.flatnonzero(np.bincount(subflows.flow) > 1)
            priority[split_flows] += PRIORITY_BOOST
        priority[flow] += PRIORITY_NOISE * rng.random(len(flow))


def _initial_priority(fabric: Fabric, flows: Flows) -> FloatArray:
    """Return priority[flow], at most 1: highest for large flows at busy leaves."""
    flow = flows.crosses
    sent = np.bincount(flows.source[flow], flows.size[flow], fabric.leaves)
    received = np.bincount(flows.target[flow], flows.size[flow], fabric.leaves)
    send_time = sent / np.maximum(fabric.up_total.sum(axis=1), _TINY)
    receive_time = received / np.maximum(fabric.down_total.sum(axis=1), _TINY)

    leaf_time = np.maximum(send_time[flows.source], receive_time[flows.target])
    priority: FloatArray = flows.size / flows.size[flow].max() * leaf_time / leaf_time[flow].max()
    return priority
