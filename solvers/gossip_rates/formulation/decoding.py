"""Reads a solved gossip SDP: the plan from its variables, and the certificate from its multipliers.

The solver meets the constraints only to its tolerance, so the rates are clipped and scaled to be
exactly feasible.

The program has variables only for the usable edges (`sdp.used`), in multiples of `sdp.unit`. Its
matrices are written in `sdp.basis`, a basis of the vectors with sum zero.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds.tangents import unscaled_terms
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    RadiusCertificate,
    ReferenceCertificate,
)
from planner.solvers.gossip_rates.common.dual_solutions import Proof, dual_fields, gram_factor
from planner.solvers.gossip_rates.common.limits import (
    first_end_calls,
    scale_to_boundary,
    scale_with_calls,
)
from planner.solvers.gossip_rates.formulation.sdp import BUDGETS, GossipSdp

MIN_REFERENCE_RATE = 1e-12
"""In multiples of `sdp.unit`; a certificate needs a positive rate on every usable edge."""
_PLACEHOLDER = 0.0
"""The `value` of each certificate here, which the caller replaces with the recomputed bound."""


def rates(sdp: GossipSdp) -> FloatArray:
    """Return the solver's rate of every edge in the instance's units, shape (m,)."""
    rate = np.zeros(sdp.view.edges)
    rate[sdp.used] = sdp.rate.value * sdp.unit
    return rate


def plan(sdp: GossipSdp) -> RatesPlan:
    """Return a feasible plan from the solver's rates, with call rates if workers have clocks.

    A clock limits how often a worker wakes up to call one of its neighbours.
    """
    view = sdp.view
    if view.clock is None:
        return RatesPlan(rate=_plan_rates(sdp))

    # The rate of an edge is the sum of the call rates of its two ends. `sdp.calls` has those of all
    # first ends, then those of all second ends; the plan stores only the former.
    edge_of_call = np.tile(sdp.used, 2)
    directed_calls = np.maximum(sdp.calls.value, 0.0) * sdp.unit
    rate = np.asarray(np.bincount(edge_of_call, directed_calls, view.edges), dtype=np.float64)
    calls = first_end_calls(view, edge_of_call, directed_calls)

    rate, calls = scale_with_calls(view, rate, calls)
    return RatesPlan(rate=rate, calls=calls)


def _plan_rates(sdp: GossipSdp) -> FloatArray:
    """Return the rates, clipped and scaled to remove the solver's constraint violations.

    `scale_to_boundary` scales rates until the tightest budget holds with equality. Mixing weights
    have no budgets, and it only scales them down to meet a limit on the smallest eigenvalue.
    """
    view = sdp.view
    rate = rates(sdp)
    if view.objective == "fdla":  # These mixing weights may be negative.
        return scale_to_boundary(view, rate)

    rate = np.clip(rate, view.min_rate, view.max_rate)
    if view.objective == "fmmc":  # A Markov chain's weights sum to at most 1 at each node.
        load = node_sums(view.nodes, view.ends, rate)
        return rate / max(1.0, float(load.max()))
    return scale_to_boundary(view, rate)


def certificate(sdp: GossipSdp) -> Proof | None:
    """Return the multipliers as the objective's kind of certificate; `None` if degenerate."""
    view = sdp.view
    if view.objective in SYNCHRONOUS:  # These minimise the spectral radius of a mixing matrix.
        return _radius_certificate(sdp)
    if view.objective == "total_resistance":
        return _total_resistance_certificate(sdp)

    # The multiplier of the constraint on lambda_2 is the Gram matrix of one point per node.
    gram = sdp.basis @ _dual(sdp, "connectivity") @ sdp.basis.T
    points = gram_factor((gram + gram.T) / 2)
    if view.objective == "fastest_mixing":
        return _mixing_certificate(sdp, points)
    if view.objective == "gradient_rate":
        return _gradient_certificate(sdp, points, float(np.trace(gram)))
    return _messages_certificate(sdp, points)


def _budget_duals(sdp: GossipSdp, scale: float) -> Any:
    """Return the duals of the budgets, multiplied by `scale`, as the fields of a certificate.

    A certificate uses them to bound a linear function sum_e rate_e coefficient_e, so they must have
    the same scale as its coefficients. These depend on the objective.
    """
    # `sdp.named` gives the constraints of a budget by worker; a single constraint has the index 0.
    rows = [(name, worker) for name in BUDGETS for worker in sdp.named(name)]
    dual = np.array([float(_dual(sdp, name, worker)) for name, worker in rows])
    return dual_fields(sdp.view, rows, dual * scale)


