"""Sensitivity analysis: the share of a certificate's bound that each limit accounts for.

A certificate linearises the objective as c^T w in the rates w. With duals y of the budgets A w <= b
and the reduced costs r = c - A^T y, its bound follows from

    c^T w  <=  b^T y + max(r, 0)^T max_rate - max(-r, 0)^T min_rate.

A limit's *share* of this sum is an elasticity: relaxing it by 1 % improves the bound by `share` %.
"""

import math
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.evaluation.constraints import calls_made, nic_loads, node_loads
from planner.models.gossip_rates.evaluation.slow_links import subgraph
from planner.models.gossip_rates.input.columns import NO_LIMIT
from planner.models.gossip_rates.laplacian.resistances.trace import trace_sensitivities
from planner.models.gossip_rates.proofs.bounds.embedding import squared_lengths
from planner.models.gossip_rates.proofs.bounds.tangents import inequality_sides, lagrangian_terms
from planner.models.gossip_rates.proofs.certificate import (
    DualCertificate,
    EmbeddingCertificate,
    GossipCertificate,
    MessagesCertificate,
    ReferenceCertificate,
    SubgraphCertificate,
)
from planner.models.gossip_rates.proofs.check import duals_of
from planner.models.gossip_rates.proofs.duals import dual_terms
from planner.models.gossip_rates.view import NetworkView

BINDING_TOLERANCE = 1e-6
"""Relative distance from a limit at which it counts as reached."""
SLACKNESS_TOLERANCE = 0.1
"""Relative error in complementary slackness up to which the duals describe a plan."""
_MAX_NIC_UTILISATION = 1


class Shares(NamedTuple):
    """The share of the total budget, of each node's limits (n,) and of each edge's (m,)."""

    total: float
    concurrency: FloatArray
    clock: FloatArray
    nic: FloatArray
    max_rate: FloatArray
    min_rate: FloatArray


def priced_shares(
    view: NetworkView, rate: FloatArray, proof: GossipCertificate | None
) -> Shares | None:
    """Return the shares by a certificate; `None` if it has no duals that suit these rates."""
    if not isinstance(proof, DualCertificate):
        return None
    if isinstance(proof, SubgraphCertificate):
        view = subgraph(view, proof.dropped)
    duals = duals_of(view, proof)
    coefficient = _coefficients(view, proof)
    if duals is None or coefficient is None:
        return None

    edge_costs, budgets_term = dual_terms(view, duals)  # A^T y and b^T y.
    reduced_cost = coefficient - edge_costs
    stated_max_rate = np.where(view.max_rate < NO_LIMIT, view.max_rate, 0)
    max_rate_term = np.maximum(reduced_cost, 0) * stated_max_rate
    min_rate_term = np.maximum(-reduced_cost, 0) * view.min_rate
    bound = budgets_term + max_rate_term.sum() - min_rate_term.sum()

    # If these rates are far from attaining the bound, its duals describe some other plan.
    if not math.isclose(bound, coefficient @ rate, rel_tol=SLACKNESS_TOLERANCE):
        return None

    def node_shares(dual: FloatArray | None, limit: FloatArray | float | None) -> FloatArray:
        if limit is None or dual is None or not len(dual):
            return np.zeros(view.nodes)
        return np.asarray(dual * limit / bound)

    # An odd-set constraint limits the pairs within a set of nodes, which divide its share equally.
    concurrency = node_shares(duals.node, view.concurrency)
    for nodes, dual in duals.sets:
        max_pairs = len(nodes) // 2
        concurrency[nodes] += dual * max_pairs / len(nodes) / bound

    return Shares(
        total=duals.total * (view.total or 0) / bound,
        concurrency=concurrency,
        clock=node_shares(duals.clock, view.clock),
        nic=node_shares(duals.nic, _MAX_NIC_UTILISATION),
        max_rate=max_rate_term / bound,
        min_rate=min_rate_term / bound,
    )


def _coefficients(view: NetworkView, proof: DualCertificate) -> FloatArray | None:
    """Return c (m,), on the scale of the certificate's duals; `None` if it has no such form."""
    # For lambda_2, c is the edge's squared length in the certificate's embedding of the nodes.
    if isinstance(proof, EmbeddingCertificate) and view.objective == "fastest_mixing":
        return squared_lengths(proof.points, view.ends)

    # For lambda_2 / R_max, add beta^2 times the edge's effect on the theta-weighted mean of R_e.
    if isinstance(proof, MessagesCertificate):
        dense = proof.inverse == "whole"  # All of L^+ is computed, instead of sparse factors.
        terms = lagrangian_terms(view, proof.points, proof.theta, proof.reference, dense=dense)
        if terms is None:
            return None
        coefficient, _ = inequality_sides(terms, proof.beta)
        return coefficient

    # For the total resistance, c is the gradient of -log tr L^+ at the reference rates.
    if isinstance(proof, ReferenceCertificate):
        usable = view.usable
        gradient = np.zeros(view.edges)
        trace, gradient[usable] = trace_sensitivities(
            view.nodes, view.ends[usable], proof.reference[usable]
        )
        return gradient / trace
    return None


def reached_limits(view: NetworkView, rate: FloatArray, calls: FloatArray) -> Shares:
    """Return 1 for each upper limit that a plan reaches and 0 for the rest, in place of shares."""

    def reached(load: FloatArray, limit: FloatArray | float | None) -> FloatArray:
        threshold = np.inf if limit is None else limit * (1 - BINDING_TOLERANCE)
        return np.where(load >= threshold, 1.0, 0.0)

    wake_ups = calls_made(view, rate, calls) if len(calls) else np.zeros(view.nodes)
    return Shares(
        total=float(reached(view.cost @ rate, view.total)),
        concurrency=reached(node_loads(view, rate), view.concurrency),
        clock=reached(wake_ups, view.clock),
        nic=reached(nic_loads(view, rate), _MAX_NIC_UTILISATION),
        max_rate=reached(rate, view.max_rate) * view.usable,
        min_rate=np.zeros(view.edges),
    )
