"""Multiplicative reweighting of edge rates by electrical flows, with a dual bound at each step.

The rates act as the conductances of an electrical network with Laplacian L, algebraic connectivity
lambda_2 and effective edge resistances R_e. Each objective is maximised as a "merit", which is
concave and grows in proportion to the rates. One step of the method:

1. Compute the gradient of the logarithm of the merit.
2. Maximise the linear function with this gradient over the budgets. By concavity, that gives an
   upper bound on the merit, and a certificate of the bound.
3. Divide each edge's gradient by its "dual cost", the price of a unit of its rate under the
   budgets' Lagrange multipliers. An edge with a quotient, or "gain", above 1 is worth more than it
   costs. Multiply each rate by the root of its gain (Silvey, Titterington and Torsney 1978).
4. Fit the new rates into the budgets with the `RateAllocator`, which also updates the dual costs.

There is one subclass of `Reweighting` per objective, which states its merit.
"""

import math
from abc import ABC, abstractmethod
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler, lowest_vectors
from planner.models.gossip_rates.laplacian.matrices import grounded_solver
from planner.models.gossip_rates.laplacian.resistances import (
    complex_step_factors,
    complex_step_sensitivities,
    selected_coupling,
)
from planner.models.gossip_rates.proofs.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.proofs.duals import linear_bound
from planner.models.gossip_rates.view import NetworkView
from planner.solvers.gossip_rates.common.limits import max_scale, scale_with_calls
from planner.solvers.gossip_rates.search.large.embedding import Embedding
from planner.solvers.gossip_rates.search.large.rate_allocation import RateAllocator

Proof = EmbeddingCertificate | MessagesCertificate | ReferenceCertificate

# The numbers below are tuning values.
MOMENTUM = 0.95
"""Largest share of its last change that a rate repeats while its gain points the same way."""
MOMENTUM_BACKOFF = 0.7
"""Factor by which that share is lowered when the rates oscillate."""
TREND_RANGE = (0.5, 2.0)
"""Limits on the factor that counts as a rate's last change."""
MIN_GAIN = 1e-2
"""Lower limit on a gain, so that one step cannot remove an edge."""
MIN_RATE_SHARE = 0.1
"""Lower limit on a rate, relative to its initial value."""
DECAY_STEP = 6
"""Step from which that limit decays as 1 / steps^2."""
SETTLING_STEPS = 3 * DECAY_STEP
"""Steps in which a falling merit is not yet taken for oscillation."""
AVERAGING_WEIGHT = 0.4
"""Weight of the newest rates in the moving average that damps oscillations."""

EXACT_EIGENVALUE_NODES = 200
"""Nodes up to which the lambda_2 of a plan is computed exactly, instead of by Lanczos iteration."""
LANCZOS_TOLERANCE = 1e-3

LAWSON_EXPONENT = 1.5
"""Power of the resistances by which theta is multiplied."""
ADDITIVE_DAMPING = 0.5
"""Largest share of the additive step that an edge would take if it moved alone."""
TILTS = (1.0, 0.98, 0.95, 0.9, 0.8)
"""Weights of stretch against sensitivity that are tried for a bound; 1 is best at the optimum."""
FOSTER_ITERATIONS = 8
"""Iterations that calibrate estimated resistances to Foster's theorem."""
CLIPPING_LEVELS = 16
"""Number of quantiles of the resistances that are tried as the largest resistance of a plan."""
CLIPPED_SHARE_RANGE = (1e-4, 0.9)
"""Smallest and largest share of the edges whose resistances lie above such a quantile."""


