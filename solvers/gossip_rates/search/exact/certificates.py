"""Recovery of edge rates and dual certificates from an iterate of the interior-point method.

The program (`RateModel`) fixes the objective at 1, and minimises the factor tau by which the
budgets must grow to allow that. Its iterate z holds the rates times tau, and tau as its last entry.
For a synchronous mixing matrix, z holds the unscaled weights and the spectral radius instead.

A certificate is made in two steps:

1. The objective is bounded through a linear function of the rates, with one *coefficient* per edge.
2. The duals of the budgets bound that function. This needs each edge's *dual cost*, which is its
   use of the budgets weighted by their duals, to reach its coefficient.

Each objective has its own kind of certificate, and a function below that builds it with the
placeholder `value=0.0` for the bound. The graph has m edges; a `usable` one may have a rate.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.matrices import pseudo_inverse
from planner.models.gossip_rates.proofs.bounds.embedding import squared_lengths
from planner.models.gossip_rates.proofs.bounds.tangents import unscaled_terms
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

    `model.used` gives the edge of each variable. An edge has one variable, or two if the model
    counts separately the exchanges that each of its ends starts.
    """
    return np.asarray(np.bincount(model.used, by_variable, view.edges), dtype=np.float64)


def certificate(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...] = ()
) -> Proof | None:
    """Return the certificate of an iterate with its bound as `value`; `None` if it proves none.

    `sets` are the odd sets of nodes whose matching constraints the model has. A `DualCertificate`
    is any certificate with duals of the budgets.
    """
    proof = _dual_solution(view, model, z, sets)
    if sets and isinstance(proof, DualCertificate):
        proof = _with_saturated_sets(view, proof, sets)
    return with_bound(view, proof)


def _dual_solution(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...]
) -> Proof | None:
    """Return the certificate of the objective's kind, with its `value` not yet computed."""
    # The model's constraints tell which objective it expresses; those that it lacks are `None`.
    # `eigenvalue` limits lambda_2, the Laplacian's second smallest eigenvalue, `min_eigenvalue` the
    # smallest one of a mixing matrix, `trace` the total effective resistance, and `resistance`
    # that of each edge.
    if model.min_eigenvalue is not None and model.eigenvalue is not None:
        return _radius_certificate(model, model.eigenvalue, model.min_eigenvalue)
    if model.trace is not None:
        return _total_resistance_certificate(view, model, z, sets)
    if model.resistance is None:
        return _connectivity_certificate(view, model, sets)
    return _messages_certificate(view, model, z, sets)


def _connectivity_certificate(
    view: NetworkView, model: RateModel, sets: tuple[IntArray, ...]
) -> EmbeddingCertificate:
    """Return the certificate of the algebraic connectivity lambda_2.

    The dual matrix of the eigenvalue constraint is the Gram matrix of one point per node. An edge's
    coefficient is the squared distance between the points of its ends, called its *stretch*.
    """
    assert model.eigenvalue is not None
    points = gram_factor(model.eigenvalue.dual)  # [node, coordinate]
    duals = _budget_duals(view, model, sets, 1.0)
    return EmbeddingCertificate(value=0.0, points=points, **duals)


def _total_resistance_certificate(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...]
) -> ReferenceCertificate:
    """Return the certificate of the total resistance, which is linearised at the iterate's rates.

    An edge's coefficient is the relative fall of the resistance per unit of its rate. The duals of
    the budgets are scaled to match it:

    1. At the optimum, an edge's dual cost is `multiplier` times the relative fall per unit of z.
    2. A unit of rate is `tau` units of z, so the coefficient is `tau` times that fall.
    3. Hence the duals are multiplied by `tau / multiplier`.
    """
    assert model.trace is not None
    multiplier = float(model.trace.dual[0])  # The dual of the constraint on the total resistance.
    tau = float(z[-1])
    duals = _budget_duals(view, model, sets, tau / multiplier)
    return ReferenceCertificate(value=0.0, reference=_reference(view, model, z) / tau, **duals)


