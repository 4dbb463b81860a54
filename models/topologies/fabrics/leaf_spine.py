"""Input schema of leaf-spine fabrics and fat-trees.

A *host* is one NIC, so a *server* with several NICs has several hosts, which are also called its
ports. On *rails*, the k-th NICs of several servers share a leaf. With *planes*, each NIC is itself
divided among several copies of its leaf. The docstrings of the fields become the user's reference.
"""

import functools
import math
from collections.abc import Mapping
from typing import Annotated, Literal

from pydantic import BeforeValidator, Discriminator, Tag

from planner.models.base.quantities import Duration, LinkRate
from planner.models.base.record import (
    Count,
    Index,
    Name,
    NodeName,
    NodeSelection,
    NodeSelections,
    Record,
)
from planner.models.descriptions.hostlist import Hosts
from planner.models.descriptions.switch_names import ClosSwitches
from planner.models.topologies.fabrics.forwarding import Forwarding
from planner.models.topologies.naming import AnyNodes, Naming, Nodes


class SpineGroup(Record):
    """Consecutive spines whose links all have the same rate."""

    count: Count
    """Number of spines."""
    link_rate: LinkRate
    """Rate of one link between any leaf and a spine of the group, per direction."""
    parallel_links: Count = 1
    """Links between each leaf and each spine of the group."""


class LinkOverride(Record):
    """A leaf-spine link that differs from the rest of the fabric; one entry per leaf and spine."""

    leaf: NodeSelection
    """Leaf at one end, or several."""
    spine: NodeSelection
    """Spine at the other end, or several."""
    up_rate: LinkRate | None = None
    """Rate of one link from the leaf to the spine; unchanged if not given."""
    down_rate: LinkRate | None = None
    """Rate of one link from the spine to the leaf; unchanged if not given."""
    parallel_links: Count | None = None
    """Links between the two; unchanged if not given."""


class FailedLink(Record):
    """A link that is down in both directions; one entry per leaf and spine.

    Failures apply after `link_overrides`.
    """

    leaf: NodeSelection
    """Leaf at one end, or several."""
    spine: NodeSelection
    """Spine at the other end, or several."""
    links: Count | None = None
    """How many of the parallel links are down, the last ones first; all of them if not given."""
    plane: Index | None = None
    """With `planes`: the plane, from 0; every plane if not given."""


def named_ends(link: object) -> object:
    """Return the pair `[leaf, spine]` as the fields of a `FailedLink`, and other values as is."""
    # A pair that was parsed before the topology's `kind` was known arrives as a link of a general
    # graph, whose two ends are called `a` and `b`.
    if isinstance(link, dict) and link.keys() == {"a", "b"}:
        link = link["a"], link["b"]
    if isinstance(link, list | tuple) and len(link) == 2:
        return {"leaf": link[0], "spine": link[1]}
    return link


_OR_PAIR = BeforeValidator(
    named_ends, json_schema_input_type=FailedLink | tuple[NodeSelection, NodeSelection]
)


class FailedPort(Record):
    """The link between a host and its leaf of one plane is down."""

    host: NodeName
    """The host."""
    plane: Index
    """The plane, from 0."""


class Planes(Record):
    """Multi-port NICs.

    Each port connects to its own copy of the leaf and has an equal share of `nic_rate`.
    """

    count: Count
    """Ports of a NIC, and copies of every leaf."""
    joined: bool = False
    """`false`: each plane has its own switches, and a subflow stays in its plane. `true`: the
    copies of a leaf share the spines (dual-ToR), so a subflow may change planes."""
    failed_ports: tuple[FailedPort, ...] = ()
    """Ports that are down."""
    striped: bool | None = None
    """`true`: each flow is divided equally among the working ports, as NCCL does. `false`: the
    ports are a bond, which hashes each queue pair onto one of them. On by default."""


class Rails(Record):
    """Rail-optimised wiring: each host is a GPU, and GPU g of every server is on rail g.

    Hosts are numbered server by server. Each group of `count` consecutive leaves, one per rail,
    serves `hosts_per_leaf` servers. If `hosts` names the hosts, the k-th hosts of a group's leaves
    form one server. If `servers` is given too, it says which hosts form a server, and any wiring is
    allowed. Intra-server traffic uses no NIC.
    """

    count: Count
    """GPUs per server."""
    scale_up_rate: LinkRate | None = None
    """Intra-server (NVLink) bandwidth of a GPU, per direction; unlimited if not given."""
    forward: bool = True
    """Whether traffic moves to the rail of its target inside the sending server (NCCL's PXN). It
    then never crosses rails, so shared spines and separate spines per rail are equivalent."""


