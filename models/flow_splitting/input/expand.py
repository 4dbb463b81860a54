"""Expands the shared `cluster` description into a topology and the hosts of the job's ranks.

A user may describe GPU servers and their fabric as a `cluster` instead of writing `topology`. This
module derives the fields that the user would otherwise write: the topology, its servers and NVLink
domains, the `ranks` of a collective, and `gpus_per_nic`. Each NIC (port) of a node becomes a host.

`given` is the user's file before validation, so its values may have any type. The results are
collected in an `Expansion`. Its `fields` are defaults, which the user's own values override. Its
`rewritten` sections replace what the user wrote. Files with `schema_version: 1` get fewer fields,
because a new field would change the digest by which their stored results identify the instance.

A fabric is cabled if it lists its own hosts, and may then include hosts outside the job. Otherwise,
the job's NICs are assigned to its leaves, and it has no other hosts.
"""

import itertools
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

    # Links carry only a share of their line rate. `topology_of` need not add a note on this,
    # because the answer already lists it among its assumptions.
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
    has_ranks = isinstance(collective, Mapping) or given_at(given, "workload.jobs")

    # Find the NVLink domains that span several of the job's nodes. With such domains or with a
    # collective, some traffic may use the scale-up links (NVLink) instead of the fabric.
    domains = job_domains(cluster)
    if domains:
        expansion.fields["topology"].setdefault("domains", domains)
    if has_ranks or domains:
        _add_scale_up(expansion, cluster, fabric, given)
    if not has_ranks:
        return expansion

    # A collective that chooses no hosts gets all NICs of the job. Otherwise, the user's choice must
    # be translated only if the fabric may also have other hosts.
    if isinstance(collective, Mapping) and not any(key in collective for key in _RANK_FIELDS):
        _add_ranks(expansion, fabric)
    elif fabric.is_cabled:
        _choose_ranks(expansion, fabric, given)
    else:
        expansion.notes.append(
            f"`ranks`, `offset` and `stride` count the job's {len(fabric.ports):,} NICs node by "
            "node, in the order of the leaves."
        )
    _add_gpus_per_nic(expansion, cluster, fabric, given)
    return expansion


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
    if given.get("schema_version") == 1 or len(fabric.servers) == 1:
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

    # Version 1 gets the servers only where they matter, so that its digests stay the same.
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

    # A training job that names whole nodes needs to know their ports, unless `topology_of` has
    # already listed them. A job that names single NICs, such as `gpu01/0`, does not.
    if "servers" not in topology and usual_ports(fabric.servers) > 1:
        for workload in workloads:
            training = given_at(workload, "training")
            if training and "/" not in str(given_at(training, "hosts")):
                return True

    return any(_shares_servers(given_at(workload, "collective"), fabric) for workload in workloads)


def _shares_servers(collective: object, fabric: JobFabric) -> bool:
    """Return whether the option `per_nic` of a collective, as written, may turn out to be on.

    This option selects NCCL's traffic: a ring or tree (the algorithms `ONCE_PER_NIC`) runs once on
    each NIC of a server, and traffic within a server stays off the fabric. If the user leaves it
    unset, it is switched on later wherever a server has several of the ranks.
    """
    if not isinstance(collective, Mapping):
        return False
    if collective.get("per_nic") is not None:
        return bool(collective["per_nic"])

    nics = max(map(len, fabric.servers.values()))
    stride = collective.get("stride")
    if isinstance(stride, int):
        # With a stride of at least `nics`, no server has two ranks. For a ring or tree, writing any
        # `stride` asks for a single copy, so the option stays off.
        return stride < nics and collective.get("algorithm") not in ONCE_PER_NIC

    ranks = collective.get("ranks")
    if isinstance(ranks, list | tuple):
        hosts = set(map(str, ranks))
        return any(len(hosts.intersection(ports)) > 1 for ports in fabric.servers.values())
    return nics > 1  # The ranks are not named, so any server with several NICs may get two.


def _add_ranks(expansion: Expansion, fabric: JobFabric) -> None:
    """List the job's NICs as the `ranks` of the collective, unless the default is equivalent."""
    ranks = fabric.ports
    if not fabric.is_cabled:
        # By default, the ranks are all hosts, leaf by leaf. No list is needed if that order has the
        # nodes in the same sequence as `ranks`. Each node is represented by its first NIC.
        nics_per_node = max(map(len, fabric.servers.values()))
        first_nics = ranks[::nics_per_node]
        first_nic_set = set(first_nics)
        hosts_by_leaf = itertools.chain(*expansion.fields["topology"]["hosts"].values())
        if [host for host in hosts_by_leaf if host in first_nic_set] == first_nics:
            return

    expansion.fields["workload"] = {"collective": {"ranks": ranks}}


def _choose_ranks(expansion: Expansion, fabric: JobFabric, given: Mapping[str, Any]) -> None:
    """Replace `ranks`, `offset` and `stride` by the list of the job's NICs that they select.

    On a cabled fabric, these fields would otherwise count hosts outside the job too.
    """
    workload = given["workload"]
    collective = workload.get("collective")
    if not isinstance(collective, Mapping) or "placement" in collective:
        expansion.notes.append(
            "With `jobs` or `placement`, a collective counts all hosts of the fabric, also those "
            "outside the selected nodes. List its `ranks` to choose others."
        )
        return

    offset = collective.get("offset", 0)
    stride = collective.get("stride", 1)
    count = collective.get("ranks")
    is_count = count is None or _is_integer_from(count, 1)
    if not (is_count and _is_integer_from(offset, 0) and _is_integer_from(stride, 1)):
        return  # The ranks are named, or the validation of `workload` reports the error.

    candidates = fabric.ports[offset::stride]
    if len(candidates) < (count or 1):
        message = f"`offset` and `stride` leave {len(candidates):,} of the job's NICs for the ranks"
        fix = "Select more nodes, or lower `ranks`, `offset` or `stride`."
        raise ExpansionError("workload.collective", message, fix, code="out-of-range")
    ranks = candidates[:count]
    rewritten = {key: value for key, value in collective.items() if key not in _RANK_FIELDS}

    # A stride has two side effects, which must be stated explicitly now that it is removed. First,
    # a stride above 1 makes each rank a single GPU.
    if stride > 1:
        workload = {"gpus_per_nic": 1, **workload}

    # Second, any written stride makes a ring or tree run once instead of once per NIC. This needs
    # `per_nic: false` if the list of ranks alone would switch that option on.
    is_version_1 = given.get("schema_version") == 1
    default_algorithm = "direct" if is_version_1 else nccl_algorithm(collective.get("operation"))
    algorithm = collective.get("algorithm") or default_algorithm
    runs_once = "stride" in collective and algorithm in ONCE_PER_NIC
    if runs_once and _shares_servers({"ranks": ranks}, fabric):
        rewritten.setdefault("per_nic", False)

    expansion.rewritten["workload"] = {**workload, "collective": rewritten | {"ranks": ranks}}
    expansion.notes.append(
        f"`ranks`, `offset` and `stride` count the job's {len(fabric.ports):,} NICs node by node."
    )


def _is_integer_from(value: object, minimum: int) -> bool:
    return type(value) is int and value >= minimum
