"""Round-robin placement of a cluster's stages on its nodes, so that each stage uses many NICs.

A *block* is the smallest set of a stage's GPUs that splits no TP, CP, EP or HSDP shard group. In a
spread cluster of N nodes, the stages still take consecutive GPU numbers, but block k of these
numbers lies on node k mod N.

Spread stages share their nodes with other stages, whose rings run at the same time. Each GPU of
such a ring has its share of the node's NICs.
"""

import math

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.heterogeneous_training.costs.network import (
    ALONE,
    INSIDE,
    Network,
    Part,
    Place,
    Ring,
    Send,
    Sharing,
)


def spread_gpus(first: int, count: int, block: int, nodes: int, node_gpus: int) -> IntArray:
    """Return where the `count` GPUs of a stage from number `first` lie, in the order of its ranks.

    The result counts the GPUs of the cluster node by node.
    """
    first_block, blocks = first // block, count // block
    position = np.arange(blocks)

    # Each complete round over the nodes is ranked from node 0. Its replicas then have all their
    # stages on one node, and send over NVLink.
    round_start = position - position % nodes
    is_complete = round_start + nodes <= blocks
    rotated = round_start + (position - first_block) % nodes
    number = first_block + np.where(is_complete, rotated, position)

    slot, node = np.divmod(number, nodes)
    starts = node * node_gpus + slot * block
    return np.asarray((starts[:, None] + np.arange(block)).ravel())


def most_on_a_node(count: int, block: int, nodes: int) -> int:
    """Return the most GPUs that a spread stage of `count` GPUs has on one node."""
    return block * math.ceil(count / block / nodes)


def fewest_on_a_node(count: int, block: int, nodes: int) -> int:
    """Return the fewest GPUs that a spread stage of `count` GPUs has on one of its nodes."""
    return block * max(count // block // nodes, 1)


class SpreadNetwork(Network):
    """A `Network` that also places and prices spread stages."""

    def gpus(self, place: Place, part: Part) -> IntArray:
        """Return the GPUs of some replicas of a stage in rank order, counted node by node."""
        if not place.spread:
            return super().gpus(place, part)

        cluster, first, replicas = place.parts[0]
        nodes, node_gpus = self._nodes[cluster], self._per_node[cluster]
        stage = spread_gpus(first, replicas * place.tensor, place.spread, nodes, node_gpus)
        skipped = part.first - first
        return stage[skipped : skipped + part.replicas * place.tensor]

    def rings(self, place: Place, sharing: Sharing = ALONE) -> tuple[Ring, ...]:
        """Return the ways to reduce the gradients of a stage; a spread stage has at most one."""
        if not place.spread:
            return super().rings(place, sharing)
        ring = self._spread_ring(place)
        return (ring,) if ring else ()

    def _spread_ring(self, place: Place) -> Ring | None:
        """Return the ring through the replicas of a spread stage; `None` without a fabric."""
        cluster, _, size = place.parts[0]
        # It is never faster than on consecutive GPUs, so the lower bounds hold for it too.
        consecutive = self._flat_ring(place.tensor, (Part(cluster, 0, size),))
        gpus = self.gpus(place, place.parts[0])
        if self._in_node(cluster, int(gpus.min()), int(gpus.max()) + 1):
            return consecutive
        hop = self.hop((cluster,))
        if hop is None or consecutive is None:
            return None

        # The node with the fewest members gives the ring the smallest share of its NICs.
        members = fewest_on_a_node(len(gpus), place.spread, self._nodes[cluster]) // place.tensor
        per_byte = self._per_node[cluster] / (members * hop.cards[0])
        if hop.fabric in self._uplinks:
            per_byte = max(per_byte, self._spread_ring_uplinks(place, hop.fabric))
        per_byte = max((1 - 1 / size) * per_byte, consecutive.per_byte)
        return Ring((size - 1) * hop.latency, per_byte, hop.fabric)

    def _spread_ring_uplinks(self, place: Place, fabric: str) -> float:
        """Return the s/B that the uplinks take for the rings of such stages that fill a cluster."""
        cluster, _, size = place.parts[0]
        count = size * place.tensor
        firsts = range(0, max(self._gpus[cluster] // count, 1) * count, count)
        stages = [place._replace(parts=(Part(cluster, first, size),)) for first in firsts]
        # NCCL orders a ring by node, whatever the order of the ranks.
        groups = np.sort([self._numbers(stage, stage.parts[0]) for stage in stages])
        return self._uplinks[fabric].rings(groups.reshape(len(stages), size, place.tensor))

    def send(self, sender: Place, receiver: Place, crossings: int) -> Send | None:
        """Return the boundary between two stages, which may be spread over the same nodes."""
        is_in_one_cluster = sender.parts[0].cluster == receiver.parts[0].cluster
        if sender.spread and receiver.spread and is_in_one_cluster:
            return self._send_within_spread(sender, receiver)
        return super().send(sender, receiver, crossings)

    def sharing_replicas(self, place: Place, cluster: int, fabric: str) -> float:
        """Return among how many replicas of a stage the NICs of its fullest node are divided."""
        if not place.spread:
            return super().sharing_replicas(place, cluster, fabric)
        replicas = sum(part.replicas for part in place.parts)
        gpus = most_on_a_node(replicas * place.tensor, place.spread, self._nodes[cluster])
        return self._sharing_gpus(gpus, cluster, fabric) / place.tensor

    def _sharing_gpus(self, senders: int, cluster: int, fabric: str) -> int:
        """Return the divisor of a node's NIC rate: a GPU cannot use the NICs of idle neighbours."""
        return max(senders, min(self.nics[cluster][fabric].count, self._per_node[cluster]))

    def _send_within_spread(self, sender: Place, receiver: Place) -> Send | None:
        """Return the boundary between two stages of one spread cluster."""
        a, b, tensor = sender.parts[0], receiver.parts[0], sender.tensor
        handling = self._handling[a.cluster] / tensor
        inside = 1 / (self.inside[a.cluster] * tensor)
        sources, _ = self.remote_replicas(sender, a, receiver, b)
        if not sources.size:
            return Send(inside, 0.0, handling, INSIDE)
        if (hop := self.hop((a.cluster,))) is None:
            return None

        senders = int(np.bincount(sources.ravel() // self._per_node[a.cluster]).max())
        outside = self._sharing_gpus(senders, a.cluster, hop.fabric) / (tensor * hop.cards[0])
        return Send(max(inside, outside), hop.latency, handling, hop.fabric)