class LeafSpine(Record):
    """A two-tier Clos fabric: every leaf connects to every spine, and hosts connect to leaves.

    Rates are per direction: an uplink goes from leaf to spine, a downlink from spine to leaf. Hosts
    are `host0`, `host1`, ... in leaf order unless `hosts` names them. Without `hosts_per_leaf` or
    `hosts` there are no hosts, and the workload is given between leaves.
    """

    kind: Literal["leaf_spine"]
    """Selects the type of topology."""
    leaves: Nodes
    """Number or names of the leaves."""
    spines: AnyNodes | None = None
    """Number or names of the spines, all with `link_rate`; or give `spine_groups`. A rail-only
    fabric has 0."""
    spine_groups: tuple[SpineGroup, ...] = ()
    """Groups of spines with different rates; spines are numbered consecutively across groups."""
    link_rate: LinkRate | None = None
    """Rate of one leaf-spine link, per direction. Required with `spines`; not allowed with
    `spine_groups`."""
    parallel_links: Count = 1
    """Links between each leaf and each spine. Not allowed with `spine_groups`."""
    hosts_per_leaf: Count | None = None
    """Hosts per leaf. Not allowed with `hosts`."""
    hosts: dict[NodeName, tuple[NodeName, ...]] | None = None
    """Names of the hosts of each leaf, instead of `hosts_per_leaf`; a leaf that is not listed has
    none.
    """
    nic_rate: LinkRate | None = None
    """Rate of a host's NIC, per direction; no NIC limit if not given."""
    latency: Duration = 0.0
    """Propagation and switching latency of one link; affects only `alpha_beta_time`."""
    link_overrides: tuple[LinkOverride, ...] = ()
    """Links that differ from the rest."""
    failed_links: tuple[Annotated[FailedLink, _OR_PAIR], ...] = ()
    """Links that are down, as `[leaf2, spine0]` or `{leaf: leaf2, spine: spine0}`. A name may be a
    range or pattern in quotes: `"leaf[1-4]"`, `"leaf*"`."""
    failed_switches: NodeSelections = ()
    """Spines and core switches that are down, in every plane."""
    planes: Planes | None = None
    """Multi-plane and dual-port fabrics; needs `nic_rate`."""
    rails: Rails | None = None
    """Rail-optimised fabrics; needs `hosts_per_leaf` or `hosts`."""
    host_rates: Mapping[NodeName, LinkRate] = {}
    """The hosts whose rate differs from `nic_rate`."""
    servers: Mapping[Name, tuple[NodeName, ...]] = {}
    """The ports of each server, in rail order; a port is a host. A host that is not listed is a
    server with one port. Listed flows within a server use the fabric unless `rails` is given."""
    scale_up_rate: LinkRate | None = None
    """Bandwidth of a GPU within its server (NVLink), per direction, for collectives with `per_nic`;
    unlimited if not given. `rails.scale_up_rate` takes precedence."""
    domains: Mapping[Name, Hosts] = {}
    """The servers of each multi-node NVLink domain, such as `rack1: "gpu[01-18]"`. Traffic within
    a domain uses no NIC, and a ring leaves it through the NICs of all its members."""
    forwarding: Forwarding | None = None
    """The switches' own forwarding tables."""
    protocol: Literal["ib", "roce"] | None = None
    """InfiniBand or Ethernet, if known. It changes no plan, only the advice and the exports."""
    interfaces: Mapping[NodeName, Mapping[NodeName, tuple[Name, ...]]] = {}
    """For each switch or server, its interfaces towards each neighbouring switch, one per link:
    `leaf0: {spine0: [swp31]}`. Only exports use them."""

    def leaf_names(self) -> Naming:
        """Return the names of the leaves."""
        return Naming(self.leaves, "leaf")

    def spine_names(self) -> Naming:
        """Return the names of the spines, through all groups."""
        if self.spine_groups:
            return Naming(sum(group.count for group in self.spine_groups), "spine")
        return Naming(self.spines or 0, "spine")

    @functools.cached_property
    def switches(self) -> ClosSwitches:
        """The switches, as the fields select them."""
        return ClosSwitches(self.leaf_names(), self.spine_names())

    @property
    def widest_bundle(self) -> int:
        """The most parallel links between any leaf and spine."""
        counts = [self.parallel_links, *(group.parallel_links for group in self.spine_groups)]
        counts += [link.parallel_links or 1 for link in self.link_overrides]
        return max(counts)

    @property
    def has_irregular_rails(self) -> bool:
        """Whether `servers`, and not the order of the leaves, says which ports form a server."""
        return self.rails is not None and self.hosts is not None and bool(self.servers)

    def rail_groups(self) -> list[list[tuple[str, ...]]]:
        """Return the names in `hosts` as [group][rail][host]; a group has one leaf per rail."""
        count = self.rails.count if self.rails else 1
        by_leaf = [(self.hosts or {}).get(leaf, ()) for leaf in self.leaf_names()]
        return [by_leaf[first : first + count] for first in range(0, len(by_leaf), count)]

    def host_names(self) -> Naming:
        """Return the names of the hosts, in leaf order; on rails server by server."""
        if self.hosts is None:
            # Given a number, `Naming` generates the names from the prefix: `host0`, `host1`, ...
            return Naming((self.hosts_per_leaf or 0) * len(self.leaf_names()), "host")

        if self.rails is not None and not self.servers:
            # The k-th hosts of a group of leaves form one server.
            names: list[str] = []
            for group in self.rail_groups():
                for server in zip(*group, strict=False):
                    names += server
            return Naming(names, "host")

        names = [host for leaf in self.leaf_names() for host in self.hosts.get(leaf, ())]
        if self.has_irregular_rails:
            # Hosts follow the order of `servers`, and those of no server come last.
            ports = (port for ports in self.servers.values() for port in ports)
            position = {port: index for index, port in enumerate(ports)}
            names.sort(key=lambda host: position.get(host, math.inf))
        return Naming(names, "host")


