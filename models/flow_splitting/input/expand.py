"""Expands the shared `cluster` description into a topology and the hosts of the job's ranks.

A user may describe GPU servers and their fabric as a `cluster` instead of writing `topology`. This
module derives the fields that the user would otherwise write: the topology, its servers and NVLink
domains, the `ranks` of a collective, and `gpus_per_nic`. Each NIC (port) of a node becomes a host.

`given` is the user's file before validation, so its values may have any type. The results are
collected in an `Expansion`. Its `fields` are defaults, which the user's own values override. Its
`rewritten` sections replace what the user wrote.

Files of schema version 1 get fewer fields.
"""

from collections.abc import Mapping
from typing import Any

from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.expansion import (
    Expansion,
    ExpansionError,
    given_at,
    link_notes,
    working_pools,
)
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer
from planner.models.flow_splitting.input.cluster_ranks import add_ranks, share_a_server
from planner.models.flow_splitting.input.ranks import ONCE_PER_NIC
from planner.models.topologies.fabrics.expand import (
    JobFabric,
    job_domains,
    scale_up_of,
    topology_of,
)
from planner.models.topologies.fabrics.servers import usual_ports


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return the fields that follow from `cluster`, with notes for the user.

    `model` and `job` belong to the signature that all problems share, and are not used here.
    """
    expansion = Expansion()
    if cluster is None:
        return expansion
    _require_routable_nics(cluster)

    # `topology_of` adds the topology to the expansion. In its result, `servers` maps each of the
    # job's nodes to its NICs; it is empty on a graph without hosts.
    fabric = topology_of(expansion, cluster, given, notes_rate=False)

    # A pool is a set of equal machines, with a number of `nodes` and perhaps their names, `hosts`.
    expansion.notes += [
        f"`{pool.name}` has `nodes: {pool.nodes}`; remove that to use all of its `hosts`."
        for pool in cluster.pools
        if 0 < pool.nodes < len(pool.hosts)
    ]

    # The remaining fields name the cluster's NICs, so they do not fit hosts that the user wrote.
    user_gave_hosts = any(given_at(given, f"topology.{key}") for key in ("hosts", "hosts_per_leaf"))
    if user_gave_hosts or not fabric.servers:
        return expansion

    collective = given_at(given, "workload.collective")
    has_collectives = isinstance(collective, Mapping) or given_at(given, "workload.jobs")

    # These NVLink domains span several of the job's nodes.
    domains = job_domains(cluster)
    if domains:
        expansion.fields["topology"].setdefault("domains", domains)

    may_use_nvlink = has_collectives or domains
    if may_use_nvlink:
        _add_scale_up(expansion, cluster, fabric, given)
    if has_collectives:
        add_ranks(expansion, fabric, given)
        _add_gpus_per_nic(expansion, cluster, fabric, given)
    return expansion


def _require_routable_nics(cluster: Cluster) -> None:
    """Raise `ExpansionError` if the job has NICs on a network that chooses its own paths."""
    for pool in cluster.selected:
        for nic in pool.nics:
            # Paths can be planned for the protocols that NCCL has built in: InfiniBand, RoCE and
            # TCP. `nccl_network` is `None` for any other.
            if not nic.count or nic.nccl_network:
                continue
            message = f"the network chooses the paths of `{nic.protocol}` NICs on `{nic.fabric}`"
            fix = "To plan for another fabric, give these NICs `count: 0`."
            raise ExpansionError("cluster.pools", message, fix)


def _add_gpus_per_nic(
    expansion: Expansion, cluster: Cluster, fabric: JobFabric, given: Mapping[str, Any]
) -> None:
    """Make every GPU a rank where nodes have more or fewer NICs than GPUs."""
    nics = usual_ports(fabric.servers)  # Per node; if nodes differ, the prevailing number.
    gpus_per_nic = max(pool.gpus_per_node for pool in working_pools(cluster)) / nics
    if gpus_per_nic == 1 or given_at(given, "workload.gpus_per_nic"):
        return

    # In version 1 a NIC stays one rank, as it does for the GPUs of a single node that share it. In
    # these cases the field is only suggested.
    if given.get("schema_version") == 1 or (len(fabric.servers) == 1 and gpus_per_nic > 1):
        expansion.notes.append(
            f"A host is a NIC, not a GPU: a node has {nics}, and each sends the `size` of one "
            f"rank. To count every GPU between nodes, add `gpus_per_nic: {gpus_per_nic:g}` to "
            "`workload`."
        )
        return

    # A rewritten workload replaces the user's, so the value must then be added to that one.
    fields = expansion.rewritten if "workload" in expansion.rewritten else expansion.fields
    fields.setdefault("workload", {}).setdefault("gpus_per_nic", gpus_per_nic)


def _add_scale_up(
    expansion: Expansion, cluster: Cluster, fabric: JobFabric, given: Mapping[str, Any]
) -> None:
    """Add the servers and the scale-up (NVLink) rate within them.

    A topology with `rails`, in which rail k connects the k-th NIC of every server, implies both.
    """
    topology = expansion.fields["topology"]
    rails = topology.get("rails")
    given_topology = given.get("topology")
    if isinstance(given_topology, Mapping) and "rails" in given_topology:
        rails = given_topology["rails"]
    if rails is not None:
        return

    # A file of version 1 gets the servers only if its traffic depends on them.
    if given.get("schema_version") == 1 and not _servers_matter(topology, fabric, given):
        return

    topology.setdefault("servers", {node: list(ports) for node, ports in fabric.servers.items()})
    pools = working_pools(cluster)
    topology |= scale_up_of(pools)
    for pool in pools:
        expansion.notes += link_notes(pool)


def _servers_matter(
    topology: Mapping[str, Any], fabric: JobFabric, given: Mapping[str, Any]
) -> bool:
    """Return whether the traffic depends on which NICs belong to one server."""
    if "domains" in topology:
        return True

    workloads = [given.get("workload", {})]
    jobs = given_at(given, "workload.jobs")
    if isinstance(jobs, list | tuple):
        workloads += jobs

    # A training job on whole nodes needs to know their NICs, unless the topology lists them.
    lacks_nics_of_nodes = "servers" not in topology and usual_ports(fabric.servers) > 1
    if lacks_nics_of_nodes and any(_trains_on_whole_nodes(workload) for workload in workloads):
        return True

    return any(_may_run_per_nic(given_at(workload, "collective"), fabric) for workload in workloads)


def _trains_on_whole_nodes(workload: Any) -> bool:
    """Return whether a workload is a training job that names no single NICs, such as `gpu01/0`."""
    training = given_at(workload, "training")
    return bool(training) and "/" not in str(given_at(training, "hosts"))


def _may_run_per_nic(collective: object, fabric: JobFabric) -> bool:
    """Return whether a collective, as written, may end up with its option `per_nic` on.

    With that option, a ring or tree runs once on each NIC of a server, as in NCCL, and traffic
    within a server stays off the fabric. By default it is on if a server has several of the ranks.
    """
    if not isinstance(collective, Mapping):
        return False
    if collective.get("per_nic") is not None:
        return bool(collective["per_nic"])

    nics_per_server = max(map(len, fabric.servers.values()))
    stride = collective.get("stride")  # The distance between the hosts of consecutive ranks.
    if isinstance(stride, int):
        is_ring_or_tree = collective.get("algorithm") in ONCE_PER_NIC
        if is_ring_or_tree:
            return False  # Writing a `stride` asks for a single ring or tree.
        return stride < nics_per_server  # Consecutive ranks may then share a server.

    ranks = collective.get("ranks")
    if isinstance(ranks, list | tuple) and set(fabric.ports).issuperset(map(str, ranks)):
        return share_a_server(ranks, fabric)
    return nics_per_server > 1  # The ranks are not named singly, so they may be any of the NICs.
