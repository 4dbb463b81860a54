"""Bottleneck analysis: the leaf, pair of leaves or cut that determines the time of a step.

The candidates are the cuts behind the lower bounds (docs/problems/flow_splitting.md), simplest
first. A cut explains a time if its traffic divided by its capacity nearly reaches it. Failed and
degraded links in the cut are named.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.grouping import sum_by
from planner.models.base.quantities import DURATION, LINK_RATE
from planner.models.base.readable import readable
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.evaluation.warnings import format_percentage
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step, leaf_demand
from planner.models.flow_splitting.proofs.bounds import arc_metric_bound
from planner.models.flow_splitting.proofs.certificate import (
    ArcMetricProof,
    BudgetProof,
    MetricProof,
    StepProof,
)
from planner.models.flow_splitting.proofs.counting import end_groups, group_time
from planner.models.flow_splitting.proofs.pairs import pair_cuts
from planner.models.flow_splitting.reporting.metrics import size_unit
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import unfold_planes

TOLERANCE = 0.02
"""Relative amount by which a cut's bound may fall short of the time that it explains."""
METRIC_TOLERANCE = 1e-6
"""The tolerance if the certificate has link lengths, which can explain the remainder."""
MIN_LENGTH = 1e-6
"""Dual length, relative to the largest, above which a link belongs to the cut."""
MAX_NAMED = 4
"""Links that are named one by one."""
_FULL_CUT = "No routing can take load off all of these links at once"


End = tuple[str, int]
"""A leaf or node that sends (`out`) or receives (`in`)."""


@dataclass(frozen=True, slots=True)
class Cause:
    """The binding constraint of a step, with its location and an explanation."""

    constraint: str
    """The field of the instance that would have to change."""
    where: str
    message: str


def find_cause(
    instance: FlowSplitting, step: Step, proof: StepProof | None, time: float
) -> Cause | None:
    """Return the bottleneck that forces a step to take `time`, or `None` if none is found.

    `time` is the largest load / rate of a link, and `proof` the step's entry in the certificate.
    """
    if isinstance(proof, BudgetProof) and proof.value >= time * (1 - TOLERANCE):
        return Cause("limits", "parts", "A faster plan needs more subflows than `limits` allow.")
    # A certificate has lengths only if they prove more than a single leaf or pair does.
    has_lengths = isinstance(proof, MetricProof | ArcMetricProof)
    threshold = time * (1 - (METRIC_TOLERANCE if has_lengths else TOLERANCE))
    sides = [_DirectionLoads(instance, step, side) for side in ("out", "in")]
    longest = max(float(side.time.max(initial=0.0)) for side in sides)
    if longest < threshold:
        cause = (
            _pair_cause(instance, step, threshold)
            or _tier_cause(instance, step, proof, threshold)
            or _dual_cut_cause(instance, proof)
        )
        if cause is not None and _needs_pins(instance.view, step, proof):
            return Cause(
                "pin", cause.where, f"{cause.message} Pinned flows cannot avoid the links."
            )
        return cause
    busy = [(side, end) for side in sides for end in side.busy(longest)]
    if len({end for _, end in busy}) == 1:
        return _single_end_cause(instance, *busy[0])
    return _pair_cause(instance, step, threshold) or _tied_ends_cause(
        instance, [(side.name, end) for side, end in busy]
    )


def _needs_pins(view: View, step: Step, proof: StepProof | None) -> bool:
    """Return whether the lengths of a proof would prove less without the pins."""
    if view.pins is None or not isinstance(proof, ArcMetricProof):
        return False
    unpinned = replace(step, traffic=replace(step.flows, pins=None))
    return arc_metric_bound(view, unpinned, proof.length) < proof.value * (1 - METRIC_TOLERANCE)


class _DirectionLoads:
    """Load, capacity and minimum time of every leaf or node in one direction, `out` or `in`."""

    def __init__(self, instance: FlowSplitting, step: Step, side: str) -> None:
        self.name, self.verb = side, "send" if side == "out" else "receive"
        self.load, self.rate = _loads(instance, step, side)
        self.time = _times(instance, step, side, self.load, self.rate)

    def busy(self, longest: float) -> list[int]:
        """Return the leaves or nodes whose time ties with `longest`."""
        ends: list[int] = np.flatnonzero(self.time >= longest * (1 - COMBINATORIAL)).tolist()
        return ends


def _single_end_cause(instance: FlowSplitting, side: _DirectionLoads, end: int) -> Cause:
    """Describe a single bottleneck leaf or node by its load and capacity."""
    load, rate = side.load[end], side.rate[end]
    message = (
        f"It has to {side.verb} {_format_load(instance, load)} "
        f"over links of {_format_rate(instance, rate)} in all"
    )
    if side.time[end] > load / rate * (1 + COMBINATORIAL):
        effect = f"take only {format_time(instance.view, load / rate)}"
        if instance.workload.is_steady:
            effect = f"load them to only {format_percentage(load / rate)}"
        message += f". An even split would {effect}, but flows are not split"
    return _with_degraded_links(instance, Labels(instance).ends[end], message, [(side.name, end)])


