"""Builds the PuLP model of each step, in one form for all three kinds.

The kinds are the path LP on a fabric, the more compact ILP of unsplittable flows on two
tiers, and the arc-flow program on a graph. Each measures time in multiples of a lower
bound, which keeps its coefficients near one.

Every crossing flow has its own variables, so that a user's constraint can single it out.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import numpy as np

from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import LEAF_DOWN, LEAF_UP, NO_PATH, Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan, FlowPlan, uses_ecmp
from planner.models.flow_splitting.plans import hashing
from planner.models.flow_splitting.plans.graph_plans import arc_loads, plan_of_step
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses
from planner.solvers.flow_splitting.common.subflows import no_subflows
from planner.solvers.flow_splitting.formulation.decoding import (
    paths_of,
    subflows_of_ilp,
    subflows_of_paths,
)
from planner.solvers.flow_splitting.formulation.encoding import arc_values, ilp_values, path_values
from planner.solvers.flow_splitting.formulation.fabric_ilp import build_fabric_ilp
from planner.solvers.flow_splitting.formulation.graph_ilp import build_graph_ilp
from planner.solvers.flow_splitting.formulation.path_lp import build_path_lp
from planner.solvers.libraries.interface import Assignment


@dataclass(frozen=True, slots=True)
class StepModel:
    """The program of one step."""

    problem: Any
    """The PuLP problem, which all steps share."""
    time: Any
    """The duration of the step, in multiples of its lower bound."""
    shares: Mapping[Any, Any]
    """The fraction of a flow that takes a spine or an arc, by (flow, spine) or (flow, arc).

    A flow is given by its position in `flows.crossing_ids`.
    """
    capacity: Mapping[int, Any]
    """The row of each arc of a graph, or of each link that `routes` has numbered."""
    routing: Callable[[], Routed | ExplicitPathsPlan]
    """Decodes the current values of the variables."""
    values: Callable[[Any], Assignment]
    """Returns the values that such a routing gives to the variables, except the time."""
    routes: Routes | None = None
    """`None` on a graph."""
    members: Sequence[Any] = ()
    """The variables and rows of `problem` that belong to this step."""


def time_units(view: View) -> list[float]:
    """Return the unit of each step's time: a lower bound, which is zero without traffic."""
    units = []
    for step, proof in zip(view.steps, simple_proofs(view), strict=True):
        # The closed-form bounds from the links and the NICs stay valid when a user adds
        # constraints.
        lower_bound = max(proof.value, nic_time(view, step) or 0.0)
        # Twelve digits undo the outward rounding of the proofs, which would clutter exported files.
        units.append(float(f"{lower_bound:.12g}"))
    return units


def step_models(view: View, lower_bounds: list[float]) -> tuple[Any, list[StepModel]]:
    """Return a PuLP problem with the variables and rows of all steps, and the model of each."""
    from planner.solvers.engines.pulp_model import Problem

    problem = Problem("flows")
    models = []
    for step, lower_bound in zip(view.steps, lower_bounds, strict=True):
        size = problem.size()
        # A step without traffic has the bound 0, and takes the unit 1 instead.
        model = _step_model(problem, view, step.flows, lower_bound or 1.0)
        models.append(replace(model, members=problem.added_since(size)))
    return problem, models


def _step_model(problem: Any, view: View, flows: Flows, lower_bound: float) -> StepModel:
    """Return the model that fits the topology and the splitting."""
    is_unsplittable = view.splitting == "whole"
    if view.fabric is None:
        assert view.network is not None
        return _graph_model(
            problem, view.network, flows, lower_bound, is_unsplittable=is_unsplittable
        )
    if is_unsplittable and not view.has_cores_or_planes:
        return _unsplittable_model(problem, view.fabric, flows, lower_bound)

    program = build_path_lp(
        problem, view.fabric, flows, lower_bound, is_unsplittable=is_unsplittable
    )
    return StepModel(
        problem=program.problem,
        time=program.time,
        shares=program.spine_shares(),
        capacity=program.capacity,
        routing=partial(subflows_of_paths, view.fabric, program, is_unsplittable=is_unsplittable),
        values=partial(path_values, Routes(view.fabric, flows), program),
        routes=program.routes,
    )


