"""Expected time, subflow counts and violations of a plan that leaves flows to ECMP.

Such a plan has one row per flow, with either the spine that it is pinned to or `LEFT_TO_ECMP`.
The switches hash each queue pair of a hashed flow onto a path, and do the same for a flow that is
pinned to a failed link. Times are therefore means over samples of the hash (`plans/hashing.py`).
"""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.explicit import evaluate_explicit, evaluate_tiered
from planner.models.flow_splitting.evaluation.loads import Loads, busiest_link, busiest_route_link
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext, StepOutcome
from planner.models.flow_splitting.evaluation.steps import rows_by_step
from planner.models.flow_splitting.evaluation.subflows import count_subflows
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import LEFT_TO_ECMP, ExplicitPlan, TieredPlan
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.hashing import forwarding, sample_count
from planner.models.flow_splitting.plans.next_hops import targets


def hashed_violations(context: EvaluationContext, plan: ExplicitPlan) -> list[Violation]:
    """Return the violations of a plan with hashed flows, without sampling the hash."""
    if not context.view.may_hash:  # The instance allows no plan that uses ECMP.
        where = "hashed flows need `per_target_or_ecmp` on Ethernet, without bonds or `pin`"
        return [Violation(code="plan-kind", constraint="workload.routes", where=where)]

    violations, rows = rows_by_step(context, plan)
    steps = [Routes(context.fabric, step.flows) for step in context.steps]

    # Check the rows as unsplit flows, with spine 0 standing in for `LEFT_TO_ECMP`. ECMP avoids
    # failed links, so `link-absent` is reported only for the flows without any path (`cut_off`).
    unsplit = plan.model_copy(update={"spine": np.where(plan.spine == LEFT_TO_ECMP, 0, plan.spine)})
    for step, routes in enumerate(steps):
        if isinstance(unsplit, TieredPlan):
            outcome = evaluate_tiered(context, unsplit, step, rows[step])
        else:
            outcome = evaluate_explicit(context, unsplit, step, rows[step], routes.flows)
        violations += [
            violation for violation in outcome.violations if violation.code != "link-absent"
        ]
        violations += context.flow_violations("link-absent", "topology", step, routes.cut_off())
    if violations:
        return violations

    violations = _captured_flows(context, plan, steps, rows)
    is_too_large_to_sample = not sample_count(context.view, plan)
    if is_too_large_to_sample:
        where = "the plan hashes too many subflows to sample; use fewer queue pairs"
        violations.append(Violation(code="plan-kind", constraint="plan.queue_pairs", where=where))
    return violations


def _captured_flows(
    context: EvaluationContext, plan: ExplicitPlan, steps: list[Routes], rows: list[IntArray]
) -> list[Violation]:
    """Return a violation for each hashed flow whose leaf has a pinned route to the same target.

    That route would capture the flow, because a forwarding table entry applies to all traffic from
    the leaf to the target, in all steps. `rows` holds the plan's rows for each of the `steps`.
    """
    # Number the table entry (target, source leaf) of every row of the plan.
    entry_of_row = np.zeros_like(plan.flow)
    for step_rows, routes in zip(rows, steps, strict=True):
        entry_of_flow = targets(routes) * context.fabric.leaves + routes.flows.source
        entry_of_row[step_rows] = entry_of_flow[plan.flow[step_rows]]

    is_hashed = plan.spine == LEFT_TO_ECMP
    is_captured = is_hashed & np.isin(entry_of_row, entry_of_row[~is_hashed])

    violations: list[Violation] = []
    for step, step_rows in enumerate(rows):
        captured_rows = step_rows[is_captured[step_rows]]
        captured = plan.flow[captured_rows]
        violations += context.flow_violations("next-hop-conflict", "plan.spine", step, captured)
    return violations


def evaluate_hashed(context: EvaluationContext, plan: ExplicitPlan) -> Iterator[StepOutcome]:
    """Yield the outcome of each step of a valid plan, with mean loads and mean times."""
    view = context.view
    samples = sample_count(view, plan)
    for step, forwarded in zip(view.steps, forwarding(view, plan), strict=True):
        # The busiest link differs between samples, so theta does not follow from the mean loads.
        link_times = forwarded.times(samples)  # The theta of each sample.
        if isinstance(plan, TieredPlan):
            busiest = busiest_route_link(forwarded.routes, forwarded.mean_loads(), context.labels)
        else:
            busiest = busiest_link(context.fabric, expected_loads(forwarded), context.labels)
        busiest = replace(busiest, theta=float(link_times.mean()))

        # Each queue pair of a hashed flow is a subflow, and every other flow counts as one.
        # `forwarded.hashed` lists the hashed flows, and `subflows` is their number of queue pairs.
        flows = len(step.traffic)
        flow_of_subflow = forwarded.hashed.repeat(forwarded.subflows)
        unhashed_flows = flows - len(forwarded.hashed)
        counts, _ = count_subflows(flow_of_subflow, flows, unhashed_flows)

        # A step also lasts as long as its busiest NIC needs; that is `None` without NIC rates.
        step_times = link_times.clip(min=nic_time(view, step) or 0.0)
        yield StepOutcome(busiest, counts, mean_time=float(step_times.mean()))


def expected_loads(step: Forwarding) -> Loads:
    """Return the loads of a step's uplinks and downlinks on two tiers, as means over the hash."""
    routes = step.routes
    # `Routes` numbers the uplinks from `tier_start[0]` on, and then the downlinks. Lower numbers
    # are placeholders that stand for no link.
    link_loads = step.mean_loads()[routes.tier_start[0] :]

    # Each direction is [leaf, spine, parallel link].
    up, down = link_loads.reshape(2, *routes.fabric.up.shape)
    return Loads(up, down)
