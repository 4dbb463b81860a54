"""Bottlenecks at the ends of flows: one leaf or node, several that tie, or a pair of leaves.

All that an end sends in a step must cross its outgoing links, so the step takes at least this load
divided by their total rate. The same holds for what it receives, and for the paths between a pair
of leaves.

Times count as equal within the relative tolerance `COMBINATORIAL`. A `Cause` is a bottleneck's
place and message, to which `with_degraded_links` adds the failed or slow links at its ends.
"""

from collections.abc import Sequence

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.grouping import sum_by
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.costs.counting import GroupKey, end_groups, group_time
from planner.models.flow_splitting.costs.cuts import load_over_rate, pair_cuts
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import Step, leaf_demand
from planner.models.flow_splitting.reporting.bottleneck.cause import (
    MAX_NAMED,
    Cause,
    format_load,
    format_names,
    format_rate,
)
from planner.models.flow_splitting.reporting.bottleneck.degraded_links import (
    DirectedEnd,
    with_degraded_links,
)


class DirectionLoads:
    """Load, capacity and minimum time of every leaf or node in one direction, `out` or `in`."""

    def __init__(self, instance: FlowSplitting, step: Step, direction: str) -> None:
        self.direction = direction
        self.verb = "send" if direction == "out" else "receive"
        self.load, self.rate = _loads(instance, step, direction)
        self.time = _times(instance, step, direction, self.load, self.rate)

    def ends_taking(self, longest_time: float) -> list[int]:
        """Return the ends whose time equals the longest, up to the rounding of `COMBINATORIAL`."""
        ends: list[int] = np.flatnonzero(self.time >= longest_time * (1 - COMBINATORIAL)).tolist()
        return ends


def _loads(instance: FlowSplitting, step: Step, direction: str) -> tuple[FloatArray, FloatArray]:
    """Return the traffic that each end sends (`out`) or receives, and the rate of its links."""
    fabric, network = instance.view.fabric, instance.view.network
    if fabric is not None:
        # `demand` is [source leaf, target leaf]. Both arrays of link rates are [leaf, spine].
        demand = leaf_demand(step.traffic, fabric.leaves)
        if direction == "out":
            return demand.sum(axis=1), fabric.up_bundle_rate.sum(axis=1)
        return demand.sum(axis=0), fabric.down_bundle_rate.sum(axis=1)

    if network is None:
        raise ValueError("the view has no network")

    # These are the flows between different nodes. Each arc leads from its `tail` to its `head`.
    source, target, size = step.between_nodes.crossing
    nodes = network.nodes
    if direction == "out":
        return sum_by(source, size, nodes), sum_by(network.tail, network.rate, nodes)
    return sum_by(target, size, nodes), sum_by(network.head, network.rate, nodes)


def _times(
    instance: FlowSplitting, step: Step, direction: str, load: FloatArray, rate: FloatArray
) -> FloatArray:
    """Return a lower bound on the time of each end, which is at least its load / rate."""
    times = load_over_rate(load, rate)
    can_split_flows = instance.view.splitting != "whole"
    if can_split_flows:
        return times

    # Unsplittable flows may need longer: of three equal flows on two links, two must share a link.
    # `group_time` gives this bound for a group, which is the flows and the links of one end.
    ends_with_traffic = np.flatnonzero(load > 0).tolist()
    groups = end_groups(instance.view, step.traffic, direction)  # One for each of these ends.
    time_of_group: dict[GroupKey, float] = {}  # Equal groups recur often.
    for end, group in zip(ends_with_traffic, groups, strict=True):
        if group.key not in time_of_group:
            time_of_group[group.key] = group_time(group)
        times[end] = max(times[end], time_of_group[group.key])
    return times


def single_end_cause(instance: FlowSplitting, loads: DirectionLoads, end: int) -> Cause:
    """Describe a single bottleneck leaf or node by its load and capacity."""
    load, rate = loads.load[end], loads.rate[end]
    message = (
        f"It has to {loads.verb} {format_load(instance, load)} "
        f"over links of {format_rate(instance, rate)} in all"
    )

    # The time exceeds load / rate only if unsplittable flows cannot be divided evenly.
    if loads.time[end] > load / rate * (1 + COMBINATORIAL):
        message += ", without splitting flows"

    where = Labels(instance).ends[end]
    summary = f"the links {'out of' if loads.direction == 'out' else 'into'} {where}"
    return with_degraded_links(instance, where, message, summary, [(loads.direction, end)])


def tied_ends_cause(instance: FlowSplitting, tied: Sequence[DirectedEnd]) -> Cause:
    """Describe several leaves or nodes that tie as the bottleneck."""
    labels = Labels(instance)
    ends = sorted({end for _, end in tied})
    named = ends[:MAX_NAMED]
    where = format_names([labels.ends[end] for end in named], len(ends))

    message = "Each of them sends or receives as much as its links allow"
    if instance.view.splitting == "whole":
        message += " without splitting flows"
    named_with_direction = [(direction, end) for direction, end in tied if end in named]

    summary = f"the links of {where}"
    if instance.view.fabric is not None and len(ends) == instance.view.fabric.leaves:
        summary = "the uplinks of every leaf"
    return with_degraded_links(instance, where, message, summary, named_with_direction)


def pair_cause(instance: FlowSplitting, step: Step, threshold: float) -> Cause | None:
    """Describe the slowest pair of leaves, if it is unique and takes at least `threshold`."""
    fabric = instance.view.fabric
    if fabric is None:
        return None

    # The arrays are [source leaf, target leaf]. The rate of a pair is the sum, over the spines, of
    # the slower of its uplink and its downlink.
    demand = leaf_demand(step.traffic, fabric.leaves)
    pair_rate = pair_cuts(fabric)
    times = load_over_rate(demand, pair_rate)
    source, target = np.unravel_index(int(times.argmax()), times.shape)
    longest = times[source, target]
    tied_pairs = np.count_nonzero(times >= longest * (1 - COMBINATORIAL))
    if longest < threshold or tied_pairs > 1:
        return None

    leaf_names = Labels(instance).ends
    message = (
        f"The first leaf has to send {format_load(instance, demand[source, target])} "
        f"to the second over paths of {format_rate(instance, pair_rate[source, target])} in all"
    )
    where = f"{leaf_names[int(source)]} -> {leaf_names[int(target)]}"
    ends = [("out", int(source)), ("in", int(target))]
    return with_degraded_links(instance, where, message, f"the paths {where}", ends)
