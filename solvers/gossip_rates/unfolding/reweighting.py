"""One step for all objectives: find the currents at the rates, then the best rates for them.

Each objective is a loss of currents, sum f_e^2 / rate_e, which the true currents make least
(Thomson's principle): those between all pairs for the total resistance, those fed by the slowest
vectors for 1 / lambda_2, and for the largest resistance those between the ends of each edge,
weighted by theta. So a rate grows with the root of its gain, what the edge is worth over what it
pays (the multiplicative step of optimal designs; Silvey, Titterington, Torsney 1978), and theta
with the resistance (Lawson 1961). What edges are worth is also what a certificate has to pay for:
every step gives a bound.

Here all objectives are merits, concave and of degree 1 in the rates: lambda_2, one over the total
resistance, and sqrt(lambda_2 / R_max), which is the total cost over the messages.
"""

import math
from abc import ABC, abstractmethod
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.gossip_rates.certificate import (
    EmbeddingCertificate,
    MessagesCertificate,
    ReferenceCertificate,
)
from planner.models.gossip_rates.laplacian.eigenvalues import fiedler, lowest_vectors
from planner.models.gossip_rates.laplacian.matrices import applying
from planner.models.gossip_rates.laplacian.resistances import (
    perturbed,
    selected_coupling,
    slopes_by_shift,
)
from planner.models.gossip_rates.proofs.prices import most_worth
from planner.models.gossip_rates.view import View
from planner.solvers.gossip_rates.limits import room, stretched
from planner.solvers.gossip_rates.unfolding.allotment import Allotment
from planner.solvers.gossip_rates.unfolding.embedding import Embedding

Proof = EmbeddingCertificate | MessagesCertificate | ReferenceCertificate

MOMENTUM = 0.95
"""Share of its last change that a rate keeps as long as its gain points the same way."""
FLOOR, FADING = 0.1, 6
"""Least share of its even rate that an edge has, and the step from which that falls as 1 / t^2."""
RECENT = 0.4
"""Weight of the newest rates in a running mean, which evens out their swings."""
LAWSON, LEAP = 1.5, 0.5
"""Power of the resistances that theta grows with; share taken of an edge's best step alone."""
TILTS = (1.0, 0.98, 0.95, 0.9, 0.8)
"""Weights of lengths against resistances that are tried for a bound; 1 is best at the optimum."""
FOSTER = 8
"""Steps that fit guessed resistances to their known sum."""
LEVELS = 16
"""Largest resistances that are tried for a plan."""


