"""The cluster, hosts and traffic of a training plan, as fields of a network problem.

    problem: rank_placement
    cluster: {...}
    workload: {training: {hosts: "gpu[01-16]", step_time: 4.2 s, ...}}

The *site* is the cluster of the new instance: the one that the plan was made for, or the file in
the option `cluster`. Each pool of the plan is mapped to a pool of the site with as many GPUs per
node. The problem `rank_placement` chooses the order of the hosts, and may also use spare ones.
"""

import logging
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from planner.formats.fabrics.hosts import HOST_OPTIONS, selected_hosts
from planner.formats.frameworks.launch.ranks import Launch, Rank
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.loading import load_document
from planner.loading.data_files.sidecars import FolderReader
from planner.loading.shared.description_files import read_description
from planner.loading.shared.fabrics import with_cluster_rows
from planner.loading.shared.sources import ClusterSource, named_cluster
from planner.models.base.errors import CapabilityError
from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.descriptions.cluster import SELECTORS, Cluster, Pool, PoolNic
from planner.models.descriptions.hostlist import hostlist

if TYPE_CHECKING:
    from planner.models.base.instance import Instance
    from planner.results.result import Result

OPTIONS = {"cluster": "a cluster file to use instead of the result's cluster"} | {
    name: text.replace("default: all", "default: the plan's") for name, text in HOST_OPTIONS.items()
}
FILE_OPTIONS = ("cluster", "hostfile")
_WORKLOAD = (
    "Bytes that one NIC sends per training step; a list has one value per stage. A node spreads "
    "its traffic evenly over its {nics}, except that any `context_ports` carry all of `context`. "
    "{stages} The all-reduce of tied embeddings is left out."
)

log = logging.getLogger(__name__)


class _Target(NamedTuple):
    """Where a pool of the plan runs."""

    pool: Pool
    """A pool of the site."""
    hosts: list[str]
    """Its usable hosts, of which the job takes the first."""


def job_fields(
    result: "Result", instance: "Instance", options: Options, problem: str
) -> InstanceData:
    """Return an instance of the network `problem` for the training plan in `result`.

    `instance` is the one that the plan solves. Raises `CapabilityError` if the plan does not fit
    the site, or its traffic cannot be expressed.
    """
    from planner.models.heterogeneous_training.simulation.traffic.workload import (
        tensor_rings,
        training_traffic,
    )

    launch = Launch(result, instance, f"A `{problem}` instance")
    cluster_fields = _cluster_fields(result, launch, options)
    site = ClusterSource.model_validate(cluster_fields)
    targets = _targets(launch, site, options)
    chooses_order = problem == "rank_placement"

    nics = [_fastest_nic(target.pool) for target in targets.values()]
    nics_per_node = nics[0].count if nics[0] else 1  # A pool need not describe its NICs.

    # The traffic must be on one fabric. A plan for several is accepted only if the option
    # `cluster` moves it to a site where all its pools share one.
    fabrics = {nic.fabric if nic else None for nic in nics}
    moves_to_one_fabric = "cluster" in options and len(fabrics) == 1
    traffic = training_traffic(launch.costs, nics_per_node, is_moved=moves_to_one_fabric)
    if chooses_order:
        # Add the all-reduces of tensor-parallel groups that span nodes. Without this traffic, an
        # order could split such a group among racks.
        other = traffic.other + tensor_rings(launch.costs, nics_per_node)
        traffic = traffic.model_copy(update={"other": other})

    nodes = launch.ranks_by_node()
    hosts, spare_hosts = _assign_hosts(nodes, targets)
    has_nvlink_racks = any(target.pool.nodes_per_domain > 1 for target in targets.values())
    takes_spare_hosts = _takes_spare_hosts(options, has_nvlink_racks=has_nvlink_racks)
    if chooses_order and takes_spare_hosts:
        hosts += spare_hosts
    elif chooses_order and spare_hosts and "candidates" not in options:
        log.warning("To let the order use the spare nodes too, add the option `candidates=all`.")

    # A cluster description may select a part of its pools, by the fields in `SELECTORS`: `pool`,
    # `nodes` or `hosts`. If that selection does not fit the job, replace it by the job's hosts.
    if not _selects_job(site, targets, hosts):
        cluster_fields |= {key: None for key in SELECTORS if key in cluster_fields}
        cluster_fields["hosts"] = hostlist(hosts)
    _warn_of_limits(site, targets, nodes)

    step_time = result.objectives[0].value
    assert step_time is not None
    job = {"hosts": hostlist(hosts)} | _with_units(traffic)
    job["step_time"] = readable(step_time, DURATION)
    values: dict[str, Any] = {
        "problem": problem,
        "cluster": cluster_fields,
        "workload": {"training": job},
    }
    comments = {"workload": _workload_comment(nics_per_node, lists_flows=bool(traffic.flows))}

    if chooses_order and len(targets) > 1:
        values["limits"] = {"pools": [_hosts_in(target, hosts) for target in targets.values()]}
        comments["limits"] = "A position keeps its kind of node, for which its layers were planned."
    return InstanceData(values | {"description": _description(launch)}, comments=comments)


