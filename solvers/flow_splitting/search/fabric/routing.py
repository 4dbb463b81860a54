"""The staged search on every fabric whose flows can be listed: the method `routing`.

Edge colouring usually meets the bound on a fabric without failures. While a step has a gap,
`ROUTING_STAGES` continue with tabu search, greedy splitting, equal splits, the flow LP and, on
small steps, a MILP. Heuristics may ignore the budgets: the state rejects any solution that exceeds
them.
"""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.base.grouping import rank_by
from planner.models.base.rounding import CONTINUOUS
from planner.models.flow_splitting.evaluation.budgets import budgets, overruns
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routed
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.proofs.bounds import (
    arc_metric_bound,
    best_simple_proof,
    metric_bound,
    subflow_bound,
)
from planner.models.flow_splitting.proofs.budget_bound import budget_bound
from planner.models.flow_splitting.proofs.certificate import (
    ArcMetricProof,
    BudgetProof,
    MetricProof,
    StepProof,
)
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import is_infeasible, unreachable_answer
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.heuristics.construction import (
    FIT_FACTOR,
    colour_routes,
    merge_subflows,
    random_routes,
    rehash_broken,
    serves_every_flow,
)
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import longest_first
from planner.solvers.flow_splitting.common.heuristics.repair import repair_overloads
from planner.solvers.flow_splitting.common.search_state import bound_by_enumeration
from planner.solvers.flow_splitting.common.subflows import no_subflows
from planner.solvers.flow_splitting.search.fabric.overflow import split_overflow
from planner.solvers.flow_splitting.search.fabric.path_programs import (
    generate_columns,
    optimise_sizes,
    solve_path_milp,
)
from planner.solvers.flow_splitting.search.fabric.tabu import minimise_time, tabu_search
from planner.solvers.flow_splitting.search.routes import partial_pinning
from planner.solvers.flow_splitting.search.routes.per_target import DestinationRoutingSearch
from planner.solvers.flow_splitting.search.symmetric import matchings

MAX_MILP_CHOICES = 2_000
"""Flows times paths up to which the MILP is solved."""
MAX_SUBFLOW_MILP_CHOICES = 60
"""The same limit for the MILP that minimises the subflows."""
MAX_SECOND_REPAIR_FLOWS = 2_000
"""Flows up to which repair is tried from both starts, even if the first meets the target."""
MANY_SUBFLOWS = 1.1
"""Ratio of the subflows to their lower bound above which repair is tried from a third start."""
MAX_LPT_FLOWS = 20_000
"""Flows up to which the LPT rule is tried as a start."""
SOLVER_SECONDS = 10.0
"""Time for the LPs of all steps, and again for their MILPs, if the run has no time limit."""
MAX_EQUAL_SUBFLOWS = 500_000
"""Most subflows of an equal split."""
MAX_RESIZED_SUBFLOWS = 20_000
"""Most subflows whose sizes an LP optimises."""
BISECTION_STEPS, BISECTION_RATIO = 6, 1.002
"""Bisection ends after this many targets, or when the ends of its interval have this ratio."""
TABU_TIME_SHARE, LP_TIME_SHARE = 0.1, 0.9
"""Shares of the remaining time for tabu search on one equal split, and for one LP."""
TARGET_FACTOR = 1 + 1e-8
"""Factor within which a time counts as meeting its target."""


class RoutingState(FabricState):
    """A fabric state that enforces budgets, and holds the starting points that stages share."""

    def __init__(self, view: View, step: Step, proof: StepProof, run: Run) -> None:
        """Start from random paths."""
        super().__init__(view, step, proof, run)
        # Splits can meet the bound exactly, but unsplit flows of many sizes only approach it.
        is_exact = run.budget.gap <= CONTINUOUS and view.splitting != "whole"
        self.gap = TARGET_FACTOR - 1 if is_exact else run.budget.gap
        self.rng = run.rng("routing")
        start = random_routes(self.routes, self.rng)
        self.submit(start, self.routes.time(start))
        self.coloured = start
        """Unsplit flows by edge colouring; they may use failed links."""
        self.unsplit = start
        """The best unsplit flows."""
        self.lp_start = start
        """The latest result of greedy repair, which may exceed the budgets."""
        self.has_lp_bound = False

    def submit_subflows(self, subflows: Routed | None) -> bool:
        """Submit subflows if they carry every flow in full and respect the budgets."""
        if subflows is None or not serves_every_flow(self.routes, subflows):
            return False
        if any(overruns(self.view.limits, self.flows, subflows.flow)):
            return False
        time = self.routes.time(subflows)
        return time <= self.time * FIT_FACTOR and self.submit(merge_subflows(subflows), time)