def _reference_rates(sdp: GossipSdp) -> FloatArray:
    """Return the rates at which a certificate linearises the resistances: the solver's own."""
    reference = np.zeros(sdp.view.edges)
    reference[sdp.used] = np.maximum(rates(sdp)[sdp.used], MIN_REFERENCE_RATE * sdp.unit)
    return reference


def _total_resistance_certificate(sdp: GossipSdp) -> ReferenceCertificate:
    """Return the certificate of the objective `total_resistance`, which is n tr L^+.

    The coefficient of edge e is -(d tr L^+ / d rate_e) / tr L^+.
    """
    # The program's duals measure the absolute fall, so they are divided by the trace.
    trace = float(np.trace(np.linalg.inv(sdp.laplacian.value)))
    duals = _budget_duals(sdp, 1 / trace)
    return ReferenceCertificate(value=_PLACEHOLDER, reference=_reference_rates(sdp), **duals)


def _mixing_certificate(sdp: GossipSdp, points: FloatArray) -> EmbeddingCertificate:
    """Return the certificate whose coefficients are the edges' squared lengths among `points`."""
    # The program's objective is lambda_2 / unit, so its duals are multiplied by the unit.
    return EmbeddingCertificate(value=_PLACEHOLDER, points=points, **_budget_duals(sdp, sdp.unit))


def _resistance_weights(sdp: GossipSdp) -> FloatArray:
    """Return the multiplier theta_e of the limit on each edge's effective resistance R_e.

    The program states this limit as a^2 R_e <= a, so theta_e is a^2 times the row's dual variable.
    """
    conductance = sdp.unit * sdp.conductance.value
    theta = np.zeros(sdp.view.edges)
    theta[sdp.used] = np.maximum(_dual(sdp, "resistance"), 0.0) * conductance**2
    return theta


def _gradient_certificate(
    sdp: GossipSdp, points: FloatArray, gram_trace: float
) -> MessagesCertificate:
    """Return the certificate of `gradient_rate`, which maximises sqrt(lambda_2 / max R_e).

    `gram_trace` is the sum of the squared `points`. Let d_e be an edge's squared length among the
    points, and f_e = -d(sum_k theta_k R_k) / d rate_e. The program's duals suit the coefficients
    d_e + f_e, but the certificate's coefficients are

        d_e / gram_trace + beta^2 f_e / sum(theta).

    With beta^2 = sum(theta) / gram_trace, these are (d_e + f_e) / gram_trace.
    """
    theta = _resistance_weights(sdp)
    beta = float(np.sqrt(theta.sum() / gram_trace))

    # The duals are divided by the trace too. The program's objective is in multiples of the unit.
    duals = _budget_duals(sdp, sdp.unit / gram_trace)
    return MessagesCertificate(
        value=_PLACEHOLDER,
        points=points,
        theta=theta,
        reference=_reference_rates(sdp),
        beta=beta,
        **duals,
    )


def _messages_certificate(sdp: GossipSdp, points: FloatArray) -> MessagesCertificate | None:
    """Return the certificate of `fewest_messages`, which has no budgets and so needs no duals."""
    view = sdp.view
    theta = _resistance_weights(sdp)
    reference = _reference_rates(sdp)
    terms = unscaled_terms(view, points, theta, reference)
    if terms is None:
        return None

    beta = terms.best_beta(view)
    return MessagesCertificate(
        value=_PLACEHOLDER, points=points, theta=theta, reference=reference, beta=beta
    )


def _radius_certificate(sdp: GossipSdp) -> RadiusCertificate:
    """Return the certificate of the spectral radius of a mixing matrix.

    Let Z be the multiplier of the upper limit on the eigenvalues, minus those of the lower limits.
    The certificate stores Z = positive positive^T - negative negative^T.
    """
    # Only the upper limit is written in `sdp.basis`; the lower limits already have a row per node.
    lower = [_dual(sdp, name) for name in ("radius_lower", "min_eigenvalue") if sdp.named(name)]
    upper: FloatArray = sdp.basis @ _dual(sdp, "radius_upper") @ sdp.basis.T
    combined: FloatArray = upper - sum(lower)
    symmetric: FloatArray = (combined + combined.T) / 2
    values, vectors = np.linalg.eigh(symmetric)

    # Only a Markov chain has the constraint `self_weight`: at most 1 in total at each node.
    node_dual = np.zeros(0)
    if sdp.named("self_weight"):
        node_dual = np.maximum(_dual(sdp, "self_weight"), 0.0)

    positive = vectors[:, values > 0] * np.sqrt(values[values > 0])
    negative = vectors[:, values < 0] * np.sqrt(-values[values < 0])
    return RadiusCertificate(
        value=_PLACEHOLDER, positive=positive, negative=negative, node_price=node_dual
    )


def _dual(sdp: GossipSdp, name: str, index: int = 0) -> Any:
    return sdp.constraints[name][index].dual_value
