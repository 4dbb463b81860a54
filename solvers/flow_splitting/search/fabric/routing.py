"""The method `routing`: a staged search for any fabric whose flows can be listed.

Each step of the workload (a set of concurrent flows) has a `RoutingState` with its best subflows
and a lower bound on its time. A stage is a function that submits better subflows or bounds to a
state. A step is closed once its time is within the allowed gap of its bound.

1. `ROUTING_STAGES` lower the time of the steps that are not closed. Edge colouring usually meets
   the bound on a fabric without failures. Tabu search, greedy splitting, equal splits, the flow LP
   and, on small steps, a MILP follow.
2. `SUBFLOW_STAGES` reduce the number of subflows of the closed steps.

The instance (`state.view`) restricts the plans in three ways. `splitting` says whether a flow may
be split into any sizes (`free`), into equal sizes (`equal`), or not at all (`whole`). The budgets
in `limits` cap the number of subflows, and `pins` fixes the spine of some flows.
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

# The limits below are tuning values.
MAX_MILP_CHOICES = 2_000
"""Flows times paths up to which the MILP that minimises the time is solved."""
MAX_SUBFLOW_MILP_CHOICES = 60
"""Flows times paths up to which the MILP that minimises the subflows is solved."""
MAX_SECOND_REPAIR_FLOWS = 2_000
"""Flows up to which repair is tried from both starts, even if the first meets the target."""
MANY_SUBFLOWS = 1.1
"""Ratio of the subflows to their lower bound above which repair is tried from a third start."""
MAX_LPT_FLOWS = 20_000
"""Flows up to which the longest-processing-time (LPT) rule is tried as a start."""
SOLVER_SECONDS = 10.0
"""Time for the LPs of all steps, and again for their MILPs, if the run has no time limit."""
MAX_EQUAL_SUBFLOWS = 500_000
"""Most subflows of all flows in an equal split."""
MAX_RESIZED_SUBFLOWS = 20_000
"""Most subflows whose sizes an LP optimises."""
BISECTION_STEPS, BISECTION_RATIO = 6, 1.002
"""Bisection ends after this many targets, or when the ends of its interval have this ratio."""
TABU_TIME_SHARE, LP_TIME_SHARE = 0.1, 0.9
"""Shares of the remaining time for tabu search on one equal split, and for one LP."""

TARGET_FACTOR = 1 + 1e-8
"""Factor by which rounding errors may make a time exceed its target."""


class RoutingState(FabricState):
    """The best solution of one step within the budgets, and the routings that stages start from.

    The first solution puts every flow on a random path. Stages may ignore the budgets, since
    `submit_subflows` rejects any solution that exceeds them.

    Attributes
    ----------
    objective
        The time of the busiest link under the `best` subflows.
    bound
        A lower bound on the time of the step, including the time that the hosts' NICs need.
    time
        The time of the step, which is the larger of `objective` and `bound`.
    routes
        The candidate paths: each of the flows in `routes.routed` has `routes.count` of them.
    """

    def __init__(self, view: View, step: Step, proof: StepProof, run: Run) -> None:
        super().__init__(view, step, proof, run)

        self.gap = _allowed_gap(view, run.budget.gap)

        self.rng = run.rng("routing")
        start = random_routes(self.routes, self.rng)
        self.submit(start, self.routes.time(start))

        self.coloured = start
        """The unsplit routing by edge colouring; it may use failed links."""
        self.unsplit = start
        """The fastest unsplit routing."""
        self.lp_start = start
        """The start of the LP: the latest result of greedy repair, which may exceed the budgets."""
        self.has_lp_bound = False

    def submit_subflows(self, subflows: Routed | None) -> bool:
        """Submit subflows that carry every flow within the budgets; return if they are kept."""
        if subflows is None or not serves_every_flow(self.routes, subflows):
            return False
        if any(overruns(self.view.limits, self.flows, subflows.flow)):
            return False

        # A solution that is slower by more than rounding error is rejected before it is merged.
        time = self.routes.time(subflows)
        return time <= self.time * FIT_FACTOR and self.submit(merge_subflows(subflows), time)


def _allowed_gap(view: View, requested_gap: float) -> float:
    """Return the relative gap at which a step is closed."""
    # Split flows can meet the bound exactly, whereas unsplit flows of many sizes only approach it.
    asks_for_optimum = requested_gap <= CONTINUOUS  # The tolerance of LPs.
    if asks_for_optimum and view.splitting != "whole":
        return TARGET_FACTOR - 1
    return requested_gap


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

    # Routes per target couple the steps, because a switch uses one next hop for a target in all of
    # them. They have their own searches.
    if instance.view.may_hash:  # Some targets may be left to ECMP.
        return partial_pinning.solve(instance, run)
    if instance.view.per_target:
        route_search = DestinationRoutingSearch(instance.view, run)
        return partial_pinning.with_balanced_jobs(instance, route_search, route_search.solve())

    search = RoutingState.start_search(instance.view, run)
    search.report()
    search.run_stages(ROUTING_STAGES)
    search.run_stages(SUBFLOW_STAGES, where=lambda state: state.is_closed)
    return search.answer()


def limited_run(run: Run, share: float, seconds: float) -> Run:
    """Return a sub-run with a `share` of the remaining time, or of `seconds` if it is unlimited."""
    if run.remaining() is None:
        return run.part(share, share * seconds)
    return run.part(share)


def min_subflows(state: RoutingState) -> int:
    """Return a lower bound on the routed subflows of any plan as fast as the best solution."""
    # `subflow_bound` counts every flow at least once, even one that uses no link of the fabric.
    flows_without_path = len(state.flows) - len(state.routes.routed)
    return subflow_bound(_single_step_view(state), state.time) - flows_without_path


def construct_in_closed_form(state: RoutingState) -> None:
    """Route flows of one size on uniform spines by edge colouring, where that is optimal."""
    view = state.view
    if _is_plain_leaf_spine(view) and not matchings.why_unsupported(view, state.fabric, state.step):
        state.submit_subflows(matchings.plan_step(view, state.fabric, state.step))


def route_unsplit(state: RoutingState) -> None:
    """Bound the time under the budgets, and route flows unsplit by colouring and tabu search."""
    view = state.view
    routes = state.routes
    if view.limits is not None:
        state.submit_proof(BudgetProof(value=budget_bound(view, state.step)))

    # Colouring, with one subflow per flow, ignores failures. The flows that it puts on failed links
    # then take random working paths.
    state.coloured = colour_routes(routes, np.ones(len(state.flows), dtype=np.int64))
    routing = rehash_broken(routes, state.coloured, state.rng)
    state.submit_subflows(routing)

    target = _unsplit_target(state)
    may_use_lpt = _is_plain_leaf_spine(view) and len(routes.routed) <= MAX_LPT_FLOWS
    if may_use_lpt and routes.time(routing) > target * FIT_FACTOR:
        routing = min(routing, longest_first(state.fabric, state.flows), key=routes.time)

    if routes.time(routing) > target * FIT_FACTOR:
        routing = tabu_search(routes, routing, target, state.run, unsplittable=_swaps_early(view))

    state.submit_subflows(routing)
    state.unsplit = state.lp_start = merge_subflows(min(state.unsplit, routing, key=routes.time))


def _swaps_early(view: View) -> bool:
    """Return whether the first tabu search also swaps flows, which is slower than moving them."""
    if view.splitting == "free":  # Splitting will relieve the overloaded links instead.
        return False

    # Pins often put the first target out of reach. Swaps then wait for `minimise_unsplit_time`,
    # which runs after the LP has raised the bound.
    return view.pins is None


def split_overloaded_flows(state: RoutingState) -> None:
    """Split as few of the flows on overloaded links as possible, so as to meet the bound."""
    if state.view.splitting == "free":
        _split_within(state, state.bound)
    elif state.view.splitting == "equal":
        split_overflow_equally(state)


def split_overflow_equally(state: RoutingState) -> None:
    """Split the flows that overflow the unsplit routing into the fewest subflows that all fit."""
    for subflows in split_overflow(state.routes, state.unsplit, state.bound, state.run):
        state.submit_subflows(subflows)
        if state.routes.time(subflows) <= state.bound * TARGET_FACTOR:
            return


def minimise_unsplit_time(state: RoutingState) -> None:
    """Continue tabu search on unsplit flows, where they are required or may match equal splits."""
    target = _unsplit_target(state)
    splitting_is_faster = target > state.time * TARGET_FACTOR
    if state.view.splitting == "free" or splitting_is_faster:
        return

    for subflows in minimise_time(state.routes, state.unsplit, target, state.run):
        state.unsplit = subflows
        state.submit_subflows(subflows)


def split_equally(state: RoutingState) -> None:
    """Try equal splits: of the flows at overloaded hosts, leaves and pods, then of all flows."""
    if state.view.splitting == "whole":
        return

    affected_flows = _flows_at_overloaded_nodes(state)
    if len(affected_flows) < len(state.routes.routed):
        _try_equal_splits(state, affected_flows)
    _try_equal_splits(state, state.routes.routed)


def solve_flow_lp(state: RoutingState) -> None:
    """Raise the bound to that of the LP relaxation, and aim tabu search at the new bound."""
    if state.has_lp_bound:
        return

    routes = state.routes
    old_bound = state.bound
    lp_run = _solver_run(state)
    repaired = repair_overloads(routes, state.coloured, state.bound, lp_run)  # `None` on timeout.
    state.lp_start = repaired or state.lp_start

    # Only the LP's bounds are kept, since its subflows may break the rule of splitting.
    _solve_relaxation(state, state.bound, lp_run)
    state.is_deterministic &= lp_run.stopping() is None

    if not state.is_closed and state.view.splitting != "whole" and state.bound > old_bound:
        subflows = tabu_search(routes, state.best, state.bound, state.run, distinct_paths=True)
        state.submit_subflows(subflows)


def bisect_within_subflow_budget(state: RoutingState) -> None:
    """Bisect on the time: a later target needs fewer splits, and so may fit the budgets."""
    if state.view.limits is None or state.view.splitting != "free":
        return

    missed_target = state.bound
    for _ in range(BISECTION_STEPS):
        if state.objective <= missed_target * BISECTION_RATIO or state.run.stopping() is not None:
            return

        target = (missed_target + state.objective) / 2
        _split_within(state, target)
        if state.objective > target * TARGET_FACTOR:
            missed_target = target


def solve_milp_if_small(state: RoutingState) -> None:
    """Solve a small step exactly."""
    view = state.view
    routes = state.routes
    if len(routes.routed) * routes.count > MAX_MILP_CHOICES:
        return

    has_cores_or_planes = state.fabric.is_tiered
    if not has_cores_or_planes and view.limits is None:
        bound_by_enumeration(state)
        if view.splitting == "whole":
            return  # CP-SAT solves this case better, in the method `exact`.
    if state.is_closed:
        return

    subflows, outcome = solve_path_milp(
        view, routes, no_subflows(), state.bound, _solver_run(state)
    )
    state.submit_subflows(subflows)

    # The MILP minimises the delay d for which all links finish within `state.bound` * (1 + d).
    min_relative_delay = outcome.bound or 0.0
    state.submit_milp_bound(state.bound * (1 + min_relative_delay))
    state.is_deterministic &= outcome.stopped_by != "time"


def split_fewer_flows(state: RoutingState) -> None:
    """Repeat greedy splitting, from an unsplit routing with little overload at the best time."""
    routes = state.routes
    if state.view.splitting != "free" or len(routes.routed) > MAX_SECOND_REPAIR_FLOWS:
        return

    if len(state.best.flow) > min_subflows(state) * MANY_SUBFLOWS:
        # The first tabu search aimed only at the longer time of unsplit flows, so it may have left
        # many links above the best time.
        start = tabu_search(routes, state.unsplit, state.time, state.run)
        state.submit_subflows(repair_overloads(routes, start, state.time, state.run))


def minimise_subflows_by_milp(state: RoutingState) -> None:
    """Find the fewest subflows of a very small step, within its best time."""
    routes = state.routes
    if len(routes.routed) * routes.count > MAX_SUBFLOW_MILP_CHOICES:
        return

    if len(state.best.flow) > min_subflows(state):
        # Given `old`, the MILP minimises the subflows that are new. With none old, all are new.
        view = _single_step_view(state)
        run = _solver_run(state)
        subflows, _ = solve_path_milp(
            view, routes, no_subflows(), state.time, run, old=no_subflows()
        )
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


def _is_plain_leaf_spine(view: View) -> bool:
    """Return whether the fabric has no core switches and no planes, and no flow is pinned."""
    return not view.has_route_lengths


def _single_step_view(state: RoutingState) -> View:
    """Return the instance in which the state's step runs alone and once."""
    return replace(state.view, steps=(replace(state.step, repeat=1),))


