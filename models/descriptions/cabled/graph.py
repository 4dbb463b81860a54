"""Reads the cables and working uplinks of a fabric that is a general graph with hosts.

The result is a `Cabled`: the switches of every server port, and the rate from each switch to other
switches after failures. A topology calls each port a `host`.

Only the fields that decide this are read here. The loader validates the fabric as a topology.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Mapping
from typing import Any, NamedTuple

from pydantic import BaseModel, Field

from planner.models.base.quantities import LinkRate
from planner.models.base.record import Count, Name, NodeSelection, NodeSelections
from planner.models.descriptions.cabled.oversubscription import Cable, Cabled, ports_by_server
from planner.models.descriptions.switch_names import GraphLinks


class _Link(BaseModel, defer_build=True):
    """A link of a graph, in both directions."""

    a: Name
    b: Name
    rate: LinkRate | None = None


class _Arc(_Link):
    """A link in one direction."""

    a: Name = Field(alias="from")
    b: Name = Field(alias="to")


class _FailedLink(BaseModel, defer_build=True):
    """Failed links between two nodes; by default all of them."""

    a: NodeSelection
    b: NodeSelection
    links: Count | None = None


class _Graph(BaseModel, defer_build=True):
    """The fields of a general graph; every node that is not one of the `hosts` is a switch."""

    hosts: tuple[Name, ...]
    servers: dict[Name, tuple[Name, ...]] = {}
    links: tuple[_Link, ...] = ()
    arcs: tuple[_Arc, ...] = ()
    failed_links: tuple[_FailedLink, ...] = ()
    failed_switches: NodeSelections = ()


class _RatedArc(NamedTuple):
    """One direction of a link, with its bytes per second."""

    tail: str
    head: str
    rate: float


def cabled_graph(fields: Mapping[str, Any], link_rate: float | None) -> Cabled:
    """Read a graph with hosts, where `link_rate` is the default; raises `ValidationError`."""
    graph = _Graph.model_validate(fields)
    default_rate = link_rate or math.inf
    as_written = (*graph.links, *graph.arcs)
    arcs = [_RatedArc(link.a, link.b, link.rate or default_rate) for link in as_written]
    arcs += [_RatedArc(link.b, link.a, link.rate or default_rate) for link in graph.links]

    # The number of parallel links between two nodes that are still to be removed.
    failures: dict[tuple[str, str], float] = {}
    ends = [(link.a, link.b) for link in as_written]
    joined = GraphLinks(list(dict.fromkeys(itertools.chain(*ends))), ends)
    entries = [(failed.a, failed.b, failed.links) for failed in graph.failed_links]
    for (a, b), count in joined.failures(entries, graph.failed_switches).items():
        failures[a, b] = failures[b, a] = count or math.inf

    # Of parallel links the fastest fail first, as in `flow_splitting`.
    cables: dict[str, list[Cable]] = {host: [] for host in graph.hosts}
    uplinks: dict[str, float] = defaultdict(float)
    for tail, head, rate in sorted(arcs, key=lambda arc: -arc.rate):
        if failures.get((tail, head), 0) > 0:
            failures[tail, head] -= 1
        elif tail in cables:  # From a host.
            cables[tail].append(Cable(head, rate))
        elif head not in cables:  # Between two switches.
            uplinks[tail] += rate
    return Cabled(ports_by_server(graph.servers, cables), cables, uplinks)
