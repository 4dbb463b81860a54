"""Shortest-path trees of many sources, and lists of paths, as flat arrays.

Distances and arc flows are propagated through all trees at once, one depth level at a time.
"""

import functools
import itertools
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.proofs.metric import shortest_arcs
from planner.models.topologies.fabrics.arrays import ArcNetwork


@dataclass(frozen=True, eq=False)
class Paths:
    """The arcs of several paths, in compressed sparse row form."""

    start: IntArray
    """Where each path begins in `arcs`; one entry more than there are paths."""
    arcs: IntArray

    @classmethod
    def from_lists(cls, paths: Sequence[Sequence[int]]) -> "Paths":
        """Return the paths with the given arcs."""
        arcs = np.array([arc for path in paths for arc in path], dtype=np.int64)
        return cls(np.cumsum([0, *map(len, paths)], dtype=np.int64), arcs)

    def __len__(self) -> int:
        return len(self.start) - 1

    @property
    def owner(self) -> IntArray:
        """Path[entry of `arcs`]."""
        return np.repeat(np.arange(len(self)), np.diff(self.start))

    def lists(self) -> list[tuple[int, ...]]:
        """Return the arcs of each path."""
        arcs, start = self.arcs.tolist(), self.start.tolist()
        return [tuple(arcs[a:b]) for a, b in itertools.pairwise(start)]

    def take(self, selected: IntArray) -> "Paths":
        """Return some of the paths, in the order given."""
        lengths = np.diff(self.start)[selected]
        start = np.concatenate([[0], np.cumsum(lengths)]).astype(np.int64)
        cell = np.arange(start[-1]) - np.repeat(start[:-1] - self.start[selected], lengths)
        return Paths(start, self.arcs[cell])

    def lengths(self, length: FloatArray) -> FloatArray:
        """Return the length of each path, for length[arc]; no path is empty."""
        return np.add.reduceat(length[self.arcs], self.start[:-1])

    def plan(self, flow: IntArray, size: FloatArray) -> ExplicitPathsPlan:
        """Return the plan with size[path] of flow[path] on each path, in the order of the flows."""
        order = np.argsort(flow, kind="stable")
        paths = self.take(order)
        return ExplicitPathsPlan(
            flow=flow[order], size=size[order], path_start=paths.start, arcs=paths.arcs
        )


def spans(first: IntArray, count: IntArray) -> tuple[IntArray, IntArray]:
    """Return (i, first[i] + k) for each i and each k below count[i], as two arrays."""
    span = np.repeat(np.arange(len(count)), count)
    return span, np.arange(len(span)) + (first - np.cumsum(count) + count)[span]


def concatenate_paths(pieces: Sequence[Paths]) -> Paths:
    """Return the paths of several lists as one list."""
    lengths = np.concatenate([np.diff(piece.start) for piece in pieces])
    start = np.concatenate([[0], np.cumsum(lengths)]).astype(np.int64)
    return Paths(start, np.concatenate([piece.arcs for piece in pieces]))


@dataclass(frozen=True, eq=False)
class Trees:
    """One shortest-path tree per source, each in a row. A cell is row * nodes + node."""

    network: ArcNetwork
    into: IntArray
    """Arc[row, node] by which the tree enters a node; -1 at the source and where it ends."""

    @functools.cached_property
    def parent(self) -> IntArray:
        """The parent of each cell; a root is its own parent."""
        rows, nodes = self.into.shape
        tail = np.where(self.into >= 0, self.network.tail[self.into], np.arange(nodes))
        cell: IntArray = (np.arange(rows)[:, None] * nodes + tail).ravel()
        return cell

    @functools.cached_property
    def levels(self) -> tuple[IntArray, ...]:
        """The cells at depth 1, 2, and so on; depths are found by pointer jumping."""
        depth, jump = (self.into.ravel() >= 0).astype(np.int64), self.parent
        while (further := depth[jump]).any():
            depth, jump = depth + further, jump[jump]
        order = np.argsort(depth, kind="stable")
        boundaries = np.searchsorted(depth[order], np.arange(1, int(depth.max(initial=0)) + 2))
        return tuple(order[a:b] for a, b in itertools.pairwise(boundaries.tolist()))

    def lengths(self, length: FloatArray) -> FloatArray:
        """Return the length[place] of the path from the source, for length[arc]."""
        total, into = np.zeros(self.into.size), self.into.ravel()
        for level in self.levels:
            total[level] = total[self.parent[level]] + length[into[level]]
        return total

    def entering(self, amount: FloatArray) -> FloatArray:
        """Return the traffic[place] on the arc into each node if amount[place] is sent there."""
        traffic = amount.ravel().copy()
        for level in reversed(self.levels):
            np.add.at(traffic, self.parent[level], traffic[level])
        return traffic

    def flow(self, amount: FloatArray) -> FloatArray:
        """Return the traffic[row, arc] if amount[row, node] is sent down the trees."""
        rows, nodes = self.into.shape
        arcs = len(self.network.rate)
        cell = np.flatnonzero(self.into.ravel() >= 0)
        entry = cell // nodes * arcs + self.into.ravel()[cell]
        return sum_by(entry, self.entering(amount)[cell], rows, arcs)

    def paths(self, cell: IntArray) -> Paths:
        """Return the path from the root to each of the given cells."""
        into, current, path = self.into.ravel(), cell, np.arange(len(cell))
        owner, arcs = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)]
        while len(current):
            inside = into[current] >= 0
            current, path = current[inside], path[inside]
            owner.append(path)
            arcs.append(into[current])
            current = self.parent[current]
        step = np.repeat(np.arange(len(arcs)), [len(piece) for piece in arcs])
        owners = np.concatenate(owner)
        order = np.lexsort((-step, owners))
        start = np.concatenate([[0], np.cumsum(np.bincount(owners, minlength=len(cell)))])
        return Paths(start.astype(np.int64), np.concatenate(arcs)[order])


def shortest_trees(
    network: ArcNetwork, sources: IntArray, length: FloatArray
) -> tuple[FloatArray, Trees]:
    """Return distance[row, node], infinite if unreachable, and the trees (Dijkstra 1959).

    Lengths are raised to a billionth of the largest, which rules out cycles and needless detours
    over arcs of length zero.
    """
    min_length = 1e-9 * float(length.max(initial=0.0))
    distance, into = shortest_arcs(network, sources, np.maximum(length, min_length))
    return distance, Trees(network, into)
