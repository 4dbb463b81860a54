"""Infeasibility checks: a disconnecting cut, minimum rates over a budget, or too few edges.

A plan gives each of the m edges an exchange rate, and the edges in use must connect all n workers.
Three kinds of certificate show that no such plan exists:

- `PiecesCertificate`: no available edge leaves a set of workers.
- `LeastCertificate`: the edges' minimum rates alone exceed a budget.
- `FewEdgesCertificate`: connecting the workers needs more edges than may be selected.

Each `check_*` function verifies one of them, and its `*_reason` function tells the user what to
change.
"""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.refusals import refused
from planner.models.base.rounding import COMBINATORIAL
from planner.models.gossip_rates.evaluation.constraints import nic_loads, node_loads
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.proofs.certificate import LeastCertificate, PiecesCertificate
from planner.models.gossip_rates.view import NetworkView

# For each code of a reason, its description and an example.
REASONS = {
    "edges-too-few": (
        "The edge budget is too small to connect the network.",
        "`edges: 3` for 5 separate nodes",
    ),
    "least-rates-over-budget": (
        "The minimum rates alone exceed a budget.",
        "`min_rate: 2` with `budget: {total: 1}`",
    ),
}

MAX_COMPONENTS_SHOWN = 5
MAX_NODES_SHOWN = 8
SATURATED_BUDGET_FIX = (
    ", or lower a `min_rate` that leaves no budget for the other edges of its worker or of the "
    "network"
)


def check_disconnected(instance: GossipRates, proof: PiecesCertificate) -> CheckedBound:
    """Verify that no available edge joins the nodes in `proof.side` to the other nodes."""
    view = instance.view
    if len(proof.side) and (proof.side.min() < 0 or proof.side.max() >= view.nodes):
        return refused("certificate-shape", "`side` names nodes that do not exist")

    inside = np.zeros(view.nodes, dtype=bool)
    inside[proof.side] = True
    end_is_inside = inside[view.ends[:, 0]]
    other_end_is_inside = inside[view.ends[:, 1]]
    crossing = available_edges(view) & (end_is_inside != other_end_is_inside)
    if crossing.any() or inside.all() or not inside.any():
        return refused("certificate-kind", "the sides are joined, or one of them is empty")
    return CheckedBound(bounds={}, infeasible=True, reasons=(disconnected_reason(instance),))


def disconnected_reason(instance: GossipRates) -> Reason:
    """Return the reason for a disconnected network, naming its components."""
    view = instance.view
    is_available = available_edges(view)
    label = components(view.nodes, view.ends[is_available])
    component_count = int(label.max()) + 1

    shown = []
    for component in range(min(component_count, MAX_COMPONENTS_SHOWN)):
        members = _node_names(instance, np.flatnonzero(label == component))
        shown.append(f"{{{members}}}")
    more = " and more" if component_count > MAX_COMPONENTS_SHOWN else ""

    message = (
        f"no usable edge connects {' with '.join(shown)}{more}. "
        "Add an edge between them, or allow one that `max_rate: 0` forbids"
    )
    has_starved_edges = (is_available != view.usable).any()  # Allowed, but left without budget.
    if has_starved_edges:
        message += SATURATED_BUDGET_FIX
    return Reason(
        code="network-in-pieces",
        constraint="topology.edges",
        where=" | ".join(shown),
        message=message,
    )


def _node_names(instance: GossipRates, nodes: IntArray) -> str:
    """Return the names of the first nodes, followed by an ellipsis if there are more."""
    names = instance.topology.names()
    text = ", ".join(names[int(node)] for node in nodes[:MAX_NODES_SHOWN])
    if len(nodes) > MAX_NODES_SHOWN:
        text += ", ..."
    return text


def available_edges(view: NetworkView) -> np.ndarray:
    """Return which edges can have a rate above zero (a mask), shape (m,).

    A usable edge without a minimum rate is still unavailable if the minimum rates of other edges
    exhaust the total budget, or that of one of its workers.
    """
    is_mandatory = view.usable & (view.min_rate > 0)
    node_utilisation, total_utilisation = min_rate_loads(view)
    if total_utilisation is not None and total_utilisation >= 1 - COMBINATORIAL:
        return is_mandatory

    node_has_capacity = node_utilisation < 1 - COMBINATORIAL
    has_capacity = node_has_capacity[view.ends].all(axis=1)
    return is_mandatory | (view.usable & has_capacity)


def min_rate_loads(view: NetworkView) -> tuple[FloatArray, float | None]:
    """Return the utilisation of each node, (n,), and of the total budget, at the minimum rates.

    `view.concurrency` (n,) limits each node's mean number of concurrent exchanges. A node's
    utilisation is that of this limit or of its NIC, whichever is higher. `view.total` limits the
    sum of cost times rate over all edges; without it, the second value is `None`.
    """
    exchanges = node_loads(view, view.min_rate)
    utilisation = np.zeros(view.nodes) if view.concurrency is None else exchanges / view.concurrency
    total = None if view.total is None else float(view.cost @ view.min_rate) / view.total
    return np.maximum(utilisation, nic_loads(view, view.min_rate)), total