def plan_values(
    view: View, models: list[StepModel], lower_bounds: list[float], plan: FlowPlan
) -> Assignment:
    """Return a plan's shares and step times; nothing if it does not give each flow's paths."""
    routings: list[Any]
    if uses_ecmp(plan):  # Hashed flows have only mean shares, and a mean time.
        steps = list(hashing.forwarding(view, plan))
        routings = [step.mean_subflows() for step in steps]
        busiest_link_times = list(hashing.link_times(view, plan, steps).T)
    elif isinstance(plan, FabricPlan):
        assert view.fabric is not None
        all_routes = [Routes(view.fabric, step.flows) for step in view.steps]
        listed = zip(list_subflows(view, plan), all_routes, strict=True)
        routings = [subflows.routed(routes) for subflows, routes in listed]
        busiest_link_times = list(map(Routes.time, all_routes, routings))
    elif isinstance(plan, ExplicitPathsPlan):
        routings = [plan_of_step(plan, number) for number in range(len(models))]
        busiest_link_times = [_busiest_arc_time(view, paths) for paths in routings]
    else:
        return []

    values = []
    for model, routing in zip(models, routings, strict=True):
        values += model.values(routing)
    for number, step in enumerate(view.steps):
        time = np.maximum(busiest_link_times[number], nic_time(view, step) or 0.0).mean()
        values.append((models[number].time, float(time) / (lower_bounds[number] or 1.0)))
    return values


def _unsplittable_model(
    problem: Any, fabric: Fabric, flows: Flows, lower_bound: float
) -> StepModel:
    """Return the ILP in which each flow takes one path through two tiers."""
    program = build_fabric_ilp(_one_per_flow(flows), fabric, lower_bound, problem)
    _keep_pins(Routes(fabric, flows, keeps_pins=True), program.shares)

    # `program.capacity` holds the rows of the uplinks, and then those of the downlinks.
    routes = Routes(fabric, flows)
    capacity = {}
    for tier, row_of_link in zip((LEAF_UP, LEAF_DOWN), program.capacity, strict=True):
        for place, row in row_of_link.items():
            link = routes.tier_start[tier] + np.ravel_multi_index(place, fabric.up.shape)
            capacity[int(link)] = row

    decode = partial(subflows_of_ilp, program) if len(flows.crossing_ids) else no_subflows
    encode = partial(ilp_values, routes, program)
    return StepModel(
        program.problem, program.time, program.shares, capacity, decode, encode, routes
    )


def _keep_pins(routes: Routes, shares: Mapping[Any, Any]) -> None:
    """Forbid each flow the spines that its pin or a constraint bars."""
    if routes.bars is None:
        return

    # By [flow that leaves its leaf, spine]; these are the routes in lane 0.
    spine = np.arange(routes.fabric.spines)
    lane = np.zeros_like(spine)
    links = routes.links(routes.flows.crossing_ids[:, None], routes.number(lane, spine, lane, lane))
    for choice, share in shares.items():
        if links[LEAF_UP][choice] == NO_PATH:
            share.upBound = 0


def _graph_model(
    problem: Any, network: ArcNetwork, flows: Flows, lower_bound: float, *, is_unsplittable: bool
) -> StepModel:
    """Return the arc-flow ILP, or its relaxation, the multi-commodity flow LP."""
    program = build_graph_ilp(network, _one_per_flow(flows), lower_bound, flows.pins, problem)
    if not is_unsplittable:
        for variable in program.shares.values():
            variable.cat = "Continuous"

    decode = partial(paths_of, program, flows, is_unsplittable=is_unsplittable)
    encode = partial(arc_values, flows, program)
    return StepModel(
        program.problem, program.time, program.shares, program.capacity, decode, encode
    )


def _busiest_arc_time(view: View, paths: ExplicitPathsPlan) -> float:
    assert view.network is not None
    return float((arc_loads(view.network, paths) / view.network.rate).max())


def _one_per_flow(flows: Flows) -> FlowClasses:
    """Return the flows as the classes of equal flows that the ILPs take, with one flow in each."""
    flows_per_class = np.ones(len(flows.crossing_ids), dtype=np.int64)
    return FlowClasses(*flows.crossing, flows_per_class, flows.crossing_ids)
