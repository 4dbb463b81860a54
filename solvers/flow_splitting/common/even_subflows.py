"""Tie-break for split flows: McNaughton's wrap-around rule, which changes no link's load.

A NIC serves its queue pairs equally. If a flow has one large and many small subflows, the large one
is starved at first, and its link cannot catch up. Wrapping divides the same traffic among more
flows, with fewer subflows each.
"""

from dataclasses import replace

import numpy as np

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

    clock = run.part()
    old_time = fair_time_if_split(instance, answer.plan)
    if old_time is None or old_time <= MIN_GAIN * (answer.objective or 0.0) or clock.is_late():
        return answer

    assert view.fabric is not None
    steps = []
    for listed in list_subflows(view, answer.plan):
        routes = Routes(view.fabric, listed.flows, keeps_pins=True)
        subflows = listed.routed(routes)
        if listed.number_in_flow().any():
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
    from scipy.sparse import coo_array, csgraph

    # The bipartite graph numbers the flows first, and then the paths of each commodity.
    _, commodity = routes.commodities()
    path_key = commodity[subflows.flow] * routes.count + subflows.route
    paths, path = np.unique(path_key, return_inverse=True)
    node_count = len(commodity) + len(paths)
    edges = (subflows.flow, len(commodity) + path)
    graph = coo_array((np.ones(len(path)), edges), (node_count, node_count))
    _, component = csgraph.connected_components(graph, directed=False)

    # A bin is a path with its load. Its field `flow` holds the component.
    bins = merge_subflows(subflows._replace(flow=component[subflows.flow].astype(np.int64)))
    bins = bins.take(np.lexsort((bins.size, bins.flow)))

    flow = routes.flows_to_route[np.argsort(component[routes.flows_to_route], kind="stable")]
    item, bin_, size = wrap_around(component[flow], routes.flows.size[flow], bins.flow, bins.size)
    return merge_subflows(Routed(flow[item], bins.route[bin_], size))
