"""Infeasibility by reachability: finds flows without a path, and suggests links to restore.

There are two tests. `unreachable_pairs` finds the pairs of leaves without a common spine, or the
pairs of nodes of a graph that no path connects. `_flows_without_path` finds single flows that are
cut off although their pair is connected: by a failed core link or NIC port, or because the user has
pinned them to a spine or path with a failed link.
"""

import itertools
from collections.abc import Iterator, Sequence
from dataclasses import replace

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

# For each code: its meaning, and an example.
REASONS = {
    "unreachable": (
        "No path connects the two ends of a flow.",
        "every link of a leaf is down",
    ),
    "pin-down": (
        "A flow is pinned to a spine or path with a failed link.",
        "`pin: {flow0: spine1}` with the link from its leaf to spine1 down",
    ),
    "flow-barred": (
        "`constraints` bar every working path of a flow.",
        "a job that must avoid all spines",
    ),
    "flow-over-caps": (
        "`constraints` allow the links of a leaf or pod less traffic than they must carry.",
        "`at_most: 1 GB` on both uplinks of a leaf that sends 3 GB",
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

        flows = _flows_without_path(view, step)
        if flows:
            return number, flows[0]
    return None


def _flows_without_path(view: View, step: Step) -> list[int]:
    """Return flows that a failed core link or NIC port, or their pin, leaves without a path."""
    if view.fabric is not None and view.has_route_lengths:
        return list(Routes(view.fabric, step.flows, keeps_pins=True).cut_off().tolist())
    if view.pins is None:
        return []
    # This is a graph with pins. An empty list of arcs is a failed link.
    return [flow for flow, hops in view.pins.hops.items() if not all(hops.values())]


def _pin_reasons(instance: FlowSplitting) -> Iterator[Reason]:
    """Yield the pins that lead over a failed link."""
    view = instance.view
    pins = view.pins
    if pins is None:
        return

    labels = Labels(instance)
    barred = _barred_flows(view, view.steps[0])
    for flow in _flows_without_path(view, view.steps[0]):  # A workload with pins has one step.
        # `key` maps each pinned flow to its entry in the input's `pin`.
        if flow not in pins.key or flow in barred:
            continue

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
            message=cause,
        )


def is_unreachable(view: View, step: Step, flow: int) -> bool:
    """Return whether no path can carry one flow of a step."""
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        source, target = (int(traffic.leaf[rank]) for rank in traffic.ranks_of(flow))
    else:
        source, target = int(traffic.source[flow]), int(traffic.target[flow])

    if unreachable_pairs(view, step)[source, target]:
        return True
    return flow in _flows_without_path(view, step)


def unreachable_pairs(view: View, step: Step) -> NDArray[np.bool_]:
    """Return a mask [source, target] of the leaves or nodes that have traffic but no path."""
    if view.fabric is not None:
        is_connected = _share_a_spine(view.fabric)
        if is_connected.all():
            return np.zeros_like(is_connected)
        return (leaf_demand(step.traffic, view.fabric.leaves) > 0) & ~is_connected

    network = view.network
    if network is None:
        raise ValueError("the view has no network")
    if _is_strongly_connected(network):
        return np.zeros((network.nodes, network.nodes), dtype=bool)
    # `leaf_demand` sums the traffic by [source, target], which on a graph are nodes.
    hop_count = distances(network, np.arange(network.nodes), np.ones(len(network.rate)))
    return (leaf_demand(step.traffic, network.nodes) > 0) & np.isinf(hop_count)


def explain_unreachable(instance: FlowSplitting) -> tuple[Reason, ...]:
    """Return which endpoints are disconnected, and which link would reconnect them.

    There is one reason per isolated leaf or node, else per pair, and at most `MAX_REASONS`.
    """
    view, topology = instance.view, instance.topology
    pairs = np.any([unreachable_pairs(view, step) for step in view.steps], axis=0)
    if not pairs.any():
        reasons = _flow_reasons(instance)
    elif isinstance(topology, LeafSpine):
        reasons = _leaf_reasons(topology, compile_fabric(topology), pairs)
    else:
        reasons = _node_reasons(topology, Labels(instance).ends, pairs)
    return tuple(itertools.islice(itertools.chain(_pin_reasons(instance), reasons), MAX_REASONS))


def _flow_reasons(instance: FlowSplitting) -> Iterator[Reason]:
    """Yield the unpinned flows that failed core links or ports cut off."""
    view = instance.view
    labels = Labels(instance)
    for number, step in enumerate(view.steps):
        barred = _barred_flows(view, step)
        if barred:
            yield from _bar_reasons(instance, number, barred)
        for flow in _flows_without_path(view, step):
            if flow in barred or (view.pins is not None and flow in view.pins.key):
                continue
            yield Reason(
                code="unreachable",
                constraint="topology",
                where=labels.flow(number, flow),
                message="every path has a link or port down",
            )


def _barred_flows(view: View, step: Step) -> set[int]:
    """Return the flows that have no path only because of `constraints`."""
    if not view.has_bars:
        return set()
    free_step = replace(step, traffic=replace(step.flows, bars=None))
    return set(_flows_without_path(view, step)) - set(_flows_without_path(view, free_step))


def _bar_reasons(instance: FlowSplitting, step: int, barred: set[int]) -> Iterator[Reason]:
    """Yield the constraints of the first flow that they cut off."""
    flows = instance.view.steps[step].flows
    assert flows.bars is not None
    flow = min(barred)
    paths = flows.bars.rules[flows.bars.of_flow[flow]]
    causes = [*paths, "pin"] if flows.pins is not None and flow in flows.pins.key else paths
    yield Reason(
        code="flow-barred",
        constraint=paths[0],
        where=Labels(instance).flow(step, flow),
        message=f"no working path is left by {' and '.join(f'`{cause}`' for cause in causes)}",
    )


def _is_strongly_connected(network: ArcNetwork) -> bool:
    """Return whether every node reaches every other (Tarjan 1972)."""
    from scipy.sparse import csr_array
    from scipy.sparse.csgraph import connected_components

    entries = np.ones(len(network.tail)), (network.tail, network.head)
    adjacency = csr_array(entries, shape=(network.nodes, network.nodes))
    count, _ = connected_components(adjacency, directed=True, connection="strong")
    return bool(count == 1)


def _share_a_spine(fabric: Fabric) -> NDArray[np.bool_]:
    """Return whether [source leaf, target leaf] have a spine with both links up."""
    # Leaves with identical links form a kind, and only the `first` leaf of each kind is computed.
    sources, targets = fabric.up_kinds, fabric.down_kinds
    has_uplink = fabric.up_bundle_rate[sources.first] > 0
    has_downlink = fabric.down_bundle_rate[targets.first] > 0

    # Both masks are [kind, spine], so their product counts the spines that two kinds share.
    common_spines = has_uplink.astype(np.float32) @ has_downlink.T.astype(np.float32)
    is_connected = common_spines > 0  # [source kind, target kind]
    reaches_leaf = is_connected.take(targets.kind_of_leaf, axis=1)  # [source kind, target leaf]
    has_path: NDArray[np.bool_] = reaches_leaf[sources.kind_of_leaf]
    return has_path


def _first_flow_between(step: Step, source: int, target: int) -> int:
    """Return the number of a step's first flow between two leaves or nodes."""
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        sender = int(np.flatnonzero(traffic.leaf == source)[0])
        receiver = int(np.flatnonzero(traffic.leaf == target)[0])
        # Flows are numbered by sender and then receiver, without the pair of a rank with itself.
        position = receiver - 1 if receiver > sender else receiver
        rank_count = len(traffic.host)
        return sender * (rank_count - 1) + position
    return int(np.flatnonzero((traffic.source == source) & (traffic.target == target))[0])


def _leaf_reasons(
    topology: LeafSpine, fabric: Fabric, pairs: NDArray[np.bool_]
) -> Iterator[Reason]:
    """Explain the unreachable pairs[source leaf, target leaf] of a fabric."""
    leaves = topology.leaf_names()
    spines = topology.spine_names()
    if not spines:
        first_pair = np.argwhere(pairs)[0].tolist()
        message = "the fabric has no spines"
        yield _reason(" to ".join(leaves[end] for end in first_pair), message, "spines")
        return

    # A leaf without any working link gets one reason for all its pairs.
    works = (fabric.up_bundle_rate > 0) & (fabric.down_bundle_rate > 0)  # [leaf, spine]
    is_isolated = np.logical_not(works.any(axis=1))
    is_affected = pairs.any(axis=0) | pairs.any(axis=1)
    for leaf in np.flatnonzero(is_isolated & is_affected).tolist():
        message = f"no link of {leaves[leaf]} is up"
        yield _reason(_describe_leaf(topology, fabric, leaf), message)

    # Any other pair is reconnected by the target's link to a spine that the source reaches.
    other_pairs = pairs & ~is_isolated[:, None] & ~is_isolated[None, :]
    for source, target in np.argwhere(other_pairs).tolist():
        where = " to ".join(_describe_leaf(topology, fabric, end) for end in (source, target))
        spine = int(np.flatnonzero(fabric.up_bundle_rate[source] > 0)[0])
        message = (
            f"{leaves[source]} and {leaves[target]} have no spine in common; "
            f"restoring `{leaves[target]}`-`{spines[spine]}` gives them one"
        )
        yield _reason(where, message)


def _describe_leaf(topology: LeafSpine, fabric: Fabric, leaf: int) -> str:
    """Return the hosts below a leaf by name, or the leaf where it has none."""
    hosts = topology.host_names()
    name = topology.leaf_names()[leaf]
    below = [hosts[int(host)] for host in np.flatnonzero(fabric.host_leaf == leaf)]
    return f"{_format_names(below)} ({name})" if below else name


def _format_names(names: list[str]) -> str:
    shown = ", ".join(names[:MAX_NAMES])
    return shown if len(names) <= MAX_NAMES else f"{shown} and {len(names) - MAX_NAMES} more"


def _node_reasons(
    topology: Graph, names: Sequence[str], pairs: NDArray[np.bool_]
) -> Iterator[Reason]:
    """Explain the unreachable pairs[source, target] of a graph, with one reason per source."""
    note = " (hosts do not forward traffic)" if topology.hosts else ""
    field = "failed_links" if topology.failed_links else "links"

    for source in np.flatnonzero(pairs.any(axis=1)).tolist():
        targets = _format_names(
            [names[target] for target in np.flatnonzero(pairs[source]).tolist()]
        )
        message = f"no path leads from {names[source]} to {targets}{note}"
        yield _reason(f"{names[source]} to {targets}", message, field)


def _reason(where: str, message: str, field: str = "failed_links") -> Reason:
    return Reason(code="unreachable", constraint=f"topology.{field}", where=where, message=message)
