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

The gradients are built from two quantities of an edge. Its "stretch" is the derivative of lambda_2
by its rate: the edge's squared length when the nodes are embedded by the lowest eigenvectors. Its
"sensitivity" is the fall of a resistance, tr L^+ or R below, per unit of its rate.

    class                   merit                 gradient of the log-merit
    MixingReweighting       lambda_2              stretch / lambda_2
    ResistanceReweighting   1 / (n tr L^+)        sensitivity / tr L^+
    MessagesReweighting     sqrt(lambda_2 / R)    (stretch / lambda_2 + sensitivity / R) / 2

R stands for the largest R_e, which is not smooth. The steps use the weighted mean sum_e theta_e R_e
instead, and move the weights theta towards the edges of high resistance (Lawson 1961).

If workers have clocks, each may initiate only so many exchanges ("calls") per unit of time. A plan
then also says which share of each edge's rate its first end initiates.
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
MIN_GAIN = 1e-2
"""Lower limit on a gain, so that one step cannot remove an edge."""
MIN_RATE_SHARE = 0.1
"""Lower limit on a rate, relative to its initial value."""
DECAY_STEP = 6
"""Step from which that limit decays as 1 / steps^2."""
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


class Reweighting(ABC):
    """State of the search on a graph without forbidden edges; subclasses implement one objective.

    Attributes
    ----------
    rate
        The current rates, shape (m,).
    best_rate, merit
        The incumbent and its merit, which is 0 before the first plan has been evaluated.
    best_calls
        If workers have clocks, the part of `best_rate` that each edge's first end initiates.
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

        self._momentum = MOMENTUM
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
        """Bound the merit of every plan by the maximum of `merit * gradient @ rate` in the budgets.

        `merit` and `gradient`, that of the log-merit, are taken at the current rates. The product
        is the merit's tangent plane, which lies above it and passes through the origin.

        Return `None` unless this improves `upper_bound`. Otherwise return the duals of the budgets
        as certificate fields, multiplied by `dual_scale` to match the certificate's normalisation.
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
        trend = np.clip(desired / self._last_desired, 0.5, 2.0)
        self._last_desired = desired

        # An edge's momentum grows while it keeps moving in one direction, and restarts when it
        # turns (O'Donoghue and Candes 2015). After k steady steps it is 1 - 2 / k, up to a limit,
        # and the rate repeats its last relative change, `trend`, to that power.
        direction = np.where(gain > 1, 1, -1)
        is_steady = (direction * self._streak > 0) & (direction * (trend - 1) > 0)
        self._streak = np.where(is_steady, self._streak + direction, direction)
        momentum = np.clip(1 - 2 / abs(self._streak), 0.0, self._momentum)
        desired = desired * trend ** (momentum_share * momentum) + additive

        # A rate that fell too low would take many multiplicative steps to recover.
        min_share = MIN_RATE_SHARE * min(1.0, DECAY_STEP / self.steps) ** 2
        self.rate = self.allocator.allocate(np.maximum(desired, min_share * self._initial_rate))

    def _connectivity(self, rate: FloatArray) -> float:
        """Return lambda_2 of some rates; approximately on a large graph."""
        view = self.view
        if view.nodes <= EXACT_EIGENVALUE_NODES:
            connectivity, _ = fiedler(view.nodes, view.ends, rate)
            return connectivity
        values, _ = lowest_vectors(view.nodes, view.ends, rate, 1, LANCZOS_TOLERANCE)
        return float(values[0])


class ResistanceReweighting(Reweighting):
    """Minimises the total effective resistance n tr L^+, where L^+ is the pseudo-inverse of L."""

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
    """Maximises the algebraic connectivity lambda_2."""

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
        is_past_first_steps = self.steps > 3 * DECAY_STEP
        if merit < self.merit and is_past_first_steps:
            self._momentum *= MOMENTUM_BACKOFF
        self._submit(rate, merit)


