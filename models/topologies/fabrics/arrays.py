"""Compiles a topology into the arrays that evaluators and methods compute with.

A leaf-spine fabric or fat-tree becomes a `Fabric`, and a general graph an `ArcNetwork`. A *lane* is
one of the parallel links between a leaf and a spine. A *plane* is one of the copies of the fabric
to which the ports of a multi-port NIC connect; where there are planes, each plane is one lane.
Planes are *joined* if they share their spines and core switches, and otherwise never meet.
"""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.topologies.fabrics.graph import Arc, Graph, Link
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine


@dataclass(frozen=True, eq=False)
class Kinds:
    """The partition of the leaves into kinds, within which all links have the same rates."""

    first: IntArray
    """The first leaf of each kind."""
    of_leaf: IntArray
    """Kind[leaf]."""


@dataclass(frozen=True, eq=False)
class Fabric:
    """A leaf-spine fabric. Rates in byte/s (or normalised); 0 where a link is absent or down."""

    up: FloatArray
    """Rate[leaf, spine, lane] of the uplinks."""
    down: FloatArray
    """Rate[leaf, spine, lane] of the downlinks: from the spine to the leaf."""
    host_leaf: IntArray
    """Leaf[host]."""
    nic: float | None
    """Rate of a NIC per direction; `None` for no limit."""
    latency: float
    """Seconds per link."""
    core: FloatArray | None = None
    """Rate[pod, spine, core, plane] per direction in a fat-tree. Joined planes share these links,
    so the last axis then has the length 1."""
    port: FloatArray | None = None
    """Rate[host, plane] per direction where there are planes; these are the lanes then."""
    keeps_lane: bool = False
    """Whether the lanes are planes that never meet."""
    host_rate: FloatArray | None = None
    """Rate[host] per direction, where some hosts differ from `nic`."""

    @property
    def nic_rates(self) -> FloatArray | float | None:
        """Rate[host], or one rate for all hosts; `None` for no limit."""
        return self.nic if self.host_rate is None else self.host_rate

    @property
    def is_tiered(self) -> bool:
        """Whether paths choose cores or ports too; `up` and `down` alone are then a relaxation."""
        return self.core is not None or self.port is not None

    def pod(self, leaf: IntArray) -> IntArray:
        """Return the pod of each leaf; the pods hold equal runs of consecutive leaves."""
        pods = 1 if self.core is None else len(self.core)
        return leaf * pods // self.leaves

    @property
    def leaves(self) -> int:
        """Number of leaves."""
        return int(self.up.shape[0])

    @property
    def spines(self) -> int:
        """Number of spines."""
        return int(self.up.shape[1])

    @property
    def lanes(self) -> int:
        """Most parallel links between a leaf and a spine."""
        return int(self.up.shape[2])

    @functools.cached_property
    def up_total(self) -> FloatArray:
        """Rate[leaf, spine] upwards, all lanes together."""
        return np.asarray(self.up.sum(axis=2))

    @functools.cached_property
    def down_total(self) -> FloatArray:
        """Rate[leaf, spine] downwards, all lanes together."""
        return np.asarray(self.down.sum(axis=2))

    @functools.cached_property
    def up_kinds(self) -> Kinds:
        """Leaves with the same rates upwards, link by link."""
        return _kinds(self.up)

    @functools.cached_property
    def down_kinds(self) -> Kinds:
        """Leaves with the same rates downwards, link by link."""
        return _kinds(self.down)

    @functools.cached_property
    def host_place(self) -> IntArray:
        """Place[host] of each host below its leaf, counted from 0."""
        return rank_by(self.host_leaf)


@dataclass(frozen=True, eq=False)
class ArcNetwork:
    """A general graph. Failed links are left out."""

    nodes: int
    tail: IntArray
    """Node[arc] an arc leaves."""
    head: IntArray
    """Node[arc] an arc enters."""
    rate: FloatArray
    """Rate[arc]."""
    latency: FloatArray
    """Seconds[arc]."""


def compile_fabric(topology: LeafSpine) -> Fabric:
    """Turn a leaf-spine topology into arrays. Each plane is one lane, at its total rate."""
    planes = topology.planes
    if planes is None:
        up, down = link_rates(topology)
    else:
        # The last axis of `link_rates` lists the parallel links. They are summed within each plane,
        # and the planes take their place on that axis.
        totals = [link_rates(topology, plane).sum(axis=3) for plane in range(planes.count)]
        up, down = np.stack(totals, axis=3)

    # Planes that are not joined share no switches, so each has cores of its own.
    keeps_lane = planes is not None and not planes.joined
    core_planes = up.shape[2] if keeps_lane else 1

    return Fabric(
        up=up,
        down=down,
        host_leaf=host_leaves(topology),
        nic=topology.nic_rate,
        latency=topology.latency,
        core=_core_rates(topology, core_planes),
        port=_port_rates(topology),
        keeps_lane=keeps_lane,
        host_rate=_host_rates(topology) if topology.host_rates else None,
    )


def link_rates(topology: LeafSpine, plane: int = 0) -> FloatArray:
    """Return rate[up or down, leaf, spine, parallel link] of one plane.

    Failed parallel links are taken from the last of a bundle downwards.
    """
    leaves = topology.leaf_names()
    spines = topology.spine_names()
    up_rate, link_count = _regular_links(topology)
    down_rate = up_rate.copy()

    for link in topology.link_overrides:
        pair = _position(leaves.find(link.leaf)), _position(spines.find(link.spine))
        if link.up_rate is not None:
            up_rate[pair] = link.up_rate
        if link.down_rate is not None:
            down_rate[pair] = link.down_rate
        if link.parallel_links is not None:
            link_count[pair] = link.parallel_links

    # The number of lanes is fixed before the failures, so that these do not change the shape.
    lanes = int(link_count.max(initial=1))
    for failed in topology.failed_links:
        if failed.plane in (None, plane):
            pair = _position(leaves.find(failed.leaf)), _position(spines.find(failed.spine))
            link_count[pair] = max(0, link_count[pair] - (failed.links or lanes))

    is_present = np.arange(lanes) < link_count[:, :, None]  # By [leaf, spine, lane].
    return np.where(is_present, np.stack([up_rate, down_rate])[..., None], 0.0)


