"""Starting plans for concurrent jobs: the routes of each job alone, and generic constructions."""

from collections.abc import Callable, Sequence
from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.evaluation.job_groups import JobGroup
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import ExplicitPathsPlan, ExplicitPlan, uses_ecmp
from planner.models.flow_splitting.plans.graph_plans import step_column
from planner.models.flow_splitting.plans.hashing import sample_count
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.even_subflows import with_even_subflows
from planner.solvers.flow_splitting.common.heuristics.proportional import divide_by_weight
from planner.solvers.flow_splitting.common.subflows import explicit_plan
from planner.solvers.flow_splitting.common.trees import Paths, concatenate_paths

ListedPlan = ExplicitPlan | ExplicitPathsPlan
"""A plan with a row for each subflow."""
Solver = Callable[[FlowSplitting, Run], Answer]

MAX_CUTS = 50_000
"""The most subflows that `spread_phases` may add."""


def without_jobs(instance: FlowSplitting, view: View) -> FlowSplitting:
    """Return the instance of a view, whose plans are neither simulated nor balanced."""
    workload = instance.workload.model_copy(update={"jobs": (), "fluid": False})
    return instance.model_copy(update={"workload": workload, "view": view})


def listed(view: View, plan: object) -> ListedPlan | None:
    """Return a plan with a row for each subflow; `None` if it has no paths."""
    if isinstance(plan, ListedPlan):
        return plan
    if view.fabric is None or not isinstance(plan, FabricPlan):
        return None
    routes = Routes(view.fabric)
    return explicit_plan(view.fabric, [step.routed(routes) for step in list_subflows(view, plan)])


def as_one_phase(instance: FlowSplitting, view: View) -> FlowSplitting:
    """Return the instance in which the flows of a view's jobs all start together."""
    (step,) = view.steps
    flows = replace(step.flows, job=None, phase=None)
    return without_jobs(instance, replace(view, steps=(replace(step, traffic=flows, phases=()),)))


def own_routes(instance: FlowSplitting, solve: Solver, run: Run) -> ListedPlan | None:
    """Return the union of the routes that each job gets if it has the network to itself."""
    (step,) = instance.view.steps
    parts = []
    for phases in step.phases_by_job.values():
        steps = tuple(step.phase_steps[phase] for phase in phases)
        alone = without_jobs(instance, replace(instance.view, steps=steps))
        plan = listed(alone.view, with_even_subflows(alone, solve(alone, run), run).plan)
        if plan is None:
            return None

        # Number the flows as in the joint step.
        flows = [step.flows_by_phase[phase] for phase in phases]
        first_flow = np.cumsum([0, *map(len, flows)])
        phase_of_row = plan.step if isinstance(plan, ExplicitPlan) else step_column(plan)
        flow = np.concatenate(flows)[first_flow[phase_of_row] + plan.flow]
        parts.append(plan.model_copy(update={"flow": flow}))
    return _union(parts)


def joined_plan(parts: Sequence[tuple[JobGroup, ListedPlan]]) -> ListedPlan:
    """Return the union of the plans of groups, with the most queue pairs that any of them has."""
    return _union(
        [plan.model_copy(update={"flow": group.flows[plan.flow]}) for group, plan in parts]
    )


def can_be_joined(view: View, parts: Sequence[tuple[JobGroup, ListedPlan]]) -> bool:
    """Return whether the union of the plans of groups hashes few enough flows to be sampled."""
    if not any(uses_ecmp(plan) for _, plan in parts):
        return True
    plan = joined_plan(parts)
    assert isinstance(plan, ExplicitPlan)
    return sample_count(view, plan) > 0


def _union(plans: Sequence[ListedPlan]) -> ListedPlan:
    """Return one step with the rows of plans for different flows, in the order of the flows."""
    flow = np.concatenate([plan.flow for plan in plans])
    graph_plans = [plan for plan in plans if isinstance(plan, ExplicitPathsPlan)]
    if graph_plans:
        size = np.concatenate([plan.size for plan in plans])
        return concatenate_paths(list(map(paths_of, graph_plans))).plan(flow, size)

    by_flow = np.argsort(flow, kind="stable")
    columns: dict[str, object] = {}
    for name, column in plans[0]:
        if isinstance(column, np.ndarray):
            values = np.concatenate([getattr(plan, name) for plan in plans])
            # The columns of lanes are empty on a fabric without parallel links.
            columns[name] = values[by_flow] if len(values) else values
    columns["step"] = np.zeros_like(flow)
    columns["queue_pairs"] = max(plan.queue_pairs if uses_ecmp(plan) else 0 for plan in plans)
    return plans[0].model_copy(update=columns)


def paths_of(plan: ExplicitPathsPlan) -> Paths:
    """Return the path of each subflow."""
    return Paths(plan.path_start, plan.arcs)


def spread_phases(view: View, *, by_flow: bool) -> ExplicitPlan | None:
    """Return the plan that divides each phase among all routes, in proportion to their rates.

    On a uniform fabric, this balances each phase and thus their sum. The flows of a phase with the
    same routes are laid end to end and cut (McNaughton), or with `by_flow` are each divided. The
    result is `None` if flows cannot be split, or would have too many subflows.
    """
    if view.fabric is None or view.splitting == "whole" or view.per_target:
        return None
    flows = view.steps[0].flows
    assert flows.phase is not None
    routes = Routes(view.fabric, flows, keeps_pins=True)
    flow = routes.flows_to_route

    key = flow if by_flow else flows.phase[flow] * len(flows) + routes.commodities()[1][flow]
    _, first, group = np.unique(key, return_index=True, return_inverse=True)
    if len(first) * routes.count > MAX_CUTS:
        return None

    width = routes.rate[routes.every(flow[first])].min(axis=0)  # By [group, route].
    weight = width if view.splitting == "free" else np.sign(width)
    return explicit_plan(view.fabric, [divide_by_weight(routes, group, weight)])
