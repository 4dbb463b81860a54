"""Recognises a Clos network in a graph, lists its shortest paths, and finds a bottleneck cut.

Hosts with a single link are contracted into their switches. All shortest paths between the
communicating switches are then enumerated, one hop at a time. The most loaded cut around a switch
or a pod gives a lower bound, which routing on those paths usually meets.
"""

from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.proofs.metric import distances
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.trees import Paths, spans

MAX_HOPS = 6
"""Most arcs between two switches of a fabric: up and down four tiers."""
MAX_PATHS = 2_000_000
"""Most shortest paths that are listed."""
MAX_TABLE_ENTRIES = 30_000_000
"""Most pairs of a receiving switch and an arc."""


@dataclass(frozen=True, eq=False)
class Clos:
    """The flows of a fabric between its switches, and the shortest paths they can take."""

    network: ArcNetwork
    flows: Flows
    """All flows, with a host that has a single link replaced by its switch."""
    access: IntArray
    """Arc[flow, end] from the source to its switch and to the target; -1 where there is none."""
    pair: IntArray
    """Pair of switches[flow of `flows.crosses`]."""
    start: IntArray
    """First row of `table` of each pair; one entry more than there are pairs."""
    table: IntArray
    """Arc[path, hop]; -1 after the end of a path."""
    cut: FloatArray
    """Length[arc]: 1 on the busiest cut around a switch or a pod, else 0."""

    def paths(self, rows: IntArray) -> Paths:
        """Return some rows of `table`."""
        arcs = self.table[rows]
        return Paths(np.append(0, np.cumsum((arcs >= 0).sum(axis=1))), arcs[arcs >= 0])

    def with_hosts(self, flow: IntArray, paths: Paths) -> tuple[IntArray, Paths]:
        """Extend a path per entry of `flow` to the hosts, and add the flows within a switch."""
        is_local = (self.flows.source == self.flows.target) & (self.access >= 0).any(axis=1)
        flow = np.append(flow, np.flatnonzero(is_local))
        entry = np.arange(len(flow))
        owner = np.concatenate([entry, paths.owner, entry])
        arcs = np.concatenate([self.access[flow, 0], paths.arcs, self.access[flow, 1]])
        owner, arcs = owner[arcs >= 0], arcs[arcs >= 0]
        start = np.append(0, np.cumsum(np.bincount(owner, minlength=len(flow))))
        return flow, Paths(start, arcs[np.argsort(owner, kind="stable")])

    def plan(self, flow: IntArray, size: FloatArray, paths: Paths) -> ExplicitPathsPlan:
        """Return the plan with size[path] of flow[path] on paths between switches."""
        flow, paths = self.with_hosts(flow, paths)
        return paths.plan(flow, np.append(size, self.flows.size[flow[len(size) :]]))


