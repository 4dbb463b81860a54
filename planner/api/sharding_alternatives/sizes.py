"""The other cluster sizes to try for a sharding, and the overrides that select them.

The overrides apply to the fields as the user wrote them, which `for_change` returns.
"""

from typing import TYPE_CHECKING, Any, NamedTuple

from planner.catalog import get
from planner.loading.changes.written import for_change
from planner.loading.documents.tree import inside
from planner.loading.load import load_instance
from planner.loading.shared.expand import descriptions_in
from planner.models.base.errors import InputError
from planner.models.base.readable import counted
from planner.models.descriptions.expansion import given_at

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding

MOST_GROWTH = 64
"""Clusters are tried up to this multiple of the given one."""


class ClusterSize(NamedTuple):
    """A number of nodes, with words for it such as `on 64 devices`."""

    nodes: int
    label: str


def resizing_overrides(instance: "HierarchicalSharding", nodes: int) -> dict[str, Any]:
    """Return the overrides that set the number of nodes."""
    from planner.models.hierarchical_sharding.variants.scenarios import node_counts

    cluster = for_change(instance).get("cluster")
    if cluster is None:  # The user described the machine under `topology`.
        _, overrides = next(node_counts(instance, counts=(nodes,)))
        return overrides

    # A cluster that lists its pools has a size for each pool, unless it also selects `nodes`.
    lists_pools = inside(cluster, "pools") and "nodes" not in cluster
    return {"cluster.pools[*].nodes" if lists_pools else "cluster.nodes": nodes}


def one_node_overrides(instance: "HierarchicalSharding") -> dict[str, Any]:
    """Return the overrides that select the job's first node, if its `cluster` has several."""
    written = for_change(instance)
    cluster = descriptions_in(written, get(instance.problem)).cluster
    if cluster is None or "topology" in written:
        return {}

    pool = next(pool for pool in cluster.selected if pool.nodes)  # A sharding has only one.
    if pool.nodes == 1:
        return {}
    if cluster.hosts:
        return {"cluster.hosts": [pool.hosts[0]]}
    if len(cluster.selected) > 1:  # `nodes` alone would also resize the pools that are down.
        return {"cluster.pool": pool.name, "cluster.nodes": 1}
    return {"cluster.nodes": 1}


def larger_sizes(instance: "HierarchicalSharding") -> list[ClusterSize]:
    """Return the larger clusters over whose devices the batch divides evenly, smallest first."""
    written = for_change(instance)
    devices = instance.view.machine.devices
    try:
        one_node = load_instance(instance, overrides=resizing_overrides(instance, 1))
        devices_per_node = one_node.view.machine.devices
    except InputError:
        return []

    # A job that pads its batch, or that states none, runs on any number of devices.
    batch = None if given_at(written, "job.pad") else given_at(written, "job.global_batch")

    sizes = []
    most_nodes = MOST_GROWTH * devices // devices_per_node
    for nodes in range(devices // devices_per_node + 1, most_nodes + 1):
        device_count = nodes * devices_per_node
        if not batch or int(batch) % device_count == 0:
            sizes.append(ClusterSize(nodes, f"on {counted(device_count, 'device')}"))
    return sizes
