"""Equitable edge colouring of bipartite multigraphs by recursive Euler splits.

With S colours a vertex of degree d gets floor(d/S) or ceil(d/S) edges of every colour (de Werra
1971): cut every vertex into blocks of S edges, the last one possibly smaller; the blocks form a
bipartite multigraph of degree S at most, which has a proper colouring with S colours (Koenig 1916).
No colouring is better: some colour has at least ceil(d/S) edges of the vertex.
"""

from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import IntArray
from planner.solvers.flow_splitting.common.edge_colouring.euler_splits import halve, take_share


@dataclass(frozen=True, eq=False)
class Multigraph:
    """A bipartite multigraph: each entry is a distinct (left, right) pair with `count` edges."""

    left: IntArray
    right: IntArray
    count: IntArray

    def __len__(self) -> int:
        return len(self.count)

    def degree(self) -> int:
        """Return the highest degree of a vertex."""
        ends = (self.left, self.right)
        return int(max(np.bincount(end, self.count).max(initial=0) for end in ends))


@dataclass(frozen=True, eq=False)
class Colouring:
    """`count` edges of `entry` have `colour`; sorted by entry, then by colour."""

    entry: IntArray
    colour: IntArray
    count: IntArray


def colour(graph: Multigraph, colours: int) -> Colouring:
    """Return an equitable edge colouring of `graph` with the colours 0 ... colours - 1.

    Multiples of `colours` parallel edges are spread evenly; Euler splits colour the remainder.
    """
    full = np.flatnonzero(graph.count >= colours)
    spread = _Subgraphs(
        entry=np.repeat(full, colours),
        first=np.tile(np.arange(colours), len(full)),
        count=np.repeat(graph.count[full] // colours, colours),
    )
    rest = graph.count % colours
    entry = np.flatnonzero(rest)
    remainder = _Subgraphs(
        entry=entry, first=np.zeros(len(entry), dtype=np.int64), count=rest[entry]
    )
    return _merge([spread, *_split_recursively(graph, remainder, colours)])


@dataclass(frozen=True, eq=False)
class _Subgraphs:
    """Edge-disjoint subgraphs that are split together, each with its own range of colours.

    `count` edges of the graph's `entry` belong to the subgraph whose colours start at `first`.
    """

    entry: IntArray
    first: IntArray
    count: IntArray

    def ends(self, graph: Multigraph) -> tuple[IntArray, IntArray]:
        """Return the ends of the entries, numbered so that subgraphs share no vertex."""
        width = int(max(graph.left.max(initial=0), graph.right.max(initial=0))) + 1
        return (
            self.first * width + graph.left[self.entry],
            self.first * width + graph.right[self.entry],
        )

    def with_counts(self, count: IntArray, shift: int = 0) -> "_Subgraphs":
        """Return a copy with new counts and colours shifted by `shift`, without empty entries."""
        keep = np.flatnonzero(count)
        return _Subgraphs(entry=self.entry[keep], first=self.first[keep] + shift, count=count[keep])


def _split_recursively(graph: Multigraph, subgraphs: _Subgraphs, colours: int) -> list[_Subgraphs]:
    """Split subgraphs with `colours` colours each until every one has a single colour.

    An even number of colours is halved by an Euler split. From an odd number, `take_share` splits
    off the largest power of two, which then needs only halving. Nested floors and ceilings compose,
    so each split keeps the colouring equitable.
    """
    if colours == 1 or len(subgraphs.entry) == 0:
        return [subgraphs]
    if colours % 2 == 0:
        return _split_recursively(graph, _halves(graph, subgraphs, colours // 2), colours // 2)
    share = 1 << (colours.bit_length() - 1)
    taken = take_share(*subgraphs.ends(graph), subgraphs.count, colours, share)
    return [
        *_split_recursively(graph, subgraphs.with_counts(taken), share),
        *_split_recursively(
            graph, subgraphs.with_counts(subgraphs.count - taken, share), colours - share
        ),
    ]


def _halves(graph: Multigraph, subgraphs: _Subgraphs, colours: int) -> _Subgraphs:
    """Halve every subgraph by an Euler split, into two with `colours` colours each."""
    odd = np.flatnonzero(subgraphs.count % 2)
    left, right = subgraphs.ends(graph)
    half = halve(left[odd], right[odd])
    lower = subgraphs.count // 2
    lower[odd[half]] += 1
    a, b = subgraphs.with_counts(lower), subgraphs.with_counts(subgraphs.count - lower, colours)
    return _Subgraphs(
        entry=np.concatenate([a.entry, b.entry]),
        first=np.concatenate([a.first, b.first]),
        count=np.concatenate([a.count, b.count]),
    )


def _merge(subgraphs: list[_Subgraphs]) -> Colouring:
    """Return the colouring of single-colour subgraphs, summing the counts per entry and colour."""
    entry = np.concatenate([subgraph.entry for subgraph in subgraphs])
    colours = np.concatenate([subgraph.first for subgraph in subgraphs])
    count = np.concatenate([subgraph.count for subgraph in subgraphs])
    width = int(colours.max(initial=0)) + 1
    key, group = np.unique(entry * width + colours, return_inverse=True)
    total = np.bincount(group, count, len(key)).astype(np.int64)
    return Colouring(entry=key // width, colour=key % width, count=total)


def take_remainder(graph: Multigraph, degree: int, part: int) -> IntArray:
    """Return how many edges of each entry to take, at most `part` at any vertex.

    `degree` is at least the highest degree of the graph; what is left has at most `degree - part`
    edges at any vertex. Edges that no vertex needs to lose are left. In a regular graph exactly
    `part` edges are taken at every vertex, which is the least possible.
    """
    taken = np.zeros(len(graph), dtype=np.int64)
    count, size, wanted = graph.count, degree, part
    while 0 < wanted < size:
        # Cut the edges in two shares of known degree; at most one of them is cut further.
        share = size // 2 if size % 2 == 0 else 1 << (size.bit_length() - 1)
        chosen = _share(graph, count, size, share)
        if wanted >= share:
            taken += chosen
            count, size, wanted = count - chosen, size - share, wanted - share
        else:
            count, size = chosen, share
    if wanted:
        taken += count
    return _release_surplus(graph, taken, degree - part)


def _share(graph: Multigraph, count: IntArray, size: int, share: int) -> IntArray:
    """Return edges with at most `share` at any vertex and at most `size - share` left."""
    chosen = np.zeros(len(count), dtype=np.int64)
    used = np.flatnonzero(count)
    if not len(used):
        return chosen
    left, right, edges = graph.left[used], graph.right[used], count[used]
    if 2 * share != size:
        chosen[used] = take_share(left, right, edges, size, share)
        return chosen
    odd = np.flatnonzero(edges % 2)
    half = halve(left[odd], right[odd])
    chosen[used] = edges // 2
    chosen[used[odd[half]]] += 1
    return chosen


def _release_surplus(graph: Multigraph, taken: IntArray, max_degree: int) -> IntArray:
    """Return `taken` reduced greedily, while the edges not taken keep within `max_degree`."""
    taken = taken.copy()
    spare_left, spare_right = [
        max_degree - np.bincount(end, graph.count - taken).astype(np.int64)
        for end in (graph.left, graph.right)
    ]
    while True:
        surplus = np.flatnonzero(
            (taken > 0) & (spare_left[graph.left] > 0) & (spare_right[graph.right] > 0)
        )
        if not len(surplus):
            return taken
        # One entry per vertex and round, so that no vertex gets back more than it may.
        surplus = surplus[np.unique(graph.left[surplus], return_index=True)[1]]
        surplus = surplus[np.unique(graph.right[surplus], return_index=True)[1]]
        left, right = graph.left[surplus], graph.right[surplus]
        released = np.minimum(taken[surplus], np.minimum(spare_left[left], spare_right[right]))
        taken[surplus] -= released
        spare_left[left] -= released
        spare_right[right] -= released
