"""Expands the shared `cluster` description into a topology and the hosts of the job's ranks.

A user may describe GPU servers and their fabric as a `cluster` instead of writing `topology`. This
module derives the fields that the user would otherwise write: the topology, its servers and NVLink
domains, the `ranks` of a collective, and `gpus_per_nic`. Each NIC (port) of a node becomes a host.

`given` is the user's file before validation, so its values may have any type. The results are
collected in an `Expansion`. Its `fields` are defaults, which the user's own values override. Its
`rewritten` sections replace what the user wrote.
"""

import itertools
from collections.abc import Iterable, Mapping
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
from planner.models.flow_splitting.input.ranks import ONCE_PER_NIC
from planner.models.flow_splitting.input.workload import nccl_algorithm
from planner.models.topologies.fabrics.expand import (
    JobFabric,
    job_domains,
    scale_up_of,
    topology_of,
)
from planner.models.topologies.fabrics.servers import usual_ports

_RANK_FIELDS = ("ranks", "offset", "stride", "placement")
"""The fields with which a collective chooses its hosts."""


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

    # The answer lists the links' payload rate among its assumptions, so it needs no note here.
    fabric = topology_of(expansion, cluster, given, notes_rate=False)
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
        _add_ranks(expansion, fabric, given)
        _add_gpus_per_nic(expansion, cluster, fabric, given)
    return expansion


def _is_version_1(given: Mapping[str, Any]) -> bool:
    """Return whether the file has schema version 1.

    Such files get fewer fields, because a new field would change the digest by which their stored
    results identify the instance.
    """
    return bool(given.get("schema_version") == 1)


def _require_routable_nics(cluster: Cluster) -> None:
    """Raise `ExpansionError` if the job has NICs on a network that chooses its own paths."""
    for pool in cluster.selected:
        for nic in pool.nics:
            if not nic.count or nic.nccl_network:
                continue
            message = f"the network chooses the paths of `{nic.protocol}` NICs on `{nic.fabric}`"
            fix = "To plan for another fabric, give these NICs `count: 0`."
            raise ExpansionError("cluster.pools", message, fix)


def _add_gpus_per_nic(
    expansion: Expansion, cluster: Cluster, fabric: JobFabric, given: Mapping[str, Any]
) -> None:
    """Make every GPU a rank where nodes have more or fewer NICs than GPUs."""
    nics = usual_ports(fabric.servers)
    gpus_per_nic = max(pool.gpus_per_node for pool in working_pools(cluster)) / nics
    if gpus_per_nic == 1 or given_at(given, "workload.gpus_per_nic"):
        return

    # In version 1 a NIC stays one rank, and on a single node no traffic runs between nodes. In
    # these cases the field is only suggested.
    if _is_version_1(given) or len(fabric.servers) == 1:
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

    if _is_version_1(given) and not _servers_matter(topology, fabric, given):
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
    stride = collective.get("stride")
    if isinstance(stride, int):
        if collective.get("algorithm") in ONCE_PER_NIC:
            return False  # Writing a `stride` asks for a single ring or tree.
        return stride < nics_per_server

    ranks = collective.get("ranks")
    if isinstance(ranks, list | tuple):
        return _share_a_server(ranks, fabric)
    return nics_per_server > 1  # The ranks are not named, so they may be any of the NICs.


def _share_a_server(ranks: Iterable[object], fabric: JobFabric) -> bool:
    """Return whether any two of these NICs are in the same server."""
    hosts = set(map(str, ranks))
    return any(len(hosts.intersection(ports)) > 1 for ports in fabric.servers.values())


def _add_ranks(expansion: Expansion, fabric: JobFabric, given: Mapping[str, Any]) -> None:
    """Make the ranks of the collective refer to the job's NICs."""
    collective = given_at(given, "workload.collective")
    if isinstance(collective, Mapping) and not any(key in collective for key in _RANK_FIELDS):
        _use_all_nics(expansion, fabric)
    elif fabric.is_cabled:
        # A cabled fabric lists its own hosts. The user's choice must skip those outside the job.
        _list_chosen_nics(expansion, fabric, given)
    else:
        expansion.notes.append(
            f"`ranks`, `offset` and `stride` count the job's {len(fabric.ports):,} NICs node by "
            "node, in the order of the leaves."
        )


