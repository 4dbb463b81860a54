"""The rates and latencies between the pools, and between the GPUs, that a job has."""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass

from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import (
    ExpansionError,
    Network,
    fastest_network,
    link_notes,
    network_of,
    working_pools,
)
from planner.models.descriptions.hardware import Link


@dataclass(frozen=True)
class Route:
    """The path between two pools on one fabric, used by all their nodes together."""

    ends: tuple[Network, Network]
    bandwidth: float
    """Achieved bytes per second, one way: the least of both pools' NICs and the trunk."""
    trunk: float
    """Bytes per second; infinite where there is none."""
    latency: float
    """Seconds, one way."""

    @property
    def notes(self) -> list[str]:
        """What was approximated of the fabric."""
        return network_notes(self.ends)


@dataclass(frozen=True)
class Interconnect:
    """Nodes of one size, with the achieved rates of the slowest, in bytes per second one way."""

    pools: tuple[Pool, ...]
    gpu_bandwidth: float | None
    """Of a GPU within its node; `None` for nodes of one GPU."""
    node_bandwidth: float | None
    """Of a node to the others; `None` for a single node."""
    nic_bandwidth: float | None
    """Of one GPU to other nodes, while the rest of its node is idle; `None` for a single node."""
    notes: list[str]

    @property
    def gpus_per_node(self) -> int:
        """GPUs of every node."""
        return self.pools[0].gpus_per_node


def device_names(hosts: Sequence[str], count: int) -> list[str]:
    """Return names for the `count` GPUs or NICs of each host: `gpu01/0`, or `gpu01` for one."""
    if count == 1:
        return list(hosts)
    return [f"{host}/{device}" for host in hosts for device in range(count)]


def gpu_bandwidth(pool: Pool) -> float | None:
    """Return the bytes per second that a GPU achieves in its NVLink domain, if it has peers."""
    if pool.gpus_per_domain == 1 or pool.gpu.link_bandwidth is None:
        return None
    return pool.gpu.link_bandwidth * pool.fit.link_efficiency


def network_notes(networks: Sequence[Network]) -> list[str]:
    """Return, each once, what is approximated when these networks are taken as one rate each."""
    notes = [note for network in networks for note in network.notes]
    notes += [
        f"Of the efficiency curves on `{nic.fabric}`, the value at the largest size is used for "
        f"all transfers: {nic.large_efficiency:.0%}."
        for nic in (network.nic for network in networks)
        if not isinstance(nic.efficiency, float)
    ]
    return list(dict.fromkeys(notes))


def links_between(cluster: Cluster, one: Pool, other: Pool, fabric: str) -> list[Link]:
    """Return the entries of `links` that apply to two pools on a fabric."""
    ends = {one.name, other.name}
    return [
        link for link in cluster.links if {link.a, link.b} == ends and link.fabric in (None, fabric)
    ]


def route_between(cluster: Cluster, one: Pool, other: Pool) -> Route | None:
    """Return the fastest path between two pools; `None` if they share no working fabric."""
    routes = []
    for nics in itertools.product(one.nics, other.nics):
        if nics[0].fabric != nics[1].fabric or not all(nic.count for nic in nics):
            continue
        links = links_between(cluster, one, other, nics[0].fabric)
        if any(link.down for link in links):
            continue
        ends = (network_of(cluster, nics[0]), network_of(cluster, nics[1]))
        trunk = min((link.trunk for link in links if link.trunk), default=math.inf)
        bandwidth = min(one.nodes * ends[0].achieved, other.nodes * ends[1].achieved, trunk)
        distance = max((link.latency for link in links), default=0.0)
        latency = max(nic.one_way_latency for nic in nics) + distance
        routes.append(Route(ends, bandwidth, trunk, latency))
    return max(routes, key=lambda route: (route.bandwidth, -route.latency), default=None)


def required_route(cluster: Cluster, one: Pool, other: Pool) -> Route:
    """Return the fastest path between two pools; raises `ExpansionError` if there is none."""
    route = route_between(cluster, one, other)
    if route is None:
        message = f"the pools `{one.name}` and `{other.name}` share no working fabric"
        fix = f"Give both NICs on one fabric, or select one with `pool: {one.name}`."
        raise ExpansionError("cluster.pools", message, fix)
    return route


def interconnect(cluster: Cluster) -> Interconnect:
    """Return the rates for a problem that has only equal nodes and no trunks."""
    pools = working_pools(cluster)
    first = pools[0]
    select = f"Select one pool with `pool: {first.name}`."
    if len({pool.gpus_per_node for pool in pools}) > 1:
        message = "this problem needs the same number of GPUs on every node, but the pools differ"
        raise ExpansionError("cluster.pools", message, select)
    notes = [note for pool in pools for note in link_notes(pool)]
    inside = min(filter(None, map(gpu_bandwidth, pools)), default=None)
    if len(pools) == 1 and first.nodes == 1:
        return Interconnect(pools, inside, None, None, notes)
    if len(pools) == 1 and first.nodes <= first.nodes_per_domain and inside is not None:
        return Interconnect(pools, inside, inside * first.gpus_per_node, inside, notes)

    networks = [fastest_network(cluster, pool) for pool in pools if pool.nodes > 1]
    for one, other in itertools.combinations(pools, 2):
        route = required_route(cluster, one, other)
        if route.bandwidth == route.trunk:
            message = f"this problem cannot model the trunk from `{one.name}` to `{other.name}`"
            raise ExpansionError("cluster.links", message, select)
        networks += route.ends
    notes += network_notes(networks)
    if len(pools) > 1:
        notes.append("All nodes are assumed to have the link rates of the slowest pool.")
    if any(pool.gpus_per_domain > pool.gpus_per_node for pool in pools):
        notes.append(
            "The job spans several NVLink domains: all traffic that leaves a node is assumed "
            "to use its NICs, so predicted times may be too long."
        )
    node_bandwidth = min(network.achieved for network in networks)
    # A GPU sends through one NIC, or through its share of them where it has several.
    nic_bandwidth = min(
        network.achieved / min(network.nic.count, first.gpus_per_node) for network in networks
    )
    return Interconnect(pools, inside, node_bandwidth, nic_bandwidth, notes)
