"""Certificate verification: validates a dual solution and recomputes the bound that it claims.

A certificate either proves that an instance is infeasible, or bounds its objective. For a bound,
this module checks that the kind of certificate suits the objective, and that its arrays have valid
shapes and signs. It then recomputes the bound and compares it with the claimed `value`.

Some bounds hold only for plans that keep a certain set of edges; this set is the bound's scope.
A certificate's fields named `*_price` are the dual variables of the budget constraints.
"""

import itertools
import math
from collections.abc import Callable
from typing import cast

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import CheckedBound, Violation
from planner.models.base.refusals import refused
from planner.models.base.rounding import keeps_digits
from planner.models.gossip_rates.evaluation.slow_links import EVERY_EDGE, edge_scope, subgraph
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.proofs.bounds.embedding import (
    foster_gradient_bound,
    foster_messages_bound,
    mixing_bound,
)
from planner.models.gossip_rates.proofs.bounds.radius import radius_bound
from planner.models.gossip_rates.proofs.bounds.tangents import (
    gradient_bound,
    lagrangian_terms,
    messages_bound,
    resistance_bound,
)
from planner.models.gossip_rates.proofs.branch_tree import branch_certificate_bound
from planner.models.gossip_rates.proofs.certificate import (
    CasesCertificate,
    DualCertificate,
    EmbeddingCertificate,
    FewEdgesCertificate,
    GossipCertificate,
    LeastCertificate,
    MessagesCertificate,
    PiecesCertificate,
    RadiusCertificate,
    ReferenceCertificate,
    SubgraphCertificate,
    TreesCertificate,
)
from planner.models.gossip_rates.proofs.duals import BudgetDuals
from planner.models.gossip_rates.proofs.infeasible import (
    check_disconnected,
    check_few_edges,
    check_min_rates,
)
from planner.models.gossip_rates.proofs.normalisation import is_off_scale
from planner.models.gossip_rates.proofs.spanning_trees import check_trees
from planner.models.gossip_rates.view import NetworkView

# For the reference of error codes: each code with its meaning and an example.
CLAIMS = {
    "certificate-scale": (
        "Embedding points coincide, or their squares underflow or overflow.",
        "`points` of 1e-310",
    ),
}


VALUE_TOLERANCE = 1e-9
"""Relative difference allowed between a stored and a recomputed bound."""


def check_certificate(instance: GossipRates, certificate: GossipCertificate) -> CheckedBound:
    """Return what a certificate proves about an instance, recomputed without a solver.

    Violations have the codes `certificate-kind`, `certificate-shape`, `certificate-scale` and
    `certificate-value`.
    """
    view = instance.view

    # Three certificates prove infeasibility: the network is disconnected, the budget allows too few
    # edges, or the minimum rates exceed a budget.
    if isinstance(certificate, PiecesCertificate):
        return check_disconnected(instance, certificate)
    if isinstance(certificate, FewEdgesCertificate):
        return check_few_edges(instance)
    if isinstance(certificate, LeastCertificate):
        return check_min_rates(instance, certificate)

    # This bound is verified by enumerating all spanning trees.
    if isinstance(certificate, TreesCertificate):
        return check_trees(view, certificate)

    value = bound_of(view, certificate)
    if value is None and is_off_scale(view.nodes, certificate):
        where = "points that coincide, or whose squares underflow or overflow"
        return refused("certificate-scale", where)
    if value is None:
        where = f"`{certificate.kind}` proves nothing about `{view.objective}` here"
        return refused("certificate-kind", where)

    violations = []
    if not math.isclose(certificate.value, value, rel_tol=VALUE_TOLERANCE, abs_tol=0.0):
        where = f"value: claimed {certificate.value!r}, recomputed {value!r}"
        violations.append(
            Violation(code="certificate-value", constraint="certificate", where=where)
        )

    # A `MessagesCertificate` rests on the effective resistances of the edges, so it holds only for
    # plans that keep every edge. A `SubgraphCertificate` is the same for the edges that are not
    # `dropped`. The other bounds hold for all plans, which the scope `None` stands for.
    scope = None
    if isinstance(certificate, SubgraphCertificate):
        scope = edge_scope(instance, subgraph(view, certificate.dropped).usable)
    elif isinstance(certificate, MessagesCertificate):
        scope = EVERY_EDGE
    return CheckedBound(bounds={view.objective: value}, scope=scope, violations=tuple(violations))


def bound_of(view: NetworkView, certificate: GossipCertificate) -> float | None:
    """Return the bound that a certificate proves on the objective, or `None` for none."""
    checks: dict[type, Callable[..., float | None]] = {
        EmbeddingCertificate: _embedding,
        MessagesCertificate: _messages,
        SubgraphCertificate: _subgraph,
        ReferenceCertificate: _reference,
        RadiusCertificate: _radius,
        CasesCertificate: branch_certificate_bound,
    }
    try:
        with np.errstate(all="ignore"):
            value = checks[type(certificate)](view, certificate)
    except (ValueError, ArithmeticError):
        # A numerical failure proves nothing; `LinAlgError` is a `ValueError`.
        return None
    return value if value is not None and math.isfinite(value) else None


