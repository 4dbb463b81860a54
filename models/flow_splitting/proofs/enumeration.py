"""Exact optimum of small steps by breadth-first enumeration of link load vectors.

A step is a set of concurrent flows. They are unsplittable or split equally, and are routed in order
of decreasing size. A choice is one way to route a flow. A state is the load[link] of the flows
routed so far, and its time is the largest load / rate.

Each flow extends every state by each of its choices. States that cannot beat the greedy plan are
then pruned, as are duplicates up to a permutation of identical spines. No better plan is lost. A
step never ends before its busiest NIC does, so the search stops if the greedy plan is that fast.
"""

import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import COMBINATORIAL, lower
from planner.models.flow_splitting.costs.cuts import load_over_rate
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step, leaf_demand
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.models.flow_splitting.proofs.routing_choices import (
    RoutingChoices,
    fabric_rates,
    routing_choices,
)
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import Fabric

MAX_STATE_ENTRIES = 8_000_000
"""Limit on states times links in memory; larger steps are not enumerated."""
MAX_WORK = 100_000_000
"""Limit on states times links, summed over the flows of a step; a few seconds."""
ROUNDING_MARGIN = 8
"""Floating-point operations that a bound allows for, beyond one addition per flow."""
TIE = 1e-13
"""Relative improvement on the incumbent below which a state is pruned."""


def optimum(instance: FlowSplitting) -> float | None:
    """Return the optimal objective of a small instance, or `None` if it is unknown.

    With free splitting it is known only if unsplit flows, or a split in proportion to the rates of
    the spines, reach the degree bound: the time that the busiest NIC, leaf or pair of leaves needs
    at the total rate of its links.
    """
    view = instance.view

    # The enumeration does not model these features.
    if view.limits or view.per_target or view.has_cores_or_planes:
        return None

    values = [
        _free_optimum(view, step) if view.splitting == "free" else step_optimum(view, step)
        for step in view.steps
    ]
    known = [value for value in values if value is not None]
    if len(known) < len(values):
        return None
    # The steps run one after the other, each `repeat` times.
    return math.fsum(step.repeat * value for step, value in zip(view.steps, known, strict=True))


def step_optimum(view: View, step: Step) -> float | None:
    """Return the minimum time of a step with unsplittable or equally split flows.

    Returns `None` if the step is too large, a flow has no path, or splitting is free.
    """
    if view.splitting == "free":
        return None
    options = routing_choices(view, step, equal_parts=view.splitting == "equal")
    if options is None:
        return None
    return _enumerate_loads(view, options, nic_time(view, step) or 0.0)


def step_bound(view: View, step: Step) -> float | None:
    """Return `step_optimum` as a safe lower bound, allowing for `TIE` and rounding errors."""
    time = step_optimum(view, step)
    return None if time is None else lower(time * (1 - TIE), len(step.traffic) + ROUNDING_MARGIN)


def _enumerate_loads(view: View, options: RoutingChoices, nic: float) -> float | None:
    """Return the minimum time, at least the NIC time `nic`, or `None` if a limit is exceeded.

    `options` has the `rate` of each link, and in `flows` an array load[choice, link] for each flow.
    """
    incumbent = max(nic, _greedy_time(options))
    if incumbent <= nic:
        return incumbent

    # A pin ties a flow to one spine, so identical spines are interchangeable only without pins.
    # Otherwise, and on a graph, `np.asarray` leaves the states as they are.
    canonical: Callable[[FloatArray], FloatArray] = np.asarray
    if view.fabric is not None and view.pins is None:
        canonical = _spine_sorter(view.fabric)

    states = np.zeros((1, len(options.rate)))  # [state, link]
    work = 0
    for choices in options.flows:
        entries = len(states) * choices.size
        work += entries
        if entries > MAX_STATE_ENTRIES or work > MAX_WORK:
            return None

        # Each pair (state, choice) becomes a new state, which is kept if it beats the incumbent.
        states = (states[:, None, :] + choices).reshape(-1, states.shape[1])
        states = states[_times(states, options) < incumbent * (1 - TIE)]
        states = _distinct(canonical(states))

    if not len(states):
        return incumbent
    return max(nic, float(_times(states, options).min()))


