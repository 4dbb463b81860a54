"""Sensitivity analysis: how much of a certificate's bound is due to each limit on the rates.

A certificate bounds the objective through a linear function c^T w of the rates w, so c_e is the
value of a unit of rate on edge e. It also has duals y of the budgets A w <= b. With the reduced
costs r = c - A^T y, LP duality gives

    c^T w  <=  b^T y + max(r, 0)^T max_rate - max(-r, 0)^T min_rate.

The right side has one term for each limit. That term, divided by the whole side, is the limit's
*share*. Relaxing a limit with a share of 0.3 by 1 % improves the bound by about 0.3 %.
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
from planner.models.gossip_rates.proofs.bounds.tangents import lagrangian_terms
from planner.models.gossip_rates.proofs.certificate import (
    DualCertificate,
    EmbeddingCertificate,
    GossipCertificate,
    MessagesCertificate,
    ReferenceCertificate,
    SubgraphCertificate,
)
from planner.models.gossip_rates.proofs.check import duals_of
from planner.models.gossip_rates.proofs.duals import BudgetDuals, dual_terms
from planner.models.gossip_rates.view import NetworkView

BINDING_TOLERANCE = 1e-6
"""Relative distance from a limit at which it counts as reached."""
SLACKNESS_TOLERANCE = 0.1
"""Relative gap between the two sides above, up to which the duals describe a plan."""
_MAX_NIC_UTILISATION = 1


class Shares(NamedTuple):
    """The share of the total budget, of each node's limits (n,) and of each edge's (m,)."""

    total: float
    concurrency: FloatArray
    clock: FloatArray
    nic: FloatArray
    max_rate: FloatArray
    min_rate: FloatArray


def dual_shares(
    view: NetworkView, rate: FloatArray, proof: GossipCertificate | None
) -> Shares | None:
    """Return each limit's share of a proof's bound; `None` without duals that suit these rates."""
    if not isinstance(proof, DualCertificate):
        return None
    if isinstance(proof, SubgraphCertificate):  # Its bound holds only without the dropped edges.
        view = subgraph(view, proof.dropped)
    duals = duals_of(view, proof)
    edge_values = _edge_values(view, proof)
    if duals is None or edge_values is None:
        return None

    edge_costs, budgets_term = dual_terms(view, duals)  # A^T y and b^T y.
    reduced_cost = edge_values - edge_costs
    stated_max_rate = np.where(view.max_rate < NO_LIMIT, view.max_rate, 0)
    max_rate_term = np.maximum(reduced_cost, 0) * stated_max_rate
    min_rate_term = np.maximum(-reduced_cost, 0) * view.min_rate
    bound = budgets_term + max_rate_term.sum() - min_rate_term.sum()

    # If these rates are far from attaining the bound, its duals describe some other plan.
    if not math.isclose(bound, edge_values @ rate, rel_tol=SLACKNESS_TOLERANCE):
        return None

    return Shares(
        total=duals.total * (view.total or 0) / bound,
        concurrency=_concurrency_shares(view, duals, bound),
        clock=_node_terms(view, duals.clock, view.clock) / bound,
        nic=_node_terms(view, duals.nic, _MAX_NIC_UTILISATION) / bound,
        max_rate=max_rate_term / bound,
        min_rate=min_rate_term / bound,
    )


def _edge_values(view: NetworkView, proof: DualCertificate) -> FloatArray | None:
    """Return c (m,), on the scale of the certificate's duals; `None` if it gives no shares."""
    if isinstance(proof, EmbeddingCertificate):
        return _connectivity_values(view, proof)
    if isinstance(proof, MessagesCertificate):
        return _connectivity_per_resistance_values(view, proof)
    if isinstance(proof, ReferenceCertificate):
        return _total_resistance_values(view, proof)
    return None


def _connectivity_values(view: NetworkView, proof: EmbeddingCertificate) -> FloatArray | None:
    """Return c for lambda_2: each edge's squared length, with the nodes at the proof's points."""
    # Only `fastest_mixing` maximises lambda_2 over continuous rates. For the other objectives, an
    # embedding bounds a relaxation, or does not use the duals.
    if view.objective != "fastest_mixing":
        return None
    return squared_lengths(proof.points, view.ends)


def _connectivity_per_resistance_values(
    view: NetworkView, proof: MessagesCertificate
) -> FloatArray | None:
    """Return c for lambda_2 / R_max, which is c_e = h_e + beta^2 s_e; `LagrangianTerms` derives it.

    - h_e is the edge's value for lambda_2: its normalised squared length between the `points`.
    - s_e is its value for R_max: how fast its rate lowers a mean of all edges' resistances. That
      mean has the weights `theta`, and is differentiated at the rates `reference`.
    - `beta` balances the two.
    """
    uses_dense_inverse = proof.inverse == "whole"
    terms = lagrangian_terms(
        view, proof.points, proof.theta, proof.reference, dense=uses_dense_inverse
    )
    return None if terms is None else terms.rate_coefficients(proof.beta)


def _total_resistance_values(view: NetworkView, proof: ReferenceCertificate) -> FloatArray:
    """Return c for the total resistance: the gradient of -log tr L^+ at the rates `reference`."""
    usable = view.usable
    trace, decrease_per_rate = trace_sensitivities(
        view.nodes, view.ends[usable], proof.reference[usable]
    )
    values = np.zeros(view.edges)
    values[usable] = decrease_per_rate / trace
    return values


def _concurrency_shares(view: NetworkView, duals: BudgetDuals, bound: float) -> FloatArray:
    """Return the share (n,) of each node's limit on simultaneous exchanges."""
    shares = _node_terms(view, duals.node, view.concurrency) / bound

    # Plans of matchings have further constraints: an odd set of nodes, say 5, holds at most 2 pairs
    # at once. This follows from each node having one peer, so they divide the set's share equally.
    for nodes, dual in duals.sets:
        max_pairs = len(nodes) // 2
        shares[nodes] += dual * max_pairs / len(nodes) / bound
    return shares


def _node_terms(
    view: NetworkView, dual: FloatArray | None, limit: FloatArray | float | None
) -> FloatArray:
    """Return each node's term (n,) of b^T y for one kind of limit; zeros if there is none."""
    if limit is None or dual is None or not len(dual):
        return np.zeros(view.nodes)
    return np.asarray(dual * limit)


def reached_limits(view: NetworkView, rate: FloatArray, calls: FloatArray) -> Shares:
    """Return a substitute for `dual_shares`: 1 for each upper limit that is reached, else 0."""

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
