"""The hosts and servers of a collective's ranks, and NCCL's rings or trees over them.

A *server* has one or more NICs, and each NIC is a *host* (or *port*) of the network. An NVLink
domain counts as a single server.

On servers with k NICs, NCCL runs k copies (*channels*) of a ring or tree, each with 1/k of the
bytes and its own NIC in every server. It also keeps traffic within a server off the fabric. A
collective's field `per_nic` selects both behaviours.
"""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.readable import counted
from planner.models.descriptions.hostlist import natural
from planner.models.descriptions.selection import Selection
from planner.models.flow_splitting.input.workload import Collective, Workload
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import compile_hosts
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import host_leaves
from planner.models.topologies.fabrics.servers import domain_ports, scale_up_rate

ONCE_PER_NIC = ("ring", "double_binary_tree")
"""The algorithms of which NCCL runs one copy (channel) per NIC."""


def runs_per_nic(collective: Collective) -> bool:
    """Return whether the collective is a ring or tree with one copy per NIC."""
    return bool(collective.per_nic) and collective.algorithm in ONCE_PER_NIC


def host_switches(topology: LeafSpine | Graph) -> IntArray:
    """Return leaf[host], or on a graph the node that the first cable of each host leads to."""
    return compile_hosts(topology).switch if isinstance(topology, Graph) else host_leaves(topology)


def host_selection(topology: LeafSpine | Graph) -> Selection:
    """Return the hosts, with the name of each server as an alias of its hosts."""
    names = topology.host_names()
    by_server: dict[str, list[int]] = {}
    if topology.hosts:  # Otherwise the hosts are only counted, and have no server in their names.
        for host, name in enumerate(names):
            server, _, _ = name.rpartition("/")
            if server:
                by_server.setdefault(server, []).append(host)

    for server, ports in topology.servers.items():
        by_server[server] = [host for host in map(names.find, ports) if host is not None]
    return Selection(
        names, {name: hosts for name, hosts in by_server.items() if names.find(name) is None}
    )


def listed_hosts(text: str, selection: Selection) -> list[int]:
    """Return the hosts of an entry of `ranks`: ranges in their order, and patterns by name."""
    hosts: list[int] = []
    for item in selection.items_of(text):
        selected = selection.aliases.get(item) or selection.of(item)
        if len(selected) > 1 and item not in selection.aliases:
            selected = sorted(selected, key=lambda host: natural(selection.labels[host]))
        hosts += selected
    return hosts


def rank_hosts(collective: Collective, topology: LeafSpine | Graph) -> IntArray:
    """Return host[rank] for the collective's `ranks`, which are names of hosts or a count.

    A count takes every `stride`-th host from `offset` on, in the order that `placement` selects.
    """
    if isinstance(collective.ranks, tuple):
        selection = host_selection(topology)
        listed = [host for text in collective.ranks for host in listed_hosts(text, selection)]
        return np.array(listed, dtype=np.int64)

    leaf = host_switches(topology)
    hosts = np.arange(len(leaf))
    if collective.placement == "striped":
        # Round-robin: the first host of every leaf, then the second of every leaf, and so on.
        position_in_leaf = rank_by(leaf)
        hosts = np.lexsort((leaf, position_in_leaf))
    return hosts[collective.offset :: collective.stride][: collective.ranks]


def rank_ports(collective: Collective, topology: LeafSpine | Graph) -> list[IntArray]:
    """Return the collective's hosts in each server that has any, ordered by their lowest rank."""
    hosts = rank_hosts(collective, topology)
    rank_of_host = np.full(len(topology.host_names()), -1)
    rank_of_host[hosts] = np.arange(len(hosts))

    servers = []
    for server_hosts in domain_ports(topology):  # The hosts of each server.
        used_hosts = server_hosts[rank_of_host[server_hosts] >= 0]
        if len(used_hosts):
            servers.append(used_hosts)
    return sorted(servers, key=lambda used_hosts: rank_of_host[used_hosts].min())


def gpu_ports(collective: Collective, topology: LeafSpine | Graph, nics_per_gpu: int) -> IntArray:
    """Return host[GPU, NIC] in the order of the ranks; a GPU has consecutive NICs of a server.

    If the collective's hosts do not divide into at least two such GPUs, each is a GPU of its own.
    """
    hosts = rank_hosts(collective, topology)
    servers = rank_ports(collective, topology)
    if len(hosts) == nics_per_gpu or any(len(ports) % nics_per_gpu for ports in servers):
        return hosts[:, None]

    gpus = np.concatenate(servers).reshape(-1, nics_per_gpu)
    rank_of_host = {host: rank for rank, host in enumerate(hosts.tolist())}
    first_ranks = [rank_of_host[host] for host in gpus[:, 0].tolist()]
    return gpus[np.argsort(first_ranks)]


