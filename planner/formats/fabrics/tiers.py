"""The tiers and pods that a fabric's switches form, even if a few cables are misplugged."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from planner.formats.fabrics.leaf_spine import LEAST_LINKED
from planner.formats.fabrics.wiring import Wiring, most_common

MOST_MISPLACED = 0.05
"""Share of a Clos network's cables that may be within a tier; two, which were swapped, always."""
MOST_ON_SPINES = 0.25
"""Share of end ports that may be on the spines of a network with such cables."""
STARTS = 8
"""Switches from which the tiers are searched, since a misplugged cable misleads those near it."""

Neighbours = Mapping[int, Counter[int]]
"""For each switch, the number of cables to each other switch."""


class Block(NamedTuple):
    """Spines, and the leaves or cores that should be cabled to each of them."""

    outer: list[int]
    spines: list[int]
    cables: int
    """The usual number per pair."""


def usual_count(counts: Iterable[int]) -> int:
    """Return the most frequent count; of several the highest, and 1 if there are none."""
    return most_common(sorted(counts, reverse=True) or [1])


class Switches:
    """The cables between the switches of an inventory's wiring, and the end ports on each."""

    def __init__(self, wiring: Wiring) -> None:
        self.neighbours: Neighbours = {switch: Counter() for switch in wiring.switches}
        self.end_ports: Counter[int] = Counter()
        for cable in wiring.cables:
            if cable.a in self.neighbours:
                self.neighbours[cable.a][cable.b] += 1
                self.neighbours[cable.b][cable.a] += 1
            else:
                self.end_ports[cable.b] += 1

    def parts(self) -> list[list[int]]:
        """Return the switches of each connected part, in order."""
        return list(_components(self.neighbours, self.neighbours))

    def by_pod(self, leaves: set[int]) -> list[int]:
        """Return some leaves and their spines, pod by pod."""
        spines = {spine for leaf in leaves for spine in self.neighbours[leaf]}
        return [switch for pod in _components(leaves | spines, self.neighbours) for switch in pod]

    def pattern(self, part: Sequence[int]) -> tuple[list[Block], list[tuple[int, int]]]:
        """Return the blocks of a part, and its cables within a tier; neither if it is no Clos."""
        starts = part[:: -(-len(part) // STARTS)]
        sides = (self._side(start, part) for start in starts)
        side = min(sides, key=lambda side: len(self._within(side, part)))
        within = self._within(side, part)
        spines, outer = sorted([set(part) - side, side], key=self._ports)
        cables = sum(self.neighbours[switch].total() for switch in part) // 2
        if within and (
            len(within) > max(2, MOST_MISPLACED * cables)
            or self._ports(spines) > MOST_ON_SPINES * self._ports(part)
        ):
            return [], []
        blocks = list(self._blocks(outer, spines))
        return blocks, within if blocks else []

    def _ports(self, switches: Iterable[int]) -> int:
        return sum(self.end_ports[switch] for switch in switches)

    def _within(self, side: Collection[int], part: Sequence[int]) -> list[tuple[int, int]]:
        """Return the cables whose ends are both in `side`, or both not."""
        pairs = ((a, b) for a in part for b in self.neighbours[a].elements() if a < b)
        return [(a, b) for a, b in pairs if (a in side) == (b in side)]

    def _side(self, start: int, part: Sequence[int]) -> set[int]:
        """Return every other tier, such that most cables of each switch lead to the other side."""
        hops = _distances(start, self.neighbours, self.neighbours)
        side = {switch for switch in part if hops[switch] % 2}
        has_moved = True
        while has_moved:  # Each move leaves fewer cables within a side.
            has_moved = False
            for switch in part:
                cables = self.neighbours[switch]
                own = sum(n for other, n in cables.items() if (other in side) == (switch in side))
                if 2 * own > cables.total():
                    side ^= {switch}
                    has_moved = True
        return side

    def _blocks(self, outer: set[int], spines: set[int]) -> Iterator[Block]:
        """Yield the blocks of a network whose leaves and cores are `outer`."""
        part = outer | spines
        across = {
            a: Counter(
                {b: n for b, n in self.neighbours[a].items() if (a in outer) != (b in outer)}
            )
            for a in part
        }
        leaves = {switch for switch in outer if self.end_ports[switch]}
        pods = list(_components(leaves | spines, across))
        has_cores = sum(not leaves.isdisjoint(pod) for pod in pods) > 1
        for group in [*pods, *_components(part - leaves, across)] if has_cores else [list(part)]:
            lower = sorted(outer.intersection(group))
            upper = sorted(spines.intersection(group))
            cables = [count for switch in lower for count in across[switch].values()]
            usual = usual_count(cables)
            has_pattern = cables.count(usual) > 1
            if has_pattern and sum(cables) > LEAST_LINKED * usual * len(lower) * len(upper):
                yield Block(lower, upper, usual)


def _distances(start: int, among: Collection[int], neighbours: Neighbours) -> dict[int, int]:
    """Return the hops to the switches that `start` reaches without leaving `among`."""
    hops = {start: 0}
    queue = [start]
    for switch in queue:
        for other in neighbours[switch]:
            if other in among and other not in hops:
                hops[other] = hops[switch] + 1
                queue.append(other)
    return hops


def _components(switches: Iterable[int], neighbours: Neighbours) -> Iterator[list[int]]:
    """Yield the connected parts of some switches."""
    left = set(switches)
    while left:
        part = sorted(_distances(min(left), left, neighbours))
        left.difference_update(part)
        yield part
