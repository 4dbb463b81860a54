"""The answer's row on the time of a plan whose subflows share links fairly, without pacing."""

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.common.fair_time import fair_time_if_split
from planner.solvers.flow_splitting.reporting.deployment import SPRAYING
from planner.solvers.headline import Outcome

UNPACED = "unpaced"
LATE = 1.1
"""Ratio of the time under fair sharing to the stated time above which the answer gives both."""


def fair_sharing_rows(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome
) -> list[tuple[str, str]]:
    """Return the time under fair sharing, if the user asked for it or split flows are late."""
    # Jobs have rows of their own, and sprayed packets form no subflows.
    if instance.workload.jobs or outcome.options.get("method") in SPRAYING:
        return []

    time = outcome.metrics.get("fluid_time")
    if time is None and isinstance(plan, FabricPlan) and outcome.method != "ecmp":
        try:
            time = fair_time_if_split(instance, plan)
        except CapabilityError as error:  # A stored plan may not fit its instance.
            raise ValueError(error) from None
    if time is None:
        return []

    startup = stated_startup(instance, outcome.metrics)
    is_late = time + startup > LATE * (outcome.value + startup)
    if not is_late and not instance.workload.fluid:
        return []

    text = f"{format_time(instance, time + startup)} if queue pairs share each link fairly"
    return [(UNPACED, f"{text}; the table assumes ideal pacing")]
