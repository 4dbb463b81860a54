"""Names of the switches, links and paths of a Clos fabric, such as `plane1/pod0/spine3`.

*Planes* are parallel copies of the network, in each of which every NIC has one port. The arrays
hold them in one of two ways:

- As lanes, if the plan chooses each flow's port. A link's lane then gives its plane.
- *Unfolded*, if flows are striped equally over all ports. Each plane's copy of a leaf is then a
  leaf of its own, and each port a host of its own. Their names include the plane.

Either way, the planes are *separate*, or *joined* by sharing their spines and core switches. These
switches have the prefix of a plane only if the planes are separate.
"""

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import (
    CORE_DOWN,
    CORE_UP,
    LEAF_DOWN,
    LEAF_UP,
    NO_LINK,
    Routes,
)
from planner.models.topologies.fabrics.arrays import Fabric
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies
from planner.models.topologies.naming import Naming


class LinkLabel(NamedTuple):
    """The names of the nodes that a directed link leaves and enters, and its lane or plane."""

    tail: str
    head: str
    lane: int

    @property
    def text(self) -> str:
        """The link as `tail -> head`."""
        return " -> ".join((self.tail, self.head))


class FabricNames:
    """The names of the `leaves`, `hosts` (NICs) and `spines` of a fabric, and of its links."""

    def __init__(self, topology: LeafSpine, *, is_striped: bool) -> None:
        self.leaves = topology.leaf_names()
        self.hosts = topology.host_names()
        self.spines = topology.spine_names() or Naming(["no spine"], "")  # Or a placeholder.
        self._pods_per_plane = getattr(topology, "pods", 1)
        self._real_names: Mapping[str, str] = getattr(topology, "switch_names", {})
        self._leaves_per_plane: int | None = None
        """Set if the planes are unfolded and separate; their leaves then follow each other."""

        if topology.planes and is_striped:
            if not topology.planes.joined:
                self._leaves_per_plane = len(self.leaves)
            number_of_copy = leaf_copies(topology)  # [plane, leaf]
            self.leaves = _unfolded_leaves(self.leaves, number_of_copy)
            self.hosts = Naming(_in_each_plane(self.hosts, len(number_of_copy)), "host")

    def spine_above(self, leaf: int, spine: int) -> str:
        """Return the name of a spine, with the leaf's plane if planes are unfolded and separate."""
        pod = leaf * self._pods_per_plane // (self._leaves_per_plane or len(self.leaves))
        name = self._real_names.get(self._pod(pod) + self.spines[spine], self.spines[spine])
        return self._plane_of_leaf(leaf) + name

    def link(self, routes: Routes, link: int) -> LinkLabel:
        """Return the ends and the lane of a link that `routes` has numbered."""
        # Links are numbered tier by tier, from `routes.tier_start[tier]` on. Within a tier they
        # follow the array `routes.tiers[tier]`, whose last axis is the lane or plane. The tiers
        # are up and down at the leaves, then at the core switches (if `fabric.core` is given), then
        # at the ports.
        fabric = routes.fabric
        tier = routes.tier_of(link)
        index = np.unravel_index(link - routes.tier_start[tier], routes.tiers[tier].shape)
        *position, lane = map(int, index)

        if tier in (LEAF_UP, LEAF_DOWN):
            leaf, spine = position
            lower = self._leaf(fabric, leaf, lane)
            upper = self._spine(fabric, leaf, spine, lane)
        elif fabric.core is not None and tier in (CORE_UP, CORE_DOWN):
            pod, spine, link_of_spine = position
            core, core_lane = divmod(link_of_spine, fabric.core_lanes)
            pod_count = len(fabric.core)
            first_leaf = pod * fabric.leaves // pod_count  # Pods are equal runs of leaves.
            plane = self._spine_plane(fabric, first_leaf, lane)
            lower = plane + self._real_name(self._pod(pod) + self.spines[spine])
            upper = plane + self._real_name(f"{self.spines[spine]}/core{core}")
            if fabric.core_lanes > 1:
                lane = core_lane
        else:  # The port of a NIC.
            (host,) = position
            lower = self.hosts[host]
            upper = self._leaf(fabric, int(fabric.host_leaf[host]), lane)

        is_upward = tier % 2 == 0  # Each upward tier is followed by its downward one.
        return LinkLabel(lower, upper, lane) if is_upward else LinkLabel(upper, lower, lane)

    def paths(self, routes: Routes, flow: IntArray, route: IntArray) -> Iterator[tuple[str, ...]]:
        """Yield the names of the switches that each `flow` passes on its `route`."""
        label = functools.cache(functools.partial(self.link, routes))
        tiers_in_path_order = [LEAF_UP, CORE_UP, CORE_DOWN, LEAF_DOWN]
        if routes.fabric.core is None:
            tiers_in_path_order = [LEAF_UP, LEAF_DOWN]
        first_real_link = routes.tier_start[0]  # Lower numbers are placeholders for skipped tiers.

        # `links` is one flow's link in each tier.
        for links in routes.links(flow, route).T.tolist():
            hops = [
                label(links[tier]) for tier in tiers_in_path_order if links[tier] >= first_real_link
            ]
            if hops:
                yield hops[0].tail, *(hop.head for hop in hops)
            else:
                yield (_only_leaf(links, label),)

    def _leaf(self, fabric: Fabric, leaf: int, lane: int) -> str:
        """Return the name of the leaf that a link in this lane reaches."""
        if _lanes_are_planes(fabric):
            return f"plane{lane}/{self.leaves[leaf]}"
        return self.leaves[leaf]

    def _spine(self, fabric: Fabric, leaf: int, spine: int, lane: int) -> str:
        """Return the name of a spine above a leaf, with its plane and pod."""
        pod = "" if fabric.core is None else self._pod(int(fabric.pod(np.array(leaf))))
        return self._spine_plane(fabric, leaf, lane) + self._real_name(pod + self.spines[spine])

    def _real_name(self, position: str) -> str:
        return self._real_names.get(position, position)

    def _spine_plane(self, fabric: Fabric, leaf: int, lane: int) -> str:
        """Return the plane prefix of the spines above a leaf; empty unless planes are separate."""
        if _lanes_are_planes(fabric):
            return f"plane{lane}/" if fabric.has_separate_planes else ""
        return self._plane_of_leaf(leaf)

    def _plane_of_leaf(self, leaf: int) -> str:
        """Return the prefix of a leaf's plane; empty unless planes are unfolded and separate."""
        return f"plane{leaf // self._leaves_per_plane}/" if self._leaves_per_plane else ""

    def _pod(self, pod: int) -> str:
        # The pods of unfolded, separate planes are numbered consecutively, but named per plane.
        return f"pod{pod % self._pods_per_plane}/"


def _lanes_are_planes(fabric: Fabric) -> bool:
    """Return whether each lane is a plane; only then are the NICs' ports links of the fabric."""
    return fabric.port is not None


def _only_leaf(links: list[int], label: Callable[[int], LinkLabel]) -> str:
    """Return the leaf of a path that passes no spine, given the path's link in each tier."""
    *_, sending_port, receiving_port = links
    if receiving_port == NO_LINK:  # The flow ends at the leaf itself, not at a NIC.
        return label(sending_port).head
    return label(receiving_port).tail


def _in_each_plane(names: Naming, planes: int) -> list[str]:
    return [f"plane{plane}/{name}" for plane in range(planes) for name in names]


def _unfolded_leaves(leaves: Naming, number_of_copy: IntArray) -> Naming:
    """Return the names of all copies of the leaves, in the order of number_of_copy[plane, leaf]."""
    names = _in_each_plane(leaves, len(number_of_copy))
    by_number = sorted(zip(number_of_copy.ravel().tolist(), names, strict=True))
    return Naming([name for _, name in by_number], "leaf")
