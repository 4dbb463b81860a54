"""Warnings that a plan misses its target utilisation."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import readable
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan, SchedulePlan
from planner.models.wan_training.utilisation import TARGET_TOLERANCE, curve_of

WARNINGS = {
    "bandwidth-rounded-down": (
        "The reported bandwidth is a grid point below the one that reaches the target.",
        "`search.rule: published`",
        "Set `search.rule: continuous`.",
    ),
    "link-below-target": (
        "The given link is too slow for the target utilisation.",
        "62 % at 1 Gbit/s with a target of 90 %",
        "Raise the bandwidth, or allow more inner steps or fewer bits.",
    ),
}


def warnings_of(
    instance: WanTraining, plan: SchedulePlan, value: float | None
) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan whose objective is `value`; none if that is unknown.

    For a plan with a ring, `instance.link.bandwidth` must be the bandwidth of that ring.
    """
    if value is None:
        return

    # A required bandwidth can miss the target only if the search rule has rounded it down.
    if instance.objective == "required_bandwidth":
        miss = _describe_miss(instance, plan, value)
        if miss:
            yield PlanWarning(
                code="bandwidth-rounded-down",
                field="search.rule",
                message=f"{miss}: the rule `published` rounds down. Set `search.rule: continuous`.",
            )

    link = instance.link
    if link.bandwidth:
        miss = _describe_miss(instance, plan, link.bandwidth)
        if miss:
            field = "link.between" if isinstance(plan, RingPlan) else "link.bandwidth"
            yield PlanWarning(
                code="link-below-target",
                field=field,
                message=f"{miss}. Raise `{field}`, or allow more inner steps or fewer bits.",
            )


def _describe_miss(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> str | None:
    """Say by how much the target is missed at a bandwidth in B/s; `None` if it is not."""
    target = instance.target_utilisation
    if target is None:
        return None

    reached = float(curve_of(instance, plan)(np.array([bandwidth]))[0])
    if reached >= target * (1 - TARGET_TOLERANCE):
        return None
    return (
        f"At {readable(bandwidth, LINK_RATE)} utilisation is {100 * reached:.4g} %, "
        f"below the target of {100 * target:g} %"
    )
