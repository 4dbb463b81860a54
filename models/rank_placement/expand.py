"""Derives `topology`, the candidate nodes and their pools from the shared `cluster`."""

from collections.abc import Mapping
from typing import Any

from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.expansion import Expansion, given_at
from planner.models.descriptions.job import Job
from planner.models.descriptions.levels import dividing
from planner.models.descriptions.transformer import Transformer
from planner.models.topologies.fabrics.expand import job_domains, job_nodes, topology_of


def expand(
    cluster: Cluster | None, model: Transformer | None, job: Job | None, given: Mapping[str, Any]
) -> Expansion:
    """Return the fields that the cluster implies; `given` has those that the user wrote."""
    expansion = Expansion()
    if cluster is None:
        return expansion

    asks_for_groups = given_at(given, "topology.kind") == "groups"
    if asks_for_groups or (cluster.groups and not cluster.fabrics):
        _add_groups(expansion, cluster, given)
    else:
        topology_of(expansion, cluster, given)

    _add_domains(expansion, cluster, given)
    _add_pools(expansion, cluster)
    return expansion


def _add_groups(expansion: Expansion, cluster: Cluster, given: Mapping[str, Any]) -> None:
    """Use the scheduler's groups as the topology."""
    levels = [
        {name: list(hosts) for name, hosts in level.items()}
        for level in (cluster.groups, *cluster.further_groups)
    ]

    # Only the levels that divide the job's nodes are compared, but there must be one.
    first, *further = dividing(levels, job_nodes(cluster)) or levels[:1]
    expansion.fields["topology"] = {"kind": "groups", "groups": first, "further_groups": further}
    if given_at(given, "workload.training.hosts") is None:
        expansion.fields["workload"] = {"training": {"hosts": job_nodes(cluster)}}

    expansion.sources |= {"topology": "cluster.groups", "workload": "cluster"}
    expansion.uses.add("cluster")


def _add_domains(expansion: Expansion, cluster: Cluster, given: Mapping[str, Any]) -> None:
    """Add the NVLink domains that span several of the job's nodes."""
    domains = job_domains(cluster)
    if not domains:
        return

    # Domains change the objective from time to traffic. Version 1 must keep its meaning, and
    # `routing` applies only to a time.
    if given.get("schema_version") == 1 or "routing" in given:
        expansion.notes.append(
            "NVLink between nodes is not modelled; it needs `schema_version: 2` and no `routing`."
        )
    else:
        expansion.fields["topology"].setdefault("domains", domains)


def _add_pools(expansion: Expansion, cluster: Cluster) -> None:
    """Let only equal nodes change places, since a layout is planned for the GPUs of each stage."""
    kinds = [(pool.gpu, pool.gpus_per_node) for pool in cluster.selected]
    hosts_by_kind: dict[int, list[str]] = {}  # The key is the first pool of that kind.
    for kind, pool in zip(kinds, cluster.selected, strict=True):
        hosts_by_kind.setdefault(kinds.index(kind), []).extend(pool.host_names)

    pools = [hosts for hosts in hosts_by_kind.values() if hosts]
    if len(pools) > 1:
        expansion.fields["limits"] = {"pools": pools}
        expansion.sources["limits"] = "cluster.pools"
