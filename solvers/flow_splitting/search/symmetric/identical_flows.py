"""Flows of one size on uniform spines: the least unsplit time, and the fewest flows to split.

The flows are the edges of a bipartite multigraph between sending and receiving leaves. By König's
theorem it decomposes into as many matchings as its maximum degree, and a matching loads every leaf
with at most one flow. Routing thus reduces to packing matchings into slots (a slot is a spine with
one of its parallel links). Below, w is the flow size and c_k the rate of slot k.
"""

import functools
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import AllPairs, Traffic
from planner.models.topologies.fabrics.arrays import Fabric
from planner.solvers.flow_splitting.common.edge_colouring.equitable import (
    Multigraph,
    colour,
    take_remainder,
)
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import (
    integer_and_residual_capacity,
)
from planner.solvers.flow_splitting.common.two_tier.leaf_pairs import LeafPairs
from planner.solvers.flow_splitting.common.two_tier.uniform_spines import (
    UniformSpines,
    find_uniform_spines,
)

FIT_FACTOR = 1 + 1e-12
"""Factor by which rounding error may exceed a capacity."""


@dataclass(frozen=True, eq=False)
class MatchingDecomposition:
    """The flows that stay unsplit, and the matchings formed by the others.

    Flows are positions in the order of `group_by_pair`, and slots positions in
    `UniformSpines.slot`.
    """

    unsplit: IntArray
    """The flows that are not split."""
    slot: IntArray
    """The slot of each of them."""
    split: IntArray
    """The flows that are to be split."""
    colour: IntArray
    """The colour of each of them; a leaf sends and receives at most one flow of each colour."""
    colours: int
    capacity: FloatArray
    """Residual capacity[slot] at every leaf, in flows; it sums to at least `colours`."""


@dataclass(frozen=True, eq=False)
class IdenticalFlows:
    """Flows of one size between pairs of leaves, on spines that are uniform for them."""

    size: float
    pairs: LeafPairs
    uniform: UniformSpines

    @property
    def graph(self) -> Multigraph:
        """The flows as edges between sending and receiving leaves."""
        return Multigraph(self.pairs.source, self.pairs.target, self.pairs.count)

    @functools.cached_property
    def degree(self) -> int:
        """The most flows that one leaf sends or receives."""
        return self.graph.degree()

    def least_time(self) -> float:
        """Return the least time in which every leaf can send and receive its flows unsplit.

        With S equally fast slots it is the largest ceil(d / S) w / c of any leaf, d being the flows
        it sends or receives. With slots of different speeds it is the least T with
        sum of floor(T c_k / w) >= d.
        """
        uniform, pairs = self.uniform, self.pairs
        if not uniform.has_one_speed:
            return self._mixed_speed_time()
        degrees = pairs.degrees(len(uniform.up_scale))
        return max(
            float((-(-degree // len(uniform.slot)) / scale).max())
            * self.size
            / float(uniform.rate[0])
            for degree, scale in zip(degrees, (uniform.up_scale, uniform.down_scale), strict=True)
        )

    def _mixed_speed_time(self) -> float:
        time = self.degree * self.size / float(self.uniform.rate.sum())
        while (fit := self.integer_capacity(time)).sum() < self.degree:
            time = float(((fit + 1) * self.size / self.uniform.rate).min())
        return time

    def capacity(self, time: float) -> FloatArray:
        """Return the fractional number of flows that each slot of a leaf carries in `time`."""
        return time * self.uniform.rate / self.size

    def integer_capacity(self, time: float) -> IntArray:
        """Return how many unsplit flows each slot takes in `time` at any leaf."""
        return np.floor(self.capacity(time) * FIT_FACTOR).astype(np.int64)


def as_identical_flows(fabric: Fabric, traffic: Traffic, pairs: LeafPairs) -> IdenticalFlows | str:
    """Return the flows of a step that leave their leaf, or why they are not of this kind.

    At least one flow leaves its leaf.
    """
    size = traffic.size if isinstance(traffic, AllPairs) else traffic.equal_size
    if size is None:
        return "the flows differ in size"
    sends, receives = (degree > 0 for degree in pairs.degrees(fabric.leaves))
    uniform = find_uniform_spines(fabric, sends, receives)
    if uniform is None:
        return "the leaves differ in their links to the spines, as after single link failures"
    if not (uniform.has_one_speed or uniform.has_equal_leaves):
        return "both the leaves and the spines differ in speed"
    return IdenticalFlows(size=size, pairs=pairs, uniform=uniform)


def decompose(flows: IdenticalFlows, time: float) -> MatchingDecomposition:
    """Choose the flows to split and route the others, so that all can finish within `time`.

    `time` is at least the splittable optimum, and all leaves are equally fast. If B of the D flows
    of the busiest leaf fit unsplit, every plan splits r = D - B of them. The split flows form r
    matchings, which fit into the residual capacity, time * sum(c) / w - B >= r.
    """
    graph = flows.graph
    integer_capacity, capacity = integer_and_residual_capacity(flows.degree, flows.capacity(time))
    colours = max(0, flows.degree - int(integer_capacity.sum()))
    taken = take_remainder(graph, flows.degree, colours)
    slots = np.arange(len(integer_capacity))
    if not flows.uniform.has_one_speed:
        slots = np.repeat(slots, integer_capacity)
    kept = graph.count - taken
    rank = np.arange(int(graph.count.sum())) - np.repeat(flows.pairs.first, graph.count)
    is_unsplit = rank < np.repeat(kept, graph.count)
    return MatchingDecomposition(
        unsplit=np.flatnonzero(is_unsplit),
        slot=slots[_colour_each(graph, kept, len(slots))],
        split=np.flatnonzero(~is_unsplit),
        colour=_colour_each(graph, taken, colours),
        colours=colours,
        capacity=capacity,
    )


def _colour_each(graph: Multigraph, count: IntArray, colours: int) -> IntArray:
    """Return the colour of every edge, with multiplicities `count`, in the order of the pairs."""
    used = np.flatnonzero(count)
    if not len(used):
        return used
    colouring = colour(Multigraph(graph.left[used], graph.right[used], count[used]), colours)
    return np.repeat(colouring.colour, colouring.count)
