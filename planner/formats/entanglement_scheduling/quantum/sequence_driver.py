"""Carry out a plan of topoplan in SeQUeNCe 1.3, and compare delivered with planned pairs.

SeQUeNCe's protocols generate, decohere, swap and distil Bell-diagonal states. Its own admission
and rules run reservations; a clock runs a timetable. Only the package `sequence` is needed.
Detectors get a high `count_rate`; with SeQUeNCe's default, links can deliver less.
"""

import argparse
import json
import math
import sys
import warnings
from collections import Counter, defaultdict
from itertools import count, pairwise
from pathlib import Path
from statistics import fmean
from typing import Any

try:
    # A script called sequence.py would hide the package.
    sys.path = [folder for folder in sys.path if not Path(folder, "sequence.py").exists()]
    warnings.simplefilter("ignore", SyntaxWarning)  # SeQUeNCe's docstrings have invalid escapes.
    import networkx as nx
    from sequence.app.request_app import RequestApp
    from sequence.constants import BELL_DIAGONAL_STATE_FORMALISM, SINGLE_HERALDED, SPEED_OF_LIGHT
    from sequence.entanglement_management import generation, purification, swapping
    from sequence.entanglement_management.swapping.swapping_bds import EntanglementSwappingA_BDS
    from sequence.kernel.event import Event
    from sequence.kernel.process import Process
    from sequence.resource_management.action_condition_set import eg_match_func
    from sequence.resource_management.resource_manager import ResourceManager
    from sequence.topology.router_net_topo import RouterNetTopo
except ImportError as error:
    sys.exit(f"`{error.name}` is missing: run `pip install sequence==1.3.1` in Python 3.12.")

Json = dict[str, Any]
SECOND, TICK = 10**12, 1000
"""SeQUeNCe counts picoseconds. A tick is the shortest delay of a message."""
PAULI_SHARE = 0.75
"""SeQUeNCe's decoherence rate counts Pauli errors, which are this share of depolarisations."""
WARM_UP = 0.1
"""Reservations first run uncounted for this share of the time, since they start without pairs."""
DISTILLATIONS = {"bbpssw": purification.BBPSSW_BDS, "dejmps": purification.DEJMPS_BDS}


class Generation(generation.SingleHeraldedA):
    """Generation at a link's stated rate. Failed attempts are drawn at once, not simulated."""

    setting: Json | None = None
    window = math.inf
    """The time within which an attempt must end."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.memory.free_since = self.memory.timeline.now()

    def start(self) -> None:
        """Wait for the attempt that succeeds; SeQUeNCe calls this again with its herald."""
        simulation, other = self.owner.simulation, self.remote_node_name
        setting = self.setting or simulation.setting(self.rule.reservation, self.owner.name, other)
        self.raw_fidelity = setting["fidelity"]
        if self.ent_round or not self.primary:
            self.update_memory()
            return
        # Two messages pair the memories, two agree on a time, and photon and herald take one delay.
        delay = self.owner.cchannels[other].delay
        attempt = max(5 * delay, math.floor(setting["attempt"] * SECOND))
        attempts = int(self.owner.generator.geometric(min(1, setting["rate"] * attempt / SECOND)))
        if attempts * attempt > self.window:
            return

        # A herald at the very end of the window must still precede the next operation.
        wait = min(attempts * attempt, self.window - 10 * TICK)
        partner = simulation.timeline.get_entity_by_name(self.remote_memo_id)
        herald = max(self.memory.free_since, partner.free_since) + wait
        simulation.at(max(herald - 3 * delay, simulation.timeline.now()), super().start)


class ClockedGeneration(Generation):
    """A generation of a timetable, which needs no handshake, so its channels have no delay."""

    setting: Json

    def _entanglement_succeed(self) -> None:
        """Let the half decohere in its communication qubit while the photon and the herald fly."""
        memory, hardware = self.memory, self.owner.simulation.hardware
        own_rate = memory.decoherence_rate
        memory.decoherence_rate = PAULI_SHARE / hardware["communication_time"]
        memory.last_update_time -= round(self.setting["flight"] * SECOND)
        memory.bds_decohere()
        memory.decoherence_rate = own_rate
        super()._entanglement_succeed()


class TimedSwap(EntanglementSwappingA_BDS):
    """A swap that lasts the hardware's time if its three messages take less."""

    def start(self) -> None:
        """Hold all four memories; the router's own are measured first, and decohere no further."""
        simulation = self.owner.simulation
        delay = max(self.owner.cchannels[end].delay for end in (self.left_node, self.right_node))
        rest = max(0, round(simulation.hardware["swap"] * SECOND) - 3 * delay)
        for memory in self.memories:
            memory.last_update_time += rest

        # SeQUeNCe cannot discard a pair during its swap, so such a swap fails at its end instead.
        end = simulation.timeline.now() + rest + delay
        if min(memory.get_expire_time() for memory in self.memories) <= end:
            self.success_prob = 0
            outer = self.left_remote_memo, self.right_remote_memo
            for memory in (*self.memories, *map(simulation.timeline.get_entity_by_name, outer)):
                memory.update_expire_time(end + TICK)
        simulation.at(simulation.timeline.now() + rest, super().start)


