"""Display names of flows, links and steps, and truncated lists of violations.

A lane is one of the parallel links between a leaf and a spine. A fabric may also have planes, which
are parallel copies of the network in which every NIC has one port. Planes are either separate, or
joined by sharing their spines. Switches of planes and pods get a prefix, as in
`plane1/pod0/spine3`. The arrays represent planes in one of two ways:

- If the plan chooses the ports, the planes are the lanes, so a link's lane gives its plane.
- If flows are striped (divided equally among the ports), the planes are unfolded: each plane's copy
  of a leaf is a leaf of its own, and each port of a NIC is a host of its own.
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
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies
from planner.models.topologies.naming import Naming

MAX_NAMED = 10
"""Violations of one kind and step that are named one by one."""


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
        """Set only where planes are unfolded and each has its own spines."""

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
            # The planes are unfolded. Separate planes number their leaves one plane after another.
            if not topology.planes.joined:
                self._leaves_per_plane = len(self.ends)

            # `copies[plane, leaf]` is the number of an unfolded leaf, and `names_by_plane` has the
            # names in the same order, flattened. Sorting by that number inverts the mapping.
            copies = leaf_copies(topology)
            names_by_plane = _in_each_plane(self.ends, len(copies))
            unfolded_order = np.argsort(copies, axis=None)
            self.ends = Naming([names_by_plane[index] for index in unfolded_order], "leaf")
            self.hosts = Naming(_in_each_plane(self.hosts, len(copies)), "host")

    def spine_above(self, leaf: int, spine: int) -> str:
        """Return the name of a spine, with the leaf's plane if each plane has its own spines."""
        return self._plane_above(leaf) + self.spines[spine]

    def _plane_above(self, leaf: int) -> str:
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
        fabric = routes.fabric

        # Links are numbered tier by tier, from `routes.first[tier]` on. A tier is one direction of
        # one layer of links: even tiers lead up, and odd tiers down.
        tier = int(np.searchsorted(routes.first, link, side="right")) - 1

        # The length of a link's index in its tier tells its kind: (host, plane) for a NIC's port,
        # (leaf, spine, lane) for a leaf's link, and (pod, spine, core, plane) for a core link.
        index = np.unravel_index(link - routes.first[tier], routes.tiers[tier].shape)
        *position, lane = map(int, index)

        # `fabric.port` is set if the lanes are planes, and `keeps_lane` if these are also separate.
        plane = "" if fabric.port is None else f"plane{lane}/"
        spine_plane = plane if fabric.keeps_lane else ""  # Joined planes share their spines.

        if len(position) == 1:
            (host,) = position
            lower = self.hosts[host]
            upper = plane + self.ends[int(fabric.host_leaf[host])]
        elif len(position) == 2:
            leaf, spine = position
            spine_plane += self._plane_above(leaf)
            pod_prefix = "" if fabric.core is None else self._pod(int(fabric.pod(np.array(leaf))))
            lower = plane + self.ends[leaf]
            upper = spine_plane + pod_prefix + self.spines[spine]
        else:
            pod, spine, core = position
            pod_count = len(routes.tiers[tier])
            # Pods hold equal runs of consecutive leaves, and any leaf of a pod gives its plane.
            first_leaf = pod * fabric.leaves // pod_count
            spine_plane += self._plane_above(first_leaf)
            lower = spine_plane + self._pod(pod) + self.spines[spine]
            upper = f"{spine_plane}{self.spines[spine]}/core{core}"

        is_upward = tier % 2 == 0
        return LinkLabel(lower, upper, lane) if is_upward else LinkLabel(upper, lower, lane)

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
        # Tiers in path order: leaf to spine, up to and down from the core, spine to leaf.
        tiers = [0, 1] if routes.fabric.core is None else [0, 2, 3, 1]

        for links in routes.links(flow, route).T.tolist():
            # Numbers below `routes.first[0]` are placeholders for tiers that the path skips.
            hops = [label(links[tier]) for tier in tiers if links[tier] >= routes.first[0]]
            if hops:
                yield hops[0].tail, *(hop.head for hop in hops)
                continue

            # The flow stays within its leaf, so it uses only ports, which are the last two tiers.
            # The leaf is where the receiving port starts or, if the flow has no receiving NIC,
            # where the sending port ends.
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
