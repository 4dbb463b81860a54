"""The size of a topology in words, for the summary of an instance and for its question."""

from planner.models.base.readable import counted
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine


def network_size(topology: LeafSpine | Graph, nic_rate: str = "") -> str:
    """Return for example `16 leaves, 16 spines, 256 NICs`; `nic_rate` follows the NICs."""
    if isinstance(topology, LeafSpine):
        sizes = [
            counted(len(topology.leaf_names()), "leaf", "leaves"),
            counted(len(topology.spine_names()), "spine"),
        ]
        if isinstance(topology, FatTree):
            sizes[-1] += f" in each of {counted(topology.pods, 'pod')}"
        if topology.planes:
            sizes.append(counted(topology.planes.count, "plane"))
        if topology.rails:
            sizes.append(counted(topology.rails.count, "rail"))
        # Without hosts the workload is between leaves as a whole.
        if len(topology.host_names()):
            sizes.append(counted(len(topology.host_names()), "NIC") + nic_rate)
    else:
        sizes = [counted(len(topology.node_names()), "node")]
        if topology.links:
            sizes.append(counted(len(topology.links), "link"))
        if topology.arcs:
            sizes.append(counted(len(topology.arcs), "arc"))
        if topology.hosts:
            sizes.append(counted(len(topology.hosts), "NIC"))

    if topology.domains:
        sizes.append(counted(len(topology.domains), "NVLink domain"))
    if topology.failed_links:
        count = sum(failed.links or 1 for failed in topology.failed_links)
        sizes.append(counted(count, "failed link"))
    if isinstance(topology, FatTree) and topology.failed_core_links:
        count = sum(failed.links or 1 for failed in topology.failed_core_links)
        sizes.append(counted(count, "failed core link"))
    if isinstance(topology, LeafSpine) and topology.planes and topology.planes.failed_ports:
        sizes.append(counted(len(topology.planes.failed_ports), "failed port"))
    return ", ".join(sizes)
