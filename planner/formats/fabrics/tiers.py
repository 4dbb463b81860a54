"""Infers the tiers and pods of a Clos network from its cables, even if a few are misplugged.

The switches of a Clos network form a bipartite graph. The spines are on one side, and the *outer*
switches on the other: the leaves, which have the servers' ports, and any core switches.

1. A local search for a maximum cut finds the two sides. Cables within a side are misplugged.
2. The side with fewer *end ports*, the ports of servers, holds the spines.
3. The switches are divided into *blocks*, in which every outer switch should be cabled to every
   spine. Two tiers form one block. Three tiers have one per pod, and one per group of cores.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from statistics import multimode
from typing import NamedTuple

from planner.formats.fabrics.two_tiers import LEAST_LINKED
from planner.formats.fabrics.wiring import Wiring

MOST_MISPLACED = 0.05
"""The share of a Clos network's cables that may run within a tier."""
MOST_ON_SPINES = 0.25
"""The share of end ports that may be on spines if some cables are misplugged."""
STARTS = 8
"""The most starts of the local search. A start near a misplugged cable can mislead it."""

Neighbours = Mapping[int, Counter[int]]
"""For each switch, the number of cables to each other switch."""


class Block(NamedTuple):
    """Spines, and the leaves or cores that should be cabled to each of them."""

    outer: list[int]
    spines: list[int]
    cables_per_pair: int


class Pattern(NamedTuple):
    """The regular structure of a connected network; both lists are empty if it has none."""

    blocks: list[Block]
    cables_within_tier: list[tuple[int, int]]


def usual_count(counts: Iterable[int]) -> int:
    """Return the most frequent count; of several the highest, and 1 if there are none."""
    return max(multimode(counts), default=1)


