"""Flow deviation (Frank-Wolfe) with exponential arc lengths, for approximate minimum congestion.

An arc's utilisation u is its load over its rate. With a *sharpness* s, the highest utilisation is
smoothed into the potential sum(exp(s u / max(u))). Its gradient gives each arc a length that grows
exponentially with its utilisation (as in Garg and Koenemann 2007).

In a sweep, one group of sources after another shifts a share of its traffic to its shortest paths,
and a line search chooses the share (Fratta, Gerla and Kleinrock 1973). The lengths also give the
lower bound sum(demand * distance) / sum(length * rate).

`demand.amount` is traffic[source, target node], and `demand.sources` has the node of each row.
`Trees` holds a tree of paths per source. Its `flow` turns such amounts into traffic[source, arc].
"""

import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.plan import AggregatedArcsPlan
from planner.solvers.flow_splitting.common.trees import Trees, shortest_trees
from planner.solvers.flow_splitting.search.graph.demand import Demand

GROUPS = 16
"""Groups of sources that shift one after another."""
MAX_SWEEPS = 30
"""Most times that every group shifts its traffic."""
STALL, STALL_SWEEPS = 0.95, 5
"""The search ends if STALL_SWEEPS sweeps leave more than STALL ** STALL_SWEEPS of the gap."""
_LINE_SEARCH_STEPS = 12
_MIN_SHARPNESS, _MAX_SHARPNESS = 5.0, 5000.0
"""Limits of the sharpness, which grows as the gap shrinks."""
_MIN_LENGTH = 1e-6
"""Least weight of an arc relative to the largest, which discourages detours over idle arcs."""
_TREE_SHARPNESS = 8.0
"""Sharpness when entire trees are replaced; a larger one would oscillate."""
_MIN_TREE_LENGTH = 1e-3
"""Relative weight of an idle arc when entire trees are replaced."""


class FlowDeviation:
    """A multi-commodity flow, its maximum utilisation `value`, and the best bound so far."""

    def __init__(self, demand: Demand, trees: Trees, bound: float, length: FloatArray) -> None:
        """Start from a tree of paths per source, and a known bound with its length[arc]."""
        self.bound = bound
        self.length = length
        self._demand = demand
        self._rate = demand.network.rate
        self._groups = source_groups(demand)

        self._flow = trees.flow(demand.amount)
        """Traffic[source, arc]."""
        self.value = float((self._flow.sum(axis=0) / self._rate).max())

    def sweeps(self) -> Iterator[None]:
        """Shift each group's traffic, yielding after each, until the gap closes or stalls."""
        gaps: list[float] = []
        for _ in range(MAX_SWEEPS):
            gap = self.value / self.bound - 1
            has_stalled = (
                len(gaps) >= STALL_SWEEPS and gap > gaps[-STALL_SWEEPS] * STALL**STALL_SWEEPS
            )
            is_closed = gap <= COMBINATORIAL  # The relative tolerance of optimality.
            if is_closed or has_stalled:
                return
            gaps.append(gap)

            # Smoothing misses the maximum by a relative error of up to log(arcs) / sharpness. The
            # sharpness is chosen, within its limits, so that this error equals the current gap.
            sharpness = min(max(math.log(len(self._rate)) / gap, _MIN_SHARPNESS), _MAX_SHARPNESS)
            for group in self._groups:
                self._shift(group, sharpness)
                yield
            self._update_bound(sharpness)

    def plan(self) -> AggregatedArcsPlan:
        """Return the traffic of each source on each arc."""
        row, arc = np.nonzero(self._flow)
        return AggregatedArcsPlan(
            source=self._demand.sources[row], arc=arc, size=self._flow[row, arc]
        )

    def _lengths(self, load: FloatArray, sharpness: float) -> FloatArray:
        """Return length[arc] = exp(sharpness * (u / max(u) - 1)) / rate."""
        utilisation = load / self._rate
        weight: FloatArray = np.exp(sharpness * (utilisation / utilisation.max() - 1))
        return np.maximum(weight, _MIN_LENGTH) / self._rate

    def _shift(self, group: IntArray, sharpness: float) -> None:
        """Move the best share of the traffic of some sources to their shortest paths."""
        demand = self._demand
        load = self._flow.sum(axis=0)
        _, trees = shortest_trees(
            demand.network, demand.sources[group], self._lengths(load, sharpness)
        )

        # The direction leads from the group's current flow to that on its shortest paths.
        direction = trees.flow(demand.amount[group]) - self._flow[group]
        utilisation = load / self._rate
        utilisation_change = direction.sum(axis=0) / self._rate

        share = _line_search(utilisation, utilisation_change, sharpness)
        self._flow[group] += share * direction
        self.value = float((utilisation + share * utilisation_change).max())

    def _update_bound(self, sharpness: float) -> None:
        """Keep the bound of the current lengths if it is the best so far."""
        length = self._lengths(self._flow.sum(axis=0), sharpness)
        distance, _ = shortest_trees(self._demand.network, self._demand.sources, length)

        bound = self._demand.bound(distance, length)
        if bound > self.bound:
            self.bound = bound
            self.length = length


def _line_search(utilisation: FloatArray, change: FloatArray, sharpness: float) -> float:
    """Return the step in [0, 1] along change[arc] that minimises the potential, by bisection."""
    scale = float(utilisation.max())
    low, high = 0.0, 1.0
    for _ in range(_LINE_SEARCH_STEPS):
        middle = (low + high) / 2
        trial = utilisation + middle * change

        # Subtracting the maximum avoids overflow, and keeps the sign of the slope.
        slope = float((np.exp(sharpness * (trial - trial.max()) / scale) * change).sum())
        if slope < 0:
            low = middle
        else:
            high = middle
    return low


def best_response_trees(demand: Demand, trees: Trees) -> Trees:
    """Let each group of sources replace its shortest-path trees once, given the load of all groups.

    Equally short paths, of which grids have many, are then used evenly.
    """
    network = demand.network
    entering_arc = trees.into.copy()  # [source, node]: the arc by which the tree reaches the node.
    flow = trees.flow(demand.amount)

    for group in source_groups(demand):
        utilisation = flow.sum(axis=0) / network.rate
        weight = np.exp(_TREE_SHARPNESS * (utilisation / utilisation.max() - 1)) + _MIN_TREE_LENGTH
        _, new_trees = shortest_trees(network, demand.sources[group], weight / network.rate)
        entering_arc[group] = new_trees.into
        flow[group] = new_trees.flow(demand.amount[group])

    return Trees(network, entering_arc)


def source_groups(demand: Demand) -> list[IntArray]:
    """Partition the sources, as rows of the demand matrix, into groups that move together.

    Neighbours choose the same paths, so groups of distant sources converge faster.
    """
    source_count = len(demand.sources)
    group_count = min(GROUPS, source_count)
    return [np.arange(first, source_count, group_count) for first in range(group_count)]