class Reweighting(ABC):
    """State of the search on a graph without forbidden edges; subclasses implement one objective.

    Attributes
    ----------
    rate
        The current rates, shape (m,).
    best_rate, merit
        The incumbent and its merit, which is 0 before the first plan has been evaluated.
    best_calls
        If workers have clocks, each may initiate only so many exchanges ("calls") per unit of time.
        This is then the part of `best_rate` that each edge's first end initiates.
    upper_bound, proof
        The best bound on the merit, and its certificate, whose `value` is left to the caller.
    """

    step_cost = 4
    """Time of a step, relative to one of fastest mixing."""

    def __init__(self, view: NetworkView) -> None:
        self.view = view
        self.allocator = RateAllocator(view)
        self.rate = self._initial_rate = self.allocator.balanced()
        self.steps = 0

        self.best_rate = self.rate
        self.best_calls = np.zeros(0)
        self.merit = 0.0
        self.upper_bound = math.inf
        self.proof: Proof | None = None

        self._max_momentum = MOMENTUM
        self._last_desired = self.rate  # The last step's rates, before momentum and budgets.
        # For each edge, the consecutive steps in which its rate rose (positive) or fell (negative).
        self._streak = np.zeros(view.edges, dtype=np.int64)

    @property
    def gap(self) -> float:
        """Relative gap between the incumbent and the bound."""
        return self.upper_bound / self.merit - 1 if self.merit else math.inf

    @abstractmethod
    def step(self) -> None:
        """Tighten the bound at the current rates, and then update the rates."""

    def update_best(self) -> None:  # noqa: B027
        """Evaluate recent rates as a plan, if `step` does not do so itself."""

    def _submit(self, rate: FloatArray, merit: float, call_share: FloatArray | None = None) -> None:
        """Make the rates the incumbent if their merit is higher.

        If workers have clocks, the rates are first scaled to fit these. `call_share` is the share
        of each rate that the edge's first end initiates, by default the allocator's current one.
        """
        calls = self.best_calls
        if self.view.clock is not None:
            if call_share is None:
                call_share = self.allocator.call_share
            scaled, calls = scale_with_calls(self.view, rate, call_share * rate)
            # All rates were scaled by one factor, and the merit scales with them.
            merit = merit * float(scaled.sum() / rate.sum())
            rate = scaled

        if merit > self.merit:
            self.best_rate = rate
            self.best_calls = calls
            self.merit = merit

    def _tighten_bound(
        self, merit: float, gradient: FloatArray, dual_scale: float
    ) -> dict[str, Any] | None:
        """Lower `upper_bound` if possible, and then return the certificate's fields; else `None`.

        `merit` and `gradient`, that of the log-merit, are taken at the current rates.

        1. The merit is proportional to the rates, so its tangent plane passes through the origin.
           At any rates w, the plane has the height `merit * gradient @ w`.
        2. The merit is concave, so no plan lies above that plane.
        3. The duals of the budgets bound `gradient @ w` for all feasible w.

        A certificate states its linear function as `dual_scale * gradient`, and so needs the duals
        multiplied by `dual_scale` too.
        """
        duals = self.allocator.certificate_duals(gradient, self.rate)
        maximum = linear_bound(self.view, gradient, duals)
        if maximum is None or not merit * maximum < self.upper_bound:
            return None
        self.upper_bound = merit * maximum

        fields = {"total_price": dual_scale * duals.total, "node_price": dual_scale * duals.node}
        if duals.clock is not None:
            fields["clock_price"] = dual_scale * duals.clock
        if duals.nic is not None:
            fields["nic_price"] = dual_scale * duals.nic
        return {"value": 0.0, **fields}

    def _update_rates(
        self,
        gain: FloatArray,
        momentum_share: FloatArray | float = 1.0,
        additive: FloatArray | float = 0.0,
    ) -> None:
        """Multiply the rates by the roots of their gains, add `additive`, and fit the budgets.

        `momentum_share`, between 0 and 1, reduces the momentum of each edge.
        """
        self.steps += 1
        desired = self.rate * np.sqrt(np.maximum(gain, MIN_GAIN))
        desired = desired * self._momentum_factor(desired, gain, momentum_share) + additive

        # A rate that fell too low would take many multiplicative steps to recover.
        min_share = MIN_RATE_SHARE * min(1.0, DECAY_STEP / self.steps) ** 2
        self.rate = self.allocator.allocate(np.maximum(desired, min_share * self._initial_rate))

    def _momentum_factor(
        self, desired: FloatArray, gain: FloatArray, momentum_share: FloatArray | float
    ) -> FloatArray:
        """Record this step's change of each rate, and return the factor that repeats part of it.

        Momentum grows while an edge keeps its direction, and restarts when it turns (O'Donoghue and
        Candes 2015). After k steps in one direction it is 1 - 2 / k. For example, a rate that rises
        for the fourth time, now by the factor 1.21, gets the further factor 1.21^0.5 = 1.1.
        """
        trend = np.clip(desired / self._last_desired, *TREND_RANGE)
        self._last_desired = desired

        direction = np.where(gain > 1, 1, -1)
        continues_streak = direction * self._streak > 0
        agrees_with_trend = direction * (trend - 1) > 0
        is_steady = continues_streak & agrees_with_trend
        self._streak = np.where(is_steady, self._streak + direction, direction)

        momentum = np.clip(1 - 2 / abs(self._streak), 0.0, self._max_momentum)
        return np.asarray(trend ** (momentum_share * momentum))

    def _connectivity(self, rate: FloatArray) -> float:
        """Return lambda_2 of some rates; approximately on a large graph."""
        view = self.view
        if view.nodes <= EXACT_EIGENVALUE_NODES:
            connectivity, _ = fiedler(view.nodes, view.ends, rate)
            return connectivity
        values, _ = lowest_vectors(view.nodes, view.ends, rate, 1, LANCZOS_TOLERANCE)
        return float(values[0])


