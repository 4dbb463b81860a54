"""The linear and integer programs of flow splitting for `planner.formulate`.

The methods group equal flows, and reduce the LP by its symmetries. Here every flow has its own
variables, so that a constraint can single it out.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np

from planner.models.base.artefacts import Plan
from planner.models.base.evaluation import PlanWarning
from planner.models.base.rounding import agrees
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import AllPairs, Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import aggregate_by_source, join_steps
from planner.models.flow_splitting.plans.next_hops import targets
from planner.models.flow_splitting.proofs.certificate import BoundsCertificate
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric
from planner.solvers.engines.linear import make_linear
from planner.solvers.engines.names import name_variables
from planner.solvers.engines.pulp_arrays import to_pulp, values_of
from planner.solvers.flow_splitting.common.answer import (
    certificate_for,
    completion_time,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses
from planner.solvers.flow_splitting.common.subflows import explicit_plan, no_subflows, on_paths
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.formulation.graph_ilp import FlowDecomposer, SinglePathMilp
from planner.solvers.flow_splitting.search.by_pair.load_lp import LoadProblem, build_load_lp
from planner.solvers.flow_splitting.search.fabric.unsplittable.by_milp import AssignmentMilp
from planner.solvers.formulation import Accuracy, Builder, Formulation, Limit, too_large

_MIN_SHARE = 1e-9
"""Shares of a flow below this are rounding errors of the solver."""


@dataclass(frozen=True, slots=True)
class _StepModel:
    """The program of one step."""

    problem: Any
    time: Any
    """The duration of the step, in multiples of its lower bound."""
    shares: Mapping[Any, Any]
    """By (place among the flows that leave their leaf or node, spine or arc)."""
    capacity: Mapping[Any, Any]
    """The row of each link, by (arc) or by (direction, leaf, spine) and, if they differ, lane."""
    routing: Callable[[], Routed | ExplicitPathsPlan]
    """Decodes the current values of the variables."""


def _refuses(instance: FlowSplitting) -> str | None:
    view = instance.view
    if view.per_target and view.fabric is not None and view.fabric.lanes > 1:
        return "its next hops have no parallel links; set `workload.routes` to `per_flow`"
    if view.splitting == "equal":
        return "equal subflows have no linear model; set `workload.splitting` to `free` or `whole`"
    if view.fabric is not None and view.fabric.is_tiered:
        return "it has no core switches or planes; describe the fabric as a graph"
    choices = 0 if view.network is None else len(view.network.rate)
    if view.fabric is not None:
        has_lanes = view.splitting == "whole" and view.fabric.lanes > 1
        choices = view.fabric.spines * (1 + 2 * view.fabric.lanes if has_lanes else 1)
    flows = sum(len(step.traffic) for step in view.steps)
    if (refusal := too_large(flows * choices, "merge flows into `demands`")) is not None:
        return refusal
    return "a flow has no path; `planner explain` names it" if is_infeasible(instance) else None


def _build(instance: FlowSplitting) -> Formulation:
    """Return the programs of all steps as one; its objective is the sum of their times."""
    from pulp import LpAffineExpression, LpProblem

    view, choices = instance.view.fully_pinned, _choice_names(instance)
    # Lower bounds stay valid when constraints are added, and keep the coefficients near one.
    # Twelve digits undo the outward rounding of the proofs, which would clutter exported files.
    lower_bounds = [
        float(f"{max(proof.value, nic_time(view, step) or 0.0):.12g}")
        for step, proof in zip(view.steps, simple_proofs(view), strict=True)
    ]
    problem, nodes = LpProblem("flows"), Labels(instance).ends
    steps = zip(view.steps, lower_bounds, strict=True)
    models = [_step_model(view, step.flows, lower_bound or 1.0) for step, lower_bound in steps]
    capacity, busy, limit = _link_rows(instance, models, lower_bounds)
    shares, ends = dict[tuple[object, ...], object](), dict[str, tuple[str, str]]()
    for number, (step, model) in enumerate(zip(view.steps, models, strict=True)):
        prefix = f"step{number}_" if len(view.steps) > 1 else ""
        if view.splitting != "whole":
            # Where the bound is tight, it would take the dual values of the links that imply it.
            model.time.lowBound = (nic_time(view, step) or 0.0) / (lower_bounds[number] or 1.0)
        for variable in model.problem.variables():
            variable.name = prefix + variable.name
        for row in model.problem.constraints():
            problem += row, prefix + row.name
        names = [prefix + name for name in _flow_names(step.flows)]
        pairs = zip(names, *step.flows.crossing[:2], strict=True)
        ends |= {name: (nodes[source], nodes[target]) for name, source, target in pairs}
        shares |= {
            (names[flow], *choices[choice]): variable
            for (flow, choice), variable in model.shares.items()
        }
    if view.per_target:
        _add_next_hops(problem, view, models)
    weights = [
        step.repeat * lower_bound
        for step, lower_bound in zip(view.steps, lower_bounds, strict=True)
    ]
    scale = sum(weights) or 1.0
    problem += LpAffineExpression(
        [(model.time, weight / scale) for model, weight in zip(models, weights, strict=True)]
    )
    variables = name_variables({"share": shares})
    times = [
        lower_bound * model.time for lower_bound, model in zip(lower_bounds, models, strict=True)
    ]
    if view.objective == "completion_time":
        name_variables({"scaled_time": dict(enumerate(model.time for model in models))})
        variables |= {"step_time": dict(enumerate(times)), "link_time": busy}
    else:
        name_variables({"scaled_utilisation": models[0].time})
        variables |= {"max_utilisation": times[0], "utilisation": busy}
    scope = "every routing; the number of subflows is not minimised"
    if view.per_target:
        scope = "every routing with one next hop per switch and target"
    elif view.splitting == "whole":
        scope = "every routing of unsplittable flows"
    elif view.limits is not None:
        scope = "every routing, including those with more subflows than `limits` allows"
    accuracy: Accuracy = "exact" if view.limits is None else "relaxation"
    return Formulation(
        library="pulp",
        model=problem,
        variables=variables,
        constraints={"capacity": capacity},
        data={"ends": ends},
        limits={"capacity": limit},
        warnings=partial(_hashing_warnings, instance.view),
        objective=view.objective,
        unit=view.unit,
        scale=scale,
        accuracy="restriction" if instance.view.may_hash else accuracy,
        scope=scope,
        decode=lambda _: _plan(view, [model.routing() for model in models]),
    )


def _link_rows(
    instance: FlowSplitting, models: list[_StepModel], lower_bounds: list[float]
) -> tuple[dict[Any, Any], dict[Any, Any], Limit]:
    """Return by directed link the capacity row and load / rate, and the unit of their prices."""
    view, labels, arcs = instance.view, Labels(instance), _choice_names(instance)
    unit, size = ("unit of rate", 1.0) if instance.is_normalised else ("Gbit/s", 1e9 / 8)
    rows, busy, slack, markers = {}, {}, {}, dict[Any, Any]()
    for number, model in enumerate(models):
        for link, row in model.capacity.items():
            if view.fabric is not None:
                is_down, leaf, spine, *lane = link
                rate = (view.fabric.down if is_down else view.fabric.up)[(leaf, spine, *lane)].sum()
                ends = labels.ends[leaf], labels.spine_above(leaf, spine)
                key: Any = ends[::-1] if is_down else ends
                key = (*key, lane[0] + 1) if any(lane) else key
            elif view.network is not None:
                key, rate = arcs[link[0]], view.network.rate[link[0]]
            key, weight = (number, *key) if len(models) > 1 else key, -row[model.time]
            rows[key] = row
            marker = model.problem.add_variable(f"link_marker_{len(markers)}", 0, 0)
            marker.varValue = 0.0
            load = (row.expr + weight * model.time) * (lower_bounds[number] / weight)
            busy[key], markers[key] = load + marker, (marker, load * float(-size / rate))
            # A binding row is load / rate = time, so a unit of rate adds time / rate to its slack.
            slack[key] = float(weight * size / rate) * model.time
    name_variables({"capacity": rows})
    return rows, busy, Limit(unit, lambda key: slack[key].value(), markers)


def _hashing_warnings(view: View, value: float | None) -> tuple[PlanWarning, ...]:
    """Warn that the model pins every target, unless a plan reaches the splittable bound."""
    ideal = view.may_hash and completion_time(view, [each.value for each in simple_proofs(view)])
    if not ideal or agrees(value or 0.0, ideal):
        return ()
    message = "The model pins every target; leaving some to ECMP hashing was not searched."
    return (PlanWarning(code="model-restricted", field="workload.routes", message=message),)


def _add_next_hops(problem: Any, view: View, models: list[_StepModel]) -> None:
    """All flows from one leaf to one target take the same spine, in every step."""
    assert view.fabric is not None
    first: dict[tuple[int, int, int], Any] = {}
    for number, (step, model) in enumerate(zip(view.steps, models, strict=True)):
        flows = step.flows
        leaf = flows.source[flows.crosses]
        target = targets(Routes(view.fabric, flows))[flows.crosses]
        for (flow, spine), share in model.shares.items():
            earlier = first.setdefault((leaf[flow], target[flow], spine), share)
            if earlier is not share:
                problem += share == earlier, f"next_hop_{number}_{flow}_{spine}"


def _step_model(view: View, flows: Flows, lower_bound: float) -> _StepModel:
    is_unsplittable = view.splitting == "whole"
    if view.fabric is not None:
        model = (_unsplittable_model if is_unsplittable else _splittable_model)(
            view.fabric, flows, lower_bound
        )
        if flows.pins is not None:
            pinned = flows.pins.spine[flows.crosses]
            for (flow, spine), share in model.shares.items():
                if pinned[flow] not in (-1, spine):
                    share.upBound = 0
        return model
    assert view.network is not None
    return _graph_model(view.network, flows, lower_bound, is_unsplittable=is_unsplittable)


def _plan(view: View, routings: list[Any]) -> Plan:
    if view.fabric is not None:
        return explicit_plan(view.fabric, routings)
    if isinstance(view.steps[0].traffic, AllPairs):
        # On a graph, such a step is the only one, and its plans list no flows.
        return aggregate_by_source(view.steps[0].flows, routings[0])
    return join_steps(routings)


def _unsplittable_model(fabric: Fabric, flows: Flows, lower_bound: float) -> _StepModel:
    program = AssignmentMilp(_one_per_flow(flows), fabric, lower_bound)
    subflows = program.subflows if len(flows.crosses) else no_subflows
    rows = {
        (is_down, *link): row
        for is_down, by_link in enumerate(program.capacity)
        for link, row in by_link.items()
    }
    return _StepModel(program.problem, program.time, program.counts, rows, subflows)


def _splittable_model(fabric: Fabric, flows: Flows, lower_bound: float) -> _StepModel:
    load_problem = LoadProblem(*flows.crossing, fabric.up_total, fabric.down_total)
    program = build_load_lp(load_problem, lower_bound, lower_bound=lower_bound)
    flow, spine = load_problem.choices
    # The last column is the time: the only one with a cost, and at least one.
    is_time = np.append(np.zeros(len(flow)), 1.0)
    unlimited = np.full(len(is_time), np.inf)
    arrays = make_linear(is_time, program.matrix, program.lower, program.upper, is_time, unlimited)
    links = list(zip(*np.unravel_index(program.links, (2, *fabric.up_total.shape)), strict=True))
    rows = [f"assignment_{place}" for place in range(len(flows.crosses))]
    rows += [f"capacity_{('up', 'down')[side]}_{leaf}_{via}" for side, leaf, via in links]
    problem, (*shares, time) = to_pulp(arrays, "flows", rows)

    def subflows() -> Routed:
        share = values_of(shares)
        used = np.flatnonzero(share > _MIN_SHARE)
        total = np.bincount(flow[used], share[used])
        own = flows.crosses[flow[used]]
        size = flows.size[own] * share[used] / total[flow[used]]
        # Parallel links carry the traffic of their spine in proportion to their rates.
        up = fabric.up[flows.source[own], spine[used]]
        down = fabric.down[flows.target[own], spine[used]]
        rates = up[:, :, None] * down[:, None, :]
        subflow, up_lane, down_lane = np.nonzero(rates)
        fraction = rates[subflow, up_lane, down_lane] / rates.sum(axis=(1, 2))[subflow]
        return on_paths(
            fabric, own[subflow], spine[used][subflow], size[subflow] * fraction, up_lane, down_lane
        )

    keys = zip(flow.tolist(), spine.tolist(), strict=True)
    capacity = dict(zip(links, problem.constraints()[len(flows.crosses) :], strict=True))
    return _StepModel(problem, time, dict(zip(keys, shares, strict=True)), capacity, subflows)


def _graph_model(
    network: ArcNetwork, flows: Flows, lower_bound: float, *, is_unsplittable: bool
) -> _StepModel:
    """Return the program of `exact_paths`; with continuous shares it is multi-commodity flow."""
    program = SinglePathMilp(network, _one_per_flow(flows), lower_bound, flows.pins)
    if not is_unsplittable:
        for variable in program.counts.values():
            variable.cat = "Continuous"

    def routing() -> ExplicitPathsPlan:
        table = np.zeros((len(flows.crosses), len(network.rate)))
        for key, variable in program.counts.items():
            table[key] = round(variable.varValue) if is_unsplittable else variable.varValue
        owners, sizes, paths = [], [], []
        for flow, share in zip(flows.crosses.tolist(), table, strict=True):
            decomposer = FlowDecomposer(network, int(flows.source[flow]), share)
            own_paths = [
                path
                for path in decomposer.take(int(flows.target[flow]), 1.0)
                if path.size > _MIN_SHARE
            ]
            total = sum(path.size for path in own_paths)
            owners += [flow] * len(own_paths)
            sizes += [flows.size[flow] * path.size / total for path in own_paths]
            paths += [path.arcs for path in own_paths]
            share[:] = 0
            for path in own_paths:
                share[list(path.arcs)] += path.size / total
        # Cycles are gone, so added constraints have to be checked on these shares.
        for key, variable in program.counts.items():
            variable.varValue = float(table[key])
        return Paths.from_lists(paths).plan(np.array(owners, dtype=np.int64), np.array(sizes))

    rows = {(arc,): row for arc, row in program.capacity.items()}
    return _StepModel(program.problem, program.utilisation, program.counts, rows, routing)


def _one_per_flow(flows: Flows) -> FlowClasses:
    """Return a class of its own for each flow that leaves its leaf or node."""
    return FlowClasses(*flows.crossing, np.ones(len(flows.crosses), dtype=np.int64), flows.crosses)


def _flow_names(flows: Flows) -> list[str]:
    """Return the names of the flows that leave their leaf or node."""
    return [flows.names[flow] if flows.names else f"flow{flow}" for flow in flows.crosses.tolist()]


def _choice_names(instance: FlowSplitting) -> list[tuple[Any, ...]]:
    """Return each spine, or the ends of each arc; further arcs between them add 2, 3, ..."""
    labels, network = Labels(instance), instance.view.network
    if network is None:
        return [(labels.spines[spine],) for spine in range(len(labels.spines))]
    nodes, seen = labels.ends, Counter[tuple[str, str]]()
    names: list[tuple[Any, ...]] = []
    for tail, head in zip(network.tail.tolist(), network.head.tolist(), strict=True):
        ends = nodes[tail], nodes[head]
        seen[ends] += 1
        names.append(ends if seen[ends] == 1 else (*ends, seen[ends]))
    return names


def _certificate(instance: FlowSplitting) -> BoundsCertificate | None:
    """Return the splittable bound where plans may hash flows, which the model cannot."""
    view = instance.view
    return certificate_for(view, simple_proofs(view)) if view.may_hash else None


LINEAR = Builder(build=_build, refuses=_refuses, certificate=_certificate)
