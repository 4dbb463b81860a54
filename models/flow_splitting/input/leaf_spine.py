"""Leaf-spine fabrics and fat-trees as a user writes them."""

from typing import Literal

from planner.models.base.quantities import Duration, LinkRate
from planner.models.base.record import Count, Index, Name, Record
from planner.models.topologies.naming import Naming, Nodes


class SpineGroup(Record):
    """Neighbouring spines whose links all have one rate."""

    count: Count
    """How many spines."""
    link_rate: LinkRate
    """Rate of one link between any leaf and a spine of the group, per direction."""
    parallel_links: Count = 1
    """Links between each leaf and each spine of the group."""


class LinkOverride(Record):
    """A leaf-spine link that differs from the rest of the fabric; one entry per leaf and spine."""

    leaf: Name
    """Leaf at one end."""
    spine: Name
    """Spine at the other end."""
    up_rate: LinkRate | None = None
    """Rate of one link from the leaf to the spine; unchanged if not given."""
    down_rate: LinkRate | None = None
    """Rate of one link from the spine to the leaf; unchanged if not given."""
    parallel_links: Count | None = None
    """Links between the two; unchanged if not given."""


class FailedLink(Record):
    """A link that is down, in both directions; one entry per leaf and spine.

    Failures are taken off the links that are there after the overrides.
    """

    leaf: Name
    """Leaf at one end."""
    spine: Name
    """Spine at the other end."""
    links: Count | None = None
    """How many of the parallel links are down, the last ones first; all of them if not given."""
    plane: Index | None = None
    """With `planes`, instead of `links`: the plane, from 0; every plane if not given."""


class FailedPort(Record):
    """The link between a host and its leaf of one plane is down."""

    host: Name
    """The host."""
    plane: Index
    """The plane, from 0."""


class Planes(Record):
    """NICs with several ports, each on its own copy of the leaf; they share `nic_rate` equally."""

    count: Count
    """Ports of a NIC, and copies of every leaf."""
    joined: bool = False
    """`false`: every switch is copied, and a part stays in its plane. `true`: the copies of a leaf
    share the spines (dual-ToR), so that a part may arrive at another port than it left from.
    """
    failed_ports: tuple[FailedPort, ...] = ()
    """Ports that are down."""


class Rails(Record):
    """Rail-optimised wiring: hosts are the GPUs of servers, and GPU g of each is on rail g.

    Hosts are numbered server by server. `count` neighbouring leaves, one per rail, serve
    `hosts_per_leaf` servers; with `hosts`, the k-th hosts of these leaves are one server. Traffic
    within a server uses no NIC.
    """

    count: Count
    """GPUs of a server."""
    scale_up_rate: LinkRate | None = None
    """Rate of a GPU within its server (NVLink), per direction; no limit if not given."""
    forward: bool = True
    """Whether traffic changes to the rail of its target within the sending server (PXN of NCCL).
    Rails then never meet, so it is all one whether they share spines or each has as many.
    """


class LeafSpine(Record):
    """A two-tier fabric: every leaf is linked to every spine, hosts hang off leaves.

    Rates are per direction: an uplink goes from the leaf to the spine, a downlink back. Hosts are
    `host0`, `host1`, ... in leaf order unless `hosts` names them. A fabric without `hosts_per_leaf`
    and `hosts` has no hosts; its workload is given between leaves.
    """

    kind: Literal["leaf_spine"]
    """Tells the topologies apart."""
    leaves: Nodes
    """Number or names of the leaves."""
    spines: Nodes | None = None
    """Number or names of the spines, all with `link_rate`; or give `spine_groups`."""
    spine_groups: tuple[SpineGroup, ...] = ()
    """Groups of spines with different rates; the spines are numbered through the groups."""
    link_rate: LinkRate | None = None
    """Rate of one leaf-spine link, per direction; required with `spines`, and not beside
    `spine_groups`, which have their own.
    """
    parallel_links: Count = 1
    """Links between each leaf and each spine; not beside `spine_groups`, which have their own."""
    hosts_per_leaf: Count | None = None
    """Hosts below each leaf; not together with `hosts`."""
    hosts: dict[Name, tuple[Name, ...]] | None = None
    """Names of the hosts of each leaf, instead of `hosts_per_leaf`; a leaf that is not listed has
    none.
    """
    nic_rate: LinkRate | None = None
    """Rate of a host's NIC, per direction; no NIC limit if not given."""
    latency: Duration = 0.0
    """Propagation and switching latency of one link; counts in `alpha_beta_time` only."""
    link_overrides: tuple[LinkOverride, ...] = ()
    """Links that differ from the rest."""
    failed_links: tuple[FailedLink, ...] = ()
    """Links that are down."""
    planes: Planes | None = None
    """Multi-plane and dual-port fabrics; needs `nic_rate`, and no parallel links."""
    rails: Rails | None = None
    """Rail-optimised fabrics; needs `hosts_per_leaf` or `hosts`."""

    def leaf_names(self) -> Naming:
        """Return the names of the leaves."""
        return Naming(self.leaves, "leaf")

    def spine_names(self) -> Naming:
        """Return the names of the spines, through all groups."""
        if self.spine_groups:
            return Naming(sum(group.count for group in self.spine_groups), "spine")
        return Naming(self.spines or 0, "spine")

    def rail_groups(self) -> list[list[tuple[str, ...]]]:
        """Return the named `hosts` of each leaf, for each group of leaves with one per rail."""
        count = self.rails.count if self.rails else 1
        below = [(self.hosts or {}).get(leaf, ()) for leaf in self.leaf_names()]
        return [below[first : first + count] for first in range(0, len(below), count)]

    def host_names(self) -> Naming:
        """Return the names of the hosts, in leaf order; on rails server by server."""
        if self.hosts is not None and self.rails is not None:
            servers = (
                server for group in self.rail_groups() for server in zip(*group, strict=False)
            )
            return Naming([host for server in servers for host in server], "host")
        if self.hosts is not None:
            order = self.leaf_names()
            return Naming([host for leaf in order for host in self.hosts.get(leaf, ())], "host")
        return Naming((self.hosts_per_leaf or 0) * len(self.leaf_names()), "host")


class FailedCoreLink(Record):
    """A link between a spine of a pod and one of its core switches is down, in both directions."""

    pod: Index
    """The pod, from 0."""
    spine: Name
    """The spine of that pod."""
    core: Index
    """Which of the core switches of that spine, from 0."""
    plane: Index | None = None
    """With `planes` that are not joined: the plane, from 0; every plane if not given."""


class FatTree(LeafSpine):
    """Three tiers: pods are leaf-spine fabrics, and spine k of all pods shares core switches.

    `leaves` are those of all pods, `spines` (aggregation switches) those of one. Paths go up no
    further than they must, and then down.
    """

    kind: Literal["fat_tree"]  # type: ignore[assignment]
    """Tells the topologies apart."""
    pods: Count
    """Pods, each of equally many neighbouring leaves."""
    cores_per_spine: Count
    """Core switches above each spine."""
    core_rate: LinkRate
    """Rate of a link between a spine and a core switch, per direction."""
    failed_core_links: tuple[FailedCoreLink, ...] = ()
    """Links to the core that are down."""