class QueueingManager(ResourceManager):
    """Queues a neighbour's request until a memory is free; polling is slow to simulate."""

    queued: tuple[tuple[str, Any], ...] = ()

    def received_message(self, source: str, message: Any) -> None:
        """Handle a message, unless it asks for a generation that cannot start yet."""
        is_generation = getattr(message, "req_condition_func", None) is eg_match_func
        if is_generation and not eg_match_func(self.waiting_protocols, message.req_args):
            self.queued += ((source, message),)
        else:
            super().received_message(source, message)

    def update(self, protocol: Any, memory: Any, state: str) -> None:
        """Apply the rules to a memory, and try the queued requests again."""
        super().update(protocol, memory, state)
        queued, self.queued = self.queued, ()
        for request in queued:
            self.received_message(*request)


class Simulation:
    """The routers of a plan, and the fidelities of the pairs that each demand has received."""

    def __init__(self, plan: Json, seed: int) -> None:
        generation.EntanglementGenerationA.register("planned", Generation)
        generation.EntanglementGenerationA.set_global_type("planned")
        generation.EntanglementGenerationB.set_global_type(SINGLE_HERALDED)
        swapping.EntanglementSwappingB.set_formalism(BELL_DIAGONAL_STATE_FORMALISM)
        self.plan, self.hardware = plan, plan["hardware"]
        self.pairs: dict[str, list[float]] = defaultdict(list)
        network = RouterNetTopo(self.topology(seed))
        for channel in network.get_qchannels():
            channel.frequency = SECOND / TICK
        self.timeline = network.get_timeline()
        self.routers = {each.name: each for each in network.get_nodes_by_type("QuantumRouter")}
        for router in self.routers.values():
            router.simulation = self
        self.timeline.init()

    def topology(self, seed: int) -> Json:
        """Return the configuration of `RouterNetTopo`; losses are part of the links' rates."""
        graph, seeds = nx.Graph(), count(seed * 10**6)
        for link in self.plan["links"]:
            graph.add_edge(*link["ends"], weight=max(TICK, round(link["delay"] * SECOND)))
        delays = dict(nx.all_pairs_dijkstra_path_length(graph))
        coherence = self.hardware["communication_time"] / PAULI_SHARE
        cutoff = self.hardware.get("cutoff")
        expiry = {"cutoff_ratio": cutoff / coherence} if cutoff else {"cutoff_flag": False}
        router = {
            "MemoryArray": {"coherence_time": coherence, "frequency": 0, **expiry},
            "EntanglementSwapping": {"swapping_success_prob": self.hardware["swap_success"]},
        }
        measurement = {"detectors": [{"efficiency": 1, "count_rate": 1e11}] * 2, "success_rate": 1}
        station = {"encoding_type": SINGLE_HERALDED, "SingleHeraldedBSM": measurement}
        node = {"type": "QuantumRouter", "template": "router"}
        fibre = {"type": "meet_in_the_middle", "template": "station", "attenuation": 0}
        return {
            "formalism": BELL_DIAGONAL_STATE_FORMALISM,
            "templates": {"router": router, "station": station},
            "nodes": [
                {**node, "name": name, "memo_size": size, "seed": next(seeds)}
                for name, size in self.plan["memories"].items()
            ],
            "qconnections": [
                {**fibre, "node1": a, "node2": b, "distance": delays[a][b] * SPEED_OF_LIGHT}
                for a, b in map(sorted, graph.edges)
            ],
            "cchannels": [
                {"source": a, "destination": b, "delay": delay, "name": repr((a, b))}
                for a in delays
                for b, delay in delays[a].items()
            ],
        }

    def at(self, time: int, function: Any, *arguments: Any) -> None:
        """Schedule a call."""
        self.timeline.schedule(Event(time, Process(function, "__call__", list(arguments))))


