"""Cross-field validation of a flow-routing instance: its topology, workload and jobs.

The topology is a leaf-spine fabric, possibly with several independent copies (*planes*), or a
general graph. An `Issue` is a validation error, and its `loc` is the path of the offending field.
"""

import itertools
import math
from collections.abc import Iterator
from dataclasses import replace

from planner.models.base.errors import Issue
from planner.models.flow_splitting.input.workload import Workload
from planner.models.flow_splitting.validation.collective import all_pairs_flows, check_collective
from planner.models.flow_splitting.validation.workload import check_workload
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.hosts import compile_hosts
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine
from planner.models.topologies.fabrics.validation import check_topology
from planner.models.topologies.fabrics.validation.size import TooLarge
from planner.models.topologies.fabrics.validation.training import check_training

MAX_JOB_FLOWS = 20_000_000
"""Limit on the flows of all concurrent jobs. Solving takes about 0.5 GB per million."""

BUNDLES_NEED_STRIPES = Issue(
    code="one-of",
    loc=("topology", "planes"),
    message="a plan that chooses among planes cannot also choose among parallel links",
    fix=(
        "Set `workload.chooses_ports: false`, without `striped: false`. "
        "Or write parallel links as one link with their total rate."
    ),
)


def _routes_on_graph(graph: Graph) -> Issue:
    """Return the error for routes per target on a graph."""
    message = "routes per target need a `leaf_spine` or a `fat_tree`, and this is a `graph`"
    fix = "Remove `routes`, or describe the fabric as one of these kinds if it is regular."
    if core := _core_above_several_spines(graph):
        message += (
            f". No `fat_tree` holds a core switch such as `{core}`, "
            "which reaches several spines of a pod"
        )
        fix = "Remove `routes`, to plan a path for each flow."
    return Issue(code="out-of-range", loc=("workload", "routes"), message=message, fix=fix)


def _core_above_several_spines(graph: Graph) -> str | None:
    """Return a switch of the third tier that reaches two spines of one leaf, and a further pod."""
    neighbours = graph.joined.neighbours
    hosts = set(graph.hosts)
    leaves = {leaf for host in hosts for leaf in neighbours[host]} - hosts
    spines_of_pods = {frozenset(neighbours[leaf].keys() - hosts - leaves) for leaf in leaves}
    below_cores = hosts.union(leaves, *spines_of_pods)

    for core in graph.node_names():
        if core in below_cores:
            continue
        reached = [spines for spines in spines_of_pods if not spines.isdisjoint(neighbours[core])]
        joins_pods = any(one.isdisjoint(other) for one, other in itertools.combinations(reached, 2))
        if joins_pods and any(len(spines.intersection(neighbours[core])) > 1 for spines in reached):
            return core
    return None


def has_bundles(topology: LeafSpine | Graph) -> bool:
    """Return whether some switches are joined by a bundle of parallel links."""
    if isinstance(topology, FatTree) and topology.core_parallel_links > 1:
        return True
    return isinstance(topology, LeafSpine) and topology.widest_bundle > 1


def find_issues(
    topology: LeafSpine | Graph, workload: Workload, *, normalised: bool
) -> Iterator[Issue]:
    """Yield every validation error of a topology and its workload.

    `normalised` says that the instance gives sizes and rates without units.
    """
    topology_issues = list(check_topology(topology))
    yield from topology_issues
    if any(isinstance(issue, TooLarge) for issue in topology_issues):
        return  # Checking the workload would build the fabric's arrays.

    # Any other value of `routes` asks for one next hop per target, as in a forwarding table.
    if workload.routes != "per_flow" and isinstance(topology, Graph):
        yield _routes_on_graph(topology)

    has_training = workload.training or any(job.training for job in workload.jobs)
    if topology_issues and has_training:
        return  # The servers of an invalid topology are unknown.

    is_listed = _lists_all_flows(topology, workload, is_valid_topology=not topology_issues)
    yield from _check_traffic(workload, topology, normalised=normalised, is_listed=is_listed)

    job_issues = list(_check_jobs(workload, topology, normalised=normalised))
    yield from job_issues
    if not job_issues:
        yield from _check_flows_of_all_jobs(workload, topology)


def _lists_all_flows(
    topology: LeafSpine | Graph, workload: Workload, *, is_valid_topology: bool
) -> bool:
    """Return whether an all-to-all has to be listed flow by flow, which limits its ranks.

    Otherwise it is stored as just its ranks, and its loads follow from their number at each switch.
    """
    # `fluid` asks to simulate completion times under max-min fair sharing, which needs every single
    # flow. So do rail-optimised networks, fat-trees and planes.
    if workload.fluid or topology.rails or isinstance(topology, FatTree):
        return True
    if isinstance(topology, LeafSpine):
        return bool(topology.planes)
    if not (topology.hosts and workload.collective and is_valid_topology):
        return False

    # On a graph, the ranks suffice only if flows may be split in any proportions.
    if workload.splitting != "free":
        return True

    # Each host must also have exactly one cable to a switch. Any other has an infinite NIC rate.
    return math.inf in compile_hosts(topology).nic


def _check_jobs(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool
) -> Iterator[Issue]:
    """Yield the errors of each concurrent job, which is checked like a workload of its own."""
    names = [job.name for job in workload.jobs]
    for number, job in enumerate(workload.jobs):
        loc = ("workload", "jobs", number)
        if names.index(job.name) < number:
            message = f"two jobs are named `{job.name}`"
            fix = "Rename one of them."
            yield Issue(code="name-repeated", loc=(*loc, "name"), message=message, fix=fix)

        # `alone` is the job as a workload, and `forms` lists the fields that give its traffic.
        if len(job.alone().forms()) != 1:
            message = "give exactly one of `flows`, `flow_table`, `collective` and `training`"
            yield Issue(code="one-of", loc=loc, message=message, fix="Give each job one of them.")
            continue

        alone = job.alone(workload.gpus_per_nic)
        for issue in _check_traffic(alone, topology, normalised=normalised, is_listed=True):
            if issue.loc[0] == "workload":  # Move the error from `workload` to the job.
                yield replace(issue, loc=loc + issue.loc[1:])
            else:
                yield issue


def _check_flows_of_all_jobs(workload: Workload, topology: LeafSpine | Graph) -> Iterator[Issue]:
    """Limit the flows of valid jobs in total, since they are merged into one listed step."""
    collectives = [job.collective for job in workload.jobs if job.collective]
    flows = sum(all_pairs_flows(collective, topology) for collective in collectives)
    if flows > MAX_JOB_FLOWS:
        message = f"the jobs have at least {flows:,} flows in all"
        yield Issue(
            code="collective-ranks",
            loc=("workload", "jobs"),
            message=f"{message}, and the limit is {MAX_JOB_FLOWS:,}",
            fix="Use fewer jobs or ranks, or give `demands` between leaves.",
        )


def _check_traffic(
    workload: Workload, topology: LeafSpine | Graph, *, normalised: bool, is_listed: bool
) -> Iterator[Issue]:
    yield from check_workload(workload, topology, normalised=normalised)
    if workload.collective is not None:
        ranks_per_host = workload.ranks_per_host(workload.collective)
        yield from check_collective(
            workload.collective, topology, ranks_per_host=ranks_per_host, is_listed=is_listed
        )
    if workload.training is not None:
        yield from check_training(workload.training, topology)
