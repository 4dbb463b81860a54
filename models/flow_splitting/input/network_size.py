"""The size of a topology in words, for the summary of an instance and for its question."""

from collections.abc import Iterable

from planner.models.base.readable import counted
from planner.models.topologies.fabrics.exceptions import failed_bundles, failed_core_bundles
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
    sizes += _failures(topology)
    if isinstance(topology, LeafSpine) and topology.planes and topology.planes.failed_ports:
        sizes.append(counted(len(topology.planes.failed_ports), "failed port"))
    return ", ".join(sizes)


def _failures(topology: LeafSpine | Graph) -> list[str]:
    """Return the numbers of failed switches and links, where there are any."""
    core_links: Iterable[int | None] = ()
    if isinstance(topology, Graph):
        links = [pair.links for pair in topology.failed_pairs(of_switches=False)]
    else:
        links = list(failed_bundles(topology, of_switches=False).values())
    if isinstance(topology, FatTree):
        core_links = failed_core_bundles(topology, of_switches=False).values()

    switches: set[int] = set()
    for text in topology.failed_switches:
        if isinstance(topology, Graph):
            switches.update(topology.joined.nodes.of(text))
        else:
            switches.update(topology.switches.above_leaves.of(text))

    texts = [counted(len(switches), "failed switch", "failed switches")] if switches else []
    for counts, noun in ((links, "failed link"), (core_links, "failed core link")):
        if total := sum(count or 1 for count in counts):
            texts.append(counted(total, noun))
    return texts
