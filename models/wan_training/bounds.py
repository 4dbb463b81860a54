"""The capacity bound: a run takes at least as long as its link is busy.

All all-reduces of a run pass over one link. So without any simulation,

    utilisation <= compute time / (bytes sent / bandwidth + total latency).

Solving for the bandwidth gives a lower bound on the bandwidth that a target utilisation requires.
The bound for an instance is the best such value over its variants, the combinations of its choices.
"""

import math
from typing import NamedTuple

import numpy as np

from planner.models.base.rounding import upper
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan, Variant, plan_of
from planner.models.wan_training.timing import BUCKETS, all_reduce_bytes, simulated_steps
from planner.models.wan_training.utilisation import grid

SLACK = 1e-12
"""Relative allowance for the rounding of a few dozen operations on positive numbers."""


class Load(NamedTuple):
    """The totals of a plan over one run."""

    compute_seconds: float
    sent_bytes: float
    latency_seconds: float

    def max_utilisation(self, bandwidth: float) -> float:
        """Return an upper bound on the utilisation at a bandwidth in B/s."""
        link_seconds = self.sent_bytes / bandwidth + self.latency_seconds
        return min(1.0, self.compute_seconds / link_seconds * (1 + SLACK))

    def min_bandwidth(self, target: float) -> float:
        """Return a lower bound in B/s for a target utilisation; infinite if latency prevents it."""
        seconds_for_bytes = self.compute_seconds / target * (1 + SLACK) - self.latency_seconds
        if seconds_for_bytes > 0:
            return self.sent_bytes / seconds_for_bytes * (1 - SLACK)
        return math.inf


def load_of(instance: WanTraining, plan: SchedulePlan) -> Load:
    """Return the totals of a well-formed plan, over the steps that its utilisation refers to."""
    model = instance.model
    period = plan.inner_steps
    fragment_layers = np.bincount(plan.fragment, minlength=len(plan.send_step))

    # Sending a fragment takes one or more all-reduces, and each pays the latency.
    if plan.schedule == "co2":
        # The utilisation of CO2 is that of one period, with one all-reduce of the whole model.
        steps = period
        all_reduces_per_send = np.ones(1)
    elif instance.rules == "table":
        steps = simulated_steps(instance, plan)
        all_reduces_per_send = fragment_layers.astype(np.float64)
    else:
        steps = simulated_steps(instance, plan)
        all_reduces_per_send = np.full(len(fragment_layers), float(BUCKETS))

    sends_per_fragment = (steps - plan.send_step) // period + 1
    sent_layers = float((sends_per_fragment * fragment_layers).sum())
    all_reduces = float((sends_per_fragment * all_reduces_per_send).sum())
    return Load(
        compute_seconds=steps * model.step_time,
        sent_bytes=all_reduce_bytes(instance, plan) * sent_layers / model.layers,
        latency_seconds=instance.link.latency * all_reduces,
    )


def capacity_bound(instance: WanTraining, variants: list[Variant]) -> float:
    """Return an objective that none of the variants can beat."""
    loads = [load_of(instance, plan_of(variant, instance.model.layers)) for variant in variants]
    if instance.objective == "utilisation":
        bandwidth = instance.link.bandwidth
        assert bandwidth is not None
        return min(1.0, upper(max(load.max_utilisation(bandwidth) for load in loads)))

    target = instance.target_utilisation
    assert target is not None
    min_bandwidth = min(load.min_bandwidth(target) for load in loads)

    # Round the bound as the objective is rounded: into the search range, and to its grid.
    search = instance.search
    if search.rule == "continuous":
        return min(max(min_bandwidth, search.lowest), search.highest)

    points = grid(search)
    index = int(np.searchsorted(points, min_bandwidth))
    if search.rule == "published":
        # This rule reports the point before the first one that reaches the target.
        index -= 1
    return float(points[min(max(index, 0), len(points) - 1)])
