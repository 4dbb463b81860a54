"""The multi-commodity flow LP of a graph, solved by flow deviation and column generation.

The LP minimises the highest arc utilisation. It is the exact problem for splittable flows, and a
relaxation otherwise. It is solved in three steps:

1. Every demand gets a first path.
2. On dense demands, flow deviation (the Frank-Wolfe method) quickly finds a good plan and bound.
3. Column generation adds paths to a restricted master LP until the gap is closed.

A `GraphState` keeps the best plan (`solution`) and its utilisation (`objective`). Lower bounds are
submitted to it as an array `length` of non-negative arc lengths. With each demand's shortest
distance under these, the utilisation is at least sum(demand * distance) / sum(length * rate).
"""

import functools
from collections.abc import Callable, Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Trees
from planner.solvers.flow_splitting.search.graph.column_generation import CLOSED_GAP, PathGeneration
from planner.solvers.flow_splitting.search.graph.demand import (
    Demand,
    commodities_on_clos,
    commodities_on_trees,
    demand_of,
)
from planner.solvers.flow_splitting.search.graph.flow_deviation import (
    FlowDeviation,
    best_response_trees,
)
from planner.solvers.flow_splitting.search.graph.paths_plan import master_plan
from planner.solvers.flow_splitting.search.graph.state import GraphState, StepPlan, clos_of

MIN_DEVIATION_DEMANDS_PER_ARC = 10
"""Demands per arc from which flow deviation runs before column generation."""
MAX_PLAIN_START_ARCS = 200
"""Arcs up to which the first paths are plain shortest paths, which ignore the load.

On so small a graph, balancing them first gains nothing, and leads to more split demands."""
REPORT_SECONDS = 0.5
"""Least time between two intermediate plans, which are costly to build."""


def bound_by_column_generation(state: GraphState, time_share: float = 1.0) -> None:
    """Submit the bound of the LP relaxation, and keep its paths in `state.master`."""
    for _ in _solve_stepwise(state, state.track(state.run.part(time_share)), CLOSED_GAP):
        pass


def route_by_column_generation(state: GraphState) -> None:
    """Solve the LP, and submit its solution as a plan, with intermediate plans along the way."""
    run = state.run
    initial_solution = state.solution
    initial_objective = state.objective

    # `run.budget.gap` is the relative gap that the user accepts. Up to its default, `CONTINUOUS`,
    # the LP is solved to optimality (`CLOSED_GAP`). Of a larger gap, half is left for rounding.
    gap = run.budget.gap / 2 if run.budget.gap > CONTINUOUS else CLOSED_GAP

    next_report = 0.0
    for build_plan, length in _solve_stepwise(state, run, gap):
        if run.elapsed() >= next_report:
            state.submit_plan(build_plan())
            state.submit_lengths(length)
            next_report = run.elapsed() + REPORT_SECONDS

    # Which intermediate plans were built depends on the clock. To keep the result reproducible,
    # they are discarded, and only the last iteration's plan competes with the initial solution.
    # The loop has run at least once, so `build_plan` builds that plan.
    state.solution = initial_solution
    state.objective = initial_objective
    state.submit_plan(build_plan())


def _solve_stepwise(
    state: GraphState, run: Run, gap: float
) -> Iterator[tuple[Callable[[], StepPlan], FloatArray]]:
    """Solve the LP to within `gap`, and submit its final bound.

    After each iteration, yields a function that builds the current plan, and the arc lengths of the
    best bound. It yields at least once.
    """
    # `generation` holds the master LP, the best `bound` with its `length`, and the relative `gap`
    # between that bound and the master's `value`, which is the utilisation of its plan.
    generation, trees = _start(state)
    master = state.master = generation.master
    build_master_plan = functools.partial(master_plan, master)
    yield build_master_plan, generation.length

    # Flow deviation starts from the trees of first paths, which a Clos network does not have. It
    # passes its bound on to column generation, but not its flow.
    deviation = None
    if trees is not None and generation.gap > gap and _suits_deviation(state.view, master.demand):
        deviation = FlowDeviation(master.demand, trees, generation.bound, generation.length)
        for _ in deviation.sweeps():
            if run.stopping() is not None:
                break
            yield deviation.plan, deviation.length
        generation.update_bound(deviation.bound, deviation.length)

    def best_plan_builder() -> Callable[[], StepPlan]:
        # The plan of flow deviation has only amounts on arcs, whereas the master's lists paths. The
        # former is therefore used only while it is better, and the master is not yet within `gap`.
        if deviation is not None and deviation.value < master.value and generation.gap > gap:
            return deviation.plan
        return build_master_plan

    for _ in generation.rounds(run, gap):
        yield best_plan_builder(), generation.length

    # The final plan is chosen even if no round was completed.
    yield best_plan_builder(), generation.length

    state.backends |= master.backends
    state.stopped_by = master.stopped_by
    state.submit_lengths(generation.length)


def _start(state: GraphState) -> tuple[PathGeneration, Trees | None]:
    """Set up column generation, and return it with the tree of first paths of each source.

    If an earlier stage has routed the graph as a Clos network (tiers of switches), that routing
    gives the first paths instead, and there are no trees.
    """
    length = 1 / state.network.rate
    if state.clos_routing is not None:
        clos = clos_of(state.view)
        assert clos is not None
        commodities = commodities_on_clos(clos, state.clos_routing.path_of_flow)
        return PathGeneration(commodities, state.bound, length), None

    demand = demand_of(state.network, state.flows)
    distance, trees = demand.trees(length)
    bound = max(state.bound, demand.bound(distance, length))

    # On a large graph, the trees are rebuilt to avoid busy arcs. This is skipped if the user has
    # fixed some paths (pins), since the new trees would ignore them.
    if len(length) > MAX_PLAIN_START_ARCS and state.view.pins is None:
        trees = best_response_trees(demand, trees)

    commodities = commodities_on_trees(demand, state.flows, trees)
    return PathGeneration(commodities, bound, length), trees


def _suits_deviation(view: View, demand: Demand) -> bool:
    """Return whether flow deviation is applicable, and the demands are dense enough for it."""
    # It gives only amounts on arcs. So it cannot serve a caller that needs a plan in the form of
    # paths, nor keep pinned paths.
    if view.plan_form == "paths" or view.pins is not None:
        return False

    demand_count = int(np.count_nonzero(demand.amount))
    return demand_count >= MIN_DEVIATION_DEMANDS_PER_ARC * len(demand.network.rate)
