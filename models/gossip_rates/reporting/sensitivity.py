"""Sensitivity analysis: the share of a certificate's bound that each limit accounts for.

The bound is proportional to a sum of dual variables times their limits. A limit's *share* of that
sum is an elasticity: relaxing the limit by 1 % improves the bound by `share` %.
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

    # The dual of an edge's own limit is its reduced cost: that of `max_rate` if the edge is worth
    # more than the budgets that it uses, and that of `min_rate` if less.
    dual_cost, dual_value = dual_terms(view, duals)
    reduced_cost = coefficient - dual_cost
    stated_max_rate = np.where(view.max_rate < NO_LIMIT, view.max_rate, 0)
    max_rate_term = np.maximum(reduced_cost, 0) * stated_max_rate
    min_rate_term = np.maximum(-reduced_cost, 0) * view.min_rate
    bound = dual_value + max_rate_term.sum() - min_rate_term.sum()

    # If these rates are far from attaining the bound, its duals describe some other plan.
    if not math.isclose(bound, coefficient @ rate, rel_tol=SLACKNESS_TOLERANCE):
        return None

    def node_shares(dual: FloatArray, limit: FloatArray | float | None) -> FloatArray:
        if limit is None or not len(dual):
            return np.zeros(view.nodes)
        return np.asarray(dual * limit / bound)

    # An odd-set constraint limits the pairs within a set of nodes, which divide its share equally.
    concurrency = node_shares(proof.node_price, view.concurrency)
    for nodes, dual in duals.sets:
        max_pairs = len(nodes) // 2
        concurrency[nodes] += dual * max_pairs / len(nodes) / bound

    return Shares(
        total=duals.total * (view.total or 0) / bound,
        concurrency=concurrency,
        clock=node_shares(proof.clock_price, view.clock),
        nic=node_shares(proof.nic_price, 1),
        max_rate=max_rate_term / bound,
        min_rate=min_rate_term / bound,
    )


def _coefficients(view: NetworkView, proof: DualCertificate) -> FloatArray | None:
    """Return each edge's coefficient (m,) in the certificate's linearised objective, if any."""
    if isinstance(proof, EmbeddingCertificate) and view.objective == "fastest_mixing":
        return squared_lengths(proof.points, view.ends)

    if isinstance(proof, MessagesCertificate):
        dense = proof.inverse == "whole"
        terms = lagrangian_terms(view, proof.points, proof.theta, proof.reference, dense=dense)
        if terms is None:
            return None
        coefficient, _ = inequality_sides(terms, proof.beta)
        return coefficient

    if isinstance(proof, ReferenceCertificate):  # It bounds the total resistance by a tangent.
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
        nic=reached(nic_loads(view, rate), 1),
        max_rate=reached(rate, view.max_rate) * view.usable,
        min_rate=np.zeros(view.edges),
    )
