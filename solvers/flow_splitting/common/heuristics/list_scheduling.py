"""List scheduling (Graham 1969): each flow in order takes the path on which it finishes earliest.

Flows that share no leaf are independent, and are routed in one vectorised batch. The result equals
that of the sequential algorithm, in as many batches as the longest chain of flows that share
leaves.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.subflows import on_paths


def list_schedule(fabric: Fabric, flows: Flows, order: IntArray) -> Routed:
    """Route the flows of `order`, all of which leave their leaf, greedily in that order.

    A path's time is the larger load over rate of its two links, including the new flow. Ties go to
    the first spine. Of parallel links, the least loaded is taken on either side.
    """
    up_load = np.zeros(fabric.up.shape)  # By [leaf, spine, lane], where lanes are parallel links.
    down_load = np.zeros(fabric.down.shape)
    spine, up_lane, down_lane = (np.zeros(len(order), dtype=np.int64) for _ in range(3))

    for batch in independent_batches(flows.source[order], flows.target[order], fabric.leaves):
        flow = order[batch]
        source, target, size = flows.source[flow], flows.target[flow], flows.size[flow]

        up_time, best_up_lane = _best_lane(up_load[source], fabric.up[source], size)
        down_time, best_down_lane = _best_lane(down_load[target], fabric.down[target], size)
        best_spine = np.maximum(up_time, down_time).argmin(axis=1)

        in_batch = np.arange(len(batch))
        spine[batch] = best_spine
        up_lane[batch] = best_up_lane[in_batch, best_spine]
        down_lane[batch] = best_down_lane[in_batch, best_spine]

        up_load[source, best_spine, up_lane[batch]] += size
        down_load[target, best_spine, down_lane[batch]] += size
    return on_paths(fabric, order, spine, flows.size[order], up_lane, down_lane)


def longest_first(fabric: Fabric, flows: Flows, tie_order: IntArray | None = None) -> Routed:
    """Route the largest flow first (LPT); equal flows are taken in `tie_order`, or by number."""
    flow = flows.crossing_ids if tie_order is None else tie_order
    return list_schedule(fabric, flows, flow[np.argsort(-flows.size[flow], kind="stable")])


def _best_lane(load: FloatArray, rate: FloatArray, size: FloatArray) -> tuple[FloatArray, IntArray]:
    """Return the earliest finishing time of each flow at each spine, and the lane that gives it.

    `load` and `rate` are by [flow, spine, lane], and both results by [flow, spine].
    """
    total = load + size[:, None, None]
    time = np.divide(total, rate, out=np.full_like(total, np.inf), where=rate > 0)
    if time.shape[2] == 1:
        return time[:, :, 0], np.zeros(time.shape[:2], dtype=np.int64)
    return time.min(axis=2), time.argmin(axis=2)


def independent_batches(source: IntArray, target: IntArray, leaves: int) -> Iterator[IntArray]:
    """Yield the positions of the flows in batches, within which no sender or receiver repeats.

    A flow's batch comes after those of all earlier flows with the same sender or receiver.
    """
    # The first batch in which each leaf can send again, and receive again.
    next_send = [0] * leaves
    next_receive = [0] * leaves

    # This cannot be vectorised: each batch number depends on the earlier ones.
    batches = []
    for sender, receiver in zip(source.tolist(), target.tolist(), strict=True):
        batch = max(next_send[sender], next_receive[receiver])
        next_send[sender] = next_receive[receiver] = batch + 1
        batches.append(batch)

    batch_of_flow = np.array(batches, dtype=np.int64)
    by_batch = np.argsort(batch_of_flow, kind="stable")
    batch_ends = np.cumsum(np.bincount(batch_of_flow))
    yield from np.split(by_batch, batch_ends[:-1])
