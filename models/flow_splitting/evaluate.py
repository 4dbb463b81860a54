"""The evaluator: completion time or maximum link utilisation of a plan, and its violations.

A workload is a sequence of steps, each a set of concurrent flows. `evaluate` first checks that the
plan suits the topology and is well formed. Each step is then evaluated by the module of
`evaluation/` for the plan's kind, which gives its subflow counts, its violations and theta, the
maximum of load / rate over the links. Constraints that span the steps are checked last.

The time of a step is the larger of theta and the time of its busiest NIC. The completion time is
the sum over the steps, weighted by their repeats. On a graph without hosts or with steady rates,
the objective is theta itself. In stored keys and codes, subflows are called `parts`.

ECMP appears in two ways. A plan for which `uses_ecmp` is true leaves some flows to the switches'
hashing, and its times are means over random hashes. A plan that is marked `hashed` lists one sample
of such hashing, and is evaluated like any other list of subflows.

The kinds of plan are:

- explicit: the path and size of every subflow, and tiered: the same on a fat-tree or planes;
- aggregated: the traffic of each pair of leaves on each spine;
- rule: a formula for each step that gives every flow one spine;
- on a graph: the path of every subflow, or the traffic of each source on each arc.
"""

import math
from collections.abc import Iterable, Sequence
from dataclasses import replace
from itertools import chain, islice

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.base.errors import CapabilityError
from planner.models.base.evaluation import Evaluation, Metric, Objective, Violation
from planner.models.flow_splitting.costs.nic_time import nic_time, weighted_sum
from planner.models.flow_splitting.evaluation.aggregated import evaluate_aggregated
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.evaluation.explicit import evaluate_explicit, evaluate_tiered
from planner.models.flow_splitting.evaluation.fluid import fluid_metrics
from planner.models.flow_splitting.evaluation.hashed import evaluate_hashed, hashed_violations
from planner.models.flow_splitting.evaluation.labels import name_each
from planner.models.flow_splitting.evaluation.loads import BusiestLink, busiest_link, shared_loads
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext, StepOutcome
from planner.models.flow_splitting.evaluation.paths import evaluate_arcs, evaluate_paths
from planner.models.flow_splitting.evaluation.pins import pin_violations
from planner.models.flow_splitting.evaluation.startup import startup_time
from planner.models.flow_splitting.evaluation.steps import rows_by_step, rule_count_violations
from planner.models.flow_splitting.evaluation.subflows import (
    UNKNOWN,
    SubflowCounts,
    sum_counts,
    unsplit_counts,
)
from planner.models.flow_splitting.evaluation.warnings import (
    naming_warnings,
    omission_warnings,
    overload_warnings,
)
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import LISTABLE, AllPairs, Flows, Traffic
from planner.models.flow_splitting.plan import (
    AggregatedArcsPlan,
    AggregatedPlan,
    ExplicitPathsPlan,
    ExplicitPlan,
    FlowPlan,
    GraphPlan,
    PathsByStepPlan,
    Rule,
    RulePlan,
    TieredPlan,
    uses_ecmp,
)
from planner.models.flow_splitting.plans.graph_plans import plan_of_step
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.plans.next_hops import is_mod_k, next_hops
from planner.models.flow_splitting.plans.rules import rule_loads, why_inapplicable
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