def _solver_run(state: RoutingState) -> Run:
    """Return a sub-run with one step's share of the time for LPs or MILPs."""
    return limited_run(state.run, 1 / len(state.view.steps), SOLVER_SECONDS)


def _unsplit_target(state: RoutingState) -> float:
    """Return a time that unsplit flows cannot beat, or need not beat to close the step."""
    unsplit_bound = best_simple_proof(replace(state.view, splitting="whole"), state.step).value
    well_within_gap = state.bound * (1 + state.gap / 2)
    return max(unsplit_bound, well_within_gap)


def _split_within(state: RoutingState, target: float) -> None:
    """Try to finish by `target` with few subflows: by greedy repair, then by the LP."""
    _repair_greedily(state, target)
    if state.objective > target * TARGET_FACTOR:
        state.submit_subflows(_solve_relaxation(state, target, state.run.part(LP_TIME_SHARE)))

    # If the LP has shown the target to be out of reach, repair may meet the new bound.
    if state.bound > target:
        _repair_greedily(state, state.bound)


def _repair_greedily(state: RoutingState, target: float) -> None:
    """Split the flows on links that miss `target`, starting from each of two unsplit routings."""
    for start in (state.coloured, state.unsplit):
        # Even if the target is met, another start may need fewer subflows, so small steps try both.
        misses_target = state.objective > target * TARGET_FACTOR
        if misses_target or len(start.flow) <= MAX_SECOND_REPAIR_FLOWS:
            state.lp_start = repair_overloads(state.routes, start, target, state.run) or start
            state.submit_subflows(state.lp_start)