def _regular_links(topology: LeafSpine) -> tuple[FloatArray, IntArray]:
    """Return the rate and the number of links by [leaf, spine], before overrides and failures."""
    spines = len(topology.spine_names())
    rate = np.zeros(spines or 1)  # Without spines, the arrays have one column of absent links.
    link_count = np.zeros((len(topology.leaf_names()), len(rate)), dtype=np.int64)

    if groups := topology.spine_groups:
        sizes = [group.count for group in groups]
        rate[:] = np.repeat([group.link_rate for group in groups], sizes)
        link_count[:] = np.repeat([group.parallel_links for group in groups], sizes)
    elif spines:
        rate[:] = topology.link_rate or 0.0
        link_count[:] = topology.parallel_links

    return np.broadcast_to(rate, link_count.shape).copy(), link_count


def _host_rates(topology: LeafSpine) -> FloatArray:
    """Return rate[host]: `nic_rate`, with the exceptions of `host_rates`."""
    hosts = topology.host_names()
    rate = np.full(len(hosts), topology.nic_rate or 0.0)
    for host, host_rate in topology.host_rates.items():
        rate[_position(hosts.find(host))] = host_rate
    return rate


def _core_rates(topology: LeafSpine, planes: int) -> FloatArray | None:
    """Return rate[pod, spine, core, plane] of a fat-tree; `None` for two tiers."""
    if not isinstance(topology, FatTree):
        return None

    spines = topology.spine_names()
    shape = (topology.pods, len(spines), topology.cores_per_spine, planes)
    rate = np.full(shape, topology.core_rate)

    for link in topology.failed_core_links:
        plane = slice(None) if link.plane is None else link.plane
        rate[link.pod, _position(spines.find(link.spine)), link.core, plane] = 0.0
    return rate


def _port_rates(topology: LeafSpine) -> FloatArray | None:
    """Return rate[host, plane], an equal share of the NIC's rate; `None` without planes."""
    planes = topology.planes
    if planes is None:
        return None

    hosts = topology.host_names()
    rate = np.repeat(_host_rates(topology)[:, None] / planes.count, planes.count, axis=1)
    for port in planes.failed_ports:
        rate[_position(hosts.find(port.host)), port.plane] = 0.0
    return rate


def compile_network(topology: Graph) -> ArcNetwork:
    """Turn a graph into arc arrays: links first (a to b, then b to a), then one-way arcs."""
    names = topology.node_names()
    arcs: list[tuple[int, int, float, float]] = []

    def add_arc(tail: int, head: int, connection: Link | Arc) -> None:
        arcs.append((tail, head, connection.rate or topology.link_rate or 0.0, connection.latency))

    for index in topology.working_links():
        link = topology.links[index]
        a = _position(names.find(link.a))
        b = _position(names.find(link.b))
        add_arc(a, b, link)
        add_arc(b, a, link)
    for index in topology.working_arcs():
        arc = topology.arcs[index]
        add_arc(_position(names.find(arc.source)), _position(names.find(arc.target)), arc)

    tail, head, rate, latency = np.array(arcs, dtype=float).reshape(-1, 4).T
    return ArcNetwork(
        nodes=len(names),
        tail=tail.astype(np.int64),
        head=head.astype(np.int64),
        rate=rate,
        latency=latency,
    )


def _kinds(rates: FloatArray) -> Kinds:
    _, first, of_leaf = np.unique(
        rates.reshape(len(rates), -1), axis=0, return_index=True, return_inverse=True
    )
    return Kinds(first=first, of_leaf=of_leaf)


def host_leaves(topology: LeafSpine) -> IntArray:
    """Return leaf[host], in the order of the host names."""
    leaves = topology.leaf_names()
    if topology.has_irregular_rails:
        leaf_of = {}
        for leaf, hosts in (topology.hosts or {}).items():
            for host in hosts:
                leaf_of[host] = _position(leaves.find(leaf))
        return np.array([leaf_of[host] for host in topology.host_names()], dtype=np.int64)

    if topology.rails is not None:
        return _leaves_on_rails(topology, topology.rails.count)
    if topology.hosts is None:
        return np.repeat(np.arange(len(leaves)), topology.hosts_per_leaf or 0)
    return np.repeat(np.arange(len(leaves)), [len(topology.hosts.get(leaf, ())) for leaf in leaves])


def _leaves_on_rails(topology: LeafSpine, rails: int) -> IntArray:
    """Return leaf[host] of a rail-optimised fabric, whose hosts are numbered server by server.

    Each group of `rails` consecutive leaves serves a set of servers. Host k of such a server is on
    the k-th leaf of the group.
    """
    server, rail = np.divmod(np.arange(len(topology.host_names())), rails)
    if topology.hosts is None:
        group = server // (topology.hosts_per_leaf or 1)
    else:
        servers_per_group = [len(hosts_by_rail[0]) for hosts_by_rail in topology.rail_groups()]
        group = np.repeat(np.arange(len(servers_per_group)), servers_per_group)[server]
    return np.asarray(group * rails + rail)


def _position(found: int | None) -> int:
    """Return the result of `Naming.find` for a name that has been validated."""
    if found is None:
        raise ValueError("a link names a node that does not exist; run cross_check first")
    return found
