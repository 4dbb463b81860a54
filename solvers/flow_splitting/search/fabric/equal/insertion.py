"""Greedy insertion of equally split flows, with squeaky-wheel ordering and bisection on the time.

A target time gives every link a capacity. A flow of size w is split over the fewest paths, k, that
have w / k free each. With parallel links, two of these paths may share a link at one end. Flows
that share no leaf are inserted in one vectorised batch.

Insertion is repeated, and flows that did not fit or were split gain priority (squeaky-wheel
optimisation; Joslin and Clements 1999). The target is bisected as in MULTIFIT (Coffman, Garey and
Johnson 1978).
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
MAX_WORK = 200_000_000
"""Paths examined for one target in all its rounds, which takes a few seconds."""
MAX_ROUNDS = 40
"""Rounds of insertion for one target at most."""
MAX_TARGETS = 10
"""Targets tried between a bound and the best plan."""
BISECTION_TOLERANCE = 1e-4
"""Relative distance of two targets that is not worth another trial."""
PRIORITY_BOOST, PRIORITY_NOISE = 0.5, 0.1
"""Priority that a round adds to each troublesome flow, and at most at random to every flow."""


@dataclass(frozen=True, eq=False)
class ResidualCapacity:
    """Free capacity[leaf, spine, lane] of the uplinks and downlinks."""

    fabric: Fabric
    up: FloatArray
    down: FloatArray


def residual_capacity(
    fabric: Fabric, flows: Flows, subflows: Routed, time: float
) -> ResidualCapacity:
    """Return the capacity that subflows leave on the links within a time."""
    residual = ResidualCapacity(
        fabric, fabric.up * (time * _FIT_FACTOR), fabric.down * (time * _FIT_FACTOR)
    )
    reserve(flows, subflows, residual)
    return residual


def insert_flows(
    flows: Flows, order: IntArray, residual: ResidualCapacity, run: Run, *, best_fit: bool
) -> tuple[Routed, IntArray]:
    """Insert the flows of `order` in that order, updating `residual`.

    Returns the subflows, and the flows that did not fit or were not reached before the run stopped.
    `best_fit` prefers the fullest paths that suffice; otherwise the emptiest are taken.
    """
    placed, failed = [no_subflows()], [np.zeros(0, dtype=np.int64)]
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
    """Insert flows that share no leaf, updating `residual`; also return which of them fit."""
    up, down = residual.up[flows.source[flow]], residual.down[flows.target[flow]]
    width = np.minimum(up[:, :, :, None], down[:, :, None, :])
    may_fit = _may_fit(width.reshape(len(flow), -1), flows.size[flow])
    is_placed, pieces = np.zeros(len(flow), dtype=bool), []
    while may_fit.any():
        count = int(may_fit.any(axis=0).argmax()) + 1
        row = np.flatnonzero(may_fit[:, count - 1])
        may_fit[row, count - 1] = False
        size = flows.size[flow[row]] / count
        fits = _paths_for(up[row], down[row], size)
        has_paths = fits.sum(axis=(1, 2, 3)) >= count
        row, fits, size = row[has_paths], fits[has_paths], size[has_paths]
        rank = up[row][:, :, :, None] + down[row][:, :, None, :] if best_fit else -width[row]
        rank = np.where(fits, rank, np.inf).reshape(len(row), may_fit.shape[1])
        chosen = np.argpartition(rank, count - 1, axis=1)[:, :count]
        spine, up_lane, down_lane = np.unravel_index(chosen.ravel(), width.shape[1:])
        owner = np.repeat(flow[row], count)
        pieces.append(
            on_paths(residual.fabric, owner, spine, np.repeat(size, count), up_lane, down_lane)
        )
        is_placed[row], may_fit[row] = True, False
    subflows = concatenate_by_flow(pieces) if pieces else no_subflows()
    reserve(flows, subflows, residual)
    return subflows, is_placed


def _may_fit(width: FloatArray, size: FloatArray) -> NDArray[np.bool_]:
    """Return [flow, k - 1]: whether the k-th widest path can hold one of k equal subflows.

    That is necessary, and also sufficient if no paths share a link. Only k = 1 is marked for a flow
    that fits unsplit.
    """
    may_fit = np.zeros(width.shape, dtype=bool)
    may_fit[:, 0] = width.max(axis=1) >= size
    row = np.flatnonzero(~may_fit[:, 0])
    ranked = -np.sort(-width[row], axis=1)
    counts = np.arange(1, width.shape[1] + 1)
    may_fit[row] = (ranked * counts >= size[row, None]) & (ranked > 0)
    return may_fit


def _paths_for(up: FloatArray, down: FloatArray, size: FloatArray) -> NDArray[np.bool_]:
    """Mark paths [flow, spine, up lane, down lane] that can all hold a subflow of `size` at once.

    Each uplink is matched with the downlinks that can take the most subflows, as in the proof of
    the Gale-Ryser theorem.
    """
    if up.shape[2] == down.shape[2] == 1:
        is_wide: NDArray[np.bool_] = (
            np.minimum(up, down)[:, :, :, None] >= size[:, None, None, None]
        )
        return is_wide
    sends, takes = (np.floor(residual / size[:, None, None]) for residual in (up, down))
    is_chosen = np.zeros((*up.shape, down.shape[2]), dtype=bool)
    for lane in range(up.shape[2]):
        rank = np.argsort(np.argsort(-takes, axis=2, kind="stable"), axis=2)
        is_chosen[:, :, lane] = (takes >= 1) & (rank < sends[:, :, lane, None])
        takes = takes - is_chosen[:, :, lane]
    return is_chosen


def reserve(flows: Flows, subflows: Routed, residual: ResidualCapacity) -> None:
    """Subtract the subflows from the free capacity of their links."""
    uplink, downlink = link_slots(residual.fabric, subflows.route)
    for free, leaf, slot in (
        (residual.up, flows.source, uplink),
        (residual.down, flows.target, downlink),
    ):
        spine, lane = np.divmod(slot, residual.fabric.lanes)
        np.subtract.at(free, (leaf[subflows.flow], spine, lane), subflows.size)


def release(flows: Flows, subflows: Routed, residual: ResidualCapacity) -> None:
    """Return the capacity of the subflows to their links."""
    reserve(flows, subflows._replace(size=-subflows.size), residual)


def rounds_for(fabric: Fabric, flows: Flows) -> int:
    """Return the rounds of insertion that the work limit allows, at least one."""
    work = len(flows.crosses) * fabric.spines * fabric.lanes**2
    return max(1, min(MAX_ROUNDS, MAX_WORK // max(1, work)))


def bisect_on_time(
    fabric: Fabric, flows: Flows, best: Routed, lower_bound: float, run: Run
) -> Iterator[Routed]:
    """Yield ever faster solutions, by geometric bisection between `lower_bound` and `best`."""
    low, high = lower_bound, max_link_time(fabric, flows, best)
    rng, target = run.rng("equal targets"), lower_bound
    for _ in range(min(MAX_TARGETS, 2 * rounds_for(fabric, flows))):
        if high <= low * (1 + BISECTION_TOLERANCE) and high <= lower_bound * (1 + COMBINATORIAL):
            return
        packing = next(squeaky_wheel(fabric, flows, target, rng, run), None)
        if packing is None:
            low = target
        elif (reached := max_link_time(fabric, flows, packing)) < high:
            yield packing
            high = reached
        if high <= low * (1 + BISECTION_TOLERANCE) or run.stopping() is not None:
            return
        target = (low * high) ** 0.5


def squeaky_wheel(
    fabric: Fabric, flows: Flows, time: float, rng: np.random.Generator, run: Run
) -> Iterator[Routed]:
    """Yield the plan of every round of insertion in which all flows fit within a time."""
    flow, priority = flows.crosses, _initial_priority(fabric, flows)
    for number in range(rounds_for(fabric, flows)):
        if run.stopping() is not None:
            return
        order = flow[np.argsort(-priority[flow], kind="stable")]
        residual = residual_capacity(fabric, flows, no_subflows(), time)
        subflows, failed = insert_flows(flows, order, residual, run, best_fit=number % 2 == 1)
        if not len(failed):
            yield subflows
            failed = np.flatnonzero(np.bincount(subflows.flow) > 1)
        priority[failed] += PRIORITY_BOOST
        priority[flow] += PRIORITY_NOISE * rng.random(len(flow))


def _initial_priority(fabric: Fabric, flows: Flows) -> FloatArray:
    """Return priority[flow], at most 1: highest for large flows at busy leaves."""
    flow = flows.crosses
    send_time, receive_time = [
        np.bincount(end[flow], flows.size[flow], fabric.leaves)
        / np.maximum(rate.sum(axis=1), _TINY)
        for end, rate in ((flows.source, fabric.up_total), (flows.target, fabric.down_total))
    ]
    ends = np.maximum(send_time[flows.source], receive_time[flows.target])
    priority: FloatArray = flows.size / flows.size[flow].max() * ends / ends[flow].max()
    return priority
