"""The objective of a plan, and its three costs: memory overhead, period and staleness.

The costs break ties between plans with equal objectives, and the instance may limit each of them.
"""

from typing import NamedTuple

import numpy as np

from planner.models.base.rounding import COMBINATORIAL
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import Costs, SchedulePlan, Variant, allowed_variants, plan_of
from planner.models.wan_training.utilisation import curve_of, required_bandwidth

INNER_COPIES = 3
"""Parameters and the two moments of the inner optimiser (Adam)."""
OUTER_COPIES = 2
"""Outer parameters and outer momentum (Streaming DiLoCo, arXiv 2501.18512)."""


class Score(NamedTuple):
    """The objective and the costs of a plan."""

    value: float | None
    """The required bandwidth in B/s, or the utilisation; `None` if the target is out of reach."""
    costs: Costs


def score_plan(instance: WanTraining, plan: SchedulePlan) -> Score:
    """Simulate a plan, and return its objective and costs."""
    costs = costs_of(instance, plan)
    curve = curve_of(instance, plan)
    if instance.objective == "utilisation":
        utilisation = float(curve(np.array([instance.link.bandwidth]))[0])
        return Score(utilisation, costs)

    target = instance.target_utilisation or 0.0
    return Score(required_bandwidth(curve, target, instance.search), costs)


def costs_of(instance: WanTraining, plan: SchedulePlan) -> Costs:
    """Return the costs of a plan, which need no simulation."""
    return Costs(
        memory=memory_overhead(instance, plan),
        period=plan.inner_steps,
        staleness=plan.overlap_steps,
    )


def memory_overhead(instance: WanTraining, plan: SchedulePlan) -> float:
    """Return the bytes that a site needs beyond plain data parallelism, for the outer optimiser."""
    if plan.schedule == "dp":
        return 0.0

    model = instance.model
    outer_state = OUTER_COPIES * model.copy_bytes * model.parameters
    if instance.offload:
        # The state stays in host memory, except for the fragment that is being synchronised.
        return outer_state * largest_fragment(plan) / model.layers
    return outer_state


def largest_fragment(plan: SchedulePlan) -> int:
    """Return the number of layers in the largest fragment; at least 1, even in a malformed plan."""
    fragment_sizes = np.bincount(np.maximum(plan.fragment, 0))
    return max(1, int(fragment_sizes.max(initial=0)))


def limits_of(instance: WanTraining) -> dict[str, float | None]:
    """Return the limit on each cost by its name, in the order of `Costs`; `None` means no limit."""
    limits = instance.limits
    return {
        "memory_overhead": limits.memory_overhead,
        "synchronisation_period": limits.synchronisation_period,
        "staleness": limits.staleness,
    }


def meets_limit(cost: float, limit: float | None) -> bool:
    """Return whether a cost is within its limit, up to rounding error."""
    return limit is None or cost <= limit * (1 + COMBINATORIAL)


def is_within_limits(instance: WanTraining, plan: SchedulePlan) -> bool:
    """Return whether every cost of a plan is within its limit."""
    costs_and_limits = zip(costs_of(instance, plan), limits_of(instance).values(), strict=True)
    return all(meets_limit(cost, limit) for cost, limit in costs_and_limits)


def candidates(instance: WanTraining) -> list[tuple[Variant, SchedulePlan]]:
    """Return every combination of the choices that is within the limits, with its plan."""
    within_limits = []
    for variant in allowed_variants(instance):
        plan = plan_of(variant, instance.model.layers)
        if is_within_limits(instance, plan):
            within_limits.append((variant, plan))
    return within_limits
