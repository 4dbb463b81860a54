"""Display names of flows, links and steps, and truncated lists of violations.

`Labels` turns the indices of an instance's arrays into the names that users know. The topology is a
leaf-spine *fabric* or a general graph; the methods that name links and paths are for fabrics only.
"""

from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.fabric_names import FabricNames, LinkLabel
from planner.models.flow_splitting.network.routes import CORE_DOWN, CORE_UP, Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Traffic
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.naming import Naming

MAX_NAMED = 10
"""Violations of one kind and step that are named one by one."""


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
        self._fabric_names: FabricNames | None = None

        if isinstance(topology, LeafSpine):
            # If flows are striped over all planes, each plane's leaves are named separately.
            names = FabricNames(topology, is_striped=view.is_striped)
            self._fabric_names = names
            self.ends, self.hosts, self.spines = names.leaves, names.hosts, names.spines
        elif view.hosts is None:  # A graph without hosts.
            self.ends = self.hosts = self.spines = topology.node_names()
        else:
            # Flows on a graph with hosts run between *vertices*, of which a host may have two: one
            # to send and one to receive. Each is named after its node, origin[vertex].
            nodes = topology.node_names()
            self.ends = Naming([nodes[node] for node in view.hosts.origin.tolist()], "node")
            self.hosts = topology.host_names()
            self.spines = nodes

    @property
    def _fabric(self) -> FabricNames:
        assert self._fabric_names is not None
        return self._fabric_names

    def spine_above(self, leaf: int, spine: int) -> str:
        """Return the name of a spine, with the leaf's plane if each plane has its own spines."""
        return self._fabric.spine_above(leaf, spine)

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

        # A host of -1 means that the flow starts or ends at the switch itself.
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
        return self._fabric.link(routes, link)

    def link_with_lane(self, routes: Routes, link: int) -> str:
        """Return a link as `tail -> head`, and its lane if it is a fat-tree's parallel link."""
        label = self.link(routes, link)
        fabric = routes.fabric
        if fabric.core is None or fabric.port is not None:
            return label.text

        lanes = fabric.core_lanes if routes.tier_of(link) in (CORE_UP, CORE_DOWN) else fabric.lanes
        return f"{label.text} lane {label.lane}" if lanes > 1 else label.text

    def routes(self, routes: Routes) -> list[str]:
        """Return a name for each route number: its spine, and its core and lanes if these vary."""
        names = []
        for up, spine, core, down in zip(*routes.choices(np.arange(routes.count)), strict=True):
            name = self.spines[spine]
            core_switch, core_up, core_down = routes.core_choices(core)
            if routes.cores > 1:
                name += f"/core{core_switch}"
            if routes.fabric.core_lanes > 1:
                name += f" core lanes {core_up}, {core_down}"
            if self._lanes > 1:
                name += f" lanes {up}, {down}"
            names.append(name)
        return names

    def paths(self, routes: Routes, flow: IntArray, route: IntArray) -> Iterator[tuple[str, ...]]:
        """Return the names of the switches that each `flow` passes on its `route`."""
        return self._fabric.paths(routes, flow, route)

    def _lane(self, lane: int) -> str:
        return f" lane {lane}" if self._lanes > 1 else ""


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
    `amounts` holds the size of each offence in `unit`, in the order of `offenders`.
    """
    for number, offender in enumerate(offenders[:MAX_NAMED]):
        yield Violation(
            code=code,
            constraint=constraint,
            where=where(int(offender)),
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
