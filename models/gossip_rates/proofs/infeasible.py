"""Why there is no plan: a network in pieces, least rates beyond a limit, too few edges."""

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.refusals import refused
from planner.models.base.rounding import COMBINATORIAL
from planner.models.gossip_rates.certificate import LeastCertificate, PiecesCertificate
from planner.models.gossip_rates.evaluation.violations import busy_times
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.view import View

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


def check_pieces(instance: GossipRates, proof: PiecesCertificate) -> CheckedBound:
    """Return whether no edge that can run leaves the named side."""
    view = instance.view
    inside = np.zeros(view.nodes, dtype=bool)
    if len(proof.side) and (proof.side.min() < 0 or proof.side.max() >= view.nodes):
        return refused("certificate-shape", "`side` names nodes that do not exist")
    inside[proof.side] = True
    crossing = can_run(view) & (inside[view.ends[:, 0]] != inside[view.ends[:, 1]])
    if crossing.any() or inside.all() or not inside.any():
        return refused("certificate-kind", "the sides are joined, or one of them is empty")
    return CheckedBound(bounds={}, infeasible=True, reasons=(pieces_reason(instance),))


def pieces_reason(instance: GossipRates) -> Reason:
    """Return why a network in pieces has no plan, naming the pieces."""
    view, names = instance.view, instance.topology.names()
    running = can_run(view)
    label = components(view.nodes, view.ends[running])
    pieces = []
    for piece in range(min(int(label.max()) + 1, 5)):
        nodes = np.flatnonzero(label == piece)
        listed = ", ".join(names[int(node)] for node in nodes[:8])
        pieces.append(f"{{{listed}{', ...' if len(nodes) > 8 else ''}}}")
    more = " and more" if label.max() >= 5 else ""
    return Reason(
        code="network-in-pieces",
        constraint="topology.edges",
        where=" | ".join(pieces),
        message=(
            (
                f"no usable edge connects {' with '.join(pieces)}{more}. "
                "Add an edge between them, or allow one that `max_rate: 0` forbids"
            )
            + ("" if (running == view.usable).all() else FULL)
        ),
    )


FULL = (
    ", or lower a `min_rate` that leaves no budget for the other edges of its worker or of the "
    "network"
)


def can_run(view: View) -> np.ndarray:
    """Return which edges can have a rate above zero (a mask), shape (m,).

    Those of a worker, or all, cannot where the least rates of others use up the budget, within the
    rounding that budgets are kept to.
    """
    running = view.usable & (view.least > 0)
    share, total = least_loads(view)
    if total is not None and total >= 1 - COMBINATORIAL:
        return running
    has_room = (share < 1 - COMBINATORIAL)[view.ends].all(axis=1)
    return running | (view.usable & has_room)


def least_loads(view: View) -> tuple[FloatArray, float | None]:
    """Return the share of each node's time that the least rates take, and of the total cost."""
    busy = busy_times(view, view.least)
    share = np.zeros(view.nodes) if view.concurrency is None else busy / view.concurrency
    total = None if view.total is None else float(view.cost @ view.least) / view.total
    return share, total


def exchanges_within(view: View, members: IntArray) -> float:
    """Return how many exchanges the least rates ask for at a time among some nodes."""
    inside = np.isin(view.ends, members).all(axis=1)
    return float((view.least * view.duration)[inside].sum())


def least_reason(instance: GossipRates, proof: LeastCertificate) -> Reason:
    """Return why the least rates leave no plan, naming the limit."""
    view, names = instance.view, instance.topology.names()
    if len(proof.members):
        count = len(proof.members)
        more = ", ..." if count > SHOWN else ""
        where = ", ".join(names[int(node)] for node in proof.members[:SHOWN]) + more
        asked, given = exchanges_within(view, proof.members), (count - 1) / 2
        field, what = "budget.matching", f"a round allows at most {given:g}"
        asks = f"{asked:.6g} exchanges at a time among these {count} workers"
    elif proof.node is not None and view.concurrency is not None:
        where = f"node {names[proof.node]}"
        field = "budget.matching" if view.is_matching else "budget.node"
        what = f"the worker's limit is {view.concurrency[proof.node]:g}"
        asks = f"{busy_times(view, view.least)[proof.node]:.6g} exchanges at a time of this worker"
    else:
        where, field, what = "all edges", "budget.total", f"the budget is {view.total:g}"
        asks = f"a total cost of {float(view.cost @ view.least):.6g}"
    return Reason(
        code="least-rates-over-budget",
        constraint="topology.edges.min_rate",
        where=where,
        message=f"`min_rate` alone requires {asks}, and by `{field}` {what}. Lower `min_rate` here"
        + ("" if field == "budget.matching" else f", or raise `{field}`"),
    )


SHOWN = 8
"""Nodes that are named."""


def check_least(instance: GossipRates, proof: LeastCertificate) -> CheckedBound:
    """Return whether the least rates exceed the named limit."""
    view = instance.view
    share, total = least_loads(view)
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
    return CheckedBound(bounds={}, infeasible=True, reasons=(least_reason(instance, proof),))


def edges_needed(view: View) -> int:
    """Return how many edges must be chosen to join what the fixed edges leave apart."""
    fixed = (view.least > 0) & view.usable
    return int(components(view.nodes, view.ends[fixed]).max())


def few_edges_reason(instance: GossipRates) -> Reason:
    """Return why the number of edges leaves no plan."""
    return Reason(
        code="edges-too-few",
        constraint="budget.edges",
        where=f"{instance.view.count} edges",
        message=f"connecting the network needs {edges_needed(instance.view)}; "
        "raise `edges` to that",
    )


def check_few(instance: GossipRates) -> CheckedBound:
    """Return whether fewer edges may be chosen than connecting the network needs."""
    view = instance.view
    if view.count is None or edges_needed(view) <= view.count:
        return refused("certificate-kind", "the edge budget is sufficient")
    return CheckedBound(bounds={}, infeasible=True, reasons=(few_edges_reason(instance),))
