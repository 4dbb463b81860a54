"""Restates the network, the traffic and the routing of an instance in words."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.grouping import sum_by
from planner.models.base.quantities import LINK_RATE, SIZE, Dimension
from planner.models.base.readable import counted, readable
from planner.models.flow_splitting.input.ranks import (
    ONCE_PER_NIC,
    channel_ports,
    rank_hosts,
    rank_ports,
)
from planner.models.flow_splitting.input.workload import Collective, Workload
from planner.models.topologies.fabrics.arrays import Fabric
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine
from planner.models.topologies.fabrics.servers import server_ports

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting

MAX_DESCRIBED_JOBS = 3

SPLITTING = {
    "free": "flows may be split in any proportion",
    "equal": "flows may be split into equal subflows",
    "whole": "one path per flow",
}


def question_rows(instance: "FlowSplitting") -> Iterator[tuple[str, str]]:
    """Yield the rows of `Instance._question`."""
    topology, workload = instance.topology, instance.workload
    view, marked = instance.view, instance._marked

    def amount(value: float, dimension: Dimension) -> str:
        return readable(value, dimension) if view.unit == "s" else f"{value:g}"

    def describe(collective: Collective, owner: str) -> str:
        operation = f"{collective.operation.replace('_', '-')} of {amount(collective.size, SIZE)}"
        ranks, algorithm = _ranks_and_algorithm(collective, topology, workload)
        step = "" if collective.step is None else f", step {collective.step} only"
        return f"{operation} on {ranks}: {marked(algorithm, f'{owner}.collective.algorithm')}{step}"

    yield "network", network_size(topology)
    if (fabric := view.fabric) and fabric.nic and len(fabric.host_leaf):
        noun = "NIC port" if view.is_striped else "NIC"
        nics = counted(int(np.bincount(fabric.host_leaf).max()), noun)
        uplinks = amount(float(fabric.up.sum(axis=(1, 2)).max()), LINK_RATE)
        yield (
            "per leaf",
            f"up to {nics} of {amount(fabric.nic, LINK_RATE)}, uplinks {uplinks} in all",
        )
        yield "wiring", ", ".join(_wiring(topology, fabric))
    yield from _port_rows(instance)
    flows = sum(len(step.traffic) for step in view.steps)
    traffic = [counted(flows, "demand" if workload.demands else "flow")]
    if workload.collective:
        traffic = [describe(workload.collective, "workload")]
    elif workload.training:
        traffic[0] += f" of a training step ({', '.join(step.label for step in view.steps)})"
    elif workload.jobs:
        traffic[0] += f" of {counted(len(workload.jobs), 'concurrent job')}"
        kinds = list(dict.fromkeys(describe(x, "workload.jobs[*]") for x in workload.collectives))
        traffic += kinds[:MAX_DESCRIBED_JOBS]
        if len(kinds) > MAX_DESCRIBED_JOBS:
            traffic.append(f"and {counted(len(kinds) - MAX_DESCRIBED_JOBS, 'other collective')}")
    yield "traffic", "; ".join(traffic)
    yield "routing", _routing(instance)
    if view.unit == "s":
        yield "assumed", "payload rates, no queueing and no overlap with computation"


def _port_rows(instance: "FlowSplitting") -> Iterator[tuple[str, str]]:
    """Yield how a flow is divided among the ports of its NIC, if there are planes."""
    if instance.planes is None:
        return
    striping = "NCCL stripes each flow equally over the working ports"
    if not instance.planes.striped:
        yield "ports", "the plan chooses ports; under ECMP, a bond hashes each queue pair onto one"
    elif instance.chooses_ports:
        yield "ports", f"the plan chooses ports; under ECMP, {striping}"
    else:
        yield "ports", f"{striping} (for a bond: `planes.striped: false`); stripes count as flows"


def _wiring(topology: LeafSpine | Graph, fabric: Fabric) -> Iterator[str]:
    """Yield the rails and the oversubscription, on which routing's gain depends."""
    servers = [ports for ports in server_ports(topology).values() if len(ports) > 1]
    if topology.rails:
        yield counted(topology.rails.count, "rail")
    elif servers:
        leaves = max(len(set(fabric.host_leaf[ports].tolist())) for ports in servers)
        yield f"a server's NICs on up to {leaves} leaves" if leaves > 1 else "no rails (default)"
    nic_rates = np.full(len(fabric.host_leaf), fabric.nic_rates)
    below = sum_by(fabric.host_leaf, nic_rates, fabric.leaves)
    uplinks = fabric.up.sum(axis=(1, 2))
    if not uplinks[below > 0].any():
        yield "no uplinks"
    elif fabric.core is None:
        yield _oversubscription(below, uplinks) or "leaves not oversubscribed"
    else:
        pod_uplinks = uplinks.reshape(len(fabric.core), -1).sum(axis=1)
        core = _oversubscription(pod_uplinks, fabric.core.sum(axis=(1, 2, 3)))
        yield f"leaves {_oversubscription(below, uplinks) or 'not oversubscribed'}"
        yield f"core {core or 'not oversubscribed'}"


def _oversubscription(below: FloatArray, above: FloatArray) -> str | None:
    """Return the highest ratio of the rates below and above a tier in words, if it exceeds 1."""
    is_used = (below > 0) & (above > 0)
    ratios = (below[is_used] / above[is_used]).round(2)
    if ratios.max(initial=0) <= 1:
        return None
    return f"oversubscribed {'up to ' if np.ptp(ratios) else ''}{ratios.max():g}:1"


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
    """Return for example `16 leaves, 16 spines, 256 NICs`."""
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
            sizes.append(counted(len(topology.host_names()), "NIC"))
    else:
        arcs = 2 * len(topology.links) + len(topology.arcs)
        sizes = [counted(len(topology.node_names()), "node"), counted(arcs, "arc")]
        sizes += [counted(len(topology.hosts), "NIC")] if topology.hosts else []
    if topology.domains:
        sizes.append(counted(len(topology.domains), "NVLink domain"))
    if topology.failed_links:
        sizes.append(counted(len(topology.failed_links), "failed link"))
    if isinstance(topology, LeafSpine) and topology.planes and topology.planes.failed_ports:
        sizes.append(counted(len(topology.planes.failed_ports), "failed port"))
    return ", ".join(sizes)


def _routing(instance: "FlowSplitting") -> str:
    """Return how flows may be spread over paths."""
    view = instance.view
    routing = instance._marked(SPLITTING[view.splitting], "workload.splitting")
    if (most := instance.limits.parts_per_flow) and view.splitting != "whole":
        routing = SPLITTING["whole"] if most == 1 else f"{routing}; up to {most:,} paths each"
    if view.per_target:
        routing = "one next hop per switch and target NIC"
    if instance.workload.routes == "per_target_or_ecmp":
        reason = instance.why_not_hashed(view)
        routing += f"; {reason}, so plan and bound pin every target" if reason else ", or ECMP"
    return routing
