"""Tightens a dual bound by multiplicative updates of the certificate's reference rates.

A certificate for an objective with effective resistances linearises the objective at reference
rates. This gives each edge a coefficient, which says how much a unit of its rate improves the
objective. The duals of the budgets give each edge a dual cost, which says what that unit costs.

At the optimum, no coefficient exceeds its dual cost, unless the edge is at its maximum rate. Near
the optimum some do, and verification must raise the duals until they cover the coefficients. A
single edge with a large ratio of coefficient to dual cost thus weakens the whole bound. The
interior-point method leaves this ratio inaccurate on edges that barely affect the optimum, such as
very cheap ones.

Reference rates need not be feasible, so they can be changed to correct the ratios. On a tree, an
edge has the resistance 1 / rate, whose slope is proportional to 1 / rate^2, so doubling the rate
divides the slope by 4. Accordingly, each step multiplies every rate by the square root of its ratio
(Silvey, Titterington and Torsney 1978). That is exact only in such simple cases, so it is repeated.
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

MAX_STEPS = 60
PATIENCE = 3
"""Consecutive steps without improvement that are tolerated. Both limits are tuning values."""
MIN_IMPROVEMENT = 1e-10
"""Relative improvement below which a step counts as none."""
MIN_FACTOR = 0.5
"""Smallest factor by which a step multiplies a rate, so that no edge is lost to rounding."""

Referenced = MessagesCertificate | ReferenceCertificate


@dataclass(frozen=True, slots=True)
class _Linearisation:
    """A certificate, and the gradient coefficient of each edge at its reference rates."""

    proof: Referenced
    coefficient: FloatArray


def polished(view: NetworkView, proof: Referenced, stop: Callable[[], bool]) -> Referenced:
    """Return the certificate with the best reference rates found; its bound is never weaker.

    `proof.value` must hold the certificate's bound. `stop` is polled before each step.
    """
    duals = duals_of(view, proof)
    if duals is None:
        return proof

    if view.objective == "fewest_messages":
        # This objective does not depend on the scale of the rates, so no limit applies.
        dual_cost = view.cost
        is_fixed = ~view.usable
    else:
        dual_cost, _ = dual_terms(view, duals)
        # An edge with a maximum rate may rightly have a ratio above 1, because `dual_cost` omits
        # the dual of that limit. Such edges are left alone.
        is_fixed = ~view.usable | (view.max_rate < NO_LIMIT)
    is_adjustable = (proof.reference > 0) & (dual_cost > 0) & ~is_fixed

    # `gradient_rate` is maximised, so its bound is tighter if it is lower.
    sign = -1.0 if view.objective == "gradient_rate" else 1.0
    best = proof
    reference = proof.reference
    stalled_steps = 0
    for _ in range(MAX_STEPS):
        if stop():
            break
        linearised = _linearise(view, proof, reference)
        if linearised is None:
            break
        bound = bound_of(view, linearised.proof)
        if bound is None:
            break

        improvement = sign * (bound - best.value)
        if improvement > MIN_IMPROVEMENT * abs(best.value):
            stalled_steps = 0
        else:
            stalled_steps += 1
        if improvement > 0:
            best = linearised.proof.model_copy(update={"value": bound})
        if stalled_steps > PATIENCE:
            break

        divisor = np.where(is_adjustable, dual_cost, 1.0)
        ratio = np.where(is_adjustable, linearised.coefficient / divisor, 1.0)
        reference = reference * np.maximum(np.sqrt(ratio), MIN_FACTOR)
    return best


def _linearise(view: NetworkView, proof: Referenced, rate: FloatArray) -> _Linearisation | None:
    """Return the certificate at the reference rates `rate`; `None` if they prove nothing."""
    usable = view.usable
    if isinstance(proof, ReferenceCertificate):
        # Total resistance: with L^+ the inverse Laplacian and b_e an edge's incidence vector, the
        # coefficient is |L^+ b_e|^2 / tr L^+.
        ends = view.ends[usable]
        inverse = pseudo_inverse(view.nodes, ends, rate[usable])
        coefficient = 0 * rate
        coefficient[usable] = squared_lengths(inverse, ends) / float(np.trace(inverse))
        return _Linearisation(proof.model_copy(update={"reference": rate}), coefficient)

    # The other objectives combine the algebraic connectivity with the edge resistances, whose mean
    # is taken with the weights `proof.theta`. An edge's stretch is the effect of its rate on the
    # connectivity, and its sensitivity is the effect on that mean. Its coefficient is
    # stretch + beta^2 sensitivity, and any factor beta > 0 gives a valid bound.
    terms = unscaled_terms(view, proof.points, proof.theta, rate)
    if terms is None:
        return None
    stretch, sensitivity = terms.stretch, terms.sensitivity
    if view.objective == "gradient_rate":
        moved = proof.model_copy(update={"reference": rate})
        return _Linearisation(moved, stretch + proof.beta**2 * sensitivity)

    # The bound of `fewest_messages` is proportional to beta / max_e (coefficient_e / cost_e), and
    # `minimax_scale` finds the beta that maximises it.
    beta = minimax_scale((stretch / view.cost)[usable], (sensitivity / view.cost)[usable])
    coefficient = stretch + beta * beta * sensitivity

    # Without budgets, the optimal coefficients equal the costs only up to a common factor. It is
    # removed here, so that the ratios have a mean of 1 when weighted by cost times rate.
    scale = float(view.cost @ rate) / float(coefficient @ rate)
    moved = proof.model_copy(update={"reference": rate, "beta": beta})
    return _Linearisation(moved, coefficient * scale)