def as_clos(network: ArcNetwork, flows: Flows) -> Clos | None:
    """Return the graph as a Clos network, or `None` if shortest paths are unlikely to suffice.

    A Clos network has short paths, and either hosts or tiers with several equal paths per pair.
    Every flow must have a path.
    """
    tail, head, nodes = network.tail, network.head, network.nodes
    is_host = _hosts(network)
    access = np.full((len(flows), 2), -1)
    for end, (node, arc_end) in enumerate(((flows.source, tail), (flows.target, head))):
        arc_of = np.full(nodes, -1)
        arc_of[arc_end[is_host[arc_end]]] = np.flatnonzero(is_host[arc_end])
        access[flows.crosses, end] = arc_of[node[flows.crosses]]
    has_hosts = 2 * (access >= 0).any(axis=1).sum() > len(flows.crosses)
    contracted = replace(
        flows,
        source=np.where(access[:, 0] >= 0, head[access[:, 0]], flows.source),
        target=np.where(access[:, 1] >= 0, tail[access[:, 1]], flows.target),
    )
    source, target, _ = contracted.crossing
    keys, pair = np.unique(source * nodes + target, return_inverse=True)
    targets, row = np.unique(keys % nodes, return_inverse=True)
    trunk = np.flatnonzero(~is_host[tail] & ~is_host[head])
    if not len(keys) or len(targets) * len(trunk) > MAX_TABLE_ENTRIES:
        return None
    trunk = trunk[np.argsort(tail[trunk], kind="stable")]
    hops = distances(replace(network, tail=head, head=tail), targets, np.ones(len(tail)))
    tail_hops, head_hops = hops[:, tail[trunk]], hops[:, head[trunk]]
    has_tiers = not ((tail_hops == head_hops) & np.isfinite(tail_hops)).any()
    if not (has_hosts or has_tiers) or hops[row, keys // nodes].max() > MAX_HOPS:
        return None
    leads_to, arc = np.nonzero((tail_hops == head_hops + 1) & np.isfinite(tail_hops))
    paths = _shortest_paths(network, row * nodes + keys // nodes, leads_to, trunk[arc])
    if paths is None or (not has_hosts and len(paths[1]) < 2 * len(keys)):
        return None
    return Clos(
        network, contracted, access, pair, *paths, _busiest_cut(network, contracted, is_host)
    )


def _hosts(network: ArcNetwork) -> NDArray[np.bool_]:
    """Mark the nodes with one neighbour and at most one arc each way, except isolated pairs."""
    tail, head, nodes = network.tail, network.head, network.nodes
    ends = np.unique(np.append(tail * nodes + head, head * nodes + tail))
    node, neighbour = np.divmod(ends, nodes)
    is_host: NDArray[np.bool_] = np.bincount(node, minlength=nodes) == 1
    for end in (tail, head):
        is_host &= np.bincount(end, minlength=nodes) <= 1
    is_host[node[is_host[neighbour]]] = False
    return is_host


def _shortest_paths(
    network: ArcNetwork, place: IntArray, leads_to: IntArray, arc: IntArray
) -> tuple[IntArray, IntArray] | None:
    """Return `Clos.start` and `Clos.table`, or `None` where there are too many paths.

    Parameters
    ----------
    place
        Row of the target * nodes + source, for each pair.
    leads_to, arc
        Each arc that leads closer to a target, with the row of that; by row, then by tail.
    """
    nodes, pairs = network.nodes, len(place)
    leaves = leads_to * nodes + network.tail[arc]
    pair, table = np.arange(pairs), np.zeros((pairs, 0), np.int64)
    while True:
        first = np.searchsorted(leaves, place)
        count = np.searchsorted(leaves, place, side="right") - first
        if not count.any():
            return np.searchsorted(pair, np.arange(pairs + 1)), table
        if count.sum() > MAX_PATHS:
            return None
        # A complete path is padded with arc -1.
        old, index = spans(np.where(count > 0, first, -1), np.maximum(count, 1))
        step = np.append(arc, -1)[index]
        place = np.where(step >= 0, place[old] // nodes * nodes + network.head[step], place[old])
        pair, table = pair[old], np.column_stack([table[old], step])


def _busiest_cut(network: ArcNetwork, flows: Flows, is_host: NDArray[np.bool_]) -> FloatArray:
    """Return 1 for the arcs of the switch or pod cut with the highest demand over capacity.

    A pod is a connected component of the leaves and their neighbouring switches.
    """
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import connected_components

    tail, head, nodes = network.tail, network.head, network.nodes
    source, target, size = flows.crossing
    is_trunk = ~is_host[tail] & ~is_host[head]
    is_leaf = np.isin(np.arange(nodes), np.concatenate([source, target, head[is_host[tail]]]))
    is_low = is_leaf[tail] | is_leaf[head]
    low = csr_array((np.ones(is_low.sum()), (tail[is_low], head[is_low])), shape=(nodes, nodes))
    longest, cut = 0.0, is_trunk
    for group in (np.arange(nodes), connected_components(low, directed=False)[1]):
        is_across = is_trunk & (group[tail] != group[head])
        across = np.where(group[source] != group[target], size, 0.0)
        for flow_end, arc_end in ((source, tail), (target, head)):
            rate = sum_by(group[arc_end], np.where(is_across, network.rate, 0.0), nodes)
            time = sum_by(group[flow_end], across, nodes) / np.where(rate > 0, rate, np.inf)
            if time.max() > longest:
                longest, cut = time.max(), is_across & (group[arc_end] == time.argmax())
    return cut.astype(float)
