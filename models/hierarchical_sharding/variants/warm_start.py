"""Warm start: finds the schedule of a plan among those of a changed instance, by its name."""

import re

from planner.models.base.artefacts import Certificate
from planner.models.base.matching import REMOVED, Key, UnmatchedPlanError, new_positions
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan


def carry_over(
    old: HierarchicalSharding,
    new: HierarchicalSharding,
    plan: ShardingPlan | None,
    certificate: Certificate | None,
) -> tuple[ShardingPlan | None, Certificate | None]:
    """Return the plan with the new index of its schedule, and the certificate as it is."""
    if plan is None or plan.schedule >= len(old.view.schedules):
        return plan, certificate
    if len(old.view.machine.names) != len(new.view.machine.names):
        raise UnmatchedPlanError("the cluster has another number of levels")

    schedule = int(new_positions(_schedule_keys(old), _schedule_keys(new))[plan.schedule])
    if schedule == REMOVED:
        raise UnmatchedPlanError(f"there is no schedule `{old.view.schedules[plan.schedule].name}`")
    return plan.model_copy(update={"schedule": schedule}), certificate


def _schedule_keys(instance: HierarchicalSharding) -> list[Key]:
    # In a name such as `4x2-full`, the 4 micro-batches are no decision: they follow from the batch.
    return [
        (re.sub(r"^\d+x", "", schedule.name), schedule.microbatches, schedule.activations)
        for schedule in instance.view.schedules
    ]
