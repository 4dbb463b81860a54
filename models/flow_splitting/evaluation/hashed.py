"""Expected time, subflow counts and violations of a plan that leaves flows to ECMP."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.evaluation import Violation
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.explicit import evaluate_explicit
from planner.models.flow_splitting.evaluation.loads import Loads, busiest_link
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext, StepOutcome
from planner.models.flow_splitting.evaluation.steps import rows_by_step
from planner.models.flow_splitting.evaluation.subflows import count_subflows
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import HASHED, ExplicitPlan
from planner.models.flow_splitting.plans.hashing import Forwarding, forwarding, sample_count
from planner.models.flow_splitting.plans.next_hops import targets


def hashed_violations(context: EvaluationContext, plan: ExplicitPlan) -> list[Violation]:
    """Return what keeps a plan from being sampled. A pin on a failed link falls back to ECMP."""
    if not context.view.may_hash:
        where = "hashed flows need `per_target_or_ecmp` on Ethernet, without bonds or `pin`"
        return [Violation(code="plan-kind", constraint="workload.routes", where=where)]
    violations, rows = rows_by_step(context, plan)
    is_hashed = plan.spine == HASHED
    # With any spine in place of the hash, the rows must be a plan of unsplit flows.
    unsplit = plan.model_copy(update={"spine": np.where(is_hashed, 0, plan.spine)})
    steps = [Routes(context.fabric, step.flows) for step in context.steps]
    for step, routes in enumerate(steps):
        outcome = evaluate_explicit(context, unsplit, step, rows[step], routes.flows)
        violations += [each for each in outcome.violations if each.code != "link-absent"]
        violations += context.flow_violations("link-absent", "topology", step, routes.cut_off())
    if violations:
        return violations
    # A route that a leaf has for a target applies to all its flows to that target.
    table_entry = np.zeros_like(plan.flow)
    for own, routes in zip(rows, steps, strict=True):
        entries = targets(routes) * context.fabric.leaves + routes.flows.source
        table_entry[own] = entries[plan.flow[own]]
    is_captured = is_hashed & np.isin(table_entry, table_entry[~is_hashed])
    for step, own in enumerate(rows):
        captured = plan.flow[own[is_captured[own]]]
        violations += context.flow_violations("next-hop-conflict", "plan.spine", step, captured)
    if not sample_count(context.view, plan):
        where = "the plan hashes too many subflows to sample; use fewer queue pairs"
        violations.append(Violation(code="plan-kind", constraint="plan.queue_pairs", where=where))
    return violations


def evaluate_hashed(context: EvaluationContext, plan: ExplicitPlan) -> Iterator[StepOutcome]:
    """Yield the steps of a valid plan, with mean loads and with times averaged over the samples."""
    view, samples = context.view, sample_count(context.view, plan)
    for step, forwarded in zip(view.steps, forwarding(view, plan), strict=True):
        times = forwarded.times(samples)
        busiest = busiest_link(context.fabric, expected_loads(forwarded), context.labels)
        flows, hashed = len(step.traffic), forwarded.hashed
        counts, _ = count_subflows(hashed.repeat(forwarded.subflows), flows, flows - len(hashed))
        mean_time = float(times.clip(nic_time(view, step) or 0.0).mean())
        yield StepOutcome(replace(busiest, theta=float(times.mean())), counts, mean_time=mean_time)


def expected_loads(step: Forwarding) -> Loads:
    """Return the mean loads of the uplinks and downlinks."""
    routes = step.routes
    return Loads(*step.mean_loads()[routes.first[0] :].reshape(2, *routes.fabric.up.shape))
