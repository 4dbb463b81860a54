"""Failure scenarios for what-if studies: single links, single switches and random sets of links.

Each public generator yields the name of a scenario and its overrides. These map a field such as
`topology.failed_links` to its new list, which includes the failures already in the instance. An
entry with `links: n` fails n of the parallel links between two switches; one without fails all.

A multi-plane fabric consists of parallel copies (planes) of the network, and each NIC has one port
in every plane. These ports can fail too.
"""

import logging
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.record import Count, Index, Share
from planner.models.descriptions.switch_names import CoreLink
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.validation import has_bundles
from planner.models.topologies.fabrics.arrays import Fabric
from planner.models.topologies.fabrics.exceptions import failed_bundles, failed_core_bundles
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import FatTree, LeafSpine
from planner.models.topologies.fabrics.leaf_spine_arrays import link_rates

log = logging.getLogger(__name__)

Variants = Iterator[tuple[str, dict[str, Any]]]
_Failures = dict[tuple[Any, ...], dict[str, Any]]
"""The entries of a list of failures, keyed by their place: all their values but `links`."""
_TierLinks = Iterator[tuple[tuple[str, str], list[int]]]
"""Working links of a fabric: the names of the lower and upper end, and the link's coordinates."""


class _Link(NamedTuple):
    """A working link: its ends, and the `entry` in the topology's `field` that would fail it."""

    ends: tuple[str, str]
    field: str
    entry: dict[str, Any]


def single_link_failures(instance: FlowSplitting) -> Variants:
    """Each link or port fails in turn: one of parallel links, but all on a graph without hosts."""
    # Parallel links have the same ends, and give one scenario. It fails only one of them, except on
    # a graph without hosts, where it fails all links between the two nodes.
    link_by_ends = {link.ends: link for link in _working_links(instance)}
    for ends, link in link_by_ends.items():
        yield " - ".join(ends), _failure_overrides(instance, [link])


def single_spine_failures(instance: FlowSplitting) -> Variants:
    """Each spine or core switch fails in turn, with all its links."""
    fabric = instance.view.fabric
    if fabric is None:
        raise ValueError("a graph has no spines")

    # The working links that lead up to each switch. On a plain two-tier fabric, every spine gets a
    # scenario, even one without working links.
    links_of: dict[str, list[_Link]] = {}
    if not fabric.has_cores_or_planes and not instance.planes:
        links_of = {spine: [] for spine in Labels(instance).spines}

    for link in _working_links(instance):
        is_nic_port = "host" in link.entry
        if not is_nic_port:
            _, upper_switch = link.ends
            links_of.setdefault(upper_switch, []).append(link)

    for switch, links in links_of.items():
        yield switch, _failure_overrides(instance, links)


def random_failures(
    instance: FlowSplitting, *, count: Count = 100, share: Share = 0.01, seed: Index = 0
) -> Variants:
    """`count` draws, in each of which a `share` of the working links fails, rounded up."""
    links = list(_working_links(instance))
    rng = np.random.default_rng(seed)
    # Rounding first keeps a product such as 7.000000000000001 from becoming 8.
    size = int(np.ceil(round(share * len(links), 9)))
    for draw in range(count):
        chosen = np.sort(rng.choice(len(links), size, replace=False))
        yield f"draw {draw + 1}", _failure_overrides(instance, [links[index] for index in chosen])


def _working_links(instance: FlowSplitting) -> Iterator[_Link]:
    """Yield every working link that may fail."""
    topology = instance.topology
    if not isinstance(topology, Graph):
        yield from _fabric_links(instance, topology)
    elif topology.hosts:
        yield from _switch_cables(topology)
    else:
        # On a graph without hosts, all links between two nodes fail together.
        nodes = Labels(instance).ends  # The name of each node.
        # `arc_ends` is [arc, 2]; sorting each row merges the two directions of a link.
        unordered_pairs = np.unique(np.sort(instance.view.arc_ends()), axis=0)
        for pair in unordered_pairs.tolist():
            a, b = (nodes[node] for node in pair)
            yield _Link((a, b), "failed_links", {"a": a, "b": b})


def _fabric_links(instance: FlowSplitting, topology: LeafSpine) -> Iterator[_Link]:
    """Yield the working links of a Clos fabric, and the NIC ports of its planes."""
    # With striping, flows are divided equally among the planes, and the view makes each plane's
    # copy of a leaf a leaf of its own. A failure must name the original leaf and a plane.
    if instance.view.is_striped:
        instance = instance._with_striping(striped=False)
    fabric = instance.view.fabric
    assert fabric is not None
    labels = Labels(instance)
    routes = Routes(fabric)

    # `routes.tiers` has an array of rates for each direction of each layer of links. The even tiers
    # lead up, and have each link once. Those of NIC ports and of core links are the very arrays
    # `fabric.port` and `fabric.core`; the remaining one is from leaves to spines.
    for tier in range(0, len(routes.tiers), 2):
        rates = routes.tiers[tier]
        links = _working_in_tier(routes, labels, tier)
        if rates is fabric.port:
            yield from _nic_ports(links)
        elif rates is fabric.core:
            yield from _core_links(links, topology, fabric)
        elif topology.planes:
            yield from _leaf_cables_in_planes(links, topology, topology.planes.count)
        else:
            yield from _leaf_cables(links, topology)


