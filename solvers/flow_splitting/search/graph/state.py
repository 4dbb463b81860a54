"""The search state of one step on a graph, and the driver that the graph methods share.

A step's `GraphState` holds the best plan and the best lower bound on the highest load over rate of
any arc (a directed link). A method is a sequence of stages, which are functions that submit plans
and bounds to a state; `solve_steps` runs them.

A graph without hosts, such as a WAN, has one step. A graph with hosts (NICs) may have several, and
each is then solved on its own `View` (the instance as arrays) with only that step.
"""

import functools
import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.rounding import COMBINATORIAL, CONTINUOUS
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.caching import cached_per_view
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Flows, Step
from planner.models.flow_splitting.plan import AggregatedArcsPlan, ExplicitPathsPlan, GraphPlan
from planner.models.flow_splitting.plans.graph_plans import aggregate_by_source, join_steps
from planner.models.flow_splitting.proofs.bounds import arc_metric_bound
from planner.models.flow_splitting.proofs.certificate import ArcMetricProof
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import simple_proofs
from planner.solvers.flow_splitting.common.search_state import (
    StagedSearch,
    StepState,
    count_subflows,
)
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph.clos import Clos, as_clos
from planner.solvers.flow_splitting.search.graph.clos_routing import ClosRouting
from planner.solvers.flow_splitting.search.graph.demand import demand_of
from planner.solvers.flow_splitting.search.graph.equal_routing import EqualSplitRouting
from planner.solvers.flow_splitting.search.graph.path_master import PathMaster
from planner.solvers.flow_splitting.search.graph.paths_plan import tree_plan, utilisation
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting

MAX_SEPARATE_FLOWS = 5_000
"""Splittable flows of a Clos network above which they are routed by switch pair."""
NEGLIGIBLE_GAP = 0.005
"""Relative gap within which, by default, a MILP gets only a brief attempt at the optimum."""

StepPlan = AggregatedArcsPlan | ExplicitPathsPlan
"""The traffic of each source on each arc, or a path for each subflow (part of a flow)."""


class GraphState(StepState[StepPlan]):
    """The best plan and bound of the only step of `view`, and the solutions that stages share."""

    single_paths: SinglePathRouting
    """The best routing with one path per flow; set only by the method `exact_paths`."""

    def __init__(self, view: View, run: Run) -> None:
        # The step starts with the strongest lower bound that needs no search.
        super().__init__(view, view.steps[0], simple_proofs(view)[0], run)
        assert view.network is not None
        self.network: ArcNetwork = view.network
        self.flows = self.step.flows

        self.clos_routing: ClosRouting | None = None
        """The latest routing on shortest paths, if the graph is a Clos network."""
        self.master: PathMaster | None = None
        """The restricted master LP, once column generation has run."""
        self.equal_splits: EqualSplitRouting | None = None
        """The routing with subflows of equal size that the method `equal_paths` improves."""

    @property
    def sufficient_utilisation(self) -> float:
        """The utilisation at which a search may end: the bound, plus the allowed gap."""
        return self.bound * (1 + max(self.gap, COMBINATORIAL))

    @property
    def accepts_negligible_gap(self) -> bool:
        """Whether the user has chosen neither a method, a time limit nor a gap."""
        return self.run.budget.is_default_effort and self.run.budget.gap == CONTINUOUS

    @property
    def is_nearly_closed(self) -> bool:
        """Whether the remaining gap is worth only a brief search."""
        return self.accepts_negligible_gap and self.objective <= self.bound * (1 + NEGLIGIBLE_GAP)

    def subflow_counts(self, solution: StepPlan) -> tuple[float, ...]:
        """Return the counts of subflows that break ties; a plan without paths loses every tie."""
        if isinstance(solution, AggregatedArcsPlan):
            return (math.inf,)
        return count_subflows(solution.flow)

    def submit_plan(self, plan: StepPlan | None) -> None:
        """Evaluate and submit the result of a heuristic, which is `None` if it failed."""
        if plan is not None:
            self.submit(plan, utilisation(self.network, plan))

    def submit_lengths(self, length: FloatArray) -> None:
        """Submit the lower bound that any non-negative length[arc] proves.

        With d_f the distance between the ends of flow f under these lengths, the bound is
        (sum_f size_f d_f) / (sum_a length_a rate_a), where a runs over the arcs.
        """
        value = arc_metric_bound(self.view, self.step, length)
        self.submit_proof(ArcMetricProof(value=value, length=length))

    def route_as_clos(self, run: Run, *, by_pair: bool = False) -> ClosRouting | None:
        """Route a Clos network on shortest paths, aiming at the bound; `None` on other graphs.

        A Clos network has tiers of switches, and on it such paths usually suffice. With `by_pair`,
        all flows between two switches take the same path.
        """
        clos = clos_of(self.view)
        if clos is not None:
            # Lengths of 1 on the busiest cut, and of 0 elsewhere, prove the bound of that cut.
            self.submit_lengths(clos.cut)

            is_splittable = self.view.splitting == "free"  # Subflows may have any size.
            flows_between_switches = len(clos.pair)
            by_pair = by_pair or (is_splittable and flows_between_switches > MAX_SEPARATE_FLOWS)
            self.clos_routing = ClosRouting(clos, self.bound, run, by_pair=by_pair)
        return self.clos_routing


