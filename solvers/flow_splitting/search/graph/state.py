"""The search state of one step on a graph, and the driver that the graph methods share.

A graph without hosts has one step, whose objective is the maximum link utilisation. With hosts,
each step is solved on a view of its own, with flows between nodes. Its NIC time is part of every
bound, so a search ends as soon as the links are no slower than the NICs.
"""

import functools
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Step
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan, GraphPlan
from planner.models.flow_splitting.plans.graph_plans import aggregate_by_source, join_steps
from planner.models.flow_splitting.proofs.bounds import arc_metric_bound
from planner.models.flow_splitting.proofs.certificate import ArcMetricProof
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.caching import cached_per_view
from planner.solvers.flow_splitting.common.search_state import (
    StagedSearch,
    StepState,
    count_subflows,
)
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.clos import Clos, as_clos
from planner.solvers.flow_splitting.search.graph.clos_routing import ClosRouting
from planner.solvers.flow_splitting.search.graph.column_generation import PathMaster
from planner.solvers.flow_splitting.search.graph.demand import demand_of
from planner.solvers.flow_splitting.search.graph.equal_routing import EqualSplitRouting
from planner.solvers.flow_splitting.search.graph.paths_plan import tree_plan, utilisation
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting

MAX_SEPARATE_FLOWS = 5_000
"""Freely splittable flows of a Clos network above which they are routed by pair of switches."""

StepPlan = AggregatedArcsPlan | ExplicitPathsPlan


class GraphState(StepState[StepPlan]):
    """The incumbent of the only step of `view`, and the working solutions that stages share."""

    single_paths: SinglePathRouting
    """The best unsplit routing, set by the first stage of `exact_paths`."""

    def __init__(self, view: View, run: Run) -> None:
        super().__init__(view, view.steps[0], simple_proofs(view)[0], run)
        assert view.network is not None
        self.network: ArcNetwork = view.network
        self.flows = self.step.flows
        self.clos_routing: ClosRouting | None = None
        """The latest routing on shortest paths, if the graph is a Clos network."""
        self.master: PathMaster | None = None
        """The restricted master, once column generation has run."""
        self.equal_splits: EqualSplitRouting | None = None
        """The working solution of `equal_paths`."""

    def subflow_counts(self, solution: StepPlan) -> tuple[float, ...]:
        """Return the secondary objectives; a plan without paths loses every tie."""
        if isinstance(solution, AggregatedArcsPlan):
            return (math.inf,)
        return count_subflows(solution.flow)

    def submit_plan(self, plan: StepPlan | None) -> None:
        """Evaluate and submit the result of a heuristic, which is `None` if it failed."""
        if plan is not None:
            self.submit(plan, utilisation(self.network, plan))

    def submit_lengths(self, length: FloatArray) -> None:
        """Submit the metric bound of length[arc]."""
        value = arc_metric_bound(self.view, self.step, length)
        self.submit_proof(ArcMetricProof(value=value, length=length))

    def route_as_clos(self, run: Run, *, by_pair: bool = False) -> ClosRouting | None:
        """Route a Clos network on shortest paths, aiming at the bound; `None` on other graphs."""
        if (clos := clos_of(self.view)) is not None:
            self.submit_lengths(clos.cut)
            by_pair |= self.view.splitting == "free" and len(clos.pair) > MAX_SEPARATE_FLOWS
            self.clos_routing = ClosRouting(clos, self.bound, run, by_pair=by_pair)
        return self.clos_routing


GraphStages = Sequence[Callable[[GraphState], None]]


@cached_per_view
def clos_of(view: View) -> Clos | None:
    """Return the graph of a one-step view as a Clos network, if it is one and has no pins."""
    flows = view.steps[0].flows
    if view.network is None or view.pins is not None or not len(flows.crosses):
        return None
    return as_clos(view.network, flows)


def route_on_shortest_paths(state: GraphState) -> None:
    """Route every flow on a shortest path under the lengths 1 / rate, which also give a bound."""
    if not len(state.flows.crosses):
        state.submit_plan(Paths.from_lists([]).plan(state.flows.crosses, np.zeros(0)))
        return
    length = 1 / state.network.rate
    demand = demand_of(state.network, state.flows)
    _, trees = demand.trees(length)
    state.submit_lengths(length)
    state.submit_plan(tree_plan(demand, trees, state.flows))


def start_search(view: View, run: Run) -> StagedSearch[GraphState]:
    """Return a search with a new state for every step."""
    states = [GraphState(step_view, run) for step_view in _step_views(view)]
    return StagedSearch(view, run, states, functools.partial(_build_plan, view))


def solve_steps(
    view: View,
    run: Run,
    stages_for: Callable[[GraphState], GraphStages],
    subflow_stages: GraphStages = (),
    gap: float = 0.0,
) -> Answer:
    """Solve one step after another, each within an equal share of the remaining time.

    The stages from `stages_for` run until the step is within `gap`; `subflow_stages` follow.
    """
    search = start_search(view, run)
    for state in search.states:
        state.gap = gap
        # With hosts there may be several steps, and nothing is reported until each has a plan.
        if view.hosts is not None or not len(state.flows.crosses):
            route_on_shortest_paths(state)
    waiting = search.open_steps()
    for done, state in enumerate(waiting):
        state.run = run.part(1 / (len(waiting) - done))
        state.run.options = run.options
        search.run_stages(stages_for(state), among=[state])
        search.run_stages(subflow_stages, where=lambda _: True, among=[state])
        state.stopped_by = state.stopped_by or state.run.stopping()
    return search.answer()


def in_any_step(refuses: Callable[[View], str | None]) -> Callable[[FlowSplitting], str | None]:
    """Turn a check of a one-step view into a method's `refuses`."""

    def first_refusal(instance: FlowSplitting) -> str | None:
        return next(filter(None, map(refuses, _step_views(instance.view))), None)

    return first_refusal


def _step_views(view: View) -> Iterator[View]:
    if view.hosts is None:
        yield view
        return
    for step in view.steps:
        plan_form = view.plan_form
        if isinstance(step.traffic, AllPairs):
            plan_form = "amounts"
        elif len(view.steps) > 1:
            plan_form = "paths"
        only = Step(step.label, 1, step.between_nodes, nic_time(view, step) or 0.0)
        yield replace(view, steps=(only,), plan_form=plan_form)


def _build_plan(view: View, states: Sequence[GraphState]) -> GraphPlan:
    plans = [state.best for state in states if isinstance(state.best, ExplicitPathsPlan)]
    if view.hosts is None or not plans:
        return states[0].best
    if isinstance(view.steps[0].traffic, AllPairs):
        # This is the only step, and its paths are those of pairs of switches, not of its flows.
        return aggregate_by_source(view.steps[0].between_nodes, plans[0])
    return join_steps(plans)