def evaluate(instance: FlowSplitting, plan: FlowPlan) -> Evaluation:
    """Return the objectives, metrics and violations of a plan.

    The objectives are, in order: completion time (or maximum utilisation) in `instance.view.unit`,
    subflows, split flows, and the most subflows of one flow. A value is `None` if the plan does not
    determine it, or if traffic on a missing link leaves it undefined.
    """
    context = EvaluationContext(instance)
    structural_violations = _structural_violations(instance, context, plan)
    if structural_violations:
        return _malformed(context, *structural_violations)

    plan_violations, lazy_outcomes = _outcomes(context, plan)
    if not isinstance(plan, GraphPlan):
        # Keep only each step's busiest link; all loads of thousands of steps would fill the memory.
        # A graph keeps its loads, from which latency and excess traffic are computed.
        lazy_outcomes = map(_without_loads, lazy_outcomes)
    outcomes = list(lazy_outcomes)

    violations = (*plan_violations, *chain.from_iterable(step.violations for step in outcomes))
    if isinstance(plan, ExplicitPlan | ExplicitPathsPlan) and plan.hashed:
        # A hash may send several subflows of a flow along the same path.
        violations = tuple(
            violation for violation in violations if violation.code != "part-repeated"
        )

    # Pins (routes that the user has fixed), next hops and subflow budgets are checked in this
    # order. Each check needs an otherwise valid plan, so it runs only if no violation is known.
    violations = violations or pin_violations(context, plan) or _next_hop_conflicts(context, plan)

    # The objective `max_utilisation` has one step and occurs only on graphs, which have no budgets.
    if context.view.objective == "max_utilisation":
        evaluation = _utilisation_evaluation(instance, context, outcomes[0], violations)
    else:
        evaluation = _completion_time_evaluation(
            instance, context, outcomes, violations or _over_budget(instance, context, plan)
        )

    # The fluid simulation, with max-min fair sharing, gives the times of single flows and of jobs.
    needs_simulation = instance.workload.fluid or instance.workload.jobs
    if needs_simulation and not violations:
        return _with_fluid_metrics(instance, plan, evaluation)
    return evaluation


def _structural_violations(
    instance: FlowSplitting, context: EvaluationContext, plan: FlowPlan
) -> list[Violation]:
    """Return the violations that prevent any evaluation: a wrong kind, or malformed columns."""
    fabric = instance.view.fabric
    needs_graph_plan = fabric is None
    needs_tiered_plan = fabric is not None and fabric.is_tiered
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
    """Add the simulated flow and job completion times, or a note on why there are none."""
    try:
        metrics = {**evaluation.metrics, **fluid_metrics(instance, plan)}
    except CapabilityError as error:
        note = f"Flow and job completion times were not computed: {error}."
        return evaluation.model_copy(update={"notes": (note,)})
    return evaluation.model_copy(update={"metrics": metrics})


def _next_hop_conflicts(context: EvaluationContext, plan: FlowPlan) -> tuple[Violation, ...]:
    """Return a violation for each switch with two next hops for a target, if that is forbidden."""
    # Under `per_target`, a switch forwards by destination alone, so it has one next hop per target.
    if not context.view.per_target or not isinstance(plan, FabricPlan):
        return ()
    if is_mod_k(plan):  # Under destination-mod-k, the target alone decides the spine.
        return ()

    try:
        hops = next_hops(context.view, plan)
    except CapabilityError as error:
        return (Violation(code="plan-kind", constraint="workload.routes", where=str(error)),)

    labels = context.labels
    routes = Routes(context.fabric)
    # Targets are numbered hosts first, and then leaves, for flows that end at no host.
    target_names = [*labels.hosts, *labels.ends]

    def where(row: int) -> str:
        # The two conflicting next hops are consecutive rows.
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

    # The other budgets are checked flow by flow. Validation accepts them only on a fabric.
    if context.view.limits is None or isinstance(plan, ExplicitPathsPlan | AggregatedArcsPlan):
        return ()

    violations = []
    for step, subflows in enumerate(list_subflows(context.view, plan)):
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
    _, outcomes = _outcomes(EvaluationContext(instance), plan)

    def total_time(candidate: tuple[int, BusiestLink]) -> float:
        step, busiest = candidate
        return steps[step].repeat * (busiest.theta or 0.0)

    return max(enumerate(outcome.busiest for outcome in outcomes), key=total_time)


def busiest_in_step(instance: FlowSplitting, plan: FlowPlan, step: int) -> BusiestLink:
    """Return the busiest link of one step, with the loads of all links."""
    _, outcomes = _outcomes(EvaluationContext(instance), plan)
    return next(islice(outcomes, step, None)).busiest