GraphStages = Sequence[Callable[[GraphState], None]]


@cached_per_view
def clos_of(view: View) -> Clos | None:
    """Return the graph of a one-step view as a Clos network, if it is one.

    The result is also `None` without traffic, or if the user has fixed some paths (`view.pins`).
    """
    flows = view.steps[0].flows
    if view.network is None or view.pins is not None or not _has_traffic(flows):
        return None
    return as_clos(view.network, flows)


def _has_traffic(flows: Flows) -> bool:
    """Return whether some flow leaves its node."""
    return len(flows.crossing_ids) > 0


def route_on_shortest_paths(state: GraphState) -> None:
    """Route every flow on a shortest path under the lengths 1 / rate, which also give a bound."""
    if not _has_traffic(state.flows):
        empty_plan = Paths.from_lists([]).plan(state.flows.crossing_ids, np.zeros(0))
        state.submit_plan(empty_plan)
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

    Parameters
    ----------
    stages_for
        Returns the stages of a step. They run in order, until its plan is within `gap`.
    subflow_stages
        Stages that reduce the number of subflows, and follow even if the gap is closed.
    gap
        The relative gap between plan and bound at which a step counts as solved, unless the user
        allows a wider one.
    """
    if run.budget.gap > CONTINUOUS:  # Up to this default, the user asks for the optimum.
        gap = max(gap, run.budget.gap)

    search = start_search(view, run)
    for state in search.states:
        state.gap = gap
        if _needs_plan_at_once(view, state):
            route_on_shortest_paths(state)

    unsolved = search.open_steps()
    for solved_count, state in enumerate(unsolved):
        state.run = run.part(1 / (len(unsolved) - solved_count))

        search.run_stages(stages_for(state), among=[state])
        search.run_stages(subflow_stages, where=lambda _: True, among=[state])
        state.stopped_by = state.stopped_by or state.run.stopping()

    return search.answer()


def _needs_plan_at_once(view: View, state: GraphState) -> bool:
    """Return whether a step gets a simple plan before any stage runs."""
    if view.hosts is not None:
        return True  # There may be several steps, and no plan can be reported until each has one.
    return not _has_traffic(state.flows)  # The empty plan then solves the step.


def in_any_step(refuses: Callable[[View], str | None]) -> Callable[[FlowSplitting], str | None]:
    """Extend a check of one step, which returns why it is unsupported, to a whole instance."""

    def first_refusal(instance: FlowSplitting) -> str | None:
        for step_view in _step_views(instance.view):
            reason = refuses(step_view)
            if reason:
                return reason
        return None

    return first_refusal


def _step_views(view: View) -> Iterator[View]:
    """Yield a view of each step alone, which states the form of plan that the step needs."""
    if view.hosts is None:
        yield view
        return

    for step in view.steps:
        plan_form = view.plan_form
        if isinstance(step.traffic, AllPairs):
            plan_form = "amounts"  # Only the arc loads matter.
        elif len(view.steps) > 1:
            plan_form = "paths"  # Only plans of paths can be joined across steps.

        yield replace(view, steps=(_step_between_nodes(view, step),), plan_form=plan_form)


def _step_between_nodes(view: View, step: Step) -> Step:
    """Return one run of a step as flows between the graph's nodes, with a minimum time.

    The time of the busiest NIC does not depend on the routing, so a search may end as soon as the
    links are no slower. That time is stored in the field `scale_up_time`, normally the time within
    servers, because this field is a lower bound on the step's time under any routing.
    """
    min_time = nic_time(view, step) or 0.0
    return Step(step.label, repeat=1, traffic=step.between_nodes, scale_up_time=min_time)


def _build_plan(view: View, states: Sequence[GraphState]) -> GraphPlan:
    """Combine the best plans of the steps into one for the whole instance."""
    if view.hosts is None:  # The only step is the instance itself.
        return states[0].best

    path_plans = [state.best for state in states if isinstance(state.best, ExplicitPathsPlan)]
    if not path_plans:  # Several steps would all have paths, so this is the only one.
        return states[0].best

    if isinstance(view.steps[0].traffic, AllPairs):
        # An all-to-all that is not listed flow by flow is the only step. Its paths belong to pairs
        # of switches, not to its flows, so the plan gives only the traffic by source and arc.
        return aggregate_by_source(view.steps[0].between_nodes, path_plans[0])
    return join_steps(path_plans)
