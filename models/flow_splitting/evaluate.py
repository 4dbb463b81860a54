"""The evaluator: completion time or maximum link utilisation of a plan, and its violations.

`evaluate` works in five stages:

1. Check that the plan suits the topology and is well formed.
2. Find each step's busiest link, whose load / rate is called theta.
3. Check pins, next hops and the budgets of subflows, which stored keys and codes call `parts`.
4. Combine the steps into objectives and metrics.
5. With concurrent jobs, replay them. The end of the last job replaces the paced time as objective.

ECMP appears in two ways. A plan for which `uses_ecmp` is true leaves some flows to the switches'
hashing, and its times are means over random hashes. A plan that is marked `hashed` lists one sample
of such hashing, and is evaluated like any other list of subflows.
"""

import math
from dataclasses import replace
from itertools import chain, islice

from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation, Violation
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.evaluation.by_step import step_outcomes
from planner.models.flow_splitting.evaluation.fluid import fluid_metrics
from planner.models.flow_splitting.evaluation.hashed import hashed_violations
from planner.models.flow_splitting.evaluation.job_objective import with_replayed_jobs
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import BusiestLink
from planner.models.flow_splitting.evaluation.objectives import (
    completion_time_evaluation,
    malformed_evaluation,
    utilisation_evaluation,
)
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext, StepOutcome
from planner.models.flow_splitting.evaluation.pins import pin_violations
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    GraphPlan,
    TieredPlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import is_mod_k, next_hops
from planner.models.flow_splitting.plans.shape import shape_violations

VIOLATIONS = {
    "rule-not-applicable": (
        "The routing rule does not apply to this fabric or step.",
        "`rotation` with a failed link",
    ),
    "parts-over-budget": (
        "The plan has more subflows than `limits` allow.",
        "3 with `parts_per_flow: 2`",
    ),
    "plan-kind": ("The kind of plan does not match the topology.", "a graph plan on a fabric"),
    "next-hop-conflict": ("A switch has two next hops for a target.", "ECMP with `per_target`"),
}
"""For each violation code: its meaning, and an example."""


def evaluate(instance: FlowSplitting, plan: FlowPlan) -> Evaluation:
    """Return the objectives, metrics and violations of a plan.

    The objectives are, in order: completion time (or maximum utilisation) in `instance.view.unit`,
    subflows, split flows, and the most subflows of one flow. A value is `None` if the plan does not
    determine it, or if traffic on a missing link leaves it undefined.
    """
    evaluation = paced_evaluation(instance, plan)
    if instance.workload.fluid and not evaluation.violations:
        evaluation = _with_fluid_metrics(instance, plan, evaluation)
    if instance.workload.jobs:
        return with_replayed_jobs(instance, plan, evaluation)
    return evaluation


def paced_evaluation(instance: FlowSplitting, plan: FlowPlan) -> Evaluation:
    """Return the evaluation without any simulation, in which busiest links set the times."""
    context = EvaluationContext(instance)
    structural_violations = _structural_violations(instance, context, plan)
    if structural_violations:
        return malformed_evaluation(context, *structural_violations)

    plan_violations, lazy_outcomes = step_outcomes(context, plan)
    if not isinstance(plan, GraphPlan):
        # Keep only each step's busiest link; all loads of thousands of steps would fill the memory.
        # A graph keeps its loads, from which latency and excess traffic are computed.
        lazy_outcomes = map(_without_loads, lazy_outcomes)
    outcomes = list(lazy_outcomes)

    violations = (*plan_violations, *chain.from_iterable(step.violations for step in outcomes))
    if isinstance(plan, ExplicitPlan | ExplicitPathsPlan) and plan.hashed:
        # Listing the same path twice for one flow is normally a violation, but a hash may well send
        # several subflows along it.
        violations = tuple(
            violation for violation in violations if violation.code != "part-repeated"
        )

    # Pins (routes that the user has fixed), next hops and subflow budgets are checked in this
    # order. Each check needs an otherwise valid plan, so it runs only if no violation is known.
    violations = violations or pin_violations(context, plan) or next_hop_conflicts(context, plan)

    # The objective `max_utilisation` occurs only on graphs, with a single step. Graphs have no
    # subflow budgets to check.
    if context.view.objective == "max_utilisation":
        return utilisation_evaluation(instance, context, outcomes[0], violations)
    return completion_time_evaluation(
        instance, context, outcomes, violations or _over_budget(instance, context, plan)
    )


