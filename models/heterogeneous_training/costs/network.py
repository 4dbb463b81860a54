"""Latency-bandwidth model of ring collectives and pipeline sends, within and between clusters.

A group of GPUs uses the fastest fabric that all its clusters share. A trunk is the link between two
clusters, whose bandwidth all transfers across it share.

A ring enters and leaves each node once, so the rings of a node's tensor ranks share its NICs, and
runs at its slowest hop. One pass (reduce-scatter or all-gather) of S bytes round n members takes
(n - 1) (latency + S / (n rate)) (Thakur et al. 2005).

Oversubscribed uplinks slow only what crosses them. Groups within a stage are priced as if equal
groups filled the cluster and waited for the slowest. Their cost is then the same wherever the stage
lies, so the bounds have it exactly. Pipeline sends are counted on the plan's own GPUs;
`shared_nics` adds the contention between their two directions, and `shared_rings` finds the stages
whose rings share a node. `spreading` extends the model to stages that are not on consecutive GPUs.
"""

import functools
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from itertools import combinations, pairwise
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.costs.groups import link_share, smallest_piece
from planner.models.costs.parts import Links, Pattern
from planner.models.costs.uplinks import Uplinks, WiredPool
from planner.models.descriptions.hardware import LATENCY
from planner.models.heterogeneous_training.input.fields import Fields, Training
from planner.models.heterogeneous_training.input.machines import Calibration

OVERLAP_SLOWDOWN = 0.1256
"""Share of hidden communication by which computing slows down (Galvatron's value for A100)."""
INSIDE = "(node)"
"""What stands for a fabric where a group does not leave its node."""


class Part(NamedTuple):
    """Replicas of a stage with consecutive GPU numbers in one cluster."""

    cluster: int
    first: int
    replicas: int


class Place(NamedTuple):
    """The GPUs of a stage, in the order of its replicas."""

    tensor: int
    parts: tuple[Part, ...]
    spread: int = 0
    """The GPUs of a block if the stage is spread over the nodes of its one cluster; otherwise 0."""


class Hop(NamedTuple):
    """An inter-node path: the B/s of a node's NICs in each cluster, of the trunk, and latency."""

    fabric: str
    cards: tuple[float, ...]
    trunk: float
    latency: float

    @property
    def rate(self) -> float:
        """B/s from one node to another."""
        return min(*self.cards, self.trunk)


class Ring(NamedTuple):
    """A reduce-scatter or all-gather among a stage's replicas: latency, and s per byte of a GPU."""

    latency: float
    per_byte: float
    fabric: str
    is_hierarchical: bool = False


class Sharing(NamedTuple):
    """How many stages, itself included, use the trunks and NICs that the rings of a stage use."""

    trunks: int = 1
    """The stages that cross between the same clusters."""
    nics: tuple[tuple[int, str, int], ...] = ()
    """Cluster, fabric and number of stages, for each node that the stage shares."""

    def on_a_node(self, cluster: int, fabric: str) -> int:
        """Return the most stages that use the same NICs in a cluster."""
        return max((n for at, on, n in self.nics if (at, on) == (cluster, fabric)), default=1)


ALONE = Sharing()


class Send(NamedTuple):
    """A stage boundary: a transfer occupies it for `busy` s/B, then arrives after a delay.

    The delay is `latency` seconds plus `handling` s/B of software overhead.
    """

    busy: float
    latency: float
    handling: float
    fabric: str


def clusters_of(places: Sequence[Place]) -> tuple[int, ...]:
    """Return the clusters of some stages, in the order in which the pipeline enters them."""
    return tuple(dict.fromkeys(part.cluster for place in places for part in place.parts))


def stage_pairs(places: Sequence[Place], *, is_interleaved: bool) -> list[tuple[Place, Place]]:
    """Return the two stages of each boundary; with interleaving the last leads to the first."""
    return list(pairwise([*places, places[0]] if is_interleaved else places))