def _times(states: FloatArray, options: RoutingChoices) -> FloatArray:
    times: FloatArray = (states / options.rate).max(axis=1, initial=0.0)
    return times


def _greedy_time(options: RoutingChoices) -> float:
    """Return the time of the greedy plan, in which each flow minimises the busiest link's time."""
    state = np.zeros(len(options.rate))
    for choices in options.flows:
        state = state + choices[int(_times(state + choices, options).argmin())]
    return float(_times(state[None, :], options)[0])


def _spine_sorter(fabric: Fabric) -> Callable[[FloatArray], FloatArray]:
    """Return a function that sorts the identical spines of each state by their loads.

    Any fixed order serves, so the sort key is a random weighted sum of a spine's link loads.
    """
    # Links are numbered spine by spine, and each spine has `lanes` parallel links to and from each
    # leaf. Spines are identical if their rows of rate[spine, link of that spine] are equal.
    links_per_spine = 2 * fabric.leaves * fabric.lanes
    rates = fabric_rates(fabric).reshape(fabric.spines, links_per_spine)
    _, spine_class = np.unique(rates, axis=0, return_inverse=True)
    class_count = int(spine_class.max()) + 1
    classes = [np.flatnonzero(spine_class == number) for number in range(class_count)]
    weight = np.random.default_rng(0).random(links_per_spine)

    def canonical(states: FloatArray) -> FloatArray:
        loads = states.reshape(len(states), fabric.spines, links_per_spine)
        ordered = loads.copy()
        for spines in classes:
            sort_key = loads[:, spines] @ weight  # [state, spine of the class]
            order = np.argsort(sort_key, axis=1, kind="stable")
            ordered[:, spines] = np.take_along_axis(loads[:, spines], order[:, :, None], axis=1)
        return ordered.reshape(states.shape)

    return canonical


def _distinct(states: FloatArray) -> FloatArray:
    """Remove duplicate states by sorting on a random projection; a few may remain."""
    if len(states) < 2:
        return states

    width: int = states.shape[1]
    weight = np.random.default_rng(1).random(width)
    ordered: FloatArray = states[np.argsort(states @ weight, kind="stable")]
    differs_from_previous = (ordered[1:] != ordered[:-1]).any(axis=1)
    distinct: FloatArray = ordered[np.append(True, differs_from_previous)]
    return distinct


def _free_optimum(view: View, step: Step) -> float | None:
    """Return the optimum of a freely split step where a simple plan reaches the degree bound."""
    bound = degree_bound(view, step)

    # The candidates are the proportional split and the best unsplit routing.
    link_times = []
    fabric = view.fabric
    if fabric is not None and view.pins is None:
        path_count = fabric.leaves**2 * fabric.spines
        if path_count <= MAX_STATE_ENTRIES:
            link_times.append(_proportional_time(fabric, step))
    options = routing_choices(view, step, equal_parts=False)
    unsplit_time = None if options is None else _enumerate_loads(view, options, 0.0)
    if unsplit_time is not None:
        link_times.append(unsplit_time)

    for link_time in link_times:
        time = max(link_time, nic_time(view, step) or 0.0)
        if time <= bound * (1 + COMBINATORIAL):  # Equal, up to a tolerance for rounding errors.
            return time
    return None


def _proportional_time(fabric: Fabric, step: Step) -> float:
    """Return the time if flows are split in proportion to the bottleneck rate of each path."""
    demand = leaf_demand(step.traffic, fabric.leaves)

    # `path_rate` and `amounts` are [source leaf, target leaf, spine].
    up_rate, down_rate = fabric.up_bundle_rate[:, None, :], fabric.down_bundle_rate[None, :, :]
    path_rate = np.minimum(up_rate, down_rate)
    pair_rate = path_rate.sum(axis=2, keepdims=True)
    if (pair_rate[demand > 0] == 0).any():
        return math.inf
    amounts = demand[:, :, None] * path_rate / np.where(pair_rate > 0, pair_rate, 1.0)

    up_time = load_over_rate(amounts.sum(axis=1), fabric.up_bundle_rate).max(initial=0.0)
    down_time = load_over_rate(amounts.sum(axis=0), fabric.down_bundle_rate).max(initial=0.0)
    return float(max(up_time, down_time))
