"""Overlap of communication and computation: which fragments are sent without stalling training.

A *fragment* is a group of layers that are all-reduced in the same step. Its *window* is the longest
time that these all-reduces may take together before a later forward pass has to wait for them. The
fragment is *hidden* if its transfer fits the window. Each fragment is considered alone on the link.
"""

import math
from dataclasses import dataclass

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan
from planner.models.wan_training.timing import (
    AllReduces,
    StepProfile,
    all_reduce_bytes,
    fragment_layers,
    timing_of,
)

ZERO_TOLERANCE = 1e-12
"""A window below this share of a step is a rounding error, and counts as zero."""


@dataclass(frozen=True, slots=True, eq=False)
class Hiding:
    """The transfer time and the window of each fragment."""

    transfer: FloatArray
    """The seconds that each fragment's all-reduces take, including latency."""
    window: FloatArray
    """The seconds that they may take."""
    bandwidth: float | None
    """The lowest bandwidth in B/s that hides every fragment; `None` if no bandwidth does."""

    @property
    def is_hidden(self) -> IntArray:
        """1 for each fragment whose transfer fits its window, else 0."""
        return (self.transfer <= self.window * (1 + COMBINATORIAL)).astype(np.int64)


def hiding_of(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> Hiding:
    """Return the fragments' transfer times at a bandwidth in B/s, and their windows."""
    model_bytes = all_reduce_bytes(instance, plan)
    if plan.schedule == "co2":
        # CO2 sends the whole model in one all-reduce, while the next period is computed.
        fragment_bytes = np.array([model_bytes])
        all_reduce_counts = np.array([1.0])
        window = np.array([plan.inner_steps * instance.model.step_time])
    else:
        profile = timing_of(instance, plan).profile
        fragments = [profile.all_reduces(layers) for layers in fragment_layers(plan)]
        fragment_bytes = model_bytes * np.array([fragment.share.sum() for fragment in fragments])
        all_reduce_counts = np.array([fragment.count.sum() for fragment in fragments])
        window = _windows(profile, fragments, plan.overlap_steps)

    # Latency takes its part of a window at any bandwidth, and the bytes must fit the rest.
    latency = all_reduce_counts * instance.link.latency
    seconds_for_bytes = window - latency
    hiding_bandwidth = None
    if (seconds_for_bytes > 0).all():
        hiding_bandwidth = float((fragment_bytes / seconds_for_bytes).max())

    transfer = fragment_bytes / bandwidth + latency
    return Hiding(transfer, window, hiding_bandwidth)


def _windows(profile: StepProfile, fragments: list[AllReduces], overlap_steps: int) -> FloatArray:
    """Return the window of each fragment; fragments with the same release times share theirs."""
    window_by_releases: dict[bytes, float] = {}
    windows = []
    for fragment in fragments:
        releases = fragment.release.tobytes()
        if releases not in window_by_releases:
            window_by_releases[releases] = _window(profile, fragment, overlap_steps)
        windows.append(window_by_releases[releases])
    return np.array(windows)


def _window(profile: StepProfile, fragment: AllReduces, overlap_steps: int) -> float:
    """Return the longest total time W of a fragment's all-reduces for which no step waits.

    The all-reduces run in order, and all-reduce i takes W x share[i]. For any j <= k, those from j
    to k must fit between the release of j and the deadline of k. So

        W = min over j <= k of (deadline[k] - release[j]) / (share[j] + ... + share[k]).
    """
    # Times count from the end of the sending step's forward pass. The forward pass that needs the
    # results ends 1 + `overlap_steps` steps later, and needs each `remaining_forward` before that.
    deadline = profile.step_time * (1 + overlap_steps) - fragment.remaining_forward
    share = fragment.share / fragment.share.sum()

    window = math.inf
    for j, release in enumerate(fragment.release):
        limits = (deadline[j:] - release) / np.cumsum(share[j:])
        window = min(window, float(limits.min()))

    # Without overlap steps, the first layer is needed at the very moment of its release.
    return window if window > ZERO_TOLERANCE * profile.step_time else 0.0