def facing(sender: Place, receiver: Place) -> Iterator[tuple[Part, Part]]:
    """Yield equally long runs of replicas that send to each other: replica j to replica j."""
    start = 0
    for a in sender.parts:
        begin = 0
        for b in receiver.parts:
            low, high = max(start, begin), min(start + a.replicas, begin + b.replicas)
            if low < high:
                yield (
                    Part(a.cluster, a.first + (low - start) * sender.tensor, high - low),
                    Part(b.cluster, b.first + (low - begin) * receiver.tensor, high - low),
                )
            begin += b.replicas
        start += a.replicas


class Network:
    """The NICs and links of an instance, with clusters by number."""

    def __init__(self, given: Fields, constants: Sequence[Calibration]) -> None:
        self._names = [cluster.name for cluster in given.clusters]
        self._links = {(frozenset((link.a, link.b)), link.fabric): link for link in given.links}
        self._is_flat = given.training is not None and given.training.collectives == "flat"
        self._is_uneven = given.training is not None and given.training.uneven_domains
        self._handling = [fit.send_time / 1e9 for fit in constants]
        self._hops: dict[tuple[int, ...], Hop | None] = {}
        self._cached_send = functools.lru_cache(maxsize=65_536)(self.send)
        self._cached_hop_on = functools.cache(self._hop_on)
        self.nics = [{nic.fabric: nic for nic in each.nics if nic.count} for each in given.clusters]
        self.width = [cluster.gpus_per_domain for cluster in given.clusters]
        """GPUs of an NVLink domain, which counts as one node but for the NICs within reach."""
        self._gpus = [cluster.gpus for cluster in given.clusters]
        self._nodes = [max(cluster.nodes, 1) for cluster in given.clusters]
        self._per_node = [cluster.gpus_per_node for cluster in given.clusters]
        self.inside = [
            each.gpu.link_bandwidth * fit.link_efficiency
            for each, fit in zip(given.clusters, constants, strict=True)
        ]
        self._gpu = [cluster.gpu for cluster in given.clusters]
        self._uplinks = {
            fabric: Uplinks(
                [
                    WiredPool(each.switches.get(fabric, ()), each.gpus, each.gpus_per_domain)
                    for each in given.clusters
                ],
                min((nics[fabric].efficiency for nics in self.nics if fabric in nics), default=1.0),
            )
            for fabric in {fabric for each in given.clusters for fabric in each.switches}
        }
        self._cached_uplink_times = functools.lru_cache(maxsize=4_096)(self._uplink_times)

    def gpus(self, place: Place, part: Part) -> IntArray:
        """Return the GPUs of some replicas of a stage in rank order, counted node by node."""
        return part.first + np.arange(part.replicas * place.tensor)

    def nodes(self, place: Place, part: Part) -> list[int]:
        """Return the node of each GPU of some replicas of a stage, in rank order."""
        return list((self.gpus(place, part) // self._per_node[part.cluster]).tolist())

    def remote_replicas(
        self, sender: Place, a: Part, receiver: Place, b: Part
    ) -> tuple[IntArray, IntArray]:
        """Return both ends of the facing replicas that need NICs, as `[replica, tensor rank]`."""
        sources = self.gpus(sender, a).reshape(a.replicas, -1)
        targets = self.gpus(receiver, b).reshape(b.replicas, -1)
        if a.cluster != b.cluster:
            return sources, targets

        domains = np.hstack([sources, targets]) // self.width[a.cluster]
        leaves = domains.min(axis=1) < domains.max(axis=1)
        return sources[leaves], targets[leaves]

    def group_uplinks(self, cluster: int, pattern: Pattern, members: Any, stride: Any) -> Any:
        """Return the s/B that the uplinks take for groups that fill a cluster; arrays broadcast."""
        if (hop := self.hop((cluster,))) is None or hop.fabric not in self._uplinks:
            return 0.0
        return self._uplinks[hop.fabric].filled(cluster, pattern, members, stride)

    def uplink_cuts(self, cluster: int) -> list[tuple[int, float]]:
        """Return `Uplinks.cuts` of the fabric that a cluster uses."""
        if (hop := self.hop((cluster,))) is None or hop.fabric not in self._uplinks:
            return []
        return list(self._uplinks[hop.fabric].cuts())

    def _ring_uplinks(self, tensor: int, parts: tuple[Part, ...], hop: Hop, stages: int) -> float:
        """Return the s/B that the uplinks take for the rings of a stage."""
        if hop.fabric not in self._uplinks:
            return 0.0
        if len(parts) == 1:
            return float(self.group_uplinks(parts[0].cluster, "ring", parts[0].replicas, tensor))
        # Several stages with the same clusters are taken to fill them side by side.
        runs = [Part(x.cluster, 0, x.replicas * stages) if stages > 1 else x for x in parts]
        place = Place(tensor, tuple(runs))
        groups = [self._numbers(place, run).reshape(stages, -1, tensor) for run in runs]
        return self._uplinks[hop.fabric].rings(np.concatenate(groups, axis=1))

    def _numbers(self, place: Place, part: Part) -> IntArray:
        """Return the GPUs of a part as `Uplinks` numbers them, wrapping round its cluster."""
        return sum(self._gpus[: part.cluster]) + self.gpus(place, part) % self._gpus[part.cluster]

    def _flows(self, fabric: str, pairs: Sequence[tuple[Place, Place]], slices: int) -> IntArray:
        """Return boundary, source and target as rows, for `slices` flows of each replica."""
        flows = [np.zeros((3, 0), np.int64)]
        for boundary, (sender, receiver) in enumerate(pairs):
            for a, b in facing(sender, receiver):
                if (hop := self.hop((a.cluster, b.cluster))) and hop.fabric == fabric:
                    source = self._numbers(sender, a).repeat(slices // sender.tensor)
                    target = self._numbers(receiver, b).repeat(slices // receiver.tensor)
                    flows.append(np.array([np.full_like(source, boundary), source, target]))
        return np.hstack(flows)

    def _uplink_times(self, *pairs: tuple[Place, Place]) -> FloatArray:
        """Return the s/B that the uplinks take for each of some concurrent stage boundaries."""
        slices = math.lcm(*(place.tensor for pair in pairs for place in pair))
        seconds = np.zeros(len(pairs))
        for fabric, uplinks in self._uplinks.items():
            boundaries, source, target = self._flows(fabric, pairs, slices)
            np.maximum.at(seconds, boundaries, uplinks.sends(source, target) / slices)
        return seconds

    def uplink_loads(self, sender: Place, receiver: Place) -> Iterator[FloatArray]:
        """Yield for each fabric the s/B that both directions of a boundary put on each switch."""
        slices = math.lcm(sender.tensor, receiver.tensor)
        for fabric, uplinks in self._uplinks.items():
            _, source, target = self._flows(fabric, [(sender, receiver)], slices)
            yield uplinks.exchanges(source, target) / slices

    def with_uplinks(
        self, sends: list[Send | None], pairs: Sequence[tuple[Place, Place]], chunks: int = 1
    ) -> list[Send | None]:
        """Return the concurrent sends between pairs of stages, slowed by the uplinks."""
        if not self._uplinks:
            return sends
        times = self._cached_uplink_times(*pairs)
        if chunks > 1:  # In one of the turns, the last stage sends nothing to the first.
            last_turn = np.append(self._cached_uplink_times(*pairs[:-1]), times[-1])
            times = ((chunks - 1) * times + last_turn) / chunks
        return [
            send and send._replace(busy=max(send.busy, float(seconds)))
            for send, seconds in zip(sends, times, strict=True)
        ]

    def hop(self, members: tuple[int, ...]) -> Hop | None:
        """Return the fastest fabric that all these clusters have, or `None`."""
        if members not in self._hops:
            hops = (self._hop_on(members, fabric) for fabric in sorted(self.nics[members[0]]))
            self._hops[members] = max(
                filter(None, hops), key=lambda hop: (hop.rate, -hop.latency), default=None
            )
        return self._hops[members]

    def _hop_on(self, members: tuple[int, ...], fabric: str) -> Hop | None:
        """Return the path between some clusters on one fabric; `None` if it does not join them."""
        if any(fabric not in self.nics[cluster] for cluster in members):
            return None
        nics = [self.nics[cluster][fabric] for cluster in members]
        pairs = map(frozenset, combinations((self._names[cluster] for cluster in members), 2))
        links = [
            link for pair in pairs for on in (fabric, None) if (link := self._links.get((pair, on)))
        ]
        if any(link.down for link in links):
            return None
        latency = max(LATENCY[nic.protocol] if nic.latency is None else nic.latency for nic in nics)
        return Hop(
            fabric,
            tuple(nic.count * nic.bandwidth * nic.efficiency for nic in nics),
            min((link.trunk for link in links if link.trunk), default=math.inf),
            latency + max((link.latency for link in links), default=0.0),
        )

    def mixed_rate(self, cluster: int, tensor: Any, stages: int = 1) -> Any:
        """Return the most B/s of each of `tensor` rings through a cluster and any others, or 0.

        `stages` is the number of stages with the same clusters that share an NVLink domain of this
        one.
        """
        best = 0.0 * tensor
        for other in range(len(self.nics)):
            for fabric in self.nics[cluster] if other != cluster else ():
                if hop := self._cached_hop_on((cluster, other), fabric):
                    rate = hop.trunk / tensor / stages
                    for member, nic_rate in zip((cluster, other), hop.cards, strict=True):
                        # A hierarchical reduction uses the NICs of all nodes at once.
                        reach = self.width[member] if self._is_flat else self._gpus[member]
                        nodes = reach // self._per_node[member]
                        sharing = stages if member == cluster and self._is_flat else 1
                        rings = np.minimum(tensor, self.width[member]) * sharing
                        rate = np.minimum(rate, nic_rate * nodes / rings)
                    best = np.maximum(best, rate)
        return best

    def tensor_ring(self, cluster: int, tensor: int) -> tuple[float, float]:
        """Return s and s/B of one pass round a tensor group."""
        ring = self._flat_ring(1, (Part(cluster, 0, tensor),))
        assert ring is not None
        return ring.latency, ring.per_byte

    def inside_rate(self, cluster: int, tensor: int, size: int) -> float:
        """Return the B/s inside a node of a ring of `size` GPUs that lie `tensor` apart."""
        gpu = self._gpu[cluster]
        if gpu.package is None:
            return self.inside[cluster]  # Also on a mesh, as in stored results.
        node = Links(
            gpu.link_bandwidth, gpu.link == "mesh", self.width[cluster], package=gpu.package
        )
        return self.inside[cluster] * float(link_share(node, size, size * tensor))

    def ring_fabrics(self, place: Place, part: Part) -> set[str]:
        """Return the fabrics on which the rings of a consecutive stage may leave a part's nodes."""
        cluster, first, replicas = part
        is_mixed = len(place.parts) > 1
        hops = [self.hop(tuple(x.cluster for x in place.parts))] if is_mixed else []

        # A flat ring through several clusters uses their common fabric within each of them too.
        leaves_node = not self._in_node(cluster, first, first + replicas * place.tensor)
        if replicas > 1 and leaves_node and not (is_mixed and self._is_flat):
            hops.append(self.hop((cluster,)))
        return {hop.fabric for hop in hops if hop}

    def _in_node(self, cluster: int, first: int, end: int) -> bool:
        return first // self.width[cluster] == (end - 1) // self.width[cluster]

    def _inter_node_rate(
        self, tensor: int, parts: tuple[Part, ...], hop: Hop, sharing: Sharing
    ) -> float:
        """Return the B/s that each of the rings of a tensor group gets between nodes."""
        stages = sharing.trunks
        rates = [hop.trunk / tensor / stages]
        for (cluster, _, replicas), nic_rate in zip(parts, hop.cards, strict=True):
            on_node = min(stages, math.ceil(self.width[cluster] / (replicas * tensor)))
            nodes = math.ceil(min(replicas * tensor, self.width[cluster]) / self._per_node[cluster])
            rings = min(tensor, self.width[cluster])
            rates.append(nic_rate * nodes / rings / on_node)

            # The other stages on a node take equal shares of its NICs.
            taken = 1 - 1 / sharing.on_a_node(cluster, hop.fabric)
            rates.append(nic_rate * (nodes - taken) / rings)
            if self._is_uneven and len(parts) == 1 and nodes > 1:
                # A ring passes through its smallest piece of a domain, which has the fewest NICs.
                piece = smallest_piece(replicas * tensor, self.width[cluster], self._gpus[cluster])
                nodes = math.ceil(piece / self._per_node[cluster])
                rates.append(nic_rate * (nodes - taken) / min(tensor, piece))
        if uplinks := self._ring_uplinks(tensor, parts, hop, stages):
            rates.append(1 / uplinks)
        return min(rates)

    def _flat_ring(
        self, tensor: int, parts: tuple[Part, ...], sharing: Sharing = ALONE
    ) -> Ring | None:
        """Return a single ring through all replicas; `None` without a common fabric."""
        size, (cluster, first, _) = sum(part.replicas for part in parts), parts[0]
        if size == 1 or (len(parts) == 1 and self._in_node(cluster, first, first + size * tensor)):
            return Ring(0.0, (1 - 1 / size) / self.inside_rate(cluster, tensor, size), INSIDE)
        members = tuple(part.cluster for part in parts)
        if (hop := self.hop(members)) is None:
            return None
        inner = [
            self.inside_rate(cluster, tensor, size)
            for cluster in members
            if tensor < self.width[cluster]
        ]
        rate = min([self._inter_node_rate(tensor, parts, hop, sharing), *inner])
        return Ring((size - 1) * hop.latency, (1 - 1 / size) / rate, hop.fabric)

    def rings(self, place: Place, sharing: Sharing = ALONE) -> tuple[Ring, ...]:
        """Return the ways to reduce the gradients of a stage; none without a common fabric.

        If the path between clusters is slower than one inside, a hierarchical reduction follows the
        flat ring.
        """
        flat = self._flat_ring(place.tensor, place.parts, sharing)
        members = tuple(part.cluster for part in place.parts)
        if flat is None or self._is_flat or len(members) == 1 or (hop := self.hop(members)) is None:
            return (flat,) if flat else ()
        internal_hops = filter(None, (self.hop((cluster,)) for cluster in members))
        if all(
            hop.rate >= internal.rate and hop.latency <= internal.latency
            for internal in internal_hops
        ):
            return (flat,)
        inner = [
            ring
            for part in place.parts
            if (ring := self._flat_ring(place.tensor, (part,), sharing))
        ]
        # Every node of a cluster carries its share of the scattered gradients across.
        nodes = [
            max(1.0, part.replicas * place.tensor / max(self.width[part.cluster], place.tensor))
            for part in place.parts
        ]
        wide = hop._replace(cards=tuple(x * y for x, y in zip(hop.cards, nodes, strict=True)))
        across = (1 - 1 / len(members)) / self._inter_node_rate(
            place.tensor, place.parts, wide, sharing
        )
        latency = max(ring.latency for ring in inner) + (len(members) - 1) * hop.latency
        return flat, Ring(latency, max(ring.per_byte for ring in inner) + across, hop.fabric, True)

    def send(self, sender: Place, receiver: Place, crossings: int) -> Send | None:
        """Return the boundary between two stages, by its slowest replicas; `None` without a fabric.

        Each tensor rank sends its slice. The GPUs of a stage share the NICs of their node, and
        `crossings` transfers share a trunk. Uplinks are left out, so bounds may use any GPUs.
        """
        ranks = min(sender.tensor, receiver.tensor)
        rates, latency, handling = [], 0.0, 0.0
        for a, b in facing(sender, receiver):
            handling = max(handling, self._handling[a.cluster], self._handling[b.cluster])
            end = max(a.first + a.replicas * sender.tensor, b.first + b.replicas * receiver.tensor)
            if a.cluster == b.cluster and self._in_node(a.cluster, min(a.first, b.first), end):
                rates.append((self.inside[a.cluster] * ranks, INSIDE))
                continue
            if (hop := self.hop((a.cluster, b.cluster))) is None:
                return None
            out = hop.cards[0] / self.sharing_replicas(sender, a.cluster, hop.fabric)
            into = hop.cards[1] / self.sharing_replicas(receiver, b.cluster, hop.fabric)
            rates.append((min(out, into, hop.trunk / crossings), hop.fabric))
            latency = max(latency, hop.latency)
        rate, fabric = min(rates)
        return Send(1 / rate, latency, handling / ranks, fabric)

    def sharing_replicas(self, place: Place, cluster: int, fabric: str) -> float:
        """Return among how many replicas of a stage the NICs of its fullest node are divided."""
        replicas = sum(part.replicas for part in place.parts)
        return min(replicas, self._per_node[cluster] / place.tensor)

    def sends(self, places: Sequence[Place], chunks: int) -> list[Send | None]:
        """Return the boundary after each stage; with interleaving the last leads to the first."""
        pairs = stage_pairs(places, is_interleaved=chunks > 1)
        trunks = [_trunks(*pair) for pair in pairs]
        load = Counter[frozenset[int]]()
        for crossed in filter(None, trunks):
            load.update(crossed)
        # An interleaved pipeline is a ring: what leaves a cluster comes back.
        least = sum(part.replicas for part in places[0].parts) * (2 if chunks > 1 else 1)
        sends = [
            self._cached_send(*pair, max([least, *(load[trunk] for trunk in crossed)]))
            for pair, crossed in zip(pairs, trunks, strict=True)
        ]
        return self.with_uplinks(sends, pairs, chunks)


@functools.lru_cache(maxsize=4_096)
def _trunks(sender: Place, receiver: Place) -> Mapping[frozenset[int], int]:
    """Return how many replicas send between each two clusters."""
    crossed = Counter[frozenset[int]]()
    for a, b in facing(sender, receiver):
        if a.cluster != b.cluster:
            crossed[frozenset((a.cluster, b.cluster))] += a.replicas
    return crossed


def exposed_sync(
    training: Training,
    sharded: bool,
    ring: Sequence[Any],
    parameters: Any,
    layers: Any,
    forward: Any,
    window: Any,
) -> FloatArray:
    """Return the seconds that a stage synchronises after its last backward pass; arrays broadcast.

    Gradients are reduce-scattered; then they, or the parameters of a sharded optimizer, are
    gathered. With overlap all but one layer's bucket may hide in the last backward pass (`window`),
    and the gathering of parameters in the next `forward` pass.
    """

    def exposed(seconds: Any, cover: Any) -> FloatArray:
        hidden = np.minimum(seconds * (1 - 1 / layers), cover) if training.overlap_gradients else 0
        return np.asarray(seconds - hidden * (1 - OVERLAP_SLOWDOWN))

    latency, per_byte, *_ = ring
    scatter = latency + per_byte * parameters * training.gradient_bytes
    if not sharded:
        return exposed(2 * scatter, window)
    gather = latency + per_byte * parameters * training.parameter_bytes
    return exposed(scatter, window) + exposed(gather, forward)
