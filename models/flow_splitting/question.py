"""Restates the network, the traffic and the routing of an instance in words."""

from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.quantities import LINK_RATE, SIZE, Dimension
from planner.models.base.readable import counted, readable
from planner.models.flow_splitting.input.ranks import (
    ONCE_PER_NIC,
    channel_ports,
    rank_hosts,
    rank_ports,
)
from planner.models.flow_splitting.input.workload import Collective, Workload
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine

SPLITTING = {
    "free": "flows may be split in any proportion",
    "equal": "flows may be split into equal subflows",
    "whole": "one path per flow",
}


def question_rows(
    topology: LeafSpine | Graph, workload: Workload, view: View, marked: Callable[[str, str], str]
) -> Iterator[tuple[str, str]]:
    """Yield the rows of `Instance._question`; `marked` is `Instance._marked`."""

    def amount(value: float, dimension: Dimension) -> str:
        return readable(value, dimension) if view.unit == "s" else f"{value:g}"

    def describe(collective: Collective, owner: str) -> str:
        operation = f"{collective.operation.replace('_', '-')} of {amount(collective.size, SIZE)}"
        ranks, algorithm = _ranks_and_algorithm(collective, topology, workload)
        step = "" if collective.step is None else f", step {collective.step} only"
        return f"{operation} on {ranks}: {marked(algorithm, f'{owner}.collective.algorithm')}{step}"

    yield "network", network_size(topology)
    if (fabric := view.fabric) and fabric.nic and len(fabric.host_leaf):
        nics = counted(int(np.bincount(fabric.host_leaf).max()), "NIC")
        uplinks = amount(float(fabric.up.sum(axis=(1, 2)).max()), LINK_RATE)
        yield (
            "per leaf",
            f"up to {nics} of {amount(fabric.nic, LINK_RATE)}, uplinks {uplinks} in all",
        )
    flows = sum(len(step.traffic) for step in view.steps)
    traffic = [counted(flows, "demand" if workload.demands else "flow")]
    if workload.collective:
        traffic = [describe(workload.collective, "workload")]
    elif workload.training:
        traffic[0] += f" of a training step ({', '.join(step.label for step in view.steps)})"
    elif workload.jobs:
        traffic[0] += f" of {counted(len(workload.jobs), 'concurrent job')}"
        traffic += dict.fromkeys(describe(x, "workload.jobs[*]") for x in workload.collectives[:3])
    yield "traffic", "; ".join(traffic)
    splitting = marked(SPLITTING[view.splitting], "workload.splitting")
    yield "routing", "one next hop per switch and target NIC" if view.per_target else splitting
    if view.unit == "s":
        yield "assumed", "payload rates; no latency, queueing or computation"


def _ranks_and_algorithm(
    collective: Collective, topology: LeafSpine | Graph, workload: Workload
) -> tuple[str, str]:
    """Return for example `128 ranks` and `8 rings over 16 servers, one per NIC`."""
    count = round(len(rank_hosts(collective, topology)) * workload.ranks_per_host(collective))
    ranks, algorithm = counted(count, "rank"), collective.algorithm.replace("_", " ")
    if collective.algorithm not in ONCE_PER_NIC:
        return ranks, "each sends directly to every other" if algorithm == "direct" else algorithm
    if not collective.per_nic or len(servers := rank_ports(collective, topology)) == 1:
        return ranks, f"a single {algorithm}"
    copies = counted(channel_ports(servers, topology).shape[1], algorithm)
    members = "NVLink domains" if topology.domains else "servers"
    return ranks, f"{copies} over {len(servers):,} {members}, one per NIC"


def network_size(topology: LeafSpine | Graph) -> str:
    """Return for example `16 leaves, 16 spines, 256 hosts`."""
    if isinstance(topology, LeafSpine):
        sizes = [
            counted(len(topology.leaf_names()), "leaf", "leaves"),
            counted(len(topology.spine_names()), "spine"),
        ]
        if isinstance(topology, FatTree):
            sizes[-1] += f" in each of {counted(topology.pods, 'pod')}"
        for word, copies in (("plane", topology.planes), ("rail", topology.rails)):
            sizes += [counted(copies.count, word)] if copies else []
        # Without hosts the workload is between leaves as a whole.
        if len(topology.host_names()):
            sizes.append(counted(len(topology.host_names()), "host"))
    else:
        arcs = 2 * len(topology.links) + len(topology.arcs)
        sizes = [counted(len(topology.node_names()), "node"), counted(arcs, "arc")]
        sizes += [counted(len(topology.hosts), "host")] if topology.hosts else []
    if topology.domains:
        sizes.append(counted(len(topology.domains), "NVLink domain"))
    if topology.failed_links:
        sizes.append(counted(len(topology.failed_links), "failed link"))
    return ", ".join(sizes)
