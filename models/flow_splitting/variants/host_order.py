"""The same workload with the servers of each job sorted by leaf.

Neighbours in a ring then mostly share a leaf, so that less traffic passes the spines.
"""

from planner.models.base.defaults import with_value
from planner.models.flow_splitting.input.ranks import host_switches, rank_hosts
from planner.models.flow_splitting.input.workload import Job, Workload
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.topologies.fabrics import servers


def sorted_by_leaf(instance: FlowSplitting) -> FlowSplitting | None:
    """Return the instance with sorted servers, if fewer bytes then cross between leaves."""
    if instance.pin:  # Pins name the flows of the given order.
        return None

    # A workload either is one job itself, or lists several.
    workload = _sorted_job(instance.workload, instance)
    jobs = tuple(_sorted_job(job, instance) for job in instance.workload.jobs)
    workload = workload.model_copy(update={"jobs": jobs})
    if workload == instance.workload:
        return None

    reordered = instance.model_copy(update={"workload": workload})
    return reordered if _crossing_bytes(reordered) < _crossing_bytes(instance) else None


def _sorted_job(job: Job | Workload, instance: FlowSplitting) -> Job | Workload:
    """Sort the servers of a training job, or the ranks of a collective whose order matters."""
    topology = instance.topology
    if job.training is not None:
        position = _sorted_positions(instance)
        hosts_of_server = servers.server_ports(topology)
        used_servers = servers.job_servers(hosts_of_server, job.training)[: job.training.nodes]
        order = sorted(used_servers, key=lambda server: position[hosts_of_server[server][0]])
        job = with_value(job, ["training", "hosts"], tuple(order))

    elif job.collective is not None and job.collective.algorithm != "direct":
        position = _sorted_positions(instance)
        hosts = rank_hosts(job.collective, topology).tolist()
        hosts.sort(key=lambda host: position[host])
        names = topology.host_names()
        job = with_value(job, ["collective", "ranks"], tuple(names[host] for host in hosts))
    return job


def _sorted_positions(instance: FlowSplitting) -> dict[int, int]:
    """Return each host's sort key. The hosts of a server or NVLink domain stay together."""
    leaf_of_host = host_switches(instance.topology)
    domains = servers.domain_ports(instance.topology)
    by_first_leaf = sorted(domains, key=lambda hosts: leaf_of_host[hosts].min())
    return {host: position for position, hosts in enumerate(by_first_leaf) for host in hosts}


def _crossing_bytes(instance: FlowSplitting) -> float:
    total = 0.0
    for step in instance.view.steps:
        is_crossing = step.flows.source != step.flows.target
        total += step.repeat * step.flows.size[is_crossing].sum()
    return total
