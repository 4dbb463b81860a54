"""Infeasibility checks: a disconnecting cut, minimum rates over a budget, or too few edges.

Each `check_*` function verifies one witness, and its `*_reason` function tells the user what to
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


def check_disconnected(instance: GossipRates, proof: PiecesCertificate) -> CheckedBound:
    """Verify that no available edge crosses the cut of the certificate."""
    view = instance.view
    inside = np.zeros(view.nodes, dtype=bool)
    if len(proof.side) and (proof.side.min() < 0 or proof.side.max() >= view.nodes):
        return refused("certificate-shape", "`side` names nodes that do not exist")
    inside[proof.side] = True
    crossing = available_edges(view) & (inside[view.ends[:, 0]] != inside[view.ends[:, 1]])
    if crossing.any() or inside.all() or not inside.any():
        return refused("certificate-kind", "the sides are joined, or one of them is empty")
    return CheckedBound(bounds={}, infeasible=True, reasons=(disconnected_reason(instance),))


def disconnected_reason(instance: GossipRates) -> Reason:
    """Return the reason for a disconnected network, naming its components."""
    view, names = instance.view, instance.topology.names()
    running = available_edges(view)
    label = components(view.nodes, view.ends[running])
    pieces = []
    for component in range(min(int(label.max()) + 1, MAX_COMPONENTS_SHOWN)):
        nodes = np.flatnonzero(label == component)
        listed = ", ".join(names[int(node)] for node in nodes[:MAX_NODES_SHOWN])
        pieces.append(f"{{{listed}{', ...' if len(nodes) > MAX_NODES_SHOWN else ''}}}")
    more = " and more" if label.max() >= MAX_COMPONENTS_SHOWN else ""
    return Reason(
        code="network-in-pieces",
        constraint="topology.edges",
        where=" | ".join(pieces),
        message=(
            (
                f"no usable edge connects {' with '.join(pieces)}{more}. "
                "Add an edge between them, or allow one that `max_rate: 0` forbids"
            )
            + ("" if (running == view.usable).all() else SATURATED_BUDGET_FIX)
        ),
    )


SATURATED_BUDGET_FIX = (
    ", or lower a `min_rate` that leaves no budget for the other edges of its worker or of the "
    "network"
)


def available_edges(view: NetworkView) -> np.ndarray:
    """Return which edges can have a rate above zero (a mask), shape (m,).

    An edge without a minimum rate is unavailable if the minimum rates of other edges exhaust the
    total budget, or that of one of its workers.
    """
    running = view.usable & (view.min_rate > 0)
    share, total = min_rate_loads(view)
    if total is not None and total >= 1 - COMBINATORIAL:
        return running
    has_capacity = (share < 1 - COMBINATORIAL)[view.ends].all(axis=1)
    return running | (view.usable & has_capacity)


def min_rate_loads(view: NetworkView) -> tuple[FloatArray, float | None]:
    """Return the share of each node's time that the minimum rates take, and of the total cost."""
    busy = node_loads(view, view.min_rate)
    share = np.zeros(view.nodes) if view.concurrency is None else busy / view.concurrency
    total = None if view.total is None else float(view.cost @ view.min_rate) / view.total
    return np.maximum(share, nic_loads(view, view.min_rate)), total


def exchanges_within(view: NetworkView, members: IntArray) -> float:
    """Return how many exchanges the minimum rates ask for at a time among some nodes."""
    inside = np.isin(view.ends, members).all(axis=1)
    return float((view.min_rate * view.duration)[inside].sum())


def min_rates_reason(instance: GossipRates, proof: LeastCertificate) -> Reason:
    """Return why the minimum rates leave no plan, naming the limit."""
    view, names = instance.view, instance.topology.names()
    if len(proof.members):
        count = len(proof.members)
        more = ", ..." if count > MAX_NODES_SHOWN else ""
        where = ", ".join(names[int(node)] for node in proof.members[:MAX_NODES_SHOWN]) + more
        asked, given = exchanges_within(view, proof.members), (count - 1) / 2
        field, what = "budget.matching", f"a round allows at most {given:g}"
        asks = f"{asked:.6g} exchanges at a time among these {count} workers"
    elif proof.node is not None and (load := nic_loads(view, view.min_rate)[proof.node]) > 1:
        where, field, what = f"node {names[proof.node]}", "nic_rate", "the limit is 1"
        asks = f"a utilisation of {load:.6g} of this worker's NIC"
    elif proof.node is not None and view.concurrency is not None:
        where = f"node {names[proof.node]}"
        field = "budget.matching" if view.is_matching else "budget.node"
        what = f"the worker's limit is {view.concurrency[proof.node]:g}"
        asks = (
            f"{node_loads(view, view.min_rate)[proof.node]:.6g} exchanges at a time of this worker"
        )
    else:
        where, field, what = "all edges", "budget.total", f"the budget is {view.total:g}"
        asks = f"a total cost of {float(view.cost @ view.min_rate):.6g}"
    return Reason(
        code="least-rates-over-budget",
        constraint="topology.edges.min_rate",
        where=where,
        message=f"`min_rate` alone requires {asks}, and by `{field}` {what}. Lower `min_rate` here"
        + ("" if field == "budget.matching" else f", or raise `{field}`"),
    )


def check_min_rates(instance: GossipRates, proof: LeastCertificate) -> CheckedBound:
    """Return whether the minimum rates exceed the named limit."""
    view = instance.view
    share, total = min_rate_loads(view)
    members = np.unique(proof.members)
    named = members if proof.node is None else np.append(members, proof.node)
    if len(named) and (named.min() < 0 or named.max() >= view.nodes):
        return refused("certificate-shape", "it names nodes that do not exist")
    if len(members):
        is_odd = view.is_matching and len(members) % 2 == 1 and len(members) > 1
        load = 2 * exchanges_within(view, members) / (len(members) - 1) if is_odd else None
        proof = proof.model_copy(update={"members": members})
    else:
        load = total if proof.node is None else float(share[proof.node])
    if load is None or load <= 1 + COMBINATORIAL:
        return refused("certificate-kind", "the minimum rates satisfy this limit")
    return CheckedBound(bounds={}, infeasible=True, reasons=(min_rates_reason(instance, proof),))


def edges_needed(view: NetworkView) -> int:
    """Return how many edges must be chosen to join what the fixed edges leave apart."""
    fixed = (view.min_rate > 0) & view.usable
    return int(components(view.nodes, view.ends[fixed]).max())


def few_edges_reason(instance: GossipRates) -> Reason:
    """Return why the number of edges leaves no plan."""
    return Reason(
        code="edges-too-few",
        constraint="budget.edges",
        where=f"{instance.view.max_edges} edges",
        message=f"connecting the network needs `budget.edges: {edges_needed(instance.view)}`",
    )


def check_few_edges(instance: GossipRates) -> CheckedBound:
    """Return whether fewer edges may be chosen than connecting the network needs."""
    view = instance.view
    if view.max_edges is None or edges_needed(view) <= view.max_edges:
        return refused("certificate-kind", "the edge budget is sufficient")
    return CheckedBound(bounds={}, infeasible=True, reasons=(few_edges_reason(instance),))
