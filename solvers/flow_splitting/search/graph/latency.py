"""Least excess traffic, then least latency, of a WAN within the utilisation that was reached.

Excess traffic is what an arc carries above its rate. For splittable flows this is a minimum-cost
multi-commodity flow, solved by column generation. Other plans are improved by local search, which
moves a subflow and may eject others for it.
"""

from collections.abc import Iterable

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import COMBINATORIAL
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.solvers.flow_splitting.common.trees import Paths, shortest_trees
from planner.solvers.flow_splitting.search.graph.demand import (
    commodities_on_trees,
    demand_of,
)
from planner.solvers.flow_splitting.search.graph.min_cost_flow import (
    EXCESS_COST,
    ArcCosts,
    PathFlows,
    cheaper_flows,
)
from planner.solvers.flow_splitting.search.graph.paths_plan import master_plan, utilisation
from planner.solvers.flow_splitting.search.graph.state import GraphState

HOP_COST = 1e-5
"""Added to each arc, in mean link latencies, so that links without latency attract no detours."""
UTILISATION_SLACK = 1 + COMBINATORIAL / 4
"""Factor by which rounding errors may raise the utilisation."""
MAX_SEARCHES = 10_000
"""Shortest-path searches of the local search."""


def minimise_latency(state: GraphState) -> None:
    """Reduce the excess traffic and then the latency of the best plan, at its utilisation."""
    plan, flows = state.best, state.flows
    if not (has_path_costs(state) and isinstance(plan, ExplicitPathsPlan) and len(plan.flow)):
        return

    costs = _arc_costs(state)
    demand = demand_of(state.network, flows)
    _, trees = demand.trees(costs.unit)
    shortest = commodities_on_trees(demand, flows, trees)
    commodity = shortest.of_flow[np.searchsorted(flows.crosses, plan.flow)]
    paths = Paths(plan.path_start, plan.arcs)
    detour = paths.lengths(costs.unit) - shortest.first.lengths(costs.unit)[commodity]
    if detour.max() < HOP_COST / 2 and not _is_overloaded(state):
        return

    if state.view.splitting == "free":
        known = PathFlows(commodity, plan.size, paths)
        for master in cheaper_flows(shortest, known, costs, state.objective, state.run):
            _replace_plan(state, master_plan(master), master.value)
            state.backends |= master.backends
    if state.best is plan:
        improved = _LocalSearch(state, plan, costs).improved(shortest.first.take(commodity))
        _replace_plan(state, improved, state.objective)


def has_path_costs(state: GraphState) -> bool:
    """Return whether excess traffic or latency decides between plans of the best utilisation."""
    return state.view.has_latency or _is_overloaded(state)


def _is_overloaded(state: GraphState) -> bool:
    view = state.view
    return view.is_steady and view.hosts is None and state.objective > FULL_UTILISATION


def _arc_costs(state: GraphState) -> ArcCosts:
    """Return the latencies, or else hop counts, and the loads that keep the utilisation."""
    network = state.network
    unit = np.ones(len(network.rate))
    if state.view.has_latency:
        unit = network.latency / network.latency.mean() + HOP_COST

    max_load = state.objective * network.rate
    capacity = network.rate if _is_overloaded(state) else max_load
    return ArcCosts(unit, capacity, max_excess=max_load - capacity)


def _replace_plan(state: GraphState, plan: ExplicitPathsPlan, limit: float) -> None:
    """Take a plan within the utilisation `limit`; `submit` would prefer fewer subflows."""
    reached = utilisation(state.network, plan)
    if reached <= limit * UTILISATION_SLACK**2:
        state.solution, state.objective = plan, reached
        state.solutions_found += 1


