"""Certificate verification: validates a dual solution and recomputes the bound that it claims."""

import itertools
import math
from collections.abc import Callable
from typing import TypeVar, cast

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import CheckedBound, Violation
from planner.models.base.refusals import refused
from planner.models.base.rounding import keeps_digits
from planner.models.gossip_rates.evaluation.slow_links import EVERY_EDGE, edge_scope, subgraph
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.proofs.bounds import (
    foster_gradient_bound,
    foster_messages_bound,
    gradient_bound,
    lagrangian_terms,
    messages_bound,
    mixing_bound,
    radius_bound,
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

CLAIMS = {
    "certificate-scale": (
        "Embedding points coincide, or their squares underflow or overflow.",
        "`points` of 1e-310",
    ),
}

C = TypeVar("C", bound=GossipCertificate)

VALUE_TOLERANCE = 1e-9
"""Relative difference allowed between a stored and a recomputed bound."""


def check_certificate(instance: GossipRates, certificate: GossipCertificate) -> CheckedBound:
    """Return what a certificate proves about an instance, recomputed without a solver.

    Violations have the codes `certificate-kind`, `certificate-shape`, `certificate-scale` and
    `certificate-value`.
    """
    view = instance.view
    if isinstance(certificate, PiecesCertificate):
        return check_disconnected(instance, certificate)
    if isinstance(certificate, FewEdgesCertificate):
        return check_few_edges(instance)
    if isinstance(certificate, LeastCertificate):
        return check_min_rates(instance, certificate)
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
    scope = EVERY_EDGE if isinstance(certificate, MessagesCertificate) else None
    if isinstance(certificate, SubgraphCertificate):
        scope = edge_scope(instance, subgraph(view, certificate.dropped).usable)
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


def with_bound(view: NetworkView, certificate: C | None) -> C | None:
    """Return the certificate with `value` set to the bound that it proves, or `None`."""
    if certificate is None or (value := bound_of(view, certificate)) is None:
        return None
    return cast("C", certificate.model_copy(update={"value": value}))


def duals_of(view: NetworkView, proof: DualCertificate) -> BudgetDuals | None:
    """Return the budget duals of a certificate; `None` if a sign, scale or shape is invalid."""
    by_node = (proof.node_price, proof.clock_price, proof.nic_price)
    duals = (*by_node, proof.set_price)
    if min(proof.total_price, proof.count_price) < 0 or any((dual < 0).any() for dual in duals):
        return None
    scalars = np.array([proof.total_price, proof.count_price])
    if not all(keeps_digits(dual) for dual in (scalars, *duals)):
        return None
    if any(len(dual) not in (0, view.nodes) for dual in by_node):
        return None
    if (sets := _odd_sets(view, proof)) is None:
        return None
    clock = proof.clock_price if len(proof.clock_price) else None
    nic = proof.nic_price if len(proof.nic_price) else None
    return BudgetDuals(proof.total_price, proof.node_price, sets, proof.count_price, clock, nic)


def _odd_sets(
    view: NetworkView, proof: DualCertificate
) -> tuple[tuple[IntArray, float], ...] | None:
    """Return the odd sets with their duals; `None` if malformed, or if rounds are not required."""
    if not len(proof.set_price):
        return ()
    start, node = proof.set_start, proof.set_node
    if not view.is_matching or len(start) != len(proof.set_price) + 1 or start[-1] != len(node):
        return None
    sets = [np.unique(node[a:b]) for a, b in itertools.pairwise(start.tolist())]
    if any(len(members) % 2 == 0 for members in sets):
        return None
    return tuple(zip(sets, proof.set_price.tolist(), strict=True))


def _embedding(view: NetworkView, proof: EmbeddingCertificate) -> float | None:
    duals = duals_of(view, proof)
    if duals is None or len(proof.points) != view.nodes:
        return None
    if view.objective in ("fastest_mixing", "edge_selection"):
        return mixing_bound(view, proof.points, duals)
    if view.objective == "gradient_rate":
        return foster_gradient_bound(view, proof.points)
    return (
        foster_messages_bound(view, proof.points) if view.objective == "fewest_messages" else None
    )


def _messages(view: NetworkView, proof: MessagesCertificate) -> float | None:
    shapes_match = proof.theta.shape == proof.reference.shape == (view.edges,)
    duals = duals_of(view, proof)
    if not shapes_match or duals is None or len(proof.points) != view.nodes:
        return None
    dense = proof.inverse == "whole"
    terms = lagrangian_terms(view, proof.points, proof.theta, proof.reference, dense=dense)
    if terms is None or not (proof.beta > 0 and terms.resistance > 0):
        return None
    arguments = (view, terms, proof.beta)
    if view.objective == "gradient_rate":
        return gradient_bound(*arguments, duals)
    return messages_bound(*arguments) if view.objective == "fewest_messages" else None


def _subgraph(view: NetworkView, proof: SubgraphCertificate) -> float | None:
    may_drop = np.isin(proof.dropped, np.flatnonzero(view.min_rate == 0)).all()
    return _messages(subgraph(view, proof.dropped), proof) if may_drop else None


def _reference(view: NetworkView, proof: ReferenceCertificate) -> float | None:
    duals = duals_of(view, proof)
    fits = duals is not None and proof.reference.shape == (view.edges,)
    if not fits or duals is None or view.objective != "total_resistance":
        return None
    return resistance_bound(view, proof.reference, duals)


def _radius(view: NetworkView, proof: RadiusCertificate) -> float | None:
    if view.objective not in SYNCHRONOUS or len(proof.node_price) not in (0, view.nodes):
        return None
    if (view.objective == "fmmc") != bool(len(proof.node_price)):
        return None
    return radius_bound(view, proof.positive, proof.negative, proof.node_price)
