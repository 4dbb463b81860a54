"""Latency-bandwidth model of ring collectives and pipeline sends, within and between clusters.

`Network.rings` prices the gradient reduction of a pipeline stage, and `Network.sends` the transfers
between stages. Rates are in bytes per second (B/s), and most costs in seconds per byte (s/B).

A stage has several data-parallel *replicas*, each a tensor-parallel group of `tensor` GPUs. A
`Place` is the GPUs of a stage, and has one `Part` for each cluster in which the stage has replicas.

The GPUs of an NVLink *domain* (usually one node) communicate directly. All other traffic takes a
`Hop` through the NICs, and may be slowed further by the oversubscribed uplinks of switches.
"""

import functools
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.costs.groups import link_share, smallest_piece
from planner.models.costs.parts import Links, Pattern
from planner.models.costs.uplinks import Uplinks, WiredPool
from planner.models.descriptions.nics import LATENCY
from planner.models.heterogeneous_training.costs.places import (
    Part,
    Place,
    facing,
    stage_pairs,
)
from planner.models.heterogeneous_training.input.fields import Fields, Training
from planner.models.heterogeneous_training.input.machines import Calibration

OVERLAP_SLOWDOWN = 0.1256
"""Share of hidden communication by which computing slows down (Galvatron's value for A100)."""
INSIDE = "(node)"
"""The name given as the fabric of traffic that stays inside an NVLink domain."""


class Hop(NamedTuple):
    """The path between nodes of one or more clusters, on one *fabric*, such as InfiniBand.

    A *trunk* is the link between two clusters, and all transfers across it share its bandwidth.
    """

    fabric: str
    cards: tuple[float, ...]
    """For each of the clusters, the B/s of all network cards (NICs) of one node."""
    trunk: float
    """The B/s of the slowest trunk between the clusters; infinite if there is none."""
    latency: float

    @property
    def rate(self) -> float:
        """B/s from one node to another."""
        return min(*self.cards, self.trunk)


class Ring(NamedTuple):
    """The cost of one reduce-scatter or all-gather among the replicas of a stage.

    Each tensor rank has its own ring through the replicas, which runs at the rate of its slowest
    hop. One pass of S bytes round n members takes (Thakur et al. 2005)

        (n - 1) (latency + S / (n rate)).
    """

    latency: float
    """Seconds, of all hops together."""
    per_byte: float
    """Seconds per byte of one GPU's buffer."""
    fabric: str
    is_hierarchical: bool = False
    """Whether the reduction runs within each cluster first, and then between the clusters."""


class Sharing(NamedTuple):
    """How many stages, itself included, use the trunks and NICs that the rings of a stage use."""

    trunks: int = 1
    """The number of stages whose rings cross between the same clusters."""
    nics: tuple[tuple[int, str, int], ...] = ()
    """Cluster, fabric and number of stages, for each node that the stage shares."""

    def on_a_node(self, cluster: int, fabric: str) -> int:
        """Return the largest number of stages that share a node's NICs on a fabric of a cluster."""
        most_stages = 1
        for node_cluster, node_fabric, stages in self.nics:
            if node_cluster == cluster and node_fabric == fabric:
                most_stages = max(most_stages, stages)
        return most_stages


ALONE = Sharing()
"""The sharing of a stage that has its trunks and NICs to itself."""


class Send(NamedTuple):
    """A stage boundary: a transfer occupies it for `busy` s/B, then arrives after a delay.

    The delay is `latency` seconds plus `handling` s/B of software overhead.
    """

    busy: float
    latency: float
    handling: float
    fabric: str


