"""Input records of a general network: nodes, two-way links and one-way arcs.

A graph without `hosts`, such as a WAN, may have traffic between any nodes. In a graph with `hosts`,
such as a GPU cluster, these nodes are the ports of the servers' NICs, and the others are switches.
Ports at the same position in different servers form a rail.
"""

import functools
from collections.abc import Mapping
from typing import Literal

from pydantic import Field

from planner.models.base.quantities import Duration, LinkRate
from planner.models.base.record import (
    Count,
    Name,
    NodeName,
    NodeSelection,
    NodeSelections,
    Record,
)
from planner.models.descriptions.hostlist import Hosts
from planner.models.descriptions.switch_names import GraphLinks
from planner.models.topologies.fabrics.forwarding import Forwarding
from planner.models.topologies.fabrics.leaf_spine import Rails
from planner.models.topologies.naming import Naming, Nodes


class Link(Record):
    """A full-duplex link: two arcs of equal rate, one per direction."""

    a: NodeName
    """Node at one end."""
    b: NodeName
    """Node at the other end."""
    rate: LinkRate | None = None
    """Capacity per direction. Required unless the topology has a `link_rate`."""
    latency: Duration = 0.0
    """One-way latency. On a graph without hosts, it decides between equally loaded plans."""


class Arc(Record):
    """A one-way connection."""

    source: NodeName = Field(alias="from")
    """Node the arc leaves."""
    target: NodeName = Field(alias="to")
    """Node the arc enters."""
    rate: LinkRate | None = None
    """Capacity. Required unless the topology has a `link_rate`."""
    latency: Duration = 0.0
    """One-way latency. On a graph without hosts, it decides between equally loaded plans."""


class FailedEdge(Record):
    """Every link and arc between two nodes is down, in both directions; one entry per pair."""

    a: NodeSelection
    """Node at one end, or several: `"leaf[1-4]"`, `"leaf*"`."""
    b: NodeSelection
    """Node at the other end, or several."""
    links: Count | None = None
    """Only this many of the parallel links are down: the fastest first, and of equally fast ones
    the last."""


class Graph(Record):
    """A directed graph with capacities, such as a WAN. Parallel links and arcs are not merged."""

    kind: Literal["graph"]
    """Selects the type of topology."""
    nodes: Nodes
    """Number or names of the nodes."""
    link_rate: LinkRate | None = None
    """Default capacity of links and arcs."""
    links: tuple[Link, ...] = ()
    """Two-way connections."""
    arcs: tuple[Arc, ...] = ()
    """One-way connections."""
    failed_links: tuple[FailedEdge, ...] = ()
    """Connections that are down."""
    failed_switches: NodeSelections = ()
    """Nodes whose connections are all down."""
    hosts: tuple[NodeName, ...] = ()
    """The nodes that are NIC ports. They never forward traffic, and collectives run on them."""
    servers: Mapping[Name, tuple[NodeName, ...]] = {}
    """The ports of each server, in rail order; a port is a host. A host that is not listed is a
    server with one port."""
    scale_up_rate: LinkRate | None = None
    """Bandwidth of a GPU within its server (NVLink), per direction, for collectives with `per_nic`;
    unlimited if not given."""
    rails: Rails | None = None
    """Rail-optimised wiring; needs `servers`."""
    domains: Mapping[Name, Hosts] = {}
    """The servers of each multi-node NVLink domain, such as `rack1: "gpu[01-18]"`. Traffic within
    a domain uses no NIC, and a ring leaves it through the NICs of all its members."""
    forwarding: Forwarding | None = None
    """The switches' own forwarding tables."""
    protocol: Literal["ib", "roce"] | None = None
    """InfiniBand or Ethernet, if known. It changes no plan, only the advice and the exports."""

    def node_names(self) -> Naming:
        """Return the names of the nodes."""
        return Naming(self.nodes, "node")

    def host_names(self) -> Naming:
        """Return the names of the hosts."""
        return Naming(self.hosts, "host")

    @functools.cached_property
    def joined(self) -> GraphLinks:
        """The pairs of nodes that are joined, as the failures select them."""
        ends = [(link.a, link.b) for link in self.links]
        ends += [(arc.source, arc.target) for arc in self.arcs]
        return GraphLinks(self.node_names(), ends)

    def failed_pairs(self, *, of_switches: bool = True) -> list[FailedEdge]:
        """Return one entry for each pair of `failed_links`, and by default of `failed_switches`."""
        switches = self.failed_switches if of_switches else ()
        if not self.failed_links and not switches:
            return []

        entries = [(edge.a, edge.b, edge.links) for edge in self.failed_links]
        failures = self.joined.failures(entries, switches)
        return [FailedEdge(a=a, b=b, links=count) for (a, b), count in failures.items()]

    def working_links(self) -> list[int]:
        """Return the positions in `links` of those that are not down."""
        parallel: dict[frozenset[str], list[int]] = {}  # The positions, by unordered pair of nodes.
        for index, link in enumerate(self.links):
            parallel.setdefault(frozenset((link.a, link.b)), []).append(index)

        def rate_of(index: int) -> float:
            return self.links[index].rate or self.link_rate or 0.0

        down: set[int] = set()
        for failed in self.failed_pairs():
            bundle = parallel.get(frozenset((failed.a, failed.b)), [])
            # Of equally fast links, the last listed fails first, as the stable sort is reversed.
            fastest_first = sorted(bundle, key=rate_of)[::-1]
            down.update(fastest_first[: failed.links])  # Without a count, that is all of them.

        return [index for index in range(len(self.links)) if index not in down]

    def working_arcs(self) -> list[int]:
        """Return the positions in `arcs` of those that are not down."""
        # A failure with a count of `links` concerns only two-way links, and leaves the arcs alone.
        down = {frozenset((edge.a, edge.b)) for edge in self.failed_pairs() if edge.links is None}
        return [at for at, arc in enumerate(self.arcs) if {arc.source, arc.target} not in down]
