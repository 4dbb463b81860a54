"""Euler splits: subgraphs of a bipartite multigraph with the same share of every vertex's edges.

`halve` takes one half. Repeated halving gives an approximate fraction of weighted edges
(`take_fraction`), or an exact ratio of unweighted ones (`take_share`).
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
    of every pair into each half (Euler partition, Gabow 1976). Only one edge per vertex of odd
    degree is paired with an edge of another vertex.
    """
    edges = len(left)
    odd = edges % 2
    # With an odd number of edges one left and one right end stay over; an extra edge joins them.
    left_mate, right_mate = _pair_edges(left, odd), _pair_edges(right, odd)
    cycle = _cycle_minima(right_mate[left_mate])
    return np.asarray((cycle < cycle[left_mate])[:edges])


def _pair_edges(vertex: IntArray, extra: int) -> IntArray:
    """Return the mate of each edge; `extra` (0 or 1) edges without a vertex are put at the end."""
    edges = len(vertex)
    # Numbers of few bits are sorted by radix, several times as fast.
    order = np.argsort(vertex.astype(np.min_scalar_type(vertex.max(initial=0))), kind="stable")
    first = np.flatnonzero(np.diff(vertex[order], prepend=-1))
    degree = np.diff(first, append=edges)
    last = (first + degree - 1)[degree % 2 == 1]
    inner = np.ones(edges, dtype=bool)
    inner[last] = False
    # Consecutive edges are mates: first within each vertex, then the leftovers of odd degrees.
    sequence = np.concatenate([order[inner], order[last], np.arange(edges, edges + extra)])
    mate = np.empty(edges + extra, dtype=np.int64)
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
        minimum, successor = smaller, successor[successor]


def take_fraction(
    left: IntArray, right: IntArray, weight: FloatArray, share: float
) -> NDArray[np.bool_]:
    """Return edges that make up about `share` of the weight at every vertex; no edge is cut.

    The edges are halved by Euler splits, once for every binary digit of the share. Edges of similar
    weight are paired, so the halves at a vertex differ by at most the weight of one edge, and
    usually by much less.
    """
    chosen = np.zeros(len(left), dtype=bool)
    rest = np.argsort(-weight, kind="stable")
    for _ in range(DIGITS):
        if share <= 0.0 or not len(rest):
            return chosen
        half = halve(left[rest], right[rest])
        share *= 2
        if share >= 1.0:
            chosen[rest[half]] = True
            rest, share = rest[~half], share - 1.0
        else:
            rest = rest[half]
    return chosen


def take_share(left: IntArray, right: IntArray, count: IntArray, size: int, part: int) -> IntArray:
    """Choose `part` edges out of every `size` edges of each vertex.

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
        How many edges of each entry are chosen. Of a vertex of degree q * size + r (r < size)
        between q * part and q * part + min(r, part) edges are chosen, and between
        q * (size - part) and q * (size - part) + min(r, size - part) are left.

    The edges of a vertex are cut into blocks of `size`, each a vertex of its own (de Werra 1971),
    and short blocks are filled up. In the regular graph that results, every edge is repeated
    alpha times and every block gets beta extra edges, so that the degree is a power of two; then
    the graph is halved until `part` edges per block are left, always keeping the half with fewer
    extra edges, until there are none (after Alon 2003, "A simple algorithm for edge-coloring
    bipartite multigraphs").
    """
    if part == size:
        return count
    entry, row, amount = _cut_blocks(left, count, size)
    piece, column, amount = _cut_blocks(right[entry], amount, size)
    entry, row = entry[piece], row[piece]
    real = len(row)
    row, column, amount = _make_regular(row, column, amount, size)
    blocks = int(row.max()) + 1
    alpha, beta, rounds = _repetition(size, part, blocks)
    row = np.concatenate([row, np.arange(blocks)])
    column = np.concatenate([column, np.arange(blocks)])
    extra_from = len(amount)
    amount = np.concatenate([alpha * amount, np.full(blocks, beta)])
    for _ in range(rounds):
        amount = _better_half(row, column, amount, extra_from)
    return np.bincount(entry, amount[:real], len(left)).astype(np.int64)


def _repetition(size: int, part: int, blocks: int) -> tuple[int, int, int]:
    """Return (alpha, beta, rounds) with alpha size + beta = part 2^rounds, beta blocks < 2^rounds.

    Then halving `rounds` times leaves `part` edges per block, and less than one extra edge.
    """
    rounds = 0
    while True:
        alpha, beta = divmod(part << rounds, size)
        if beta * blocks < 1 << rounds:
            return alpha, beta, rounds
        rounds += 1


def _better_half(row: IntArray, column: IntArray, amount: IntArray, extra_from: int) -> IntArray:
    """Return the amounts of the half that has fewer of the extra edges, which stand at the end."""
    odd = np.flatnonzero(amount % 2)
    half = halve(row[odd], column[odd])
    halves = []
    for taken in (odd[half], odd[~half]):
        share = amount // 2
        share[taken] += 1
        halves.append(share)
    return min(halves, key=lambda share: int(share[extra_from:].sum()))


def _cut_blocks(
    vertex: IntArray, count: IntArray, size: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Cut the edges of each vertex into blocks; return (entry, block, count) of each piece."""
    order = np.argsort(vertex, kind="stable")
    first = np.flatnonzero(np.diff(vertex[order], prepend=-1))
    length = np.diff(first, append=len(vertex))
    end = np.cumsum(count[order])
    begin = end - count[order]
    offset = np.repeat(begin[first], length)
    begin, end = begin - offset, end - offset
    first_block, last_block = begin // size, (end - 1) // size
    # Number the blocks consecutively across vertices.
    blocks = last_block[first + length - 1] + 1
    base = np.repeat(np.cumsum(blocks) - blocks, length)
    pieces = last_block - first_block + 1
    piece = np.repeat(np.arange(len(order)), pieces)
    step = np.arange(len(piece)) - np.repeat(np.cumsum(pieces) - pieces, pieces)
    block = first_block[piece] + step
    amount = np.minimum(end[piece], (block + 1) * size) - np.maximum(begin[piece], block * size)
    return order[piece], base[piece] + block, amount


def _make_regular(
    row: IntArray, column: IntArray, amount: IntArray, size: int
) -> tuple[IntArray, IntArray, IntArray]:
    """Add edges until every block on either side has `size` edges."""
    blocks = max(int(row.max()), int(column.max())) + 1
    # North-west corner rule: overlaps of the two sides' cumulative deficits become edges.
    ends = [np.cumsum(size - np.bincount(side, amount, blocks)) for side in (row, column)]
    cuts = np.unique(np.concatenate([[0.0], *ends])).astype(np.int64)
    fill_row, fill_column = (np.searchsorted(end, cuts[:-1], side="right") for end in ends)
    return (
        np.concatenate([row, fill_row]),
        np.concatenate([column, fill_column]),
        np.concatenate([amount, np.diff(cuts)]),
    )