def scale_up_rates(workload: Workload, topology: LeafSpine | Graph) -> FloatArray:
    """Return bytes per second [host] within a server; the NICs of one GPU share its rate."""
    rates = np.full(len(topology.host_names()), scale_up_rate(topology))
    for collective in filter(workload.shares_gpus, workload.collectives):
        gpus = gpu_ports(collective, topology, int(1 / workload.gpus_per_nic))
        shared_rate = scale_up_rate(topology) / gpus.shape[1]
        earlier_rates = rates[gpus]
        rates[gpus] = np.minimum(earlier_rates, shared_rate)  # Jobs may have NICs in common.
    return rates


def uses_only_nvlink(collective: Collective, topology: LeafSpine | Graph) -> bool:
    """Return whether all ranks are in one server, and their traffic bypasses the NICs."""
    bypasses_nics = collective.per_nic or topology.rails or topology.domains
    return bool(bypasses_nics) and len(rank_ports(collective, topology)) == 1


def channel_ports(servers: list[IntArray], topology: LeafSpine | Graph) -> IntArray:
    """Return host[server, channel], given the hosts that each server uses.

    NCCL takes the least number of channels that any node has (`initTransportsRank`, init.cc).
    """
    if isinstance(topology, LeafSpine) and topology.spines == 0:
        # Without spines, a channel stays on one leaf, on which every server needs a host.
        leaf = host_leaves(topology)
        common_leaves = list(set.intersection(*(set(leaf[hosts]) for hosts in servers)))
        if common_leaves:
            servers = [hosts[np.isin(leaf[hosts], common_leaves)] for hosts in servers]

    channels = min(map(len, servers))
    return np.array([hosts[:channels] for hosts in servers])


def with_nccl_traffic(collective: Collective, topology: LeafSpine | Graph) -> Collective:
    """Return a validated collective with the default of `per_nic` filled in, where that matters.

    The default is true, as in NCCL, unless the user has asked for a single channel by a `stride`.
    """
    if collective.per_nic is not None or not _per_nic_matters(collective, topology):
        return collective
    if not _asks_for_single_channel(collective):
        return collective.model_copy(update={"per_nic": True})

    # A stored instance does not show whether a field was written or took its default, which for
    # `stride` is 1. Only for this value must the request be recorded in `per_nic`.
    if collective.stride == 1:
        return collective.model_copy(update={"per_nic": False})
    return collective


def _per_nic_matters(collective: Collective, topology: LeafSpine | Graph) -> bool:
    """Return whether `per_nic` would add channels, or take traffic off the fabric."""
    servers = rank_ports(collective, topology)
    if max(map(len, servers)) == 1:
        return False  # With one NIC per server, it can do neither.

    adds_channels = len(servers) > 1 and collective.algorithm in ONCE_PER_NIC

    # A fabric with rails (rail k connects the k-th NIC of every server) never carries the traffic
    # within a server, with or without `per_nic`.
    removes_local_traffic = topology.rails is None
    return adds_channels or removes_local_traffic


def _asks_for_single_channel(collective: Collective) -> bool:
    """Return whether the user has written a `stride`, which selects one ring or tree."""
    return collective.algorithm in ONCE_PER_NIC and "stride" in collective.model_fields_set


def traffic_notes(collective: Collective, topology: LeafSpine | Graph) -> Iterator[str]:
    """Yield notes on the server that limits the channels, and on deviations from real NCCL."""
    if not collective.per_nic:
        return
    servers = rank_ports(collective, topology)
    if len(servers) == 1:
        return

    # `domains` lists the NVLink domains that span several machines.
    if topology.domains and len(servers) > 2:
        yield (
            "The time may be too short on many NVLink domains: a measured all-reduce took 1.15 "
            "times the prediction on 2 NVL72 racks, and 2.4 times on 20."
        )

    smallest = min(servers, key=len)
    largest = max(servers, key=len)
    if runs_per_nic(collective) and len(smallest) < len(largest):
        channels = channel_ports(servers, topology).shape[1]
        copies = counted(channels, collective.algorithm.replace("_", " "))
        yield (
            f"As in NCCL, the collective runs as {copies}, one per NIC. The "
            f"{'NVLink domain' if topology.domains else 'server'} of "
            f"`{topology.host_names()[int(smallest[0])]}` has the fewest; `ranks` can leave it out."
        )

    # Under `direct`, ranks send straight to each other, and so also between different rails.
    if collective.algorithm == "direct" and _has_undeclared_rails(topology, largest):
        yield (
            "Messages change rails on the fabric. With NVLink, NCCL's PXN does that within the "
            f"server: set `topology.rails: {{count: {len(largest)}}}`."
        )


def _has_undeclared_rails(topology: LeafSpine | Graph, server_hosts: IntArray) -> bool:
    """Return whether each NIC of a server has its own leaf, although `rails` is not given."""
    if isinstance(topology, Graph) or topology.rails:
        return False
    leaves = set(host_leaves(topology)[server_hosts])
    return len(server_hosts) > 1 and len(leaves) == len(server_hosts)