def _solve_relaxation(state: RoutingState, target: float, run: Run) -> Routed | None:
    """Solve the flow LP, submit its bounds, and return its freely split subflows.

    These finish by `target` if that is possible, and otherwise as early as possible.
    """
    state.has_lp_bound = True

    subflows = None
    for result in generate_columns(state.routes, state.lp_start, target, run):
        subflows = result.subflows
        if result.length is not None:
            state.submit_proof(_metric_proof(state, result.length))
    return subflows


def _metric_proof(state: RoutingState, length: FloatArray) -> StepProof:
    """Return the proof of a bound from the LP's dual variables, a length for each link.

    The bound is sum(size * shortest distance) over the flows / sum(length * rate) over the links.
    """
    view = state.view
    fabric = state.fabric
    if not _is_plain_leaf_spine(view):
        return ArcMetricProof(value=arc_metric_bound(view, state.step, length), length=length)

    # On two tiers, the parallel links between a leaf and a spine (a bundle) share one length in the
    # proof: their mean, weighted by rate.
    rate = np.stack([fabric.up, fabric.down])  # Rate[direction, leaf, spine, parallel link].
    bundle_rate = rate.sum(axis=3)
    weighted_length = (length.reshape(rate.shape) * rate).sum(axis=3)
    up, down = weighted_length / np.where(bundle_rate > 0, bundle_rate, 1.0)

    # This proof lets a class of leaves or spines share lengths. Here each is a class of its own.
    leaf = np.arange(fabric.leaves)
    spine = np.arange(fabric.spines)
    value = metric_bound(view, state.step, up, down, leaf, spine)
    return MetricProof(value=value, leaf_class=leaf, spine_class=spine, up=up, down=down)


