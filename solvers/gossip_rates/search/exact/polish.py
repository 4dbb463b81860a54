"""Tightens a dual bound by multiplicative updates of the certificate's reference rates.

The bound linearises the objective at reference rates, and is limited by the edge with the largest
ratio of gradient coefficient to dual cost. The interior-point method leaves this ratio inaccurate
on edges that barely affect the optimum, such as very cheap ones.

A reference need not be feasible, and raising an edge's rate lowers its coefficient. Each rate is
therefore multiplied by the square root of its ratio (Silvey, Titterington and Torsney 1978), which
converges in one step if the edges are independent.
"""

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.matrices import pseudo_inverse
from planner.models.gossip_rates.proofs.bounds import minimax_scale, squared_lengths, unscaled_terms
from planner.models.gossip_rates.proofs.certificate import MessagesCertificate, ReferenceCertificate
from planner.models.gossip_rates.proofs.check import bound_of, duals_of
from planner.models.gossip_rates.proofs.duals import dual_terms
from planner.models.gossip_rates.view import NO_LIMIT, NetworkView

MAX_STEPS, PATIENCE = 60, 3
MIN_IMPROVEMENT = 1e-10
"""Relative improvement below which a step counts as none."""
MIN_FACTOR = 0.5
"""Factor by which a step lowers a rate at most, so that no edge is lost to rounding."""

Referenced = MessagesCertificate | ReferenceCertificate


@dataclass(frozen=True, slots=True)
class _Linearisation:
    """A certificate, and the gradient coefficient of each edge at its reference rates."""

    proof: Referenced
    coefficient: FloatArray


def polished(view: NetworkView, proof: Referenced, stop: Callable[[], bool]) -> Referenced:
    """Return the certificate with the best reference rates found; its bound is never weaker."""
    duals = duals_of(view, proof)
    if duals is None:
        return proof
    is_scale_free = view.objective == "fewest_messages"
    dual_cost = view.cost if is_scale_free else dual_terms(view, duals)[0]
    fixed = ~view.usable | (not is_scale_free and view.max_rate < NO_LIMIT)
    sign = -1.0 if view.objective == "gradient_rate" else 1.0
    free = (proof.reference > 0) & (dual_cost > 0) & ~fixed
    best, stalled, rate = proof, 0, proof.reference
    for _ in range(MAX_STEPS):
        linearised = None if stop() else _linearise(view, proof, rate)
        value = None if linearised is None else bound_of(view, linearised.proof)
        if linearised is None or value is None:
            break
        stalled = (
            0 if sign * (value - best.value) > MIN_IMPROVEMENT * abs(best.value) else stalled + 1
        )
        if sign * (value - best.value) > 0:
            best = linearised.proof.model_copy(update={"value": value})
        if stalled > PATIENCE:
            break
        ratio = np.where(free, linearised.coefficient / np.where(free, dual_cost, 1.0), 1.0)
        rate = rate * np.maximum(np.sqrt(ratio), MIN_FACTOR)
    return best


def _linearise(view: NetworkView, proof: Referenced, rate: FloatArray) -> _Linearisation | None:
    """Return the certificate at other reference rates; `None` if they prove nothing."""
    if isinstance(proof, ReferenceCertificate):
        used = view.usable
        inverse, coefficient = pseudo_inverse(view.nodes, view.ends[used], rate[used]), 0 * rate
        coefficient[used] = squared_lengths(inverse, view.ends[used]) / float(np.trace(inverse))
        return _Linearisation(proof.model_copy(update={"reference": rate}), coefficient)
    terms = unscaled_terms(view, proof.points, proof.theta, rate)
    if terms is None:
        return None
    stretch, sensitivity, _ = terms
    if view.objective == "gradient_rate":
        moved = proof.model_copy(update={"reference": rate})
        return _Linearisation(moved, stretch + proof.beta**2 * sensitivity)
    used = view.usable
    beta = minimax_scale((stretch / view.cost)[used], (sensitivity / view.cost)[used])
    coefficient = stretch + beta * beta * sensitivity
    # The dual costs are a multiple of the costs; normalise to a cost-weighted mean ratio of 1.
    scale = float(view.cost @ rate) / float(coefficient @ rate)
    return _Linearisation(
        proof.model_copy(update={"reference": rate, "beta": beta}), coefficient * scale
    )
