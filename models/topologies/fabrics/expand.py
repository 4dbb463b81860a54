"""Derives the field `topology` from the user's `cluster`.

A `cluster` lists pools of nodes with their NICs, and the fabrics that these connect to. The job
runs on the fastest fabric that all its nodes share, and each of its NICs becomes a host of the
topology. Line rates are multiplied by the NICs' efficiency, so the topology holds payload rates.

The derived fields are added to an `Expansion`, with notes for the user. Throughout, `given` is what
the user wrote in the instance, and `topology` is the field that is being derived.
`given_at(fields, "a.b")` reads a nested field, or returns `None`. `quantity` writes a number with
its unit, as a user would.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import ValidationError

from planner.models.base.quantities import RATE
from planner.models.descriptions.cluster import Cluster, Pool, PoolNic
from planner.models.descriptions.expansion import (
    Expansion,
    common_path,
    given_at,
    link_notes,
    nic_rate_path,
    quantity,
    working_pools,
)
from planner.models.descriptions.fabric import Fabric
from planner.models.descriptions.routes import (
    device_names,
    gpu_bandwidth,
)
from planner.models.topologies.fabrics.payload import common_nic, payload_share, with_payload_rates
from planner.models.topologies.fabrics.wiring import hosts_by_leaf

_EXCLUDED_BY = {
    "hosts": ("hosts", "servers", "host_rates"),
    "hosts_per_leaf": ("hosts", "servers", "host_rates"),
    "spines": ("spine_groups",),
    "spine_groups": ("spines", "link_rate", "parallel_links"),
}
"""A field of the user's `topology`, and the derived fields that it excludes."""


@dataclass(frozen=True)
class JobFabric:
    """The job's part of the topology that `topology_of` derives."""

    servers: dict[str, tuple[str, ...]]
    """The ports of each node, in rank order; empty on a graph without hosts."""
    is_cabled: bool
    """Whether the fabric lists its hosts; the topology then also has those outside the job."""

    @property
    def ports(self) -> list[str]:
        """The hosts of the topology that the job has, node by node."""
        return [port for ports in self.servers.values() for port in ports]


def topology_of(
    expansion: Expansion, cluster: Cluster, given: Mapping[str, Any], *, notes_rate: bool = True
) -> JobFabric:
    """Add `topology` to the expansion, and the `hosts` of a `workload.training` that has none.

    With `notes_rate`, the user is told if links carry less than their line rate. Raises
    `ExpansionError` unless one fabric connects the job's nodes.
    """
    pools = working_pools(cluster)  # The pools in which the job has nodes.
    nic = common_nic(expansion, cluster, pools)  # One node's NICs on the job's fabric.
    fabric = cluster.fabrics.get(nic.fabric) or _non_blocking(expansion, nic)

    efficiency = payload_share(cluster)
    fabric_fields = fabric.model_dump(mode="json", exclude_defaults=True)
    topology = with_payload_rates(fabric_fields, efficiency)
    if nic.protocol == "ib":
        topology["protocol"] = "ib"
    if efficiency < 1 and notes_rate:
        expansion.notes.append(
            f"NICs and links of `{nic.fabric}` carry {efficiency:.0%} of their line "
            "rate: the NICs' `efficiency` for large transfers."
        )

    # With rails, the k-th NIC of every node connects to a leaf of rail k. If the user's own
    # `topology` has rails, the hosts are wired to those.
    if isinstance(given_rails := given_at(given, "topology.rails"), dict):
        fabric = fabric.model_copy(update={"rails": given_rails})
        topology.setdefault("rails", {})

    # Find the ports of each of the job's nodes.
    nodes = job_nodes(cluster)
    servers: dict[str, tuple[str, ...]] = {}
    cabled = fabric.cabled
    if cabled is not None:
        # The fabric lists its hosts, and is used as it is cabled.
        servers = {node: cabled.ports[node] for node in nodes}
        if _lacks_nic_rate(fabric, topology):
            topology |= _pool_rates(cluster, nic, servers, efficiency, topology)
        _complete_rails(topology, pools, rail_count=max(map(len, cabled.ports.values())))
        expansion.notes += _intra_node_notes(topology, pools, nic, given)
    elif fabric.kind == "graph":
        expansion.notes.append("A `graph` is used as written: the pools add no hosts to it.")
    else:
        # The fabric lists no hosts, so the NICs of the pools are attached to its leaves.
        ranked_nodes = _in_rank_order(nodes, pools, given)
        servers = {node: tuple(device_names([node], nic.count)) for node in ranked_nodes}
        topology["hosts"] = hosts_by_leaf(cluster, _with_given_leaves(fabric, given), nic)
        topology.pop("hosts_per_leaf", None)
        topology["nic_rate"] = quantity(nic.bandwidth * efficiency, RATE)
        if _is_training(given) and nic.count > 1:
            topology["servers"] = {node: list(ports) for node, ports in servers.items()}

        _complete_rails(topology, pools, rail_count=nic.count)
        expansion.notes += _intra_node_notes(topology, pools, nic, given)
        _drop_foreign_ports(topology, cluster, nic)

    topology = _without_excluded(topology, given)
    expansion.fields["topology"] = topology
    if "hosts" in topology and _is_training_without_hosts(given):
        expansion.fields["workload"] = {"training": {"hosts": nodes}}

    _add_sources(expansion, cluster, nic)

    # Record that the rates of these lists were scaled, and that `cluster` had an effect.
    expansion.efficiencies |= {"topology.links": efficiency, "topology.arcs": efficiency}
    expansion.uses.add("cluster")
    return JobFabric(servers, is_cabled=cabled is not None)


