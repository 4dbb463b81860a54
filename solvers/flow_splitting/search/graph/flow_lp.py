"""The multi-commodity flow LP of a graph, solved by flow deviation and column generation.

The LP is the exact problem for splittable flows, and a relaxation otherwise. Column generation
solves it; on dense demands, flow deviation first supplies a good plan and bound quickly.
"""

import functools
import itertools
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
"""Up to this many arcs plain shortest paths are as good a start, and fewer pairs are split."""
REPORT_SECONDS = 0.5
"""Least time between two intermediate plans, which are costly to build."""


def bound_by_column_generation(state: GraphState, time_share: float = 1.0) -> None:
    """Submit the bound of the LP relaxation, and keep its paths in `state.master`."""
    for _ in _iterate(state, state.run.part(time_share), CLOSED_GAP):
        pass


def route_by_column_generation(state: GraphState) -> None:
    """Solve the LP, and submit its solution as a plan."""
    run = state.run
    # Half of a requested gap is left for rounding errors.
    gap = run.budget.gap / 2 if run.budget.gap > CONTINUOUS else CLOSED_GAP
    incumbent = state.solution, state.objective
    next_report = 0.0
    for build_plan, length in _iterate(state, run, gap):
        if run.elapsed() >= next_report:
            state.submit_plan(build_plan())
            state.submit_lengths(length)
            next_report = run.elapsed() + REPORT_SECONDS
    # Which intermediate plans were built depends on the clock, so they do not compete in the end.
    state.solution, state.objective = incumbent
    state.submit_plan(build_plan())


def _iterate(
    state: GraphState, run: Run, gap: float
) -> Iterator[tuple[Callable[[], StepPlan], FloatArray]]:
    """Solve the LP to `gap`; after each iteration, yield the best plan's builder and lengths."""
    generation, trees = _start(state)
    master = state.master = generation.master
    build_paths = functools.partial(master_plan, master)
    yield build_paths, generation.length
    deviation = None
    if trees is not None and generation.gap > gap and _suits_deviation(state.view, master.demand):
        deviation = FlowDeviation(master.demand, trees, generation.bound, generation.length)
        for _ in itertools.takewhile(lambda _: run.stopping() is None, deviation.sweeps()):
            yield deviation.plan, deviation.length
        generation.update_bound(deviation.bound, deviation.length)
    # The extra iteration chooses the final plan, even if no round is completed.
    for _ in itertools.chain(generation.rounds(run, gap), [None]):
        if deviation is not None and deviation.value < master.value and generation.gap > gap:
            yield deviation.plan, generation.length
        else:
            yield build_paths, generation.length
    state.backends |= master.backends
    state.stopped_by = master.stopped_by
    state.submit_lengths(generation.length)


def _start(state: GraphState) -> tuple[PathGeneration, Trees | None]:
    """Start from the routing of a Clos network, or else from a shortest-path tree per source."""
    length = 1 / state.network.rate
    if state.clos_routing is not None and (clos := clos_of(state.view)) is not None:
        return PathGeneration(
            commodities_on_clos(clos, state.clos_routing.rows), state.bound, length
        ), None
    demand = demand_of(state.network, state.flows)
    distance, trees = demand.trees(length)
    bound = max(state.bound, demand.bound(distance, length))
    if len(length) > MAX_PLAIN_START_ARCS and state.view.pins is None:
        trees = best_response_trees(demand, trees)
    return PathGeneration(commodities_on_trees(demand, state.flows, trees), bound, length), trees


def _suits_deviation(view: View, demand: Demand) -> bool:
    # Flow deviation gives amounts on arcs, not paths.
    if view.plan_form == "paths" or view.pins is not None:
        return False
    demands = int(np.count_nonzero(demand.amount))
    return demands >= MIN_DEVIATION_DEMANDS_PER_ARC * len(demand.network.rate)
