"""Re-checks certificates: every bound is computed anew, nothing in them is believed."""

import itertools
import math
from collections.abc import Callable

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import CheckedBound, Violation
from planner.models.base.refusals import refused
from planner.models.base.rounding import keeps_digits
from planner.models.gossip_rates.certificate import (
    CasesCertificate,
    EmbeddingCertificate,
    FewEdgesCertificate,
    GossipCertificate,
    LeastCertificate,
    MessagesCertificate,
    PiecesCertificate,
    Priced,
    RadiusCertificate,
    ReferenceCertificate,
    TreesCertificate,
)
from planner.models.gossip_rates.evaluation.evaluate import EVERY_EDGE
from planner.models.gossip_rates.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.proofs.bounds import (
    ceiling_of_gradient_rate,
    floor_of_messages,
    gradient_bound,
    messages_bound,
    mixing_bound,
    radius_bound,
    resistance_bound,
    terms_of,
)
from planner.models.gossip_rates.proofs.cases import cases_bound
from planner.models.gossip_rates.proofs.infeasible import check_few, check_least, check_pieces
from planner.models.gossip_rates.proofs.prices import Prices
from planner.models.gossip_rates.proofs.scale import is_off_scale
from planner.models.gossip_rates.proofs.spanning_trees import check_trees
from planner.models.gossip_rates.view import View

CLAIMS = {
    "certificate-scale": (
        "Embedding points coincide, or their squares underflow or overflow.",
        "`points` of 1e-310",
    ),
}

AGREES = 1e-9
"""Relative difference allowed between a stored and a recomputed bound."""


def check_certificate(instance: GossipRates, certificate: GossipCertificate) -> CheckedBound:
    """Return what a certificate proves about an instance, recomputed without a solver.

    Violations have the codes `certificate-kind`, `certificate-shape`, `certificate-scale` and
    `certificate-value`.
    """
    view = instance.view
    if isinstance(certificate, PiecesCertificate):
        return check_pieces(instance, certificate)
    if isinstance(certificate, FewEdgesCertificate):
        return check_few(instance)
    if isinstance(certificate, LeastCertificate):
        return check_least(instance, certificate)
    if isinstance(certificate, TreesCertificate):
        return check_trees(view, certificate)
    value = bound_of(view, certificate)
    if value is None and is_off_scale(view.nodes, certificate):
        where = "points that coincide, or whose squares underflow or overflow"
        return refused("certificate-scale", where)
    if value is None:
        where = f"`{certificate.kind}` proves nothing about `{view.objective}` here"
        return refused("certificate-kind", where)
    faults = []
    if not math.isclose(certificate.value, value, rel_tol=AGREES, abs_tol=0.0):
        where = f"value: claimed {certificate.value!r}, recomputed {value!r}"
        faults.append(Violation(code="certificate-value", constraint="certificate", where=where))
    scope = EVERY_EDGE if isinstance(certificate, MessagesCertificate) else None
    return CheckedBound(bounds={view.objective: value}, scope=scope, violations=tuple(faults))


def bound_of(view: View, certificate: GossipCertificate) -> float | None:
    """Return the bound that a certificate proves on the objective, or `None` for none."""
    checks: dict[type, Callable[..., float | None]] = {
        EmbeddingCertificate: _embedding,
        MessagesCertificate: _messages,
        ReferenceCertificate: _reference,
        RadiusCertificate: _radius,
        CasesCertificate: cases_bound,
    }
    try:
        with np.errstate(all="ignore"):
            value = checks[type(certificate)](view, certificate)
    except (ValueError, ArithmeticError):
        # Numbers that floating point cannot follow prove nothing; `LinAlgError` is a `ValueError`.
        return None
    return value if value is not None and math.isfinite(value) else None


def prices_of(view: View, proof: Priced) -> Prices | None:
    """Return the prices of a certificate; `None` where they do not fit the instance."""
    prices = (proof.node_price, proof.clock_price, proof.set_price)
    if min(proof.total_price, proof.count_price) < 0 or any((price < 0).any() for price in prices):
        return None
    levels = np.array([proof.total_price, proof.count_price])
    if not all(keeps_digits(price) for price in (levels, *prices)):
        return None
    if any(len(price) not in (0, view.nodes) for price in (proof.node_price, proof.clock_price)):
        return None
    if (sets := _odd_sets(view, proof)) is None:
        return None
    clock = proof.clock_price if len(proof.clock_price) else None
    return Prices(proof.total_price, proof.node_price, sets, proof.count_price, clock)


def _odd_sets(view: View, proof: Priced) -> tuple[tuple[IntArray, float], ...] | None:
    """Return the priced odd sets; `None` where they are none or the rounds are no matchings."""
    if not len(proof.set_price):
        return ()
    start, node = proof.set_start, proof.set_node
    if not view.is_matching or len(start) != len(proof.set_price) + 1 or start[-1] != len(node):
        return None
    sets = [np.unique(node[a:b]) for a, b in itertools.pairwise(start.tolist())]
    if any(len(found) % 2 == 0 for found in sets):
        return None
    return tuple(zip(sets, proof.set_price.tolist(), strict=True))


def _embedding(view: View, proof: EmbeddingCertificate) -> float | None:
    prices = prices_of(view, proof)
    if prices is None or len(proof.points) != view.nodes:
        return None
    if view.objective in ("fastest_mixing", "edge_selection"):
        return mixing_bound(view, proof.points, prices)
    if view.objective == "gradient_rate":
        return ceiling_of_gradient_rate(view, proof.points)
    return floor_of_messages(view, proof.points) if view.objective == "fewest_messages" else None


def _messages(view: View, proof: MessagesCertificate) -> float | None:
    columns = proof.theta.shape == proof.reference.shape == (view.edges,)
    prices = prices_of(view, proof)
    if not columns or prices is None or len(proof.points) != view.nodes:
        return None
    whole = proof.inverse == "whole"
    terms = terms_of(view, proof.points, proof.theta, proof.reference, whole=whole)
    if terms is None or not (proof.beta > 0 and terms.resistance > 0):
        return None
    numbers = (view, terms, proof.beta)
    if view.objective == "gradient_rate":
        return gradient_bound(*numbers, prices)
    return messages_bound(*numbers) if view.objective == "fewest_messages" else None


def _reference(view: View, proof: ReferenceCertificate) -> float | None:
    prices = prices_of(view, proof)
    fits = prices is not None and proof.reference.shape == (view.edges,)
    if not fits or prices is None or view.objective != "total_resistance":
        return None
    return resistance_bound(view, proof.reference, prices)


def _radius(view: View, proof: RadiusCertificate) -> float | None:
    if view.objective not in SYNCHRONOUS or len(proof.node_price) not in (0, view.nodes):
        return None
    if (view.objective == "fmmc") != bool(len(proof.node_price)):
        return None
    return radius_bound(view, proof.positive, proof.negative, proof.node_price)
