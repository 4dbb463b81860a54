"""The network of a plan as the simulator SeQUeNCe sees it, and its topology file.

In an instance, a link offers several *settings*, each a rate and a fidelity. SeQUeNCe instead
derives the rate from delays and detectors, has one fidelity per router, and takes shortest routes.
This module picks one setting per link, fits SeQUeNCe's parameters to it, and predicts the routes,
rates and fidelities that a simulation will then have.
"""

import math
from collections.abc import Collection, Sequence
from itertools import combinations, pairwise
from typing import Any, NamedTuple

import networkx as nx

from planner.formats.entanglement_scheduling.quantum.sequence_file import DEGRADATION, PICOSECONDS
from planner.formats.entanglement_scheduling.quantum.sequence_generation import fit_detectors
from planner.models.base.errors import CapabilityError
from planner.models.entanglement_scheduling.compiled.network import Network
from planner.models.entanglement_scheduling.costs.reservation_physics import Hop, predict
from planner.models.entanglement_scheduling.input.hardware import Hardware
from planner.models.entanglement_scheduling.input.link_settings import FIBRE_SPEED

DELAY_SHARE = 0.02
"""The least classical delay of a link, as a share of its mean time between pairs or, if shorter, of
the coherence time. SeQUeNCe simulates every attempt, so a shorter delay would mean more attempts to
simulate. This share gives about ten per pair, and leaves swaps fast."""
COUNT_RATE = 1e11
"""Clicks per second of a detector. At SeQUeNCe's default, the click of one memory would blind it to
the next ones, and the fitted rates would not be reached."""


class _Choice(NamedTuple):
    """A link of the instance and one of its settings, by their indices."""

    link: int
    setting: int


