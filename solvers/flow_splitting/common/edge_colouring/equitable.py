"""Equitable edge colouring of bipartite multigraphs by recursive Euler splits.

In an equitable colouring with S colours, a vertex of degree d has floor(d/S) or ceil(d/S) edges of
every colour. Every bipartite multigraph has one (de Werra 1971). With leaves as vertices, equal
flows as edges and spines as colours, it is a routing with the least possible load on every link.

`colour` divides the colours into two sets and the edges in the same ratio at every vertex, and
recurses on both parts. An even number of colours needs one *Euler split* (`halve`), which halves
the edges at every vertex. An odd number needs `take_share(..., size, part)`, which chooses `part`
of every `size` edges at every vertex; `part` must be a power of two.

`take_remainder` uses the same splits to remove a subgraph of a given degree.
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
    """Columns: `count` edges of the graph's `entry` have `colour`. Sorted by entry, then colour."""

    entry: IntArray
    colour: IntArray
    count: IntArray


def colour(graph: Multigraph, colours: int) -> Colouring:
    """Return an equitable edge colouring of `graph` with the colours 0 ... colours - 1.

    Multiples of `colours` parallel edges are spread evenly; Euler splits colour the remainder.
    """
    # An entry with at least `colours` edges forms one single-colour subgraph for each colour.
    thick = np.flatnonzero(graph.count >= colours)
    spread = _Subgraphs(
        entry=np.repeat(thick, colours),
        first_colour=np.tile(np.arange(colours), len(thick)),
        count=np.repeat(graph.count[thick] // colours, colours),
    )

    # The edges that are left form one subgraph, whose range is all the colours.
    leftover = graph.count % colours
    entry = np.flatnonzero(leftover)
    remainder = _Subgraphs(
        entry=entry, first_colour=np.zeros(len(entry), dtype=np.int64), count=leftover[entry]
    )
    return _merge([spread, *_split_recursively(graph, remainder, colours)])


@dataclass(frozen=True, eq=False)
class _Subgraphs:
    """Edge-disjoint subgraphs that are split together, each with its own range of colours.

    The arrays are columns: `count` edges of the graph's `entry` belong to the subgraph whose range
    of colours starts at `first_colour`.
    """

    entry: IntArray
    first_colour: IntArray
    count: IntArray

    def ends(self, graph: Multigraph) -> tuple[IntArray, IntArray]:
        """Return the ends of the entries, numbered so that subgraphs share no vertex."""
        vertices = int(max(graph.left.max(initial=0), graph.right.max(initial=0))) + 1
        offset = self.first_colour * vertices
        return offset + graph.left[self.entry], offset + graph.right[self.entry]

    def with_counts(self, count: IntArray, shift: int = 0) -> "_Subgraphs":
        """Return a copy with new counts and colours shifted by `shift`, without empty entries."""
        used = np.flatnonzero(count)
        return _Subgraphs(self.entry[used], self.first_colour[used] + shift, count[used])


def _split_recursively(graph: Multigraph, subgraphs: _Subgraphs, colours: int) -> list[_Subgraphs]:
    """Split subgraphs with `colours` colours each until every one has a single colour.

    An even number of colours is halved by an Euler split. From an odd number, `take_share` splits
    off the largest power of two, which then needs only halving. If a vertex has between q and q + 1
    edges per colour before a split, it has so in both parts. The colouring thus ends up equitable.
    """
    if colours == 1 or len(subgraphs.entry) == 0:
        return [subgraphs]
    if colours % 2 == 0:
        return _split_recursively(graph, _halves(graph, subgraphs, colours // 2), colours // 2)

    power_of_two = 1 << (colours.bit_length() - 1)
    taken = take_share(*subgraphs.ends(graph), subgraphs.count, colours, power_of_two)
    lower = subgraphs.with_counts(taken)
    upper = subgraphs.with_counts(subgraphs.count - taken, shift=power_of_two)
    return [
        *_split_recursively(graph, lower, power_of_two),
        *_split_recursively(graph, upper, colours - power_of_two),
    ]


def _halves(graph: Multigraph, subgraphs: _Subgraphs, colours: int) -> _Subgraphs:
    """Halve every subgraph by an Euler split, into two with `colours` colours each."""
    lower_count = _half_of_edges(*subgraphs.ends(graph), subgraphs.count)
    lower = subgraphs.with_counts(lower_count)
    upper = subgraphs.with_counts(subgraphs.count - lower_count, shift=colours)
    return _Subgraphs(
        entry=np.concatenate([lower.entry, upper.entry]),
        first_colour=np.concatenate([lower.first_colour, upper.first_colour]),
        count=np.concatenate([lower.count, upper.count]),
    )


def _half_of_edges(left: IntArray, right: IntArray, count: IntArray) -> IntArray:
    """Return how many of the parallel edges of each entry are in one half of an Euler split."""
    # Pairs of parallel edges divide evenly, so only the odd edges need the split.
    odd = np.flatnonzero(count % 2)
    is_in_half = halve(left[odd], right[odd])
    half = count // 2
    half[odd[is_in_half]] += 1
    return half


def _merge(subgraphs: list[_Subgraphs]) -> Colouring:
    """Return the colouring of single-colour subgraphs, summing the counts per entry and colour."""
    entry = np.concatenate([subgraph.entry for subgraph in subgraphs])
    colours = np.concatenate([subgraph.first_colour for subgraph in subgraphs])
    count = np.concatenate([subgraph.count for subgraph in subgraphs])

    colour_count = int(colours.max(initial=0)) + 1
    key, group = np.unique(entry * colour_count + colours, return_inverse=True)
    total = np.bincount(group, count, len(key)).astype(np.int64)
    return Colouring(entry=key // colour_count, colour=key % colour_count, count=total)


def take_remainder(graph: Multigraph, degree: int, max_taken: int) -> IntArray:
    """Return how many edges to remove from each entry to lower the degree by `max_taken`.

    `degree` is at least the highest degree of the graph. Every vertex loses at most `max_taken`
    edges, and keeps at most `degree - max_taken`. An edge stays if neither end needs to lose it. In
    a regular graph every vertex loses exactly `max_taken` edges, which is the least possible.
    """
    taken = np.zeros(len(graph), dtype=np.int64)

    # The degree of a set of edges is here an upper bound on its edges at any vertex. As in a binary
    # search, divide the undecided edges into two parts whose degrees add up to theirs. One part is
    # taken or kept as a whole, and the other stays undecided. `missing_degree` is how much of
    # `max_taken` is still to be taken.
    undecided = graph.count
    undecided_degree = degree
    missing_degree = max_taken
    while 0 < missing_degree < undecided_degree:
        if undecided_degree % 2 == 0:
            part_degree = undecided_degree // 2
        else:
            part_degree = 1 << (undecided_degree.bit_length() - 1)  # The largest power of two.
        part = _split_off(graph, undecided, undecided_degree, part_degree)

        if missing_degree >= part_degree:
            taken += part
            missing_degree -= part_degree
            undecided = undecided - part
            undecided_degree -= part_degree
        else:
            undecided = part
            undecided_degree = part_degree

    # If any degree is still missing, it is that of all undecided edges.
    if missing_degree:
        taken += undecided
    return _release_surplus(graph, taken, degree - max_taken)


def _split_off(graph: Multigraph, count: IntArray, degree: int, part_degree: int) -> IntArray:
    """Return the edges per entry of one part of a subgraph, which has count[entry] edges.

    The part has at most `part_degree` edges at a vertex, and leaves at most `degree - part_degree`.
    """
    part = np.zeros(len(count), dtype=np.int64)
    used = np.flatnonzero(count)
    if not len(used):
        return part

    left, right = graph.left[used], graph.right[used]
    if 2 * part_degree == degree:
        part[used] = _half_of_edges(left, right, count[used])
    else:
        part[used] = take_share(left, right, count[used], degree, part_degree)
    return part


def _release_surplus(graph: Multigraph, taken: IntArray, max_degree: int) -> IntArray:
    """Put taken edges back greedily while both ends stay within `max_degree`; return the others."""
    taken = taken.copy()

    # The edges that each vertex may get back before it reaches `max_degree`.
    spare_left = max_degree - np.bincount(graph.left, graph.count - taken).astype(np.int64)
    spare_right = max_degree - np.bincount(graph.right, graph.count - taken).astype(np.int64)

    while True:
        has_spare_ends = (spare_left[graph.left] > 0) & (spare_right[graph.right] > 0)
        surplus = np.flatnonzero((taken > 0) & has_spare_ends)
        if not len(surplus):
            return taken

        # One entry per vertex and round, so that no vertex gets back more than it may.
        for end in (graph.left, graph.right):
            _, first_at_vertex = np.unique(end[surplus], return_index=True)
            surplus = surplus[first_at_vertex]

        left, right = graph.left[surplus], graph.right[surplus]
        taken_count = taken[surplus]
        at_left, at_right = spare_left[left], spare_right[right]
        spare = np.minimum(at_left, at_right)
        released = np.minimum(taken_count, spare)
        taken[surplus] -= released
        spare_left[left] -= released
        spare_right[right] -= released