def _is_training(given: Mapping[str, Any]) -> bool:
    """Return whether the workload is a training job."""
    return isinstance(given_at(given, "workload.training"), Mapping)


def _is_training_without_hosts(given: Mapping[str, Any]) -> bool:
    """Return whether the workload is a training job that does not name its hosts."""
    return _is_training(given) and "hosts" not in given_at(given, "workload.training")


def _in_rank_order(
    nodes: list[str], pools: tuple[Pool, ...], given: Mapping[str, Any]
) -> list[str]:
    """Return the job's nodes by rank: `nodes` for a training job, and otherwise pool by pool."""
    if _is_training(given):
        return nodes
    return [host for pool in pools for host in pool.host_names]


def _lacks_nic_rate(fabric: Fabric, topology: Mapping[str, Any]) -> bool:
    """Return whether a fabric that lists its hosts says nothing about the rate of their NICs."""
    if fabric.kind == "graph":
        return False  # The links of a graph include those of its hosts.
    return topology.get("nic_rate") is None


def _without_excluded(topology: dict[str, Any], given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the derived topology without the fields that the user's own ones exclude."""
    for written, excluded in _EXCLUDED_BY.items():
        if given_at(given, f"topology.{written}") is not None:
            topology = {key: value for key, value in topology.items() if key not in excluded}
    return topology


def _add_sources(expansion: Expansion, cluster: Cluster, nic: PoolNic) -> None:
    """Record which field of `cluster` an error in each derived field should point to.

    This is the fabric, except for the rates that the fabric omits, which come from the pools.
    """
    nic_rate = nic_rate_path(cluster, nic)
    gpu_rate = common_path(cluster, "gpu.link_bandwidth")
    from_pools = {
        "nic_rate": nic_rate,
        "host_rates": "cluster.pools",
        "scale_up_rate": gpu_rate,
        "rails.scale_up_rate": gpu_rate,
    }
    expansion.sources["workload"] = "cluster"

    fabric_fields = {}
    if (fabric := cluster.fabrics.get(nic.fabric)) is None:
        expansion.sources |= {"topology": "cluster", "topology.link_rate": nic_rate}
    else:
        expansion.sources["topology"] = f'cluster.fabrics["{nic.fabric}"]'
        fabric_fields = fabric.model_dump(exclude_defaults=True)
    for name, source in from_pools.items():
        if given_at(fabric_fields, name) is None:
            expansion.sources[f"topology.{name}"] = source


def job_nodes(cluster: Cluster) -> list[str]:
    """Return the names of the job's nodes: in the order of `cluster.hosts`, else pool by pool.

    `cluster.hosts` is the user's optional list of these nodes. `cluster.selected` holds the pools,
    each restricted to the job's nodes.
    """
    return list(cluster.hosts) or [host for pool in cluster.selected for host in pool.host_names]


def job_domains(cluster: Cluster) -> dict[str, list[str]]:
    """Return the job's nodes in each NVLink domain in which it has several."""
    domains: dict[str, list[str]] = {}
    for selection in cluster.selected:
        pool = next(each for each in cluster.pools if each.name == selection.name)
        job_hosts = set(selection.host_names)

        # A domain is a run of `nodes_per_domain` consecutive nodes. If the job names its nodes in
        # `hosts`, positions are counted in the whole pool, and otherwise among the selected nodes.
        in_order = pool.host_names if cluster.hosts else selection.host_names
        for position, host in enumerate(in_order):
            if host in job_hosts:
                name = f"{pool.name}-domain{position // pool.nodes_per_domain}"
                domains.setdefault(name, []).append(host)

    return {name: hosts for name, hosts in domains.items() if len(hosts) > 1}


def _pool_rates(
    cluster: Cluster,
    nic: PoolNic,
    servers: Mapping[str, tuple[str, ...]],
    efficiency: float,
    topology: Mapping[str, Any],
) -> dict[str, Any]:
    """Return the NIC rates from the pools, for a fabric that has none.

    `nic_rate` is the default, and `host_rates` has the rate of each host that differs from it.
    """
    differing: dict[str, Any] = {}
    for node, node_nic in cluster.nics_on(nic.fabric).items():
        if node_nic.bandwidth != nic.bandwidth:
            rate = quantity(node_nic.bandwidth * efficiency, RATE)
            differing |= dict.fromkeys(servers[node], rate)

    return {
        "nic_rate": quantity(nic.bandwidth * efficiency, RATE),
        "host_rates": differing | topology.get("host_rates", {}),
    }


def _non_blocking(expansion: Expansion, nic: PoolNic) -> Fabric:
    """Return one switch per rail; no traffic reaches the spine, which a topology must have."""
    expansion.notes.append(
        f"`{nic.fabric}` is not listed in the cluster's `fabrics`, so it is assumed "
        "non-blocking: each rail is one switch, and there are no paths to choose."
    )
    rails = {"rails": {"count": nic.count}} if nic.count > 1 else {}
    switches = {"leaves": nic.count, "spines": 1, "link_rate": quantity(nic.bandwidth, RATE)}
    return Fabric.model_validate({"kind": "leaf_spine", **switches, **rails})


def _with_given_leaves(fabric: Fabric, given: Mapping[str, Any]) -> Fabric:
    """Return the fabric with the user's `topology.leaves`, so that the hosts are wired to those."""
    fields = {"kind": fabric.kind, "leaves": given_at(given, "topology.leaves")}
    try:
        leaves = Fabric.model_validate(fields).leaves
    except ValidationError:
        return fabric  # The validation of `topology` reports it, with its line.
    return fabric.model_copy(update={"leaves": leaves or fabric.leaves})


def _complete_rails(topology: dict[str, Any], pools: tuple[Pool, ...], rail_count: int) -> None:
    """If there are rails, give them a default count and scale-up rate (that of NVLink)."""
    rails = topology.get("rails")
    if isinstance(rails, dict):
        topology["rails"] = {"count": rail_count} | scale_up_of(pools) | rails


def _intra_node_notes(
    topology: Mapping[str, Any], pools: tuple[Pool, ...], nic: PoolNic, given: Mapping[str, Any]
) -> list[str]:
    """Return the notes on how traffic within a node is modelled."""
    if _is_training(given):
        return []  # A training job gives its bytes per port, and has no such traffic.
    if isinstance(topology.get("rails"), dict):
        return [note for pool in pools for note in link_notes(pool)]

    has_collectives = given_at(given, "workload.collective") or given_at(given, "workload.jobs")
    if nic.count > 1 and pools[0].nodes_per_domain == 1 and not has_collectives:
        return [
            "Without `rails`, intra-node traffic is charged to the NICs, so times may be "
            "overestimated."
        ]
    return []


def scale_up_of(pools: tuple[Pool, ...]) -> dict[str, Any]:
    """Return the field `scale_up_rate` of the slowest GPUs; nothing if none has a known link."""
    rate = min(filter(None, map(gpu_bandwidth, pools)), default=None)
    return {"scale_up_rate": quantity(rate, RATE)} if rate else {}


def _drop_foreign_ports(topology: dict[str, Any], cluster: Cluster, nic: PoolNic) -> None:
    """Remove the failed ports of nodes that the job does not have, since those are no hosts."""
    ports = given_at(topology, "planes.failed_ports")
    if not isinstance(ports, list):
        return

    all_nodes = {node for pool in cluster.pools for node in pool.host_names}
    nodes_of_job = {node for pool in cluster.selected for node in pool.host_names}
    foreign_nics = set(device_names(list(all_nodes - nodes_of_job), nic.count))

    ports_of_job = [port for port in ports if str(given_at(port, "host")) not in foreign_nics]
    topology["planes"]["failed_ports"] = ports_of_job
