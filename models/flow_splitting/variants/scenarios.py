"""Failure scenarios for what-if studies: single links, single switches and random sets of links.

Each generator yields a name and overrides that add failures to those already in the instance.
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


class _Link(NamedTuple):
    """A working link: its ends, and the `entry` in the topology's `field` that would fail it."""

    ends: tuple[str, str]
    field: str
    entry: dict[str, Any]


def single_link_failures(instance: FlowSplitting) -> Variants:
    """Each link or port fails in turn: one of parallel links, but all on a graph without hosts."""
    for ends, link in {link.ends: link for link in _working_links(instance)}.items():
        yield " - ".join(ends), _failure_overrides(instance, [link])


def single_spine_failures(instance: FlowSplitting) -> Variants:
    """Each spine or core switch fails in turn, with all its links."""
    fabric = instance.view.fabric
    if fabric is None:
        raise ValueError("a graph has no spines")
    names = () if fabric.is_tiered or instance.planes else Labels(instance).spines
    links_of: dict[str, list[_Link]] = {name: [] for name in names}
    for link in _working_links(instance):
        if "host" not in link.entry:
            links_of.setdefault(link.ends[1], []).append(link)
    for switch, links in links_of.items():
        yield switch, _failure_overrides(instance, links)


def random_failures(
    instance: FlowSplitting, *, count: Count = 100, share: Share = 0.01, seed: Index = 0
) -> Variants:
    """`count` draws, in each of which a `share` of the working links fails, rounded up."""
    links, rng = list(_working_links(instance)), np.random.default_rng(seed)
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
        nodes = Labels(instance).ends
        for pair in np.unique(np.sort(instance.view.arc_ends()), axis=0).tolist():
            a, b = (nodes[node] for node in pair)
            yield _Link((a, b), "failed_links", {"a": a, "b": b})


def _fabric_links(instance: FlowSplitting, topology: LeafSpine) -> Iterator[_Link]:
    """Yield the working links of a Clos fabric, and the ports of its planes."""
    if instance.view.is_striped:  # Failures are written with the indices of folded planes.
        instance = instance._with_striping(striped=False)
    fabric = instance.view.fabric
    assert fabric is not None
    labels = Labels(instance)
    routes = Routes(fabric)
    bundles = []  # Working links[leaf, spine] of each plane, which `fabric` has as one lane.
    if topology.planes and has_bundles(topology):
        uplinks = (link_rates(topology, plane)[0] for plane in range(topology.planes.count))
        bundles = [np.count_nonzero(rate, axis=2) for rate in uplinks]
    # Tiers alternate between up and down, so the even ones list each cable once.
    for first, tier in zip(routes.first[:-1:2], routes.tiers[::2], strict=True):
        for link, index in zip(np.flatnonzero(tier), np.argwhere(tier).tolist(), strict=True):
            ends, plane = labels.link(routes, first + link)[:2], {"plane": index[-1]}
            if tier is fabric.port:
                yield _Link(ends, "planes.failed_ports", {"host": ends[0], **plane})
            elif tier is fabric.core:
                pod, spine, core, _ = index
                entry = {"pod": pod, "spine": labels.spines[spine], "core": core}
                yield _Link(ends, "failed_core_links", entry | (plane if fabric.keeps_lane else {}))
            else:
                leaf, spine, lane = index
                entry = {"leaf": labels.ends[leaf], "spine": labels.spines[spine]}
                if topology.planes:
                    entry |= plane
                if bundles or not topology.planes:
                    entry["links"] = 1
                for _ in range(bundles[lane][leaf, spine] if bundles else 1):
                    yield _Link(ends, "failed_links", entry)


def _switch_cables(graph: Graph) -> Iterator[_Link]:
    """Yield the working links between the switches of a graph with hosts."""
    log.warning(
        "Only cables between switches fail: a host's own cable cuts off that host, and no other."
    )
    hosts = set(graph.hosts)
    # One spelling per pair, that of `failed_links` if it is there, so that failures add up.
    spelled = {frozenset((edge.a, edge.b)): (edge.a, edge.b) for edge in graph.failed_links}
    for link in (graph.links[index] for index in graph.working_links()):
        if link.a not in hosts and link.b not in hosts:
            a, b = spelled.setdefault(frozenset((link.a, link.b)), (link.a, link.b))
            yield _Link((a, b), "failed_links", {"a": a, "b": b, "links": 1})


def _failure_overrides(instance: FlowSplitting, links: Iterable[_Link]) -> dict[str, Any]:
    """Return the overrides that fail `links`; failures of parallel links accumulate."""
    lists: dict[str, dict[tuple[Any, ...], dict[str, Any]]] = {}
    for _, field, added in links:
        before = () if field in lists else attrgetter(field)(instance.topology)
        down = lists.setdefault(field, {})
        for entry in (*(each.model_dump(exclude_none=True) for each in before), added):
            key = tuple(value for name, value in entry.items() if name != "links")
            has_failed_links = "links" in down.get(key, ())
            down[key] = entry | ({"links": down[key]["links"] + 1} if has_failed_links else {})
    return {f"topology.{field}": list(down.values()) for field, down in lists.items()}
