"""Infeasibility by reachability: finds flows without a path, and suggests links to restore."""

import itertools
from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from planner.models.base.evaluation import Reason
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Step, leaf_demand
from planner.models.flow_splitting.proofs.metric import distances
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric, compile_fabric
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine

REASONS = {
    "unreachable": (
        "No path connects the two ends of a flow.",
        "every link of a leaf is down",
    ),
    "pin-down": (
        "A flow is pinned to a spine or path with a failed link.",
        "`pin: {flow0: spine1}` with the link from its leaf to spine1 down",
    ),
}

MAX_NAMES = 8
"""Names listed in a reason; the others are counted."""
MAX_REASONS = 10
"""Reasons given at most."""


def find_unreachable(view: View) -> tuple[int, int] | None:
    """Return the first step and flow that no path can carry, or `None`."""
    for number, step in enumerate(view.steps):
        source, target = np.nonzero(unreachable_pairs(view, step))
        if len(source):
            return number, _first_flow_between(step, int(source[0]), int(target[0]))
        if flows := _flows_without_path(view, step):
            return number, flows[0]
    return None


def _flows_without_path(view: View, step: Step) -> list[int]:
    """Return the flows without a path through a fat-tree or planes, or along their pin."""
    if view.fabric is not None and view.has_route_lengths:
        return list(Routes(view.fabric, step.flows, keeps_pins=True).cut_off().tolist())
    pinned = {} if view.pins is None else view.pins.hops
    return [flow for flow, hops in pinned.items() if not all(hops.values())]


def _pin_reasons(instance: FlowSplitting) -> Iterator[Reason]:
    """Yield the pins that lead over a failed link."""
    view, pins, labels = instance.view, instance.view.pins, Labels(instance)
    if pins is None:
        return
    for flow in filter(pins.key.__contains__, _flows_without_path(view, view.steps[0])):
        if view.fabric is None:
            a, b = next(hop for hop, arcs in pins.hops[flow].items() if not arcs)
            cause = f"its pinned path uses the link `{a}`-`{b}`, which is down"
        else:
            spine = labels.spines[int(pins.spine[flow])]
            cause = f"it is pinned to `{spine}`, and every path over that spine has a link down"
        yield Reason(
            code="pin-down",
            constraint=f"pin.{pins.key[flow]}",
            where=labels.flow(0, flow),
            message=f"{cause}; change the pin or restore the link",
        )


def is_unreachable(view: View, step: Step, flow: int) -> bool:
    """Return whether no path can carry one flow of a step."""
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        source, target = (int(traffic.leaf[rank]) for rank in traffic.ranks_of(flow))
    else:
        source, target = int(traffic.source[flow]), int(traffic.target[flow])
    return bool(unreachable_pairs(view, step)[source, target]) or flow in _flows_without_path(
        view, step
    )


def unreachable_pairs(view: View, step: Step) -> NDArray[np.bool_]:
    """Return whether [source, target] has traffic in the step but no path; leaves or nodes."""
    if view.fabric is not None:
        joined = _share_a_spine(view.fabric)
        if joined.all():
            return np.logical_not(joined)
        return (leaf_demand(step.traffic, view.fabric.leaves) > 0) & ~joined
    network = view.network
    if network is None:
        raise ValueError("the view has no network")
    if _is_strongly_connected(network):
        return np.zeros((network.nodes, network.nodes), dtype=bool)
    hop_count = distances(network, np.arange(network.nodes), np.ones(len(network.rate)))
    return (leaf_demand(step.traffic, network.nodes) > 0) & np.isinf(hop_count)


def explain_unreachable(instance: FlowSplitting) -> tuple[Reason, ...]:
    """Return which endpoints are disconnected, and which link would reconnect them.

    There is one reason per isolated leaf or node, else per pair, and at most `MAX_REASONS`.
    """
    view, topology = instance.view, instance.topology
    pairs = np.any([unreachable_pairs(view, step) for step in view.steps], axis=0)
    reasons: Iterator[Reason]
    if not pairs.any():
        labels, message = Labels(instance), "every path has a link or port down; restore one"
        reasons = (
            Reason(
                code="unreachable",
                constraint="topology",
                where=labels.flow(number, flow),
                message=message,
            )
            for number, step in enumerate(view.steps)
            for flow in _flows_without_path(view, step)
            if view.pins is None or flow not in view.pins.key
        )
    elif isinstance(topology, LeafSpine):
        reasons = _leaf_reasons(topology, compile_fabric(topology), pairs)
    else:
        reasons = _node_reasons(topology, Labels(instance).ends, pairs)
    return tuple(itertools.islice(itertools.chain(_pin_reasons(instance), reasons), MAX_REASONS))