class Network:
    """The NICs and links of an instance, and the costs of rings and sends on them.

    Clusters are referred to by their index. `constants` has the calibration of each cluster.
    """

    def __init__(self, given: Fields, constants: Sequence[Calibration]) -> None:
        clusters = given.clusters

        self._only_flat_rings = given.training is not None and given.training.collectives == "flat"
        """Whether hierarchical reductions are ruled out."""
        self._prices_uneven_domains = given.training is not None and given.training.uneven_domains
        """Whether it counts that a stage may have more GPUs in one domain than in the next."""

        self._names = [cluster.name for cluster in clusters]
        self._gpu_types = [cluster.gpu for cluster in clusters]
        self._gpu_counts = [cluster.gpus for cluster in clusters]
        self._node_counts = [max(cluster.nodes, 1) for cluster in clusters]
        self._gpus_per_node = [cluster.gpus_per_node for cluster in clusters]
        self._handling = [fit.send_time / 1e9 for fit in constants]  # From s/GB to s/B.
        self.width = [cluster.gpus_per_domain for cluster in clusters]
        """For each cluster, the number of GPUs in an NVLink domain."""
        self.inside = [
            cluster.gpu.link_bandwidth * fit.link_efficiency
            for cluster, fit in zip(clusters, constants, strict=True)
        ]
        """For each cluster, the B/s that a GPU achieves inside its NVLink domain."""
        self.nics = [{nic.fabric: nic for nic in cluster.nics if nic.count} for cluster in clusters]
        """For each cluster, the NICs of a node by their fabric."""

        self._links = {(frozenset((link.a, link.b)), link.fabric): link for link in given.links}

        self._uplinks: dict[str, Uplinks] = {}
        for fabric in {fabric for cluster in clusters for fabric in cluster.switches}:
            pools = [
                WiredPool(cluster.switches.get(fabric, ()), cluster.gpus, cluster.gpus_per_domain)
                for cluster in clusters
            ]
            efficiencies = (nics[fabric].efficiency for nics in self.nics if fabric in nics)
            self._uplinks[fabric] = Uplinks(pools, min(efficiencies, default=1.0))

        self._hops: dict[tuple[int, ...], Hop | None] = {}
        self._cached_hop_on = functools.cache(self._hop_on)
        self._cached_send = functools.lru_cache(maxsize=65_536)(self.send)
        self._cached_uplink_times = functools.lru_cache(maxsize=4_096)(self._uplink_times)

    # The GPUs of a stage

    def gpus(self, place: Place, part: Part) -> IntArray:
        """Return the GPUs of some replicas of a stage in rank order, counted node by node."""
        return part.first + np.arange(part.replicas * place.tensor)

    def nodes(self, place: Place, part: Part) -> list[int]:
        """Return the node of each GPU of some replicas of a stage, in rank order."""
        return list((self.gpus(place, part) // self._gpus_per_node[part.cluster]).tolist())

    def remote_replicas(
        self, sender: Place, source: Part, receiver: Place, target: Part
    ) -> tuple[IntArray, IntArray]:
        """Return the sending and the receiving GPUs of the replicas whose sends need NICs.

        Replica i of `source` sends to replica i of `target`. The results are both arrays
        `[replica, tensor rank]`.
        """
        source_gpus = self.gpus(sender, source).reshape(source.replicas, -1)
        target_gpus = self.gpus(receiver, target).reshape(target.replicas, -1)
        if source.cluster != target.cluster:
            return source_gpus, target_gpus

        domains = np.hstack([source_gpus, target_gpus]) // self.width[source.cluster]
        leaves_domain = domains.min(axis=1) < domains.max(axis=1)
        return source_gpus[leaves_domain], target_gpus[leaves_domain]

    def _global_gpus(self, place: Place, part: Part) -> IntArray:
        """Return the GPUs of a part, numbered through all clusters as `Uplinks` expects.

        A part that exceeds its cluster wraps round to the cluster's first GPU.
        """
        earlier_gpus = sum(self._gpu_counts[: part.cluster])
        return earlier_gpus + self.gpus(place, part) % self._gpu_counts[part.cluster]

    def _in_one_domain(self, cluster: int, first: int, end: int) -> bool:
        """Return whether the GPUs from `first` to `end - 1` lie in the same NVLink domain."""
        return first // self.width[cluster] == (end - 1) // self.width[cluster]

    # Paths between nodes

    def hop(self, clusters: tuple[int, ...]) -> Hop | None:
        """Return the path on the fastest fabric that joins some `clusters`, or `None`.

        For a single cluster, this is the path between two of its nodes.
        """
        if clusters not in self._hops:
            hops = (self._hop_on(clusters, fabric) for fabric in sorted(self.nics[clusters[0]]))
            self._hops[clusters] = max(
                filter(None, hops), key=lambda hop: (hop.rate, -hop.latency), default=None
            )
        return self._hops[clusters]

    def _hop_on(self, clusters: tuple[int, ...], fabric: str) -> Hop | None:
        """Return the path between some clusters on one fabric; `None` if it does not join them."""
        if any(fabric not in self.nics[cluster] for cluster in clusters):
            return None

        links = []
        for pair in combinations((self._names[cluster] for cluster in clusters), 2):
            for link_fabric in (fabric, None):  # A link without a fabric applies to all fabrics.
                if link := self._links.get((frozenset(pair), link_fabric)):
                    links.append(link)
        if any(link.down for link in links):
            return None

        nics = [self.nics[cluster][fabric] for cluster in clusters]
        latency = max(LATENCY[nic.protocol] if nic.latency is None else nic.latency for nic in nics)
        return Hop(
            fabric,
            cards=tuple(nic.count * nic.bandwidth * nic.efficiency for nic in nics),
            trunk=min((link.trunk for link in links if link.trunk), default=math.inf),
            latency=latency + max((link.latency for link in links), default=0.0),
        )

    # Ring collectives

    def rings(self, place: Place, sharing: Sharing = ALONE) -> tuple[Ring, ...]:
        """Return the ways to reduce the gradients of a stage; none without a common fabric.

        The first is a flat ring through all replicas. The second, if any, is a hierarchical
        reduction. It is offered where the path between the clusters is slower than one inside.
        """
        flat = self._flat_ring(place.tensor, place.parts, sharing)
        if flat is None:
            return ()

        clusters = tuple(part.cluster for part in place.parts)
        if self._only_flat_rings or len(clusters) == 1:
            return (flat,)
        hop = self.hop(clusters)
        if hop is None:
            return (flat,)

        internal_hops = filter(None, (self.hop((cluster,)) for cluster in clusters))
        is_as_fast_as_inside = all(
            hop.rate >= internal.rate and hop.latency <= internal.latency
            for internal in internal_hops
        )
        if is_as_fast_as_inside:
            return (flat,)
        return flat, self._hierarchical_ring(place, hop, sharing)

    def _flat_ring(
        self, tensor: int, parts: tuple[Part, ...], sharing: Sharing = ALONE
    ) -> Ring | None:
        """Return a single ring through all replicas; `None` without a common fabric."""
        size = sum(part.replicas for part in parts)
        cluster, first, _ = parts[0]
        is_local = size == 1 or (
            len(parts) == 1 and self._in_one_domain(cluster, first, first + size * tensor)
        )
        if is_local:
            return Ring(0.0, (1 - 1 / size) / self.inside_rate(cluster, tensor, size), INSIDE)

        clusters = tuple(part.cluster for part in parts)
        hop = self.hop(clusters)
        if hop is None:
            return None

        # Where a domain holds several replicas, the ring also has hops inside the domain.
        inside_rates = [
            self.inside_rate(cluster, tensor, size)
            for cluster in clusters
            if tensor < self.width[cluster]
        ]
        rate = min([self._inter_node_rate(tensor, parts, hop, sharing), *inside_rates])
        return Ring((size - 1) * hop.latency, (1 - 1 / size) / rate, hop.fabric)

    def _hierarchical_ring(self, place: Place, hop: Hop, sharing: Sharing) -> Ring:
        """Return the cost of a ring within each part, followed by a ring between the parts."""
        inner_rings = []
        for part in place.parts:
            if ring := self._flat_ring(place.tensor, (part,), sharing):
                inner_rings.append(ring)

        # The inner ring leaves each replica with a slice of the gradients. All domains of a part
        # then send their slices to the other parts at once, so their NIC rates add up.
        part_rates = []
        for part, nic_rate in zip(place.parts, hop.cards, strict=True):
            # A replica that is wider than a domain counts as one sender.
            gpus_per_sender = max(self.width[part.cluster], place.tensor)
            senders = part.replicas * place.tensor / gpus_per_sender
            part_rates.append(nic_rate * max(1.0, senders))
        outer_hop = hop._replace(cards=tuple(part_rates))
        outer_rate = self._inter_node_rate(place.tensor, place.parts, outer_hop, sharing)

        outer_size = len(place.parts)
        latency = max(ring.latency for ring in inner_rings) + (outer_size - 1) * hop.latency
        per_byte = max(ring.per_byte for ring in inner_rings) + (1 - 1 / outer_size) / outer_rate
        return Ring(latency, per_byte, hop.fabric, is_hierarchical=True)

    def _inter_node_rate(
        self, tensor: int, parts: tuple[Part, ...], hop: Hop, sharing: Sharing
    ) -> float:
        """Return the B/s that each of the `tensor` rings of a stage gets between nodes.

        This is the smallest of its shares of the trunk, of the NICs of each part, and of the
        uplinks.
        """
        trunk_stages = sharing.trunks  # The stages whose rings cross the same trunk.
        rates = [hop.trunk / tensor / trunk_stages]

        for (cluster, _, replicas), nic_rate in zip(parts, hop.cards, strict=True):
            domain_gpus = self.width[cluster]
            node_gpus = self._gpus_per_node[cluster]
            part_gpus = replicas * tensor

            # A ring enters and leaves a domain once, through the NICs of the part's nodes there.
            # The rings of all tensor ranks in the domain share these NICs.
            nodes = math.ceil(min(part_gpus, domain_gpus) / node_gpus)
            rings = min(tensor, domain_gpus)

            # The stages on the same trunk are taken to lie side by side, as many as fit a domain.
            stages_in_domain = min(trunk_stages, math.ceil(domain_gpus / part_gpus))
            rates.append(nic_rate * nodes / rings / stages_in_domain)

            # The plan may also put other stages on one of the nodes.
            node_stages = sharing.on_a_node(cluster, hop.fabric)
            rates.append(_rate_with_shared_node(nic_rate, nodes, rings, node_stages))

            if self._prices_uneven_domains and len(parts) == 1 and nodes > 1:
                rates.append(self._smallest_piece_rate(parts[0], tensor, nic_rate, node_stages))

        if uplink_time := self._ring_uplinks(tensor, parts, hop, trunk_stages):
            rates.append(1 / uplink_time)
        return min(rates)

    def _smallest_piece_rate(
        self, part: Part, tensor: int, nic_rate: float, node_stages: int
    ) -> float:
        """Return the B/s of a ring in the domain in which a stage has the fewest GPUs.

        Domain boundaries may cut a stage into unequal pieces, such as 12 and 4 GPUs. The rings
        pass through each piece, so they are limited by the NICs of the smallest.
        """
        cluster, _, replicas = part
        gpus = smallest_piece(replicas * tensor, self.width[cluster], self._gpu_counts[cluster])
        nodes = math.ceil(gpus / self._gpus_per_node[cluster])
        return _rate_with_shared_node(nic_rate, nodes, min(tensor, gpus), node_stages)

    def inside_rate(self, cluster: int, tensor: int, size: int) -> float:
        """Return the B/s inside a node of a ring of `size` GPUs that lie `tensor` apart."""
        gpu = self._gpu_types[cluster]
        if gpu.package is None:
            return self.inside[cluster]  # A GPU's whole bandwidth, even on point-to-point links.

        # The GPUs are dies of a package, as in the MI250X, and have their own links within it. The
        # rate of a ring then depends on how many GPUs it spans.
        links = Links(
            gpu.link_bandwidth, gpu.link == "mesh", self.width[cluster], package=gpu.package
        )
        return self.inside[cluster] * float(link_share(links, size, size * tensor))

    def tensor_ring(self, cluster: int, tensor: int) -> tuple[float, float]:
        """Return the latency and the s/B of one pass round a tensor-parallel group."""
        # That is the ring of a stage with `tensor` replicas of one GPU each.
        ring = self._flat_ring(1, (Part(cluster, first=0, replicas=tensor),))
        assert ring is not None
        return ring.latency, ring.per_byte

    def ring_fabrics(self, place: Place, part: Part) -> set[str]:
        """Return the fabrics on which the rings of a consecutive stage may leave a part's nodes."""
        cluster, first, replicas = part
        leaves_domain = not self._in_one_domain(cluster, first, first + replicas * place.tensor)
        has_inner_hop = replicas > 1 and leaves_domain

        hops = []
        if len(place.parts) > 1:
            hops.append(self.hop(tuple(other.cluster for other in place.parts)))

        # A ring within the part alone uses the fastest fabric of its own cluster. Such a ring is
        # either that of the whole stage, or the first phase of a hierarchical reduction.
        may_have_own_ring = len(place.parts) == 1 or not self._only_flat_rings
        if may_have_own_ring and has_inner_hop:
            hops.append(self.hop((cluster,)))
        return {hop.fabric for hop in hops if hop}

    def mixed_rate(self, cluster: int, tensor: Any, stages: int = 1) -> Any:
        """Return an upper bound on the B/s of any ring through this cluster and other clusters.

        `tensor`, which may be an array, is the number of rings of a stage. `stages` is the number
        of stages with the same clusters that share an NVLink domain of this cluster. The result is
        0 if no fabric leads to another cluster.
        """
        # The ring visits at least one other cluster, over some fabric. It is then no faster than
        # its share of the trunk to that cluster, or of the NICs at either end. Neither the cluster
        # nor the fabric is known, so the bound is the maximum over all of them.
        best_rate = 0.0 * tensor  # It has the shape of `tensor`.
        for other, hop in self._hops_to_other_clusters(cluster):
            own_nics, other_nics = hop.cards
            trunk_share = hop.trunk / tensor / stages
            own_share = self._max_nic_share(cluster, own_nics, tensor, stages)
            other_share = self._max_nic_share(other, other_nics, tensor, stages=1)
            rate = np.minimum(np.minimum(trunk_share, own_share), other_share)
            best_rate = np.maximum(best_rate, rate)
        return best_rate

    def _hops_to_other_clusters(self, cluster: int) -> Iterator[tuple[int, Hop]]:
        """Yield each other cluster with the path to it, once for every fabric that joins them."""
        for other in range(len(self.nics)):
            if other == cluster:
                continue
            for fabric in self.nics[cluster]:
                hop = self._cached_hop_on((cluster, other), fabric)
                if hop is not None:
                    yield other, hop

    def _max_nic_share(self, cluster: int, nic_rate: float, tensor: Any, stages: int) -> Any:
        """Return the most B/s with which one ring can leave a cluster, at `nic_rate` per node."""
        rings = np.minimum(tensor, self.width[cluster])
        if self._only_flat_rings:
            # A flat ring leaves through the NICs of one domain, which `stages` stages share.
            domain_nodes = self.width[cluster] // self._gpus_per_node[cluster]
            return nic_rate * domain_nodes / (rings * stages)

        # A hierarchical reduction may use the NICs of all nodes at once.
        all_nodes = self._gpu_counts[cluster] // self._gpus_per_node[cluster]
        return nic_rate * all_nodes / rings

    # Pipeline sends

    def sends(self, places: Sequence[Place], chunks: int) -> list[Send | None]:
        """Return the cost of the boundary after each stage; `None` where no fabric crosses it.

        `chunks` is the number of virtual stages per stage. Above 1 the pipeline is interleaved,
        and a further boundary leads from the last stage to the first.
        """
        pairs = stage_pairs(places, is_interleaved=chunks > 1)

        # A *crossing* is one replica's transfer over a trunk. The crossings of all boundaries
        # share that trunk equally.
        crossings_by_boundary = [_trunk_crossings(*pair) for pair in pairs]
        crossings_of_trunk = Counter[frozenset[int]]()
        for crossings in filter(None, crossings_by_boundary):
            crossings_of_trunk.update(crossings)

        min_crossings = _min_crossings(places[0], is_interleaved=chunks > 1)
        sends = []
        for pair, trunks in zip(pairs, crossings_by_boundary, strict=True):
            most_crossings = max([min_crossings, *(crossings_of_trunk[trunk] for trunk in trunks)])
            sends.append(self._cached_send(*pair, most_crossings))
        return self.with_uplinks(sends, pairs, chunks)

    def send(self, sender: Place, receiver: Place, crossings: int) -> Send | None:
        """Return the boundary between two stages, by its slowest replicas; `None` without a fabric.

        Each tensor rank sends its slice. The GPUs of a stage share the NICs of their node, and
        `crossings` transfers share a trunk. Uplinks are left out; `with_uplinks` adds them.
        """
        ranks = min(sender.tensor, receiver.tensor)
        rates = []  # The B/s of one replica, and its fabric, for each pair of parts.
        latency = handling = 0.0

        # `facing` pairs the parts of the two stages whose replicas send to each other.
        for source, target in facing(sender, receiver):
            handling = max(handling, self._handling[source.cluster], self._handling[target.cluster])
            if source.cluster == target.cluster:
                # If both parts lie in one NVLink domain, all `ranks` slices cross it in parallel.
                source_end = source.first + source.replicas * sender.tensor
                target_end = target.first + target.replicas * receiver.tensor
                first = min(source.first, target.first)
                if self._in_one_domain(source.cluster, first, max(source_end, target_end)):
                    rates.append((self.inside[source.cluster] * ranks, INSIDE))
                    continue

            hop = self.hop((source.cluster, target.cluster))
            if hop is None:
                return None
            source_nics, target_nics = hop.cards
            egress = source_nics / self.sharing_replicas(sender, source.cluster, hop.fabric)
            ingress = target_nics / self.sharing_replicas(receiver, target.cluster, hop.fabric)
            rates.append((min(egress, ingress, hop.trunk / crossings), hop.fabric))
            latency = max(latency, hop.latency)

        rate, fabric = min(rates)
        return Send(1 / rate, latency, handling / ranks, fabric)

    def sharing_replicas(self, place: Place, cluster: int, fabric: str) -> float:
        """Return among how many replicas of a stage the NICs of its fullest node are divided.

        The result is below 1 if a replica spans several nodes, and so has the NICs of them all.
        """
        replicas = sum(part.replicas for part in place.parts)
        return min(replicas, self._gpus_per_node[cluster] / place.tensor)

    # Oversubscribed uplinks

    def group_uplinks(self, cluster: int, pattern: Pattern, members: Any, stride: Any) -> Any:
        """Return the s/B that the uplinks take for a collective in groups that fill a cluster.

        Each group has `members` GPUs whose ranks are `stride` apart; both may be arrays. All groups
        are assumed to wait for the slowest, so the cost is the same wherever a stage lies.
        """
        hop = self.hop((cluster,))
        if hop is None or hop.fabric not in self._uplinks:
            return 0.0
        return self._uplinks[hop.fabric].filled(cluster, pattern, members, stride)

    def uplink_cuts(self, cluster: int) -> list[tuple[int, float]]:
        """Return for each tier of switches the most GPUs below one, and the B/s of all uplinks."""
        hop = self.hop((cluster,))
        if hop is None or hop.fabric not in self._uplinks:
            return []
        return list(self._uplinks[hop.fabric].cuts())

    def _ring_uplinks(self, tensor: int, parts: tuple[Part, ...], hop: Hop, stages: int) -> float:
        """Return the s/B that the uplinks take for the rings of `stages` stages like this one."""
        if hop.fabric not in self._uplinks:
            return 0.0
        if len(parts) == 1:
            return float(self.group_uplinks(parts[0].cluster, "ring", parts[0].replicas, tensor))

        # Only the number of stages with the same clusters is known here, and not their GPUs. They
        # are taken to lie side by side, from the first GPU of each cluster on.
        if stages > 1:
            parts = tuple(Part(part.cluster, 0, part.replicas * stages) for part in parts)
        place = Place(tensor, parts)

        # Shape (stages, replicas, tensor): each ring runs along the replicas of all parts.
        groups = [self._global_gpus(place, part).reshape(stages, -1, tensor) for part in parts]
        return self._uplinks[hop.fabric].rings(np.concatenate(groups, axis=1))

    def with_uplinks(
        self, sends: list[Send | None], pairs: Sequence[tuple[Place, Place]], chunks: int = 1
    ) -> list[Send | None]:
        """Return the concurrent sends between pairs of stages, slowed by the uplinks."""
        if not self._uplinks:
            return sends

        times = self._cached_uplink_times(*pairs)
        if chunks > 1:
            # The last pair leads from the last stage back to the first, and is idle after the last
            # chunk. So the others meet its traffic in all chunks but one, and get the mean time.
            times_without_return = self._cached_uplink_times(*pairs[:-1])
            last_chunk_times = np.append(times_without_return, times[-1])
            times = ((chunks - 1) * times + last_chunk_times) / chunks

        return [
            None if send is None else send._replace(busy=max(send.busy, float(seconds)))
            for send, seconds in zip(sends, times, strict=True)
        ]

    def uplink_loads(self, sender: Place, receiver: Place) -> Iterator[FloatArray]:
        """Yield for each fabric the s/B that both directions of a boundary put on each switch."""
        slices = math.lcm(sender.tensor, receiver.tensor)
        for fabric, uplinks in self._uplinks.items():
            _, source, target = self._flows(fabric, [(sender, receiver)], slices)
            yield uplinks.exchanges(source, target) / slices

    def _uplink_times(self, *pairs: tuple[Place, Place]) -> FloatArray:
        """Return the s/B that the uplinks take for each of some concurrent stage boundaries."""
        slices = math.lcm(*(place.tensor for pair in pairs for place in pair))
        seconds = np.zeros(len(pairs))
        for fabric, uplinks in self._uplinks.items():
            boundaries, source, target = self._flows(fabric, pairs, slices)
            # A boundary is as slow as its slowest flow.
            np.maximum.at(seconds, boundaries, uplinks.sends(source, target) / slices)
        return seconds

    def _flows(self, fabric: str, pairs: Sequence[tuple[Place, Place]], slices: int) -> IntArray:
        """Return the GPU-to-GPU flows of some stage boundaries on one fabric.

        The transfer of each replica is split into `slices` equal flows; `slices` must be a multiple
        of every tensor degree. The result has shape (3, flows). Its rows are the index of the
        boundary in `pairs`, the source GPU and the target GPU.
        """
        flows = [np.zeros((3, 0), np.int64)]
        for boundary, (sender, receiver) in enumerate(pairs):
            for source, target in facing(sender, receiver):
                hop = self.hop((source.cluster, target.cluster))
                if hop is None or hop.fabric != fabric:
                    continue
                source_gpus = self._global_gpus(sender, source).repeat(slices // sender.tensor)
                target_gpus = self._global_gpus(receiver, target).repeat(slices // receiver.tensor)
                boundaries = np.full_like(source_gpus, boundary)
                flows.append(np.array([boundaries, source_gpus, target_gpus]))
        return np.hstack(flows)


def _rate_with_shared_node(nic_rate: float, nodes: int, rings: int, node_stages: int) -> float:
    """Return the B/s of each of `rings` rings that share the NICs of `nodes` nodes.

    One of these nodes is divided among `node_stages` stages. For example, a stage with 2 nodes that
    shares one of them with another stage has the NICs of 1.5 nodes.
    """
    lost_share = 1 - 1 / node_stages
    return nic_rate * (nodes - lost_share) / rings


def _min_crossings(stage: Place, *, is_interleaved: bool) -> int:
    """Return the fewest shares into which a trunk is divided, even if only some replicas cross it.

    That is one for each replica, or two if the pipeline is interleaved: it is then a cycle, which
    returns to each cluster that it leaves.
    """
    replicas = sum(part.replicas for part in stage.parts)
    return 2 * replicas if is_interleaved else replicas


@functools.lru_cache(maxsize=4_096)
def _trunk_crossings(sender: Place, receiver: Place) -> Mapping[frozenset[int], int]:
    """Return for each pair of different clusters how many replicas send between them."""
    crossings = Counter[frozenset[int]]()
    for source, target in facing(sender, receiver):
        if source.cluster != target.cluster:
            crossings[frozenset((source.cluster, target.cluster))] += source.replicas
    return crossings


def exposed_sync(
    training: Training,
    sharded: bool,
    ring: Sequence[Any],
    parameters: Any,
    layers: Any,
    forward: Any,
    window: Any,
) -> FloatArray:
    """Return the seconds of a stage's gradient synchronisation that computation does not hide.

    The gradients are reduce-scattered, and then all-gathered. With a sharded optimizer, the updated
    parameters are gathered instead. With `overlap_gradients`, the traffic of all layers but one can
    run during a pass. All numbers may be arrays that broadcast.

    Parameters
    ----------
    training
        The recipe, with the bytes per gradient and per parameter.
    sharded
        Whether the optimizer state is sharded over the replicas (ZeRO-1).
    ring
        The latency and the s/B of the ring, as the first two entries.
    parameters
        The number of parameters on one GPU of the stage.
    layers
        The number of layers of the stage.
    forward
        Seconds of the next forward pass, which can hide the gathering of parameters.
    window
        Seconds of the last backward pass, which can hide the traffic of gradients.
    """

    def exposed(seconds: Any, pass_seconds: Any) -> FloatArray:
        """Return the time that `seconds` of traffic add to a pass that lasts `pass_seconds`."""
        hidden: Any = 0
        if training.overlap_gradients:
            hidden = np.minimum(seconds * (1 - 1 / layers), pass_seconds)
        # Hidden traffic is not free, since it slows down the computation beside it.
        return np.asarray(seconds - hidden * (1 - OVERLAP_SLOWDOWN))

    latency, per_byte, *_ = ring
    scatter = latency + per_byte * parameters * training.gradient_bytes
    if not sharded:
        return exposed(2 * scatter, window)  # The all-gather moves as many bytes again.

    gather = latency + per_byte * parameters * training.parameter_bytes
    return exposed(scatter, window) + exposed(gather, forward)
