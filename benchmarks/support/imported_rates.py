"""Predicted and delivered rates of imported networks in unchanged SeQUeNCe 1.3.1."""

import math
import random
from collections import defaultdict
from itertools import combinations
from typing import Any, NamedTuple

import networkx as nx

import planner as pl
from benchmarks.support import stock_sequence as stock
from planner.formats.entanglement_scheduling.quantum.planned import PlannedSchedule, schedule_of
from planner.models.entanglement_scheduling.evaluation.generations import generations_of

PAIRS = 1_200
"""Pairs that a run should deliver."""
WINDOWS = 150
"""Reservations per run of a timetable; SeQUeNCe's time for each grows with their number."""


class Network(NamedTuple):
    """A topology file with its demands, and the kind of plan to make for it."""

    topology: stock.Json
    demands: list[stock.Json]
    mode: str


class Rates(NamedTuple):
    """Pairs per second of each admitted demand."""

    requested: list[float]
    predicted: list[float]
    delivered: list[float]
    shares_links: bool

    @property
    def error(self) -> float:
        """Delivered over predicted total rate, less 1."""
        return sum(self.delivered) / sum(self.predicted) - 1


def draw(seed: int) -> Network:
    """Return a tree of two to five routers with default detectors; each third gets a timetable."""
    rng = random.Random(seed)
    names = rng.sample("abcde", rng.randint(2, 5))
    graph = nx.Graph((rng.choice(names[:k]), names[k]) for k in range(1, len(names)))
    lengths = rng.sample([1, 2, 3, 5, 8], rng.choice([1, 1, 2]))
    nx.set_edge_attributes(graph, {edge: rng.choice(lengths) for edge in graph.edges}, "km")
    is_heralded = seed % 2 == 0
    topology = stock.topology_of(graph, 1, 100, 1, is_bell=is_heralded)

    # Barrett-Kok delivers nothing if a router has a slower memory than one with an earlier name.
    frequency = rng.choice([2e3, 2e4, 8e7])
    factors = [rng.choice([1, 1, 0.6, 1.5]) for _ in names]
    if not is_heralded:
        factors.sort()
    nodes = sorted(topology["nodes"], key=lambda node: node["name"])
    for node, factor in zip(nodes, factors, strict=True):
        name = node["name"]
        memory = {"frequency": factor * frequency, "efficiency": rng.choice([0.8, 0.9, 1])}
        topology["templates"][name] = {"MemoryArray": {"fidelity": 0.98, **memory}}
        node.update(template=name, memo_size=rng.randint(3, 6) * graph.degree[name])

    # Each demand asks for about as much as one or two memories of its slowest link can generate.
    links = stock.imported(topology, [], mode="auto")["topology"]["links"]
    slowest = min(float(link["capabilities"][0]["rate"].split()[0]) for link in links)
    pairs = list(combinations(names, 2))
    demands = [
        {"from": a, "to": b, "min_fidelity": 0.6, "rate": round(slowest * rng.uniform(0.2, 1))}
        for a, b in rng.choices(pairs, k=3)
    ]
    return Network(topology, demands, "timetable" if seed % 3 == 0 else "reservations")


def measure(network: Network, seed: int = 0, pairs: int = PAIRS) -> Rates:
    """Import a network, plan it, and run the plan for as long as some pairs should take."""
    instance = pl.load(stock.imported(network.topology, network.demands, mode=network.mode))
    result = pl.solve(instance, workers=1)
    admitted = result.plan.demand.tolist()
    seconds = pairs / result.metrics["goodput"]

    if result.plan.kind == "reservations":
        requests = stock.requests_of(instance, result)
        received = stock.run(network.topology, requests, seconds, seed)
        delivered = [len(received[demand]) / seconds for demand in admitted]
        used = [link for each in result.plan.reservations for link in each.links]
    else:
        schedule = schedule_of(result, pl.load(result.instance))
        delivered = _timetable_rates(network.topology, schedule, seconds, seed)
        used = [
            link for row in schedule.protocols for link in {s.link for s in generations_of(row)}
        ]

    requested = [network.demands[demand]["rate"] for demand in admitted]
    shares_links = len(set(used)) < len(used)
    return Rates(requested, list(result.metrics["delivered_rate"]), delivered, shares_links)


