"""Display names of flows, links and steps, and truncated lists of violations.

`Labels` turns the indices of an instance's arrays into the names that users know. A *lane* is one
of the parallel links between a leaf and a spine. *Planes* are parallel copies of the network, in
each of which every NIC has one port. They are either separate, or joined by sharing their spines.
Switches of planes and pods get a prefix, as in `plane1/pod0/spine3`.
"""

import functools
from collections.abc import Callable, Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import NO_LINK, Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Traffic
from planner.models.topologies.fabrics.arrays import Fabric
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies
from planner.models.topologies.naming import Naming

MAX_NAMED = 10
"""Violations of one kind and step that are named one by one."""

_LEAF_UP, _LEAF_DOWN, _CORE_UP, _CORE_DOWN = range(4)
"""The first tiers of `Routes`. A *tier* is one direction of one layer of links."""


class LinkLabel(NamedTuple):
    """The names of the nodes that a directed link leaves and enters, and its lane or plane."""

    tail: str
    head: str
    lane: int

    @property
    def text(self) -> str:
        """The link as `tail -> head`."""
        return " -> ".join((self.tail, self.head))


class Labels:
    """Maps an instance's indices to names.

    Attributes
    ----------
    ends
        Names of the switches at which flows start and end: leaves, or the nodes of a graph.
    hosts, spines
        Names of the hosts (NICs) and the spines. Where a graph has none, these are its nodes.
    """

    def __init__(self, instance: FlowSplitting) -> None:
        topology, view = instance.topology, instance.view
        self._steps = view.steps
        self._lanes = 1 if view.fabric is None else view.fabric.lanes
        self._pods_per_plane = getattr(topology, "pods", 1)
        self._leaves_per_plane: int | None = None
        """Set by `_unfold_planes` if each plane has its own spines."""

        if isinstance(topology, LeafSpine):
            self.ends = topology.leaf_names()
            self.hosts = topology.host_names()
            self.spines = topology.spine_names() or Naming(["no spine"], "")
        else:
            self.ends = self.hosts = self.spines = topology.node_names()

        # The network of a graph with hosts has its own numbering, and `origin` maps each of its
        # vertices to the node that the user named.
        if view.hosts is not None:
            self.ends = Naming([self.ends[node] for node in view.hosts.origin.tolist()], "node")
            self.hosts = topology.host_names()

        if isinstance(topology, LeafSpine) and topology.planes and view.is_striped:
            self._unfold_planes(topology, are_joined=topology.planes.joined)

    def _unfold_planes(self, topology: LeafSpine, *, are_joined: bool) -> None:
        """Name the leaves and hosts for striped flows, which use all ports of a NIC equally.

        The arrays then have *unfolded* planes: each plane's copy of a leaf is a leaf of its own,
        and each port of a NIC is a host of its own.
        """
        if not are_joined:  # Separate planes number their leaves one plane after another.
            self._leaves_per_plane = len(self.ends)

        # Sort the names of all copies by their unfolded numbers.
        unfolded_number = leaf_copies(topology)  # [plane, leaf]
        planes = len(unfolded_number)
        names = _in_each_plane(self.ends, planes)  # [plane, leaf], flattened.
        order = np.argsort(unfolded_number, axis=None)
        self.ends = Naming([names[index] for index in order], "leaf")
        self.hosts = Naming(_in_each_plane(self.hosts, planes), "host")

    def spine_above(self, leaf: int, spine: int) -> str:
        """Return the name of a spine, with the leaf's plane if each plane has its own spines."""
        return self._unfolded_plane(leaf) + self.spines[spine]

    def _unfolded_plane(self, leaf: int) -> str:
        """Return the prefix of a leaf's plane; empty unless planes are unfolded and separate."""
        return f"plane{leaf // self._leaves_per_plane}/" if self._leaves_per_plane else ""

    def step(self, step: int) -> str:
        """Return the index and label of a step."""
        return f"step {step} ({self._steps[step].label})"

    def flow(self, step: int, flow: int) -> str:
        """Return a flow by its number, name and ends."""
        traffic = self._steps[step].traffic
        name = f"flow {flow}"
        if not isinstance(traffic, AllPairs) and traffic.names is not None:
            name = f"flow {traffic.names[flow]}"
        return f"{self.step(step)}, {name} ({self.flow_ends(traffic, flow)})"

    def flow_ends(self, traffic: Traffic, flow: int) -> str:
        """Return `from -> to` of a flow: hosts where they are known, else leaves or nodes."""
        if isinstance(traffic, AllPairs):
            return " -> ".join(
                self.hosts[int(traffic.host[rank])] for rank in traffic.ranks_of(flow)
            )

        ends = []
        for host, end in (
            (traffic.source_host[flow], traffic.source[flow]),
            (traffic.target_host[flow], traffic.target[flow]),
        ):
            ends.append(self.hosts[int(host)] if host >= 0 else self.ends[int(end)])
        return " -> ".join(ends)

    def pair(self, step: int, source: int, target: int) -> str:
        """Return an ordered pair of leaves in one step."""
        return f"{self.step(step)}, {self.ends[source]} -> {self.ends[target]}"

    def uplink(self, leaf: int, spine: int, lane: int = 0) -> str:
        """Return the link from a leaf to a spine."""
        return f"{self.ends[leaf]} -> {self.spine_above(leaf, spine)}{self._lane(lane)}"

    def downlink(self, leaf: int, spine: int, lane: int = 0) -> str:
        """Return the link from a spine to a leaf."""
        return f"{self.spine_above(leaf, spine)} -> {self.ends[leaf]}{self._lane(lane)}"

    def link(self, routes: Routes, link: int) -> LinkLabel:
        """Return the ends and the lane of a link that `routes` has numbered."""
        # Links are numbered tier by tier, from `routes.first[tier]` on.
        tier = int(np.searchsorted(routes.first, link, side="right")) - 1
        index = np.unravel_index(link - routes.first[tier], routes.tiers[tier].shape)
        *position, lane = map(int, index)

        # The number of axes of the tier tells the kind of link.
        if len(position) == 1:
            (host,) = position
            lower, upper = self._port_ends(routes.fabric, host, lane)
        elif len(position) == 2:
            leaf, spine = position
            lower, upper = self._leaf_link_ends(routes.fabric, leaf, spine, lane)
        else:
            pod, spine, core = position
            lower, upper = self._core_link_ends(routes, pod, spine, core, lane)

        is_upward = tier % 2 == 0  # Each upward tier is followed by its downward one.
        return LinkLabel(lower, upper, lane) if is_upward else LinkLabel(upper, lower, lane)

    def _port_ends(self, fabric: Fabric, host: int, lane: int) -> tuple[str, str]:
        """Return the names of the host and the leaf that a NIC's port joins."""
        leaf = int(fabric.host_leaf[host])
        return self.hosts[host], _plane_of_lane(fabric, lane) + self.ends[leaf]

    def _leaf_link_ends(self, fabric: Fabric, leaf: int, spine: int, lane: int) -> tuple[str, str]:
        """Return the names of the leaf and the spine that a link joins."""
        pod = "" if fabric.core is None else self._pod(int(fabric.pod(np.array(leaf))))
        leaf_name = _plane_of_lane(fabric, lane) + self.ends[leaf]
        spine_name = self._spine_plane(fabric, leaf, lane) + pod + self.spines[spine]
        return leaf_name, spine_name

    def _core_link_ends(
        self, routes: Routes, pod: int, spine: int, core: int, lane: int
    ) -> tuple[str, str]:
        """Return the names of the spine and the core switch that a link joins."""
        # Pods hold equal runs of consecutive leaves, and any leaf of a pod gives its plane.
        pod_count = len(routes.tiers[_CORE_UP])
        first_leaf = pod * routes.fabric.leaves // pod_count
        plane = self._spine_plane(routes.fabric, first_leaf, lane)
        spine_name = plane + self._pod(pod) + self.spines[spine]
        core_name = f"{plane}{self.spines[spine]}/core{core}"
        return spine_name, core_name

    def _spine_plane(self, fabric: Fabric, leaf: int, lane: int) -> str:
        """Return the plane prefix of the spines above a leaf; empty unless planes are separate."""
        # The planes are either lanes or unfolded, so at most one of the two prefixes is not empty.
        lanes_are_separate_planes = fabric.keeps_lane
        lane_prefix = _plane_of_lane(fabric, lane) if lanes_are_separate_planes else ""
        return lane_prefix + self._unfolded_plane(leaf)

    def routes(self, routes: Routes) -> list[str]:
        """Return each route's spine, with its core and its lanes up and down if there are any."""
        names = []
        for up, spine, core, down in zip(*routes.choices(np.arange(routes.count)), strict=True):
            name = self.spines[spine]
            if routes.cores > 1:
                name += f"/core{core}"
            if self._lanes > 1:
                name += f" lanes {up}, {down}"
            names.append(name)
        return names

    def paths(self, routes: Routes, flow: IntArray, route: IntArray) -> Iterator[tuple[str, ...]]:
        """Yield the names of the switches that each `flow` passes on its `route`."""
        label = functools.cache(functools.partial(self.link, routes))
        tiers_in_path_order = [_LEAF_UP, _CORE_UP, _CORE_DOWN, _LEAF_DOWN]
        if routes.fabric.core is None:
            tiers_in_path_order = [_LEAF_UP, _LEAF_DOWN]
        first_real_link = routes.first[0]  # Lower numbers are placeholders for skipped tiers.

        for links in routes.links(flow, route).T.tolist():
            hops = [
                label(links[tier]) for tier in tiers_in_path_order if links[tier] >= first_real_link
            ]
            if hops:
                yield hops[0].tail, *(hop.head for hop in hops)
                continue

            # The flow stays within its leaf, so it uses only ports, which are the last two tiers.
            # Either port leads to the leaf, but a flow may lack a receiving NIC.
            *_, sending_port, receiving_port = links
            if receiving_port != NO_LINK:
                yield (label(receiving_port).tail,)
            else:
                yield (label(sending_port).head,)

    def _pod(self, pod: int) -> str:
        # The pods of unfolded, separate planes are numbered consecutively, but named per plane.
        return f"pod{pod % self._pods_per_plane}/"

    def _lane(self, lane: int) -> str:
        return f" lane {lane}" if self._lanes > 1 else ""


