"""One-dimensional search for the budget split between two classes of equivalent edges.

All edges of a class share one rate, so the only decision is the share s of the total budget that
class 0 gets. The search represents this split by its log-odds, log(s / (1 - s)).

Most objectives maximise a "merit", such as the Laplacian's second eigenvalue lambda_2. It is
concave in s, but costly to compute on a large graph.

Kelley's cutting-plane method keeps a cheap `Surrogate` that never underestimates it. It alternates
between making the surrogate exact at the current split and maximising it, until the split stops
moving. The total resistance is smooth, and is minimised directly by the secant method.
"""

import math

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.gossip_rates.laplacian.resistances.trace import complex_step_sensitivities
from planner.models.gossip_rates.proofs.certificate import ReferenceCertificate
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.contract import Part
from planner.solvers.gossip_rates.search.large.reweighting import Proof
from planner.solvers.gossip_rates.search.symmetric.two_classes.surrogate import (
    TOWARDS_CLASS_0,
    Surrogate,
)

CONVERGENCE_TOLERANCE = 1e-7
"""Change of the log-odds, or imbalance of the secant method, at which a search has converged."""
BISECTION_TOLERANCE = 1e-11
MAX_REFINEMENTS = 30
TRUST_RADIUS = 3.0
"""Largest change of the log-odds per refinement."""
MAX_LOG_ODDS = 17.0
"""Limit on the log-odds, at which the smaller share is about 4e-8."""
MIN_DECLINE = 1e-9
"""Lower limit on the slope by which the secant method divides."""


def best_share(view: NetworkView, label: IntArray, deadline: Part) -> tuple[FloatArray, Proof]:
    """Return the best rate of each edge at a total cost of 1, and a certificate of a bound.

    `label` gives the class of each edge, 0 or 1. The bound also covers rates that differ within a
    class. The certificate's `value` is a placeholder, which the caller replaces. Raises
    `ArithmeticError` if the eigenspace of lambda_2 cannot be separated from the next.
    """
    # Start with equal rates. `class_cost` is the cost of a rate of 1 on all edges of each class.
    surrogate = Surrogate(view, label)
    log_odds = math.log(surrogate.class_cost[0] / surrogate.class_cost[1])
    if view.objective == "total_resistance":
        return _min_total_resistance(surrogate, log_odds, deadline)

    visited = []
    for _ in range(MAX_REFINEMENTS):
        surrogate.refine(log_odds)
        visited.append((surrogate.evaluate(log_odds).merit, log_odds))

        low, high = _bracket_maximum(surrogate, log_odds)
        if abs(low - log_odds) < CONVERGENCE_TOLERANCE:
            # The merit may have a kink at its maximum, so the certificate mixes both sides.
            return surrogate.rate(low), surrogate.proof(low, high)
        log_odds = low
        if deadline.is_late():
            break

    # The surrogate is exact only where it was refined, so return the best such point.
    _, log_odds = max(visited)
    return surrogate.rate(log_odds), surrogate.proof(log_odds, log_odds)


def _bracket_maximum(surrogate: Surrogate, log_odds: float) -> tuple[float, float]:
    """Return two close log-odds around the surrogate's maximum within the trust region."""
    low = max(log_odds - TRUST_RADIUS, -MAX_LOG_ODDS)
    high = min(log_odds + TRUST_RADIUS, MAX_LOG_ODDS)
    while high - low > BISECTION_TOLERANCE:
        middle = (low + high) / 2
        if surrogate.evaluate(middle).slope > 0:
            low = middle
        else:
            high = middle
    return low, high


def _min_total_resistance(
    surrogate: Surrogate, log_odds: float, deadline: Part
) -> tuple[FloatArray, Proof]:
    """Find the split at which both classes lower the total resistance equally per unit of cost.

    A class's gain is the rate at which the total resistance falls with its share of the budget. The
    secant method seeks the zero of the imbalance, the logarithm of the ratio of the two gains.
    """
    view = surrogate.view
    step = previous_imbalance = 0.0
    for _ in range(MAX_REFINEMENTS):
        # An edge's sensitivity is proportional to the fall of the total resistance with its rate.
        # `TOWARDS_CLASS_0` is (1, -1), so the imbalance is log(gain of class 0 / gain of class 1).
        _, sensitivity = complex_step_sensitivities(view.nodes, view.ends, surrogate.rate(log_odds))
        gain_per_cost = np.bincount(surrogate.label, sensitivity) / surrogate.class_cost
        imbalance = float(np.log(gain_per_cost) @ TOWARDS_CLASS_0)
        has_converged = abs(imbalance) < CONVERGENCE_TOLERANCE
        if has_converged or abs(log_odds) > MAX_LOG_ODDS or deadline.is_late():
            break

        # `decline` estimates the fall of the imbalance per unit of log-odds. The first step assumes
        # a tree, where a gain is proportional to 1 / share^2. The imbalance is then a constant
        # minus 2 log(s / (1 - s)).
        decline = 2.0
        if step:
            decline = max((previous_imbalance - imbalance) / step, MIN_DECLINE)
        step = float(np.clip(imbalance / decline, -TRUST_RADIUS, TRUST_RADIUS))
        previous_imbalance = imbalance
        log_odds += step

    # This certificate consists of the rates from which the bound is computed.
    rate = surrogate.rate(log_odds)
    return rate, ReferenceCertificate(value=0.0, reference=rate)  # The value is a placeholder.
