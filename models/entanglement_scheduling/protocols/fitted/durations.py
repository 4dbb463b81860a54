"""The shortest generation times with which all links of a chain reach a joint success probability.

A link of rate r that tries for the time d succeeds with probability 1 - exp(-r d). Its *loss* is
-ln of this probability, so the losses of all links must add up to at most -ln(success). Each link
has a weight w, and the sum of d / w is minimised: first over real numbers, by a Lagrange
multiplier, and then by rounding to attempts and slots.

The arrays hold many such problems: N success probabilities, by V variants of a chain of h links.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.entanglement_scheduling.input.dead_time import ShrinkingBurst
from planner.models.entanglement_scheduling.input.link_settings import (
    ATTEMPT_ROUNDING,
    LAST_ATTEMPT,
)

NEWTON_STEPS = 7
"""A tuning value. Stored bounds are verified against the protocols that it gives."""


class Attempts(NamedTuple):
    """The attempts of links, as arrays (V, h) or (V,); `LinkSetting` has these methods for one."""

    step: FloatArray
    """Slots of an attempt, or 1 if a pair may come at any time. Only complete steps count."""
    failure: FloatArray
    """`LinkSetting.failure`, in slots."""
    bursts: dict[ShrinkingBurst, BoolArray]
    """The links that have each burst."""

    def of_link(self, link: int) -> "Attempts":
        """Return the attempts of one link in all variants."""
        bursts = {burst: has_burst[:, link] for burst, has_burst in self.bursts.items()}
        return Attempts(self.step[:, link], self.failure[:, link], bursts)

    def usable_slots(self, slots: FloatArray | IntArray) -> FloatArray:
        """Return the part of the generations' slots that their complete attempts fill."""
        return np.asarray(self.step * np.floor(slots / self.step + ATTEMPT_ROUNDING))

    def counted_slots(self, slots: FloatArray | IntArray) -> FloatArray:
        """Return the slots of first attempts that generations of at least one attempt are worth."""
        step, failure = self.step, self.failure
        counted = self.usable_slots(slots)
        if failure.any():
            attempts = LAST_ATTEMPT + (slots - step) / np.where(failure > 0, failure, np.inf)
            counted = np.maximum(counted, attempts * step)
        for burst, has_burst in self.bursts.items():
            counted = np.where(has_burst, step * burst.effective(counted / step), counted)
        return counted

    def slots_for(self, counted: FloatArray) -> FloatArray:
        """Return the shortest generations whose `counted_slots` are at least `counted`."""
        step, failure = self.step, self.failure
        for burst, has_burst in self.bursts.items():
            counted = np.where(has_burst, step * burst.attempts_for(counted / step), counted)

        slots: FloatArray = np.ceil(step * np.ceil(counted / step))
        if not failure.any():
            return slots
        spare_slots = np.maximum(0, counted / step - LAST_ATTEMPT) * failure
        return np.where(failure > 0, np.minimum(slots, np.ceil(step + spare_slots)), slots)


def shortest_durations(
    rate: FloatArray,
    weight: FloatArray,
    min_slots: FloatArray,
    attempts: Attempts,
    success: FloatArray,
) -> IntArray:
    """Return the slots (N, V, h) in which all links succeed with the joint probability `success`.

    `rate` (pairs per slot), `weight` and `min_slots` are (V, h). `success` is (N, V) or (N, 1).
    """
    allowed_loss = -np.log(success) * (1 - 1e-9)  # Rounding errors must not miss the success.
    counted = _optimal_durations(rate, weight, allowed_loss)
    slots = np.maximum(attempts.slots_for(counted), min_slots)

    # Rounding up to slots leaves some loss unused. Spend it on shortening one link after another.
    loss = _loss_of(rate * attempts.counted_slots(slots))
    for link in range(rate.shape[1]):
        own_attempts = attempts.of_link(link)
        unused_loss = allowed_loss - loss.sum(axis=2)
        needed_mean_pairs = _loss_of(loss[..., link] + unused_loss)  # From a loss back to r d.
        enough = own_attempts.slots_for(needed_mean_pairs / rate[:, link])
        link_slots, least_slots = slots[..., link], min_slots[:, link]
        shortened = np.minimum(link_slots, enough)
        slots[..., link] = np.maximum(shortened, least_slots)
        loss[..., link] = _loss_of(rate[:, link] * own_attempts.counted_slots(slots[..., link]))

    return np.asarray(np.minimum(slots, 2**53), dtype=np.int64)  # The cap prevents an overflow.


def _optimal_durations(
    rate: FloatArray, weight: FloatArray, allowed_loss: FloatArray
) -> FloatArray:
    """Return the fractional durations d, (N, V, h), with the least sum of d / w within the loss.

    1. A link's loss, -ln(1 - exp(-r d)), falls with d at the slope r / (exp(r d) - 1).
    2. At the optimum, that slope is u / w for every link, with a common Lagrange multiplier u.
    3. Solving for d gives d = ln(1 + r w / u) / r, at which the loss is ln(1 + u / (r w)).
    4. Newton's method finds the u at which these losses add up to `allowed_loss`.

    For two links with r = w = 1 and a success of 1/4, u = 1. Each then tries for d = ln 2, and
    succeeds with probability 1/2.
    """
    weighted_rate = rate * weight
    # NumPy sums over a short first axis several times as fast as over a short last one.
    weighted_rate_by_link = np.ascontiguousarray(weighted_rate.T)[:, None]  # (h, 1, V)

    # The first u gives all the allowed loss to the link of least r w, so it is too large. The steps
    # are taken in ln u, in which the total loss is convex, so they approach the root from above.
    multiplier = np.expm1(allowed_loss) * weighted_rate.min(axis=1)  # u, (N, V)
    for _ in range(NEWTON_STEPS):
        failure_odds = multiplier / weighted_rate_by_link  # u / (r w), (h, N, V)
        excess_loss = np.log1p(failure_odds).sum(axis=0) - allowed_loss
        derivative = (failure_odds / (1 + failure_odds)).sum(axis=0)
        multiplier *= np.exp(-excess_loss / derivative)
    return np.asarray(np.log1p(weighted_rate / multiplier[..., None]) / rate)


def _loss_of(mean_pairs: FloatArray) -> FloatArray:
    """Return the loss -ln(1 - exp(-r d)) of a generation, given its mean number of pairs r d.

    The function is its own inverse: applied to a loss, it returns the r d that has this loss.
    """
    return np.asarray(-np.log(-np.expm1(-np.maximum(mean_pairs, 1e-300))))
