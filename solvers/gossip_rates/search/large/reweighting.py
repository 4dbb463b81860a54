"""Multiplicative reweighting of edge rates by electrical flows, with a dual bound at each step.

By Thomson's principle, each objective is a minimum energy sum_e f_e^2 / rate_e of currents f. They
flow between all pairs for the total resistance, are injected by the lowest eigenvectors for 1 /
lambda_2, and flow between the ends of each edge, weighted by theta, for the largest resistance.

A step computes the currents, then multiplies each rate by the square root of its gain: the gradient
of the log-objective divided by the edge's dual cost in the budgets (Silvey, Titterington and
Torsney 1978). Theta grows with the resistances (Lawson 1961). The same gradient gives the bound.

Every objective is maximised as a "merit" that is concave and homogeneous of degree 1 in the rates:
lambda_2, the inverse of the total resistance, or sqrt(lambda_2 / R_max).
"""

import math
from abc import ABC, abstractmethod
from typing import Any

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

MOMENTUM = 0.95
"""Share of its last change that a rate keeps while its gain points the same way."""
MOMENTUM_BACKOFF = 0.7
MIN_GAIN = 1e-2
EXACT_EIGENVALUE_NODES, LANCZOS_TOLERANCE = 200, 1e-3
MIN_RATE_SHARE, DECAY_STEP = 0.1, 6
"""Lower limit on a rate relative to its start, and the step from which it decays as 1 / t^2."""
AVERAGING_WEIGHT = 0.4
"""Weight of the newest rates in the moving average that damps oscillations."""
LAWSON_EXPONENT = 1.5
"""Power of the resistances by which theta is multiplied."""
ADDITIVE_DAMPING = 0.5
"""Largest share of the additive step that an edge would take if it moved alone."""
TILTS = (1.0, 0.98, 0.95, 0.9, 0.8)
"""Weights of lengths against resistances that are tried for a bound; 1 is best at the optimum."""
FOSTER_ITERATIONS = 8
"""Iterations that calibrate estimated resistances to Foster's theorem."""
CLIPPING_LEVELS = 16
"""Quantiles of the resistances that are tried as R_max of a plan."""


class Reweighting(ABC):
    """The current rates, the incumbent and the best bound, on a graph without forbidden edges."""

    step_cost = 4
    """Time of a step, relative to one of fastest mixing."""

    def __init__(self, view: NetworkView) -> None:
        self.view, self.allocator = view, RateAllocator(view)
        self.balanced = self.rate = self.best = self._last_desired = self.allocator.balanced()
        self.calls = np.zeros(0)
        """The part of the best rates that the first ends initiate; empty without clocks."""
        self.merit, self.upper_bound, self.steps = 0.0, math.inf, 0
        self.proof: Proof | None = None
        """The certificate of `upper_bound`; the caller computes its `value`."""
        self._momentum = MOMENTUM
        self._streak = np.zeros(view.edges, dtype=np.int64)

    @property
    def gap(self) -> float:
        """Relative gap between the incumbent and the bound."""
        return self.upper_bound / self.merit - 1 if self.merit else math.inf

    @abstractmethod
    def step(self) -> None:
        """Bound the merit from the present rates, and move them."""

    def update_best(self) -> None:  # noqa: B027
        """Evaluate recent rates as a plan, if `step` does not do so itself."""

    def _submit(self, rate: FloatArray, merit: float, call_share: FloatArray | None = None) -> None:
        """Keep the rates if they are better; `call_share` is that of their allocation."""
        calls = self.calls
        if self.view.clock is not None:
            call_share = self.allocator.call_share if call_share is None else call_share
            scaled, calls = scale_with_calls(self.view, rate, call_share * rate)
            rate, merit = scaled, merit * float(scaled.sum() / rate.sum())
        if merit > self.merit:
            self.best, self.calls, self.merit = rate, calls, merit

    def _tighten_bound(
        self, merit: float, gradient: FloatArray, unit: float
    ) -> dict[str, Any] | None:
        """Maximise `merit * gradient @ rate` over the budgets, which bounds every merit.

        If the bound is tighter, return its duals as certificate fields, multiplied by `unit` to
        match the normalisation of the certificate check.
        """
        duals = self.allocator.certificate_duals(gradient, self.rate)
        maximum = linear_bound(self.view, gradient, duals)
        if maximum is None or not merit * maximum < self.upper_bound:
            return None
        self.upper_bound = merit * maximum
        fields = {"total_price": unit * duals.total, "node_price": unit * duals.node}
        if duals.clock is not None:
            fields["clock_price"] = unit * duals.clock
        if duals.nic is not None:
            fields["nic_price"] = unit * duals.nic
        return {"value": 0.0, **fields}

    def _update_rates(
        self,
        gain: FloatArray,
        inertia: FloatArray | float = 1.0,
        additive: FloatArray | float = 0.0,
    ) -> None:
        """Multiply the rates by the roots of their gains, add `additive`, and reallocate."""
        self.steps += 1
        desired = self.rate * np.sqrt(np.maximum(gain, MIN_GAIN))
        trend, self._last_desired = np.clip(desired / self._last_desired, 0.5, 2.0), desired
        # Per-edge momentum with adaptive restart when the gain turns (O'Donoghue and Candes 2015).
        direction = np.where(gain > 1, 1, -1)
        steady = (direction * self._streak > 0) & (direction * (trend - 1) > 0)
        self._streak = np.where(steady, self._streak + direction, direction)
        momentum = np.clip(1 - 2 / abs(self._streak), 0.0, self._momentum)
        desired = desired * trend ** (inertia * momentum) + additive
        min_share = MIN_RATE_SHARE * min(1.0, DECAY_STEP / self.steps) ** 2
        self.rate = self.allocator.allocate(np.maximum(desired, min_share * self.balanced))

    def _connectivity(self, rate: FloatArray) -> float:
        view = self.view
        if view.nodes <= EXACT_EIGENVALUE_NODES:
            return fiedler(view.nodes, view.ends, rate)[0]
        values, _ = lowest_vectors(view.nodes, view.ends, rate, 1, LANCZOS_TOLERANCE)
        return float(values[0])