def exchanges_within(view: NetworkView, members: IntArray) -> float:
    """Return the mean number of concurrent exchanges among some nodes, at the minimum rates."""
    inside = np.isin(view.ends, members).all(axis=1)
    return float((view.min_rate * view.duration)[inside].sum())


def min_rates_reason(instance: GossipRates, proof: LeastCertificate) -> Reason:
    """Return why the minimum rates leave no plan, naming the limit that `proof` shows exceeded."""
    view = instance.view
    names = instance.topology.names()
    node = proof.node
    nic_utilisation = nic_loads(view, view.min_rate)

    # The certificate names a set of `members`, or one `node`, or else neither for the total budget.
    # With `is_matching`, exchanges run in rounds, in each of which a worker has at most one peer.
    # A round then has at most (k - 1) / 2 exchanges among an odd number k of members.
    if len(proof.members):
        count = len(proof.members)
        exchanges = exchanges_within(view, proof.members)
        where = _node_names(instance, proof.members)
        field = "budget.matching"
        demand = f"{exchanges:.6g} exchanges at a time among these {count} workers"
        limit = f"a round allows at most {(count - 1) / 2:g}"
    elif node is not None and nic_utilisation[node] > 1:
        where = f"node {names[node]}"
        field = "nic_rate"
        demand = f"a utilisation of {nic_utilisation[node]:.6g} of this worker's NIC"
        limit = "the limit is 1"
    elif node is not None and view.concurrency is not None:
        where = f"node {names[node]}"
        field = "budget.matching" if view.is_matching else "budget.node"
        demand = f"{node_loads(view, view.min_rate)[node]:.6g} exchanges at a time of this worker"
        limit = f"the worker's limit is {view.concurrency[node]:g}"
    else:
        where = "all edges"
        field = "budget.total"
        demand = f"a total cost of {float(view.cost @ view.min_rate):.6g}"
        limit = f"the budget is {view.total:g}"

    message = f"`min_rate` alone requires {demand}, and by `{field}` {limit}. Lower `min_rate` here"
    if field != "budget.matching":
        message += f", or raise `{field}`"
    return Reason(
        code="least-rates-over-budget",
        constraint="topology.edges.min_rate",
        where=where,
        message=message,
    )


def check_min_rates(instance: GossipRates, proof: LeastCertificate) -> CheckedBound:
    """Verify that the minimum rates exceed the limit of an odd set, of a node, or of the total."""
    view = instance.view
    node_utilisation, total_utilisation = min_rate_loads(view)

    members = np.unique(proof.members)
    named_nodes = members if proof.node is None else np.append(members, proof.node)
    if len(named_nodes) and (named_nodes.min() < 0 or named_nodes.max() >= view.nodes):
        return refused("certificate-shape", "it names nodes that do not exist")

    utilisation: float | None = None
    if len(members):
        # A matching has at most (|S| - 1) / 2 edges within an odd set S.
        if view.is_matching and len(members) % 2 == 1 and len(members) > 1:
            utilisation = 2 * exchanges_within(view, members) / (len(members) - 1)
        proof = proof.model_copy(update={"members": members})
    elif proof.node is not None:
        utilisation = float(node_utilisation[proof.node])
    else:
        utilisation = total_utilisation

    if utilisation is None or utilisation <= 1 + COMBINATORIAL:
        return refused("certificate-kind", "the minimum rates satisfy this limit")
    return CheckedBound(bounds={}, infeasible=True, reasons=(min_rates_reason(instance, proof),))


def edges_needed(view: NetworkView) -> int:
    """Return how many edges are needed to connect the components of the mandatory edges."""
    is_mandatory = (view.min_rate > 0) & view.usable
    # Components are numbered from 0, so the largest label is their count minus one.
    return int(components(view.nodes, view.ends[is_mandatory]).max())


def few_edges_reason(instance: GossipRates) -> Reason:
    """Return why the number of edges leaves no plan."""
    return Reason(
        code="edges-too-few",
        constraint="budget.edges",
        where=f"{instance.view.max_edges} edges",
        message=f"connecting the network needs `budget.edges: {edges_needed(instance.view)}`",
    )


def check_few_edges(instance: GossipRates) -> CheckedBound:
    """Verify that fewer edges may be chosen than are needed to connect the network."""
    view = instance.view
    if view.max_edges is None or edges_needed(view) <= view.max_edges:
        return refused("certificate-kind", "the edge budget is sufficient")
    return CheckedBound(bounds={}, infeasible=True, reasons=(few_edges_reason(instance),))
