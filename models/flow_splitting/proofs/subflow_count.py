"""Lower bound on the number of subflows needed to finish by a given time T.

A group is a set of flows that must all cross one set of links, such as the uplinks of a leaf. Its
subflows are the edges of a bipartite graph between its flows and its links. A connected component
with f flows and l links has at least f + l - 1 edges. So n flows on s links need at least n + s - K
subflows if the graph has at most K components, where an unused link counts as a component.

It remains to find K. All subflows of a flow lie in one component. If every flow has the size w, a
component whose links have the total rate C therefore carries at most floor(T C / w) flows. K is the
largest number of components into which the links can be divided so that these counts sum to at
least n. Dynamic programming finds it. If the links are equal and all exactly full, K = gcd(n, s).

For example, take three flows of size 2, two links of rate 1, and T = 3. As two components, the
links carry only one flow each. So K = 1, and 3 + 2 - 1 = 4 subflows are needed.

Subflows beyond one per flow are called extra subflows. If the flow sizes differ, or the dynamic
program is too large, the weaker *counting bound* is used: it limits how many flows fit unsplit, and
each of the others has at least one extra subflow.
"""

import itertools
import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.costs.counting import SLACK as ROUNDING
from planner.models.flow_splitting.costs.counting import (
    FlowGroup,
    GroupKey,
    group_of,
    groups_by_tier,
    may_fit,
)
from planner.models.flow_splitting.network.traffic import Step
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

    A step i is a set of concurrent flows that is repeated r_i times, and the objective is
    sum_i r_i time_i. No step is faster than its degree bound b_i, which is the traffic of the
    busiest node divided by that node's total link rate. Even if all other steps meet their bounds,
    step i must therefore finish by

        T_i = b_i + spare time / r_i,   where spare time = at - sum_j r_j b_j.

    Every flow of every distinct step counts once, including those within a leaf.
    """
    flows = sum(len(step.traffic) for step in view.steps)
    if view.splitting == "whole":  # No flow may be split.
        return flows

    step_bounds = [degree_bound(view, step) for step in view.steps]
    total = math.fsum(
        step.repeat * time for step, time in zip(view.steps, step_bounds, strict=True)
    )
    spare_time = max(0.0, min(at, MAX_TIME) * (1 + SLACK) - total)

    subflows = flows
    for step, bound in zip(view.steps, step_bounds, strict=True):
        allowed_time = bound * (1 + SLACK) + spare_time / step.repeat
        subflows += _step_extra_subflows(view, step, allowed_time)
    return subflows


def _step_extra_subflows(view: View, step: Step, time: float) -> int:
    """Return the extra subflows that a step needs to finish in `time`.

    The groups of one tier (one direction of one layer of links) share no flow, so their needs add
    up. The most demanding tier gives the bound.
    """
    cache: dict[GroupKey, int] = {}
    extras = []
    for groups in groups_by_tier(view, step):
        extra = 0
        for group, multiplicity in groups:  # `multiplicity` counts identical groups.
            key = group.key
            if key not in cache:
                cache[key] = extra_subflows(group, time, exact=len(cache) < MAX_EXACT_GROUPS)
            extra += multiplicity * cache[key]
        extras.append(extra)
    return max(extras)


def extra_subflows(group: FlowGroup, time: float, *, exact: bool = True) -> int:
    """Return a lower bound on the extra subflows that a group needs to finish in `time`.

    `exact` allows the dynamic program. Without it, only the flows that must be split are counted.
    """
    # `may_fit` tests a necessary condition for all flows to fit unsplit. If it holds, or if the
    # group has no working link, no split can be proven.
    if not len(group.rates) or may_fit(group, time):
        return 0
    if not group.is_equal:  # The flows differ in size.
        return group.count - _max_unsplit(group, time)

    # `group.rates` has one rate per working link. `1 + ROUNDING` below keeps rounding error from
    # losing a flow that fits exactly.
    rates, links = np.unique(group.rates, return_counts=True)
    capacity = time * rates / group.sizes[0]  # In flows per link, for each distinct rate.
    # A state of the dynamic program takes between none and all of the links of each rate.
    if exact and math.prod((links + 1).tolist()) <= MAX_STATES:
        # Of the n + s - K subflows in the module's formula, s - K are extra.
        return int(links.sum()) - _max_components(capacity, links, group.count)

    # Each flow beyond those that fit unsplit has at least one extra subflow.
    unsplit = int((np.floor(capacity * (1 + ROUNDING)) * links).sum())
    return group.count - unsplit


def _max_unsplit(group: FlowGroup, time: float) -> int:
    """Return an upper bound on the unsplit flows, by bisection on how many of the smallest fit."""
    # If any k flows fit, so do the k smallest; `group.sizes` is in descending order. The caller has
    # found that not all flows fit.
    low, high = 0, group.count - 1
    while low < high:
        middle = (low + high + 1) // 2
        smallest = group.sizes[group.count - middle :]
        if may_fit(group_of(smallest, group.rates), time):
            low = middle
        else:
            high = middle - 1
    return low


def _max_components(capacity: FloatArray, links: IntArray, flows: int) -> int:
    """Return the most components into which the links can be partitioned and still carry `flows`.

    For each distinct rate, `capacity` is the fractional number of flows that fit on a link, and
    `links` the number of links. A state is a set of links, given by its number of links of each
    rate. The tables have one axis per rate, so their first entry is the empty set, and their last
    is the set of all links. With links = [2, 1], for example, the tables have the shape (3, 2),
    and the state (1, 1) is one link of each rate.
    """
    axes = [np.arange(count + 1) for count in links]
    states = np.stack(np.meshgrid(*axes, indexing="ij"), axis=-1)  # count[*state, rate]

    # carried[state] is the number of flows that these links carry as a single component.
    carried = np.floor((states @ capacity) * (1 + ROUNDING))
    carried.flat[0] = -np.inf  # A component needs at least one link.

    # best[state] is the most flows that these links carry in exactly `components` components.
    best = carried
    for components in range(1, int(links.sum())):
        # Add one component. For states a and b, extended[a + b] is the maximum of
        # best[a] + carried[b]. With b = `component`, the slice `before` selects every a that leaves
        # enough links for b, and `after` selects the matching states a + b.
        extended = np.full(best.shape, -np.inf)
        for component in itertools.product(*axes):
            before = tuple(
                slice(None, count + 1 - taken)
                for taken, count in zip(component, links, strict=True)
            )
            after = tuple(slice(taken, None) for taken in component)
            without_component = extended[after]
            with_component = best[before] + carried[component]
            extended[after] = np.maximum(without_component, with_component)

        # Stop if all links together, divided into one more component, carry too few flows.
        if extended.flat[-1] < flows:
            return components
        best = extended
    return int(links.sum())
