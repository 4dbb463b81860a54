"""Bottleneck analysis: the leaf, pair of leaves or cut that determines the time of a step.

A cut is a set of links that some traffic cannot avoid. It explains a time if this traffic divided
by its capacity nearly reaches that time. `find_cause` tries the cuts behind the lower bounds
(docs/problems/flow_splitting.md), simplest first:

1. the outgoing or incoming links of one leaf, or of one node of a graph (both are called an end);
2. the paths between one pair of leaves;
3. on fat-trees and planes, the links of a pod or a host;
4. the links with a positive length (dual variable) in the step's certificate.

The lengths are dual variables of the flow LP. With distances measured by them, every routing has

    time >= (sum over flows of size * distance) / (sum over links of rate * length).

No routing can therefore bring all links of positive length below that time at once.

A fat-tree groups its leaves into pods, and planes are parallel copies of a fabric. Their links are
numbered by `Routes`, tier by tier, where a tier is one direction of one layer of links.

The explanation also names failed and degraded links at the leaves or nodes concerned. A step is a
set of concurrent flows, and a pin is a spine or path that the user has fixed for a flow.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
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
from planner.models.flow_splitting.proofs.counting import GroupKey, end_groups, group_time
from planner.models.flow_splitting.proofs.pairs import pair_cuts
from planner.models.flow_splitting.reporting.metrics import size_unit
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric, compile_fabric
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import unfold_planes

TOLERANCE = 0.02
"""Relative amount by which a cut's bound may fall short of the time that it explains."""
METRIC_TOLERANCE = 1e-6
"""The tolerance if the certificate has link lengths, whose cut then explains the time better."""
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

    # A cut explains the time if its bound reaches `threshold`. A certificate has lengths only if
    # they prove more than a single leaf or pair does, so a simpler cut must then be almost exact.
    has_lengths = isinstance(proof, MetricProof | ArcMetricProof)
    threshold = time * (1 - (METRIC_TOLERANCE if has_lengths else TOLERANCE))

    sides = [_DirectionLoads(instance, step, side) for side in ("out", "in")]
    longest = max(float(side.time.max(initial=0.0)) for side in sides)
    if longest < threshold:
        return _wider_cut_cause(instance, step, proof, threshold)

    # A single end explains the time. List all ends that tie for the longest, with their direction.
    busy = [(side, end) for side in sides for end in side.busy(longest)]
    if len({end for _, end in busy}) == 1:
        side, end = busy[0]
        return _single_end_cause(instance, side, end)

    # Several ends tie, as the sender and the receiver of one dominant pair do.
    tied_ends = [(side.name, end) for side, end in busy]
    return _pair_cause(instance, step, threshold) or _tied_ends_cause(instance, tied_ends)


def _wider_cut_cause(
    instance: FlowSplitting, step: Step, proof: StepProof | None, threshold: float
) -> Cause | None:
    """Describe the bottleneck where no single leaf or node needs the time `threshold`."""
    cause = (
        _pair_cause(instance, step, threshold)
        or _tier_cause(instance, step, proof, threshold)
        or _dual_cut_cause(instance, proof)
    )
    if cause is not None and _needs_pins(instance.view, step, proof):
        return Cause("pin", cause.where, f"{cause.message} Pinned flows cannot avoid the links.")
    return cause


def _needs_pins(view: View, step: Step, proof: StepProof | None) -> bool:
    """Return whether the lengths of a proof would prove less without the pins."""
    if view.pins is None or not isinstance(proof, ArcMetricProof):
        return False
    unpinned = replace(step, traffic=replace(step.flows, pins=None))
    return arc_metric_bound(view, unpinned, proof.length) < proof.value * (1 - METRIC_TOLERANCE)


class _DirectionLoads:
    """Load, capacity and minimum time of every leaf or node in one direction, `out` or `in`."""

    def __init__(self, instance: FlowSplitting, step: Step, side: str) -> None:
        self.name = side
        self.verb = "send" if side == "out" else "receive"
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

    # The time exceeds load / rate only through the counting bound for unsplittable flows.
    if side.time[end] > load / rate * (1 + COMBINATORIAL):
        effect = f"take only {format_time(instance.view, load / rate)}"
        if instance.workload.is_steady:
            effect = f"load them to only {format_percentage(load / rate)}"
        message += f". An even split would {effect}, but flows are not split"
    return _with_degraded_links(instance, Labels(instance).ends[end], message, [(side.name, end)])


def _tied_ends_cause(instance: FlowSplitting, busy: Sequence[End]) -> Cause:
    """Describe several leaves or nodes that tie as the bottleneck."""
    labels = Labels(instance)
    ends = sorted({end for _, end in busy})
    named = ends[:MAX_NAMED]
    where = _format_names([labels.ends[end] for end in named], len(ends))

    message = "Each of them sends or receives as much as its links allow"
    if instance.view.splitting == "whole":
        message += " without splitting flows"
    named_busy = [(side, end) for side, end in busy if end in named]
    return _with_degraded_links(instance, where, message, named_busy)