def _is_strongly_connected(network: ArcNetwork) -> bool:
    """Return whether every node reaches every other (Tarjan 1972)."""
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import connected_components

    entries = np.ones(len(network.tail)), (network.tail, network.head)
    adjacency = csr_array(entries, shape=(network.nodes, network.nodes))
    count, _ = connected_components(adjacency, directed=True, connection="strong")
    return bool(count == 1)


def _share_a_spine(fabric: Fabric) -> NDArray[np.bool_]:
    """Return whether [source, target] have a spine with both links up."""
    sources, targets = fabric.up_kinds, fabric.down_kinds
    up, down = fabric.up_total[sources.first] > 0, fabric.down_total[targets.first] > 0
    joined = up.astype(np.float32) @ down.T.astype(np.float32) > 0
    return joined.take(targets.of_leaf, axis=1)[sources.of_leaf]


def _first_flow_between(step: Step, source: int, target: int) -> int:
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        sender = int(np.flatnonzero(traffic.leaf == source)[0])
        receiver = int(np.flatnonzero(traffic.leaf == target)[0])
        # Flow numbers skip the pair of a rank with itself.
        return sender * (len(traffic.host) - 1) + receiver - (receiver > sender)
    return int(np.flatnonzero((traffic.source == source) & (traffic.target == target))[0])


def _leaf_reasons(
    topology: LeafSpine, fabric: Fabric, pairs: NDArray[np.bool_]
) -> Iterator[Reason]:
    leaves, spines = topology.leaf_names(), topology.spine_names()
    if not spines:
        message = "the fabric has no spines; add some, or set `rails` with one leaf per rail"
        yield _reason(" to ".join(leaves[end] for end in np.argwhere(pairs)[0]), message, "spines")
        return
    both = (fabric.up_total > 0) & (fabric.down_total > 0)
    isolated = np.logical_not(both.any(axis=1))
    concerned = isolated & (pairs.any(axis=0) | pairs.any(axis=1))
    for leaf in np.flatnonzero(concerned).tolist():
        link = f"`{leaves[leaf]}`-`{spines[0]}`"
        message = f"no link of {leaves[leaf]} is up; restore one, such as {link}"
        yield _reason(_describe_leaf(topology, fabric, leaf), message)
    for source, target in np.argwhere(pairs & ~isolated[:, None] & ~isolated[None, :]).tolist():
        where = " to ".join(_describe_leaf(topology, fabric, end) for end in (source, target))
        leaf, spine = _link_to_restore(fabric, source, target)
        message = (
            f"{leaves[source]} and {leaves[target]} have no spine in common; "
            f"restore a link, such as `{leaves[leaf]}`-`{spines[spine]}`"
        )
        yield _reason(where, message)


def _link_to_restore(fabric: Fabric, source: int, target: int) -> tuple[int, int]:
    """Return a link (leaf, spine) whose repair joins two leaves that both have links."""
    up = np.flatnonzero(fabric.up_total[source] > 0)
    return target, int(up[0])


def _describe_leaf(topology: LeafSpine, fabric: Fabric, leaf: int) -> str:
    """Return the hosts below a leaf by name, or the leaf where it has none."""
    hosts, name = topology.host_names(), topology.leaf_names()[leaf]
    below = [hosts[int(host)] for host in np.flatnonzero(fabric.host_leaf == leaf)]
    return f"{_format_names(below)} ({name})" if below else name


def _format_names(names: list[str]) -> str:
    shown = ", ".join(names[:MAX_NAMES])
    return shown if len(names) <= MAX_NAMES else f"{shown} and {len(names) - MAX_NAMES} more"


def _node_reasons(
    topology: Graph, names: Sequence[str], pairs: NDArray[np.bool_]
) -> Iterator[Reason]:
    note = " (hosts do not forward traffic)" if topology.hosts else ""
    field, fix = (
        ("failed_links", "restore a link") if topology.failed_links else ("links", "add one")
    )
    for source in np.flatnonzero(pairs.any(axis=1)).tolist():
        targets = _format_names(
            [names[target] for target in np.flatnonzero(pairs[source]).tolist()]
        )
        message = f"no path leads from {names[source]} to {targets}{note}; {fix}"
        yield _reason(f"{names[source]} to {targets}", message, field)


def _reason(where: str, message: str, field: str = "failed_links") -> Reason:
    return Reason(code="unreachable", constraint=f"topology.{field}", where=where, message=message)
