"""Flow deviation (Frank-Wolfe) with exponential arc lengths, for approximate minimum congestion.

An arc's length grows exponentially with its utilisation (as in Garg and Koenemann 2007). One group
of sources at a time shifts a share of its traffic to its shortest paths, and a line search chooses
the share (Fratta, Gerla and Kleinrock 1973). The lengths also give a lower bound.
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
STALL = 0.95
"""The search ends when the gap shrinks by less than this factor per sweep, over `STALL_SWEEPS`."""
STALL_SWEEPS = 5
_LINE_SEARCH_STEPS = 12
_MIN_LENGTH = 1e-6
"""Least weight of an arc relative to the largest, which discourages detours over idle arcs."""
_TREE_SHARPNESS = 8.0
"""Exponent of the lengths when entire trees are replaced; a larger one would oscillate."""
_MIN_TREE_LENGTH = 1e-3
"""Relative weight of an idle arc in that case."""
_MIN_SHARPNESS, _MAX_SHARPNESS = 5.0, 5000.0
"""Limits of the exponent, which grows as the gap shrinks."""


class FlowDeviation:
    """The flow[source, arc], its maximum utilisation `value`, and the best bound so far."""

    def __init__(self, demand: Demand, trees: Trees, bound: float, length: FloatArray) -> None:
        """Start from a tree per source and a known bound with its lengths."""
        self._demand, self.bound, self.length = demand, bound, length
        self._flow = trees.flow(demand.amount)
        self.value = float((self._flow.sum(axis=0) / demand.network.rate).max())
        self._groups = source_groups(demand)

    def sweeps(self) -> Iterator[None]:
        """Shift each group's traffic, yielding after each, until the gap closes or stalls."""
        gaps: list[float] = []
        for _ in range(MAX_SWEEPS):
            gap = self.value / self.bound - 1
            gaps.append(gap)
            earlier = gaps[-1 - STALL_SWEEPS] if len(gaps) > STALL_SWEEPS else math.inf
            if gap <= COMBINATORIAL or gap > earlier * STALL**STALL_SWEEPS:
                return
            arcs = len(self._demand.network.rate)
            sharpness = min(max(math.log(arcs) / gap, _MIN_SHARPNESS), _MAX_SHARPNESS)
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
        utilisation = load / self._demand.network.rate
        weight: FloatArray = np.exp(sharpness * (utilisation / utilisation.max() - 1))
        return np.maximum(weight, _MIN_LENGTH) / self._demand.network.rate

    def _shift(self, group: IntArray, sharpness: float) -> None:
        """Move the best share of the traffic of some sources to their shortest paths."""
        demand, rate = self._demand, self._demand.network.rate
        load = self._flow.sum(axis=0)
        lengths = self._lengths(load, sharpness)
        _, trees = shortest_trees(demand.network, demand.sources[group], lengths)
        shortest_flow = trees.flow(demand.amount[group])
        change = (shortest_flow - self._flow[group]).sum(axis=0) / rate
        share = _line_search(load / rate, change, sharpness)
        self._flow[group] += share * (shortest_flow - self._flow[group])
        self.value = float((load / rate + share * change).max())

    def _update_bound(self, sharpness: float) -> None:
        """Keep the metric bound of the current lengths if it is the best so far."""
        load = self._flow.sum(axis=0)
        length = self._lengths(load, sharpness)
        distance, _ = shortest_trees(self._demand.network, self._demand.sources, length)
        bound = self._demand.bound(distance, length)
        if bound > self.bound:
            self.bound, self.length = bound, length


def _line_search(utilisation: FloatArray, change: FloatArray, sharpness: float) -> float:
    """Return the step in [0, 1] that minimises the exponential potential, by bisection."""
    low, high, scale = 0.0, 1.0, float(utilisation.max())
    for _ in range(_LINE_SEARCH_STEPS):
        middle = (low + high) / 2
        trial = utilisation + middle * change
        slope = float((np.exp(sharpness * (trial - trial.max()) / scale) * change).sum())
        low, high = (middle, high) if slope < 0 else (low, middle)
    return low


def best_response_trees(demand: Demand, trees: Trees) -> Trees:
    """Let each group of sources choose its trees once, given the load of all groups.

    Equally short paths, of which grids have many, are then used evenly.
    """
    network, rate = demand.network, demand.network.rate
    into, flow = trees.into.copy(), trees.flow(demand.amount)
    for group in source_groups(demand):
        utilisation = flow.sum(axis=0) / rate
        weight = np.exp(_TREE_SHARPNESS * (utilisation / utilisation.max() - 1)) + _MIN_TREE_LENGTH
        _, chosen = shortest_trees(network, demand.sources[group], weight / rate)
        into[group], flow[group] = chosen.into, chosen.flow(demand.amount[group])
    return Trees(network, into)


def source_groups(demand: Demand) -> list[IntArray]:
    """Partition the rows of the sources into groups that move together.

    Neighbours choose the same paths, so groups of distant sources converge faster.
    """
    rows = len(demand.sources)
    count = min(GROUPS, rows)
    return [np.arange(first, rows, count) for first in range(count)]