class Reweighting(ABC):
    """The rates on their way, the best of them and the best proof; all edges are usable."""

    effort = 4
    """Time of a step, in those of fastest mixing."""

    def __init__(self, view: View) -> None:
        self.view, self.limits = view, Allotment(view)
        self.even = self.rate = self.best = self._before = self.limits.even()
        self.calls = np.zeros(0)
        """The part of the best rates that the first ends initiate; empty without clocks."""
        self.merit, self.ceiling, self.steps = 0.0, math.inf, 0
        self.proof: Proof | None = None
        """What proves the ceiling; its `value` is left to the check."""
        self._momentum = MOMENTUM
        self._streak = np.zeros(view.edges, dtype=np.int64)

    @property
    def gap(self) -> float:
        """How far the best rates can be from optimal."""
        return self.ceiling / self.merit - 1 if self.merit else math.inf

    @abstractmethod
    def step(self) -> None:
        """Bound the merit from the present rates, and move them."""

    def judge(self) -> None:  # noqa: B027
        """Find the merit of recent rates, where a step does not tell it."""

    def _offer(self, rate: FloatArray, merit: float, calling: FloatArray | None = None) -> None:
        """Keep better rates; `calling` is that of the limits when the rates were fitted."""
        calls = self.calls
        if self.view.clock is not None:
            calling = self.limits.calling if calling is None else calling
            scaled, calls = stretched(self.view, rate, calling * rate)
            rate, merit = scaled, merit * float(scaled.sum() / rate.sum())
        if merit > self.merit:
            self.best, self.calls, self.merit = rate, calls, merit

    def _prove(self, merit: float, worth: FloatArray, unit: float) -> dict[str, Any] | None:
        """Return the fields of a better proof, if `merit * worth @ rate` bounds all merits better.

        The check takes edges to be worth `unit` times as much.
        """
        prices = self.limits.prices(worth, self.rate)
        most = most_worth(self.view, worth, prices)
        if most is None or not merit * most < self.ceiling:
            return None
        self.ceiling = merit * most
        fields = {"total_price": unit * prices.total, "node_price": unit * prices.node}
        if prices.clock is not None:
            fields["clock_price"] = unit * prices.clock
        return {"value": 0.0, **fields}

    def _move(
        self, gain: FloatArray, inertia: FloatArray | float = 1.0, more: FloatArray | float = 0.0
    ) -> None:
        """Multiply the rates by the roots of their gains, add `more`, and keep to the limits."""
        self.steps += 1
        wish = self.rate * np.sqrt(np.maximum(gain, 1e-2))
        trend, self._before = np.clip(wish / self._before, 0.5, 2.0), wish
        # Momentum builds up edge by edge and ends where the gain turns (O'Donoghue, Candes 2015).
        way = np.where(gain > 1, 1, -1)
        steady = (way * self._streak > 0) & (way * (trend - 1) > 0)
        self._streak = np.where(steady, self._streak + way, way)
        kept = np.clip(1 - 2 / abs(self._streak), 0.0, self._momentum)
        wish = wish * trend ** (inertia * kept) + more
        floor = FLOOR * min(1.0, FADING / self.steps) ** 2
        self.rate = self.limits.fitted(np.maximum(wish, floor * self.even))

    def _mixing(self, rate: FloatArray) -> float:
        view = self.view
        if view.nodes <= 200:
            return fiedler(view.nodes, view.ends, rate)[0]
        return float(lowest_vectors(view.nodes, view.ends, rate, 1, 1e-3)[0][0])


class TotalResistance(Reweighting):
    """The least total resistance."""

    def step(self) -> None:
        """Take the slopes of tr L^+ for what edges are worth."""
        trace, slope = slopes_by_shift(self.view.nodes, self.view.ends, self.rate)
        merit, worth = 1 / (self.view.nodes * trace), slope / trace
        self._offer(self.rate, merit)
        if fields := self._prove(merit, worth, 1.0):
            self.proof = ReferenceCertificate(reference=self.rate, **fields)
        self._move(worth / self.limits.paid)


class Mixing(Reweighting):
    """The largest lambda_2."""

    effort = 1

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self._embedding, self._mean = Embedding(view, self.rate), self.rate

    def step(self) -> None:
        """Take the squared lengths between the points for what edges are worth."""
        length = self._embedding.follow(self.rate)
        mixing = float(length @ self.rate)
        if fields := self._prove(mixing, length / mixing, mixing):
            self.proof = EmbeddingCertificate(points=self._embedding.points, **fields)
        self._move(length / mixing / self.limits.paid)
        self._mean = (1 - RECENT) * self._mean + RECENT * self.rate

    def judge(self) -> None:
        """Find lambda_2 of the running mean; where it has fallen, the rates swing."""
        rate = self.limits.within(self._mean)
        merit = self._mixing(rate)
        if merit < self.merit and self.steps > 3 * FADING:
            self._momentum *= 0.7
        self._offer(rate, merit)


