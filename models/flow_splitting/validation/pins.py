"""Checks each `pin` against flows and topology, and resolves it into a spine or arcs.

The instance's `pin` maps a key to a `Via`. A key is the name of a flow, or a pattern with `*`. A
`Via` is one spine on a fabric, or the nodes of a path on a graph. `with_pins` finds the key of each
pinned flow (`key_of`), converts the names into indices, and raises `PinError` at the first error.
A pin on a failed link is no input error: it makes the instance infeasible.
"""

import fnmatch
import itertools
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated

import numpy as np

from planner.models.base.errors import Issue, PicklableError
from planner.models.base.record import ONE_OR_MORE, NodeName
from planner.models.descriptions.switch_names import ClosSwitches
from planner.models.flow_splitting.network.traffic import LISTABLE, Flows, Hops, Pins
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.validation.selections import check_selection
from planner.models.topologies.naming import Naming, suggest, unknown_node

INPUT_ERRORS = {
    "flow-pin": (
        "A pin names no listed flow or no path of it, or two patterns pin a flow differently.",
        "`pin: {flow9: spine0}` with 4 flows",
        "Map the name of a flow to a spine, or on a graph to the nodes of its path.",
    ),
}


Via = Annotated[tuple[NodeName, ...], ONE_OR_MORE]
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
    """Return the view with the pins on its flows; raises `PinError`.

    `via` is the instance's `pin`. Pins apply to flows that the user lists, which form one step.
    """
    (step,) = view.steps
    if len(step.traffic) > LISTABLE:
        raise pin_error(f"pins need at most {LISTABLE:,} flows", "Merge flows, or remove `pin`.")

    flows = step.flows
    key_of = _matches(flows, via)
    spine = np.full(len(flows), -1)  # On a fabric: each flow's spine, or -1 for any.
    hops: dict[int, Hops] = {}  # On a graph: the path of each pinned flow.

    if isinstance(topology, LeafSpine):
        spines = {key: _spine(topology, key, via[key]) for key in via}
        key_of = _leaving_their_leaf(flows, key_of, via)
        _check_pods(topology.switches, flows, key_of, via)
        if view.per_target:  # A switch has only one next hop for each target.
            key_of = _per_target(flows, key_of, spines)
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
    # Given a count instead of names, `Naming` generates `flow0`, `flow1`, and so on.
    names = Naming(flows.names or len(flows), "flow")
    by_name: dict[int, str] = {}
    patterns = []
    for key in via:
        flow = names.find(key)
        if flow is None:
            patterns.append(key)
        else:
            by_name[flow] = key

    by_pattern: dict[int, str] = {}
    for key in patterns:
        matches = fnmatch.filter(names, key) if "*" in key else []
        if not matches:
            raise pin_error(f"there is no flow `{key}`", suggest(key, names), key)

        for name in matches:
            flow = names.find(name)
            if flow is None or flow in by_name:
                continue
            first_key = by_pattern.setdefault(flow, key)
            if via[first_key] != via[key]:
                message = f"`{key}` and `{first_key}` pin `{name}` differently"
                raise pin_error(message, "Pin that flow by its name, or remove a pattern.", key)

    return dict(sorted((by_pattern | by_name).items()))


def _spine(topology: LeafSpine, key: str, nodes: Via) -> int:
    """Return the index within its pod of the single spine that the pin `key` names."""
    switches = topology.switches
    spines: set[int] = set()
    if len(nodes) == 1:
        for issue in check_selection(nodes[0], switches.spines, "spine", ("pin", key)):
            raise PinError(issue)
        spines.update(*switches.spines_by_pod(nodes[0]).values())

    if len(spines) != 1:
        names = (
            Naming(switches.spines.labels, "spine")
            if switches.cores.labels
            else topology.spine_names()
        )
        fix = f"Name one of {names.describe()}."
        raise pin_error("on a fabric, a flow is pinned to one spine", fix, key)
    return spines.pop()


def _check_pods(
    switches: ClosSwitches, flows: Flows, key_of: dict[int, str], via: Mapping[str, Via]
) -> None:
    """Refuse a pin to a spine in whose pod the flow neither starts nor ends."""
    for flow, key in key_of.items():
        (spine,) = via[key]
        ends = (int(flows.source[flow]), int(flows.target[flow]))
        if switches.spines_by_pod(spine).keys().isdisjoint(map(switches.pod_of, ends)):
            message = f"`{key}` cannot pass `{spine}`, which is in another pod"
            raise pin_error(message, "Name a spine above the flow's source or target.", key)


def _leaving_their_leaf(
    flows: Flows, key_of: dict[int, str], via: Mapping[str, Via]
) -> dict[int, str]:
    """Drop the pins of flows that use no spine, and refuse a key that pins only such flows."""
    crossing = {
        flow: key for flow, key in key_of.items() if flows.source[flow] != flows.target[flow]
    }
    unused_keys = set(key_of.values()) - set(crossing.values())
    for key in via:
        if key in unused_keys:
            message = f"`{key}` stays within its leaf or server, so it uses no spine"
            raise pin_error(message, "Remove this pin.", key)
    return crossing


