"""Display names of flows, links and steps, and truncated lists of violations."""

import functools
from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Traffic
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import leaf_copies
from planner.models.topologies.naming import Naming

MAX_NAMED = 10
"""Violations of one kind and step that are named one by one."""


class Labels:
    """Maps an instance's indices to names; `ends` are its leaves, or the nodes of a graph."""

    def __init__(self, instance: FlowSplitting) -> None:
        topology = instance.topology
        self._steps = instance.view.steps
        self._lanes = 1 if instance.view.fabric is None else instance.view.fabric.lanes
        if isinstance(topology, LeafSpine):
            self.ends, self.hosts = topology.leaf_names(), topology.host_names()
            self.spines = topology.spine_names() or Naming(["no spine"], "")
        else:
            self.ends = self.hosts = self.spines = topology.node_names()
        if (hosts := instance.view.hosts) is not None:
            self.ends = Naming([self.ends[node] for node in hosts.origin.tolist()], "node")
            self.hosts = topology.host_names()
        self._leaves_per_plane: int | None = None
        """Known only where planes are unfolded and each has its own spines."""
        self._pods_per_plane = getattr(topology, "pods", 1)
        if isinstance(topology, LeafSpine) and topology.planes and instance.view.is_striped:
            if not topology.planes.joined:
                self._leaves_per_plane = len(self.ends)
            copies = leaf_copies(topology)
            leaves = _in_each_plane(self.ends, len(copies))
            self.ends = Naming([leaves[at] for at in np.argsort(copies, axis=None)], "leaf")
            self.hosts = Naming(_in_each_plane(self.hosts, len(copies)), "host")

    def spine_above(self, leaf: int, spine: int) -> str:
        """Return a spine of a leaf, with its plane if that has its own."""
        return self._plane_above(leaf) + self.spines[spine]

    def _plane_above(self, leaf: int) -> str:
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

    def link(self, routes: Routes, link: int) -> tuple[str, str, int]:
        """Return the nodes that a numbered link leaves and enters, and its lane or plane."""
        fabric, tier = routes.fabric, int(np.searchsorted(routes.first, link, side="right")) - 1
        index = np.unravel_index(link - routes.first[tier], routes.tiers[tier].shape)
        end, *above, lane = map(int, index)
        plane = "" if fabric.port is None else f"plane{lane}/"
        spine_plane = plane if fabric.keeps_lane else ""
        # `above` is empty for a host's port, (spine) for a leaf's link, else (spine, core).
        if not above:
            ends = self.hosts[end], plane + self.ends[int(fabric.host_leaf[end])]
        elif len(above) == 1:
            spine_plane += self._plane_above(end)
            pod = "" if fabric.core is None else self._pod(int(fabric.pod(np.array(end))))
            ends = plane + self.ends[end], spine_plane + pod + self.spines[above[0]]
        else:
            first_leaf = end * fabric.leaves // len(routes.tiers[tier])
            spine_plane += self._plane_above(first_leaf)
            spine = self.spines[above[0]]
            ends = spine_plane + self._pod(end) + spine, f"{spine_plane}{spine}/core{above[1]}"
        lower, upper = ends
        is_upward = tier % 2 == 0
        return (lower, upper, lane) if is_upward else (upper, lower, lane)

    def routes(self, routes: Routes) -> list[str]:
        """Return each route's spine, with its core and its lanes up and down if there are any."""
        return [
            self.spines[spine]
            + (f"/core{core}" if routes.cores > 1 else "")
            + (f" lanes {up}, {down}" if self._lanes > 1 else "")
            for up, spine, core, down in zip(*routes.choices(np.arange(routes.count)), strict=True)
        ]

    def paths(self, routes: Routes, flow: IntArray, route: IntArray) -> Iterator[tuple[str, ...]]:
        """Yield the switches on each path."""
        ends = functools.cache(functools.partial(self.link, routes))
        # Tiers in path order: leaf to spine, up to and down from the core, spine to leaf.
        order = [0, 1] if routes.fabric.core is None else [0, 2, 3, 1]
        for links in routes.links(flow, route).T.tolist():
            hops = [ends(links[tier]) for tier in order if links[tier] >= routes.first[0]]
            if hops:
                yield hops[0][0], *(hop[1] for hop in hops)
            else:
                # The flow stays within its leaf, which is the switch at the end of a host's port.
                yield (ends(links[-1])[0] if links[-1] else ends(links[-2])[1],)

    def _pod(self, pod: int) -> str:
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

    `amounts` has one entry per entry of `offenders`.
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