class ResistanceReweighting(Reweighting):
    """Minimises the total effective resistance."""

    def step(self) -> None:
        """Take a step along the sensitivities of tr L^+."""
        trace, sensitivity = complex_step_sensitivities(self.view.nodes, self.view.ends, self.rate)
        merit, gradient = 1 / (self.view.nodes * trace), sensitivity / trace
        self._submit(self.rate, merit)
        if fields := self._tighten_bound(merit, gradient, 1.0):
            self.proof = ReferenceCertificate(reference=self.rate, **fields)
        self._update_rates(gradient / self.allocator.dual_cost)


class MixingReweighting(Reweighting):
    """Maximises the algebraic connectivity lambda_2."""

    step_cost = 1

    def __init__(self, view: NetworkView) -> None:
        super().__init__(view)
        self._embedding, self._mean = Embedding(view, self.rate), self.rate

    def step(self) -> None:
        """Take a step whose gradient is the squared edge lengths of the embedding."""
        stretch = self._embedding.iterate(self.rate)
        connectivity = float(stretch @ self.rate)
        if fields := self._tighten_bound(connectivity, stretch / connectivity, connectivity):
            self.proof = EmbeddingCertificate(points=self._embedding.points, **fields)
        self._update_rates(stretch / connectivity / self.allocator.dual_cost)
        self._mean = (1 - AVERAGING_WEIGHT) * self._mean + AVERAGING_WEIGHT * self.rate

    def update_best(self) -> None:
        """Evaluate the moving average; a decrease means oscillation, and lowers the momentum."""
        rate = self.allocator.rescale(self._mean)
        merit = self._connectivity(rate)
        if merit < self.merit and self.steps > 3 * DECAY_STEP:
            self._momentum *= MOMENTUM_BACKOFF
        self._submit(rate, merit)


