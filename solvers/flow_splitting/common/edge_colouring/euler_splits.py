"""Euler splits: subgraphs of a bipartite multigraph with the same share of every vertex's edges.

`halve` takes one half. Repeated halving gives an approximate fraction of weighted edges
(`take_fraction`), or an exact ratio of unweighted ones (`take_share`).

A graph is given by the arrays `left` and `right` of the ends of its edges. If it also has a
`count`, each entry of these arrays stands for that many parallel edges.
"""

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray, IntArray

DIGITS = 7
"""Binary digits of precision in `take_fraction`; each costs one Euler split."""


def halve(left: IntArray, right: IntArray) -> NDArray[np.bool_]:
    """Return a mask of the edges in one half of an Euler split.

    `left` and `right` give the two ends of each edge; parallel edges are allowed. A vertex of
    degree d keeps floor(d/2) or ceil(d/2) edges in either half.

    Edges are paired at their left ends and again at their right ends. The two pairings form cycles
    in which left and right pairs alternate; taking every second edge of each cycle puts one edge
    of every pair into each half (Euler partition, Gabow 1976). At a vertex of odd degree, one edge
    is left over and is paired with the leftover of another vertex, so it may land in either half.
    """
    # With an odd number of edges, one left and one right end stay unpaired. A dummy edge is the
    # mate of both.
    edges = len(left)
    dummy_edges = edges % 2
    left_mate = _pair_edges(left, dummy_edges)
    right_mate = _pair_edges(right, dummy_edges)

    # Stepping two edges at a time divides each cycle into its even and its odd edges. Each of these
    # two sets is labelled by its smallest edge number. An edge's mate is in the other set, so
    # comparing their labels selects exactly one of the sets.
    two_edges_on = right_mate[left_mate]
    label = _cycle_minima(two_edges_on)
    is_in_half = label < label[left_mate]
    return np.asarray(is_in_half[:edges])


def _pair_edges(vertex: IntArray, dummy_edges: int) -> IntArray:
    """Return the mate of each edge, given its vertex on one side; dummy edges are numbered last."""
    edges = len(vertex)
    # Numbers of few bits are sorted by radix, several times as fast.
    order = np.argsort(vertex.astype(np.min_scalar_type(vertex.max(initial=0))), kind="stable")

    # The last edge of a vertex of odd degree finds no mate at that vertex. `first` and `leftover`
    # are positions in `order`: of each vertex's first edge, and of these last edges.
    first = np.flatnonzero(np.diff(vertex[order], prepend=-1))
    degree = np.diff(first, append=edges)
    leftover = (first + degree - 1)[degree % 2 == 1]
    has_local_mate = np.ones(edges, dtype=bool)
    has_local_mate[leftover] = False

    # Consecutive edges are mates: first within each vertex, then among the leftovers.
    dummy = np.arange(edges, edges + dummy_edges)
    sequence = np.concatenate([order[has_local_mate], order[leftover], dummy])
    mate = np.empty(edges + dummy_edges, dtype=np.int64)
    mate[sequence[0::2]] = sequence[1::2]
    mate[sequence[1::2]] = sequence[0::2]
    return mate


def _cycle_minima(successor: IntArray) -> IntArray:
    """Return the smallest element of the cycle of each element of a permutation.

    Pointer jumping: after round t each element knows the smallest of the next 2^t.
    """
    minimum = np.arange(len(successor))
    while True:
        smaller = np.minimum(minimum, minimum[successor])
        if np.array_equal(smaller, minimum):
            return minimum
        minimum = smaller
        successor = successor[successor]


def take_fraction(
    left: IntArray, right: IntArray, weight: FloatArray, share: float
) -> NDArray[np.bool_]:
    """Return a mask of edges that make up about `share` of the weight at every vertex.

    The edges are halved by Euler splits, once for every binary digit of the share. Edges of similar
    weight are paired, so the halves at a vertex differ by at most the weight of one edge, and
    usually by much less.
    """
    chosen = np.zeros(len(left), dtype=bool)

    # `halve` pairs the edges of a vertex in the order given, so sort them by weight. In the loop,
    # `share` is the fraction of the undecided edges that is still to be chosen.
    undecided = np.argsort(-weight, kind="stable")
    for _ in range(DIGITS):
        if share <= 0.0 or not len(undecided):
            return chosen

        half = halve(left[undecided], right[undecided])
        share *= 2
        if share >= 1.0:  # The digit is 1: choose this half, and go on with the other.
            chosen[undecided[half]] = True
            undecided = undecided[~half]
            share -= 1.0
        else:
            undecided = undecided[half]
    return chosen