class _LocalSearch:
    """A path for each subflow of a plan, and the capacity that is free within its utilisation."""

    def __init__(self, state: GraphState, plan: ExplicitPathsPlan, costs: ArcCosts) -> None:
        self._state = state
        self._plan = plan
        self._cost = costs.unit
        self._max_excess = costs.max_excess
        self._searches = 0
        self._free = state.objective * UTILISATION_SLACK * state.network.rate
        self._users: list[set[int]] = [set() for _ in costs.unit]
        """The subflows on each arc."""
        self._paths: list[list[int]] = [[] for _ in plan.flow]
        for subflow, path in enumerate(Paths(plan.path_start, plan.arcs).lists()):
            self._put(subflow, list(path))

    def improved(self, shortest: Paths) -> ExplicitPathsPlan:
        """Return the plan once no move helps, given the shortest path of each subflow."""
        plan = self._plan
        least = shortest.lengths(self._cost)
        wanted = shortest.lists()
        has_moved = True
        while has_moved:
            is_overloaded = self._excess() > 0
            length = self._cost + EXCESS_COST * is_overloaded
            detour = Paths.from_lists(self._paths).lengths(length) - least
            order = np.argsort(-plan.size * detour, kind="stable")
            subflows = order[detour[order] > HOP_COST / 2].tolist()
            has_moved = self._try_each([subflow] for subflow in subflows)
            if not has_moved:
                has_moved = self._try_each(self._with_blockers(x, wanted[x]) for x in subflows)
        return Paths.from_lists(self._paths).plan(plan.flow, plan.size)

    def _try_each(self, moves: Iterable[list[int]]) -> bool:
        has_moved = False
        for subflows in moves:
            if self._searches >= MAX_SEARCHES or self._state.run.stopping() is not None:
                break
            has_moved |= self._reinsert(subflows)
        return has_moved

    def _with_blockers(self, subflow: int, path: Iterable[int]) -> list[int]:
        """Return a subflow and, for each full arc of a path, the smallest one that can make way."""
        size = self._plan.size
        # An arc that is not overloaded counts as full at its rate.
        free = np.where(self._excess() > 0, self._free, self._free - self._max_excess)
        ejected = [subflow]
        for arc in path:
            lacking = size[subflow] - free[arc]
            if lacking > 0 and self._users[arc].isdisjoint(ejected):
                enough = sorted((size[x], x) for x in self._users[arc] if size[x] >= lacking)
                ejected += [other for _, other in enough[:1]]
        return ejected

    def _reinsert(self, subflows: list[int]) -> bool:
        """Remove subflows and give each in turn its cheapest path; undo that unless it gains."""
        size = self._plan.size
        before = {subflow: self._paths[subflow] for subflow in subflows}
        excess_before = self._excess().sum()
        for subflow in subflows:
            self._put(subflow, [])

        gain = 0.0
        for subflow, old in before.items():
            if (new := self._cheapest_path(subflow)) is None:
                gain = -np.inf
                break
            self._put(subflow, new)
            gain += size[subflow] * (self._cost[old].sum() - self._cost[new].sum())
        gain += EXCESS_COST * (excess_before - self._excess().sum())
        if gain > size[subflows].max() * HOP_COST / 2:
            return True

        for subflow, old in before.items():
            self._put(subflow, old)
        return False

    def _cheapest_path(self, subflow: int) -> list[int] | None:
        """Return the cheapest path with free capacity, unless its flow uses that path already."""
        self._searches += 1
        flows = self._state.flows
        flow = int(self._plan.flow[subflow])
        size = self._plan.size[subflow]
        fits = self._free >= size
        cost = self._cost + EXCESS_COST * (self._excess(size) - self._excess()) / size
        length = np.where(fits, cost, 2 * cost.sum())
        if flows.pins is not None and flow in flows.pins.hops:
            path = list(flows.pins.shortest(flow, length))
        else:
            _, tree = shortest_trees(self._state.network, flows.source[[flow]], length)
            path = tree.paths(flows.target[[flow]]).arcs.tolist()
        taken = [self._paths[sibling] for sibling in np.flatnonzero(self._plan.flow == flow)]
        return path if fits[path].all() and path not in taken else None

    def _excess(self, added: float = 0.0) -> FloatArray:
        """Return the excess traffic[arc], if each arc also carried `added`."""
        return (self._max_excess - self._free + added).clip(0)

    def _put(self, subflow: int, path: list[int]) -> None:
        size = self._plan.size[subflow]
        for arc in self._paths[subflow]:
            self._free[arc] += size
            self._users[arc].remove(subflow)
        for arc in path:
            self._free[arc] -= size
            self._users[arc].add(subflow)
        self._paths[subflow] = path