class _Window(NamedTuple):
    """The lanes of one generation, in the picoseconds [begin, end)."""

    begin: int
    end: int
    ends: list[str]
    lanes: int
    run: tuple[int, int, int]
    """The row, cycle and repetition of the protocol."""


def _slower_end_last(network: Any, link: int) -> list[str]:
    """Return the routers of a link; its `rate` is for requests from the second."""
    names = [network.names[node] for node in network.ends[link]]
    ends = sorted(zip(network.speedups[link], names, strict=True), key=lambda end: end[1])
    return [name for _, name in sorted(ends, key=lambda end: -max(end[0], 1))]


def _windows(schedule: PlannedSchedule, cycles: int) -> list[_Window]:
    view = schedule.view
    slot = round(view.slot * stock.SECOND)
    windows = []
    for cycle in range(cycles):
        for run in schedule.repetitions():
            for step in generations_of(schedule.protocols[run.row]):
                begin = (cycle * view.hyperperiod + run.start + step.start) * slot
                ends = _slower_end_last(view.network, step.link)
                lanes = schedule.timetable.shapes[run.row].lanes
                key = run.row, cycle, run.number
                windows.append(_Window(begin, begin + step.duration * slot, ends, lanes, key))
    return sorted(windows)


def _timetable_rates(
    topology: stock.Json, schedule: PlannedSchedule, seconds: float, seed: int
) -> list[float]:
    """Return each row's lanes per second in which all generations succeed."""
    cycle_time = schedule.view.hyperperiod * schedule.view.slot
    cycles = math.ceil(WINDOWS / len(_windows(schedule, 1)))
    windows = _windows(schedule, cycles)
    runs = math.ceil(seconds / (cycles * cycle_time))

    pairs = [0] * len(schedule.protocols)
    for number in range(runs):
        by_run = defaultdict(list)
        successes = _successful_lanes(topology, windows, seed * runs + number)
        for window, lanes in zip(windows, successes, strict=True):
            by_run[window.run].append(lanes)
        for (row, _, _), generations in by_run.items():
            pairs[row] += len(set.intersection(*generations))
    return [each / (runs * cycles * cycle_time) for each in pairs]


def _successful_lanes(topology: stock.Json, windows: list[_Window], seed: int) -> list[set[int]]:
    """Reserve each window's link from its slower end, and hold the pairs until the window ends."""
    from sequence.app.request_app import RequestApp
    from sequence.kernel.event import Event
    from sequence.kernel.process import Process

    timeline, routers = stock.build(topology, seed)
    successes: list[set[int]] = [set() for _ in windows]

    class Holder(RequestApp):
        def get_memory(self, info: Any) -> None:
            reservation = self.memo_to_reservation.get(info.index)
            if (
                info.state == "ENTANGLED"
                and reservation
                and reservation.initiator == self.node.name
            ):
                held = self.memo_to_reservation.items()
                lanes = sorted(index for index, other in held if other is reservation)
                successes[reservation.identity].add(lanes.index(info.index))

    def cancel_emissions(number: int) -> None:
        """End a generation; SeQUeNCe would still emit after its reservation, into the next one."""
        protocols = (each for end in windows[number].ends for each in routers[end].protocols)
        for protocol in protocols:
            rule = getattr(protocol, "rule", None)
            if rule and rule.reservation.identity == number:
                for event in protocol.scheduled_events:
                    timeline.remove_event(event)

    for router in routers.values():
        Holder(router)
    start = (len(windows) + 1) * stock.SECOND
    for number, window in enumerate(windows):
        responder, requester = window.ends
        # SeQUeNCe takes touching windows for a conflict, and equal reservations for one.
        times = start + window.begin, start + window.end - 1 - number
        request = [responder, *times, window.lanes, stock.LOW_TARGET, 1, number]
        process = Process(routers[requester], "reserve_net_resource", request)
        timeline.schedule(Event(number * stock.SECOND, process))
        timeline.schedule(Event(times[1] - 1, Process(cancel_emissions, "__call__", [number])))
    timeline.stop_time = start + max(window.end for window in windows)
    timeline.run()
    return successes
