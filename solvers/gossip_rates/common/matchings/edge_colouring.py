"""Edge colouring (Misra-Gries, and first-fit for multigraphs); each colour is a gossip round."""

import itertools

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.plan import MatchingPlan
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.limits import max_scale


def colour_edges(nodes: int, ends: IntArray) -> IntArray:
    """Return a colour per edge of a simple graph, using at most maximum degree + 1 colours.

    The algorithm of Misra and Gries (1992), which makes Vizing's theorem constructive, in
    O(n m) steps.
    """
    degree = int(np.bincount(ends.ravel(), minlength=nodes).max()) if len(ends) else 0
    return _MisraGries(nodes, degree + 1).run(ends)


def colour_copies(nodes: int, ends: IntArray, copies: IntArray) -> list[list[int]]:
    """Return matchings (lists of edges) in which edge e occurs `copies[e]` times.

    First-fit decreasing: each edge takes the earliest rounds in which both ends are free. This
    needs fewer than twice the maximum degree, which is a lower bound.
    """
    rounds: list[list[int]] = []
    busy = [0] * nodes
    for edge in np.argsort(-copies, kind="stable").tolist():
        a, b = ends[edge].tolist()
        index = 0
        taken = busy[a] | busy[b]
        for _ in range(int(copies[edge])):
            while taken >> index & 1:
                index += 1
            while len(rounds) <= index:
                rounds.append([])
            rounds[index].append(edge)
            busy[a] |= 1 << index
            busy[b] |= 1 << index
            index += 1
    return rounds


class _MisraGries:
    """A partial colouring; `neighbour[node]` maps each colour at a node to the edge's other end."""

    def __init__(self, nodes: int, colours: int) -> None:
        self.colours = colours
        self.neighbour: list[dict[int, int]] = [{} for _ in range(nodes)]

    def run(self, ends: IntArray) -> IntArray:
        pairs = [(a, b) for a, b in ends.tolist()]
        for centre, first in pairs:
            self._insert(centre, first)
        colour_of = {
            (node, other): colour
            for node, used in enumerate(self.neighbour)
            for colour, other in used.items()
        }
        return np.array([colour_of[pair] for pair in pairs], dtype=np.int64)

    def _insert(self, centre: int, first: int) -> None:
        fan = self._fan(centre, first)
        c, d = self._free_colour(centre), self._free_colour(fan[-1])
        self._invert(centre, c, d)
        last = self._fan_prefix(centre, fan, d)
        self._rotate(centre, fan[: last + 1])
        self._assign(centre, fan[last], d)

    def _free_colour(self, node: int) -> int:
        used = self.neighbour[node]
        return next(colour for colour in range(self.colours) if colour not in used)

    def _fan(self, centre: int, first: int) -> list[int]:
        """Return neighbours such that the colour of each edge is free at the neighbour before."""
        fan, rest = [first], dict(self.neighbour[centre])
        while True:
            free = next((c for c in rest if c not in self.neighbour[fan[-1]]), None)
            if free is None:
                return fan
            fan.append(rest.pop(free))

    def _invert(self, centre: int, c: int, d: int) -> None:
        """Swap the colours c and d along the path from the centre that begins with d."""
        path, colour = [centre], d
        while colour in self.neighbour[path[-1]]:
            path.append(self.neighbour[path[-1]][colour])
            colour = c if colour == d else d
        edges = list(itertools.pairwise(path))
        for index, (a, b) in enumerate(edges):
            old = d if index % 2 == 0 else c
            del self.neighbour[a][old], self.neighbour[b][old]
        for index, (a, b) in enumerate(edges):
            self._assign(a, b, c if index % 2 == 0 else d)

    def _fan_prefix(self, centre: int, fan: list[int], d: int) -> int:
        """Return the end of a prefix that is still a fan, and at whose last node d is free."""
        colour_of = {other: colour for colour, other in self.neighbour[centre].items()}
        for index, node in enumerate(fan):
            if index and colour_of[node] in self.neighbour[fan[index - 1]]:
                break
            if d not in self.neighbour[node]:
                return index
        raise AssertionError("a maximal fan always has such a neighbour")

    def _rotate(self, centre: int, fan: list[int]) -> None:
        """Give each edge of the fan the colour of the next; the last one loses its own."""
        colour_of = {other: colour for colour, other in self.neighbour[centre].items()}
        for node in fan[1:]:
            colour = colour_of[node]
            del self.neighbour[centre][colour], self.neighbour[node][colour]
        for node, after in itertools.pairwise(fan):
            self._assign(centre, node, colour_of[after])

    def _assign(self, a: int, b: int, colour: int) -> None:
        self.neighbour[a][colour] = b
        self.neighbour[b][colour] = a


def colours_of(view: NetworkView) -> IntArray:
    """Return the number of the matching of each edge, -1 for forbidden edges, (m,)."""
    colour = np.full(view.edges, -1, dtype=np.int64)
    used = np.flatnonzero(view.usable)
    raw_colour = colour_edges(view.nodes, view.ends[used])
    # Colours that no edge has are left out.
    colour[used] = np.unique(raw_colour, return_inverse=True)[1]
    return colour


def matching_plan(view: NetworkView, colour: IntArray, share: FloatArray) -> MatchingPlan:
    """Return the rounds in which matching k gets `share[k]`, scaled down to the budgets.

    `colour` gives the matching of each edge, -1 for none.
    """
    used = np.flatnonzero(colour >= 0)
    order = used[np.argsort(colour[used], kind="stable")]
    start = np.append(0, np.cumsum(np.bincount(colour[used], minlength=len(share))))
    rate = np.where(colour >= 0, share[colour], 0.0) / float(view.duration.max())
    factor = min(1.0, max_scale(view, rate))
    return MatchingPlan(share=share * factor, start=start, edge=order)


def equal_rounds(view: NetworkView) -> MatchingPlan:
    """Return an edge colouring as rounds that all get the same share."""
    colour = colours_of(view)
    count = int(colour.max()) + 1
    return matching_plan(view, colour, np.full(count, 1 / count))