def _messages_certificate(
    view: NetworkView, model: RateModel, z: FloatArray, sets: tuple[IntArray, ...]
) -> MessagesCertificate | None:
    """Return the certificate of lambda_2 over the largest resistance of an edge.

    The points bound lambda_2, as in `_connectivity_certificate`. The largest resistance is at least
    the mean of the resistances, weighted by their duals `theta`. An edge's *sensitivity* is the
    fall of this mean per unit of its rate. With any factor beta > 0 to balance the two parts,

        coefficient = stretch + beta^2 sensitivity.
    """
    assert model.eigenvalue is not None
    assert model.resistance is not None
    reference = _reference(view, model, z)
    points = gram_factor(model.eigenvalue.dual)
    theta = _on_edges(view, model, model.resistance.dual)

    duals: dict[str, Any] = {}
    if view.objective == "fewest_messages":
        # This objective ignores the budgets, so it needs no duals of them.
        terms = unscaled_terms(view, points, theta, reference)
        if terms is None:
            return None
        beta = terms.best_beta(view)
    else:
        # A certificate scales the trace of the Gram matrix and the sum of theta to 1. At the
        # optimum these two are equal, so all duals are divided by the same number, and beta is 1.
        beta = 1.0
        gram_trace = float(np.trace(model.eigenvalue.dual))
        duals = _budget_duals(view, model, sets, 1 / gram_trace)

    return MessagesCertificate(
        value=0.0, points=points, theta=theta, reference=reference, beta=beta, **duals
    )


def _reference(view: NetworkView, model: RateModel, z: FloatArray) -> FloatArray:
    """Return the point at which resistances are linearised: the iterate's rates times tau, (m,)."""
    reference = _on_edges(view, model, z[: len(model.used)])

    # It must be positive on every usable edge, even one that a budget forces to zero.
    min_reference = MIN_REFERENCE_SHARE * float(reference.max())
    usable_reference = reference[view.usable]
    reference[view.usable] = np.maximum(usable_reference, min_reference)
    return reference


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
    matrices is stored as P P^T - N N^T, with P from its positive eigenvalues and N from its
    negative ones.
    """
    values, vectors = np.linalg.eigh(upper.dual - lower.dual)
    threshold = RANK_TOLERANCE * float(np.abs(values).max())
    positive, negative = values > threshold, values < -threshold

    # Only a Markov chain has budgets here: the weights at each node sum to at most 1.
    node_dual = np.zeros(0)
    if model.budgets is not None:
        node_dual = np.array(model.budgets.dual)
    return RadiusCertificate(
        value=0.0,
        positive=vectors[:, positive] * np.sqrt(values[positive]),
        negative=vectors[:, negative] * np.sqrt(-values[negative]),
        node_price=node_dual,
    )


def _with_saturated_sets[P: DualCertificate](
    view: NetworkView, proof: P, sets: tuple[IntArray, ...]
) -> P:
    """Return the certificate with duals for the odd sets that the minimum rates saturate.

    In a matching, at most (|S| - 1) / 2 edges lie within an odd set S. If the minimum rates use up
    this capacity, the program fixes those edges and omits the row, which leaves no dual for it.
    """
    coefficient = _edge_coefficients(view, proof)
    if coefficient is None:
        return proof

    for nodes in sets:
        # An edge's load, its rate times the duration of an exchange, is the share of time in use.
        is_inside = np.isin(view.ends, nodes).all(axis=1)
        min_load = view.duration @ (view.min_rate * is_inside)
        capacity = (len(nodes) - 1) / 2
        duals = duals_of(view, proof)
        if duals is None or min_load < capacity * (1 - SATURATION_TOLERANCE):
            continue

        # Take the smallest dual with which the dual costs cover the coefficients within the set.
        # The set's dual adds itself times the duration to the dual cost of each of these edges.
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


def _with_set[P: DualCertificate](proof: P, nodes: IntArray, multiplier: float) -> P:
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
