"""The network of a plan as SeQUeNCe simulates it: hardware templates, delays and static routes."""

import math
from collections.abc import Collection, Sequence
from itertools import combinations, pairwise
from typing import Any

import networkx as nx

from planner.formats.entanglement_scheduling.quantum.sequence_file import DEGRADATION, PICOSECONDS
from planner.formats.entanglement_scheduling.quantum.sequence_links import fit_detectors
from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.costs.reservation_physics import Hop, predict
from planner.models.entanglement_scheduling.input.hardware import Hardware
from planner.models.entanglement_scheduling.input.link_settings import FIBRE_SPEED

DELAY_SHARE = 0.02
"""Classical delay as a share of the mean time between pairs or, if shorter, the coherence time.
SeQUeNCe simulates every attempt; this makes it about ten per pair, and leaves swaps fast."""


class SimulatedNetwork:
    """A graph of routers whose edges have a `setting`, `efficiency`, `rate` and `weight` (m)."""

    def __init__(self, network: Network, used: Sequence[tuple[int, int]]) -> None:
        self.names, self.physics = network.names, network.physics
        # SeQUeNCe has one kind of memory, which stands for the longest-lived qubits.
        storage_time = self.physics.storage_time if network.storage.any() else 0.0
        self.coherence = max(self.physics.communication_time, storage_time)
        self.graph = nx.empty_graph(len(self.names))
        # Ties between routes depend on this order, which is the one that `topology` writes.
        self.links = _chosen_settings(network, used)
        for (a, b), (link, place) in self.links.items():
            setting = network.settings[link][place]
            # SeQUeNCe rounds each arm to metres, and its routes can loop over zero lengths.
            length = 2 * max(round(network.length[link] / 2), 1)
            delay = max(
                length / FIBRE_SPEED,
                network.delays.get(link, 0),
                DELAY_SHARE * min(1 / setting.rate, self.coherence),
            )
            self.graph.add_edge(a, b, setting=setting, weight=length, delay=delay)
        self.delays = dict(nx.all_pairs_dijkstra_path_length(self.graph, weight="delay"))
        for a, b, edge in self.graph.edges(data=True):
            fitted = fit_detectors(edge["weight"], self.delays[a][b], edge["setting"].rate)
            edge["efficiency"], edge["rate"] = fitted

    def route(self, source: int, target: int) -> tuple[int, ...]:
        """Return the routers that a request passes; raises `CapabilityError` if there are none."""
        if source == target or target not in self.delays[source]:
            ends = f"`{self.names[source]}` and `{self.names[target]}`"
            raise CapabilityError(f"no path joins {ends}; add one to `topology.links`")
        route = [source]
        # Each router finds its own next hop, by a search from the end with the earlier name.
        while (node := route[-1]) != target:
            path = nx.dijkstra_path(self.graph, *sorted((node, target), key=self.names.__getitem__))
            route.append(path[1] if path[0] == node else path[-2])
        return tuple(route)

    def rate(self, route: Sequence[int]) -> float:
        """Return the estimated pairs per second of one lane."""
        hops = [Hop(self.graph.edges[hop]["rate"], 1, 0) for hop in pairwise(route)]
        hardware = Hardware.model_construct(swap=0, swap_success=self.physics.swap_success)
        return predict(hops, 1, hardware).rate

    def fidelity(self, route: Sequence[int]) -> float:
        """Return a fidelity that pairs reach in every version of SeQUeNCe."""
        links = (min(map(self._memory_fidelity, hop)) for hop in pairwise(route))
        swaps = (min(self._degradation(node), DEGRADATION) for node in route[1:-1])
        return math.prod(links) * math.prod(swaps)

    def topology(self, memories: Sequence[int]) -> dict[str, Any]:
        """Return the configuration of `RouterNetTopo`, with that many memories at each router."""
        names = self.names
        templates = {name: self._template(node) for node, name in enumerate(names)}
        nodes = [
            {"name": name, "type": "QuantumRouter", "seed": v, "memo_size": size, "template": name}
            for v, (name, size) in enumerate(zip(names, memories, strict=True))
        ]
        check_stations([(names[a], names[b]) for a, b in self.links])
        links = []
        for seed, (a, b) in enumerate(self.links, len(names)):
            station, edge = f"{names[a]} {names[b]}", self.graph.edges[a, b]
            detectors = [{"efficiency": edge["efficiency"]}] * 2
            templates[station] = {"SingleAtomBSM": {"detectors": detectors}}
            ends = {"node1": names[a], "node2": names[b], "type": "meet_in_the_middle"}
            fibre = {"distance": edge["weight"], "attenuation": 0}
            links.append({**ends, **fibre, "seed": seed, "template": station})
        channels = [
            {"node1": names[a], "node2": names[b], "delay": round(self.delays[a][b] * PICOSECONDS)}
            for a, b in combinations(self.graph, 2)
            if b in self.delays[a]
        ]
        connections = {"qconnections": links, "cconnections": channels}
        return {"templates": templates, "nodes": nodes, **connections, "stop_time": 10**23}

    def _memory_fidelity(self, node: int) -> float:
        """Return the lowest fidelity of a router's links; SeQUeNCe has one for all of them."""
        return min((edge["setting"].fidelity for edge in self.graph[node].values()), default=1.0)

    def _degradation(self, node: int) -> float:
        """Return the d with which SeQUeNCe's F * F * d equals our swap of two Werner pairs."""
        fidelity = self._memory_fidelity(node)
        werner = (4 * fidelity - 1) / 3
        swapped = (1 + 3 * werner**2 * math.exp(-self.physics.swap_noise)) / 4
        return min(1.0, swapped / fidelity**2)

    def _template(self, node: int) -> dict[str, Any]:
        memory = {"fidelity": self._memory_fidelity(node), "coherence_time": self.coherence}
        swapping = {
            "swapping_success_prob": self.physics.swap_success,
            "swapping_degradation": self._degradation(node),
        }
        return {"MemoryArray": {**memory, "efficiency": 1}, "EntanglementSwapping": swapping}


def check_stations(links: Collection[Sequence[str]]) -> None:
    """Raise `CapabilityError` if SeQUeNCe would give the stations of two links one name."""
    if len(set(map(".".join, links))) < len(links):
        raise CapabilityError("SeQUeNCe would confuse two links; rename the nodes with dots")


def _chosen_settings(
    network: Network, used: Sequence[tuple[int, int]]
) -> dict[tuple[int, ...], tuple[int, int]]:
    """Return one link and setting per pair of routers: that of the highest planned fidelity.

    Unused links are left out, since SeQUeNCe would route over them. If none is named, all stay.
    """
    settings, ends = network.settings, network.ends.tolist()
    used = used or [(link, place) for link, own in enumerate(settings) for place in range(len(own))]
    used = sorted(used, key=lambda choice: settings[choice[0]][choice[1]].fidelity)
    best = {tuple(sorted(ends[link])): (link, place) for link, place in used}
    return dict(sorted(best.items(), key=lambda item: item[1]))
