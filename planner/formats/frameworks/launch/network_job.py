"""The cluster, hosts and traffic of a training plan, as fields of a network problem."""

import logging
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.fabrics.hosts import HOST_OPTIONS, selected_hosts
from planner.formats.frameworks.launch.ranks import Launch
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.loading import load_document
from planner.loading.data_files.sidecars import FolderReader
from planner.loading.shared.fabrics import with_cluster_rows
from planner.loading.shared.sources import ClusterSource, named_cluster, read_description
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
_WORKLOAD = (
    "Bytes that one NIC sends per training step; a list has one value per stage. A node spreads "
    "its traffic evenly over its {nics}, except that any `context_ports` carry all of `context`. "
    "{stages} The all-reduce of tied embeddings is left out."
)

log = logging.getLogger(__name__)


def job_fields(
    result: "Result", instance: "Instance", options: Options, problem: str
) -> InstanceData:
    """Return an instance with the whole `cluster` inline; raises `CapabilityError`."""
    from planner.models.heterogeneous_training.simulation.traffic.workload import (
        tensor_rings,
        training_traffic,
    )

    launch = Launch(result, instance, f"A `{problem}` instance")
    fields = _cluster_fields(result, launch, options)
    site = ClusterSource.model_validate(fields)
    pools = _pools(launch, site, options)
    nics = [_fastest_nic(pool) for pool, _ in pools.values()]
    ports = nics[0].count if nics[0] else 1  # Slurm's groups have no NICs.
    is_moved = "cluster" in options and len({nic and nic.fabric for nic in nics}) == 1
    traffic = training_traffic(launch.costs, ports, is_moved=is_moved)
    if problem == "rank_placement":  # Without them, an order could split tensor groups among racks.
        other = traffic.other + tensor_rings(launch.costs, ports)
        traffic = traffic.model_copy(update={"other": other})

    nodes = launch.nodes()
    unused = {name: iter(hosts) for name, (_, hosts) in pools.items()}
    hosts = [next(unused[node[0].cluster]) for node in nodes]
    has_list = any(name in options for name in HOST_OPTIONS)
    has_racks = any(pool.nodes_per_domain > 1 for pool, _ in pools.values())
    usual = "all" if has_racks else "job"  # Idle nodes let an order keep groups within racks.
    takes_all = options.choice("candidates", ("job", "all"), usual) == "all" or has_list
    spare = [host for rest in unused.values() for host in rest if problem == "rank_placement"]
    if takes_all:
        hosts += spare
    elif spare and "candidates" not in options:
        log.warning("To let the order use the spare nodes too, add `--option candidates=all`.")
    selected = {pool.name: set(pool.host_names) for pool in site.selected}
    is_selected = set().union(*selected.values()).issuperset(hosts)
    if not is_selected or selected.keys() != {pool.name for pool, _ in pools.values()}:
        fields |= {key: None for key in SELECTORS if key in fields} | {"hosts": hostlist(hosts)}
    if not (site.fabrics or getattr(site, "groups", None)):
        log.warning(
            "warning: the cluster describes no switches, so every order and routing is equally "
            "good; name a cluster file that does with `--option cluster=FILE`"
        )

    if any(len(node) < pools[node[0].cluster][0].gpus_per_node for node in nodes):
        log.warning(
            "warning: the plan leaves GPUs of some nodes idle, but host files of a rank order list "
            "all; start it with the export `megatron`, which knows the GPUs of each node rank"
        )

    job = {"hosts": hostlist(hosts)} | _with_units(traffic)
    step_time = result.objectives[0].value
    assert step_time is not None
    job["step_time"] = readable(step_time, DURATION)
    values: dict[str, Any] = {"problem": problem, "cluster": fields, "workload": {"training": job}}
    if problem == "rank_placement" and has_racks:
        values["schema_version"] = 2  # Version 1 ignores NVLink domains.
    stages = "Stages that share a node count as one."
    if traffic.flows:
        stages = "The flows are listed because stages or groups do not line up with the nodes."
    comments = {"workload": _WORKLOAD.format(nics=counted(ports, "NIC"), stages=stages)}
    if problem == "rank_placement" and len(pools) > 1:
        members = [set(own) for _, own in pools.values()]
        values["limits"] = {"pools": [hostlist(x for x in hosts if x in own) for own in members]}
        comments["limits"] = "A position keeps its kind of node, for which its layers were planned."
    return InstanceData(values | {"description": _description(launch)}, comments=comments)


