"""Checks each `pin` against flows and topology, and resolves it into a spine or arcs."""

import fnmatch
import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated

import numpy as np
from pydantic import BeforeValidator

from planner.models.base.errors import Issue, PicklableError
from planner.models.base.record import NodeName
from planner.models.flow_splitting.network.traffic import LISTABLE, Flows, Hops, Pins
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.naming import Naming, suggest, unknown_node

INPUT_ERRORS = {
    "flow-pin": (
        "A pin names no listed flow or no path of it, or two patterns pin a flow differently.",
        "`pin: {flow9: spine0}` with 4 flows",
        "Map the name of a flow to a spine, or on a graph to the nodes of its path.",
    ),
}


def _as_list(value: object) -> object:
    return [value] if isinstance(value, str | int) else value


Via = Annotated[tuple[NodeName, ...], BeforeValidator(_as_list)]
"""A spine, or the nodes of a path."""


class PinError(PicklableError, ValueError):
    """A pin that does not fit the instance; `issue` says why."""

    def __init__(self, issue: Issue) -> None:
        self.issue = issue
        super().__init__(issue.message)


def pin_error(message: str, fix: str, *key: str) -> PinError:
    """Return the error of `pin`, or of its entry `key`."""
    return PinError(Issue(code="flow-pin", loc=("pin", *key), message=message, fix=fix))


def with_pins(view: View, topology: LeafSpine | Graph, via: Mapping[str, Via]) -> View:
    """Return the view of one step of listed flows with their pins; raises `PinError`."""
    (step,) = view.steps
    if len(step.traffic) > LISTABLE:
        raise pin_error(f"pins need at most {LISTABLE:,} flows", "Merge flows, or remove `pin`.")
    flows = step.flows
    key_of = _matches(flows, via)
    spine, hops = np.full(len(flows), -1), {}
    if isinstance(topology, LeafSpine):
        spines = {key: _spine(topology.spine_names(), key, via[key]) for key in via}
        key_of = _leaving_their_leaf(flows, key_of, via)
        key_of = _per_target(flows, key_of, spines) if view.per_target else key_of
        spine[list(key_of)] = [spines[key] for key in key_of.values()]
    elif view.splitting == "equal":
        fix = "Set `workload.splitting` to `free` or `whole`."
        raise pin_error("pins on a graph are not supported with equal subflows", fix)
    else:
        paths = _PathResolver(view, topology)
        hops = {flow: paths.hops(flow, key, via[key]) for flow, key in key_of.items()}
    flows = replace(flows, pins=Pins(key=key_of, spine=spine, hops=hops))
    return replace(view, steps=(replace(step, traffic=flows),))


def _matches(flows: Flows, via: Mapping[str, Via]) -> dict[int, str]:
    """Return the key that pins each flow, by flow. A full name overrides a pattern."""
    names = Naming(flows.names or len(flows), "flow")
    named = {flow: key for key in via if (flow := names.find(key)) is not None}
    key_of: dict[int, str] = {}
    for key in (key for key in via if names.find(key) is None):
        matches = fnmatch.filter(names, key) if "*" in key else []
        if not matches:
            raise pin_error(f"there is no flow `{key}`", suggest(key, names), key)
        for name in matches:
            flow = names.find(name)
            if flow is None or flow in named:
                continue
            if via[other := key_of.setdefault(flow, key)] != via[key]:
                message = f"`{key}` and `{other}` pin `{name}` differently"
                raise pin_error(message, "Pin that flow by its name, or remove a pattern.", key)
    return dict(sorted((key_of | named).items()))


def _spine(spines: Naming, key: str, via: Via) -> int:
    if len(via) != 1:
        fix = f"Name one of {spines.describe()}."
        raise pin_error("on a fabric, a flow is pinned to one spine", fix, key)
    if (spine := spines.find(via[0])) is None:
        raise PinError(unknown_node(("pin", key), via[0], "spine", spines))
    return spine


