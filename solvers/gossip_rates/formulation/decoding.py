"""Reads a solved SDP: the plan from its variables, and the certificate from its multipliers."""

from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.laplacian.matrices import node_sums
from planner.models.gossip_rates.plan import RatesPlan
from planner.models.gossip_rates.proofs.bounds import minimax_scale, unscaled_terms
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


def rates(sdp: GossipSdp) -> FloatArray:
    """Return the rates that were found."""
    rate = np.zeros(sdp.view.edges)
    rate[sdp.used] = sdp.rate.value * sdp.unit
    return rate


def plan(sdp: GossipSdp) -> RatesPlan:
    """Return the rates within the limits, and calls where workers have clocks."""
    view = sdp.view
    if view.clock is None:
        return RatesPlan(rate=_plan_rates(sdp))
    twice, directed_calls = np.tile(sdp.used, 2), np.maximum(sdp.calls.value, 0.0) * sdp.unit
    combined = np.asarray(np.bincount(twice, directed_calls, view.edges), dtype=np.float64)
    rate, calls = scale_with_calls(view, combined, first_end_calls(view, twice, directed_calls))
    return RatesPlan(rate=rate, calls=calls)


def _plan_rates(sdp: GossipSdp) -> FloatArray:
    """Return the rates, clipped and scaled to remove the solver's constraint violations."""
    view, rate = sdp.view, rates(sdp)
    if view.objective == "fdla":
        return scale_to_boundary(view, rate)
    rate = np.clip(rate, view.min_rate, view.max_rate)
    if view.objective == "fmmc":
        load = node_sums(view.nodes, view.ends, rate)
        return rate / max(1.0, float(load.max()))
    return scale_to_boundary(view, rate)


def certificate(sdp: GossipSdp) -> Proof | None:
    """Return the certificate of the multipliers, its value still to be computed."""
    view = sdp.view
    if view.objective in SYNCHRONOUS:
        return _radius(sdp)
    rate = np.zeros(view.edges)
    rate[sdp.used] = np.maximum(rates(sdp)[sdp.used], 1e-12 * sdp.unit)
    if view.objective == "total_resistance":
        trace = float(np.trace(np.linalg.inv(sdp.laplacian.value)))
        return ReferenceCertificate(value=0.0, reference=rate, **_budget_duals(sdp, 1 / trace))
    dual = sdp.basis @ _dual(sdp, "connectivity") @ sdp.basis.T
    points = gram_factor((dual + dual.T) / 2)
    if view.objective == "fastest_mixing":
        return EmbeddingCertificate(value=0.0, points=points, **_budget_duals(sdp, sdp.unit))
    return _messages(sdp, points, float(np.trace(dual)), rate)


def _messages(
    sdp: GossipSdp, points: FloatArray, trace: float, rate: FloatArray
) -> MessagesCertificate | None:
    """Return the certificate of the resistances.

    At the optimum the multiplier of edge e is theta_e beta^2 L^+ b_e b_e^T L^+.
    """
    view, used = sdp.view, sdp.used
    inverse = np.linalg.inv(sdp.laplacian.value * sdp.unit)
    columns = sdp.projected_incidence
    resistance = np.einsum("ie,ij,je->e", columns, inverse, columns)
    pairs = zip(columns.T, sdp.named("resistance").values(), strict=True)
    along = [max(float(column @ block.dual_value @ column), 0.0) for column, block in pairs]
    theta = np.zeros(view.edges)
    theta[used] = np.array(along) / resistance**2
    if view.objective == "gradient_rate":
        beta, duals = float(np.sqrt(theta.sum() / trace)), _budget_duals(sdp, sdp.unit / trace)
    else:
        terms = unscaled_terms(view, points, theta, rate)
        if terms is None:
            return None
        stretch, sensitivity, _ = (term / view.cost for term in terms)
        beta, duals = minimax_scale(stretch[used], sensitivity[used]), {}
    return MessagesCertificate(
        value=0.0, points=points, theta=theta, reference=rate, beta=beta, **duals
    )


def _budget_duals(sdp: GossipSdp, scale: float) -> Any:
    """Return the duals of the budgets as the fields of a certificate."""
    rows = [(name, worker) for name in BUDGETS for worker in sdp.named(name)]
    dual = np.array([float(_dual(sdp, name, worker)) for name, worker in rows])
    return dual_fields(sdp.view, rows, dual * scale)


def _radius(sdp: GossipSdp) -> RadiusCertificate:
    """Return the multipliers of both ends of the spectrum, split by their eigenvalues."""
    lower = [_dual(sdp, name) for name in ("radius_lower", "min_eigenvalue") if sdp.named(name)]
    combined = sdp.basis @ _dual(sdp, "radius_upper") @ sdp.basis.T - sum(lower)
    values, vectors = np.linalg.eigh((combined + combined.T) / 2)

    node_dual = np.zeros(0)
    if sdp.named("self_weight"):
        node_dual = np.maximum(_dual(sdp, "self_weight"), 0.0)
    return RadiusCertificate(
        value=0.0,
        positive=vectors[:, values > 0] * np.sqrt(values[values > 0]),
        negative=vectors[:, values < 0] * np.sqrt(-values[values < 0]),
        node_price=node_dual,
    )


def _dual(sdp: GossipSdp, name: str, index: int = 0) -> Any:
    return sdp.constraints[name][index].dual_value