class Receiver(RequestApp):
    """The application at a router, which records the pairs of the reservations that it made."""

    def get_reservation_result(self, reservation: Any, result: bool) -> None:
        """Report a refusal."""
        super().get_reservation_result(reservation, result)
        if not result:
            demand = self.node.simulation.plan["reservations"][reservation.identity]["demand"]
            sys.stderr.write(f"SeQUeNCe refused {demand}: too few free memories on its route.\n")

    def get_memory(self, info: Any) -> None:
        """Consume a pair if it is end to end."""
        simulation, reservation = self.node.simulation, self.memo_to_reservation.get(info.index)
        is_delivered = reservation and info.remote_node == reservation.responder
        if is_delivered and simulation.timeline.now() >= simulation.counted_from:
            demand = simulation.plan["reservations"][reservation.identity]["demand"]
            simulation.pairs[demand].append(info.memory.get_bds_fidelity())
        super().get_memory(info)


class Reservations(Simulation):
    """Requests each reservation in turn; SeQUeNCe refuses one whose memories are taken."""

    def run(self, seconds: float) -> float:
        """Simulate, and return the seconds in which pairs were counted."""
        name = f"timed {id(TimedSwap)}"  # SeQUeNCe refuses to register a name twice.
        if name not in swapping.EntanglementSwappingA.list_protocols():
            swapping.EntanglementSwappingA.register(name, TimedSwap)
        swapping.EntanglementSwappingA.set_formalism(name)
        for router in self.routers.values():
            router.gate_fid = 1 - self.hardware["swap_error"]
            router.resource_manager = QueueingManager(router, router.memo_arr_name)
            Receiver(router)
        # Each request is decided before the next one changes the forwarding tables.
        gap = SECOND * math.ceil(1 + 2 * sum(link["delay"] for link in self.plan["links"]))
        start = gap * len(self.plan["reservations"])
        self.counted_from = start + round(WARM_UP * seconds * SECOND)
        self.timeline.stop_time = self.counted_from + math.ceil(seconds * SECOND)
        for identity in range(len(self.plan["reservations"])):
            self.at(identity * gap, self._request, identity, start)
        self.timeline.run()
        return seconds

    def setting(self, reservation: Any, a: str, b: str) -> Any:
        """Return the rate and fidelity with which a reservation drives a link."""
        hop = min(map(reservation.path.index, (a, b)))
        return self.plan["reservations"][reservation.identity]["hops"][hop]

    def _request(self, identity: int, start: int) -> None:
        wanted = self.plan["reservations"][identity]
        source, *_, target = wanted["route"]
        for name, next_hop in pairwise(wanted["route"]):
            self.routers[name].network_manager.get_forwarding_table()[target] = next_hop
        # SeQUeNCe would hold back pairs below a target fidelity; the plan promises a mean.
        end, memories = self.timeline.stop_time, wanted["memories"]
        self.routers[source].reserve_net_resource(target, start, end, memories, 0, 1, identity)


