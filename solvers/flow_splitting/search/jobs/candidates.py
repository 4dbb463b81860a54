"""Starting plans for concurrent jobs: the routes of each job alone, and generic constructions."""

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.costs.cuts import cut_times
from planner.models.flow_splitting.costs.nic_time import host_time, job_floors
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plan import ExplicitPathsPlan, ExplicitPlan
from planner.models.flow_splitting.plans.graph_plans import step_column
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.even_subflows import with_even_subflows
from planner.solvers.flow_splitting.common.heuristics.construction import TIME_SLACK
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


def _solved(instance: FlowSplitting, solve: Solver, run: Run) -> ListedPlan | None:
    answer = with_even_subflows(instance, solve(instance, run), run)
    return listed(instance.view, answer.plan)


def routes_without_floors(instance: FlowSplitting, solve: Solver, run: Run) -> ListedPlan | None:
    """Return the plan of a search that goes on below the jobs' floors, if these stop it."""
    (step,) = instance.view.steps
    cut_time = max(cut.time for cut in cut_times(instance.view, step))
    bound = max(cut_time, host_time(instance.view, step) or 0.0)
    if max(job_floors(instance.view, step).values(), default=0.0) <= bound * TIME_SLACK:
        return None

    flows = replace(step.flows, job=None, phase=None)
    view = replace(instance.view, steps=(replace(step, traffic=flows, phases=()),))
    return _solved(without_jobs(instance, view), solve, run)


def own_routes(instance: FlowSplitting, job: int, solve: Solver, run: Run) -> ListedPlan | None:
    """Return the rows of one job's flows, as they are routed if it has the network to itself."""
    (step,) = instance.view.steps
    phases = step.phases_by_job[job]
    steps = tuple(step.phase_steps[phase] for phase in phases)
    view = replace(instance.view, steps=steps, plan_form="paths")
    plan = _solved(without_jobs(instance, view), solve, run)
    if plan is None:
        return None

    # Number the flows as in the joint step.
    flows = [step.flows_by_phase[phase] for phase in phases]
    first_flow = np.cumsum([0, *map(len, flows)])
    phase_of_row = plan.step if isinstance(plan, ExplicitPlan) else step_column(plan)
    flow = np.concatenate(flows)[first_flow[phase_of_row] + plan.flow]
    return plan.model_copy(update={"flow": flow, "step": np.zeros_like(flow)})


def with_rows(plan: ListedPlan, other: ListedPlan) -> ListedPlan:
    """Return a plan in which the flows of the `other` plan take their paths from that."""
    kept = np.flatnonzero(~np.isin(plan.flow, other.flow))
    flow = np.append(plan.flow[kept], other.flow)
    if isinstance(plan, ExplicitPathsPlan):
        assert isinstance(other, ExplicitPathsPlan)
        paths = concatenate_paths([paths_of(plan).take(kept), paths_of(other)])
        return paths.plan(flow, np.append(plan.size[kept], other.size))

    assert isinstance(other, ExplicitPlan)
    by_flow = np.argsort(flow, kind="stable")
    columns: dict[str, IntArray | int] = {}
    for name, column in plan:
        # The columns of lanes are empty on a fabric without parallel links.
        if isinstance(column, np.ndarray) and len(column):
            columns[name] = np.append(column[kept], getattr(other, name))[by_flow]
    columns["queue_pairs"] = max(plan.queue_pairs, other.queue_pairs)
    return plan.model_copy(update=columns)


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
