"""Event simulation of a standing reservation, whose pairs stay Werner states.

Swaps are nested. A repeater asks both ends, measures, and tells them the outcome. A pair is lost
when its oldest photon has the age of the cutoff, also during a swap.
"""

import heapq
import itertools
import math
from collections import defaultdict
from statistics import fmean
from typing import NamedTuple

import numpy as np

from quantum_simulator.links import sources_of


class Pair(NamedTuple):
    left: int
    right: int
    werner: float
    since: float
    deadline: float


class Measured(NamedTuple):
    rate: float
    fidelity: float


class Chain:
    """Repeaters that swap any waiting pair, or else the oldest."""

    def __init__(self, sources, memories, hardware, *, oldest_first=False):
        self.sources, self.hardware, self.oldest_first = sources, hardware, oldest_first
        self.lifetime, self.cutoff = hardware.communication_time, hardware.cutoff or math.inf
        if hardware.expiry:
            self.lifetime, self.cutoff = math.inf, min(self.cutoff, self.lifetime)

        self.rng, self.order = np.random.default_rng(0), itertools.count()
        self.position = [0, *itertools.accumulate(source.delay for source in sources)]
        self.now, self.events, self.delivered = 0.0, [], []
        self.waiting = defaultdict(list)
        self.free = [[0, 0] for _ in sources]  # Memories at both ends of each link.
        for link, end, _ in itertools.product(range(len(sources)), (0, 1), range(memories)):
            self.release(link, end)

    def run(self, pairs):
        """Return the mean rate and fidelity of some pairs, of which a tenth are a warm-up."""
        while len(self.delivered) < pairs:
            self.now, number, action, arguments = heapq.heappop(self.events)
            assert number < 1000 * pairs, "the chain delivers almost nothing"
            action(*arguments)
        times, werners = zip(*self.delivered[pairs // 10 :], strict=True)
        return Measured(len(times) / (self.now - times[0]), 0.25 + 0.75 * fmean(werners))

    def at(self, time, action, *arguments):
        heapq.heappush(self.events, (time, next(self.order), action, arguments))

    def release(self, link, end):
        """Free a memory, and generate if the link has one at both ends."""
        if not self.free[link][1 - end]:
            self.free[link][end] += 1
            return
        self.free[link][1 - end] -= 1

        source = self.sources[link]
        herald = self.now + source.time_to_herald(self.rng)
        emitted = herald - source.delay
        werner = (4 * source.fidelity - 1) / 3
        self.at(herald, self.arrive, Pair(link, link + 1, werner, emitted, emitted + self.cutoff))

    def drop(self, pair):
        self.release(pair.left, 0)
        self.release(pair.right - 1, 1)

    def werner_now(self, pair):
        return pair.werner * math.exp(-2 * (self.now - pair.since) / self.lifetime)

    def arrive(self, pair):
        last = len(self.sources)
        if self.now >= pair.deadline:
            self.drop(pair)
            return
        if (pair.left, pair.right) == (0, last):
            self.delivered.append((self.now, self.werner_now(pair)))
            self.drop(pair)
            return

        # Odd repeaters swap first, then the odd multiples of two, and so on.
        node = min({pair.left, pair.right} - {0, last}, key=lambda node: node & -node)
        queue = self.waiting[node]
        if queue and queue[0].left != pair.left:
            index = 0 if self.oldest_first else int(self.rng.random() * len(queue))
            self.swap(*sorted((pair, queue.pop(index))))
        else:
            queue.append(pair)
            if pair.deadline < math.inf:
                self.at(pair.deadline, self.expire, queue, pair)

    def expire(self, queue, pair):
        if pair in queue:
            queue.remove(pair)
            self.drop(pair)

    def swap(self, first, second):
        delay = max(
            self.position[each.right] - self.position[each.left] for each in (first, second)
        )
        werner = self.werner_now(first) * self.werner_now(second) * (1 - self.hardware.swap_error)
        werner *= math.exp(-4 * delay / self.lifetime)  # Two qubits wait for two messages.
        deadline = min(first.deadline, second.deadline)
        joined = Pair(first.left, second.right, werner, self.now, deadline)
        self.at(self.now + max(self.hardware.swap, 3 * delay), self.end_swap, first.right, joined)

    def end_swap(self, node, pair):
        self.release(node - 1, 1)
        self.release(node, 0)
        if self.rng.random() < self.hardware.swap_success:
            self.arrive(pair)
        else:
            self.drop(pair)


def reserved_chain(instance, reservation):
    """Return the chain of one reservation of a plan."""
    demand = instance.workload.demands[reservation.demand]
    node = demand.target if reservation.reverse else demand.source
    sources = []
    for index, setting in zip(reservation.links, reservation.settings, strict=True):
        link, source = instance.topology.graph().links[index], sources_of(instance, index)[setting]
        from_a, from_b = link.speedup or (1, 1)
        speedup, node = (from_a, link.b) if node == link.a else (from_b, link.a)
        sources.append(
            source._replace(rate=source.rate * speedup, attempt=source.attempt / speedup)
        )
    return Chain(sources, reservation.memories, instance.hardware)