class Switches:
    """The graph of a fabric's switches, and the number of end ports on each switch."""

    def __init__(self, wiring: Wiring) -> None:
        self.neighbours: Neighbours = {switch: Counter() for switch in wiring.switches}
        self.end_ports: Counter[int] = Counter()
        # Hosts and switches are numbered together, and a cable joins the devices `a` and `b`.
        for cable in wiring.cables:
            if cable.a in self.neighbours:
                self.neighbours[cable.a][cable.b] += 1
                self.neighbours[cable.b][cable.a] += 1
            else:  # In an imported fabric, a host is always the end `a` of its cable.
                self.end_ports[cable.b] += 1

    def components(self) -> list[list[int]]:
        """Return the switches of each connected component, in order."""
        return list(_components(self.neighbours.keys(), self.neighbours))

    def by_pod(self, leaves: set[int]) -> list[int]:
        """Return these leaves and their spines, pod by pod."""
        return [switch for pod in self.with_their_spines(leaves) for switch in pod]

    def with_their_spines(self, outer: set[int]) -> list[list[int]]:
        """Return the connected components of some leaves, or cores, and their neighbours."""
        spines = {spine for switch in outer for spine in self.neighbours[switch]}
        return list(_components(outer | spines, self.neighbours))

    def pattern(self, component: Sequence[int]) -> Pattern:
        """Return the blocks of a connected component, and its misplugged cables."""
        # Step 1: the best cut from evenly spaced starts.
        stride = math.ceil(len(component) / STARTS)
        cuts = (self._locally_maximal_cut(start, component) for start in component[::stride])
        side = min(cuts, key=lambda cut: len(self._uncut_cables(cut, component)))
        misplugged = self._uncut_cables(side, component)

        # Step 2: which side holds the spines.
        spines, outer = set(component) - side, side
        if self._count_end_ports(spines) > self._count_end_ports(outer):
            spines, outer = outer, spines
        if misplugged and not self._is_nearly_clos(component, spines, len(misplugged)):
            return Pattern(blocks=[], cables_within_tier=[])

        # Step 3: the blocks.
        blocks = list(self._blocks(outer, spines))
        return Pattern(blocks, misplugged if blocks else [])

    def _locally_maximal_cut(self, start: int, component: Sequence[int]) -> set[int]:
        """Return one side of a cut that at least half of each switch's cables cross."""
        # In a bipartite graph, the parity of the distance already gives the two sides.
        hops = _distances(start, self.neighbours.keys(), self.neighbours)
        side = {switch for switch in component if hops[switch] % 2}

        # Each move leaves fewer cables uncut, so the search ends.
        has_moved = True
        while has_moved:
            has_moved = False
            for switch in component:
                cables = self.neighbours[switch]
                is_inside = switch in side
                uncut = sum(count for peer, count in cables.items() if (peer in side) == is_inside)
                if uncut > cables.total() / 2:
                    side ^= {switch}  # The switch changes sides.
                    has_moved = True
        return side

    def _uncut_cables(self, side: set[int], component: Sequence[int]) -> list[tuple[int, int]]:
        """Return the cables whose ends are both in `side`, or both outside it."""
        cables = ((a, b) for a in component for b in self.neighbours[a].elements() if a < b)
        return [(a, b) for a, b in cables if (a in side) == (b in side)]

    def _count_end_ports(self, switches: Iterable[int]) -> int:
        return sum(self.end_ports[switch] for switch in switches)

    def _is_nearly_clos(self, component: Sequence[int], spines: set[int], misplugged: int) -> bool:
        """Return whether a network that is not bipartite is a Clos network with a few mistakes."""
        cables = sum(self.neighbours[switch].total() for switch in component) // 2
        tolerated = max(2, MOST_MISPLACED * cables)  # One swap of plugs misplaces two cables.
        if misplugged > tolerated:
            return False
        return self._count_end_ports(spines) <= MOST_ON_SPINES * self._count_end_ports(component)

    def _blocks(self, outer: set[int], spines: set[int]) -> Iterator[Block]:
        """Yield the blocks whose cables are regular enough to show a pattern."""
        between_tiers: dict[int, Counter[int]] = {}
        for switch in outer | spines:
            other_side = spines if switch in outer else outer
            cables = self.neighbours[switch].items()
            between_tiers[switch] = Counter({peer: n for peer, n in cables if peer in other_side})

        for group in self._block_members(outer, spines, between_tiers):
            block_outer = sorted(outer.intersection(group))
            block_spines = sorted(spines.intersection(group))
            # The number of cables of each pair of an outer switch and a spine that has any.
            pair_cables = [n for switch in block_outer for n in between_tiers[switch].values()]
            usual = usual_count(pair_cables)

            is_recurring = pair_cables.count(usual) > 1
            cables_if_full = usual * len(block_outer) * len(block_spines)
            is_mostly_cabled = sum(pair_cables) > LEAST_LINKED * cables_if_full
            if is_recurring and is_mostly_cabled:
                yield Block(block_outer, block_spines, usual)

    def _block_members(
        self, outer: set[int], spines: set[int], between_tiers: Neighbours
    ) -> list[list[int]]:
        """Return the switches of each possible block."""
        leaves = {switch for switch in outer if self.end_ports[switch]}
        cores = outer - leaves

        # Without its cores, a network of three tiers falls apart into pods.
        pods = list(_components(leaves | spines, between_tiers))
        pods_with_leaves = [pod for pod in pods if not leaves.isdisjoint(pod)]
        if len(pods_with_leaves) <= 1:
            return [list(outer | spines)]
        # Likewise, it falls apart into groups of cores without its leaves.
        return [*pods, *_components(cores | spines, between_tiers)]


def _distances(start: int, among: Collection[int], neighbours: Neighbours) -> dict[int, int]:
    """Return the hops to the switches that `start` reaches without leaving `among`."""
    hops = {start: 0}
    queue = [start]
    for switch in queue:  # A breadth-first search; the queue grows meanwhile.
        for peer in neighbours[switch]:
            if peer in among and peer not in hops:
                hops[peer] = hops[switch] + 1
                queue.append(peer)
    return hops


def _components(switches: Iterable[int], neighbours: Neighbours) -> Iterator[list[int]]:
    """Yield the connected components of the subgraph that these switches induce."""
    unvisited = set(switches)
    while unvisited:
        component = sorted(_distances(min(unvisited), unvisited, neighbours))
        unvisited.difference_update(component)
        yield component
