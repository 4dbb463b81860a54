"""Dual multipliers for a lower bound on `step_load`, by iterative proportional scaling.

`step_load` sums the peak GPU load over the steps of a recording and the L layers of a model. A
layer has S spare slots for extra replicas. Each step *wants* to fill them with replicas of its own
busiest experts, which would lower its peak, but all steps must share one placement.

`proofs/shared_replicas.py` turns this into a bound. It divides each step's saving among the
replicas that the step wants, in proportion to one multiplier per replica. A replica's *credit* is
the sum of what it gets from all steps. A placement has at most S of these replicas, so it saves no
more than the S largest credits.

Any positive multipliers give a valid bound. They do not change the total of the credits, so the
bound is tightest if that total is spread evenly, and little of it falls on the S largest. This
module therefore lowers the multipliers of large credits, and raises those of small ones.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.peaks.layers import layer_bounds, load_bound
from planner.models.expert_placement.proofs.shared_replicas import ReplicaDemand, check_seconds
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run

ROUNDS = 30
"""Rounds of scaling; three times as many raise the bound by about 0.2 %."""
MAX_FACTOR = 2
"""Largest factor by which a round raises or lowers a multiplier."""
MAX_SLOTS = 4
"""Slots per GPU above which a single replica seldom decides the peak."""
MIN_TIME_IN_CHECKS = 5
"""Time that must remain, as a multiple of the time that verifying the bound takes. Finding the
multipliers takes about twice as long as verifying."""


def peak_certificate(view: View, run: Run) -> tuple[PeakCertificate, FloatArray]:
    """Return the best certificate that needs no enumeration, and its bound [L] for each layer.

    A layer has the counting bound of `layer_bounds`, or that of shared replicas if it is higher.
    """
    bounds = layer_bounds(view)
    multipliers = None
    if _is_worth_scaling(view, run):
        demand = ReplicaDemand(view)
        scaled_multipliers = _level_credits(demand)
        shared_replica_bounds = demand.bounds(scaled_multipliers)
        if (shared_replica_bounds > bounds).any():
            bounds = np.maximum(bounds, shared_replica_bounds)
            multipliers = scaled_multipliers
    return PeakCertificate(bound=load_bound(view, bounds), multipliers=multipliers), bounds


def _is_worth_scaling(view: View, run: Run) -> bool:
    """Return whether the bound from shared replicas may help, and there is time for it."""
    if not view.sums_steps or not view.has_replicas or view.slots > MAX_SLOTS:
        return False
    if view.evaluation is not None:
        return False  # This is a trial without the held-out steps, whose certificate is discarded.
    seconds = run.remaining()
    return seconds is None or seconds > MIN_TIME_IN_CHECKS * check_seconds(view)


def _level_credits(demand: ReplicaDemand) -> FloatArray:
    """Return multipliers [L, wanted replicas] that move credits towards the S-th largest one."""
    # The savings depend on how many spare slots hold replicas that no step wants. The final bound
    # covers every such number, and the multipliers are tuned for the case of one.
    peaks = demand.peaks(unwanted=1)
    multipliers = np.ones(demand.shape)
    for _ in range(ROUNDS):
        credits = demand.credits(peaks, multipliers)
        marginal_credit = np.sort(credits)[:, [-demand.spare]]  # [L, 1]: the S-th largest.
        ratio = np.divide(marginal_credit, credits, out=np.ones(demand.shape), where=credits > 0)
        multipliers *= ratio.clip(1 / MAX_FACTOR, MAX_FACTOR)
    return multipliers
