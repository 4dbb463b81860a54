"""The answer's row on a plan's makespan if its senders are not paced.

    unpaced   12 ms if queue pairs share each link fairly; the table assumes ideal pacing

It appears if the user asks for it with `workload.fluid`, or if the plan is much slower unpaced.
"""

from planner.models.base.errors import CapabilityError
from planner.models.flow_splitting.evaluation.startup import stated_startup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import FlowPlan
from planner.models.flow_splitting.plans.listing import FabricPlan
from planner.solvers.flow_splitting.baselines.queue_pairs import format_time
from planner.solvers.flow_splitting.common.fair_time import fair_time_if_split
from planner.solvers.flow_splitting.reporting.deployment import sprays_packets
from planner.solvers.headline import Outcome

UNPACED = "unpaced"
NOTABLE_SLOWDOWN = 1.1
"""Ratio of the makespan to the paced time above which the row appears unasked."""


def fair_sharing_rows(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome
) -> list[tuple[str, str]]:
    """Return the row as (label, text) in a list, which is empty if the row does not apply."""
    # Jobs have rows of their own, and sprayed packets form no subflows.
    if instance.workload.jobs or sprays_packets(outcome):
        return []
    unpaced_transfer_time = _unpaced_transfer_time(instance, plan, outcome)
    if unpaced_transfer_time is None:
        return []

    startup = stated_startup(instance, outcome.metrics)
    paced_time = outcome.value + startup
    makespan = unpaced_transfer_time + startup
    is_requested = instance.workload.fluid
    if not is_requested and makespan <= NOTABLE_SLOWDOWN * paced_time:
        return []

    text = f"{format_time(instance, makespan)} if queue pairs share each link fairly"
    return [(UNPACED, f"{text}; the table assumes ideal pacing")]


def _unpaced_transfer_time(
    instance: FlowSplitting, plan: FlowPlan, outcome: Outcome
) -> float | None:
    """Return the transfer time under fair sharing; `None` if it is not simulated."""
    evaluated: float | None = outcome.metrics.get("fluid_time")  # Set with `workload.fluid`.
    if evaluated is not None:
        return evaluated

    # Unasked, only planned splits on a fabric are simulated. ECMP's are just a random sample.
    if not isinstance(plan, FabricPlan) or outcome.method == "ecmp":
        return None
    try:
        return fair_time_if_split(instance, plan)
    except CapabilityError as error:
        # The plan of an edited result does not fit its instance. On a `ValueError`, the answer is
        # printed without this problem's own headline.
        raise ValueError(error) from None
