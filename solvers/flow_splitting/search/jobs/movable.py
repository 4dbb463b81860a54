"""The paths among which the subflows of a plan may move, on a fabric or on a graph."""

from collections import defaultdict
from collections.abc import Callable
from functools import cached_property, partial
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import BoolArray, FloatArray, IntArray
from planner.models.flow_splitting.network.routes import NO_LINK, Routes
from planner.models.flow_splitting.plan import ExplicitPathsPlan, ExplicitPlan
from planner.models.flow_splitting.plans.listing import list_subflows
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.phase_balance import Groups
from planner.solvers.flow_splitting.common.subflows import explicit_plan
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.demand import demand_of
from planner.solvers.flow_splitting.search.graph.paths_plan import tree_plan
from planner.solvers.flow_splitting.search.jobs.candidates import ListedPlan, paths_of
from planner.solvers.flow_splitting.search.routes.job_balance import (
    pinned_groups,
    with_group_routes,
)
from planner.solvers.flow_splitting.search.routes.state import DestinationRoutingSearch

MOVE_WORK = 6_000
MAX_TREES = 32
"""Shortest-path trees, under random lengths, that supply the paths on a graph."""
MAX_TREE_PATHS = 200_000
"""Most flows times trees."""

Path = tuple[int, ...]


class Movable(NamedTuple):
    """The subflows of a plan, and the function that makes a plan from their new route[group]."""

    groups: Groups
    plan: Callable[[IntArray], ListedPlan]


class Mover:
    """Makes the plans of one step of jobs movable."""

    def __init__(self, view: View, run: Run) -> None:
        self._view = view
        self._flows = view.steps[0].flows
        self._run = run

    def movable(self, plan: ListedPlan) -> Movable:
        """Return the subflows of a plan with their alternatives."""
        if isinstance(plan, ExplicitPathsPlan):
            return self._on_graph(plan)
        if not self._view.per_target:
            return self._on_fabric(plan)

        search = self._per_target_search
        return Movable(pinned_groups(search, plan), partial(with_group_routes, search, plan))

    @cached_property
    def _per_target_search(self) -> DestinationRoutingSearch:
        return DestinationRoutingSearch(self._view, self._run)

    def _on_fabric(self, plan: ExplicitPlan) -> Movable:
        assert self._view.fabric is not None
        routes = Routes(self._view.fabric, self._flows, keeps_pins=True)
        (listed,) = list_subflows(self._view, plan)
        subflows = listed.routed(routes)

        first_flow, commodity = routes.commodities()
        links = routes.every(first_flow)  # By [hop, commodity, route].
        table = _PathTable(links, routes.rate)
        groups = table.groups(
            subflows.flow, subflows.size, commodity[subflows.flow], subflows.route
        )

        def rerouted(route: IntArray) -> ExplicitPlan:
            return explicit_plan(routes.fabric, [subflows._replace(route=route)])

        return Movable(groups, rerouted)

    def _on_graph(self, plan: ExplicitPathsPlan) -> Movable:
        assert self._view.network is not None
        commodity = self._commodity[plan.flow]
        paths = self._paths
        route = np.array(self._add_paths(paths, plan))

        # Arc a is link a + 1. A missing path consists of the last link, whose rate is 0.
        rate = np.concatenate([[np.inf], self._view.network.rate, [0.0]])
        hops = max(len(path) for known in paths.values() for path in known)
        shape = (hops, self._commodity.max() + 1, max(map(len, paths.values())))
        links = np.full(shape, len(rate) - 1)
        for key, known in paths.items():
            for path, index in known.items():
                links[:, key, index] = [arc + 1 for arc in path] + [NO_LINK] * (hops - len(path))

        def rerouted(new_route: IntArray) -> ExplicitPathsPlan:
            chosen = links[:, commodity, new_route].T  # By [subflow, hop].
            is_arc = chosen != NO_LINK
            start = np.append(0, np.cumsum(is_arc.sum(axis=1)))
            return Paths(start, chosen[is_arc] - 1).plan(plan.flow, plan.size)

        groups = _PathTable(links, rate).groups(plan.flow, plan.size, commodity, route)
        return Movable(groups, rerouted)

    @cached_property
    def _commodity(self) -> IntArray:
        """By flow of a graph, a number that it shares with the flows that may take its paths."""
        flows = self._flows
        pin = np.full(len(flows), -1)
        if flows.pins is not None:
            pinned = list(flows.pins.hops)
            pin[pinned] = pinned
        keys = np.column_stack([flows.source, flows.target, pin])
        return np.asarray(np.unique(keys, axis=0, return_inverse=True)[1]).ravel()

    @cached_property
    def _paths(self) -> dict[int, dict[Path, int]]:
        """By commodity, the index of each known path. At first, these are nearly shortest ones."""
        network = self._view.network
        assert network is not None
        demand = demand_of(network, self._flows)
        rng = self._run.rng("paths of jobs")

        paths: dict[int, dict[Path, int]] = defaultdict(dict)
        for _ in range(min(MAX_TREES, MAX_TREE_PATHS // len(self._flows))):
            _, trees = demand.trees(rng.uniform(1, 3, len(network.rate)))
            self._add_paths(paths, tree_plan(demand, trees, self._flows))
        return paths

    def _add_paths(self, paths: dict[int, dict[Path, int]], plan: ExplicitPathsPlan) -> list[int]:
        """Add the paths of a plan to those of their commodities, and return their indices."""
        commodities = self._commodity[plan.flow].tolist()
        return [
            paths[commodity].setdefault(path, len(paths[commodity]))
            for commodity, path in zip(commodities, paths_of(plan).lists(), strict=True)
        ]


class _PathTable(NamedTuple):
    """The paths of each commodity."""

    links: IntArray
    """By [hop, commodity, route]."""
    rate: FloatArray
    """By link; a route over a link of the rate 0 cannot be used."""

    def groups(
        self, flow: IntArray, size: FloatArray, commodity: IntArray, route: IntArray
    ) -> Groups:
        """Return a group for each subflow, given as columns that are sorted by flow."""
        is_down = (self.rate[self.links] == 0).any(axis=0)
        first_sibling = np.searchsorted(flow, flow)
        siblings_end = np.searchsorted(flow, flow, side="right")

        def options(
            subflow: int, routes_now: IntArray, _links: IntArray
        ) -> tuple[IntArray, BoolArray]:
            # The subflows of one flow keep distinct paths.
            is_barred = is_down[commodity[subflow]].copy()
            is_barred[routes_now[first_sibling[subflow] : siblings_end[subflow]]] = True
            is_barred[routes_now[subflow]] = False
            return self.links[:, commodity[subflow]], is_barred

        return Groups(
            flow=flow,
            size=size,
            group=np.arange(len(flow)),
            route=route,
            links=self.links[:, commodity, route],
            may_move=np.ones(len(flow), dtype=bool),
            rate=np.where(self.rate > 0, self.rate, np.inf),
            options=options,
            move_work=MOVE_WORK,
        )
