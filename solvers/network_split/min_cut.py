"""The split with the lowest latency, as a minimum cut, at one bandwidth or at all bandwidths.

A neural network runs partly on a device and partly in the cloud. Its n nodes are the input and the
layers, and a split is a mask [n], often called `local`, of those on the device.

`network` builds a flow network of these n nodes, their n output tensors and a sink. The input, node
0, is the source. The source's side of a cut runs on the device, and the cut's capacity is the time
on device, links and cloud. That leaves out the link's fixed latency, which every split pays unless
all layers are on the device.
"""

from dataclasses import replace

import numpy as np
import scipy
from scipy import sparse
from scipy.sparse import csgraph

from planner.models.base.arrays import FloatArray
from planner.models.network_split.certificate import FlowCertificate, network
from planner.models.network_split.instance import Mask, NetworkSplit, View
from planner.solvers.contract import Answer, Run
from planner.solvers.network_split.baselines import answer

MOST_EDGES = 3_000
"""Up to this many edges between layers, `by_bandwidth` takes only seconds."""
_FLOW_BITS = 28
"""A round of `minimum_cut` sends at most 2 ** `_FLOW_BITS` units, which is safe in 32 bits."""


def solve(instance: NetworkSplit, run: Run) -> Answer:
    """Return the minimum cut, or all layers on the device if that saves enough link latency."""
    local, flow = minimum_cut(instance.view, must_stay=instance.must_stay, prices=instance.pace)
    all_on_device = np.ones_like(local)
    better_answer = answer(instance, all_on_device, local)
    return replace(
        better_answer,
        certificate=FlowCertificate(flow=flow, weights=(1, 1, 1, 1)),
        backends={"scipy": scipy.__version__},
    )


def minimum_cut(view: View, must_stay: Mask, prices: FloatArray) -> tuple[Mask, FloatArray]:
    """Return the cheapest split, and a maximum flow [arcs] that proves its cost.

    `must_stay` [n] marks the nodes that may not leave the device. `prices` has the cost of a
    unit of each of the four `View.loads`.

    SciPy's maximum flow needs 32-bit integer capacities, so this uses capacity scaling: each round
    solves the residual network in a finer unit.
    """
    tail, head, capacity = network(view, must_stay, prices)
    n = len(must_stay)
    source, sink = 0, 2 * n
    nodes = np.arange(sink + 1)

    # The residual network has each arc forwards and then backwards.
    residual_tail = np.r_[tail, head].astype(np.int32)
    residual_head = np.r_[head, tail].astype(np.int32)

    flow = np.zeros(len(tail))
    source_side = nodes != sink
    while True:
        # The residual capacity of the current cut bounds any further flow.
        residual = np.r_[capacity - flow, flow]
        crosses_cut = source_side[residual_tail] & ~source_side[residual_head]
        max_extra_flow = residual[crosses_cut].sum()
        if max_extra_flow <= 1e-10 * flow[head == sink].sum():
            return source_side[:n], flow

        # The unit is a power of two in which that bound is at most 2 ** `_FLOW_BITS`. An arc with
        # twice that capacity is never saturated, so larger capacities can be clipped.
        unit = 2 ** np.ceil(np.log2(max_extra_flow) - _FLOW_BITS)
        integer_capacity = np.minimum(residual / unit, 2 ** (_FLOW_BITS + 1)).astype(np.int32)
        graph = sparse.csr_array(
            (integer_capacity, (residual_tail, residual_head)), shape=(sink + 1, sink + 1)
        )
        added = csgraph.maximum_flow(graph, source, sink).flow  # Units [from node, to node].
        flow = (flow + unit * np.asarray(added[tail, head]).ravel()).clip(0, capacity)

        # The next cut separates the nodes that the source still reaches from the others.
        unsaturated = graph > added
        reached = csgraph.breadth_first_order(unsaturated, source, return_predecessors=False)
        source_side = np.isin(nodes, reached)


def by_bandwidth(instance: NetworkSplit) -> list[tuple[float, Mask]]:
    """Return pairs of a bandwidth in byte/s and the fastest split from there on, rising from zero.

    A split's latency, fixed time + bytes / bandwidth, is a line in 1 / bandwidth. Where two known
    lines cross, a minimum cut finds a lower one or shows that there is none (the method of Eisner
    and Severance).
    """
    view = instance.view

    def best_split(seconds_per_byte: float) -> Mask:
        local, _ = minimum_cut(view, view.pinned, instance.pace_at(seconds_per_byte))
        return local

    # Without bandwidth all layers run on the device. `pending` is a stack of splits that are best
    # at some higher bandwidth; at first it holds the best split for an infinitely fast link.
    breakpoints = [(0.0, np.ones_like(view.pinned))]
    pending = [best_split(0)]
    while pending:
        last_bandwidth, last_split = breakpoints[-1]
        last_time, last_bytes = instance.latency_line(last_split)
        next_time, next_bytes = instance.latency_line(pending[-1])
        if next_time >= last_time * (1 - 1e-12):  # No bandwidth makes the next split faster.
            pending.pop()
            continue

        # The lines cross at the bandwidth b where
        #     last_time + last_bytes / b = next_time + next_bytes / b.
        # If a third split is faster there, handle it first.
        crossing = max(last_bandwidth, (next_bytes - last_bytes) / (last_time - next_time))
        if crossing:
            between = best_split(1 / crossing)
            between_time, between_bytes = instance.latency_line(between)
            latency_at_crossing = last_time + last_bytes / crossing
            if between_time + between_bytes / crossing < latency_at_crossing * (1 - 1e-9):
                pending.append(between)
                continue

        breakpoints.append((crossing, pending.pop()))
    return breakpoints