def _loads(instance: FlowSplitting, step: Step, side: str) -> tuple[FloatArray, FloatArray]:
    """Return the traffic that each end sends (`out`) or receives, and the rate of its links."""
    fabric, network = instance.view.fabric, instance.view.network
    if fabric is not None:
        demand = leaf_demand(step.traffic, fabric.leaves)
        if side == "out":
            return demand.sum(axis=1), fabric.up_total.sum(axis=1)
        return demand.sum(axis=0), fabric.down_total.sum(axis=1)

    if network is None:
        raise ValueError("the view has no network")
    source, target, size = step.between_nodes.crossing
    nodes = network.nodes
    if side == "out":
        return sum_by(source, size, nodes), sum_by(network.tail, network.rate, nodes)
    return sum_by(target, size, nodes), sum_by(network.head, network.rate, nodes)


def _times(
    instance: FlowSplitting, step: Step, side: str, load: FloatArray, rate: FloatArray
) -> FloatArray:
    """Return a lower bound on time[end]: load / rate, or the counting bound if unsplittable."""
    times = np.divide(load, rate, out=np.zeros_like(load), where=rate > 0)
    if instance.view.splitting == "whole":
        # Each end with traffic has one group: its flows and its links. Equal groups recur often.
        time_of_group: dict[GroupKey, float] = {}
        groups = end_groups(instance.view, step.traffic, side)
        for end, group in zip(np.flatnonzero(load > 0).tolist(), groups, strict=True):
            if group.key not in time_of_group:
                time_of_group[group.key] = group_time(group)
            times[end] = max(times[end], time_of_group[group.key])
    return times


def _pair_cause(instance: FlowSplitting, step: Step, threshold: float) -> Cause | None:
    """Describe the slowest pair of leaves, if it is unique and needs at least `threshold`."""
    fabric = instance.view.fabric
    if fabric is None:
        return None

    demand = leaf_demand(step.traffic, fabric.leaves)
    cuts = pair_cuts(fabric)
    times = np.divide(demand, cuts, out=np.zeros_like(demand), where=cuts > 0)
    source, target = np.unravel_index(int(times.argmax()), times.shape)
    longest = times[source, target]
    tied_pairs = np.count_nonzero(times >= longest * (1 - COMBINATORIAL))
    if longest < threshold or tied_pairs > 1:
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
    """Describe link by link the cut of a fat-tree, of planes, or with flows pinned to spines."""
    fabric = instance.view.fabric
    # In these three cases (`has_route_lengths`), a proof has a length for every single link.
    if fabric is None or not instance.view.has_route_lengths:
        return None

    routes = Routes(fabric, step.flows)
    if isinstance(proof, ArcMetricProof):
        # The lengths are numbered from 0, but the real links of `routes` from `first[0]`.
        links = routes.first[0] + _long_arcs(proof)
    else:
        links = _saturated_links(routes, threshold)
    if not len(links):
        return None

    labels = Labels(instance)
    names = [labels.link(routes, link).text for link in links[:MAX_NAMED].tolist()]
    return Cause("topology", _format_names(names, len(links)), f"{_FULL_CUT}.")


def _saturated_links(routes: Routes, threshold: float) -> IntArray:
    """Return the working links of each leaf, pod or host whose traffic needs `threshold`."""
    links = []
    # `routes.first` has one entry more than there are tiers: the total number of links.
    for first, end, tier in zip(routes.first, routes.ends, routes.tiers, strict=False):
        rate = tier.reshape(len(tier), -1)  # [leaf, pod or host; its links]
        # A flow that skips this tier of links has the end -1, and goes to a bin that is dropped.
        load = sum_by(end + 1, routes.flows.size, len(tier) + 1)[1:]
        is_saturated = load >= threshold * rate.sum(axis=1)
        is_in_cut = is_saturated[:, None] & (rate > 0)
        links.append(first + np.flatnonzero(is_in_cut))  # `first` numbers the tier's first link.
    return np.concatenate(links)


def _long_arcs(proof: ArcMetricProof) -> IntArray:
    """Return the arcs whose dual length is not negligible."""
    return np.flatnonzero(proof.length > MIN_LENGTH * proof.length.max())


def _dual_cut_cause(instance: FlowSplitting, proof: StepProof | None) -> Cause | None:
    """Describe the links of positive dual length: no plan can relieve all of them."""
    view = instance.view
    if isinstance(proof, ArcMetricProof) and view.network is not None:
        return _graph_cut_cause(instance, view.network, proof)
    if isinstance(proof, MetricProof) and view.fabric is not None:
        return _fabric_cut_cause(instance, view.fabric, proof)
    return None


def _graph_cut_cause(instance: FlowSplitting, network: ArcNetwork, proof: ArcMetricProof) -> Cause:
    nodes = Labels(instance).ends
    arcs = _long_arcs(proof)
    arc_ends = np.stack([network.tail[arcs], network.head[arcs]], axis=1)

    names = [f"{nodes[tail]} -> {nodes[head]}" for tail, head in arc_ends[:MAX_NAMED].tolist()]
    where = _format_names(names, len(arcs))
    ends = [("out", node) for node in np.unique(arc_ends).tolist()]
    return _with_degraded_links(instance, where, _FULL_CUT, ends[:MAX_NAMED])


