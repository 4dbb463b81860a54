"""Tie-break for split flows: McNaughton's wrap-around rule, which changes no link's load.

A NIC serves its queue pairs equally. If a flow has one large and many small subflows, the large one
is starved at first, and its link cannot catch up. Wrapping divides the same traffic among more
flows, with fewer subflows each.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.evaluation.budgets import overruns
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.fair_time import fair_time, fair_time_if_split
from planner.solvers.flow_splitting.common.heuristics.construction import merge_subflows
from planner.solvers.flow_splitting.common.heuristics.mcnaughton import wrap_around
from planner.solvers.flow_splitting.common.subflows import explicit_plan

MIN_GAIN = 1.03
"""Ratio of the times under fair sharing that is worth splitting more flows."""


def with_even_subflows(instance: FlowSplitting, answer: Answer, run: Run) -> Answer:
    """Return the answer with wrapped subflows, if these end earlier under fair sharing."""
    view = instance.view
    if not isinstance(answer.plan, ExplicitPlan) or view.splitting != "free" or run.stopping():
        return answer

    # The new plan needs a second simulation; `is_late` assumes that it takes as long as this one.
    stopwatch = run.part()
    old_time = fair_time_if_split(instance, answer.plan)
    if old_time is None or stopwatch.is_late():
        return answer
    paced_time = answer.objective or 0.0  # Fair sharing cannot beat this.
    if old_time <= MIN_GAIN * paced_time:
        return answer

    assert view.fabric is not None
    steps = []
    for listed in list_subflows(view, answer.plan):
        routes = Routes(view.fabric, listed.flows, keeps_pins=True)
        subflows = listed.routed(routes)
        has_split_flows = listed.number_in_flow().any()
        if has_split_flows:
            wrapped = _wrapped(routes, subflows)
            if not any(overruns(view.limits, listed.flows, wrapped.flow)):
                subflows = wrapped
        steps.append(subflows)

    plan = explicit_plan(view.fabric, steps)
    if MIN_GAIN * fair_time(instance, plan) < old_time:
        return replace(answer, plan=plan)
    return answer


def _wrapped(routes: Routes, subflows: Routed) -> Routed:
    """Wrap the flows around the paths, in each connected component of flows and their paths.

    It takes n + k - 1 subflows to connect n flows and k paths, and wrapping makes no more.
    """
    _, commodity_of_flow = routes.commodities()
    path_key = commodity_of_flow[subflows.flow] * routes.count + subflows.route
    _, first_subflow, path_of_subflow = np.unique(path_key, return_index=True, return_inverse=True)
    path_route = subflows.route[first_subflow]
    path_load = np.bincount(path_of_subflow, weights=subflows.size).astype(float)

    flow_component = _components(len(commodity_of_flow), subflows.flow, path_of_subflow)
    path_component = flow_component[subflows.flow[first_subflow]]

    # A component's flows fill its paths in turn, each up to its present load. A flow thus takes
    # consecutive paths, and sorting these by load gives it subflows of similar sizes.
    paths = np.lexsort((path_load, path_component))
    by_component = np.argsort(flow_component[routes.flows_to_route], kind="stable")
    flows = routes.flows_to_route[by_component]
    flow_index, path_index, size = wrap_around(
        flow_component[flows], routes.flows.size[flows], path_component[paths], path_load[paths]
    )
    return merge_subflows(Routed(flows[flow_index], path_route[paths[path_index]], size))


def _components(flow_count: int, flow: IntArray, path: IntArray) -> IntArray:
    """Return component[flow] in the bipartite graph with the edges (flow[i], path[i])."""
    from scipy.sparse import coo_array, csgraph

    # The flows are numbered first, and then the paths.
    node_count = flow_count + path.max() + 1
    edges = (flow, flow_count + path)
    graph = coo_array((np.ones(len(flow)), edges), shape=(node_count, node_count))
    _, component = csgraph.connected_components(graph, directed=False)
    return np.asarray(component[:flow_count], dtype=np.int64)