class ResistanceReweighting(Reweighting):
    """Minimises the total effective resistance n tr L^+, where L^+ is the pseudo-inverse of L.

    The merit is 1 / (n tr L^+). An edge's "sensitivity" is the fall of tr L^+ per unit of its rate.
    """

    def step(self) -> None:
        """Take a step along the sensitivities of tr L^+."""
        trace, sensitivity = complex_step_sensitivities(self.view.nodes, self.view.ends, self.rate)
        merit = 1 / (self.view.nodes * trace)
        gradient = sensitivity / trace

        self._submit(self.rate, merit)
        if fields := self._tighten_bound(merit, gradient, dual_scale=1.0):
            self.proof = ReferenceCertificate(reference=self.rate, **fields)
        self._update_rates(gradient / self.allocator.dual_cost)


class MixingReweighting(Reweighting):
    """Maximises the algebraic connectivity lambda_2, which is the merit.

    An edge's "stretch" is the derivative of lambda_2 by its rate. It is the edge's squared length
    when the nodes are embedded by the lowest eigenvectors.
    """

    step_cost = 1

    def __init__(self, view: NetworkView) -> None:
        super().__init__(view)
        self._embedding = Embedding(view, self.rate)
        self._average_rate = self.rate

    def step(self) -> None:
        """Take a step along the stretches of the edges."""
        stretch = self._embedding.iterate(self.rate)
        connectivity = float(stretch @ self.rate)  # The Rayleigh quotient, at least lambda_2.
        gradient = stretch / connectivity

        # The certificate bounds stretch @ rate, and `stretch` is `gradient` times `connectivity`.
        if fields := self._tighten_bound(connectivity, gradient, dual_scale=connectivity):
            self.proof = EmbeddingCertificate(points=self._embedding.points, **fields)
        self._update_rates(gradient / self.allocator.dual_cost)

        decayed_average = (1 - AVERAGING_WEIGHT) * self._average_rate
        self._average_rate = decayed_average + AVERAGING_WEIGHT * self.rate

    def update_best(self) -> None:
        """Evaluate the moving average; a decrease means oscillation, and lowers the momentum."""
        rate = self.allocator.rescale(self._average_rate)
        merit = self._connectivity(rate)
        if merit < self.merit and self.steps > SETTLING_STEPS:
            self._max_momentum *= MOMENTUM_BACKOFF
        self._submit(rate, merit)


class _Iterate(NamedTuple):
    """The rates of one step, with what is needed to evaluate them as a plan later."""

    rate: FloatArray
    resistance: FloatArray
    call_share: FloatArray