class MessagesReweighting(Reweighting):
    """Maximises sqrt(lambda_2 / R_max), for `gradient_rate` and `fewest_messages`."""

    def __init__(self, view: NetworkView) -> None:
        super().__init__(view)
        self._embedding = Embedding(view, self.rate)
        self._theta = np.full(view.edges, 1 / view.edges)
        self._last: tuple[FloatArray, FloatArray, FloatArray] | None = None

    def approximate_step(self) -> None:
        """Take a step with resistances estimated locally, without selected inversion.

        Each edge is modelled in parallel with a bypass: the other edges of its two ends, in series.
        One factor on all bypasses makes the estimates satisfy Foster's theorem.
        """
        view, rate, share = self.view, self.rate, 1.0
        others = np.bincount(view.ends.ravel(), np.repeat(rate, 2))[view.ends] - rate[:, None]
        others = np.maximum(others, 1e-9 * rate[:, None])
        bypass = 1 / (1 / others).sum(axis=1)
        for _ in range(FOSTER_ITERATIONS):
            share *= (float(rate @ (1 / (rate + share * bypass))) / (view.nodes - 1)) ** 2
        resistance = 1 / (rate + share * bypass)
        own = self._theta * resistance**2
        sides = share * own[:, None] * (bypass[:, None] / others) ** 2
        near = (np.bincount(view.ends.ravel(), sides.ravel())[view.ends] - sides).sum(axis=1)
        self._update_rates_and_theta(self._embedding.iterate(rate), own + near, resistance)

    def step(self) -> None:
        """Take a step along the gradient of log sqrt(lambda_2 / sum_e theta_e R_e)."""
        view, rate, theta, size = self.view, self.rate, self._theta, float(self.rate.max())
        factors = complex_step_factors(view.nodes, view.ends, rate / size, theta)
        stretch = self._embedding.iterate(rate, grounded_solver(factors))
        sensitivity, resistance = selected_coupling(factors, view.ends, rate / size)
        sensitivity, resistance = sensitivity / size**2, resistance / size
        connectivity, mean = float(stretch @ rate), float(theta @ resistance)
        merit = math.sqrt(connectivity / mean)
        for tilt in TILTS:
            gradient = (tilt * stretch / connectivity + sensitivity / mean / tilt) / 2
            if fields := self._tighten_bound(merit, gradient, 2 * connectivity / tilt):
                fields |= {"points": self._embedding.points, "theta": theta, "reference": rate}
                self.proof = MessagesCertificate(beta=merit / tilt, inverse="selected", **fields)
        self._last = rate, resistance, self.allocator.call_share
        self._update_rates_and_theta(stretch, sensitivity, resistance)

    def _update_rates_and_theta(
        self, stretch: FloatArray, sensitivity: FloatArray, resistance: FloatArray
    ) -> None:
        """Update both; `sensitivity` is minus the gradient of sum_e theta_e R_e."""
        view, rate, theta = self.view, self.rate, self._theta
        connectivity, mean = float(stretch @ rate), float(theta @ resistance)
        gradient = (stretch / connectivity + sensitivity / mean) / 2
        gain = gradient / self.allocator.dual_cost
        # Multiplying the rate of a weak edge beside strong ones barely changes its resistance, so
        # its theta would overshoot. It therefore also grows additively, by a share of the
        # conductance between its ends, and the growth of theta is damped.
        growth = np.minimum(rate * np.sqrt(np.maximum(gain, 1.0)), view.max_rate) / rate
        additive = (growth - 1) * (1 / resistance - rate) + np.maximum(
            1 / mean - 1 / resistance, 0.0
        )
        # Parallel weak edges would each make the full correction, so limit the total.
        multiplicative_cost = float(
            (rate * self.allocator.dual_cost) @ (growth + np.maximum(resistance / mean, 1.0) - 2)
        )
        additive *= min(
            ADDITIVE_DAMPING,
            2 * multiplicative_cost / max(float(additive @ self.allocator.dual_cost), 1e-300),
        )
        theta = theta * (resistance / mean) ** LAWSON_EXPONENT / growth
        theta = np.maximum(theta / theta.sum(), 1 / (view.edges * (DECAY_STEP + self.steps) ** 2))
        theta /= theta.sum()
        # Anticipate the new theta by its diagonal effect, on each edge's own gradient.
        look_ahead = (theta - self._theta) * resistance**2 / (2 * mean * self.allocator.dual_cost)
        self._update_rates(gain + look_ahead, stretch / connectivity / 2 / gradient, additive)
        self._theta = theta

    def update_best(self) -> None:
        """Submit the last rates, and variants whose largest resistances are clipped to a level.

        Adding 1 / level - 1 / R_e to an edge's rate lowers R_e to the level, and raises no other
        resistance (Rayleigh monotonicity).
        """
        if self._last is None:
            return
        view, (rate, resistance, call_share) = self.view, self._last
        self._last = None
        connectivity, largest = self._connectivity(rate), float(resistance.max())
        self._submit(rate, math.sqrt(connectivity / largest), call_share)
        for level in np.quantile(resistance, 1 - np.geomspace(1e-4, 0.9, CLIPPING_LEVELS)):
            raised = rate + np.maximum(1 / level - 1 / resistance, 0.0)
            scale = max_scale(view, raised)
            if (scale * raised >= view.min_rate).all():
                self._submit(scale * raised, scale * math.sqrt(connectivity / level), call_share)