def _per_target(flows: Flows, key_of: dict[int, str], spines: Mapping[str, int]) -> dict[int, str]:
    """Return the pins extended to all flows from the same leaf to the same target.

    With routes per target, such flows share one entry of the leaf's forwarding table.
    """
    entry_of_flow = list(zip(flows.source, flows.target, flows.target_host, strict=True))
    key_of_entry: dict[object, str] = {}
    for flow, key in key_of.items():
        first_key = key_of_entry.setdefault(entry_of_flow[flow], key)
        if spines[first_key] != spines[key]:
            message = f"`{key}` and `{first_key}` give one leaf two routes to the same target"
            raise pin_error(message, "Pin both to one spine, or remove `workload.routes`.", key)

    return {
        flow: key_of.get(flow, key_of_entry[entry])
        for flow, entry in enumerate(entry_of_flow)
        if entry in key_of_entry
    }


class _PathResolver:
    """Turns the nodes of a path into arcs of the network of a view.

    The user names nodes of the graph, whereas the view's network has vertices. They differ on a
    graph with hosts: a host with one cable is merged into its switch, and any other host is split
    into a sending and a receiving vertex.
    """

    def __init__(self, view: View, graph: Graph) -> None:
        assert view.network is not None
        self._hosts = view.hosts  # `None` without hosts; each node is then its own vertex.
        self._flows = view.steps[0].flows
        self._names = graph.node_names()
        self._host_names = set(graph.hosts)
        self._cabled = _neighbours(graph, range(len(graph.links)), range(len(graph.arcs)))
        self._working = _neighbours(graph, graph.working_links(), graph.working_arcs())

        self._arcs_between: dict[tuple[int, int], list[int]] = {}
        ends = zip(view.network.tail.tolist(), view.network.head.tolist(), strict=True)
        for arc, vertices in enumerate(ends):
            self._arcs_between.setdefault(vertices, []).append(arc)

    def hops(self, flow: int, key: str, nodes: Via) -> Hops:
        """Return the working parallel arcs of each hop (tail, head) of a flow through `nodes`.

        `nodes` may omit the flow's ends. A hop whose links have all failed gets an empty list.
        """
        for name in nodes:
            if self._names.find(name) is None:
                raise PinError(unknown_node(("pin", key), name, "node", self._names))

        source = self._end_name(self._flows.source[flow], self._flows.source_host[flow])
        target = self._end_name(self._flows.target[flow], self._flows.target_host[flow])
        path = list(nodes)
        if not path or path[0] != source:
            path.insert(0, source)
        if path[-1] != target:
            path.append(target)

        fix = f"List the nodes from `{source}` to `{target}` in order, each once."
        if len(set(path)) < len(path):
            raise pin_error(f"the path {' -> '.join(path)} visits a node twice", fix, key)
        for node in path[1:-1]:
            if node in self._host_names:
                raise pin_error(f"the host `{node}` does not forward traffic", fix, key)

        hops: dict[tuple[str, str], list[int]] = {}
        for tail, head in itertools.pairwise(path):
            if (tail, head) not in self._cabled:
                raise pin_error(f"no link leads from `{tail}` to `{head}`", fix, key)
            if (tail, head) not in self._working:
                hops[tail, head] = []
                continue

            # The cable of a merged host has no arc, because it counts as that host's NIC.
            arcs = self._arcs_between.get(self._vertices(tail, head))
            if arcs:
                hops[tail, head] = arcs
        return hops

    def _end_name(self, vertex: int, host: int) -> str:
        """Return the name of a flow's end: its host, or its vertex's node if `host` is -1."""
        if self._hosts is None:
            return self._names[int(vertex)]

        # `node` maps a host, and `origin` a vertex, to its node of the graph.
        node = self._hosts.node[host] if host >= 0 else self._hosts.origin[vertex]
        return self._names[int(node)]

    def _vertices(self, tail: str, head: str) -> tuple[int, int]:
        """Return the vertices that an arc between two named nodes leaves and enters."""
        tail_node = self._names.find(tail)
        head_node = self._names.find(head)
        assert tail_node is not None
        assert head_node is not None
        if self._hosts is None:
            return tail_node, head_node

        # `start` maps a node to the vertex at which it sends, and `end` to that at which it
        # receives.
        return int(self._hosts.start[tail_node]), int(self._hosts.end[head_node])


def _neighbours(graph: Graph, links: Sequence[int], arcs: Sequence[int]) -> set[tuple[str, str]]:
    """Return the ordered pairs of nodes joined by the given two-way links and one-way arcs."""
    pairs = {(graph.links[index].a, graph.links[index].b) for index in links}
    pairs |= {(b, a) for a, b in pairs}
    return pairs | {(graph.arcs[index].source, graph.arcs[index].target) for index in arcs}
