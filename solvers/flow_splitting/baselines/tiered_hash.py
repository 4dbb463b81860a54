"""ECMP on a fat-tree or on bonded ports, sampled hop by hop with backtracking.

A switch hashes uniformly over those of its next hops that still lead to the target. It does not
know how many paths lie behind each, so a spine that has lost a core link keeps its full share,
unless the hash is weighted as `path_shares.py` describes.

A route is numbered by its choices in the order in which they are made. The routes that are open to
a subflow once it has reached some switch therefore have consecutive numbers, and form a *block*.
"""

import functools

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import sum_by
from planner.models.flow_splitting.network.routes import BLOCK_SIZE, Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.solvers.flow_splitting.baselines.path_shares import (
    plain_shares,
    spine_weights,
    weighted_shares,
)
from planner.solvers.flow_splitting.common.heuristics.construction import without_detours

RESOLUTION = 2**32
"""Steps in which a random number chooses among weights."""


class TieredHash:
    """The hash of one step. A *pair* is the flows between two leaves, which have the same paths."""

    def __init__(self, routes: Routes, *, is_weighted: bool) -> None:
        self.routes = routes
        self._is_weighted = is_weighted

    def numbers_drawn(self, subflows: PerFlow) -> int:
        """Return how many random numbers a sample of `times` takes."""
        if self._prefers_counting(subflows):
            first_flow, _ = self._pairs
            return len(first_flow) * self.routes.count
        return round(len(self.routes.flows) * float(np.mean(subflows)))

    def times(self, subflows: PerFlow, draws: int, rng: np.random.Generator) -> FloatArray:
        """Return the time of the busiest link in each of `draws` samples."""
        routes = self.routes
        if not self._prefers_counting(subflows):
            return np.array([routes.time(self.draw(subflows, rng)) for _ in range(draws)])

        # The numbers of a pair's subflows on its routes are multinomial.
        first_flow, pair_of_flow = self._pairs
        pair_subflows = np.bincount(pair_of_flow[routes.flows_to_route]) * int(np.max(subflows))
        subflow_size = routes.flows.size[first_flow[0]] / np.max(subflows)
        links = routes.every(first_flow)  # By [tier, pair, route].

        times = []
        for _ in range(draws):
            count = np.broadcast_to(_multinomial(pair_subflows, self._shares, rng), links.shape)
            load = sum_by(links.ravel(), subflow_size * count.ravel(), len(routes.rate))
            times.append(routes.times(load).max())
        return np.array(times)

    def draw(self, subflows: PerFlow, rng: np.random.Generator) -> Routed:
        """Return the subflows of one sample."""
        routes = self.routes
        if not self._is_weighted:
            return hashed_routes(routes, rng, subflows)

        first_flow, pair_of_flow = self._pairs
        flow = np.repeat(routes.flows_to_route, count_of(subflows, routes.flows_to_route))
        spine = _weighted_choice(spine_weights(routes, first_flow), pair_of_flow[flow], rng)

        # All working routes over a spine are equally likely, so rejection sampling finds one.
        route = np.zeros_like(flow)
        broken = np.arange(len(flow))
        while len(broken):
            up_lane, _, core, down_lane = routes.choices(
                rng.integers(routes.count, size=len(broken))
            )
            drawn = routes.number(up_lane, spine[broken], core, down_lane)
            route[broken] = without_detours(routes, flow[broken], drawn)
            broken = broken[routes.width(flow[broken], route[broken]) == 0]
        return Routed(flow, route, (routes.flows.size / subflows)[flow])

    def _prefers_counting(self, subflows: PerFlow) -> bool:
        """Return whether the subflows are all alike, and outnumber the routes of their pairs."""
        if not self._has_equal_flows or np.ptp(subflows) > 0:
            return False
        first_flow, _ = self._pairs
        subflow_count = len(self.routes.flows_to_route) * int(np.max(subflows))
        return len(first_flow) * self.routes.count < subflow_count

    @functools.cached_property
    def _has_equal_flows(self) -> bool:
        """Whether some flows join leaves, all with one size, and none chooses a NIC's port."""
        sizes = self.routes.flows.size[self.routes.flows_to_route]
        return self.routes.fabric.port is None and len(sizes) > 0 and not np.ptp(sizes)

    @functools.cached_property
    def _pairs(self) -> tuple[IntArray, IntArray]:
        """The first flow of each pair, and pair[flow]."""
        return self.routes.commodities()

    @functools.cached_property
    def _shares(self) -> FloatArray:
        """Share[pair, route]."""
        first_flow, _ = self._pairs
        if not self._is_weighted:
            return plain_shares(self.routes, first_flow)
        return weighted_shares(self.routes, first_flow, spine_weights(self.routes, first_flow))


