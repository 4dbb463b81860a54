"""Flow decomposition: paths from the amounts that one source sends over each arc."""

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.common.trees import Paths

MIN_SHARE = 1e-9
"""Shares of a flow below this are rounding errors of a solver."""
_NEGLIGIBLE_SHARE = 1e-12
"""Amounts below this share of the largest one are rounding errors."""


@dataclass(frozen=True, slots=True)
class PathFlow:
    """An amount on a path."""

    arcs: tuple[int, ...]
    size: float


class FlowDecomposer:
    """Decomposes the arc flow of one source into paths, cancelling cycles."""

    def __init__(self, network: ArcNetwork, source: int, amount: FloatArray) -> None:
        """Start from `amount`, by arc."""
        self._source = source
        self._remaining = amount.tolist()
        self._tolerance = float(amount.max(initial=0.0)) * _NEGLIGIBLE_SHARE
        self._tail = network.tail.tolist()

        # The arcs with traffic into each node.
        used = np.flatnonzero(amount > self._tolerance)
        self._entering: dict[int, list[int]] = {}
        for arc, head in zip(used.tolist(), network.head[used].tolist(), strict=True):
            self._entering.setdefault(head, []).append(arc)

    def take(self, target: int, size: float) -> list[PathFlow]:
        """Remove and return paths that carry `size` to a target, or as much as remains.

        Each path is traced backwards from the target, along the arcs with the most remaining flow.
        It takes as much as its narrowest arc has left, or as much of `size` as is still missing.
        """
        paths = []
        while size > self._tolerance:
            arcs = self._follow(target)
            if arcs is None:
                break

            width = min(size, min(self._remaining[arc] for arc in arcs))
            self._use(arcs, width)
            size -= width
            paths.append(PathFlow(tuple(reversed(arcs)), width))
        return paths

    def _follow(self, target: int) -> list[int] | None:
        """Return the arcs of a path, last one first, or `None` if no flow reaches the target."""
        arcs: list[int] = []
        nodes = [target]
        while nodes[-1] != self._source:
            entering = self._entering.get(nodes[-1], ())
            widest = max(entering, key=self._remaining.__getitem__, default=None)
            if widest is None or self._remaining[widest] <= self._tolerance:
                return None

            arcs.append(widest)
            node = self._tail[widest]
            if node in nodes:
                # Cancel the cycle, and continue from where it began.
                start = nodes.index(node)
                cycle = arcs[start:]
                self._use(cycle, min(self._remaining[arc] for arc in cycle))
                del arcs[start:], nodes[start + 1 :]
            else:
                nodes.append(node)
        return arcs

    def _use(self, arcs: list[int], width: float) -> None:
        for arc in arcs:
            self._remaining[arc] -= width


def decomposed_plan(
    network: ArcNetwork, flows: Flows, commodities: Iterable[tuple[IntArray, FloatArray]]
) -> ExplicitPathsPlan:
    """Return the paths of all flows, from pairs of some flows of one source and amount[arc]."""
    path_flows = []
    path_sizes = []
    path_arcs = []
    for members, amount in commodities:
        decomposer = FlowDecomposer(network, int(flows.source[members[0]]), amount)
        for flow in members.tolist():
            size = flows.size[flow]
            paths = decomposer.take(int(flows.target[flow]), size)
            paths = [path for path in paths if path.size > MIN_SHARE * size]

            found = sum(path.size for path in paths)
            for path in paths:
                path_flows.append(flow)
                path_sizes.append(size * (path.size / found))
                path_arcs.append(path.arcs)

    path_flow = np.array(path_flows, dtype=np.int64)
    return Paths.from_lists(path_arcs).plan(path_flow, np.array(path_sizes))