def _structural_violations(
    instance: FlowSplitting, context: EvaluationContext, plan: FlowPlan
) -> list[Violation]:
    """Return the violations that prevent any evaluation: a wrong kind, or malformed columns."""
    fabric = instance.view.fabric
    needs_graph_plan = fabric is None
    # On a tiered fabric, a path also chooses a core switch or a NIC's port, not just a spine.
    needs_tiered_plan = fabric is not None and fabric.has_cores_or_planes
    is_graph_plan = isinstance(plan, GraphPlan)
    if is_graph_plan != needs_graph_plan or isinstance(plan, TieredPlan) != needs_tiered_plan:
        where = f"a plan of kind {plan.kind} on a topology of kind {instance.topology.kind}"
        return [Violation(code="plan-kind", constraint="plan.kind", where=where)]

    violations = list(shape_violations(plan))
    # Only the columns of a well-formed plan can be checked against the rules for hashed flows.
    if not violations and uses_ecmp(plan):
        return hashed_violations(context, plan)
    return violations


def _without_loads(outcome: StepOutcome) -> StepOutcome:
    return replace(outcome, busiest=replace(outcome.busiest, all_loads=None))


def _with_fluid_metrics(
    instance: FlowSplitting, plan: FlowPlan, evaluation: Evaluation
) -> Evaluation:
    """Add the simulated flow completion times, or a note on why there are none."""
    try:
        metrics = {**evaluation.metrics, **fluid_metrics(instance, plan)}
    except CapabilityError as error:
        note = f"Flow completion times were not computed: {error}."
        return evaluation.model_copy(update={"notes": (note,)})
    return evaluation.model_copy(update={"metrics": metrics})


def next_hop_conflicts(context: EvaluationContext, plan: FlowPlan) -> tuple[Violation, ...]:
    """Return a violation for each switch with two next hops for a target, if that is forbidden."""
    # Under `per_target`, a switch forwards by destination alone, so it has one next hop per target.
    # The check applies to a `FabricPlan`, which routes on a leaf-spine fabric or a fat-tree.
    if not context.view.per_target or not isinstance(plan, FabricPlan):
        return ()
    if is_mod_k(plan):  # Under destination-mod-k, the target alone decides the spine.
        return ()

    try:
        hops = next_hops(context.view, plan)
    except CapabilityError as error:
        return (Violation(code="plan-kind", constraint="workload.routes", where=str(error)),)

    # `hops` has a row for each pair of `target` and outgoing `link` that the plan uses. Each row in
    # `hops.conflicts` has the same target and switch as the row after it.
    labels = context.labels
    routes = Routes(context.fabric)
    # Targets are numbered hosts first, and then leaves, for flows that end at no host.
    target_names = [*labels.hosts, *labels.ends]

    def where(row: int) -> str:
        links = [labels.link(routes, link) for link in hops.link[row : row + 2]]
        both = " and ".join(f"{link.head} (lane {link.lane})" for link in links)
        return f"{links[0].tail} sends {target_names[hops.target[row]]}'s traffic to {both}"

    return tuple(name_each("next-hop-conflict", "workload.routes", hops.conflicts, where))


def _over_budget(
    instance: FlowSplitting, context: EvaluationContext, plan: FlowPlan
) -> tuple[Violation, ...]:
    """Return a violation for each subflow budget of `limits` that a step exceeds."""
    # ECMP hashes each queue pair (RDMA connection) on its own, so each counts as a subflow.
    if uses_ecmp(plan) and plan.queue_pairs > (instance.limits.parts_per_flow or math.inf):
        field = "limits.parts_per_flow"
        where = f"{plan.queue_pairs} queue pairs per connection"
        return (Violation(code="parts-over-budget", constraint=field, where=where),)

    # The other budgets exist only on a fabric, so the two kinds of graph plan are exempt.
    if context.view.limits is None or isinstance(plan, ExplicitPathsPlan | AggregatedArcsPlan):
        return ()

    violations = []
    for step, subflows in enumerate(list_subflows(context.view, plan)):
        # Each exceeded budget comes with one offending flow, and the number of excess subflows.
        for field, flow, excess in overruns(context.view.limits, subflows.flows, subflows.flow):
            violation = Violation(
                code="parts-over-budget",
                constraint=f"limits.{field}",
                where=context.labels.flow(step, flow),
                amount=float(excess),
            )
            violations.append(violation)
    return tuple(violations)


def heaviest_step(instance: FlowSplitting, plan: FlowPlan) -> tuple[int, BusiestLink]:
    """Return the step with the most link time over all its repeats, and its busiest link."""
    steps = instance.view.steps
    _, outcomes = step_outcomes(EvaluationContext(instance), plan)

    def total_time(candidate: tuple[int, BusiestLink]) -> float:
        step, busiest = candidate
        return steps[step].repeat * (busiest.theta or 0.0)

    return max(enumerate(outcome.busiest for outcome in outcomes), key=total_time)


def busiest_in_step(instance: FlowSplitting, plan: FlowPlan, step: int) -> BusiestLink:
    """Return the busiest link of one step, with the loads of all links."""
    _, outcomes = step_outcomes(EvaluationContext(instance), plan)
    return next(islice(outcomes, step, None)).busiest
