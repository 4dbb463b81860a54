"""The NCCL network of each group of ranks, from the fabric that the cost model assumes for it.

NCCL takes the network (`IB` for InfiniBand and RoCE, `Socket`, or a plugin) per communicator, but
the NICs of each network per process.
"""

from collections.abc import Iterator, Sequence
from itertools import combinations

from planner.models.descriptions.vendors import mixes_vendors
from planner.models.heterogeneous_training.costs.network import (
    Place,
    clusters_of,
    facing,
    stage_pairs,
)
from planner.models.heterogeneous_training.input.machines import Nic
from planner.models.heterogeneous_training.view import View

SOCKET = "Socket"


class Transports:
    """The networks of the stages on some places, with clusters by number."""

    def __init__(self, view: View, places: Sequence[Place], is_interleaved: bool) -> None:
        self._view = view
        self._parts = [(place, part) for place in places for part in place.parts]
        self.members = clusters_of(places)
        self.names = [[self._name(a, b) for b in self.members] for a in self.members]
        """The network between each two `members`; `None` for a cloud's plugin."""
        self.is_mixed = len({name for row in self.names for name in row}) > 1
        route = stage_pairs(places, is_interleaved=is_interleaved)
        edges = (edge for pair in route for edge in facing(*pair))
        self.sends = {self._name(a.cluster, b.cluster) for a, b in edges}
        """The networks of the sends between stages."""
        pairs = (pair for place in places for pair in combinations(place.parts, 2))
        self.reductions = {self._name(a.cluster, b.cluster) for a, b in pairs}
        """The networks between the clusters that share a stage."""
        self.mixes_vendors = mixes_vendors([view.clusters[at].gpu.name for at in self.members])

    def _ends(self, a: int, b: int) -> list[Nic]:
        """Return the NICs of two clusters on the fabric between them, if there is one."""
        hop = self._view.network.hop((a, b))
        return [self._view.network.nics[cluster][hop.fabric] for cluster in (a, b)] if hop else []

    def _name(self, a: int, b: int) -> str | None:
        ends = self._ends(a, b)
        return ends[0].nccl_network if len({nic.protocol for nic in ends}) == 1 else SOCKET

    def leaves_node(self, cluster: int) -> bool:
        """Return whether the stages use more than one NVLink domain of a cluster."""
        network = self._view.network
        own = (network.gpus(place, x) for place, x in self._parts if x.cluster == cluster)
        return any(gpus.max() >= network.width[cluster] for gpus in own)

    def nics(self, cluster: int) -> dict[tuple[str | None, str], Nic]:
        """Return the NICs over which a cluster sends, by network and fabric, its own first."""
        peers = [cluster] if len(self.members) == 1 or self.leaves_node(cluster) else []
        peers += [member for member in self.members if member != cluster]
        return {
            (self._name(cluster, b), x.fabric): x for b in peers for x in self._ends(cluster, b)[:1]
        }

    def conflicts(self) -> Iterator[tuple[str, str]]:
        """Yield what the cost model assumes and NCCL cannot do, each with its fix."""
        if self.mixes_vendors:
            what = "a process group that joins AMD GPUs (RCCL) and NVIDIA GPUs"
            yield what, "keep the pools of one vendor, or export `flagscale`"
        yield from self.fabric_conflicts()

    def fabric_conflicts(self) -> Iterator[tuple[str, str]]:
        """Yield the conflicts that would remain if all GPUs were of one vendor."""
        view = self._view
        if view.sailor_fits or len(self.members) == 1:
            return
        if view.network.hop(self.members) is None:
            yield "a world group over clusters with no fabric in common", "add one to their `nics`"
        for a, b in combinations(self.members, 2):
            if {nic.protocol for nic in self._ends(a, b)} == {"ib", "roce"}:
                what = f"RDMA between InfiniBand and RoCE on `{self._ends(a, b)[0].fabric}`"
                yield what, "give each protocol its own fabric and join the clusters with TCP"
        for cluster in self.members:
            for (name, one), (other_name, other) in combinations(self.nics(cluster), 2):
                if name == other_name:
                    what = f"a choice between `{one}` and `{other}` per process group"
                    fix = f"remove the NIC of `{view.clusters[cluster].name}` on `{one}`"
                    if name != SOCKET:
                        fix += f", or give `{other}` `protocol: tcp`"
                    yield what, fix