def _tied_ends_cause(instance: FlowSplitting, busy: Sequence[End]) -> Cause:
    """Describe several leaves or nodes that tie as the bottleneck."""
    labels, ends = Labels(instance), sorted({end for _, end in busy})
    where = _format_names([labels.ends[end] for end in ends[:MAX_NAMED]], len(ends))
    message = "Each of them sends or receives as much as its links allow"
    if instance.view.splitting == "whole":
        message += " without splitting flows"
    return _with_degraded_links(
        instance, where, message, [(side, end) for side, end in busy if end in ends[:MAX_NAMED]]
    )


def _loads(instance: FlowSplitting, step: Step, side: str) -> tuple[FloatArray, FloatArray]:
    """Return what each leaf or node sends (`out`) or receives, and the rate of its links."""
    fabric, network, traffic = instance.view.fabric, instance.view.network, step.traffic
    if fabric is not None:
        demand = leaf_demand(traffic, fabric.leaves)
        links = fabric.up_total if side == "out" else fabric.down_total
        return demand.sum(axis=1 if side == "out" else 0), links.sum(axis=1)
    if network is None:
        raise ValueError("the view has no network")
    traffic = step.between_nodes
    end, arc = (traffic.source, network.tail) if side == "out" else (traffic.target, network.head)
    crossing = traffic.crosses
    load = sum_by(end[crossing], traffic.size[crossing], network.nodes)
    return load, sum_by(arc, network.rate, network.nodes)


def _times(
    instance: FlowSplitting, step: Step, side: str, load: FloatArray, rate: FloatArray
) -> FloatArray:
    """Return a lower bound on time[end]: load / rate, or the counting bound if unsplittable."""
    times = np.divide(load, rate, out=np.zeros_like(load), where=rate > 0)
    if instance.view.splitting == "whole":
        known: dict[tuple[int, bytes, bytes], float] = {}
        groups = end_groups(instance.view, step.traffic, side)
        for end, group in zip(np.flatnonzero(load > 0).tolist(), groups, strict=True):
            if group.key not in known:
                known[group.key] = group_time(group)
            times[end] = max(times[end], known[group.key])
    return times


def _pair_cause(instance: FlowSplitting, step: Step, threshold: float) -> Cause | None:
    """Describe the slowest pair of leaves, if it is unique and needs at least `threshold`."""
    fabric = instance.view.fabric
    if fabric is None:
        return None
    demand, cuts = leaf_demand(step.traffic, fabric.leaves), pair_cuts(fabric)
    times = np.divide(demand, cuts, out=np.zeros_like(demand), where=cuts > 0)
    source, target = np.unravel_index(int(times.argmax()), times.shape)
    longest = times[source, target]
    if longest < threshold or (times >= longest * (1 - COMBINATORIAL)).sum() > 1:
        return None
    ends = Labels(instance).ends
    message = (
        f"The first leaf has to send {_format_load(instance, demand[source, target])} "
        f"to the second over paths of {_format_rate(instance, cuts[source, target])} in all"
    )
    where = f"{ends[int(source)]} -> {ends[int(target)]}"
    return _with_degraded_links(
        instance, where, message, [("out", int(source)), ("in", int(target))]
    )


def _tier_cause(
    instance: FlowSplitting, step: Step, proof: StepProof | None, threshold: float
) -> Cause | None:
    """Describe the cut of a fat-tree or of planes: the certificate's, else a pod's or host's."""
    fabric, labels = instance.view.fabric, Labels(instance)
    if fabric is None or not instance.view.has_route_lengths:
        return None
    routes, links = Routes(fabric, step.flows), np.zeros(0, dtype=np.int64)
    for first, end, tier in zip(routes.first, routes.ends, routes.tiers, strict=False):
        rate = tier.reshape(len(tier), -1)
        load = sum_by(end + 1, step.flows.size, len(tier) + 1)[1:]
        is_full = load >= threshold * rate.sum(axis=1)
        links = np.append(links, first + np.flatnonzero(is_full[:, None] * rate))
    if isinstance(proof, ArcMetricProof):
        links = routes.first[0] + np.flatnonzero(proof.length > MIN_LENGTH * proof.length.max())
    names = [" -> ".join(labels.link(routes, link)[:2]) for link in links[:MAX_NAMED].tolist()]
    message = f"{_FULL_CUT}."
    return Cause("topology", _format_names(names, len(links)), message) if names else None


