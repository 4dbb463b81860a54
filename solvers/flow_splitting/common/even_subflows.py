"""McNaughton's wrap-around rule, to speed up split flows under fair sharing at equal link loads.

A NIC serves its queue pairs equally. If a flow has one large and many small subflows, the large one
is starved at first, and its link cannot catch up. *Wrapping* lays the flows end to end, and cuts
them wherever a path has regained its load. More flows are then split, each into fewer subflows.
For the flows A, B and C on three paths:

    before    |A A|A B B B B|A C C C C|
    wrapped   |A A|A A B B B|B C C C C|
"""

from dataclasses import replace
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.fair_time import fair_time, fair_time_if_split
from planner.solvers.flow_splitting.common.heuristics.construction import merge_subflows
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around
from planner.solvers.flow_splitting.common.subflows import explicit_plan

MIN_GAIN = 1.03
"""Ratio of the times under fair sharing that is worth splitting more flows."""


class _Paths(NamedTuple):
    """The paths that a step's subflows take. Each is one route of one commodity."""

    route: IntArray
    """By path, the number of its route."""
    load: FloatArray
    """By path, the total size of its subflows."""
    of_subflow: IntArray
    """By subflow, the index of its path."""


def with_even_subflows(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Return the answer with wrapped subflows, if these end earlier under fair sharing."""
    view = instance.view
    if not isinstance(answer.plan, ExplicitPlan) or view.splitting != "free" or run.stopping():
        return answer

    stopwatch = run.part()
    old_time = fair_time_if_split(instance, answer.plan)
    if old_time is None:  # No flow is split, or the plan is too large to replay.
        return answer
    lacks_time_for_second_replay = stopwatch.is_late()
    if lacks_time_for_second_replay:
        return replace(answer, deterministic=False)

    paced_time = answer.objective or 0.0  # Fair sharing cannot beat this.
    if old_time <= MIN_GAIN * paced_time:
        return answer

    wrapped = _wrapped_plan(view, answer.plan)
    new_time = fair_time(instance, wrapped)
    return replace(answer, plan=wrapped) if MIN_GAIN * new_time < old_time else answer


def _wrapped_plan(view: View, plan: ExplicitPlan) -> ExplicitPlan:
    """Wrap each step that splits flows, unless that exceeds the user's limits on subflows."""
    assert view.fabric is not None
    subflows_by_step = []
    for step in list_subflows(view, plan):
        routes = Routes(view.fabric, step.flows, keeps_pins=True)
        subflows = step.routed(routes)
        if step.has_split_flows():
            wrapped = _wrapped_step(routes, subflows)
            exceeds_limits = any(overruns(view.limits, step.flows, wrapped.flow))
            if not exceeds_limits:
                subflows = wrapped
        subflows_by_step.append(subflows)
    return explicit_plan(view.fabric, subflows_by_step)


def _wrapped_step(routes: Routes, subflows: Routed) -> Routed:
    """Wrap each connected component of the graph in which subflows join flows to paths.

    This adds no subflow: a component of n flows and k paths has at least n + k - 1 of them, and
    wrapping makes at most that many.
    """
    paths = _used_paths(routes, subflows)
    flow_component, path_component = _components(len(routes.flows), subflows, paths)

    # Sort both by component, and a component's paths by load. A flow takes consecutive paths, and
    # so gets subflows of similar sizes.
    flows = routes.flows_to_route
    sorted_flows = flows[np.argsort(flow_component[flows], kind="stable")]
    sorted_paths = np.lexsort((paths.load, path_component))

    # Each new subflow has a position in both sorted lists, and a size.
    flow_position, path_position, size = wrap_around(
        item_group=flow_component[sorted_flows],
        item_size=routes.flows.size[sorted_flows],
        bin_group=path_component[sorted_paths],
        bin_capacity=paths.load[sorted_paths],
    )
    flow = sorted_flows[flow_position]
    path = sorted_paths[path_position]
    return merge_subflows(Routed(flow=flow, route=paths.route[path], size=size))


def _used_paths(routes: Routes, subflows: Routed) -> _Paths:
    """Group the subflows by commodity and route."""
    _, commodity_of_flow = routes.commodities()
    path_key = commodity_of_flow[subflows.flow] * routes.count + subflows.route
    _, first_subflow, path_of_subflow = np.unique(path_key, return_index=True, return_inverse=True)
    return _Paths(
        route=subflows.route[first_subflow],
        load=np.bincount(path_of_subflow, weights=subflows.size).astype(float),
        of_subflow=path_of_subflow,
    )


def _components(flow_count: int, subflows: Routed, paths: _Paths) -> tuple[IntArray, IntArray]:
    """Return the connected component of each flow, and that of each path."""
    from scipy.sparse import coo_array, csgraph

    # The graph's nodes are the flows, followed by the paths.
    node_count = flow_count + len(paths.route)
    edges = (subflows.flow, flow_count + paths.of_subflow)
    graph = coo_array((np.ones(len(subflows.flow)), edges), shape=(node_count, node_count))

    _, labels = csgraph.connected_components(graph, directed=False)
    component = np.asarray(labels, dtype=np.int64)
    return component[:flow_count], component[flow_count:]
