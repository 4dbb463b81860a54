"""Warnings that a plan misses its target utilisation, or relies on a link without latency."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION, LINK_RATE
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
    "wan-latency-missing": (
        "Latency counts as zero, and 10 ms would cost over one percentage point of utilisation.",
        "`dp`, with an all-reduce per layer and step",
        "Set `link.latency`.",
    ),
}

PROBE_LATENCY = 0.01
"""Seconds of a round trip over 1,000 km of fibre: the latency that a schedule is tested against."""
NOTICEABLE_LOSS = 0.01
"""The loss of utilisation at that latency, one percentage point, above which a warning is due."""


def warnings_of(
    instance: WanTraining, plan: SchedulePlan, value: float | None
) -> Iterator[PlanWarning]:
    """Yield the warnings of a plan whose objective is `value`; none if that is unknown.

    For a plan with a ring, `instance.link.bandwidth` must be the bandwidth of that ring.
    """
    if value is None:
        return

    # A required bandwidth can miss the target only if the search rule has rounded it down.
    value_is_bandwidth = instance.objective == "required_bandwidth"
    if value_is_bandwidth:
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

    bandwidth = value if value_is_bandwidth else link.bandwidth
    if bandwidth and not link.latency:
        yield from _latency_warning(instance, plan, bandwidth)


def _latency_warning(
    instance: WanTraining, plan: SchedulePlan, bandwidth: float
) -> Iterator[PlanWarning]:
    """Yield a warning if a typical latency would noticeably lower the plan's utilisation."""
    distant_link = instance.link.model_copy(update={"latency": PROBE_LATENCY})
    planned = _utilisation(instance, plan, bandwidth)
    probed = _utilisation(instance.model_copy(update={"link": distant_link}), plan, bandwidth)
    if planned - probed > NOTICEABLE_LOSS:
        yield PlanWarning(
            code="wan-latency-missing",
            field="link.latency",
            message=f"Latency counts as zero; {readable(PROBE_LATENCY, DURATION)} per "
            f"all-reduce would lower utilisation from {100 * planned:.3g} % to "
            f"{100 * probed:.3g} %. Set `link.latency`.",
        )


def _utilisation(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> float:
    return float(curve_of(instance, plan)(np.array([bandwidth]))[0])


def _describe_miss(instance: WanTraining, plan: SchedulePlan, bandwidth: float) -> str | None:
    """Say by how much the target is missed at a bandwidth in B/s; `None` if it is not."""
    target = instance.target_utilisation
    if target is None:
        return None

    reached = _utilisation(instance, plan, bandwidth)
    if reached >= target * (1 - TARGET_TOLERANCE):
        return None
    return (
        f"At {readable(bandwidth, LINK_RATE)} utilisation is {100 * reached:.4g} %, "
        f"below the target of {100 * target:g} %"
    )