def _working_in_tier(routes: Routes, labels: Labels, tier: int) -> _TierLinks:
    """Yield the links of a tier whose rate is not zero."""
    rates = routes.tiers[tier]
    link_numbers = (routes.tier_start[tier] + np.flatnonzero(rates)).tolist()
    for number, coordinates in zip(link_numbers, np.argwhere(rates).tolist(), strict=True):
        label = labels.link(routes, number)
        yield (label.tail, label.head), coordinates


def _nic_ports(links: _TierLinks) -> Iterator[_Link]:
    """Yield the ports of the hosts, one per plane."""
    for (host, leaf), (_, plane) in links:
        yield _Link((host, leaf), "planes.failed_ports", {"host": host, "plane": plane})


def _core_links(links: _TierLinks, topology: LeafSpine, fabric: Fabric) -> Iterator[_Link]:
    """Yield the links from spines to core switches."""
    for ends, (pod, spine, link, plane) in links:
        entry = _core_entry(topology, CoreLink(pod, spine, link // fabric.core_lanes))
        if fabric.has_separate_planes:
            entry["plane"] = plane
        if fabric.core_lanes > 1:
            entry["links"] = 1
        yield _Link(ends, "failed_core_links", entry)


def _leaf_cables(links: _TierLinks, topology: LeafSpine) -> Iterator[_Link]:
    """Yield the cables from leaves to spines; without planes, each of `links` is one cable."""
    for ends, (leaf, spine, _lane) in links:
        entry = _leaf_entry(topology, leaf, spine) | {"links": 1}
        yield _Link(ends, "failed_links", entry)


def _leaf_cables_in_planes(links: _TierLinks, topology: LeafSpine, planes: int) -> Iterator[_Link]:
    """Yield the cables from leaves to spines; each of `links` may be a bundle in one plane."""
    has_parallel_cables = has_bundles(topology)
    cable_counts = []  # By plane, the number of working cables as [leaf, spine].
    if has_parallel_cables:
        for plane in range(planes):
            up_rate, _down_rate = link_rates(topology, plane)  # Each is [leaf, spine, cable].
            cable_counts.append(np.count_nonzero(up_rate, axis=2))

    for ends, (leaf, spine, plane) in links:
        entry = _leaf_entry(topology, leaf, spine) | {"plane": plane}
        if has_parallel_cables:
            for _ in range(cable_counts[plane][leaf, spine]):
                yield _Link(ends, "failed_links", entry | {"links": 1})
        else:
            yield _Link(ends, "failed_links", entry)


def _switch_cables(graph: Graph) -> Iterator[_Link]:
    """Yield the working links between the switches of a graph with hosts."""
    log.warning(
        "Only cables between switches fail: a host's own cable cuts off that host, and no other."
    )
    hosts = set(graph.hosts)

    # `_add_failure` would take (a, b) and (b, a) for different places. So each pair of switches is
    # always named in one order: that of its existing failure, or else that of its first link.
    ordered = {frozenset((edge.a, edge.b)): (edge.a, edge.b) for edge in graph.failed_pairs()}
    for index in graph.working_links():
        link = graph.links[index]
        if link.a not in hosts and link.b not in hosts:
            a, b = ordered.setdefault(frozenset((link.a, link.b)), (link.a, link.b))
            yield _Link((a, b), "failed_links", {"a": a, "b": b, "links": 1})


def _failure_overrides(instance: FlowSplitting, links: Iterable[_Link]) -> dict[str, Any]:
    """Return the overrides that fail `links` in addition to the instance's own failures."""
    failures_by_field: dict[str, _Failures] = {}
    for link in links:
        if link.field not in failures_by_field:
            failures_by_field[link.field] = {}
            for failure in _own_failures(instance.topology, link.field):
                given = {name: value for name, value in failure.items() if value is not None}
                _add_failure(failures_by_field[link.field], given)
        _add_failure(failures_by_field[link.field], link.entry)

    return {
        f"topology.{field}": list(failures.values())
        for field, failures in failures_by_field.items()
    }


def _own_failures(topology: LeafSpine | Graph, field: str) -> Iterator[dict[str, Any]]:
    """Yield the entries of a list of failures, one for each link and spelled as new ones are."""
    if isinstance(topology, Graph):
        yield from (pair.model_dump() for pair in topology.failed_pairs(of_switches=False))
    elif field == "failed_links":
        for (leaf, spine, plane), count in failed_bundles(topology, of_switches=False).items():
            yield _leaf_entry(topology, leaf, spine) | {"links": count, "plane": plane}
    elif field == "failed_core_links" and isinstance(topology, FatTree):
        for (link, plane), count in failed_core_bundles(topology, of_switches=False).items():
            yield _core_entry(topology, link) | {"plane": plane, "links": count}
    elif topology.planes:
        yield from (port.model_dump() for port in topology.planes.failed_ports)


def _leaf_entry(topology: LeafSpine, leaf: int, spine: int) -> dict[str, Any]:
    switches = topology.switches
    return {"leaf": switches.leaves.labels[leaf], "spine": switches.spine_text(spine)}


def _core_entry(topology: LeafSpine, link: CoreLink) -> dict[str, Any]:
    return {"pod": link.pod, "spine": topology.switches.spine_text(link.spine), "core": link.core}


def _add_failure(failures: _Failures, entry: dict[str, Any]) -> None:
    """Add an entry; if some parallel links at its place are down already, fail one more."""
    place = tuple(value for name, value in entry.items() if name != "links")
    earlier = failures.get(place, {})
    failures[place] = dict(entry)
    if "links" in earlier:
        failures[place]["links"] = earlier["links"] + 1
