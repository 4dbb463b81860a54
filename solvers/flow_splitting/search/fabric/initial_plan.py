"""The initial plan on a two-tier fabric: round-robin, refined for a few tenths of a second.

The plan is reported before a method starts, so that even a very short time limit leaves an answer.
Each *step* first assigns its flows to the spines round-robin. A step that is slower than its lower
bound is *open*, and is then refined according to `splitting`:

- `free` (any proportions): by recursive bisection of the spines, without an LP.
- `whole` (no splitting): by edge colouring, the longest-processing-time (LPT) rule and tabu search.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import (
    cannot_list,
    certificate_for,
    is_infeasible,
    simple_proofs,
)
from planner.solvers.flow_splitting.common.effort import count_path_choices
from planner.solvers.flow_splitting.common.fabric_state import FabricState
from planner.solvers.flow_splitting.common.heuristics.construction import (
    colour_routes,
    rehash_broken,
)
from planner.solvers.flow_splitting.common.heuristics.list_scheduling import longest_first
from planner.solvers.flow_splitting.search.by_pair.rounding import FlowRounder
from planner.solvers.flow_splitting.search.fabric import routing
from planner.solvers.flow_splitting.search.fabric.round_robin import (
    route_round_robin,
    split_round_robin,
)
from planner.solvers.flow_splitting.search.fabric.tabu.search import minimise_time

# The limits below keep the refinement short.
MAX_BISECTED_FLOWS = 100_000
"""Flows of a step up to which bisection is tried."""
MIN_BISECTION_GAP = 1e-3
"""Relative gap between time and bound above which bisection is tried."""
MAX_LOCAL_SEARCH_CHOICES = 500_000
"""Flows times paths up to which local search is tried."""
MAX_LPT_FLOWS_PER_LEAF = 2_000
"""The LPT rule routes the flows of one leaf sequentially, so it is slow beyond this."""
TABU_SECONDS = 0.2
"""Time limit of tabu search on all steps together."""
TABU_TIME_SHARE = 0.1
"""Largest share of the run's remaining time that tabu search may take."""


def report_initial_plan(instance: FlowSplitting, run: Run) -> Answer | None:
    """Report the initial plan to the run. If the flows are too many to list, report only a bound.

    Returns the answer if it meets the bound without splitting a flow, since no method can then
    improve on it. `None` means that the method still has to run. That includes a plan from tabu
    search, which a slower machine may not find in time.
    """
    view = instance.view

    # Round-robin would ignore these features, so the general method `routing` takes over.
    has_cores_planes_or_pins = view.has_route_lengths
    has_one_next_hop_per_target = view.per_target
    has_subflow_limits = view.limits is not None
    if has_cores_planes_or_pins or has_one_next_hop_per_target or has_subflow_limits:
        routing.report_initial_plan(instance, run)
        return None
    if cannot_list(instance) is not None or is_infeasible(instance):
        report_bound(instance, run)
        return None

    # Where flows may be split, the proven time of the step decides which are large enough for that.
    search = FabricState.start_search(view, run)
    for state in search.states:
        if view.splitting == "whole":
            state.submit_subflows(route_round_robin(state.fabric, state.flows))
        else:
            state.submit_subflows(split_round_robin(state.fabric, state.flows, state.proof.value))

    for state in search.open_steps():
        if view.splitting == "free":
            _bisect_without_lp(state)

    tabu_states = []
    if view.splitting == "whole" and count_path_choices(view) <= MAX_LOCAL_SEARCH_CHOICES:
        for state in search.open_steps():
            _colour_and_schedule(state)
        tabu_states = search.open_steps()
    for state in tabu_states:
        _search_briefly(state, time_share=1 / len(tabu_states))

    note = "This is the initial plan: flows are assigned round-robin with little or no search."
    answer = replace(search.answer(is_final=False), notes=(note,))
    run.report("first plan", answer=answer, bound=certificate_for(view, simple_proofs(view)).value)

    # No flow is split if there are as many subflows as flows between different leaves.
    is_unsplit = all(
        len(state.best.flow) == len(state.flows.crossing_ids) for state in search.states
    )
    if is_unsplit and not tabu_states and not search.open_steps():
        return answer
    return None


def _bisect_without_lp(state: FabricState) -> None:
    """Route the splittable flows of a step by recursive bisection of the spines."""
    has_gap = state.objective > state.bound * (1 + MIN_BISECTION_GAP)
    if has_gap and len(state.flows) <= MAX_BISECTED_FLOWS:
        rounder = FlowRounder(state.fabric, state.flows, state.flows.equal_size)
        state.submit_subflows(rounder.by_bisection_without_lp(state.proof.value, state.run))


def _colour_and_schedule(state: FabricState) -> None:
    """Route the unsplittable flows of a step by edge colouring, and by the LPT rule."""
    run = state.run
    flows = state.flows

    # Each flow stays one piece. Edge colouring ignores failures, so flows on failed links are then
    # moved to random paths.
    coloured = colour_routes(state.routes, pieces=np.ones(len(flows), dtype=np.int64))
    state.submit_subflows(rehash_broken(state.routes, coloured, run.rng("haste")))

    source, target, _ = flows.crossing  # The two leaves of each flow that needs a spine.
    if max(np.bincount(source).max(), np.bincount(target).max()) <= MAX_LPT_FLOWS_PER_LEAF:
        # In random order, consecutive flows seldom share a leaf, so many are routed at once.
        order = run.rng("haste").permutation(flows.crossing_ids)
        state.submit_subflows(longest_first(state.fabric, flows, order))


def _search_briefly(state: FabricState, time_share: float) -> None:
    """Run tabu search for `time_share` of its total time."""
    tabu_run = state.run.part(time_share * TABU_TIME_SHARE, time_share * TABU_SECONDS)
    for subflows in minimise_time(state.routes, state.best, state.bound, tabu_run):
        state.submit_subflows(subflows)


def report_bound(instance: FlowSplitting, run: Run) -> None:
    """Report the closed-form bound without a plan.

    The baseline methods start with this too, since they may return no plan but their own.
    """
    if not is_infeasible(instance):
        certificate = certificate_for(instance.view, simple_proofs(instance.view))
        run.report("bound", answer=Answer(certificate=certificate), bound=certificate.value)