def _flows_at_overloaded_nodes(state: RoutingState) -> IntArray:
    """Return the flows that pass a host, leaf or pod with a link that colouring overloads."""
    routes = state.routes
    is_overloaded = routes.times(routes.loads(state.coloured)) > state.bound * TARGET_FACTOR

    # A tier is one layer of links in one direction, such as the uplinks of all leaves.
    is_affected = np.zeros(len(state.flows), dtype=bool)
    for tier, rate_by_node in enumerate(routes.tiers):
        first_link = routes.first[tier]
        is_overloaded_in_tier = is_overloaded[first_link : first_link + rate_by_node.size]

        # Within a tier, the links are numbered node by node.
        links_per_node = rate_by_node[0].size
        overloaded_nodes = np.flatnonzero(is_overloaded_in_tier) // links_per_node
        node_of_flow = routes.ends[tier]
        is_affected |= np.isin(node_of_flow, overloaded_nodes)
    return np.flatnonzero(is_affected)


def _try_equal_splits(state: RoutingState, selected: IntArray) -> None:
    """Split the selected flows into ever more subflows; if sizes are free, an LP then sets them."""
    routes = state.routes
    run = state.run

    # Try 2, 3 and 4 subflows per flow, and every count that divides the number of paths.
    divisors = (count for count in range(2, routes.count + 1) if routes.count % count == 0)

    previous_total = 0
    for count in sorted({2, 3, 4, *divisors}):
        subflow_count = _counts_within_budgets(state, selected, min(count, routes.count))
        total = subflow_count.sum()
        # The total stops growing once the budgets or the paths are used up.
        is_finer_within_limit = previous_total < total <= MAX_EQUAL_SUBFLOWS
        if state.is_closed or not is_finer_within_limit or run.stopping():
            return
        previous_total = total

        # Subflows that land on one path are merged, which makes their sizes unequal. So each flow
        # is divided again, equally over the distinct paths that it got.
        coloured = rehash_broken(routes, colour_routes(routes, subflow_count), state.rng)
        flow, route, _ = merge_subflows(coloured)
        paths_of_flow = np.bincount(flow)
        subflows = Routed(flow, route, state.flows.size[flow] / paths_of_flow[flow])

        tabu_run = run.part(TABU_TIME_SHARE)
        subflows = tabu_search(routes, subflows, state.bound, tabu_run, distinct_paths=True)
        state.submit_subflows(subflows)

        may_resize = state.view.splitting == "free" and len(flow) <= MAX_RESIZED_SUBFLOWS
        if may_resize and not state.is_closed:
            state.submit_subflows(optimise_sizes(routes, subflows, state.bound, run))


def _counts_within_budgets(state: RoutingState, selected: IntArray, count: int) -> IntArray:
    """Return subflows[flow]: `count` for the selected flows as far as budgets allow, and else 1.

    A budget belongs to an owner: a flow, a host or the step. Each flow has one subflow, and the
    owner divides the spare ones evenly among its selected flows. The remainder goes to the largest
    flows, one each. So 5 spare subflows among 3 flows give them 3, 3 and 2 subflows in all.
    """
    flows = state.flows
    largest_first = selected[np.argsort(-flows.size[selected])]
    subflow_count = np.ones(len(flows), dtype=np.int64)
    subflow_count[largest_first] = count

    for _, owner_of_flow, spare in budgets(state.view.limits, flows):
        owner = owner_of_flow[largest_first]
        selected_per_owner = np.bincount(owner)
        extra, remainder = np.divmod(spare[owner], selected_per_owner[owner])
        size_rank = rank_by(owner)  # 0 for the largest flow of each owner, then 1, and so on.
        extra[size_rank < remainder] += 1
        subflow_count[largest_first] = np.minimum(subflow_count[largest_first], 1 + extra)
    return subflow_count
