"""The NCCL network of each group of ranks, from the fabric that the cost model assumes for it.

The cost model lets every group use the fastest fabric that its clusters share. NCCL is less free:
it selects the *network* (`IB` for InfiniBand and RoCE, `Socket`, or a plugin) per communicator, but
the NICs of each network per process. `Transports` names the networks that a plan needs, and reports
the assumptions that NCCL cannot be configured to meet. Clusters are given by their index.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations

from planner.models.descriptions.vendors import mixes_vendors
from planner.models.heterogeneous_training.costs.places import (
    Place,
    clusters_of,
    facing,
    stage_pairs,
)
from planner.models.heterogeneous_training.input.machines import Nic
from planner.models.heterogeneous_training.view import View

SOCKET = "Socket"
"""NCCL's name for TCP."""


class Transports:
    """The NCCL networks of a pipeline whose stages are on `places`.

    A network is given by its name, or by `None` for a cloud provider's plugin.

    Attributes
    ----------
    members
        The clusters of the pipeline, in the order in which it enters them.
    names
        The network between each two `members`, as a matrix.
    is_mixed
        Whether that matrix has more than one network.
    sends
        The networks of the sends between stages.
    reductions
        The networks of the gradient reductions between clusters that share a stage.
    mixes_vendors
        Whether the GPUs come from more than one vendor.
    """

    def __init__(self, view: View, places: Sequence[Place], is_interleaved: bool) -> None:
        self._view = view
        self._places = tuple(places)
        self.members = clusters_of(places)

        self.names = [[self.network(a, b) for b in self.members] for a in self.members]
        self.is_mixed = len({name for row in self.names for name in row}) > 1

        self.sends: set[str | None] = set()
        for sender, receiver in stage_pairs(places, is_interleaved=is_interleaved):
            for source, target in facing(sender, receiver):
                self.sends.add(self.network(source.cluster, target.cluster))

        self.reductions: set[str | None] = set()
        for place in places:
            for part, other_part in combinations(place.parts, 2):
                self.reductions.add(self.network(part.cluster, other_part.cluster))

        gpu_names = [view.clusters[cluster].gpu.name for cluster in self.members]
        self.mixes_vendors = mixes_vendors(gpu_names)

    def _nics_between(self, a: int, b: int) -> list[Nic]:
        """Return the NICs of `a` and of `b` on their fastest common fabric; none without one."""
        network = self._view.network
        hop = network.fastest_hop((a, b))
        if hop is None:
            return []
        return [network.nics[a][hop.fabric], network.nics[b][hop.fabric]]

    def network(self, a: int, b: int) -> str | None:
        """Return the network between two clusters: sockets, unless their NICs share a protocol."""
        nics = self._nics_between(a, b)
        if len({nic.protocol for nic in nics}) == 1:
            return nics[0].nccl_network
        return SOCKET

    def leaves_node(self, cluster: int) -> bool:
        """Return whether the stages use GPUs beyond the first NVLink domain of a cluster."""
        network = self._view.network
        domain_gpus = network.gpus_per_domain[cluster]
        for place in self._places:
            for part in place.parts:
                if part.cluster == cluster and network.gpus(place, part).max() >= domain_gpus:
                    return True
        return False

    def nics(self, cluster: int) -> dict[tuple[str | None, str], Nic]:
        """Return the NICs over which a cluster sends, keyed by network and fabric.

        The NIC for traffic within the cluster comes first, if it is needed.
        """
        peers = [member for member in self.members if member != cluster]
        if len(self.members) == 1 or self.leaves_node(cluster):
            peers.insert(0, cluster)

        used_nics = {}
        for peer in peers:
            if nics := self._nics_between(cluster, peer):
                local_nic, _ = nics
                used_nics[self.network(cluster, peer), local_nic.fabric] = local_nic
        return used_nics

    def conflicts(self) -> Iterator[tuple[str, str]]:
        """Yield each assumption of the cost model that NCCL cannot meet, with a suggested fix."""
        if self.mixes_vendors:
            conflict = "a process group that joins AMD GPUs (RCCL) and NVIDIA GPUs"
            yield conflict, "keep the pools of one vendor, or export `flagscale`"
        yield from self.fabric_conflicts()

    def fabric_conflicts(self) -> Iterator[tuple[str, str]]:
        """Yield the conflicts that would remain if all GPUs were of one vendor."""
        view = self._view

        # `sailor_fits` are bandwidth curves from Sailor, a published planner. If they are given,
        # they time the sends, so the cost model assumes nothing about the NICs.
        if view.sailor_fits or len(self.members) == 1:
            return

        # The world group, which holds all ranks, needs one fabric that joins all clusters.
        if view.network.fastest_hop(self.members) is None:
            yield "a world group over clusters with no fabric in common", "add one to their `nics`"

        for a, b in combinations(self.members, 2):
            nics = self._nics_between(a, b)
            if {nic.protocol for nic in nics} == {"ib", "roce"}:
                conflict = f"RDMA between InfiniBand and RoCE on `{nics[0].fabric}`"
                yield conflict, "give each protocol its own fabric and join the clusters with TCP"

        # A process has one list of NICs per network, so it cannot choose between two fabrics that
        # use the same network.
        for cluster in self.members:
            pairs = combinations(self.nics(cluster), 2)
            for (network, fabric), (other_network, other_fabric) in pairs:
                if network == other_network:
                    conflict = f"a choice between `{fabric}` and `{other_fabric}` per process group"
                    fix = f"remove the NIC of `{view.clusters[cluster].name}` on `{fabric}`"
                    fix += f" and list the `devices` of that on `{other_fabric}`"
                    if network != SOCKET:
                        fix += f", or give `{other_fabric}` `protocol: tcp`"
                    yield conflict, fix