class MessagesReweighting(Reweighting):
    """Maximises the merit sqrt(lambda_2 / max_e R_e), for `gradient_rate` and `fewest_messages`.

    The maximum is not smooth. The steps use the weighted mean R = sum_e theta_e R_e instead, and
    move the weights theta towards the edges of high resistance (Lawson 1961).

    An edge's "stretch" is the rise of lambda_2 per unit of its rate, and its "sensitivity" is the
    fall of R. The gradient of the log-merit is (stretch / lambda_2 + sensitivity / R) / 2.
    """

    def __init__(self, view: NetworkView) -> None:
        super().__init__(view)
        self._embedding = Embedding(view, self.rate)
        self._theta = np.full(view.edges, 1 / view.edges)
        self._unevaluated: _Iterate | None = None

    def approximate_step(self) -> None:
        """Take a cheap step with resistances that are estimated locally; it gives no bound."""
        sensitivity, resistance = _local_estimates(self.view, self.rate, self._theta)
        stretch = self._embedding.iterate(self.rate)
        self._update_rates_and_theta(stretch, sensitivity, resistance)

    def step(self) -> None:
        """Take a step along the gradient of log sqrt(lambda_2 / R)."""
        view, rate, theta = self.view, self.rate, self._theta

        # One sparse factorisation serves the embedding, the resistances and their sensitivities.
        # It needs rates of at most 1. Dividing the rates by `scale` multiplies the resistances by
        # `scale` and their derivatives by its square, which is undone afterwards.
        scale = float(rate.max())
        factors = complex_step_factors(view.nodes, view.ends, rate / scale, theta)
        stretch = self._embedding.iterate(rate, grounded_solver(factors))
        sensitivity, resistance = selected_coupling(factors, view.ends, rate / scale)
        sensitivity = sensitivity / scale**2
        resistance = resistance / scale

        self._try_tilted_bounds(stretch, sensitivity, resistance)
        self._unevaluated = _Iterate(rate, resistance, self.allocator.call_share)
        self._update_rates_and_theta(stretch, sensitivity, resistance)

    def _try_tilted_bounds(
        self, stretch: FloatArray, sensitivity: FloatArray, resistance: FloatArray
    ) -> None:
        """Bound the merit by several linear functions of the rates, and keep the best proof.

        Let `connectivity`, R and `merit` be the values at the current rates. For any rates w, let
        a = stretch @ w / connectivity and b = sensitivity @ w / R.

        1. lambda_2 is concave in the rates, so at w it is at most connectivity * a.
        2. 1 / R is concave too, so at w the largest resistance is at least R / b.
        3. The merit at w is therefore at most merit * sqrt(a b).
        4. For any tilt > 0, sqrt(a b) <= (tilt a + b / tilt) / 2, which is `gradient @ w`.

        Step 4 is tight if tilt^2 = b / a. For a = 1 and b = 0.81, the tilt 1 gives 0.905, and the
        tilt 0.9 gives the exact 0.9.
        """
        rate, theta = self.rate, self._theta
        connectivity = float(stretch @ rate)
        mean_resistance = float(theta @ resistance)
        merit = math.sqrt(connectivity / mean_resistance)

        for tilt in TILTS:
            gradient = (tilt * stretch / connectivity + sensitivity / mean_resistance / tilt) / 2

            # The certificate states stretch + beta^2 sensitivity, which is dual_scale * gradient.
            beta = merit / tilt
            dual_scale = 2 * connectivity / tilt
            if fields := self._tighten_bound(merit, gradient, dual_scale):
                fields |= {"points": self._embedding.points, "theta": theta, "reference": rate}
                self.proof = MessagesCertificate(beta=beta, inverse="selected", **fields)

    def _update_rates_and_theta(
        self, stretch: FloatArray, sensitivity: FloatArray, resistance: FloatArray
    ) -> None:
        """Move the rates along the gradient, and theta towards the high resistances."""
        view, rate = self.view, self.rate
        dual_cost = self.allocator.dual_cost
        connectivity = float(stretch @ rate)
        mean_resistance = float(self._theta @ resistance)
        gradient = (stretch / connectivity + sensitivity / mean_resistance) / 2
        gain = gradient / dual_cost

        # The factor by which each rate is about to rise; 1 for a rate that will fall.
        raised_rate = np.minimum(rate * np.sqrt(np.maximum(gain, 1.0)), view.max_rate)
        rise_factor = raised_rate / rate
        additive = self._additive_step(rise_factor, resistance, mean_resistance)
        new_theta = self._next_theta(rise_factor, resistance, mean_resistance)

        # An edge's own term in its sensitivity is theta_e R_e^2. Its change under the new theta is
        # passed on to the gain, by the formulas for `gradient` and `gain` above.
        sensitivity_change = (new_theta - self._theta) * resistance**2
        gain_change = sensitivity_change / (2 * mean_resistance * dual_cost)

        # Momentum applies only to the share of the gradient that comes from lambda_2.
        stretch_share = stretch / connectivity / 2 / gradient
        self._update_rates(gain + gain_change, stretch_share, additive)
        self._theta = new_theta

    def _next_theta(
        self, rise_factor: FloatArray, resistance: FloatArray, mean_resistance: float
    ) -> FloatArray:
        """Return Lawson's update of theta, which raises it where R_e is above the mean."""
        # An edge whose rate is about to rise will lose resistance, so its weight is damped.
        theta = self._theta * (resistance / mean_resistance) ** LAWSON_EXPONENT / rise_factor

        # No weight may reach zero, from where it could never rise.
        min_theta = 1 / (self.view.edges * (DECAY_STEP + self.steps) ** 2)
        theta = np.maximum(theta / theta.sum(), min_theta)
        return np.asarray(theta / theta.sum())

    def _additive_step(
        self, rise_factor: FloatArray, resistance: FloatArray, mean_resistance: float
    ) -> FloatArray:
        """Return the amount to add to each rate, besides multiplying it by `rise_factor`.

        Multiplication barely lowers the resistance of a weak edge beside strong ones. If the edge
        has the rate 1 and the rest of the network conducts 9 between its ends, then 1 / R_e = 10.
        Doubling the rate gives only 11; to double 1 / R_e, another 9 must be added.
        """
        parallel_conductance = 1 / resistance - self.rate
        for_rise = (rise_factor - 1) * parallel_conductance

        # An edge whose R_e is above the mean also gets what would lower it to the mean.
        to_reach_mean = np.maximum(1 / mean_resistance - 1 / resistance, 0.0)
        additive: FloatArray = for_rise + to_reach_mean

        # Parallel weak edges would each make the full correction, and together overshoot. So the
        # step may cost at most twice as much as applying both factors to the edges' own rates.
        factor_to_mean = np.maximum(resistance / mean_resistance, 1.0)
        relative_rise = rise_factor + factor_to_mean - 2  # Each factor less 1.
        dual_cost = self.allocator.dual_cost
        max_cost = 2 * float((self.rate * dual_cost) @ relative_rise)
        full_cost = max(float(additive @ dual_cost), 1e-300)
        return additive * min(ADDITIVE_DAMPING, max_cost / full_cost)

    def update_best(self) -> None:
        """Submit the last step's rates, and variants whose resistances are clipped to a level.

        Adding 1 / level - 1 / R_e to an edge's rate lowers R_e to the level, and raises no other
        resistance (Rayleigh monotonicity).
        """
        if self._unevaluated is None:
            return
        rate, resistance, call_share = self._unevaluated
        self._unevaluated = None

        connectivity = self._connectivity(rate)
        self._submit(rate, math.sqrt(connectivity / float(resistance.max())), call_share)

        # Raising rates cannot lower lambda_2, and scaling them into the budgets scales the merit by
        # the same factor.
        clipped_shares = np.geomspace(*CLIPPED_SHARE_RANGE, CLIPPING_LEVELS)
        for level in np.quantile(resistance, 1 - clipped_shares):
            raised = rate + np.maximum(1 / level - 1 / resistance, 0.0)
            scale = max_scale(self.view, raised)
            if (scale * raised >= self.view.min_rate).all():
                self._submit(scale * raised, scale * math.sqrt(connectivity / level), call_share)


