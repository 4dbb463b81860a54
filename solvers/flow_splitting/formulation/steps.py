"""Chooses and scales the model of each step, and gives all three kinds one form.

The searches group equal flows, and reduce the LP by its symmetries. Here every flow has its own
variables, so that a user's constraint can single it out.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

import numpy as np

from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork, Fabric
from planner.solvers.engines.linear import make_linear
from planner.solvers.engines.pulp_arrays import to_pulp
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.flow_classes import FlowClasses
from planner.solvers.flow_splitting.common.subflows import no_subflows
from planner.solvers.flow_splitting.common.two_tier.load_problem import LoadProblem
from planner.solvers.flow_splitting.formulation.decoding import (
    paths_of,
    subflows_of_ilp,
    subflows_of_lp,
)
from planner.solvers.flow_splitting.formulation.fabric_ilp import build_fabric_ilp
from planner.solvers.flow_splitting.formulation.fabric_lp import build_fabric_lp
from planner.solvers.flow_splitting.formulation.graph_ilp import build_graph_ilp


@dataclass(frozen=True, slots=True)
class StepModel:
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


def time_units(view: View) -> list[float]:
    """Return the unit of each step's time: a lower bound, which is zero without traffic."""
    # Lower bounds stay valid when constraints are added, and keep the coefficients near one.
    # Twelve digits undo the outward rounding of the proofs, which would clutter exported files.
    return [
        float(f"{max(proof.value, nic_time(view, step) or 0.0):.12g}")
        for step, proof in zip(view.steps, simple_proofs(view), strict=True)
    ]


def step_model(view: View, flows: Flows, lower_bound: float) -> StepModel:
    """Return the model that fits the topology and the splitting."""
    is_unsplittable = view.splitting == "whole"
    if view.fabric is None:
        assert view.network is not None
        return _graph_model(view.network, flows, lower_bound, is_unsplittable=is_unsplittable)
    if is_unsplittable:
        return _unsplittable_model(view.fabric, flows, lower_bound)
    return _splittable_model(view.fabric, flows, lower_bound)


def _unsplittable_model(fabric: Fabric, flows: Flows, lower_bound: float) -> StepModel:
    program = build_fabric_ilp(_one_per_flow(flows), fabric, lower_bound)
    subflows = partial(subflows_of_ilp, program) if len(flows.crosses) else no_subflows
    rows = {
        (is_down, *link): row
        for is_down, by_link in enumerate(program.capacity)
        for link, row in by_link.items()
    }
    return StepModel(program.problem, program.time, program.shares, rows, subflows)


def _splittable_model(fabric: Fabric, flows: Flows, lower_bound: float) -> StepModel:
    load_problem = LoadProblem(*flows.crossing, fabric.up_total, fabric.down_total)
    program = build_fabric_lp(load_problem, lower_bound, lower_bound=lower_bound)
    flow, spine = load_problem.choices

    # The last column is the time: the only one with a cost, and at least one.
    is_time = np.append(np.zeros(len(flow)), 1.0)
    unlimited = np.full(len(is_time), np.inf)
    arrays = make_linear(is_time, program.matrix, program.lower, program.upper, is_time, unlimited)
    links = list(zip(*np.unravel_index(program.links, (2, *fabric.up_total.shape)), strict=True))
    rows = [f"assignment_{place}" for place in range(len(flows.crosses))]
    rows += [f"capacity_{('up', 'down')[side]}_{leaf}_{via}" for side, leaf, via in links]
    problem, (*shares, time) = to_pulp(arrays, "flows", rows)

    keys = zip(flow.tolist(), spine.tolist(), strict=True)
    capacity = dict(zip(links, problem.constraints()[len(flows.crosses) :], strict=True))
    subflows = partial(subflows_of_lp, fabric, flows, load_problem, shares)
    return StepModel(problem, time, dict(zip(keys, shares, strict=True)), capacity, subflows)


def _graph_model(
    network: ArcNetwork, flows: Flows, lower_bound: float, *, is_unsplittable: bool
) -> StepModel:
    """Return the program of `exact_paths`; with continuous shares it is multi-commodity flow."""
    program = build_graph_ilp(network, _one_per_flow(flows), lower_bound, flows.pins)
    if not is_unsplittable:
        for variable in program.shares.values():
            variable.cat = "Continuous"

    rows = {(arc,): row for arc, row in program.capacity.items()}
    paths = partial(paths_of, program, flows, is_unsplittable=is_unsplittable)
    return StepModel(program.problem, program.time, program.shares, rows, paths)


def _one_per_flow(flows: Flows) -> FlowClasses:
    """Return a class of its own for each flow that leaves its leaf or node."""
    return FlowClasses(*flows.crossing, np.ones(len(flows.crosses), dtype=np.int64), flows.crosses)
