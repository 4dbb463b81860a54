"""Initial routes per target: by the index of the target (mod-k), or by edge colouring.

Both rules ignore failed links.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import Routes
from planner.solvers.flow_splitting.common.heuristics.construction import colour_routes


def mod_k_routes(routes: Routes) -> IntArray:
    """Return route[flow] by the index of the target, shifted per leaf so that all links are used.

    For example, take 4 hosts per leaf and 8 spines. The index alone would use only the spines 0 to
    3. With the shift, leaf 0 uses the spines 4 to 7 towards leaf 1, and 0 to 3 towards leaf 2.
    """
    fabric, flows = routes.fabric, routes.flows

    # The appended 0 serves the ends of flows that have no host, and so the host -1.
    index_on_leaf = np.append(fabric.host_place, 0)
    hosts_per_leaf = index_on_leaf.max() + 1
    leaf_shift = hosts_per_leaf * (flows.source + flows.target)
    shifted_index = index_on_leaf[flows.target_host] + leaf_shift

    # Consecutive indices take the spines in turn, and each full turn takes the next lane. If the
    # fabric has planes, these are the lanes, and the sender's index shifts them too.
    plane_offset = index_on_leaf[flows.source_host] if fabric.port is not None else 0
    lane = (shifted_index // fabric.spines + plane_offset) % fabric.lanes
    spine = (shifted_index + lane) % fabric.spines

    # The core link depends on the target alone, so each spine has one for it. Consecutive targets
    # that share a spine take its core links in turn.
    target_number = hosts_per_leaf * flows.target + index_on_leaf[flows.target_host]
    turn = target_number // min(hosts_per_leaf, fabric.spines)
    core = routes.core_of_link(turn % (fabric.core_switches * fabric.core_lanes))

    # A route has the number 0 for a switch that it skips.
    core = np.where(fabric.pod(flows.source) != fabric.pod(flows.target), core, 0)
    spine = np.where(flows.source != flows.target, spine, 0)
    return routes.number(up=lane, spine=spine, core=core, down=lane)


def coloured_routes(routes: Routes, first_flow: IntArray, step_of_group: IntArray) -> IntArray:
    """Return route[flow] by an equitable edge colouring of the groups of each step.

    Only first_flow[group], the flow that stands for a group, is routed. Other flows get route 0.
    """
    route_of_flow = np.zeros(len(routes.flows), dtype=np.int64)
    for step in np.unique(step_of_group):
        # edges[flow] is 1 for the first flow of each group of this step, and 0 for all other flows.
        # Each of these groups is thus one edge to colour.
        edges = np.bincount(first_flow[step_of_group == step], minlength=len(route_of_flow))
        coloured = colour_routes(routes, edges)
        route_of_flow[coloured.flow] = coloured.route
    return route_of_flow
