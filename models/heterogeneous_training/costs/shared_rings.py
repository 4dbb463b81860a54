"""Contention between the gradient rings of different stages, for trunks and for a node's NICs.

Rings that use the same trunk or NICs are assumed to run at the same time, each at an equal share of
the rate. A stage's time then depends on its own layers alone, as the bounds require. That is
cautious where the rings take turns, or where one has far fewer bytes than the other.
"""

import functools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from planner.models.heterogeneous_training.costs.network import (
    Network,
    Part,
    Place,
    Sharing,
    facing,
)
from planner.models.heterogeneous_training.input.machines import Cluster


class Port(NamedTuple):
    """The NICs of one node on one fabric."""

    cluster: int
    node: int
    fabric: str


class SharedRings:
    """Finds the stages whose rings compete; for the NICs of a node only if `counts_nics`."""

    def __init__(self, network: Network, clusters: Sequence[Cluster], *, counts_nics: bool) -> None:
        self._network, self._clusters, self._counts_nics = network, clusters, counts_nics
        self._cached_ring_ports = functools.lru_cache(maxsize=16_384)(self._ring_ports)

    def sharing(self, places: Sequence[Place]) -> list[Sharing]:
        """Return for each stage with how many it shares its trunks and NICs."""
        nics: list[list[tuple[int, str, int]]] = [[] for _ in places]
        for port, stages in self.shared_ports(places).items():
            for stage in stages:
                nics[stage].append((port.cluster, port.fabric, len(stages)))

        members = [{part.cluster for part in place.parts} for place in places]
        mixed = [clusters for clusters in members if len(clusters) > 1]
        trunks = [max(1, sum(len(own & other) > 1 for other in mixed)) for own in members]
        return [Sharing(count, tuple(own)) for count, own in zip(trunks, nics, strict=True)]

    def shared_ports(self, places: Sequence[Place]) -> dict[Port, list[int]]:
        """Return the ports that carry the rings of several consecutive stages, and these stages."""
        if not self._counts_nics:
            return {}

        users = defaultdict[Port, list[int]](list)
        for stage, place in enumerate(places):
            for port in self._cached_ring_ports(place):
                users[port].append(stage)
        return {port: stages for port, stages in users.items() if len(stages) > 1}

    def waiting_for_exchange(self, places: Sequence[Place]) -> list[int]:
        """Return the stages whose gradient reduction precedes the exchange of a tied embedding.

        The first stage is the last to have its gradient. The ring of another stage delays the
        exchange too if it passes through the same NICs, as that of a spread stage is taken to do.
        """
        network = self._network
        exchange = network.hop((places[0].parts[0].cluster, places[-1].parts[0].cluster))
        waiting = {0}
        for index, place in enumerate(places):
            if not place.spread:
                continue
            own = network.hop((place.parts[0].cluster,))
            if own and exchange and own.fabric == exchange.fabric:
                waiting.add(index)

        if self._counts_nics:
            waiting.update(self._on_nics_of_exchange(places))
        return sorted(waiting)

    def _on_nics_of_exchange(self, places: Sequence[Place]) -> Iterator[int]:
        """Yield the consecutive stages whose rings use NICs that join the first and last stage."""
        first, last = places[0], places[-1]
        hops = (self._network.hop((a.cluster, b.cluster)) for a, b in facing(first, last))
        fabrics = {hop.fabric for hop in hops if hop}
        for part in last.parts:
            if fabrics & self._network.ring_fabrics(last, part):
                yield len(places) - 1

        ports = set[Port]()
        for place in (first, last):
            for part in place.parts:
                ports.update(self._end_ports(place, part, fabrics))
        for index, place in enumerate(places):
            if ports.intersection(self._cached_ring_ports(place)):
                yield index

    def _ring_ports(self, place: Place) -> list[Port]:
        """Return the ports of a stage's rings that other stages may use too."""
        ports = []
        for part in place.parts:
            ports += self._end_ports(place, part, self._network.ring_fabrics(place, part))
        return sorted(set(ports))

    def _end_ports(self, place: Place, part: Part, fabrics: set[str]) -> list[Port]:
        """Return the ports of the first and last node of a part, unless it fills them."""
        if place.spread:  # Its rings already have only their GPUs' share of the NICs.
            return []

        node_gpus = self._clusters[part.cluster].gpus_per_node
        ends = part.first, part.first + part.replicas * place.tensor
        nodes = [end // node_gpus for end in ends if end % node_gpus]
        return [Port(part.cluster, node, fabric) for node in nodes for fabric in fabrics]
