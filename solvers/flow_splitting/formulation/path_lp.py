"""The path LP of one step on a fabric with two or three tiers, or with planes, in PuLP.

Sets
    f   flows that use a link, of size D[f]
    p   the working routes of a flow, as `Routes` numbers them
    e   directed links, of rate c[e]

Variables
    path[f, p] >= 0   the fraction of flow f on route p; binary if flows are unsplittable
    step_time >= 1    in units of a lower bound R

Objective
    minimise step_time

Constraints, numbered as in `program.py`
    (1) assignment   sum over p of path[f, p] = 1                                     for each f
    (2) capacity     sum over (f, p) on e of D[f] path[f, p] / (c[e] R) <= step_time  for each e

For splittable flows, the parallel links between two switches count as one link.
"""

from collections import defaultdict
from dataclasses import dataclass, replace
from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.flow_splitting.network.routes import NO_LINK, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.topologies.fabrics.arrays import Fabric


@dataclass(frozen=True, eq=False, slots=True)
class PathLp:
    """The program of one step, with its variables and capacity rows."""

    problem: Any
    routes: Routes
    """Numbers the routes and the links, on the fabric whose parallel links may be merged."""
    flow: IntArray
    route: IntArray
    paths: list[Any]
    """The variables; `flow` and `route` have an entry for each."""
    time: Any
    capacity: dict[int, Any]
    """The row of each link that some route uses."""

    def spine_shares(self) -> dict[tuple[int, int], Any]:
        """Return the sum of the paths over each spine, by position in `crossing_ids` and spine."""
        from pulp import lpSum

        crossing_ids = self.routes.flows.crossing_ids.tolist()
        position_of = {flow: position for position, flow in enumerate(crossing_ids)}
        _, spines, _, _ = self.routes.choices(self.route)

        paths_over = defaultdict(list)
        for flow, spine, path in zip(self.flow.tolist(), spines.tolist(), self.paths, strict=True):
            if flow in position_of:
                paths_over[position_of[flow], spine].append(path)
        return {
            key: paths[0] if len(paths) == 1 else lpSum(paths) for key, paths in paths_over.items()
        }


def with_merged_lanes(fabric: Fabric) -> Fabric:
    """Return the fabric with one link for each bundle of parallel links; planes stay apart."""
    if fabric.port is not None:
        return fabric
    return replace(
        fabric,
        up=fabric.up_bundle_rate[..., None],
        down=fabric.down_bundle_rate[..., None],
        core=None if fabric.core is None else fabric.core_bundles.sum(axis=3, keepdims=True),
        core_lanes=1,
    )


def build_path_lp(
    problem: Any, fabric: Fabric, flows: Flows, reference: float, *, is_unsplittable: bool
) -> PathLp:
    """Add the variables and rows to `problem`; `reference` is a lower bound on their time."""
    from planner.solvers.engines.pulp_model import pulp, weighted_sum

    if not is_unsplittable:
        fabric = with_merged_lanes(fabric)
    routes = Routes(fabric, flows)
    is_working = routes.rate[routes.every(routes.flows_to_route)].min(axis=0) > 0
    position, route = np.nonzero(is_working)
    flow = routes.flows_to_route[position]
    is_allowed = Routes(fabric, flows, keeps_pins=True).width(flow, route) > 0

    time = problem.add_variable("time", lowBound=1.0)

    # A route against a pin keeps its variable, so that a user's constraint can refer to it.
    category = "Integer" if is_unsplittable else "Continuous"
    paths = []
    paths_of_flow = defaultdict(list)
    for index, number in enumerate(flow.tolist()):
        upper = None if is_allowed[index] else 0
        paths.append(problem.add_variable(f"path_{number}_{route[index]}", 0, upper, category))
        paths_of_flow[number].append(paths[-1])
    for number, flow_paths in paths_of_flow.items():
        problem += pulp.lpSum(flow_paths) == 1, f"assignment_{number}"

    terms_of_link = defaultdict(list)
    for links in routes.links(flow, route):  # One tier at a time.
        busy_times = flows.size[flow] / (routes.rate[links] * reference)
        for link, path, busy_time in zip(links.tolist(), paths, busy_times.tolist(), strict=True):
            if link != NO_LINK:
                terms_of_link[link].append((path, busy_time))

    capacity = {}
    for link in sorted(terms_of_link):
        load = weighted_sum(terms_of_link[link])
        capacity[link] = problem.addConstraint(load <= time, f"capacity_{link}")
    return PathLp(problem, routes, flow, route, paths, time, capacity)
