"""Recovery of edge rates and dual certificates from an iterate of the interior-point method.

The program (`RateModel`) fixes the objective at 1, and minimises the factor tau by which the
budgets must grow to allow that. Its iterate z holds the rates times tau, and tau as its last entry.
For a synchronous mixing matrix, z holds the unscaled weights and the spectral radius instead.

A certificate is a dual solution from which a bound is recomputed without a solver. It bounds the
objective through a linear function of the rates, which has one coefficient per edge. The duals of
the budgets bound that function in turn, provided that they cover the coefficients: the dual cost of
an edge, which is its use of the budgets weighted by their duals, must reach its coefficient.

The kind of certificate depends on the objective:

- For the algebraic connectivity lambda_2, an `EmbeddingCertificate` has one point per node, from a
  factorisation of the dual matrix of the eigenvalue constraint. An edge's coefficient is its
  squared length among the points, called its stretch.
- For the total resistance, a `ReferenceCertificate` has reference rates at which the objective is
  linearised. An edge's coefficient is the relative fall of the objective per unit of its rate.
- For lambda_2 over the largest edge resistance, a `MessagesCertificate` has both points and
  reference rates, and weights theta that define a mean of the edge resistances. The fall of this
  mean per unit of an edge's rate is called its sensitivity. An edge's coefficient is
  stretch + beta^2 sensitivity, where the factor beta balances the two terms.
- For the spectral radius, a `RadiusCertificate` has the dual matrices of both ends of the spectrum.

`sets` are the node sets of odd size whose constraints the model has, for rounds of matchings.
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
SATURATION_TOLERANCE = 1e-9
"""Relative slack below which an odd set counts as saturated."""

P = TypeVar("P", bound=DualCertificate)


def rates(view: NetworkView, model: RateModel, z: FloatArray) -> FloatArray:
    """Return the rates or mixing weights of an iterate, shape (m,), within each edge's limits."""
    by_edge = _on_edges(view, model, z[: len(model.used)])
    # Only the model of a synchronous mixing matrix limits the smallest eigenvalue.
    is_mixing_matrix = model.min_eigenvalue is not None
    if is_mixing_matrix:
        return by_edge
    tau = z[-1]
    result: FloatArray = np.clip(by_edge / tau, view.min_rate, view.max_rate)
    return result


def _on_edges(view: NetworkView, model: RateModel, by_variable: FloatArray) -> FloatArray:
    """Return per-variable values summed by edge; forbidden edges get zero.

    An edge has one variable, or two if workers have clocks: one for the calls of each end.
    """
    return np.asarray(np.bincount(model.used, by_variable, view.edges), dtype=np.float64)


def certificate(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...] = ()
) -> Proof | None:
    """Return the certificate of an iterate with its bound as `value`; `None` if it proves none."""
    proof = _dual_solution(view, model, z, sets)
    if sets and isinstance(proof, DualCertificate):
        proof = _with_saturated_sets(view, proof, sets)
    return with_bound(view, proof)


def _dual_solution(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...]
) -> Proof | None:
    """Return the certificate of the objective's kind, with its `value` not yet computed."""
    # Only the model of a synchronous mixing matrix limits both ends of the spectrum.
    if model.min_eigenvalue is not None and model.eigenvalue is not None:
        return _radius_certificate(model, model.eigenvalue, model.min_eigenvalue)

    # A reference must be positive on every usable edge, even one that a budget forces to zero.
    reference = _on_edges(view, model, z[: len(model.used)])
    min_reference = MIN_REFERENCE_SHARE * float(reference.max())
    reference[view.usable] = np.maximum(reference[view.usable], min_reference)

    if model.trace is not None:  # The objective is the total resistance.
        # At the optimum, an edge's dual cost is y times the relative fall of the resistance per
        # unit of z, where y is the multiplier of the resistance constraint. The certificate wants
        # the fall per unit of rate, and a unit of rate is tau units of z. The duals are therefore
        # multiplied by tau / y.
        tau = float(z[-1])
        duals = _budget_duals(view, model, sets, tau / float(model.trace.dual[0]))
        return ReferenceCertificate(value=0.0, reference=reference / tau, **duals)

    assert model.eigenvalue is not None
    points = gram_factor(model.eigenvalue.dual)
    if model.resistance is None:  # The objective is lambda_2.
        duals = _budget_duals(view, model, sets, 1.0)
        return EmbeddingCertificate(value=0.0, points=points, **duals)

    # The program bounds lambda_2 from below and the resistances from above by the same variable,
    # so at the optimum the trace of the dual matrix equals the sum of theta. Verification scales
    # both to 1, which keeps their ratio. Hence beta is 1, and the budgets' duals are scaled alike.
    theta = _on_edges(view, model, model.resistance.dual)
    gram_trace = float(np.trace(model.eigenvalue.dual))
    beta = 1.0
    duals = _budget_duals(view, model, sets, 1 / gram_trace)
    if view.objective == "fewest_messages":
        # This objective ignores the budgets. Its bound is tightest for the beta that minimises the
        # largest (stretch / beta + beta sensitivity) / cost of any edge.
        terms = unscaled_terms(view, points, theta, reference)
        if terms is None:
            return None
        stretch_per_cost = terms.stretch / view.cost
        sensitivity_per_cost = terms.sensitivity / view.cost
        beta = minimax_scale(stretch_per_cost[view.usable], sensitivity_per_cost[view.usable])
        duals = {}
    return MessagesCertificate(
        value=0.0, points=points, theta=theta, reference=reference, beta=beta, **duals
    )


