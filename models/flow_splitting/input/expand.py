"""Expands the shared `cluster` description into a topology and the hosts of the job's ranks."""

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
    """Return `topology`, and the hosts of a training job or the `ranks` of a collective."""
    expansion = Expansion()
    if cluster is None:
        return expansion
    for nic in (nic for pool in cluster.selected for nic in pool.nics if nic.count):
        if not nic.nccl_network:
            message = f"the network chooses the paths of `{nic.protocol}` NICs on `{nic.fabric}`"
            fix = "To plan for another fabric, give these NICs `count: 0`."
            raise ExpansionError("cluster.pools", message, fix)
    # The row `assumed` of an answer states the share of the line rate.
    fabric = topology_of(expansion, cluster, given, notes_rate=False)
    expansion.notes += [
        f"`{pool.name}` has `nodes: {pool.nodes}`; remove that to use all of its `hosts`."
        for pool in cluster.pools
        if 0 < pool.nodes < len(pool.hosts)
    ]
    collective = given_at(given, "workload.collective")
    has_ranks = isinstance(collective, Mapping) or given_at(given, "workload.jobs")
    has_own_hosts = any(given_at(given, f"topology.{key}") for key in ("hosts", "hosts_per_leaf"))
    if has_own_hosts or not fabric.servers:
        return expansion
    if domains := job_domains(cluster):
        expansion.fields["topology"].setdefault("domains", domains)
    if has_ranks or domains:
        _add_scale_up(expansion, cluster, fabric, given)
    if not has_ranks:
        return expansion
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


def _add_gpus_per_nic(
    expansion: Expansion, cluster: Cluster, fabric: JobFabric, given: Mapping[str, Any]
) -> None:
    """Make every GPU a rank where nodes have more or fewer NICs than GPUs."""
    nics = usual_ports(fabric.servers)
    share = max(pool.gpus_per_node for pool in working_pools(cluster)) / nics
    if share == 1 or given_at(given, "workload.gpus_per_nic"):
        return
    if given.get("schema_version") == 1 or len(fabric.servers) == 1:
        expansion.notes.append(
            f"A host is a NIC, not a GPU: a node has {nics}, and each sends the `size` of one "
            f"rank. To count every GPU between nodes, add `gpus_per_nic: {share:g}` to `workload`."
        )
        return
    fields = expansion.rewritten if "workload" in expansion.rewritten else expansion.fields
    fields.setdefault("workload", {}).setdefault("gpus_per_nic", share)


def _add_scale_up(
    expansion: Expansion, cluster: Cluster, fabric: JobFabric, given: Mapping[str, Any]
) -> None:
    """Add the servers and the rate within them, unless rails imply both."""
    topology = expansion.fields["topology"]
    jobs = given_at(given, "workload.jobs")
    owners = [given.get("workload", {}), *(jobs if isinstance(jobs, list | tuple) else ())]
    collectives = (given_at(owner, "collective") for owner in owners)
    own = given.get("topology")
    if (own if isinstance(own, Mapping) and "rails" in own else topology).get("rails") is not None:
        return
    trainings = filter(None, (given_at(owner, "training") for owner in owners))
    # A training job may name single NICs, such as `gpu01/0`, as its servers.
    names_nodes = any("/" not in str(given_at(each, "hosts")) for each in trainings)
    # Version 1 gets the servers only where they matter, so that its digests stay the same.
    lacks_servers = "servers" not in topology and usual_ports(fabric.servers) > 1
    is_needed = given.get("schema_version") != 1 or (names_nodes and lacks_servers)
    is_needed |= "domains" in topology
    if not (is_needed or any(_shares_servers(each, fabric) for each in collectives)):
        return
    topology.setdefault("servers", {node: list(ports) for node, ports in fabric.servers.items()})
    pools = working_pools(cluster)
    topology |= scale_up_of(pools)
    expansion.notes += [note for pool in pools for note in link_notes(pool)]


def _shares_servers(collective: object, fabric: JobFabric) -> bool:
    """Return whether a collective, as written, may get `per_nic`; others need no new data."""
    if not isinstance(collective, Mapping):
        return False
    if collective.get("per_nic") is not None:
        return bool(collective["per_nic"])
    nics = max(map(len, fabric.servers.values()))
    if isinstance(stride := collective.get("stride"), int):
        return stride < nics and collective.get("algorithm") not in ONCE_PER_NIC
    if isinstance(ranks := collective.get("ranks"), list | tuple):
        listed = set(map(str, ranks))
        return any(len(listed.intersection(ports)) > 1 for ports in fabric.servers.values())
    return nics > 1


def _add_ranks(expansion: Expansion, fabric: JobFabric) -> None:
    """List the hosts of a collective, unless the topology implies them."""
    ranks = fabric.ports
    nics = max(map(len, fabric.servers.values()))
    if not fabric.is_cabled:
        first_nics = ranks[::nics]
        in_leaf_order = itertools.chain(*expansion.fields["topology"]["hosts"].values())
        if list(filter(set(first_nics).__contains__, in_leaf_order)) == first_nics:
            return
    expansion.fields["workload"] = {"collective": {"ranks": ranks}}


def _choose_ranks(expansion: Expansion, fabric: JobFabric, given: Mapping[str, Any]) -> None:
    """Apply `ranks`, `offset` and `stride` to the job's ports, as the topology has others too."""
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
    minima = ((offset, 0), (stride, 1), (1 if count is None else count, 1))
    if not all(type(value) is int and value >= bound for value, bound in minima):
        return  # The ranks are named, or the validation of `workload` reports the error.
    ranks = fabric.ports[offset::stride]
    if len(ranks) < (count or 1):
        message = f"`offset` and `stride` leave {len(ranks):,} of the job's NICs for the ranks"
        fix = "Select more nodes, or lower `ranks`, `offset` or `stride`."
        raise ExpansionError("workload.collective", message, fix, code="out-of-range")
    others = {key: value for key, value in collective.items() if key not in _RANK_FIELDS}
    is_version_1 = given.get("schema_version") == 1
    default = "direct" if is_version_1 else nccl_algorithm(collective.get("operation"))
    if stride > 1:  # The listed ranks no longer show that each is a single GPU.
        workload = {"gpus_per_nic": 1, **workload}
    is_single = "stride" in collective and (collective.get("algorithm") or default) in ONCE_PER_NIC
    if is_single and _shares_servers({"ranks": ranks[:count]}, fabric):
        others.setdefault("per_nic", False)
    expansion.rewritten["workload"] = {**workload, "collective": others | {"ranks": ranks[:count]}}
    expansion.notes.append(
        f"`ranks`, `offset` and `stride` count the job's {len(fabric.ports):,} NICs node by node."
    )