def _assign_hosts(
    nodes: list[list[Rank]], targets: dict[str, _Target]
) -> tuple[list[str], list[str]]:
    """Return a host for each node of the plan, and the usable hosts that are left."""
    unused = {name: iter(target.hosts) for name, target in targets.items()}
    # A rank's `cluster` is the name of its pool in the plan.
    hosts = [next(unused[ranks[0].cluster]) for ranks in nodes]
    spare_hosts = [host for remaining in unused.values() for host in remaining]
    return hosts, spare_hosts


def _takes_spare_hosts(options: Options, *, has_nvlink_racks: bool) -> bool:
    """Return whether the rank order may choose among more hosts than the job needs.

    It may with the option `candidates=all`, or if the user lists the hosts (`HOST_OPTIONS`).
    """
    # If NVLink spans racks, idle nodes let an order keep groups within them.
    default = "all" if has_nvlink_racks else "job"
    candidates = options.choice("candidates", ("job", "all"), default)
    return candidates == "all" or any(name in options for name in HOST_OPTIONS)


def _selects_job(site: Cluster, targets: dict[str, _Target], hosts: list[str]) -> bool:
    """Return whether the selected part of the site has exactly the job's pools and all `hosts`."""
    selected_pools = {pool.name for pool in site.selected}
    hosts_of_pools = {host for pool in site.selected for host in pool.host_names}
    job_pools = {target.pool.name for target in targets.values()}
    return selected_pools == job_pools and hosts_of_pools.issuperset(hosts)


def _hosts_in(target: _Target, hosts: list[str]) -> str:
    """Return those of `hosts` that belong to a target, as a range such as `gpu[01-08]`."""
    members = set(target.hosts)
    return hostlist(host for host in hosts if host in members)


def _warn_of_limits(site: Cluster, targets: dict[str, _Target], nodes: list[list[Rank]]) -> None:
    # Switches are described by `fabrics`, or by the scheduler's `groups` of hosts.
    if not (site.fabrics or getattr(site, "groups", None)):
        log.warning(
            "warning: the cluster describes no switches, so every order and routing is equally "
            "good; name a cluster file that does in the option `cluster`"
        )
    if any(len(ranks) < targets[ranks[0].cluster].pool.gpus_per_node for ranks in nodes):
        log.warning(
            "warning: the plan leaves GPUs of some nodes idle, but host files of a rank order list "
            "all; start it with the export `megatron`, which knows the GPUs of each node rank"
        )


def _workload_comment(nics_per_node: int, *, lists_flows: bool) -> str:
    stages = "Stages that share a node count as one."
    if lists_flows:
        stages = "The flows are listed because stages or groups do not line up with the nodes."
    return _WORKLOAD.format(nics=counted(nics_per_node, "NIC"), stages=stages)


def _description(launch: Launch) -> str:
    layout = launch.layout()
    degrees = f"TP {layout.tensor}, CP {layout.context}, PP {layout.pipeline}, DP {layout.data}"
    return f"A training step with {degrees}, EP {layout.expert}."


def _cluster_fields(result: "Result", launch: Launch, options: Options) -> dict[str, Any]:
    """Return the site's description: the option's file, or else the instance's own `cluster`."""
    if "cluster" in options:
        path = Path(options.text("cluster", ""))
        # Read the CSV files that it names into the document, so that the result stands alone.
        document = with_cluster_rows(load_document(path), (), FolderReader(path.parent))
        document, _ = read_description(document, Cluster)
        return dict(document.data)

    if written := (result.instance.written or {}).get("cluster"):
        return named_cluster(written) if isinstance(written, str) else dict(written)

    # The instance lists its pools directly, so build a description from them.
    pool_fields = {"name", "nodes", "hosts", "gpus_per_node", "nodes_per_domain", "gpu", "nics"}
    pools = [
        pool.model_dump(mode="json", include=pool_fields, exclude_none=True)
        for pool in launch.view.clusters
    ]
    fields: dict[str, Any] = {"pools": pools}
    if "links" in result.instance.data:
        fields["links"] = result.instance.data["links"]
    return fields