def _leaving_their_leaf(
    flows: Flows, key_of: dict[int, str], via: Mapping[str, Via]
) -> dict[int, str]:
    """Return the pins of flows that cross a spine; a pattern may match other flows as well."""
    kept = {flow: key for flow, key in key_of.items() if flows.source[flow] != flows.target[flow]}
    unused_keys = set(key_of.values()) - set(kept.values())
    for key in filter(unused_keys.__contains__, via):
        message = f"`{key}` stays within its leaf or server, so it uses no spine"
        raise pin_error(message, "Remove this pin.", key)
    return kept


def _per_target(flows: Flows, key_of: dict[int, str], spines: Mapping[str, int]) -> dict[int, str]:
    """Return the pins extended to all flows from the same leaf to the same target."""
    ends = list(zip(flows.source, flows.target, flows.target_host, strict=True))
    first: dict[object, str] = {}
    for flow, key in key_of.items():
        if spines[other := first.setdefault(ends[flow], key)] != spines[key]:
            message = f"`{key}` and `{other}` give one leaf two routes to the same target"
            raise pin_error(message, "Pin both to one spine, or remove `workload.routes`.", key)
    return {flow: key_of.get(flow, first[end]) for flow, end in enumerate(ends) if end in first}


class _PathResolver:
    """Turns the nodes of a path into arcs of the network of a view."""

    def __init__(self, view: View, graph: Graph) -> None:
        assert view.network is not None
        self._hosts, self._flows = view.hosts, view.steps[0].flows
        self._names, self._host_names = graph.node_names(), set(graph.hosts)
        self._cabled = _neighbours(graph, range(len(graph.links)), range(len(graph.arcs)))
        self._working = _neighbours(graph, graph.working_links(), graph.working_arcs())
        self._arcs: dict[tuple[int, int], list[int]] = {}
        ends = zip(view.network.tail.tolist(), view.network.head.tolist(), strict=True)
        for arc, pair in enumerate(ends):
            self._arcs.setdefault(pair, []).append(arc)

    def hops(self, flow: int, key: str, via: Via) -> Hops:
        """Return the hops of a flow through `via`, which may leave out its two ends."""
        for name in via:
            if self._names.find(name) is None:
                raise PinError(unknown_node(("pin", key), name, "node", self._names))
        source = self._end(self._flows.source[flow], self._flows.source_host[flow])
        target = self._end(self._flows.target[flow], self._flows.target_host[flow])
        path = list(via) if via[:1] == (source,) else [source, *via]
        path += [] if path[-1] == target else [target]
        fix = f"List the nodes from `{source}` to `{target}` in order, each once."
        if len(set(path)) < len(path):
            raise pin_error(f"the path {' -> '.join(path)} visits a node twice", fix, key)
        for host in filter(self._host_names.__contains__, path[1:-1]):
            raise pin_error(f"the host `{host}` does not forward traffic", fix, key)
        hops: dict[tuple[str, str], list[int]] = {}
        for hop in itertools.pairwise(path):
            if hop not in self._cabled:
                raise pin_error(f"no link leads from `{hop[0]}` to `{hop[1]}`", fix, key)
            if hop not in self._working:
                hops[hop] = []
            elif arcs := self._arcs.get(self._vertices(*hop)):
                # A working cable without an arc is that of a host, which counts as its NIC.
                hops[hop] = arcs
        return hops

    def _end(self, vertex: int, host: int) -> str:
        if self._hosts is None:
            return self._names[int(vertex)]
        return self._names[int(self._hosts.node[host] if host >= 0 else self._hosts.origin[vertex])]

    def _vertices(self, tail: str, head: str) -> tuple[int, int]:
        tail_node, head_node = self._names.find(tail), self._names.find(head)
        assert tail_node is not None
        assert head_node is not None
        if self._hosts is None:
            return tail_node, head_node
        return int(self._hosts.start[tail_node]), int(self._hosts.end[head_node])


def _neighbours(graph: Graph, links: Sequence[int], arcs: Sequence[int]) -> set[tuple[str, str]]:
    """Return the ordered pairs of nodes that some of the links and arcs connect."""
    pairs = {(graph.links[index].a, graph.links[index].b) for index in links}
    pairs |= {(b, a) for a, b in pairs}
    return pairs | {(graph.arcs[index].source, graph.arcs[index].target) for index in arcs}
