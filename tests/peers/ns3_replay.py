"""Packet-level replay of a flow plan, or of ECMP, in unchanged ns-3.

The fabric has two tiers, without rails, planes, parallel links or rates that differ by direction.
Each distinct step is simulated once, from a cold start. Times are transfer times in seconds.
"""

import random
import subprocess
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple

import numpy as np

from planner.formats.flow_splitting.plans.rows import traffic_rows
from planner.models.flow_splitting.plan import ECMP_NAME, uses_ecmp

SOURCE = Path(__file__).parent / "workers/ns3_replay.cc"
MODULES = "core", "network", "internet", "point-to-point", "applications", "traffic-control"


class Connection(NamedTuple):
    size: float
    path: tuple[str, ...]


class Subflow(NamedTuple):
    size: float
    spine: int | None
    """`None` leaves the choice to the hash."""


def leaf_spine_instance(workload, *, nics=8, **fabric):
    """Return instance data with one server per leaf, and 400 Gbit/s on NICs and links."""
    fabric = {"kind": "leaf_spine", "link_rate": "400 Gbit/s"} | fabric
    nic = {"fabric": "eth", "profile": "RoCE-400", "count": nics}
    pool = {"name": "g", "nodes": fabric["leaves"], "gpu": "H100", "nics": [nic]}
    cluster = {"pools": [pool], "fabrics": {"eth": fabric}}
    return {"problem": "flow_splitting", "cluster": cluster, "workload": workload}


def slow_link(rate):
    """Return the fields of a fabric in which one link has another rate."""
    link = {"leaf": "leaf0", "spine": "spine0", "up_rate": rate, "down_rate": rate}
    return {"link_overrides": [link]}


def compile_driver(folder):
    """Compile the driver into a folder, and return the program's path."""
    program = Path(folder) / "ns3_replay"
    libraries = [f"-lns3-{module}" for module in MODULES]
    subprocess.run(["c++", "-std=c++17", SOURCE, "-o", program, *libraries], check=True)
    return program


class Replay(ABC):
    """Routes the connections of a plan or of ECMP. A seed draws the same hash in every subclass."""

    @abstractmethod
    def end_times(self, rates, connections):
        """Return when each connection ends, given the bytes per second of each link by its ends."""

    def plan_time(self, instance, plan, seed=0):
        """Replay a plan, with one connection per subflow unless it leaves flows to ECMP."""
        steps = instance.view.steps
        subflows = defaultdict(list)
        for row in traffic_rows(instance, plan):
            if ECMP_NAME in row.path:
                planned = [Subflow(row.size, None)]
            elif uses_ecmp(plan):
                # NCCL's count of queue pairs applies to the pinned flows too.
                planned = _queue_pairs(steps[row.step], row.flow, plan.queue_pairs, row.path_number)
            else:
                planned = [Subflow(row.size, row.path_number)]
            subflows[row.step, row.flow] += planned
        return self._replay(instance, subflows, seed, is_weighted=False)

    def ecmp_time(self, instance, tuning, seed):
        """Replay ECMP with the queue pairs and the weights of a `Tuning`."""
        subflows = {
            (number, flow): _queue_pairs(step, flow, tuning.count, None)
            for number, step in enumerate(instance.view.steps)
            for flow in range(len(step.flows))
        }
        return self._replay(instance, subflows, seed, is_weighted=tuning.is_weighted)

    def _replay(self, instance, subflows, seed, *, is_weighted):
        uplinks = instance.view.fabric.up[:, :, 0]  # [leaf, spine]
        weights = uplinks if is_weighted else np.sign(uplinks)
        rates = {
            (f"leaf{leaf}", f"spine{spine}"): uplinks[leaf, spine]
            for leaf, spine in np.argwhere(uplinks)
        }
        rng = random.Random(seed)

        total = 0.0
        for number, step in enumerate(instance.view.steps):
            connections = []
            for flow, size in enumerate(step.flows.size):
                # A plan does not list the flows that stay under one leaf.
                own = subflows.get((number, flow), [Subflow(size, None)])
                connections += _connections(step.flows, flow, own, weights, rng)
            rng.shuffle(connections)

            for _, path in connections:
                rates[path[0], path[1]] = instance.topology.nic_rate
                rates[path[-1], path[-2]] = instance.topology.nic_rate
            total += step.repeat * max([step.scale_up_time, *self.end_times(rates, connections)])
        return total


class Simulator(Replay):
    """Sends packets. A NIC has one FIFO queue that marks, or serves its connections in turn."""

    def __init__(self, program, *, round_robin=False):
        self.program = program
        self.round_robin = round_robin

    def end_times(self, rates, connections):
        lines = []
        if self.round_robin:
            senders = {path[0] for _, path in connections}
            lines += [f"round-robin {sender}" for sender in sorted(senders)]
        lines += [f"link {first} {second} {8 * rate}" for (first, second), rate in rates.items()]
        lines += [f"send {max(1, round(size))} {' '.join(path)}" for size, path in connections]
        output = subprocess.check_output([self.program], input="\n".join(lines), text=True)

        times = [float(word) for word in output.split()]
        assert min(times, default=0) >= 0, "a connection did not end"
        return times


class BusiestLink(Replay):
    """The planner's objective: a connection ends when its busiest link has sent all its bytes."""

    def end_times(self, rates, connections):
        rates = rates | {(second, first): rate for (first, second), rate in rates.items()}
        busy = Counter()
        for size, path in connections:
            for link in pairwise(path):
                busy[link] += size / rates[link]
        return [max(busy[link] for link in pairwise(path)) for _, path in connections]


def _queue_pairs(step, flow, per_connection, spine):
    count = per_connection * np.broadcast_to(step.connections, len(step.flows))[flow]
    return [Subflow(step.flows.size[flow] / count, spine)] * count


def _connections(flows, flow, subflows, weights, rng):
    """Yield the connections of a flow; one that stays within a server has none."""
    sender, receiver = (nics[flow] for nics in flows.nics)
    if sender < 0 or sender == receiver:
        return

    source, target = flows.source[flow], flows.target[flow]
    path_weights = np.minimum(weights[source], weights[target])
    for size, spine in subflows:
        if spine is None:
            (spine,) = rng.choices(range(len(path_weights)), path_weights)
        switches = [f"leaf{source}"]
        if source != target:
            switches += [f"spine{spine}", f"leaf{target}"]
        yield Connection(size, (f"nic{sender}", *switches, f"nic{receiver}"))
