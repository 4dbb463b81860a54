"""Infeasibility detection, which every method runs first, with a certificate for each cause."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.laplacian.matrices import components
from planner.models.gossip_rates.proofs.certificate import (
    FewEdgesCertificate,
    LeastCertificate,
    PiecesCertificate,
)
from planner.models.gossip_rates.proofs.infeasible import (
    available_edges,
    disconnected_reason,
    edges_needed,
    exchanges_within,
    few_edges_reason,
    min_rate_loads,
    min_rates_reason,
)
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Answer

ROUNDING = 1e-9
MAX_SEPARATION_NODES = 200
"""Nodes with minimum rates up to which odd sets are looked for."""


def prove_infeasible(instance: GossipRates) -> Answer | None:
    """Return the proof that there is no plan, or `None`.

    The causes are minimum rates that exceed a budget, a disconnected graph, and too small an edge
    budget.
    """
    view = instance.view
    share, total = min_rate_loads(view)
    node = int(share.argmax())
    if total is not None and total > 1 + ROUNDING:
        return _min_rates_answer(instance, LeastCertificate())
    if share[node] > 1 + ROUNDING:
        return _min_rates_answer(instance, LeastCertificate(node=node))
    if (members := _overloaded_odd_set(view)) is not None:
        return _min_rates_answer(instance, LeastCertificate(members=members))
    label = components(view.nodes, view.ends[available_edges(view)])
    if label.max() > 0:
        proof = PiecesCertificate(side=np.flatnonzero(label == 0))
        return Answer(infeasible=True, certificate=proof, reasons=(disconnected_reason(instance),))
    if view.max_edges is not None and edges_needed(view) > view.max_edges:
        few = FewEdgesCertificate()
        return Answer(infeasible=True, certificate=few, reasons=(few_edges_reason(instance),))
    return None


def _overloaded_odd_set(view: NetworkView) -> IntArray | None:
    """Return an odd set whose minimum rates do not fit into matchings, or `None`.

    The matching polytope is down-closed, so it suffices to test the minimum rates.
    """
    busy = np.unique(view.ends[view.min_rate > 0])
    if not view.is_matching or not 2 < len(busy) <= MAX_SEPARATION_NODES:
        return None
    from planner.solvers.gossip_rates.common.matchings.odd_sets import violated_sets

    violated = violated_sets(view, view.min_rate * view.duration)
    return violated[0] if violated and _excess(view, violated[0]) > ROUNDING else None


def _excess(view: NetworkView, members: IntArray) -> float:
    return 2 * exchanges_within(view, members) / (len(members) - 1) - 1


def _min_rates_answer(instance: GossipRates, proof: LeastCertificate) -> Answer:
    reason = min_rates_reason(instance, proof)
    return Answer(infeasible=True, certificate=proof, reasons=(reason,))
