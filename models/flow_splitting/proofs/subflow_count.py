"""Lower bound on the number of subflows needed to finish by a given time T.

The subflows at one leaf are the edges of a bipartite graph of flows and links. A connected
component with f flows and l links has at least f + l - 1 edges, so n flows on s links need at least
n + s - K subflows if there are at most K components (an unused link is one). A component carries
its flows entirely, so for flows of size w and links of rates c, the sum over components of
floor(T sum(c) / w) is at least n. Dynamic programming finds the largest such K; for perfectly
balanced equal links it is gcd(n, s). If sizes differ, each flow that cannot fit unsplit adds one.
"""

import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.counting import SLACK as ROUNDING
from planner.models.flow_splitting.proofs.counting import (
    FlowGroup,
    group_of,
    groups_by_tier,
    may_fit,
)
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.models.flow_splitting.view import View

SLACK = 1e-9
"""Relative excess over the given time up to which the bound remains valid."""
MAX_TIME = 1e80
"""Longer times are clipped to this to avoid overflow; any workload finishes sooner."""
MAX_STATES = 600
"""Limit on the states of the dynamic program, which are multisets of link rates."""
MAX_EXACT_GROUPS = 64
"""Distinct groups per step that get the dynamic program; the rest get the counting bound."""


def subflow_bound(view: View, at: float) -> int:
    """Return a lower bound on the subflows of any plan whose objective is at most `at`.

    Every flow of every distinct step counts once, including those within a leaf. Each step may use
    all the time that remains if the other steps meet their degree bounds.
    """
    flows = sum(len(step.traffic) for step in view.steps)
    if view.splitting == "whole":
        return flows
    step_bounds = [degree_bound(view, step) for step in view.steps]
    total = math.fsum(
        step.repeat * time for step, time in zip(view.steps, step_bounds, strict=True)
    )
    spare = max(0.0, min(at, MAX_TIME) * (1 + SLACK) - total)
    return flows + sum(
        _step_extra_subflows(view, step, time * (1 + SLACK) + spare / step.repeat)
        for step, time in zip(view.steps, step_bounds, strict=True)
    )


def _step_extra_subflows(view: View, step: Step, time: float) -> int:
    """Return the subflows that a step needs beyond one per flow, in its most demanding tier."""
    cache: dict[tuple[int, bytes, bytes], int] = {}
    extras = []
    for groups in groups_by_tier(view, step):
        extra = 0
        for group, multiplicity in groups:
            if (key := group.key) not in cache:
                cache[key] = extra_subflows(group, time, exact=len(cache) < MAX_EXACT_GROUPS)
            extra += multiplicity * cache[key]
        extras.append(extra)
    return max(extras)


def extra_subflows(group: FlowGroup, time: float, *, exact: bool = True) -> int:
    """Return the subflows beyond one per flow that a group needs to finish in `time`."""
    if not len(group.rates) or may_fit(group, time):
        return 0
    if not group.is_equal:
        return group.count - _max_unsplit(group, time)
    rates, links = np.unique(group.rates, return_counts=True)
    capacity = time * rates / group.sizes[0]
    if exact and math.prod((links + 1).tolist()) <= MAX_STATES:
        return int(links.sum()) - _max_components(capacity, links, group.count)
    return group.count - int((np.floor(capacity * (1 + ROUNDING)) * links).sum())


def _max_unsplit(group: FlowGroup, time: float) -> int:
    """Return an upper bound on the unsplit flows, by bisection on how many of the smallest fit."""
    low, high = 0, group.count - 1
    while low < high:
        middle = (low + high + 1) // 2
        smallest = group.sizes[group.count - middle :]
        low, high = (
            (middle, high) if may_fit(group_of(smallest, group.rates), time) else (low, middle - 1)
        )
    return low


def _max_components(capacity: FloatArray, links: IntArray, flows: int) -> int:
    """Return the most components into which the links can be partitioned and still carry `flows`.

    For each distinct rate, `capacity` is the fractional number of flows that fit on a link, and
    `links` the number of links.
    """
    axes = [np.arange(count + 1) for count in links]
    used = np.stack(np.meshgrid(*axes, indexing="ij"), axis=-1)
    carried = np.floor((used @ capacity) * (1 + ROUNDING))
    # A component needs at least one link.
    carried.flat[0] = -np.inf
    # best[links used of each rate] is the most flows that `components` components can carry.
    best = carried
    for components in range(1, int(links.sum())):
        extended = np.full(best.shape, -np.inf)
        for component in itertools.product(*axes):
            rest = tuple(
                slice(None, count + 1 - taken)
                for taken, count in zip(component, links, strict=True)
            )
            combined = tuple(slice(taken, None) for taken in component)
            extended[combined] = np.maximum(extended[combined], best[rest] + carried[component])
        if extended.flat[-1] < flows:
            return components
        best = extended
    return int(links.sum())