def _use_all_nics(expansion: Expansion, fabric: JobFabric) -> None:
    """List all the job's NICs as the `ranks`, unless the default is equivalent.

    The default is all hosts of the fabric, leaf by leaf.
    """
    has_only_job_hosts = not fabric.is_cabled
    if has_only_job_hosts and _leaves_keep_node_order(expansion.fields["topology"], fabric):
        return
    expansion.fields["workload"] = {"collective": {"ranks": fabric.ports}}


def _leaves_keep_node_order(topology: Mapping[str, Any], fabric: JobFabric) -> bool:
    """Return whether the nodes' first NICs, read leaf by leaf, are in the order of the nodes."""
    nics_per_node = max(map(len, fabric.servers.values()))
    first_nics = fabric.ports[::nics_per_node]
    first_nic_set = set(first_nics)
    hosts_by_leaf = itertools.chain(*topology["hosts"].values())
    return [host for host in hosts_by_leaf if host in first_nic_set] == first_nics


def _list_chosen_nics(expansion: Expansion, fabric: JobFabric, given: Mapping[str, Any]) -> None:
    """Replace `ranks`, `offset` and `stride` by the list of the job's NICs that they select."""
    workload = given["workload"]
    collective = workload.get("collective")
    if not isinstance(collective, Mapping) or "placement" in collective:
        expansion.notes.append(
            "With `jobs` or `placement`, a collective counts all hosts of the fabric, also those "
            "outside the selected nodes. List its `ranks` to choose others."
        )
        return

    ranks = _chosen_nics(collective, fabric)
    if ranks is None:
        return
    rewritten = {key: value for key, value in collective.items() if key not in _RANK_FIELDS}

    # The list replaces the stride, so what a stride implies must be written out.
    is_each_rank_one_gpu = collective.get("stride", 1) > 1
    if is_each_rank_one_gpu:
        workload = {"gpus_per_nic": 1, **workload}
    if _asks_for_single_copy(collective, given) and _share_a_server(ranks, fabric):
        rewritten.setdefault("per_nic", False)  # For such ranks, it would be on by default.

    expansion.rewritten["workload"] = {**workload, "collective": rewritten | {"ranks": ranks}}
    expansion.notes.append(
        f"`ranks`, `offset` and `stride` count the job's {len(fabric.ports):,} NICs node by node."
    )


def _chosen_nics(collective: Mapping[str, Any], fabric: JobFabric) -> list[str] | None:
    """Return the job's NICs that `offset`, `stride` and a number of `ranks` select.

    The result is `None` if the ranks are named, or if a value is invalid; validation reports that.
    """
    offset = collective.get("offset", 0)
    stride = collective.get("stride", 1)
    count = collective.get("ranks")
    is_count = count is None or _is_integer_from(count, 1)
    if not (is_count and _is_integer_from(offset, 0) and _is_integer_from(stride, 1)):
        return None

    candidates = fabric.ports[offset::stride]
    if len(candidates) < (count or 1):
        message = f"`offset` and `stride` leave {len(candidates):,} of the job's NICs for the ranks"
        fix = "Select more nodes, or lower `ranks`, `offset` or `stride`."
        raise ExpansionError("workload.collective", message, fix, code="out-of-range")
    return candidates[:count]


def _asks_for_single_copy(collective: Mapping[str, Any], given: Mapping[str, Any]) -> bool:
    """Return whether the collective is a ring or tree with a `stride`, which runs only once."""
    operation = collective.get("operation")
    default_algorithm = "direct" if _is_version_1(given) else nccl_algorithm(operation)
    algorithm = collective.get("algorithm") or default_algorithm
    return "stride" in collective and algorithm in ONCE_PER_NIC


def _is_integer_from(value: object, minimum: int) -> bool:
    return type(value) is int and value >= minimum
