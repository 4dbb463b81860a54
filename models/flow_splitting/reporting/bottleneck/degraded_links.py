"""Completes the description of a bottleneck with the failed and degraded links at its ends.

The resulting `Cause` names the input field to change, the bottleneck's location, and an
explanation. If an end has failed or degraded links, the field is the one that lists them. Otherwise
it sets link rates.
"""

from collections.abc import Iterable, Iterator

import numpy as np

from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.reporting.bottleneck.cause import MAX_NAMED, Cause, format_names
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import compile_fabric
from planner.models.topologies.fabrics.exceptions import failure_field
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.planes import unfold_planes

DirectedEnd = tuple[str, int]
"""A direction, `out` or `in`, and the number of a leaf or node."""


def with_degraded_links(
    instance: FlowSplitting, where: str, message: str, summary: str, ends: Iterable[DirectedEnd]
) -> Cause:
    """Return the cause at `where`, with the links of `ends` that are down or slow after `message`.

    `message` is a sentence without its full stop.
    """
    # A link that is down in both directions is reported once.
    degraded = dict.fromkeys(_degraded_links(instance, ends))
    if not degraded:
        return Cause(_rate_field(instance), where, f"{message}.", summary)

    # `failed_links` sorts before `link_overrides`, so a failure takes precedence.
    field = min(field for field, _ in degraded)
    damage = "; ".join(description for _, description in degraded)
    return Cause(field, where, f"{message}. {damage[0].upper()}{damage[1:]}.", summary)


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
    """Yield the field and a description of each failed link that touches one of `ends`."""
    names = {labels.ends[end] for _, end in ends}
    for edge in graph.failed_pairs():
        if names & {edge.a, edge.b}:
            # `edge.links` is how many of the parallel links have failed, or `None` for all.
            down = "down" if edge.links is None else "partly down"
            yield (
                f"topology.{failure_field(graph)}",
                f"the link between {edge.a} and {edge.b} is {down}",
            )


def _degraded_fabric_links(
    view: View, topology: LeafSpine, labels: Labels, ends: Iterable[DirectedEnd]
) -> Iterator[tuple[str, str]]:
    """Find the links that are slower than designed, because they failed or have an override."""
    fabric = view.fabric
    assert fabric is not None

    # Build two variants in the same way as `fabric`, so that their links can be compared.
    # If flows are striped over several planes (parallel fabrics), it has the planes unfolded.
    to_fabric = unfold_planes if view.is_striped else compile_fabric
    intact = topology.model_copy(update={"failed_links": (), "failed_switches": ()})
    without_failures = to_fabric(intact)
    as_designed = to_fabric(intact.model_copy(update={"link_overrides": ()}))

    # Failures and designed rates are the same in either direction, so the uplinks suffice here.
    has_failed = fabric.up_bundle_rate < without_failures.up_bundle_rate
    designed_rate = as_designed.up_bundle_rate

    for direction, leaf in ends:
        rate = fabric.up_bundle_rate[leaf] if direction == "out" else fabric.down_bundle_rate[leaf]
        spines_by_state: dict[tuple[str, str], list[str]] = {}
        for spine in np.flatnonzero(rate < designed_rate[leaf]).tolist():
            if has_failed[leaf, spine]:
                condition = "partly down" if rate[spine] > 0 else "down"
                state = (f"topology.{failure_field(topology)}", condition)
            else:
                state = ("topology.link_overrides", "slower than the others")
            spines_by_state.setdefault(state, []).append(labels.spine_above(leaf, spine))

        for (field, condition), spines in spines_by_state.items():
            between = f"{labels.ends[leaf]} and {format_names(spines[:MAX_NAMED], len(spines))}"
            if len(spines) == 1:
                yield field, f"the link between {between} is {condition}"
            else:
                yield field, f"the links between {between} are {condition}"