def _multinomial(count: IntArray, share: FloatArray, rng: np.random.Generator) -> IntArray:
    """Divide count[row] at random by share[row, column]; a share of 0 never gets any."""
    # numpy gives the last column whatever rounding leaves over, so the largest share goes there.
    order = np.argsort(share, axis=1, kind="stable")
    drawn = np.empty(share.shape, dtype=np.int64)
    np.put_along_axis(drawn, order, rng.multinomial(count, np.take_along_axis(share, order, 1)), 1)
    return drawn


def _weighted_choice(weight: FloatArray, row: IntArray, rng: np.random.Generator) -> IntArray:
    """Return a random column for each of the given rows, in proportion to weight[row, column]."""
    # Row i divides the integers from i * `RESOLUTION` on among its columns.
    total = weight.cumsum(axis=1)
    ends = (total / total[:, -1:] * RESOLUTION).astype(np.int64)
    ends += RESOLUTION * np.arange(len(weight))[:, None]
    point = row * RESOLUTION + rng.integers(RESOLUTION, size=len(row))
    column: IntArray = np.searchsorted(ends.ravel(), point, side="right") % weight.shape[1]
    return column


def hashed_routes(routes: Routes, rng: np.random.Generator, subflows: PerFlow) -> Routed:
    """Split each flow into equal `subflows`, and hash each onto a path; all flows must have one."""
    flow = np.repeat(routes.flows_to_route, count_of(subflows, routes.flows_to_route))
    route = without_detours(routes, flow, rng.integers(routes.count, size=len(flow)))

    # Where a path is down, the last switch that still has a way to the target hashes again. This is
    # rejection sampling among that switch's next hops, and leaves the earlier choices unbiased.
    broken = np.flatnonzero(routes.width(flow, route) == 0)
    while len(broken):
        block = _smallest_working_block(routes, flow[broken], route[broken])
        first = route[broken] - route[broken] % block
        route[broken] = without_detours(routes, flow[broken], first + rng.integers(block))
        broken = broken[routes.width(flow[broken], route[broken]) == 0]
    return Routed(flow, route, (routes.flows.size / subflows)[flow])


def _smallest_working_block(routes: Routes, flow: IntArray, route: IntArray) -> IntArray:
    """Return the size of the smallest block around each broken route that has a working one."""
    _, spines, cores, down_lanes = routes.shape

    # All core switches of a spine lead to the same spine above the target. The choices of core and
    # lane down are thus independent, and can be repeated together.
    sizes = {cores * down_lanes}
    if routes.fabric.core_lanes > 1:  # The core switch chooses its lane down after the spine.
        sizes.add(routes.fabric.core_lanes * down_lanes)
    if routes.fabric.port is not None:  # A bond chooses the plane before the leaf chooses a spine.
        sizes.add(spines * cores * down_lanes)

    block = np.full(len(flow), routes.count)
    for size in sorted(sizes - {1, routes.count}):
        undecided = np.flatnonzero(block == routes.count)
        for batch in np.array_split(undecided, 1 + len(undecided) * size // BLOCK_SIZE):
            first = route[batch] - route[batch] % size
            width = routes.width(flow[batch, None], first[:, None] + np.arange(size))
            block[batch[width.any(axis=1)]] = size
    return block