class Timetable(Simulation):
    """Starts each operation on its qubits by the clock, in place of the resource managers."""

    def run(self, seconds: float) -> float:
        """Simulate an integer number of cycles, and return their seconds."""
        self.names, self.memory = map(str, count()), {}
        for name, router in self.routers.items():
            router.resource_manager = self
            memories = router.components[router.memo_arr_name]
            for qubit, memory in zip(self.plan["qubits"][name], memories, strict=True):
                memory.decoherence_rate = PAULI_SHARE / self.plan["qubits"][name][qubit]
                self.memory[qubit] = memory
        self.slot = round(self.hardware["slot"] * SECOND)
        cycle = self.plan["cycle_slots"] * self.slot
        cycles = math.ceil(seconds * SECOND / cycle)
        # SeQUeNCe does not decohere a qubit whose photon left before the time 0.
        start = math.ceil(SECOND * max(step.get("flight", 0) for step in self.plan["steps"]))
        for number in range(cycles):
            self.at(start + number * cycle, self._cycle)
        self.timeline.run()
        return float(cycles * cycle / SECOND)

    def update(self, protocol: Any, memory: Any, state: str) -> None:
        """Take the outcome of a protocol, as a resource manager does."""
        if state == "RAW":
            memory.reset()

    def _cycle(self) -> None:
        turns: Counter[tuple[int, str, int]] = Counter()
        for step in sorted(self.plan["steps"], key=lambda step: step["kind"] == "distil"):
            # Deliveries free their qubits first. Simultaneous swaps take turns, a message apart.
            # Distillations come last, since they may need the pairs that those swaps produce.
            group = step["slot"], step["demand"], step["repetition"]
            turns[group] += step["kind"] == "swap"
            last_swap = 2 * turns[group]
            ticks = {"deliver": 0, "link": 1, "swap": last_swap, "distil": last_swap + 2}
            time = self.timeline.now() + step["slot"] * self.slot + ticks[step["kind"]] * TICK
            memories = map(self.memory.get, step["qubits"])
            self.at(time, getattr(self, f"_{step['kind']}"), step, *memories)

    def _link(self, step: Json, a: Any, b: Any) -> None:
        sides = []
        for memory, other in ((a, b.owner.name), (b, a.owner.name)):
            memory.reset()
            station = memory.owner.map_to_middle_node[other]
            side = ClockedGeneration(memory.owner, next(self.names), station, other, memory)
            side.setting = step
            side.window = step["slots"] * self.slot
            sides.append(side)
        self._start(*sides)

    def _swap(self, step: Json, *inner: Any) -> None:
        router, outer = inner[0].owner, list(map(self._partner, inner))
        if all(outer):
            name, success = next(self.names), self.hardware["swap_success"]
            swap = EntanglementSwappingA_BDS(router, name, *inner, success, is_twirled=False)
            router.gate_fid = 1 - self.hardware["swap_error"]
            create = swapping.EntanglementSwappingB.create
            self._start(swap, *(create(each.owner, name, each) for each in outer))
            router.gate_fid = 1  # Distillation has its own noise.
        for memory in inner:
            memory.reset()

    def _distil(self, step: Json, *memories: Any) -> None:
        near, far = memories[:2], memories[2:]
        if tuple(map(self._partner, near)) != far:
            for memory in memories:
                memory.reset()
            return
        states, error = self.timeline.quantum_manager, self.hardware["distillation_error"]
        for a, b in zip(near, far, strict=True):
            states.set([a.qstate_key, b.qstate_key], (1 - error) * a.get_bds_state() + error / 4)
            a.fidelity = b.fidelity = 1  # Only a label, but SeQUeNCe stops if it is below 0.5.
        scheme = DISTILLATIONS[step["scheme"]]
        self._start(*(scheme(side[0].owner, next(self.names), *side) for side in (near, far)))

    def _deliver(self, step: Json, a: Any, b: Any) -> None:
        if self._partner(a) is b:
            b.bds_decohere()
            self.pairs[step["demand"]].append(float(a.get_bds_state()[0]))

    def _partner(self, memory: Any) -> Any:
        """Return the memory that shares a state with this one, if there is one."""
        states = self.timeline.quantum_manager.states
        other = self.timeline.get_entity_by_name(memory.entangled_memory["memo_id"])
        state = states.get(memory.qstate_key)
        return other if other and state and state is states.get(other.qstate_key) else None

    def _start(self, first: Any, *others: Any) -> None:
        """Pair protocols, and start them in place of the earlier ones on their memories."""
        for other in others:
            for a, b in ((first, other), (other, first)):
                a.set_others(b.name, b.owner.name, [memory.name for memory in b.memories])
        # In a distillation, the router with the later name overwrites the state.
        for protocol in sorted((first, *others), key=lambda each: each.owner.name):
            router, taken = protocol.owner, set(protocol.memories)
            running = [each for each in router.protocols if taken.isdisjoint(each.memories)]
            router.protocols = [*running, protocol]
            protocol.start()


def main(plan: Json) -> None:
    """Run a plan with the options of the command line, and print a row per demand."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=plan["seconds"], help="time to simulate")
    parser.add_argument("--seed", type=int, default=0, help="random seed")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    options = parser.parse_args()
    if not 0 < options.seconds < math.inf or options.seed < 0:
        parser.error("--seconds must be positive, and --seed must not be negative")
    kind = "the timetable, in full cycles," if "steps" in plan else "the reservations"
    extent = f"{len(plan['memories'])} routers for {options.seconds:.3g} s"
    sys.stderr.write(f"Simulating {kind} on {extent}; --seconds changes the time.\n")
    sys.stderr.writelines(f"{note}\n" for note in plan["notes"])
    simulation = (Timetable if "steps" in plan else Reservations)(plan, options.seed)
    seconds = simulation.run(options.seconds)
    lines = [
        f"{type(simulation).__name__} in SeQUeNCe for {seconds:.3g} s; +- is one standard error.",
        f"{'pairs per second':^39}  {'mean fidelity':^27}".rstrip(),
        "requested  planned  delivered            minimum  planned  delivered  demand",
    ]
    for row in plan["demands"]:
        pairs = simulation.pairs[row["demand"]]
        row["rate"], row["error"] = len(pairs) / seconds, math.sqrt(len(pairs) or 1) / seconds
        row["fidelity"] = fmean(pairs) if pairs else None
        fidelity = f"{row['fidelity']:.3f}" if pairs else "-"
        lines.append(
            f"{row['requested_rate']:9.4g} {row['planned_rate']:8.4g} {row['rate']:10.4g} "
            f"+- {row['error']:<7.3g} {row['min_fidelity']:7.3f} {row['planned_fidelity']:8.3f} "
            f"{fidelity:>10}  {row['demand']} ({row['from']} to {row['to']})"
        )
    print(json.dumps(plan["demands"]) if options.json else "\n".join(lines))  # noqa: T201