def report_initial_plan(instance: FlowSplitting, run: Run) -> None:
    """Report an initial solution with the closed-form bound."""
    if is_infeasible(instance):
        return
    if instance.view.per_target:
        run.report("first plan", answer=DestinationRoutingSearch(instance.view, run).answer())
    else:
        RoutingState.start_search(instance.view, run).report()


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return the fastest plan found, with few subflows, and its bounds."""
    if (unreachable := unreachable_answer(instance)) is not None:
        return unreachable
    if instance.view.may_hash:
        return partial_pinning.solve(instance, run)
    if instance.view.per_target:
        routes = DestinationRoutingSearch(instance.view, run)
        return partial_pinning.with_balanced_jobs(instance, routes, routes.solve())
    search = RoutingState.start_search(instance.view, run)
    search.report()
    search.run_stages(ROUTING_STAGES)
    search.run_stages(SUBFLOW_STAGES, where=lambda state: state.is_closed)
    return search.answer()


def limited_run(run: Run, share: float, seconds: float) -> Run:
    """Return a silent run with a share of the time that is left, or of `seconds` without limit."""
    return run.part(share, share * seconds if run.remaining() is None else None)


def min_subflows(state: RoutingState) -> int:
    """Return a lower bound on the routed subflows of any plan as fast as the incumbent."""
    view = replace(state.view, steps=(replace(state.step, repeat=1),))
    local_flows = len(state.flows) - len(state.routes.routed)
    return subflow_bound(view, state.time) - local_flows


def construct_in_closed_form(state: RoutingState) -> None:
    """Route flows of one size on uniform spines; the result may exceed the budgets."""
    view, fabric = state.view, state.fabric
    if not view.has_route_lengths and not matchings.why_unsupported(view, fabric, state.step):
        state.submit_subflows(matchings.plan_step(view, fabric, state.step))


def route_unsplit(state: RoutingState) -> None:
    """Bound the time under the budgets, and route flows unsplit by colouring and tabu search."""
    view, routes = state.view, state.routes
    if view.limits is not None:
        state.submit_proof(BudgetProof(value=budget_bound(view, state.step)))
    state.coloured = colour_routes(routes, np.ones(len(state.flows), dtype=np.int64))
    start = rehash_broken(routes, state.coloured, state.rng)
    state.submit_subflows(start)

    target = _unsplit_target(state)
    may_use_lpt = not view.has_route_lengths and len(routes.routed) <= MAX_LPT_FLOWS
    if may_use_lpt and routes.time(start) > target * FIT_FACTOR:
        start = min(start, longest_first(state.fabric, state.flows), key=routes.time)

    if routes.time(start) > target * FIT_FACTOR:
        # Pins often put this target out of reach, so the slower swaps wait for the bound of the LP.
        swaps = view.splitting != "free" and view.pins is None
        start = tabu_search(routes, start, target, state.run, unsplittable=swaps)

    state.submit_subflows(start)
    state.unsplit = state.lp_start = merge_subflows(min(state.unsplit, start, key=routes.time))


def split_overloaded_flows(state: RoutingState) -> None:
    """Split as few flows as possible to meet the bound."""
    if state.view.splitting == "free":
        _split_within(state, state.bound)
    elif state.view.splitting == "equal":
        split_overflow_equally(state)


def split_overflow_equally(state: RoutingState) -> None:
    """Split the flows that overflow the unsplit routing into the fewest pieces that all fit."""
    for subflows in split_overflow(state.routes, state.unsplit, state.bound, state.run):
        state.submit_subflows(subflows)
        if state.routes.time(subflows) <= state.bound * TARGET_FACTOR:
            return


def minimise_unsplit_time(state: RoutingState) -> None:
    """Continue tabu search on unsplit flows, where they are required or may match equal splits."""
    target = _unsplit_target(state)
    if state.view.splitting == "free" or target > state.time * TARGET_FACTOR:
        return

    for subflows in minimise_time(state.routes, state.unsplit, target, state.run):
        state.unsplit = subflows
        state.submit_subflows(subflows)


def split_equally(state: RoutingState) -> None:
    """Try equal splits: of the flows at overloaded hosts, leaves and pods, then of all flows."""
    if state.view.splitting == "whole":
        return
    routes = state.routes
    is_overloaded = routes.times(routes.loads(state.coloured)) > state.bound * TARGET_FACTOR
    is_affected = np.zeros(len(state.flows), dtype=bool)
    for first, end, tier in zip(routes.first, routes.ends, routes.tiers, strict=False):
        overloaded_ends = np.flatnonzero(is_overloaded[first:][: tier.size]) // tier[0].size
        is_affected |= np.isin(end, overloaded_ends)
    if is_affected.sum() < len(routes.routed):
        _try_equal_splits(state, np.flatnonzero(is_affected))
    _try_equal_splits(state, routes.routed)


def solve_flow_lp(state: RoutingState) -> None:
    """Raise the bound to that of the LP relaxation, and aim tabu search at it."""
    if state.has_lp_bound:
        return
    routes, old_bound = state.routes, state.bound
    lp_run = limited_run(state.run, 1 / len(state.view.steps), SOLVER_SECONDS)
    state.lp_start = repair_overloads(routes, state.coloured, state.bound, lp_run) or state.lp_start
    _solve_relaxation(state, state.bound, lp_run)
    state.is_deterministic &= lp_run.stopping() is None
    if not state.is_closed and state.view.splitting != "whole" and state.bound > old_bound:
        state.submit_subflows(
            tabu_search(routes, state.best, state.bound, state.run, distinct_paths=True)
        )


def bisect_within_subflow_budget(state: RoutingState) -> None:
    """Bisect on the time: a later target needs fewer splits, and so may fit the budgets."""
    if state.view.limits is None or state.view.splitting != "free":
        return
    missed = state.bound
    for _ in range(BISECTION_STEPS):
        if state.objective <= missed * BISECTION_RATIO or state.run.stopping() is not None:
            return
        target = (missed + state.objective) / 2
        _split_within(state, target)
        if state.objective > target * TARGET_FACTOR:
            missed = target


def solve_milp_if_small(state: RoutingState) -> None:
    """Solve a small step exactly."""
    view, routes = state.view, state.routes
    if len(routes.routed) * routes.count > MAX_MILP_CHOICES:
        return
    if not state.fabric.is_tiered and view.limits is None:
        bound_by_enumeration(state)
    # The method `exact` solves this case better, and `auto` continues with it.
    suits_cpsat = view.splitting == "whole" and not state.fabric.is_tiered and view.limits is None
    if state.is_closed or suits_cpsat:
        return
    run = limited_run(state.run, 1 / len(view.steps), SOLVER_SECONDS)
    subflows, outcome = solve_path_milp(view, routes, no_subflows(), state.bound, run)
    state.submit_subflows(subflows)
    state.submit_milp_bound(state.bound * (1 + (outcome.bound or 0.0)))
    state.is_deterministic &= outcome.stopped_by != "time"


def split_fewer_flows(state: RoutingState) -> None:
    """Repair an unsplit routing that overloads as few links as possible at the present time."""
    routes = state.routes
    if state.view.splitting != "free" or len(routes.routed) > MAX_SECOND_REPAIR_FLOWS:
        return

    if len(state.best.flow) > min_subflows(state) * MANY_SUBFLOWS:
        # The first tabu search stopped at the time of unsplit flows, which any link may reach.
        start = tabu_search(routes, state.unsplit, state.time, state.run)
        state.submit_subflows(repair_overloads(routes, start, state.time, state.run))


def minimise_subflows_by_milp(state: RoutingState) -> None:
    """Find the fewest subflows of a very small step, within its present time."""
    routes = state.routes
    if len(routes.routed) * routes.count > MAX_SUBFLOW_MILP_CHOICES:
        return

    if len(state.best.flow) > min_subflows(state):
        view = replace(state.view, steps=(replace(state.step, repeat=1),))
        run = limited_run(state.run, 1 / len(state.view.steps), SOLVER_SECONDS)
        subflows, _ = solve_path_milp(view, routes, no_subflows(), state.time, run, no_subflows())
        state.submit_subflows(subflows)


ROUTING_STAGES = (
    construct_in_closed_form,
    route_unsplit,
    split_overloaded_flows,
    split_equally,
    solve_flow_lp,
    minimise_unsplit_time,
    bisect_within_subflow_budget,
    solve_milp_if_small,
)
SUBFLOW_STAGES = (split_fewer_flows, minimise_subflows_by_milp)


def _unsplit_target(state: RoutingState) -> float:
    """Return the time at which a search for unsplit flows may end: their bound, within the gap."""
    unsplit_bound = best_simple_proof(replace(state.view, splitting="whole"), state.step).value
    return max(unsplit_bound, state.bound * (1 + state.gap / 2))


def _split_within(state: RoutingState, target: float) -> None:
    """Try to finish by `target` with few subflows: by greedy repair, then by the relaxation."""
    _repair_greedily(state, target)
    if state.objective > target * TARGET_FACTOR:
        state.submit_subflows(_solve_relaxation(state, target, state.run.part(LP_TIME_SHARE)))
    if state.bound > target:
        _repair_greedily(state, state.bound)


def _repair_greedily(state: RoutingState, target: float) -> None:
    for start in (state.coloured, state.unsplit):
        if state.objective > target * TARGET_FACTOR or len(start.flow) <= MAX_SECOND_REPAIR_FLOWS:
            state.lp_start = repair_overloads(state.routes, start, target, state.run) or start
            state.submit_subflows(state.lp_start)


def _solve_relaxation(state: RoutingState, target: float, run: Run) -> Routed | None:
    """Split freely to finish by `target`, or else as early as possible, submitting the proof."""
    state.has_lp_bound = True
    subflows = None
    for solution, length in generate_columns(state.routes, state.lp_start, target, run):
        subflows = solution
        if length is not None:
            state.submit_proof(_metric_proof(state, length))
    return subflows


def _metric_proof(state: RoutingState, length: FloatArray) -> StepProof:
    """Return the proof by length[link]; on two tiers, parallel links share their mean length."""
    view, step, fabric = state.view, state.step, state.fabric
    if view.has_route_lengths:
        return ArcMetricProof(value=arc_metric_bound(view, step, length), length=length)

    rate = np.stack([fabric.up, fabric.down])
    bundle_rate = rate.sum(axis=3)
    weighted_length = (length.reshape(rate.shape) * rate).sum(axis=3)
    up, down = weighted_length / np.where(bundle_rate > 0, bundle_rate, 1.0)

    leaf = np.arange(fabric.leaves)
    spine = np.arange(fabric.spines)
    value = metric_bound(view, step, up, down, leaf, spine)
    return MetricProof(value=value, leaf_class=leaf, spine_class=spine, up=up, down=down)


def _try_equal_splits(state: RoutingState, selected: IntArray) -> None:
    """Split the selected flows into ever more subflows; if sizes are free, an LP then sets them."""
    routes, run = state.routes, state.run
    divisors = (count for count in range(2, routes.count + 1) if routes.count % count == 0)
    last_total = 0
    for count in sorted({2, 3, 4, *divisors}):
        counts = _counts_within_budgets(state, selected, min(count, routes.count))
        if state.is_closed or not last_total < counts.sum() <= MAX_EQUAL_SUBFLOWS or run.stopping():
            return
        last_total = counts.sum()
        # Subflows that land on one path are merged, so the sizes are made equal again.
        flow, route, _ = merge_subflows(
            rehash_broken(routes, colour_routes(routes, counts), state.rng)
        )
        subflows = Routed(flow, route, state.flows.size[flow] / np.bincount(flow)[flow])
        subflows = tabu_search(
            routes, subflows, state.bound, run.part(TABU_TIME_SHARE), distinct_paths=True
        )
        state.submit_subflows(subflows)
        may_resize = state.view.splitting == "free" and len(flow) <= MAX_RESIZED_SUBFLOWS
        if may_resize and not state.is_closed:
            state.submit_subflows(optimise_sizes(routes, subflows, state.bound, run))


def _counts_within_budgets(state: RoutingState, selected: IntArray, count: int) -> IntArray:
    """Return subflows[flow], at most `count`; a budget is shared evenly, largest flows first."""
    flows = state.flows
    order = selected[np.argsort(-flows.size[selected])]
    counts = np.ones(len(flows), dtype=np.int64)
    counts[order] = count
    for _, owners, spare in budgets(state.view.limits, flows):
        owner = owners[order]
        extra, remainder = np.divmod(spare[owner], np.bincount(owner)[owner])
        extra[rank_by(owner) < remainder] += 1
        counts[order] = np.minimum(counts[order], 1 + extra)
    return counts