def _outcomes(
    context: EvaluationContext, plan: FlowPlan
) -> tuple[list[Violation], Iterable[StepOutcome]]:
    """Return the violations of the plan as a whole, and the outcome of each step.

    For most kinds of plan, a step is evaluated only when its outcome is requested.
    """
    steps = context.steps
    if uses_ecmp(plan):
        return [], evaluate_hashed(context, plan)

    if isinstance(plan, GraphPlan):
        violations: list[Violation] = []
        if isinstance(plan, PathsByStepPlan):
            violations, _ = rows_by_step(context, plan)
        return violations, [_evaluate_on_graph(context, plan, step) for step in range(len(steps))]

    if isinstance(plan, RulePlan):
        violations = list(rule_count_violations(context, plan))
        rules: list[Rule | None] = list(plan.rules[: len(steps)])
        rules += [None] * (len(steps) - len(rules))  # Steps for which the plan has no rule.
        return violations, (_evaluate_rule(context, step, rule) for step, rule in enumerate(rules))

    violations, rows_of_steps = rows_by_step(context, plan)
    numbered = enumerate(rows_of_steps)
    if isinstance(plan, TieredPlan):
        return violations, [evaluate_tiered(context, plan, step, rows) for step, rows in numbered]
    if isinstance(plan, AggregatedPlan):
        outcomes = (evaluate_aggregated(context, plan, step, rows) for step, rows in numbered)
        return violations, outcomes
    return violations, (_evaluate_listed(context, plan, step, rows) for step, rows in numbered)


def _listed(traffic: Traffic) -> Flows:
    return traffic.list_flows() if isinstance(traffic, AllPairs) else traffic


def _unlistable(context: EvaluationContext, step: int) -> StepOutcome | None:
    """Return a failed outcome if the step has too many flows for a plan to list, else `None`."""
    traffic = context.steps[step].traffic
    if not isinstance(traffic, AllPairs) or len(traffic) <= LISTABLE:
        return None
    where = f"{context.labels.step(step)} has {len(traffic)} flows, too many to list"
    violation = Violation(code="plan-kind", constraint="plan.kind", where=where)
    return StepOutcome(BusiestLink(theta=None, link=None, load=0.0), UNKNOWN, (violation,))


def _evaluate_listed(
    context: EvaluationContext, plan: ExplicitPlan, step: int, rows: IntArray
) -> StepOutcome:
    """Evaluate one step of an explicit plan, whose subflows are the given `rows` of the plan."""
    return _unlistable(context, step) or evaluate_explicit(
        context, plan, step, rows, _listed(context.steps[step].traffic)
    )


def _evaluate_on_graph(context: EvaluationContext, plan: GraphPlan, number: int) -> StepOutcome:
    """Evaluate step `number` of a plan on a graph."""
    step = context.steps[number]
    step_plan = plan_of_step(plan, number)
    if isinstance(step_plan, AggregatedArcsPlan):
        outcome = evaluate_arcs(context, step_plan, step.between_nodes)
    else:
        outcome = _unlistable(context, number) or evaluate_paths(
            context, step_plan, step.flows, number
        )
    if len(context.steps) == 1:
        return outcome

    # Some violations name their step already, and others do not. Make each name it once.
    label = context.labels.step(number)
    violations = []
    for violation in outcome.violations:
        place = violation.where.removeprefix(label + ", ")
        violations.append(violation.model_copy(update={"where": f"{label}, {place}"}))
    return replace(outcome, violations=tuple(violations))


def _evaluate_rule(context: EvaluationContext, step: int, rule: Rule | None) -> StepOutcome:
    """Evaluate one step under a static routing rule, without listing its flows."""
    fabric = context.fabric
    traffic = context.steps[step].traffic
    reason = "there is no rule" if rule is None else why_inapplicable(rule, fabric, traffic)
    if rule is None or reason is not None:
        violation = Violation(
            code="rule-not-applicable",
            constraint="plan.rules",
            where=f"{context.labels.step(step)}: {reason}",
        )
        return StepOutcome(BusiestLink(theta=None, link=None, load=0.0), UNKNOWN, (violation,))

    up, down = rule_loads(rule, fabric, traffic)
    busiest = busiest_link(fabric, shared_loads(fabric, up, down), context.labels)
    violations = tuple(context.absent_violations(up, down))
    return StepOutcome(busiest, unsplit_counts(len(traffic)), violations)


def _objectives(
    context: EvaluationContext, name: str, value: float | None, subflows: SubflowCounts
) -> tuple[Objective, ...]:
    return (
        Objective(name=name, value=value, unit=context.view.unit),
        Objective(name="parts", value=subflows.total, unit="1"),
        Objective(name="split_flows", value=subflows.split, unit="1"),
        Objective(name="max_parts", value=subflows.most, unit="1"),
    )


