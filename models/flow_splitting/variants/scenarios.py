"""Failure scenarios for what-if studies: single links, single switches and random sets of links.

Each public generator yields the name of a scenario and its overrides. These map a field such as
`topology.failed_links` to its new list, which includes the failures already in the instance. An
entry with `links: n` fails n of the parallel links between two switches; one without fails all.

A multi-plane fabric consists of parallel copies (planes) of the network, and each NIC has one port
in every plane. These ports can fail too.
"""

import logging
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.record import Count, Index, Share
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.validation import has_bundles
from planner.models.topologies.fabrics.arrays import link_rates
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine

log = logging.getLogger(__name__)

Variants = Iterator[tuple[str, dict[str, Any]]]
_Failures = dict[tuple[Any, ...], dict[str, Any]]
"""The entries of a list of failures, keyed by their place: all their values but `links`."""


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

    # `links_of` lists the working links that lead up to each switch. Without core switches
    # (`is_tiered`) and planes, every spine gets a scenario, even one without working links.
    links_of: dict[str, list[_Link]] = {}
    if not (fabric.is_tiered or instance.planes):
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
        nodes = Labels(instance).ends
        unordered_pairs = np.unique(np.sort(instance.view.arc_ends()), axis=0)
        for pair in unordered_pairs.tolist():
            a, b = (nodes[node] for node in pair)
            yield _Link((a, b), "failed_links", {"a": a, "b": b})


def _fabric_links(instance: FlowSplitting, topology: LeafSpine) -> Iterator[_Link]:
    """Yield the working links of a Clos fabric, and the NIC ports of its planes."""
    # A striped view divides each flow equally among the planes, and treats each plane's copy of a
    # leaf as a leaf of its own. A failure names the original leaf and a plane, so it needs the view
    # without striping.
    if instance.view.is_striped:
        instance = instance._with_striping(striped=False)
    fabric = instance.view.fabric
    assert fabric is not None
    labels = Labels(instance)
    routes = Routes(fabric)

    # The rates in `fabric` are indexed by [leaf, spine, lane]. Without planes, each lane is one
    # cable. With planes, each lane is a plane, and has the total rate of its parallel cables (its
    # bundle). The working cables of bundles are counted as parallel_links[plane][leaf, spine].
    parallel_links = []
    if topology.planes and has_bundles(topology):
        for plane in range(topology.planes.count):
            up_rate, _ = link_rates(topology, plane)
            parallel_links.append(np.count_nonzero(up_rate, axis=2))

    # `routes.tiers` holds one array of rates for each layer of links and each direction: leaf up,
    # leaf down, and then likewise for any core links and NIC ports. Every second array therefore
    # lists each cable once. The links are numbered in this order.
    upward_tiers = routes.tiers[::2]
    first_links = routes.first[:-1:2]  # The number of the first link of each of these tiers.
    for first, rates in zip(first_links, upward_tiers, strict=True):
        is_port_tier = rates is fabric.port
        is_core_tier = rates is fabric.core

        # `offset` is a working link's flat position in `rates`, and `index` its coordinates.
        for offset, index in zip(np.flatnonzero(rates), np.argwhere(rates).tolist(), strict=True):
            label = labels.link(routes, first + offset)
            ends = (label.tail, label.head)

            if is_port_tier:
                _, plane = index
                yield _Link(ends, "planes.failed_ports", {"host": label.tail, "plane": plane})
            elif is_core_tier:
                pod, spine, core, plane = index
                entry = {"pod": pod, "spine": labels.spines[spine], "core": core}
                if fabric.keeps_lane:  # Each plane has its own core switches.
                    entry["plane"] = plane
                yield _Link(ends, "failed_core_links", entry)
            else:
                leaf, spine, lane = index  # With planes, the lane is the plane.
                entry = {"leaf": labels.ends[leaf], "spine": labels.spines[spine]}
                if topology.planes:
                    entry["plane"] = lane

                # Each cable is yielded separately, with `links: 1` so that it alone fails. On
                # planes without bundles, the leaf, spine and plane already name a single cable.
                if parallel_links or not topology.planes:
                    entry["links"] = 1
                cables = parallel_links[lane][leaf, spine] if parallel_links else 1
                for _ in range(cables):
                    yield _Link(ends, "failed_links", entry)


def _switch_cables(graph: Graph) -> Iterator[_Link]:
    """Yield the working links between the switches of a graph with hosts."""
    log.warning(
        "Only cables between switches fail: a host's own cable cuts off that host, and no other."
    )
    hosts = set(graph.hosts)

    # `_add_failure` would take (a, b) and (b, a) for different places. So each pair of switches is
    # always named in one order: that of its existing failure, or else that of its first link.
    ordered = {frozenset((edge.a, edge.b)): (edge.a, edge.b) for edge in graph.failed_links}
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
            for failure in attrgetter(link.field)(instance.topology):
                _add_failure(failures_by_field[link.field], failure.model_dump(exclude_none=True))
        _add_failure(failures_by_field[link.field], link.entry)

    return {
        f"topology.{field}": list(failures.values())
        for field, failures in failures_by_field.items()
    }


def _add_failure(failures: _Failures, entry: dict[str, Any]) -> None:
    """Add an entry; if some parallel links at its place are down already, fail one more."""
    place = tuple(value for name, value in entry.items() if name != "links")
    earlier = failures.get(place, {})
    failures[place] = dict(entry)
    if "links" in earlier:
        failures[place]["links"] = earlier["links"] + 1