class Messages(Reweighting):
    """The largest sqrt(lambda_2 / R_max)."""

    def __init__(self, view: View) -> None:
        super().__init__(view)
        self._embedding = Embedding(view, self.rate)
        self._theta = np.full(view.edges, 1 / view.edges)
        self._last: tuple[FloatArray, FloatArray, FloatArray] | None = None

    def rough_step(self) -> None:
        """Move by resistances guessed from the edges nearby, which takes no inverse.

        Beside an edge lie the other edges of its two ends in series, at the share of their rates
        with which the guesses keep Foster's theorem.
        """
        view, rate, share = self.view, self.rate, 1.0
        others = np.bincount(view.ends.ravel(), np.repeat(rate, 2))[view.ends] - rate[:, None]
        others = np.maximum(others, 1e-9 * rate[:, None])
        beside = 1 / (1 / others).sum(axis=1)
        for _ in range(FOSTER):
            share *= (float(rate @ (1 / (rate + share * beside))) / (view.nodes - 1)) ** 2
        resistance = 1 / (rate + share * beside)
        own = self._theta * resistance**2
        sides = share * own[:, None] * (beside[:, None] / others) ** 2
        near = (np.bincount(view.ends.ravel(), sides.ravel())[view.ends] - sides).sum(axis=1)
        self._answer(self._embedding.follow(rate), own + near, resistance)

    def step(self) -> None:
        """Take lengths and the slopes of sum theta_e R_e, half each, for what edges are worth."""
        view, rate, theta, size = self.view, self.rate, self._theta, float(self.rate.max())
        factors = perturbed(view.nodes, view.ends, rate / size, theta)
        length = self._embedding.follow(rate, applying(factors))
        square, resistance = selected_coupling(factors, view.ends, rate / size)
        square, resistance = square / size**2, resistance / size
        mixing, mean = float(length @ rate), float(theta @ resistance)
        merit = math.sqrt(mixing / mean)
        for tilt in TILTS:
            worth = (tilt * length / mixing + square / mean / tilt) / 2
            if fields := self._prove(merit, worth, 2 * mixing / tilt):
                fields |= {"points": self._embedding.points, "theta": theta, "reference": rate}
                self.proof = MessagesCertificate(beta=merit / tilt, inverse="selected", **fields)
        self._last = rate, resistance, self.limits.calling
        self._answer(length, square, resistance)

    def _answer(self, length: FloatArray, square: FloatArray, resistance: FloatArray) -> None:
        """Move rates and theta; `square` is how fast sum theta_e R_e falls with each rate."""
        view, rate, theta = self.view, self.rate, self._theta
        mixing, mean = float(length @ rate), float(theta @ resistance)
        worth = (length / mixing + square / mean) / 2
        gain = worth / self.limits.paid
        # A faint edge beside strong ones hardly changes its resistance by a factor on its rate, and
        # its theta would overshoot meanwhile. So it grows by a share of the conductance between its
        # ends, and theta waits for it.
        growth = np.minimum(rate * np.sqrt(np.maximum(gain, 1.0)), view.most) / rate
        more = (growth - 1) * (1 / resistance - rate) + np.maximum(1 / mean - 1 / resistance, 0.0)
        # Where many faint edges lie side by side, each would do the work of all.
        usual = float((rate * self.limits.paid) @ (growth + np.maximum(resistance / mean, 1.0) - 2))
        more *= min(LEAP, 2 * usual / max(float(more @ self.limits.paid), 1e-300))
        theta = theta * (resistance / mean) ** LAWSON / growth
        theta = np.maximum(theta / theta.sum(), 1 / (view.edges * (FADING + self.steps) ** 2))
        theta /= theta.sum()
        # Rates answer the new theta as far as it is known: on the edge itself.
        ahead = (theta - self._theta) * resistance**2 / (2 * mean * self.limits.paid)
        self._move(gain + ahead, length / mixing / 2 / worth, more)
        self._theta = theta

    def judge(self) -> None:
        """Offer the last rates with their few largest resistances cut down to the best level.

        1 / level - 1 / R_e more on an edge does that, and no other resistance rises (Rayleigh).
        """
        if self._last is None:
            return
        view, (rate, resistance, calling) = self.view, self._last
        self._last = None
        mixing, largest = self._mixing(rate), float(resistance.max())
        self._offer(rate, math.sqrt(mixing / largest), calling)
        for level in np.quantile(resistance, 1 - np.geomspace(1e-4, 0.9, LEVELS)):
            raised = rate + np.maximum(1 / level - 1 / resistance, 0.0)
            scale = room(view, raised)
            if (scale * raised >= view.least).all():
                self._offer(scale * raised, scale * math.sqrt(mixing / level), calling)
