"""Recovery of edge rates and dual certificates from an iterate of the interior-point method.

The iterate z holds the rates times a scale tau, which is its last entry. The dual matrix of the
eigenvalue constraint is factorised into an embedding of the nodes. The duals of the normalised
budget rows are converted to the units of the instance.
"""

from typing import Any, TypeVar

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import pseudo_inverse
from planner.models.gossip_rates.proofs.bounds import minimax_scale, squared_lengths, unscaled_terms
from planner.models.gossip_rates.proofs.certificate import (
    DualCertificate,
    EmbeddingCertificate,
    MessagesCertificate,
    RadiusCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.proofs.check import duals_of, with_bound
from planner.models.gossip_rates.proofs.duals import dual_terms
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.dual_solutions import (
    RANK_TOLERANCE,
    Proof,
    dual_fields,
    gram_factor,
)
from planner.solvers.gossip_rates.search.exact.definite_cone import LaplacianLmi
from planner.solvers.gossip_rates.search.exact.programs import RateModel

MIN_REFERENCE_SHARE = 1e-9
"""Lower limit on reference rates, relative to the largest."""

P = TypeVar("P", bound=DualCertificate)
SATURATION_TOLERANCE = 1e-9
"""Relative slack below which an odd set counts as saturated."""


def rates(view: NetworkView, model: RateModel, z: FloatArray) -> FloatArray:
    """Return the rates of a point, within the limits; weights for synchronous objectives."""
    by_edge = _on_edges(view, model, z[: len(model.used)])
    if model.min_eigenvalue is not None:
        return by_edge
    result: FloatArray = np.clip(by_edge / z[-1], view.min_rate, view.max_rate)
    return result


def _on_edges(view: NetworkView, model: RateModel, column: FloatArray) -> FloatArray:
    """Return per-variable values summed by edge; forbidden edges get zero."""
    return np.asarray(np.bincount(model.used, column, view.edges), dtype=np.float64)


def certificate(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...] = ()
) -> Proof | None:
    """Return the certificate that the multipliers make, `None` if they prove nothing."""
    proof = _dual_solution(view, model, z, sets)
    if sets and isinstance(proof, DualCertificate):
        proof = _with_saturated_sets(view, proof, sets)
    return with_bound(view, proof)


def _dual_solution(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...]
) -> Proof | None:
    """Return the certificate of the objective's kind, with its `value` not yet computed."""
    if model.min_eigenvalue is not None and model.eigenvalue is not None:
        return _radius(view, model, model.eigenvalue, model.min_eigenvalue)
    reference = _on_edges(view, model, z[: len(model.used)])
    # A reference must be positive on every usable edge, even one that a budget forces to zero.
    reference[view.usable] = np.maximum(
        reference[view.usable], MIN_REFERENCE_SHARE * float(reference.max())
    )
    if model.trace is not None:
        reference /= z[-1]
        duals = _budget_duals(view, model, sets, float(z[-1]) / float(model.trace.dual[0]))
        return ReferenceCertificate(value=0.0, reference=reference, **duals)
    assert model.eigenvalue is not None
    points = gram_factor(model.eigenvalue.dual)
    if model.resistance is None:
        return EmbeddingCertificate(
            value=0.0, points=points, **_budget_duals(view, model, sets, 1.0)
        )
    theta = _on_edges(view, model, model.resistance.dual)
    trace = float(np.trace(model.eigenvalue.dual))
    beta, duals = 1.0, _budget_duals(view, model, sets, 1 / trace)
    if view.objective == "fewest_messages":
        terms = unscaled_terms(view, points, theta, reference)
        if terms is None:
            return None
        used, (stretch, sensitivity, _) = view.usable, terms
        beta = minimax_scale((stretch / view.cost)[used], (sensitivity / view.cost)[used])
        duals = {}
    return MessagesCertificate(
        value=0.0, points=points, theta=theta, reference=reference, beta=beta, **duals
    )


def _budget_duals(
    view: NetworkView, model: RateModel, sets: tuple[IntArray, ...], scale: float
) -> dict[str, Any]:
    dual = np.zeros(0) if model.rows is None else model.rows.dual * scale
    return dual_fields(view, model.names, dual, sets)


def _radius(
    view: NetworkView, model: RateModel, upper: LaplacianLmi, lower: LaplacianLmi
) -> RadiusCertificate:
    """Return Z = X_- - X_+ split by its eigenvalues.

    The multiplier of r P - (P - L) >= 0 belongs to the largest eigenvalue of P - L.
    """
    values, vectors = np.linalg.eigh(upper.dual - lower.dual)
    threshold = RANK_TOLERANCE * float(np.abs(values).max())
    positive, negative = values > threshold, values < -threshold
    multiplier = np.zeros(0)
    if model.rows is not None:
        multiplier = np.array(model.rows.dual)
    return RadiusCertificate(
        value=0.0,
        positive=vectors[:, positive] * np.sqrt(values[positive]),
        negative=vectors[:, negative] * np.sqrt(-values[negative]),
        node_price=multiplier,
    )


def _with_saturated_sets(view: NetworkView, proof: P, sets: tuple[IntArray, ...]) -> P:
    """Return the certificate with duals for the odd sets that the minimum rates saturate.

    The program fixes the edges of such a set and omits its row, so the solver has no dual for it.
    """
    coefficient = _edge_coefficients(view, proof)
    if coefficient is None:
        return proof
    for nodes in sets:
        inside = np.isin(view.ends, nodes).all(axis=1)
        size = (len(nodes) - 1) / 2
        duals = duals_of(view, proof)
        if duals is None or view.duration @ (view.min_rate * inside) < size * (
            1 - SATURATION_TOLERANCE
        ):
            continue
        deficit = ((coefficient - dual_terms(view, duals)[0]) / view.duration)[inside & view.usable]
        if (multiplier := float(deficit.max(initial=0.0))) > 0:
            proof = _with_set(proof, nodes, multiplier)
    return proof


def _edge_coefficients(view: NetworkView, proof: DualCertificate) -> FloatArray | None:
    """Return each edge's coefficient in the linear function that the certificate bounds, (m,)."""
    if isinstance(proof, EmbeddingCertificate):
        return squared_lengths(proof.points, view.ends)
    if isinstance(proof, MessagesCertificate):
        terms = unscaled_terms(view, proof.points, proof.theta, proof.reference)
        return None if terms is None else terms.stretch + proof.beta**2 * terms.sensitivity
    if isinstance(proof, ReferenceCertificate):
        inverse = pseudo_inverse(view.nodes, view.ends, proof.reference)
        return squared_lengths(inverse, view.ends) / float(np.trace(inverse))
    return None


def _with_set(proof: P, nodes: IntArray, multiplier: float) -> P:
    before = proof.set_start if len(proof.set_start) else np.zeros(1, dtype=np.int64)
    return proof.model_copy(
        update={
            "set_price": np.append(proof.set_price, multiplier),
            "set_start": np.append(before, before[-1] + len(nodes)),
            "set_node": np.append(proof.set_node, nodes),
        }
    )
