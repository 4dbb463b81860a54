"""Multipliers for the bound from shared replica counts, by iterative proportional scaling."""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.peaks import layer_bounds, load_bound
from planner.models.expert_placement.proofs.shared_replicas import ReplicaDemand, check_seconds
from planner.models.expert_placement.view import View
from planner.solvers.contract import Run

ROUNDS = 30
"""Rounds of scaling; three times as many raise the bound by about 0.2 %."""
MAX_SLOTS = 4
"""Slots per GPU above which a single replica seldom decides the peak."""


def peak_certificate(view: View, run: Run) -> tuple[PeakCertificate, FloatArray]:
    """Return the best certificate that needs no enumeration, and its bounds [L] by layer."""
    bounds, multipliers = layer_bounds(view), None
    may_help = view.sums_steps and view.has_replicas and view.slots <= MAX_SLOTS
    is_trial = view.evaluation is not None  # The certificate of a trial plan is discarded.
    seconds = run.remaining()
    if may_help and not is_trial and (seconds is None or seconds > 5 * check_seconds(view)):
        demand = ReplicaDemand(view)
        scaled = _level_credits(demand)
        if ((shared := demand.bounds(scaled)) > bounds).any():
            bounds, multipliers = np.maximum(bounds, shared), scaled
    return PeakCertificate(bound=load_bound(view, bounds), multipliers=multipliers), bounds


def _level_credits(demand: ReplicaDemand) -> FloatArray:
    """Return multipliers that move credit from the replicas that fit to those that do not."""
    peaks, multipliers = demand.peaks(unwanted=1), np.ones(demand.shape)
    for _ in range(ROUNDS):
        credits = demand.credits(peaks, multipliers)
        marginal = np.sort(credits)[:, [-demand.spare]]
        ratio = np.divide(marginal, credits, out=np.ones(demand.shape), where=credits > 0)
        multipliers *= ratio.clip(0.5, 2)
    return multipliers