def take_share(left: IntArray, right: IntArray, count: IntArray, size: int, part: int) -> IntArray:
    """Choose `part` edges out of every `size` edges of each vertex.

    Halving alone can only divide by powers of two. The graph is therefore inflated to such a degree
    first (after Alon 2003, "A simple algorithm for edge-coloring bipartite multigraphs").

    Parameters
    ----------
    left, right
        Ends of each entry.
    count
        Parallel edges of each entry, at least 1.
    size, part
        1 <= part <= size; `part` is a power of two.

    Returns
    -------
    IntArray
        How many edges of each entry are chosen. Let a vertex have the degree q * size + r, with
        r < size. From its q full blocks, exactly q * part edges are chosen. Of the other r edges,
        at most `part` are chosen, and at most size - part are left.
    """
    if part == size:
        return count

    # Divide the edges of every vertex into blocks of `size`, each a new vertex (de Werra 1971). An
    # entry that spans several blocks becomes several pieces. The left vertices are cut first, into
    # coarse pieces, and these are cut again at the right vertices.
    coarse_entry, coarse_block, coarse_edges = _cut_blocks(left, count, size)
    coarse_piece, right_block, edges = _cut_blocks(right[coarse_entry], coarse_edges, size)

    # The pieces form a graph between blocks: `left_block`, `right_block` and the count `edges`.
    entry, left_block = coarse_entry[coarse_piece], coarse_block[coarse_piece]
    real_pieces = len(left_block)

    # Filler edges bring every block up to `size` edges. They are dropped from the result.
    left_block, right_block, edges = _make_regular(left_block, right_block, edges, size)
    blocks = int(left_block.max()) + 1

    # Repeat every edge alpha times, and join left block i to right block i by beta dummy edges.
    # Every block then has the degree alpha * size + beta = part * 2^rounds. Unlike the filler
    # edges, the dummy edges must all be gone after the halving.
    alpha, beta, rounds = _repetition(size, part, blocks)
    first_dummy = len(edges)
    left_block = np.concatenate([left_block, np.arange(blocks)])
    right_block = np.concatenate([right_block, np.arange(blocks)])
    edges = np.concatenate([alpha * edges, np.full(blocks, beta)])

    # Each round halves the degree of every block exactly, which ends at `part`. It also keeps at
    # most half of the dummy edges. There are fewer than 2^rounds of them, so none is left.
    for _ in range(rounds):
        edges = _half_with_fewer_dummies(left_block, right_block, edges, first_dummy)

    # Sum the edges that remain over the pieces of each original entry.
    return np.bincount(entry, edges[:real_pieces], len(left)).astype(np.int64)


def _repetition(size: int, part: int, blocks: int) -> tuple[int, int, int]:
    """Return the copies of each edge, the dummy edges per block, and the rounds of halving.

    These are (alpha, beta, rounds) with the fewest rounds that satisfy two conditions:

    - alpha * size + beta = part * 2^rounds, so that the halving leaves `part` edges per block;
    - beta * blocks < 2^rounds, so that it leaves less than one dummy edge in all.
    """
    rounds = 0
    while True:
        alpha, beta = divmod(part << rounds, size)
        if beta * blocks < 1 << rounds:
            return alpha, beta, rounds
        rounds += 1


def _half_with_fewer_dummies(
    left: IntArray, right: IntArray, count: IntArray, first_dummy: int
) -> IntArray:
    """Return the counts of the half that has fewer edges in the entries from `first_dummy` on."""
    # Pairs of parallel edges divide evenly, so only the odd edges need an Euler split.
    odd = np.flatnonzero(count % 2)
    is_in_first = halve(left[odd], right[odd])

    halves = []
    for rounded_up in (odd[is_in_first], odd[~is_in_first]):
        half = count // 2
        half[rounded_up] += 1
        halves.append(half)
    return min(halves, key=lambda half: int(half[first_dummy:].sum()))


def _cut_blocks(
    vertex: IntArray, count: IntArray, size: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Divide the edges of each vertex into blocks of `size`, of which the last may be smaller.

    A piece is the part of an entry that lies in one block. Returns the entry, the block and the
    number of edges of each piece.
    """
    order = np.argsort(vertex, kind="stable")
    first_entry = np.flatnonzero(np.diff(vertex[order], prepend=-1))
    entries_per_vertex = np.diff(first_entry, append=len(vertex))

    # Number the edges of each vertex from 0. An entry has those from `begin` up to, but excluding,
    # `end`. With size 4, the edges 3 to 5 form a piece of 1 in block 0 and a piece of 2 in block 1.
    end = np.cumsum(count[order])
    begin = end - count[order]
    earlier_edges = np.repeat(begin[first_entry], entries_per_vertex)
    begin, end = begin - earlier_edges, end - earlier_edges
    first_block = begin // size
    last_block = (end - 1) // size

    # An entry has one piece in each block from its first to its last.
    pieces = last_block - first_block + 1
    entry = np.repeat(np.arange(len(order)), pieces)
    rank_in_entry = np.arange(len(entry)) - np.repeat(np.cumsum(pieces) - pieces, pieces)
    block = first_block[entry] + rank_in_entry
    edges = np.minimum(end[entry], (block + 1) * size) - np.maximum(begin[entry], block * size)

    # Number the blocks consecutively across vertices.
    blocks_per_vertex = last_block[first_entry + entries_per_vertex - 1] + 1
    earlier_blocks = np.repeat(np.cumsum(blocks_per_vertex) - blocks_per_vertex, entries_per_vertex)
    return order[entry], earlier_blocks[entry] + block, edges


def _make_regular(
    left: IntArray, right: IntArray, count: IntArray, degree: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Return the graph with entries appended, so that every vertex has `degree` edges."""
    vertices = max(int(left.max()), int(right.max())) + 1

    # North-west corner rule: lay the missing edges of each side end to end. Where the intervals of
    # a left and a right vertex overlap, that many edges join the two.
    left_end = np.cumsum(degree - np.bincount(left, count, vertices))
    right_end = np.cumsum(degree - np.bincount(right, count, vertices))
    boundaries = np.unique(np.concatenate([[0.0], left_end, right_end])).astype(np.int64)
    new_left = np.searchsorted(left_end, boundaries[:-1], side="right")
    new_right = np.searchsorted(right_end, boundaries[:-1], side="right")
    return (
        np.concatenate([left, new_left]),
        np.concatenate([right, new_right]),
        np.concatenate([count, np.diff(boundaries)]),
    )