def _budget_duals(
    view: NetworkView, model: RateModel, sets: tuple[IntArray, ...], scale: float
) -> dict[str, Any]:
    """Return the duals of the budgets, multiplied by `scale`, as the fields of a certificate."""
    dual = np.zeros(0) if model.budgets is None else model.budgets.dual * scale
    return dual_fields(view, model.budget_names, dual, sets)


def _radius_certificate(
    model: RateModel, upper: LaplacianLmi, lower: LaplacianLmi
) -> RadiusCertificate:
    """Return the certificate of the spectral radius of a mixing matrix.

    `upper` and `lower` limit its eigenvalues from above and below. The difference of their dual
    matrices is stored as positive positive^T - negative negative^T.
    """
    values, vectors = np.linalg.eigh(upper.dual - lower.dual)
    threshold = RANK_TOLERANCE * float(np.abs(values).max())
    positive, negative = values > threshold, values < -threshold

    node_dual = np.zeros(0)
    if model.budgets is not None:
        node_dual = np.array(model.budgets.dual)
    return RadiusCertificate(
        value=0.0,
        positive=vectors[:, positive] * np.sqrt(values[positive]),
        negative=vectors[:, negative] * np.sqrt(-values[negative]),
        node_price=node_dual,
    )


def _with_saturated_sets(view: NetworkView, proof: P, sets: tuple[IntArray, ...]) -> P:
    """Return the certificate with duals for the odd sets that the minimum rates saturate.

    In a matching, at most (|S| - 1) / 2 edges lie within an odd set S. If the minimum rates use up
    this capacity, the program fixes those edges and omits the row, which leaves no dual for it.
    """
    coefficient = _edge_coefficients(view, proof)
    if coefficient is None:
        return proof

    for nodes in sets:
        is_inside = np.isin(view.ends, nodes).all(axis=1)
        min_load = view.duration @ (view.min_rate * is_inside)
        capacity = (len(nodes) - 1) / 2
        duals = duals_of(view, proof)
        if duals is None or min_load < capacity * (1 - SATURATION_TOLERANCE):
            continue

        # Take the smallest dual with which the dual costs cover the coefficients within the set.
        dual_cost, _ = dual_terms(view, duals)
        deficit = (coefficient - dual_cost) / view.duration
        multiplier = float(deficit[is_inside & view.usable].max(initial=0.0))
        if multiplier > 0:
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
        # With L^+ the Laplacian's pseudo-inverse, the total resistance is proportional to tr L^+.
        # Its fall per unit of an edge's rate is the squared distance between two rows of L^+.
        inverse = pseudo_inverse(view.nodes, view.ends, proof.reference)
        return squared_lengths(inverse, view.ends) / float(np.trace(inverse))
    return None


def _with_set(proof: P, nodes: IntArray, multiplier: float) -> P:
    """Return the certificate with one more odd set and its dual."""
    # Set k has the nodes set_node[set_start[k] : set_start[k + 1]].
    set_start = proof.set_start if len(proof.set_start) else np.zeros(1, dtype=np.int64)
    return proof.model_copy(
        update={
            "set_price": np.append(proof.set_price, multiplier),
            "set_start": np.append(set_start, set_start[-1] + len(nodes)),
            "set_node": np.append(proof.set_node, nodes),
        }
    )