class SimulatedNetwork:
    """A graph of routers, built from the (link, setting) indices that a plan has `used`.

    Each edge of `graph` has these attributes:

    - `setting`: the planned rate and fidelity;
    - `weight`: the length in metres, and `delay`: the time of a classical message in seconds;
    - `efficiency`: that of its detectors, fitted to the planned rate;
    - `rate`: the pairs per second that they give, which may fall short of the plan.
    """

    def __init__(self, network: Network, used: Sequence[tuple[int, int]]) -> None:
        self.names = network.names
        self.physics = network.physics

        # The instance has communication qubits and perhaps storage qubits, each with a coherence
        # time. SeQUeNCe has one kind of memory, which gets the longer of these times.
        has_storage_qubits = network.storage_qubits.any()
        storage_time = self.physics.storage_time if has_storage_qubits else 0.0
        self.coherence = max(self.physics.communication_time, storage_time)
        if self.physics.cutoff:  # The exported memories lose their pairs at the coherence time.
            self.coherence = min(self.coherence, self.physics.cutoff)

        # Ties between routes depend on the order of the edges, so `topology` writes the same order.
        self.links = _chosen_settings(network, used)
        self.graph = nx.empty_graph(len(self.names))
        for (a, b), choice in self.links.items():
            setting = network.settings[choice.link][choice.setting]
            # SeQUeNCe rounds each half of a link to whole metres. A half gets at least 1 m, because
            # routes can loop over links of length zero.
            length = 2 * max(round(network.length[choice.link] / 2), 1)
            delay = max(
                length / FIBRE_SPEED,
                network.delays.get(choice.link, 0),  # The delay that the instance states, if any.
                DELAY_SHARE * min(1 / setting.stated_rate, self.coherence),
            )
            self.graph.add_edge(a, b, setting=setting, weight=length, delay=delay)

        # Messages take the fastest path, even between neighbours.
        self.delays = dict(nx.all_pairs_dijkstra_path_length(self.graph, weight="delay"))
        for a, b, edge in self.graph.edges(data=True):
            edge["efficiency"], edge["rate"] = fit_detectors(
                length=edge["weight"], delay=self.delays[a][b], rate=edge["setting"].stated_rate
            )

    def route(self, source: int, target: int) -> tuple[int, ...]:
        """Return the routers that a request passes; raises `CapabilityError` if there are none."""
        if source == target or target not in self.delays[source]:
            ends = f"`{self.names[source]}` and `{self.names[target]}`"
            raise CapabilityError(f"no path joins {ends}; add one to `topology.links`")

        route = [source]
        while route[-1] != target:
            route.append(self._next_hop(route[-1], target))
        return tuple(route)

    def rate(self, route: Sequence[int]) -> float:
        """Return the estimated pairs per second, with one memory at both ends of each link."""
        # `predict` models generation and nested swaps along a route. Swaps (`swap` is their
        # duration) and messages count as instantaneous here, and the fidelity is a placeholder.
        hops = [Hop(self.graph.edges[hop]["rate"], fidelity=1, delay=0) for hop in pairwise(route)]
        hardware = Hardware.model_construct(swap=0, swap_success=self.physics.swap_success)
        return predict(hops, memories=1, hardware=hardware).rate

    def fidelity(self, route: Sequence[int]) -> float:
        """Return a fidelity that pairs reach in every version of SeQUeNCe."""
        # SeQUeNCe multiplies the fidelities of the links, and a factor (degradation) per swap.
        # Version 0.8 uses the fixed factor `DEGRADATION` instead of the router's own.
        link_fidelities = (min(map(self._memory_fidelity, hop)) for hop in pairwise(route))
        swap_factors = (min(self._degradation(node), DEGRADATION) for node in route[1:-1])
        return math.prod(link_fidelities) * math.prod(swap_factors)

    def topology(self, memories: Sequence[int]) -> dict[str, Any]:
        """Return the configuration of `RouterNetTopo`, with that many memories at each router."""
        names = self.names
        check_stations([(names[a], names[b]) for a, b in self.links])

        # Each router and each link has its own template and its own random seed.
        templates = {name: self._router_template(node) for node, name in enumerate(names)}
        routers = [
            {
                "name": name,
                "type": "QuantumRouter",
                "seed": seed,
                "memo_size": size,
                "template": name,
            }
            for seed, (name, size) in enumerate(zip(names, memories, strict=True))
        ]

        quantum_links = []
        for seed, (a, b) in enumerate(self.links, start=len(names)):
            edge = self.graph.edges[a, b]
            station = f"{names[a]} {names[b]}"
            detectors = [{"efficiency": edge["efficiency"], "count_rate": COUNT_RATE}] * 2
            templates[station] = {"SingleAtomBSM": {"detectors": detectors}}
            ends = {"node1": names[a], "node2": names[b], "type": "meet_in_the_middle"}
            fibre = {"distance": edge["weight"], "attenuation": 0}
            quantum_links.append({**ends, **fibre, "seed": seed, "template": station})

        classical_links = [
            {"node1": names[a], "node2": names[b], "delay": round(self.delays[a][b] * PICOSECONDS)}
            for a, b in combinations(self.graph, 2)
            if b in self.delays[a]
        ]
        return {
            "templates": templates,
            "nodes": routers,
            "qconnections": quantum_links,
            "cconnections": classical_links,
            "stop_time": 10**23,  # Picoseconds, so in effect no limit.
        }

    def _next_hop(self, node: int, target: int) -> int:
        """Return where a router forwards to; SeQUeNCe searches from the name that sorts first."""
        if self.names[node] < self.names[target]:
            path: list[int] = nx.dijkstra_path(self.graph, node, target)
        else:
            path = nx.dijkstra_path(self.graph, target, node)[::-1]
        return path[1]

    def _memory_fidelity(self, node: int) -> float:
        """Return the lowest fidelity of a router's links; SeQUeNCe has one for all of them."""
        return min((edge["setting"].fidelity for edge in self.graph[node].values()), default=1.0)

    def _degradation(self, node: int) -> float:
        """Return the factor d with which a router's swap has the planned noise.

        Two pairs of fidelity F have the Werner parameter w = (4 F - 1) / 3. The plan's swap gives
        the fidelity F' = (1 + 3 w^2 exp(-swap_noise)) / 4, and SeQUeNCe's gives F^2 d. Hence
        d = F' / F^2, but at most 1.
        """
        fidelity = self._memory_fidelity(node)
        werner = (4 * fidelity - 1) / 3
        swapped = (1 + 3 * werner**2 * math.exp(-self.physics.swap_noise)) / 4
        return min(1.0, swapped / fidelity**2)

    def _router_template(self, node: int) -> dict[str, Any]:
        memory = {"fidelity": self._memory_fidelity(node), "coherence_time": self.coherence}
        swapping = {
            "swapping_success_prob": self.physics.swap_success,
            "swapping_degradation": self._degradation(node),
        }
        return {"MemoryArray": {**memory, "efficiency": 1}, "EntanglementSwapping": swapping}


def check_stations(links: Collection[Sequence[str]]) -> None:
    """Raise `CapabilityError` if SeQUeNCe would give the stations of two links one name."""
    # The station in the middle of a link is named after both routers, joined by a dot.
    station_names = {".".join(ends) for ends in links}
    if len(station_names) < len(links):
        raise CapabilityError("SeQUeNCe would confuse two links; rename the nodes with dots")


def _chosen_settings(
    network: Network, used: Sequence[tuple[int, int]]
) -> dict[tuple[int, ...], _Choice]:
    """Return one link and setting per pair of routers: that of the highest planned fidelity.

    Links that are not `used` are left out, since SeQUeNCe would route over them. If `used` is
    empty, all links and settings are candidates.
    """
    settings, ends = network.settings, network.ends.tolist()
    choices = [_Choice(link, setting) for link, setting in used]
    if not choices:
        for link, offered in enumerate(settings):
            choices += [_Choice(link, setting) for setting in range(len(offered))]

    def fidelity(choice: _Choice) -> float:
        return settings[choice.link][choice.setting].fidelity

    chosen: dict[tuple[int, ...], _Choice] = {}
    for choice in choices:
        routers = tuple(sorted(ends[choice.link]))
        if routers not in chosen or fidelity(choice) >= fidelity(chosen[routers]):
            chosen[routers] = choice

    in_order_of_links = sorted(chosen, key=lambda routers: chosen[routers].link)
    return {routers: chosen[routers] for routers in in_order_of_links}
