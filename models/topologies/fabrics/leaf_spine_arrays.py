"""The link rates and the hosts' leaves of a validated leaf-spine fabric or fat-tree, as arrays.

Each function of rates starts from the regular links, and then applies the topology's exceptions:
overridden rates and failures. Rates are in byte/s (or normalised), and 0 where a link is absent or
down. `rate[leaf, spine]` names the axes of an array.

A *lane* is one of the parallel links between a leaf and a spine. A *plane* is one of the copies of
the fabric to which the ports of a multi-port NIC connect.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.topologies.fabrics.exceptions import (
    failed_bundles,
    failed_core_bundles,
    link_overrides,
)
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine


def link_rates(topology: LeafSpine, plane: int = 0) -> FloatArray:
    """Return rate[up or down, leaf, spine, lane] of one plane.

    If k of the lanes between a leaf and a spine have failed, they are the last k.
    """
    link_count = installed_links(topology)
    up_rate = np.broadcast_to(_regular_rates(topology), link_count.shape).copy()
    down_rate = up_rate.copy()

    for pair, link in link_overrides(topology).items():
        if link.up_rate is not None:
            up_rate[pair] = link.up_rate
        if link.down_rate is not None:
            down_rate[pair] = link.down_rate

    # The number of lanes is fixed before the failures, so that these do not change the shape.
    lanes = int(link_count.max(initial=1))
    for failed, count in failed_bundles(topology).items():
        # A failure without a `plane` is in all planes, and one without `links` takes all lanes.
        if failed.plane in (None, plane):
            pair = failed.leaf, failed.spine
            link_count[pair] = max(0, link_count[pair] - (count or lanes))

    is_present = np.arange(lanes) < link_count[:, :, None]  # By [leaf, spine, lane].
    return np.where(is_present, np.stack([up_rate, down_rate])[..., None], 0.0)


def installed_links(topology: LeafSpine) -> IntArray:
    """Return the number of links by [leaf, spine] in one plane, including failed ones."""
    leaves = topology.leaf_names()
    spines = topology.spine_names()
    # Without spines, the array has one column of absent links.
    link_count = np.zeros((len(leaves), len(spines) or 1), dtype=np.int64)

    # A spine group is `count` consecutive spines with their own rate and number of lanes.
    if groups := topology.spine_groups:
        sizes = [group.count for group in groups]
        link_count[:] = np.repeat([group.parallel_links for group in groups], sizes)
    elif len(spines):
        link_count[:] = topology.parallel_links

    for pair, link in link_overrides(topology).items():
        if link.parallel_links is not None:
            link_count[pair] = link.parallel_links
    return link_count


def _regular_rates(topology: LeafSpine) -> FloatArray:
    """Return rate[spine] before overrides, or one rate for all spines."""
    if groups := topology.spine_groups:
        sizes = [group.count for group in groups]
        return np.repeat([float(group.link_rate) for group in groups], sizes)
    return np.array([topology.link_rate or 0.0], dtype=float)


def host_rates(topology: LeafSpine) -> FloatArray:
    """Return rate[host]: the common `nic_rate`, unless `topology.host_rates` has the host."""
    hosts = topology.host_names()
    rate = np.full(len(hosts), topology.nic_rate or 0.0)
    for host, host_rate in topology.host_rates.items():
        rate[hosts.position(host)] = host_rate
    return rate


def core_rates(topology: LeafSpine, planes: int) -> FloatArray | None:
    """Return rate[pod, spine, link of the spine, plane] of a fat-tree; `None` for two tiers.

    The parallel links to one core switch are consecutive. If k have failed, they are the last k.
    """
    if not isinstance(topology, FatTree):
        return None

    spines = topology.spine_names()
    lanes = topology.core_parallel_links
    link_count = np.full((topology.pods, len(spines), topology.cores_per_spine, planes), lanes)
    for failed, count in failed_core_bundles(topology).items():
        plane = slice(None) if failed.plane is None else failed.plane
        link_count[*failed.link, plane] -= count or lanes

    # By [pod, spine, core, lane, plane].
    is_present = np.arange(lanes)[:, None] < link_count[:, :, :, None]
    rate = np.where(is_present, topology.core_rate, 0.0)
    return rate.reshape(topology.pods, len(spines), -1, planes)


def port_rates(topology: LeafSpine) -> FloatArray | None:
    """Return rate[host, plane], an equal share of the NIC's rate; `None` without planes."""
    planes = topology.planes
    if planes is None:
        return None

    hosts = topology.host_names()
    rate = np.repeat(host_rates(topology)[:, None] / planes.count, planes.count, axis=1)
    for port in planes.failed_ports:
        rate[hosts.position(port.host), port.plane] = 0.0
    return rate


def host_leaves(topology: LeafSpine) -> IntArray:
    """Return leaf[host], in the order of the host names.

    A host is one NIC. `topology.hosts` lists the hosts of each leaf; if it is `None`, each leaf has
    `hosts_per_leaf`. With `rails`, the k-th NIC of every server is on a leaf of rail k.
    """
    leaves = topology.leaf_names()

    # Rails are irregular if the user lists the hosts of both the leaves and the servers. The order
    # of the hosts then says nothing about their leaves, so each is looked up by name.
    if topology.has_irregular_rails:
        leaf_of = {}
        for leaf, hosts in (topology.hosts or {}).items():
            for host in hosts:
                leaf_of[host] = leaves.position(leaf)
        return np.array([leaf_of[host] for host in topology.host_names()], dtype=np.int64)

    if topology.rails is not None:
        return _leaves_on_rails(topology, topology.rails.count)
    if topology.hosts is None:
        return np.repeat(np.arange(len(leaves)), topology.hosts_per_leaf or 0)
    return np.repeat(np.arange(len(leaves)), [len(topology.hosts.get(leaf, ())) for leaf in leaves])


def _leaves_on_rails(topology: LeafSpine, rails: int) -> IntArray:
    """Return leaf[host] of a rail-optimised fabric, whose hosts are numbered server by server.

    Each group of `rails` consecutive leaves serves a set of servers. Host k of such a server is on
    the k-th leaf of the group.
    """
    server, rail = np.divmod(np.arange(len(topology.host_names())), rails)
    if topology.hosts is None:
        # A leaf has one host of each server in its group.
        group = server // (topology.hosts_per_leaf or 1)
    else:
        # `rail_groups` gives the host names as [group][rail][server].
        servers_per_group = [len(hosts_by_rail[0]) for hosts_by_rail in topology.rail_groups()]
        group = np.repeat(np.arange(len(servers_per_group)), servers_per_group)[server]
    return np.asarray(group * rails + rail)
