"""The oversubscription of a fabric whose input lists where each server is cabled.

`cabled_leaf_spine` and `cabled_graph` read such a topology into a `Cabled`: the switch of every
server port, and the working uplink rate of every switch. For the servers of a job, a switch's
"share" is its uplink rate over the rate of the job's ports on it; below 1, it is oversubscribed.
A topology calls each port a `host`. In a rail-optimised fabric, each port of a server is on a
different leaf, its rail.

Only the fields that decide this are read here. The loader validates the fabric as a topology.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import dataclass
from statistics import mode
from typing import Any, NamedTuple

from pydantic import BaseModel, Field

from planner.models.base.quantities import LinkRate
from planner.models.base.record import Count, Name
from planner.models.descriptions.nics import Nic


class Cable(NamedTuple):
    """The link of a port to its switch."""

    switch: str
    rate: float
    """Bytes per second; infinite if the fabric does not say."""


class NodeSwitch(NamedTuple):
    """The leaf or pod above a node."""

    name: str
    uplinks: float
    """Bytes per second of all its uplinks."""
    share: float
    """That rate over the rate of the NICs below the switch."""


@dataclass(frozen=True)
class Cabled:
    """The servers of a fabric and their switches."""

    ports: dict[str, tuple[str, ...]]
    """The ports of each server; a port that belongs to no listed server is a server itself."""
    cables: Mapping[str, list[Cable]]
    """The working cables by port."""
    uplinks: Mapping[str, float]
    """Bytes per second of the working links from each switch to other switches."""
    changes_rail: bool = False
    """Whether traffic between two rails crosses the spines."""

    def cables_of(self, server: str) -> list[Cable]:
        """Return the working cables of all ports of a server."""
        return [cable for port in self.ports.get(server, ()) for cable in self.cables.get(port, ())]

    def shares(self, nic_rates: Mapping[str, float]) -> dict[str, float]:
        """Return for each switch of a job its uplink rate over the rate of the job's ports on it.

        `nic_rates` has the bytes per second of one NIC for each server of the job. The result is
        empty for a job under one switch, or one per rail, which needs no uplinks.
        """
        offered: dict[str, float] = defaultdict(float)  # The rate of the job's ports by switch.
        rails = 0  # The most switches that one server is cabled to.
        for server, nic_rate in nic_rates.items():
            cables = self.cables_of(server)
            rails = max(rails, len({cable.switch for cable in cables}))
            for cable in cables:
                offered[cable.switch] += min(cable.rate, nic_rate)

        # A job needs no uplinks if all its servers are on the same leaves, one per rail. If traffic
        # between rails crosses the spines, that holds only for a job on a single switch.
        switches_without_uplinks = 1 if self.changes_rail else rails
        if len(offered) <= switches_without_uplinks:
            return {}
        return {switch: self.uplinks.get(switch, 0.0) / rate for switch, rate in offered.items()}

    def leaves(self, nics: Mapping[str, Nic]) -> dict[str, NodeSwitch]:
        """Return the leaf of each server of a job; empty if the job needs no uplinks.

        `nics` has the NICs of each server. The leaves of a server's rails count as one, which is as
        oversubscribed as the worst.
        """
        shares = self.shares({server: nic.bandwidth for server, nic in nics.items()})
        if not shares:
            return {}

        switches_of = {}
        for server in nics:
            switches = {cable.switch for cable in self.cables_of(server)}
            switches_of[server] = tuple(sorted(switches))

        leaves: dict[str, NodeSwitch] = {}
        for number, servers in enumerate(_servers_by_leaf_group(switches_of)):
            used_shares = [shares[switch] for server in servers for switch in switches_of[server]]
            share = min(used_shares, default=1.0)
            nic_rate = sum(nics[server].count * nics[server].bandwidth for server in servers)
            leaf = NodeSwitch(f"leaf{number}", uplinks=min(share, 1.0) * nic_rate, share=share)
            leaves |= dict.fromkeys(servers, leaf)
        return leaves


def _servers_by_leaf_group(switches_of: Mapping[str, tuple[str, ...]]) -> list[list[str]]:
    """Group the servers that share their leaves, given the switches that each is cabled to."""
    # A switch belongs to the most common set of switches that contains it.
    group_of: dict[str, tuple[str, ...]] = {}
    for switches, _ in Counter(switches_of.values()).most_common():
        for switch in switches:
            group_of.setdefault(switch, switches)

    # A miscabled server joins the group that has most of its switches.
    members = defaultdict(list)
    for server, switches in switches_of.items():
        groups = [group_of[switch] for switch in switches]
        group = mode(groups) if groups else ()
        members[group].append(server)
    return list(members.values())


class SpineGroup(BaseModel, defer_build=True):
    """Spines with equal links."""

    count: Count
    link_rate: LinkRate
    parallel_links: Count = 1


class Planes(BaseModel, defer_build=True):
    """Copies of every leaf."""

    count: Count
    joined: bool = False
    """Whether the planes share their spines."""


class Rails(BaseModel, defer_build=True):
    """Rail-optimised wiring."""

    forward: bool = True
    """Whether NVLink relays traffic between the rails, so that it needs no spine."""


class _Override(BaseModel, defer_build=True):
    """Links between one leaf and one spine that differ from the rest."""

    leaf: Name
    spine: Name
    up_rate: LinkRate | None = None
    down_rate: LinkRate | None = None
    parallel_links: Count | None = None


class _Failure(BaseModel, defer_build=True):
    """Failed links between a leaf and a spine; by default all of them, in all planes."""

    leaf: Name
    spine: Name
    links: Count | None = None
    plane: int | None = None


class _LeafSpine(BaseModel, defer_build=True):
    """The fields of a leaf-spine fabric or fat tree; `hosts` has the ports on each leaf."""

    hosts: dict[Name, tuple[Name, ...]]
    servers: dict[Name, tuple[Name, ...]] = {}
    nic_rate: LinkRate | None = None
    host_rates: dict[Name, LinkRate] = {}
    spines: Count | tuple[Name, ...] | None = None
    spine_groups: tuple[SpineGroup, ...]
    link_overrides: tuple[_Override, ...] = ()
    failed_links: tuple[_Failure, ...] = ()
    planes: Planes | None = None
    rails: Rails | None = None


class _Link(BaseModel, defer_build=True):
    """A link of a graph, in both directions."""

    a: Name
    b: Name
    rate: LinkRate | None = None


class _Arc(_Link):
    """A link in one direction."""

    a: Name = Field(alias="from")
    b: Name = Field(alias="to")


class _FailedLink(_Link):
    """Failed links between two nodes; by default all of them."""

    links: Count | None = None


class _Graph(BaseModel, defer_build=True):
    """The fields of a general graph; every node that is not one of the `hosts` is a switch."""

    hosts: tuple[Name, ...]
    servers: dict[Name, tuple[Name, ...]] = {}
    links: tuple[_Link, ...] = ()
    arcs: tuple[_Arc, ...] = ()
    failed_links: tuple[_FailedLink, ...] = ()


def cabled_leaf_spine(fields: Mapping[str, Any]) -> Cabled:
    """Read a leaf-spine fabric or fat tree with `spine_groups`; raises `ValidationError`."""
    fabric = _LeafSpine.model_validate(fields)
    default_rate = fabric.nic_rate or math.inf
    cables = {}
    for leaf, hosts in fabric.hosts.items():
        for host in hosts:
            cables[host] = [Cable(leaf, fabric.host_rates.get(host, default_rate))]
    changes_rail = fabric.rails is not None and not fabric.rails.forward
    return Cabled(_ports(fabric.servers, cables), cables, _uplinks(fabric), changes_rail)


def _uplinks(fabric: _LeafSpine) -> dict[str, float]:
    """Return the working rate between each named leaf and all spines, in the slower direction."""
    group_of_spine = [group for group in fabric.spine_groups for _ in range(group.count)]
    if isinstance(fabric.spines, tuple):
        spines = list(fabric.spines)
    else:
        spines = [f"spine{number}" for number in range(len(group_of_spine))]
    planes = range(fabric.planes.count if fabric.planes else 1)
    overrides = {(link.leaf, link.spine): link for link in fabric.link_overrides}

    # The number of failed links by leaf, spine and plane; infinite stands for all.
    failed: dict[tuple[str, str, int], float] = defaultdict(float)
    for failure in fabric.failed_links:
        failed_planes = planes if failure.plane is None else [failure.plane]
        for plane in failed_planes:
            failed[failure.leaf, failure.spine, plane] += failure.links or math.inf

    # A leaf is named if it has hosts, an overridden link or a failed link.
    leaves = {*fabric.hosts, *(leaf for leaf, _ in overrides), *(leaf for leaf, _, _ in failed)}
    uplinks = {}
    for leaf in leaves:
        up = down = 0.0
        for spine, group in zip(spines, group_of_spine, strict=False):
            links = group.parallel_links
            up_rate = down_rate = group.link_rate
            if override := overrides.get((leaf, spine)):
                links = override.parallel_links or links
                up_rate = override.up_rate or up_rate
                down_rate = override.down_rate or down_rate

            working = sum(max(0.0, links - failed.get((leaf, spine, plane), 0)) for plane in planes)
            up += working * up_rate
            down += working * down_rate
        uplinks[leaf] = min(up, down)
    return uplinks


class _RatedArc(NamedTuple):
    """One direction of a link, with its bytes per second."""

    tail: str
    head: str
    rate: float


def cabled_graph(fields: Mapping[str, Any], link_rate: float | None) -> Cabled:
    """Read a graph with hosts, where `link_rate` is the default; raises `ValidationError`."""
    graph = _Graph.model_validate(fields)
    default_rate = link_rate or math.inf
    as_written = (*graph.links, *graph.arcs)
    arcs = [_RatedArc(link.a, link.b, link.rate or default_rate) for link in as_written]
    arcs += [_RatedArc(link.b, link.a, link.rate or default_rate) for link in graph.links]

    # The number of parallel links between two nodes that are still to be removed.
    failures: dict[tuple[str, str], float] = {}
    for failed in graph.failed_links:
        failures[failed.a, failed.b] = failures[failed.b, failed.a] = failed.links or math.inf

    # Of parallel links the fastest fail first, as in `flow_splitting`.
    cables: dict[str, list[Cable]] = {host: [] for host in graph.hosts}
    uplinks: dict[str, float] = defaultdict(float)
    for tail, head, rate in sorted(arcs, key=lambda arc: -arc.rate):
        if failures.get((tail, head), 0) > 0:
            failures[tail, head] -= 1
        elif tail in cables:  # From a host.
            cables[tail].append(Cable(head, rate))
        elif head not in cables:  # Between two switches.
            uplinks[tail] += rate
    return Cabled(_ports(graph.servers, cables), cables, uplinks)


def _ports(
    servers: Mapping[str, tuple[str, ...]], hosts: Mapping[str, object]
) -> dict[str, tuple[str, ...]]:
    """Return the ports of each server; a host in none of the `servers` is a one-port server."""
    listed = {port for ports in servers.values() for port in ports}
    single_port_servers = {host: (host,) for host in hosts if host not in listed}
    return {**single_port_servers, **servers}