class _Iterate(NamedTuple):
    """The rates of one step, with what is needed to evaluate them as a plan later."""

    rate: FloatArray
    resistance: FloatArray
    call_share: FloatArray


class MessagesReweighting(Reweighting):
    """Maximises sqrt(lambda_2 / max_e R_e), for `gradient_rate` and `fewest_messages`."""

    def __init__(self, view: NetworkView) -> None:
        super().__init__(view)
        self._embedding = Embedding(view, self.rate)
        self._theta = np.full(view.edges, 1 / view.edges)
        self._unevaluated: _Iterate | None = None

    def approximate_step(self) -> None:
        """Take a cheap step with resistances that are estimated locally; it gives no bound.

        Each edge is modelled in parallel with a bypass: the other edges at its first end, in series
        with the other edges at its second end.
        """
        view, rate = self.view, self.rate
        rate_at_node = np.bincount(view.ends.ravel(), np.repeat(rate, 2))
        other_rate = rate_at_node[view.ends] - rate[:, None]  # At each end of each edge, (m, 2).
        other_rate = np.maximum(other_rate, 1e-9 * rate[:, None])
        bypass = 1 / (1 / other_rate).sum(axis=1)  # The conductance of the two ends in series.

        # One factor on all bypasses makes Foster's theorem hold: sum_e rate_e R_e = n - 1. A larger
        # factor lowers the sum, so the iteration raises the factor while the sum is too high.
        bypass_factor = 1.0
        for _ in range(FOSTER_ITERATIONS):
            foster_sum = float(rate @ (1 / (rate + bypass_factor * bypass)))
            bypass_factor *= (foster_sum / (view.nodes - 1)) ** 2
        resistance = 1 / (rate + bypass_factor * bypass)

        # The sensitivity of sum_e theta_e R_e to a rate has two parts. The rate lowers its own
        # edge's resistance directly, and those of adjacent edges through their bypasses.
        direct = self._theta * resistance**2

        # via_end[e, k], shape (m, 2), is the fall of theta_e R_e per unit of other rate at end k of
        # edge e. By the chain rule, that unit raises the bypass by (bypass / other_rate)^2, and a
        # unit of bypass lowers theta_e R_e by bypass_factor * direct.
        via_end = bypass_factor * direct[:, None] * (bypass[:, None] / other_rate) ** 2

        # An edge is part of the bypass of every other edge at its two nodes, and sums their terms.
        via_node = np.bincount(view.ends.ravel(), via_end.ravel())
        indirect = (via_node[view.ends] - via_end).sum(axis=1)

        self._update_rates_and_theta(self._embedding.iterate(rate), direct + indirect, resistance)

    def step(self) -> None:
        """Take a step along the gradient of log sqrt(lambda_2 / sum_e theta_e R_e)."""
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

        connectivity = float(stretch @ rate)
        mean_resistance = float(theta @ resistance)
        merit = math.sqrt(connectivity / mean_resistance)

        # At any rates w, the merit is at most `merit` * sqrt(a b), where
        #     a = stretch @ w / connectivity  and  b = sensitivity @ w / mean_resistance.
        # By the AM-GM inequality, sqrt(a b) <= (tilt a + b / tilt) / 2 = gradient @ w, so each tilt
        # gives a linear bound. The certificate states the same linear function in another scale:
        #     stretch + beta^2 sensitivity = gradient * 2 connectivity / tilt,  beta = merit / tilt.
        # Its duals therefore need the factor 2 connectivity / tilt as well.
        for tilt in TILTS:
            gradient = (tilt * stretch / connectivity + sensitivity / mean_resistance / tilt) / 2
            if fields := self._tighten_bound(merit, gradient, dual_scale=2 * connectivity / tilt):
                fields |= {"points": self._embedding.points, "theta": theta, "reference": rate}
                self.proof = MessagesCertificate(beta=merit / tilt, inverse="selected", **fields)

        self._unevaluated = _Iterate(rate, resistance, self.allocator.call_share)
        self._update_rates_and_theta(stretch, sensitivity, resistance)

    def _update_rates_and_theta(
        self, stretch: FloatArray, sensitivity: FloatArray, resistance: FloatArray
    ) -> None:
        """Update the rates and the weights theta; `sensitivity` is that of sum_e theta_e R_e."""
        view, rate = self.view, self.rate
        dual_cost = self.allocator.dual_cost
        connectivity = float(stretch @ rate)
        mean_resistance = float(self._theta @ resistance)
        gradient = (stretch / connectivity + sensitivity / mean_resistance) / 2
        gain = gradient / dual_cost

        # `growth` is the factor by which the gain asks a rate to rise, or 1 if it should fall. But
        # multiplying the rate of a weak edge beside strong ones barely changes its resistance, so
        # its theta would keep growing and overshoot. The rate therefore also grows additively.
        growth = np.minimum(rate * np.sqrt(np.maximum(gain, 1.0)), view.max_rate) / rate
        additive = self._additive_step(growth, resistance, mean_resistance)

        # Lawson's update raises theta where the resistance is above the mean. Dividing by `growth`
        # damps this on edges that are about to be strengthened. No theta may reach zero, from where
        # it could never rise.
        theta = self._theta * (resistance / mean_resistance) ** LAWSON_EXPONENT / growth
        min_theta = 1 / (view.edges * (DECAY_STEP + self.steps) ** 2)
        theta = np.maximum(theta / theta.sum(), min_theta)
        theta /= theta.sum()

        # The gain above is for the old theta. An edge's sensitivity includes the term
        # theta_e R_e^2, and enters its gain divided by 2 * mean_resistance * dual_cost. So this is
        # about the change of the gain under the new theta.
        look_ahead = (theta - self._theta) * resistance**2 / (2 * mean_resistance * dual_cost)

        # Momentum applies only to the share of the gradient that comes from lambda_2.
        stretch_share = stretch / connectivity / 2 / gradient
        self._update_rates(gain + look_ahead, stretch_share, additive)
        self._theta = theta

    def _additive_step(
        self, growth: FloatArray, resistance: FloatArray, mean_resistance: float
    ) -> FloatArray:
        """Return the amount to add to each rate, given the factor `growth` >= 1 on that rate."""
        # The conductance 1 / R_e between an edge's ends is its own rate, plus the conductance of
        # the rest of the network in parallel. For all of 1 / R_e to grow by `growth`, the edge must
        # also supply the growth of the parallel part. If R_e is above the mean, the edge further
        # gets the conductance that would lower R_e to the mean.
        parallel_conductance = 1 / resistance - self.rate
        missing_conductance = np.maximum(1 / mean_resistance - 1 / resistance, 0.0)
        additive: FloatArray = (growth - 1) * parallel_conductance + missing_conductance

        # Parallel weak edges would each make the full correction, and together overshoot. So the
        # step may cost at most twice as much as making the same changes by multiplication. That
        # would raise a rate by the share (growth - 1) + (R_e / mean - 1), the latter if positive.
        dual_cost = self.allocator.dual_cost
        relative_change = growth + np.maximum(resistance / mean_resistance, 1.0) - 2
        multiplicative_cost = float((self.rate * dual_cost) @ relative_change)
        additive_cost = max(float(additive @ dual_cost), 1e-300)
        return additive * min(ADDITIVE_DAMPING, 2 * multiplicative_cost / additive_cost)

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

        # The levels leave between 0.01% and 90% of the edges above them. Raising rates cannot lower
        # lambda_2, and scaling them into the budgets scales the merit by the same factor.
        for level in np.quantile(resistance, 1 - np.geomspace(1e-4, 0.9, CLIPPING_LEVELS)):
            raised = rate + np.maximum(1 / level - 1 / resistance, 0.0)
            scale = max_scale(self.view, raised)
            if (scale * raised >= self.view.min_rate).all():
                self._submit(scale * raised, scale * math.sqrt(connectivity / level), call_share)