def _local_estimates(
    view: NetworkView, rate: FloatArray, theta: FloatArray
) -> tuple[FloatArray, FloatArray]:
    """Estimate the sensitivities of sum_e theta_e R_e, and the R_e, from adjacent edges alone.

    Each edge is modelled in parallel with a bypass: the other edges at its first end, in series
    with the other edges at its second end. If these have the total rates 2 and 6, the bypass
    conducts 1 / (1/2 + 1/6) = 1.5, before a calibration that is common to all edges.
    """
    rate_at_node = np.bincount(view.ends.ravel(), np.repeat(rate, 2))
    other_rate = rate_at_node[view.ends] - rate[:, None]  # At each end of each edge, (m, 2).
    other_rate = np.maximum(other_rate, 1e-9 * rate[:, None])
    bypass = 1 / (1 / other_rate).sum(axis=1)

    calibration = _foster_calibration(rate, bypass, view.nodes)
    resistance = 1 / (rate + calibration * bypass)

    # How much an edge's term theta_e R_e falls per unit of its rate, its bypass and `other_rate`.
    fall_per_rate = theta * resistance**2
    fall_per_bypass = calibration * fall_per_rate
    bypass_per_other_rate = (bypass[:, None] / other_rate) ** 2
    fall_per_other_rate = fall_per_bypass[:, None] * bypass_per_other_rate  # (m, 2)

    # An edge's rate is part of `other_rate` for all edges at its two nodes, except for itself.
    fall_at_node = np.bincount(view.ends.ravel(), fall_per_other_rate.ravel())
    fall_of_neighbours = (fall_at_node[view.ends] - fall_per_other_rate).sum(axis=1)
    return fall_per_rate + fall_of_neighbours, resistance


def _foster_calibration(rate: FloatArray, bypass: FloatArray, nodes: int) -> float:
    """Return the factor on all bypasses for Foster's theorem, sum_e rate_e R_e = n - 1, to hold."""
    # A larger factor lowers the sum, so the factor is raised while the sum is too high.
    factor = 1.0
    for _ in range(FOSTER_ITERATIONS):
        foster_sum = float(rate @ (1 / (rate + factor * bypass)))
        factor *= (foster_sum / (nodes - 1)) ** 2
    return factor