def _fabric_cut_cause(instance: FlowSplitting, fabric: Fabric, proof: MetricProof) -> Cause:
    # The proof gives lengths by class. List the (leaf, spine) of each long link that works.
    link_class = np.ix_(proof.leaf_class, proof.spine_class)
    min_length = MIN_LENGTH * max(proof.up.max(), proof.down.max())
    uplinks = np.argwhere((proof.up[link_class] > min_length) & (fabric.up_total > 0))
    downlinks = np.argwhere((proof.down[link_class] > min_length) & (fabric.down_total > 0))

    labels = Labels(instance)
    names = []
    for leaf, spine in uplinks[:MAX_NAMED].tolist():
        names.append(f"{labels.ends[leaf]} -> {labels.spine_above(leaf, spine)}")
    for leaf, spine in downlinks[:MAX_NAMED].tolist():
        names.append(f"{labels.spine_above(leaf, spine)} -> {labels.ends[leaf]}")
    where = _format_names(names[:MAX_NAMED], len(uplinks) + len(downlinks))

    sending_leaves, _ = uplinks.T
    receiving_leaves, _ = downlinks.T
    ends = [("out", leaf) for leaf in np.unique(sending_leaves).tolist()]
    ends += [("in", leaf) for leaf in np.unique(receiving_leaves).tolist()]
    return _with_degraded_links(instance, where, _FULL_CUT, ends[:MAX_NAMED])


def _with_degraded_links(
    instance: FlowSplitting, where: str, message: str, ends: Iterable[End]
) -> Cause:
    """Return a cause that names the links of `ends` that are down or slower than planned."""
    # A link that is down in both directions is reported once.
    degraded = dict.fromkeys(_degraded_links(instance, ends))
    if not degraded:
        return Cause(_rate_field(instance), where, f"{message}.")

    # `failed_links` sorts before `link_overrides`, so a failure takes precedence.
    field = min(field for field, _ in degraded)
    damage = "; ".join(description for _, description in degraded)
    return Cause(field, where, f"{message}. {damage[0].upper()}{damage[1:]}.")


def _rate_field(instance: FlowSplitting) -> str:
    """Return the field that says how fast links are."""
    if not isinstance(instance.topology, LeafSpine):
        return "topology.links" if instance.topology.links else "topology.arcs"
    return "topology.spine_groups" if instance.topology.spine_groups else "topology.link_rate"


def _degraded_links(instance: FlowSplitting, ends: Iterable[End]) -> Iterator[tuple[str, str]]:
    """Yield the instance field and a description of the failed or degraded links at `ends`."""
    topology = instance.topology
    labels = Labels(instance)
    if isinstance(topology, Graph):
        names = {labels.ends[end] for _, end in ends}
        for edge in topology.failed_links:
            if names & {edge.a, edge.b}:
                down = "down" if edge.links is None else "partly down"
                yield "topology.failed_links", f"the link between {edge.a} and {edge.b} is {down}"
        return

    # `repaired` is the fabric without its failures, and `intact` has neither failures nor
    # overridden rates. A link is reported if it is slower than in `intact`. It counts as failed if
    # it is slower than in `repaired`, and otherwise as overridden.
    fabric = instance.view.fabric
    assert fabric is not None

    # Build them like `fabric`. If each flow is divided equally among the planes (`is_striped`), the
    # planes are unfolded into one fabric, in which each has leaves of its own.
    to_fabric = unfold_planes if instance.view.is_striped else compile_fabric
    repaired = to_fabric(topology.model_copy(update={"failed_links": ()}))
    intact = to_fabric(topology.model_copy(update={"failed_links": (), "link_overrides": ()}))

    # The totals are rate[leaf, spine]. A failure affects both directions, and only an override can
    # make them differ, so the uplinks stand for both in `has_failed` and in `intact`.
    has_failed = fabric.up_total < repaired.up_total

    for side, leaf in ends:
        rate = fabric.up_total[leaf] if side == "out" else fabric.down_total[leaf]
        spines_by_state: dict[tuple[str, str], list[str]] = {}
        for spine in np.flatnonzero(rate < intact.up_total[leaf]).tolist():
            state = ("topology.link_overrides", "slower than the others")
            if has_failed[leaf, spine]:
                state = ("topology.failed_links", "partly down" if rate[spine] > 0 else "down")
            spines_by_state.setdefault(state, []).append(labels.spine_above(leaf, spine))

        for (field, condition), spines in spines_by_state.items():
            between = f"{labels.ends[leaf]} and {_format_names(spines[:MAX_NAMED], len(spines))}"
            if len(spines) == 1:
                yield field, f"the link between {between} is {condition}"
            else:
                yield field, f"the links between {between} are {condition}"


def _format_names(names: Sequence[str], count: int) -> str:
    """Join the first `names` of `count` in all, and say how many more there are."""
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