def _plane_of_lane(fabric: Fabric, lane: int) -> str:
    """Return the prefix of a lane's plane, or nothing if the lanes are plain parallel links.

    If the plan chooses each flow's port, the planes are not unfolded: each is one lane.
    """
    lanes_are_planes = fabric.port is not None
    return f"plane{lane}/" if lanes_are_planes else ""


def _in_each_plane(names: Naming, planes: int) -> list[str]:
    return [f"plane{plane}/{name}" for plane in range(planes) for name in names]


def name_each(
    code: str,
    constraint: str,
    offenders: IntArray,
    where: Callable[[int], str],
    amounts: FloatArray | None = None,
    unit: str = "1",
) -> Iterator[Violation]:
    """Yield a violation for each of the first few `offenders`, and one that sums up the rest.

    `offenders` are indices, such as flows or links, and `where` describes one of them in words.
    `amounts` holds the size of each offence in `unit`.
    """
    for number, position in enumerate(offenders[:MAX_NAMED]):
        yield Violation(
            code=code,
            constraint=constraint,
            where=where(int(position)),
            amount=None if amounts is None else float(amounts[number]),
            unit=unit,
        )
    if len(offenders) > MAX_NAMED:
        yield Violation(
            code=code,
            constraint=constraint,
            where=f"and {len(offenders) - MAX_NAMED} more",
            amount=None if amounts is None else float(np.sum(amounts[MAX_NAMED:])),
            unit=unit,
        )