def _malformed(context: EvaluationContext, *violations: Violation) -> Evaluation:
    """Return the evaluation of a plan that cannot be read against the instance."""
    objectives = _objectives(context, context.view.objective, None, UNKNOWN)
    return Evaluation(objectives=objectives, metrics={}, violations=violations)


def _subflow_metrics(subflows: SubflowCounts) -> dict[str, Metric]:
    return {"parts": subflows.total, "split_flows": subflows.split, "max_parts": subflows.most}


def _utilisation_evaluation(
    instance: FlowSplitting,
    context: EvaluationContext,
    outcome: StepOutcome,
    violations: tuple[Violation, ...],
) -> Evaluation:
    """Return the evaluation of a single step by its maximum link utilisation."""
    busiest = outcome.busiest
    subflows = outcome.parts
    metrics: dict[str, Metric] = {
        "theta": busiest.theta,
        "nic_time": None,
        **_subflow_metrics(subflows),
        "load_ratio": None,
        "busiest_link": busiest.link,
        "fabric_load_max": busiest.load,
        "alpha_beta_time": None,
    }

    # The mean latency weights each arc's latency by its load, per unit of traffic. Flows that start
    # and end at the same node use no arc, and `crosses` leaves them out.
    view = context.view
    if view.network is not None and view.has_latency and isinstance(busiest.all_loads, np.ndarray):
        flows = view.steps[0].flows
        traffic = flows.size[flows.crosses].sum()
        if traffic:
            metrics["mean_latency"] = float(busiest.all_loads @ view.network.latency / traffic)

    # There is a warning only if steady demands overload an arc. Sum the loads above the rates.
    warnings = tuple(overload_warnings(instance, busiest))
    if warnings and isinstance(busiest.all_loads, np.ndarray):
        metrics["excess_traffic"] = float((busiest.all_loads - context.network.rate).clip(0).sum())

    objectives = _objectives(context, "max_utilisation", busiest.theta, subflows)
    return Evaluation(
        objectives=objectives, metrics=metrics, violations=violations, warnings=warnings
    )


def _step_time(outcome: StepOutcome, nic: float | None) -> float | None:
    """Return the time of a step whose NICs need `nic`; `None` if its link time is undefined."""
    theta = outcome.busiest.theta
    if theta is None:
        return None
    if outcome.mean_time:
        # The step has hashed flows. The larger of link and NIC time was taken for each hash, and
        # the mean of these maxima can exceed the maximum of the means.
        return outcome.mean_time
    return max(theta, nic or 0.0)


def _completion_time_evaluation(
    instance: FlowSplitting,
    context: EvaluationContext,
    outcomes: Sequence[StepOutcome],
    violations: tuple[Violation, ...],
) -> Evaluation:
    """Return the evaluation by completion time, summed over the steps."""
    steps = context.steps
    thetas = [outcome.busiest.theta for outcome in outcomes]
    nic_times = [nic_time(context.view, step) for step in steps]
    times = [_step_time(outcome, nic) for outcome, nic in zip(outcomes, nic_times, strict=True)]

    # A sum is `None` if any step's value is unknown.
    total = weighted_sum(steps, times)
    theta = weighted_sum(steps, thetas)
    nic = weighted_sum(steps, nic_times)

    # The alpha-beta model adds a start-up time (alpha) to the transfer time (beta).
    startup = startup_time(instance, nic or 0.0)
    alpha_beta = None if startup is None or total is None else startup + total

    subflows = sum_counts([outcome.parts for outcome in outcomes])
    busiest = max((outcome.busiest for outcome in outcomes), key=lambda link: link.theta or 0.0)
    metrics: dict[str, Metric] = {
        "theta": theta,
        "nic_time": nic,
        **_subflow_metrics(subflows),
        "load_ratio": theta / nic if theta is not None and nic else None,
        "busiest_link": busiest.link,
        "fabric_load_max": max(outcome.busiest.load for outcome in outcomes),
        "alpha_beta_time": alpha_beta,
        "step_labels": [f"{step.label} x {step.repeat}" for step in steps],
    }
    if None not in times:
        metrics["step_times"] = [time for time in times if time is not None]

    objectives = _objectives(context, "completion_time", total, subflows)
    warnings = (*naming_warnings(instance.topology), *omission_warnings(instance, total, startup))
    return Evaluation(
        objectives=objectives, metrics=metrics, violations=violations, warnings=warnings
    )
