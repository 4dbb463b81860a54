"""ECMP on a fat-tree or on bonded ports, sampled hop by hop with backtracking.

A switch hashes uniformly over those of its next hops that still lead to the target. It does not
know how many paths lie behind each, so a spine that has lost a core link keeps its full share.

A route is numbered by its choices in the order in which they are made. The routes that are open to
a subflow once it has reached some switch therefore have consecutive numbers, and form a *block*.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import BLOCK_SIZE, Routed, Routes
from planner.models.flow_splitting.network.traffic import PerFlow, count_of
from planner.solvers.flow_splitting.common.heuristics.construction import without_detours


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