def _description(launch: Launch) -> str:
    layout = launch.layout()
    degrees = f"TP {layout.tensor}, CP {layout.context}, PP {layout.pipeline}, DP {layout.data}"
    return f"A training step with {degrees}, EP {layout.expert}."


def _cluster_fields(result: "Result", launch: Launch, options: Options) -> dict[str, Any]:
    if "cluster" in options:
        path = Path(options.text("cluster", ""))
        document = with_cluster_rows(load_document(path), (), FolderReader(path.parent))
        document, _ = read_description(document, Cluster)
        return dict(document.data)
    if written := (result.instance.written or {}).get("cluster"):
        return named_cluster(written) if isinstance(written, str) else dict(written)
    data = result.instance.data
    kept = {"name", "nodes", "hosts", "gpus_per_node", "nodes_per_domain", "gpu", "nics"}
    pools = [
        pool.model_dump(mode="json", include=kept, exclude_none=True)
        for pool in launch.view.clusters
    ]
    return {"pools": pools} | {key: data[key] for key in ("links",) if key in data}


def _pools(launch: Launch, site: Cluster, options: Options) -> dict[str, tuple[Pool, list[str]]]:
    """Return for each pool of the plan a pool of the site and its usable hosts, the job's first."""
    pools = {pool.name: pool for pool in site.pools if pool.hosts or not site.nodes}
    pools = {pool.name: pool for pool in site.selected} | pools
    pool_of = {host: name for name, pool in pools.items() for host in pool.host_names}
    usable = listed = list(selected_hosts(options, pool_of))
    nodes = [node[0] for node in launch.nodes(may_renumber=True)]
    if not usable:
        selected = [host for pool in site.selected for host in pool.host_names]
        planned = [node.host for node in nodes if node.host in pool_of]
        usable = [host for host in dict.fromkeys(planned + selected) if host in pool_of]
    found = {}
    for name, count in Counter(node.cluster for node in nodes).items():
        own = launch.view.clusters[launch.view.index[name]]
        hosts = {key: [host for host in usable if pool_of[host] == key] for key in pools}
        fitting = [
            pool
            for pool in pools.values()
            if pool.gpus_per_node == own.gpus_per_node and len(hosts[pool.name]) >= count
        ]
        if not fitting:
            have = ", ".join(f"{len(each):,} in `{key}`" for key, each in hosts.items() if each)
            raise CapabilityError(
                f"The plan needs {counted(count, 'node')} with {own.gpus_per_node} GPUs for "
                f"`{name}`, and no pool has that many among the selected hosts ({have}); "
                "select more hosts, or plan for these with `planner train --cluster FILE`"
            )
        pool = max(fitting, key=lambda each: (each.gpu.name == own.gpu.name, each.name == name))
        if pool.gpu.name != own.gpu.name:
            log.warning("warning: a plan for %s is placed on %s", own.gpu.name, pool.gpu.name)
        found[name] = pools.pop(pool.name), hosts[pool.name]
    if others := [host for host in listed if pool_of[host] in pools]:
        log.warning(
            "warning: left out %s, whose GPUs or NICs differ from the job's", hostlist(others)
        )
    return found


def _fastest_nic(pool: Pool) -> PoolNic | None:
    nics = [nic for nic in pool.nics if nic.count]
    return max(nics, key=lambda nic: nic.node_bandwidth * nic.large_efficiency, default=None)


def _with_units(value: Any, key: str = "") -> Any:
    """Return a record as plain values without its defaults; sizes have six digits and a unit."""
    if isinstance(value, tuple):
        return [_with_units(each, key) for each in value]
    if isinstance(value, dict):
        return {name: _with_units(each) for name, each in value.items()}
    if fields := getattr(type(value), "model_fields", None):
        given = {name: each for name, each in value if each != fields[name].default}
        return {name: _with_units(each, name) for name, each in given.items()}
    return readable(value, SIZE, digits=6) if key.endswith("size") else value