def _targets(launch: Launch, site: Cluster, options: Options) -> dict[str, _Target]:
    """Map each pool of the plan, by its name, to a different pool of the site."""
    free_pools = _site_pools(site)  # A pool is removed once it is taken.
    pool_of = {host: name for name, pool in free_pools.items() for host in pool.host_names}
    listed_hosts = list(selected_hosts(options, pool_of))  # Those that the user's options list.

    first_ranks = [ranks[0] for ranks in launch.ranks_by_node(allow_scattered=True)]
    usable_hosts = listed_hosts or _default_hosts(first_ranks, site, pool_of)

    targets = {}
    for name, node_count in Counter(rank.cluster for rank in first_ranks).items():
        candidates = [
            _Target(pool, [host for host in usable_hosts if pool_of[host] == pool.name])
            for pool in free_pools.values()
        ]
        targets[name] = _best_target(launch, name, node_count=node_count, candidates=candidates)
        del free_pools[targets[name].pool.name]

    if left_out := [host for host in listed_hosts if pool_of[host] in free_pools]:
        log.warning(
            "warning: left out %s, whose GPUs or NICs differ from the job's", hostlist(left_out)
        )
    return targets


def _site_pools(site: Cluster) -> dict[str, Pool]:
    """Return the site's pools by name, with all the hosts that the user may list.

    `site.pools` has the pools as they are described, and `site.selected` their selected parts.
    """
    pools = {pool.name: pool for pool in site.selected}
    for pool in site.pools:
        # The whole pool replaces its selected part, unless the selection may be the larger one:
        # `nodes` can enlarge a pool that has no host names.
        may_be_enlarged = site.nodes and not pool.hosts
        if not may_be_enlarged:
            pools[pool.name] = pool
    return pools


def _default_hosts(first_ranks: list[Rank], site: Cluster, pool_of: dict[str, str]) -> list[str]:
    """Return the usable hosts if the user lists none; `pool_of` has all hosts of the site."""
    # The plan's own hosts come first, so that the job stays on them.
    preferred = [rank.host for rank in first_ranks]
    preferred += [host for pool in site.selected for host in pool.host_names]
    return [host for host in dict.fromkeys(preferred) if host in pool_of]


def _best_target(launch: Launch, name: str, node_count: int, candidates: list[_Target]) -> _Target:
    """Return a candidate that can hold the plan's pool `name`; raises `CapabilityError`."""
    planned = launch.view.clusters[launch.view.index[name]]
    fitting = [
        target
        for target in candidates
        if target.pool.gpus_per_node == planned.gpus_per_node and len(target.hosts) >= node_count
    ]
    if not fitting:
        sizes = ", ".join(f"{len(hosts):,} in `{pool.name}`" for pool, hosts in candidates if hosts)
        raise CapabilityError(
            f"The plan needs {counted(node_count, 'node')} with {planned.gpus_per_node} GPUs for "
            f"`{name}`, and no pool has that many among the selected hosts ({sizes}); "
            "select more hosts, or plan for these with `planner train --cluster FILE`"
        )

    same_gpu = [target for target in fitting if target.pool.gpu.name == planned.gpu.name]
    preferred = same_gpu or fitting
    best = next((target for target in preferred if target.pool.name == name), preferred[0])
    if not same_gpu:
        log.warning("warning: a plan for %s is placed on %s", planned.gpu.name, best.pool.gpu.name)
    return best


def _fastest_nic(pool: Pool) -> PoolNic | None:
    """Return the kind of NIC that gives a node the most bandwidth in large transfers, if any."""
    nics = [nic for nic in pool.nics if nic.count]
    return max(nics, key=lambda nic: nic.node_bandwidth * nic.large_efficiency, default=None)


def _with_units(value: Any, key: str = "") -> Any:
    """Return a record as plain values without its defaults; sizes have six digits and a unit.

    `key` is the name of the field that holds `value`. Sizes are the fields that end in `size`.
    """
    if isinstance(value, tuple):
        return [_with_units(each, key) for each in value]
    if isinstance(value, dict):
        return {name: _with_units(each) for name, each in value.items()}
    if fields := getattr(type(value), "model_fields", None):  # A pydantic record.
        given = {name: each for name, each in value if each != fields[name].default}
        return {name: _with_units(each, name) for name, each in given.items()}
    return readable(value, SIZE, digits=6) if key.endswith("size") else value
