"""Offers the LP or ILP of `program.py` to `planner.formulate`.

This file says which instances the program refuses, builds it with the names that users see, and
states its scope: the set of routings for which its optimum is valid. The program pins every flow,
that is, chooses its paths. It is therefore a restriction if plans may also leave the flows to some
targets to ECMP (`view.may_hash`). It is a relaxation if the instance limits the number of subflows,
or has jobs, which can end later than their busiest link.

Where plans may use ECMP, the program's optimum is no lower bound on them. The *splittable bound*
then takes its place: the closed-form bound (`simple_proofs`) for flows that may be split freely.
"""

from functools import partial
from typing import Any

from planner.models.base.evaluation import PlanWarning
from planner.models.base.rounding import agrees
from planner.models.constraints.fields import constraints_of
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
from planner.models.flow_splitting.view import View
from planner.solvers.engines.names import name_variables
from planner.solvers.flow_splitting.common.answer import (
    certificate_for,
    completion_time,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.formulation.decoding import plan_of
from planner.solvers.flow_splitting.formulation.fabric_quantities import link_traffic
from planner.solvers.flow_splitting.formulation.graph_quantities import mean_path_length, quantities
from planner.solvers.flow_splitting.formulation.names import (
    named_link_rows,
    named_shares,
    named_times,
)
from planner.solvers.flow_splitting.formulation.path_lp import with_merged_lanes
from planner.solvers.flow_splitting.formulation.program import join_steps
from planner.solvers.flow_splitting.formulation.steps import (
    StepModel,
    plan_values,
    step_models,
    time_units,
)
from planner.solvers.formulation import Accuracy, Builder, Formulation, too_large


def _refuses(instance: FlowSplitting) -> str | None:
    """Return why the instance has no such program, or `None`."""
    view = instance.view
    if view.per_target and view.fabric is not None and view.fabric.lanes > 1:
        return "its next hops have no parallel links; set `workload.routes` to `per_flow`"
    if view.splitting == "equal":
        return "equal subflows have no linear model; set `workload.splitting` to `free` or `whole`"
    if view.per_target and view.has_cores_or_planes:
        return "its next hops have no core switches or planes; set `workload.routes` to `per_flow`"

    if instance._has_constraints_in_view and _has_parallel_links(view):
        return "it merges parallel links, which `constraints` tell apart; use `planner.solve`"

    flows = sum(len(step.traffic) for step in view.steps)
    refusal = too_large(flows * _variables_per_flow(view), "merge flows into `demands`")
    if refusal is not None:
        return refusal
    return "a flow has no path; `planner explain` names it" if is_infeasible(instance) else None


def _has_parallel_links(view: View) -> bool:
    assert view.fabric is not None
    return view.fabric.core_lanes > 1 or (view.fabric.lanes > 1 and view.fabric.port is None)


def _variables_per_flow(view: View) -> int:
    """Return the most variables that one flow can have."""
    if view.fabric is None:
        assert view.network is not None
        return len(view.network.rate)  # One for each arc of the graph.

    is_unsplittable = view.splitting == "whole"
    if not is_unsplittable:
        return Routes(with_merged_lanes(view.fabric)).count
    if view.has_cores_or_planes:
        return Routes(view.fabric).count
    if view.fabric.lanes > 1:
        # One variable for the spine, and one for each parallel link up to it and down from it.
        return view.fabric.spines * (1 + 2 * view.fabric.lanes)
    return view.fabric.spines


def _build(instance: FlowSplitting) -> Formulation:
    """Return one program for all steps of the workload; its objective is the sum of their times."""
    view = instance.view.fully_pinned  # The view in which no target is left to ECMP.

    # Each step's time is measured in multiples of its lower bound.
    lower_bounds = time_units(view)
    problem, models = step_models(view, lower_bounds)

    # The links are named first, since `join_steps` puts the number of its step before each name.
    # `link_times` has load / rate of each link, and `limit` turns duals into shadow prices.
    capacity_rows, link_times, limit = named_link_rows(instance, models, lower_bounds)
    scale = join_steps(problem, view, models, lower_bounds)

    # A share is the fraction of a flow on a spine or arc; `ends` has its source and target.
    shares, ends = named_shares(instance, view.steps, models)
    variables = name_variables({"share": shares})
    variables |= named_times(view, models, lower_bounds, link_times)

    # The view of a fabric holds all its rules but the caps. A graph with rules has a single step.
    entries = {}
    if view.caps is not None:
        entries = {"traffic": link_traffic(instance, models, link_times.values())}
    elif view.fabric is None and constraints_of(instance):
        entries = quantities(view, models[0], link_times.values())

    markers = [(marker, 0.0) for marker, _ in limit.markers.values()]

    accuracy: Accuracy = "exact"
    if instance.view.may_hash:
        accuracy = "restriction"
    elif view.limits is not None or instance.workload.jobs:
        accuracy = "relaxation"

    scope = _scope(view)
    if instance.workload.jobs:
        scope += "; jobs are timed by `paced_time`, and may end later"

    return Formulation(
        library="pulp",
        model=problem,
        variables=variables,
        constraints={"capacity": capacity_rows},
        quantities=entries,
        tie_break=partial(_mean_path_length, view, models[0]),
        data={"ends": ends},
        limits={"capacity": limit},
        warnings=partial(_hashing_warnings, instance.view),
        objective=view.objective,
        unit=view.unit,
        scale=scale,
        accuracy=accuracy,
        scope=scope,
        decode=lambda _: plan_of(view, [model.routing() for model in models]),
        _assignment=lambda plan: [
            *plan_values(instance.view, models, lower_bounds, plan),
            *markers,
        ],
    )


def _mean_path_length(view: View, model: StepModel) -> Any:
    assert view.network is not None
    _, _, sizes = view.steps[0].flows.crossing
    return mean_path_length(view.network, sizes, model.shares)


def _aggregated(instance: FlowSplitting) -> Formulation | None:
    # That module loads PuLP, which a refusal does not need.
    from planner.solvers.flow_splitting.formulation.commodity_lp import commodity_formulation

    return commodity_formulation(instance)


def _scope(view: View) -> str:
    """Return the routings among which the program chooses."""
    if view.per_target:
        return "every routing with one next hop per switch and target"
    if view.splitting == "whole":
        return "every routing of unsplittable flows"
    if view.limits is not None:
        return "every routing, including those with more subflows than `limits` allows"
    return "every routing; the number of subflows is not minimised"


def _hashing_warnings(view: View, value: float | None) -> tuple[PlanWarning, ...]:
    """Warn that the model pins every target, unless its `value` reaches the splittable bound."""
    if not view.may_hash:
        return ()

    splittable_bound = completion_time(view, [proof.value for proof in simple_proofs(view)])
    if not splittable_bound or agrees(value or 0.0, splittable_bound):
        return ()

    message = "The model pins every target; leaving some to ECMP hashing was not searched."
    return (PlanWarning(code="model-restricted", field="workload.routes", message=message),)


def _certificate(instance: FlowSplitting) -> BoundsCertificate | None:
    """Return the splittable bound where plans may hash flows, which the model cannot."""
    view = instance.view
    return certificate_for(view, simple_proofs(view)) if view.may_hash else None


LINEAR = Builder(
    build=_build,
    refuses=_refuses,
    takes_plan="fallback",
    certificate=_certificate,
    compact=_aggregated,
)
