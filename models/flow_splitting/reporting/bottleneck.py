"""Bottleneck analysis: the leaf, pair of leaves or cut that determines the time of a step.

A step is a set of concurrent flows, and a cut is a set of links that some of them cannot avoid. A
cut explains a time if this traffic divided by its capacity nearly reaches that time. `find_cause`
tries these cuts, simplest first:

1. the outgoing or incoming links of one *end*, which is a leaf of a fabric or a node of a graph;
2. the paths between one pair of leaves;
3. on fat-trees and multi-plane fabrics, the links of a pod or a host;
4. the links with a positive *length*, which is their dual variable in the certificate's flow LP.

The explanation also names failed and degraded links at the ends concerned.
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


DirectedEnd = tuple[str, int]
"""A direction, `out` or `in`, and the number of a leaf or node."""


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

    both_directions = [_DirectionLoads(instance, step, direction) for direction in ("out", "in")]
    longest_time = max(float(loads.time.max(initial=0.0)) for loads in both_directions)
    if longest_time < threshold:
        return _wider_cut_cause(instance, step, proof, threshold)

    # The links of one end explain the time. List all ends that tie for the longest time.
    slowest = [(loads, end) for loads in both_directions for end in loads.ends_taking(longest_time)]
    if len({end for _, end in slowest}) == 1:
        loads, end = slowest[0]
        return _single_end_cause(instance, loads, end)

    # Several ends tie, as the sender and the receiver of one dominant pair do.
    tied_ends = [(loads.direction, end) for loads, end in slowest]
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
    """Return whether the lengths of a proof would prove less if the user had fixed no paths."""
    if view.pins is None or not isinstance(proof, ArcMetricProof):
        return False
    unpinned = replace(step, traffic=replace(step.flows, pins=None))
    return arc_metric_bound(view, unpinned, proof.length) < proof.value * (1 - METRIC_TOLERANCE)


class _DirectionLoads:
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


def _single_end_cause(instance: FlowSplitting, loads: _DirectionLoads, end: int) -> Cause:
    """Describe a single bottleneck leaf or node by its load and capacity."""
    load, rate = loads.load[end], loads.rate[end]
    message = (
        f"It has to {loads.verb} {_format_load(instance, load)} "
        f"over links of {_format_rate(instance, rate)} in all"
    )

    # The time exceeds load / rate only if unsplittable flows cannot be divided evenly.
    if loads.time[end] > load / rate * (1 + COMBINATORIAL):
        effect = f"take only {format_time(instance.view, load / rate)}"
        if instance.workload.is_steady:
            effect = f"load them to only {format_percentage(load / rate)}"
        message += f". An even split would {effect}, but flows are not split"

    where = Labels(instance).ends[end]
    return _with_degraded_links(instance, where, message, [(loads.direction, end)])


def _tied_ends_cause(instance: FlowSplitting, tied: Sequence[DirectedEnd]) -> Cause:
    """Describe several leaves or nodes that tie as the bottleneck."""
    labels = Labels(instance)
    ends = sorted({end for _, end in tied})
    named = ends[:MAX_NAMED]
    where = _format_names([labels.ends[end] for end in named], len(ends))

    message = "Each of them sends or receives as much as its links allow"
    if instance.view.splitting == "whole":
        message += " without splitting flows"
    named_with_direction = [(direction, end) for direction, end in tied if end in named]
    return _with_degraded_links(instance, where, message, named_with_direction)


def _loads(instance: FlowSplitting, step: Step, direction: str) -> tuple[FloatArray, FloatArray]:
    """Return the traffic that each end sends (`out`) or receives, and the rate of its links."""
    fabric, network = instance.view.fabric, instance.view.network
    if fabric is not None:
        demand = leaf_demand(step.traffic, fabric.leaves)
        if direction == "out":
            return demand.sum(axis=1), fabric.up_total.sum(axis=1)
        return demand.sum(axis=0), fabric.down_total.sum(axis=1)

    if network is None:
        raise ValueError("the view has no network")
    source, target, size = step.between_nodes.crossing
    nodes = network.nodes
    if direction == "out":
        return sum_by(source, size, nodes), sum_by(network.tail, network.rate, nodes)
    return sum_by(target, size, nodes), sum_by(network.head, network.rate, nodes)


def _times(
    instance: FlowSplitting, step: Step, direction: str, load: FloatArray, rate: FloatArray
) -> FloatArray:
    """Return a lower bound on the time of each end, which is at least its load / rate."""
    times = np.divide(load, rate, out=np.zeros_like(load), where=rate > 0)
    if instance.view.splitting != "whole":
        return times

    # Unsplittable flows may need longer: of three equal flows on two links, two must share a link.
    # `group_time` gives this bound for a group, which is the flows and the links of one end.
    ends_with_traffic = np.flatnonzero(load > 0).tolist()
    groups = end_groups(instance.view, step.traffic, direction)
    time_of_group: dict[GroupKey, float] = {}  # Equal groups recur often.
    for end, group in zip(ends_with_traffic, groups, strict=True):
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
    pair_rate = pair_cuts(fabric)
    times = np.divide(demand, pair_rate, out=np.zeros_like(demand), where=pair_rate > 0)
    source, target = np.unravel_index(int(times.argmax()), times.shape)
    longest = times[source, target]
    tied_pairs = np.count_nonzero(times >= longest * (1 - COMBINATORIAL))
    if longest < threshold or tied_pairs > 1:
        return None

    leaf_names = Labels(instance).ends
    message = (
        f"The first leaf has to send {_format_load(instance, demand[source, target])} "
        f"to the second over paths of {_format_rate(instance, pair_rate[source, target])} in all"
    )
    where = f"{leaf_names[int(source)]} -> {leaf_names[int(target)]}"
    return _with_degraded_links(
        instance, where, message, [("out", int(source)), ("in", int(target))]
    )


def _tier_cause(
    instance: FlowSplitting, step: Step, proof: StepProof | None, threshold: float
) -> Cause | None:
    """Describe link by link the cut of a fat-tree, of planes, or with flows pinned to spines."""
    fabric = instance.view.fabric
    has_length_per_link = instance.view.has_route_lengths  # True in just these three cases.
    if fabric is None or not has_length_per_link:
        return None

    routes = Routes(fabric, step.flows)
    if isinstance(proof, ArcMetricProof):
        # `routes` numbers its links after some placeholders, which have no length in the proof.
        first_real_link = routes.first[0]
        links = first_real_link + _long_arcs(proof)
    else:
        links = _saturated_links(routes, threshold)
    if not len(links):
        return None

    labels = Labels(instance)
    names = [labels.link(routes, link).text for link in links[:MAX_NAMED].tolist()]
    return Cause("topology", _format_names(names, len(links)), f"{_FULL_CUT}.")


def _saturated_links(routes: Routes, threshold: float) -> IntArray:
    """Return the working links of each leaf, pod or host whose traffic needs `threshold`.

    A *tier* is one direction of one layer of links, such as the uplinks of all leaves. Each of its
    links has an *owner* at its lower side: a leaf, a pod or a host.
    """
    links = []
    for tier, tier_rates in enumerate(routes.tiers):
        owners = len(tier_rates)
        rate = tier_rates.reshape(owners, -1)  # [owner, link]
        load = _load_by_owner(routes.ends[tier], routes.flows.size, owners)

        is_saturated = load >= threshold * rate.sum(axis=1)
        is_in_cut = is_saturated[:, None] & (rate > 0)
        first_link = routes.first[tier]
        links.append(first_link + np.flatnonzero(is_in_cut))
    return np.concatenate(links)


def _load_by_owner(owner_of_flow: IntArray, size: FloatArray, owners: int) -> FloatArray:
    """Sum the sizes of the flows by owner; a flow that skips the tier has the owner -1."""
    # Shifting by one collects those flows in a first bin, which is dropped.
    return sum_by(owner_of_flow + 1, size, owners + 1)[1:]


def _long_arcs(proof: ArcMetricProof) -> IntArray:
    """Return the arcs whose dual length is not negligible."""
    return np.flatnonzero(proof.length > MIN_LENGTH * proof.length.max())


def _dual_cut_cause(instance: FlowSplitting, proof: StepProof | None) -> Cause | None:
    """Describe the links of positive length, which no routing can relieve all at once.

    With distances measured by these lengths, every routing has

        time >= (sum over flows of size * distance) / (sum over links of rate * length).
    """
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
    # Similar leaves and similar spines form classes, and the proof has a length for each pair of
    # classes. List the (leaf, spine) of each working link that has a positive length.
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
    instance: FlowSplitting, where: str, message: str, ends: Iterable[DirectedEnd]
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


def _degraded_links(
    instance: FlowSplitting, ends: Iterable[DirectedEnd]
) -> Iterator[tuple[str, str]]:
    """Yield the instance field and a description of the failed or degraded links at `ends`."""
    if isinstance(instance.topology, Graph):
        return _failed_graph_links(instance.topology, Labels(instance), ends)
    return _degraded_fabric_links(instance.view, instance.topology, Labels(instance), ends)


def _failed_graph_links(
    graph: Graph, labels: Labels, ends: Iterable[DirectedEnd]
) -> Iterator[tuple[str, str]]:
    names = {labels.ends[end] for _, end in ends}
    for edge in graph.failed_links:
        if names & {edge.a, edge.b}:
            down = "down" if edge.links is None else "partly down"
            yield "topology.failed_links", f"the link between {edge.a} and {edge.b} is {down}"


def _degraded_fabric_links(
    view: View, topology: LeafSpine, labels: Labels, ends: Iterable[DirectedEnd]
) -> Iterator[tuple[str, str]]:
    """Find the links that are slower than designed, because they failed or have an override."""
    fabric = view.fabric
    assert fabric is not None

    # Build two variants in the same way as `fabric`, so that their links can be compared.
    to_fabric = unfold_planes if view.is_striped else compile_fabric
    without_failures = to_fabric(topology.model_copy(update={"failed_links": ()}))
    as_designed = to_fabric(topology.model_copy(update={"failed_links": (), "link_overrides": ()}))

    # These are [leaf, spine]. Both are the same in either direction, so the uplinks suffice.
    has_failed = fabric.up_total < without_failures.up_total
    designed_rate = as_designed.up_total

    for direction, leaf in ends:
        rate = fabric.up_total[leaf] if direction == "out" else fabric.down_total[leaf]
        spines_by_state: dict[tuple[str, str], list[str]] = {}
        for spine in np.flatnonzero(rate < designed_rate[leaf]).tolist():
            if has_failed[leaf, spine]:
                state = ("topology.failed_links", "partly down" if rate[spine] > 0 else "down")
            else:
                state = ("topology.link_overrides", "slower than the others")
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
