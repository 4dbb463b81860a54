"""`topology`, the candidates and their pools, from the shared `cluster`."""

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
    """Return the cluster's fabric, or its scheduler groups if it has none."""
    expansion = Expansion()
    if cluster is None:
        return expansion
    if given_at(given, "topology.kind") == "groups" or (cluster.groups and not cluster.fabrics):
        stated = (cluster.groups, *cluster.further_groups)
        levels = [{name: list(hosts) for name, hosts in level.items()} for level in stated]
        first, *further = dividing(levels, job_nodes(cluster)) or levels[:1]
        topology = {"kind": "groups", "groups": first, "further_groups": further}
        expansion.fields["topology"] = topology
        if given_at(given, "workload.training.hosts") is None:
            expansion.fields["workload"] = {"training": {"hosts": job_nodes(cluster)}}
        expansion.sources |= {"topology": "cluster.groups", "workload": "cluster"}
        expansion.uses.add("cluster")
    else:
        topology_of(expansion, cluster, given)
    domains = job_domains(cluster)
    # Domains change the objective from time to traffic, and version 1 must keep its meaning.
    if domains and (given.get("schema_version") == 1 or "routing" in given):
        expansion.notes.append(
            "NVLink between nodes is not modelled; it needs `schema_version: 2` and no `routing`."
        )
    elif domains:
        expansion.fields["topology"].setdefault("domains", domains)
    # A layout is planned for the GPUs of each stage, so only equal nodes may change places.
    kinds = [(pool.gpu, pool.gpus_per_node) for pool in cluster.selected]
    pools: dict[int, list[str]] = {}
    for kind, pool in zip(kinds, cluster.selected, strict=True):
        pools.setdefault(kinds.index(kind), []).extend(pool.host_names)
    if len(listed := [hosts for hosts in pools.values() if hosts]) > 1:
        expansion.fields["limits"] = {"pools": listed}
        expansion.sources["limits"] = "cluster.pools"
    return expansion