class FailedCoreLink(Record):
    """A link between a spine of a pod and one of its core switches is down, in both directions."""

    pod: Index | None = None
    """The pod, from 0; needed only if `spine` stands for a spine of each pod."""
    spine: NodeSelection
    """The spine, or several."""
    core: Annotated[
        Annotated[Index, Tag("number")] | Annotated[NodeSelection, Tag("name")],
        Discriminator(lambda core: "name" if isinstance(core, str) else "number"),
    ]
    """The core switch by name, or its number among those of that spine, from 0."""
    plane: Index | None = None
    """With `planes` that are not joined: the plane, from 0; every plane if not given."""
    links: Count | None = None
    """How many of the parallel links are down, the last ones first; all of them if not given."""


class FatTree(LeafSpine):
    """A three-tier fat-tree.

    Each pod is a leaf-spine fabric, and the k-th spines of all pods share core switches. `leaves`
    is the total over all pods; `spines` (aggregation switches) is per pod. Routing is up-down along
    shortest paths.
    """

    kind: Literal["fat_tree"]  # type: ignore[assignment]
    """Selects the type of topology."""
    pods: Count
    """Number of pods; each has an equal share of consecutive leaves."""
    cores_per_spine: Count
    """Core switches above each spine."""
    core_rate: LinkRate
    """Rate of a link between a spine and a core switch, per direction."""
    core_parallel_links: Count = 1
    """Links between a spine and each of its core switches."""
    failed_core_links: tuple[FailedCoreLink, ...] = ()
    """Links to the core that are down."""
    real_names: Mapping[NodeName, NodeName] = {}
    """Real names of spines and core switches, by position: `pod0/spine1: agg-a2` or
    `spine1/core0: core-3`. Every field, answer and export uses them. Failures, overrides and pins
    also take a position, or the bare `spine1` if no switch has that name."""

    @functools.cached_property
    def switches(self) -> ClosSwitches:
        """The switches, as the fields select them."""
        return ClosSwitches(
            self.leaf_names(),
            self.spine_names(),
            pods=self.pods,
            cores_per_spine=self.cores_per_spine,
            real_names=self.real_names,
        )
