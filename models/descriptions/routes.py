"""The effective bandwidth and latency between the pools, nodes and GPUs of a job.

A pool is a set of identical nodes, a fabric is a switched network, and a trunk is a shared link
between two pools. A `Network` is the NICs of one node on one fabric, taken together as one rate. An
NVLink domain is a set of GPUs that are joined by NVLink, and may span several nodes.

`route_between` finds the fastest fabric between two pools. `interconnect` reduces a whole cluster
to a few rates, for problems that assume identical nodes. An "achieved" rate includes the efficiency
of the link, and "notes" tell the user what was approximated.
"""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass

from planner.models.descriptions.cluster import Cluster, Pool
from planner.models.descriptions.expansion import ExpansionError, link_notes, working_pools
from planner.models.descriptions.nics import Link
from planner.models.descriptions.node_network import Network, fastest_network, network_of


@dataclass(frozen=True)
class Route:
    """The path between two pools on one fabric, used by all their nodes together."""

    ends: tuple[Network, Network]
    """The NICs of a node in each of the two pools."""
    bandwidth: float
    """Achieved bytes per second, one way: the least of both pools' NICs and the trunk."""
    trunk: float
    """Bytes per second; infinite where there is none."""
    latency: float
    """Seconds, one way."""
    is_latency_stated: bool
    """Whether a link or a NIC gives a latency; if not, `latency` is that within one site."""

    @property
    def notes(self) -> list[str]:
        """What was approximated of the fabric."""
        return network_notes(self.ends)


@dataclass(frozen=True)
class Interconnect:
    """Nodes with equally many GPUs, and the slowest achieved rates in bytes per second one way."""

    pools: tuple[Pool, ...]
    gpu_bandwidth: float | None
    """Of a GPU within its node; `None` for nodes of one GPU."""
    node_bandwidth: float | None
    """Of a node to the others; `None` for a single node."""
    nic_bandwidth: float | None
    """Of one GPU to other nodes, while the rest of its node is idle; `None` for a single node."""
    notes: list[str]
    protocol: str | None = None
    """Of the slowest network between the nodes; `None` if they use no NICs."""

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
    for network in networks:
        nic = network.nic
        # An efficiency is either one number, or depends on the size of a transfer.
        has_efficiency_curves = not isinstance(nic.efficiency, float)
        if has_efficiency_curves:
            notes.append(
                f"Of the efficiency curves on `{nic.fabric}`, the value at the largest size is "
                f"used for all transfers: {nic.large_efficiency:.0%}."
            )
    return list(dict.fromkeys(notes))


def links_between(cluster: Cluster, one: Pool, other: Pool, fabric: str) -> list[Link]:
    """Return the entries of `links` that apply to two pools on a fabric.

    A link that names no fabric applies to all.
    """
    ends = {one.name, other.name}
    return [
        link for link in cluster.links if {link.a, link.b} == ends and link.fabric in (None, fabric)
    ]


def route_between(cluster: Cluster, one: Pool, other: Pool) -> Route | None:
    """Return the fastest path between two pools; `None` if they share no working fabric."""
    routes = []
    # Each entry of a pool's `nics` stands for `count` NICs per node on one fabric.
    for nic, other_nic in itertools.product(one.nics, other.nics):
        if nic.fabric != other_nic.fabric or not nic.count or not other_nic.count:
            continue
        links = links_between(cluster, one, other, nic.fabric)
        if any(link.down for link in links):
            continue

        network = network_of(cluster, nic)
        other_network = network_of(cluster, other_nic)
        trunk = min((link.trunk for link in links if link.trunk), default=math.inf)
        bandwidth = min(one.nodes * network.achieved, other.nodes * other_network.achieved, trunk)

        link_latency = max((link.latency for link in links), default=0.0)
        latency = max(nic.one_way_latency, other_nic.one_way_latency) + link_latency
        is_on_link = any("latency" in link.model_fields_set for link in links)
        is_stated = is_on_link or nic.latency is not None or other_nic.latency is not None
        routes.append(Route((network, other_network), bandwidth, trunk, latency, is_stated))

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
    """Return the rates for a problem that models only equal nodes and no trunks.

    Raises `ExpansionError` if the nodes differ in their number of GPUs, or a trunk is a bottleneck.
    """
    pools = working_pools(cluster)
    first = pools[0]
    fix = f"Select one pool with `pool: {first.name}`."
    if len({pool.gpus_per_node for pool in pools}) > 1:
        message = "this problem needs the same number of GPUs on every node, but the pools differ"
        raise ExpansionError("cluster.pools", message, fix)

    notes = [note for pool in pools for note in link_notes(pool)]
    gpu_rates = [gpu_bandwidth(pool) for pool in pools]
    gpu_rate = min((rate for rate in gpu_rates if rate), default=None)

    # A job on one node, or in one NVLink domain, uses no NICs.
    if len(pools) == 1 and first.nodes == 1:
        return Interconnect(pools, gpu_rate, node_bandwidth=None, nic_bandwidth=None, notes=notes)
    if len(pools) == 1 and first.nodes <= first.nodes_per_domain and gpu_rate is not None:
        node_rate = gpu_rate * first.gpus_per_node
        return Interconnect(pools, gpu_rate, node_rate, nic_bandwidth=gpu_rate, notes=notes)

    # Collect the networks within each pool and between each pair of pools.
    networks = [fastest_network(cluster, pool) for pool in pools if pool.nodes > 1]
    for one, other in itertools.combinations(pools, 2):
        route = required_route(cluster, one, other)
        is_trunk_bottleneck = route.bandwidth == route.trunk
        if is_trunk_bottleneck:
            message = f"this problem cannot model the trunk from `{one.name}` to `{other.name}`"
            raise ExpansionError("cluster.links", message, fix)
        networks += route.ends

    notes += network_notes(networks)
    if len(pools) > 1:
        notes.append("All nodes are assumed to have the link rates of the slowest pool.")
    if any(pool.gpus_per_domain > pool.gpus_per_node for pool in pools):
        notes.append(
            "The job spans several NVLink domains: all traffic that leaves a node is assumed "
            "to use its NICs, so predicted times may be too long."
        )

    slowest = min(networks, key=lambda network: network.achieved)
    # A GPU sends through one NIC, or through its share of them where it has several.
    nic_rate = min(
        network.achieved / min(network.nic.count, first.gpus_per_node) for network in networks
    )
    return Interconnect(pools, gpu_rate, slowest.achieved, nic_rate, notes, slowest.nic.protocol)