def with_bound[C: GossipCertificate](view: NetworkView, certificate: C | None) -> C | None:
    """Return the certificate with `value` set to the bound that it proves, or `None`."""
    if certificate is None:
        return None

    value = bound_of(view, certificate)
    if value is None:
        return None
    return cast("C", certificate.model_copy(update={"value": value}))


def duals_of(view: NetworkView, proof: DualCertificate) -> BudgetDuals | None:
    """Return the budget duals of a certificate; `None` if a sign, scale or shape is invalid."""
    by_node = (proof.node_price, proof.clock_price, proof.nic_price)
    arrays = (*by_node, proof.set_price)
    if min(proof.total_price, proof.count_price) < 0 or any((dual < 0).any() for dual in arrays):
        return None

    # Extreme values could underflow or overflow in the bound.
    scalars = np.array([proof.total_price, proof.count_price])
    if not all(keeps_digits(dual) for dual in (scalars, *arrays)):
        return None

    # A dual by node is empty if the nodes have no such limit.
    if any(len(dual) not in (0, view.nodes) for dual in by_node):
        return None
    sets = _odd_sets(view, proof)
    if sets is None:
        return None

    return BudgetDuals(
        total=proof.total_price,
        node=proof.node_price,
        sets=sets,
        count=proof.count_price,
        clock=proof.clock_price if len(proof.clock_price) else None,
        nic=proof.nic_price if len(proof.nic_price) else None,
    )


def _odd_sets(
    view: NetworkView, proof: DualCertificate
) -> tuple[tuple[IntArray, float], ...] | None:
    """Return the nodes and the dual of each odd-set constraint, or `None` if they are invalid."""
    if not len(proof.set_price):
        return ()

    # A set of 2k + 1 nodes has at most k exchanges at a time (Edmonds). These constraints hold only
    # if the exchanges run in rounds of matchings.
    if not view.is_matching:
        return None

    # Set i has the nodes nodes[start[i] : start[i + 1]].
    start, nodes = proof.set_start, proof.set_node
    if len(start) != len(proof.set_price) + 1 or start[-1] != len(nodes):
        return None

    sets = [np.unique(nodes[begin:end]) for begin, end in itertools.pairwise(start.tolist())]
    if any(len(members) % 2 == 0 for members in sets):
        return None
    return tuple(zip(sets, proof.set_price.tolist(), strict=True))


def _embedding(view: NetworkView, proof: EmbeddingCertificate) -> float | None:
    """Return the bound that an embedding of the nodes proves, for plans with any set of edges.

    The embedding gives each node a point, and bounds the Laplacian's second eigenvalue lambda_2 by
    a Rayleigh quotient. Where the objective also has resistances, Foster's theorem bounds those.
    """
    duals = duals_of(view, proof)
    if duals is None or len(proof.points) != view.nodes:
        return None

    if view.objective in ("fastest_mixing", "edge_selection"):
        return mixing_bound(view, proof.points, duals)
    if view.objective == "gradient_rate":
        return foster_gradient_bound(view, proof.points)
    if view.objective == "fewest_messages":
        return foster_messages_bound(view, proof.points)
    return None


def _messages(view: NetworkView, proof: MessagesCertificate) -> float | None:
    """Return the Lagrangian bound of accelerated gossip, for plans that keep every usable edge.

    Its two objectives depend on lambda_2 and on the largest effective resistance of an edge. The
    `points` bound lambda_2. The largest resistance is at least the mean with the edge weights
    `theta`, which is taken at the rates `reference`. `beta` weighs one term against the other.
    """
    shapes_match = proof.theta.shape == proof.reference.shape == (view.edges,)
    duals = duals_of(view, proof)
    if not shapes_match or duals is None or len(proof.points) != view.nodes:
        return None

    dense = proof.inverse == "whole"  # Otherwise sparse factors give just the entries needed.
    terms = lagrangian_terms(view, proof.points, proof.theta, proof.reference, dense=dense)
    if terms is None or not (proof.beta > 0 and terms.resistance > 0):
        return None

    if view.objective == "gradient_rate":
        return gradient_bound(view, terms, proof.beta, duals)
    if view.objective == "fewest_messages":
        return messages_bound(view, terms, proof.beta)
    return None


def _subgraph(view: NetworkView, proof: SubgraphCertificate) -> float | None:
    """Return the bound of `_messages` without the dropped edges, which must have no `min_rate`."""
    may_drop = np.isin(proof.dropped, np.flatnonzero(view.min_rate == 0)).all()
    return _messages(subgraph(view, proof.dropped), proof) if may_drop else None


def _reference(view: NetworkView, proof: ReferenceCertificate) -> float | None:
    """Return the bound on the total resistance, from its gradient at the reference rates."""
    duals = duals_of(view, proof)
    if duals is None or proof.reference.shape != (view.edges,):
        return None
    if view.objective != "total_resistance":
        return None
    return resistance_bound(view, proof.reference, duals)


def _radius(view: NetworkView, proof: RadiusCertificate) -> float | None:
    """Return the bound on the convergence factor of synchronous averaging."""
    if view.objective not in SYNCHRONOUS:
        return None

    # Only `fmmc` (fastest mixing Markov chain) limits the sum of the weights at each node, and so
    # has node duals.
    expected_duals = view.nodes if view.objective == "fmmc" else 0
    if len(proof.node_price) != expected_duals:
        return None
    return radius_bound(view, proof.positive, proof.negative, proof.node_price)
