"""Compiles a topology into the arrays that evaluators and methods compute with.

A leaf-spine fabric or fat-tree becomes a `Fabric`, and a general graph an `ArcNetwork`. A *lane* is
one of the parallel links between two switches. A *plane* is one of the copies of the fabric
to which the ports of a multi-port NIC connect; where there are planes, each plane is one lane.
Planes are *joined* if they share their spines and core switches, and otherwise never meet.
"""

import functools
from collections import Counter
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.topologies.fabrics.graph import Arc, Graph, Link
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import (
    core_rates,
    host_leaves,
    host_rates,
    link_rates,
    port_rates,
)


@dataclass(frozen=True, eq=False)
class Kinds:
    """The partition of the leaves into kinds, within which all links have the same rates."""

    first: IntArray
    """The first leaf of each kind."""
    kind_of_leaf: IntArray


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
    """Rate[pod, spine, link of the spine, plane] per direction in a fat-tree. Joined planes share
    these links, so the last axis then has the length 1."""
    core_lanes: int = 1
    """Parallel links from a spine to each core switch; link i leads to the switch i // this."""
    port: FloatArray | None = None
    """Rate[host, plane] of each NIC port per direction; `None` without planes."""
    has_separate_planes: bool = False
    """Whether the lanes are planes that never meet, so that a path stays on one lane."""
    host_rate: FloatArray | None = None
    """Rate[host] per direction, where some hosts differ from `nic`."""
    core_down: FloatArray | None = None
    """The rates of the core links downwards, where pacing may make them differ from `core`."""

    @property
    def nic_rates(self) -> FloatArray | float | None:
        """Rate[host], or one rate for all hosts; `None` for no limit."""
        return self.nic if self.host_rate is None else self.host_rate

    @property
    def has_cores_or_planes(self) -> bool:
        """Whether paths also cross core links or NIC ports, which `up` and `down` do not cover."""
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

    @property
    def core_switches(self) -> int:
        """Core switches above each spine; 1 on two tiers, where a path has no such choice."""
        return 1 if self.core is None else self.core.shape[2] // self.core_lanes

    @property
    def core_bundles(self) -> FloatArray:
        """Rate[pod, spine, core switch, lane] of a fat-tree whose paths choose no plane."""
        assert self.core is not None
        return self.core.reshape(len(self.core), self.spines, self.core_switches, self.core_lanes)

    @functools.cached_property
    def up_bundle_rate(self) -> FloatArray:
        """Rate[leaf, spine] upwards, all lanes together."""
        return np.asarray(self.up.sum(axis=2))

    @functools.cached_property
    def down_bundle_rate(self) -> FloatArray:
        """Rate[leaf, spine] downwards, all lanes together."""
        return np.asarray(self.down.sum(axis=2))

    def path_rates(self, source: IntArray, target: IntArray) -> FloatArray:
        """Return rate[pair of leaves, spine]: that of the slower bundle, up or down."""
        return np.minimum(self.up_bundle_rate[source], self.down_bundle_rate[target])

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

    def lanes(self) -> list[int]:
        """Return each arc's index among the parallel arcs with the same tail and head."""
        seen: Counter[tuple[int, int]] = Counter()
        lanes = []
        for ends in zip(self.tail.tolist(), self.head.tolist(), strict=True):
            lanes.append(seen[ends])
            seen[ends] += 1
        return lanes


def compile_fabric(topology: LeafSpine) -> Fabric:
    """Turn a leaf-spine topology into arrays. Each plane is one lane, at its total rate."""
    planes = topology.planes
    if planes is None:
        up, down = link_rates(topology)
    else:
        # `link_rates` is [up or down, leaf, spine, parallel link]. The parallel links are summed
        # within each plane, and the planes take their place on the last axis.
        totals = [link_rates(topology, plane).sum(axis=3) for plane in range(planes.count)]
        up, down = np.stack(totals, axis=3)

    # Planes that are not joined share no switches, so each has cores of its own.
    has_separate_planes = planes is not None and not planes.joined
    core_planes = up.shape[2] if has_separate_planes else 1

    return Fabric(
        up=up,
        down=down,
        host_leaf=host_leaves(topology),
        nic=topology.nic_rate,
        latency=topology.latency,
        core=core_rates(topology, core_planes),
        core_lanes=getattr(topology, "core_parallel_links", 1),
        port=port_rates(topology),
        has_separate_planes=has_separate_planes,
        host_rate=host_rates(topology) if topology.host_rates else None,
    )


def compile_network(topology: Graph) -> ArcNetwork:
    """Turn a graph into arc arrays: links first (a to b, then b to a), then one-way arcs."""
    names = topology.node_names()
    arcs: list[tuple[int, int, float, float]] = []

    def add_arc(tail: int, head: int, connection: Link | Arc) -> None:
        arcs.append((tail, head, connection.rate or topology.link_rate or 0.0, connection.latency))

    for index in topology.working_links():
        link = topology.links[index]
        a = names.position(link.a)
        b = names.position(link.b)
        add_arc(a, b, link)
        add_arc(b, a, link)
    for index in topology.working_arcs():
        arc = topology.arcs[index]
        add_arc(names.position(arc.source), names.position(arc.target), arc)

    tail, head, rate, latency = np.array(arcs, dtype=float).reshape(-1, 4).T
    return ArcNetwork(
        nodes=len(names),
        tail=tail.astype(np.int64),
        head=head.astype(np.int64),
        rate=rate,
        latency=latency,
    )


def _kinds(rates: FloatArray) -> Kinds:
    """Group the leaves that have identical rates[leaf, spine, lane]."""
    _, first, kind_of_leaf = np.unique(
        rates.reshape(len(rates), -1), axis=0, return_index=True, return_inverse=True
    )
    return Kinds(first=first, kind_of_leaf=kind_of_leaf)