def _dual_cut_cause(instance: FlowSplitting, proof: StepProof | None) -> Cause | None:
    """Describe the links of positive dual length: no plan can relieve all of them."""
    view, labels = instance.view, Labels(instance)
    if isinstance(proof, ArcMetricProof) and view.network is not None:
        arcs = np.flatnonzero(proof.length > MIN_LENGTH * proof.length.max())
        links = np.stack([view.network.tail[arcs], view.network.head[arcs]], axis=1)
        names = [f"{labels.ends[a]} -> {labels.ends[b]}" for a, b in links[:MAX_NAMED].tolist()]
        count, ends = len(links), [("out", end) for end in np.unique(links).tolist()]
    elif isinstance(proof, MetricProof) and view.fabric is not None:
        link_class = np.ix_(proof.leaf_class, proof.spine_class)
        threshold = MIN_LENGTH * max(proof.up.max(), proof.down.max())
        up = np.argwhere((proof.up[link_class] > threshold) & (view.fabric.up_total > 0))
        down = np.argwhere((proof.down[link_class] > threshold) & (view.fabric.down_total > 0))
        spine = labels.spine_above
        names = [f"{labels.ends[a]} -> {spine(a, b)}" for a, b in up.tolist()[:MAX_NAMED]]
        names += [f"{spine(a, b)} -> {labels.ends[a]}" for a, b in down.tolist()[:MAX_NAMED]]
        ends = [("out", end) for end in np.unique(up[:, 0]).tolist()]
        ends += [("in", end) for end in np.unique(down[:, 0]).tolist()]
        count = len(up) + len(down)
    else:
        return None
    return _with_degraded_links(
        instance, _format_names(names[:MAX_NAMED], count), _FULL_CUT, ends[:MAX_NAMED]
    )


def _with_degraded_links(
    instance: FlowSplitting, where: str, message: str, ends: Iterable[End]
) -> Cause:
    """Return a cause that names the links of `ends` that are down or slower than planned."""
    # A link that is down in both directions is reported once.
    lost = dict.fromkeys(_degraded_links(instance, ends))
    if not lost:
        return Cause(_rate_field(instance), where, f"{message}.")
    field = min(field for field, _ in lost)
    damage = "; ".join(words for _, words in lost)
    return Cause(field, where, f"{message}. {damage[0].upper()}{damage[1:]}.")


def _rate_field(instance: FlowSplitting) -> str:
    """Return the field that says how fast links are."""
    if not isinstance(instance.topology, LeafSpine):
        return "topology.links" if instance.topology.links else "topology.arcs"
    return "topology.spine_groups" if instance.topology.spine_groups else "topology.link_rate"


def _degraded_links(instance: FlowSplitting, ends: Iterable[End]) -> Iterator[tuple[str, str]]:
    """Yield the instance field and a description of the failed or degraded links at `ends`."""
    topology, fabric, labels = instance.topology, instance.view.fabric, Labels(instance)
    if isinstance(topology, Graph):
        names = {labels.ends[end] for _, end in ends}
        for edge in topology.failed_links:
            if names & {edge.a, edge.b}:
                down = "down" if edge.links is None else "partly down"
                yield "topology.failed_links", f"the link between {edge.a} and {edge.b} is {down}"
        return
    if fabric is None:
        return
    compiled = unfold_planes if instance.view.is_striped else compile_fabric
    repaired = compiled(topology.model_copy(update={"failed_links": ()}))
    intact = compiled(topology.model_copy(update={"failed_links": (), "link_overrides": ()}))
    has_failed = fabric.up_total < repaired.up_total
    for side, end in ends:
        rate = (fabric.up_total if side == "out" else fabric.down_total)[end]
        leaf = labels.ends[end]
        states: dict[tuple[str, str], list[str]] = {}
        for spine in np.flatnonzero(rate < intact.up_total[end]).tolist():
            name = labels.spine_above(end, spine)
            state = ("topology.link_overrides", "slower than the others")
            if has_failed[end, spine]:
                state = ("topology.failed_links", "partly down" if rate[spine] > 0 else "down")
            states.setdefault(state, []).append(name)
        for (field, condition), spines in states.items():
            one = len(spines) == 1
            links = f"the link{'' if one else 's'} between {leaf} and "
            links += _format_names(spines[:MAX_NAMED], len(spines))
            yield field, f"{links} {'is' if one else 'are'} {condition}"


def _format_names(names: Sequence[str], count: int) -> str:
    more = f" and {count - len(names)} more" if count > len(names) else ""
    return ", ".join(names) + more


def format_time(view: View, time: float) -> str:
    """Return a time with its unit, or in four digits if it has none."""
    return readable(time, DURATION) if view.unit == "s" else f"{time:.4g}"


def _format_load(instance: FlowSplitting, load: float) -> str:
    unit = size_unit(instance)
    return f"{load:.4g}" if isinstance(unit, str) else readable(float(load), unit)


def _format_rate(instance: FlowSplitting, rate: float) -> str:
    return f"{rate:.4g}" if instance.is_normalised else readable(float(rate), LINK_RATE)
