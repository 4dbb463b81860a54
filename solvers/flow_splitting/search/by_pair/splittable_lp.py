"""Splittable flows on two tiers: the min-max-load flow LP, rounded to few subflows.

The LP, reduced by symmetry, gives the least time of a step, and its duals prove it. Its solution
may split many flows, so recursive bisection of the spines then looks for an equally fast routing
that splits few. If that fails, the LP's own shares become the plan.
"""

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.flow_splitting.common.answer import unreachable_answer
from planner.solvers.flow_splitting.common.search_state import StagedSearch
from planner.solvers.flow_splitting.search.by_pair.flow_lp import LP_TOLERANCE
from planner.solvers.flow_splitting.search.by_pair.rounding import MAX_FINAL_SHARES
from planner.solvers.flow_splitting.search.by_pair.state import LinearState


def solve(instance: FlowSplitting, run: Run) -> Answer:
    """Return a plan with the least completion time of all plans, and the proof."""
    return unreachable_answer(instance) or search_by_lp(instance.view, run).answer()


def search_by_lp(view: View, run: Run) -> StagedSearch[LinearState]:
    """Start from a split in proportion to link rates, and run `LP_STAGES`."""
    start = run.elapsed()
    search = LinearState.start_search(view, run)
    for state in search.states:
        state.gap = LP_TOLERANCE
        state.submit_bound(state.lp.lower_bound)
        proportional = state.lp.shared_by_rate(run)
        state.submit_subflows(state.rounder.initial_subflows(proportional, run))

    if any(state.lp.is_large for state in search.states):
        # A bisection that reaches the time limit must still route all flows. It does so without
        # LPs, which may take as long as this first plan did. Adding that time to `run.reserve`
        # makes the search stop earlier by the same amount.
        run.reserve += run.elapsed() - start

    search.report()

    # The stages run on every step with traffic between leaves. That includes steps which already
    # meet their bound, because an equally fast plan may have fewer subflows.
    search.run_stages(LP_STAGES, where=lambda state: len(state.best.flow) > 0)
    return search


def bisect_spines(state: LinearState) -> None:
    """Route a step by recursive bisection, aiming at ever stronger bounds until one is met.

    The targets are the closed-form bound, the bound of an approximate LP solution, and the optimum.
    """
    for solver in (state.lp.at_lower_bound, state.lp.approximate, state.lp.solve):
        target_time = state.relax(solver).time
        state.submit_subflows(state.rounder.by_bisection(target_time, state.run))
        if state.is_closed or state.run.stopping() is not None:
            return


def split_by_lp_shares(state: LinearState) -> None:
    """Use the fractional solution as it is, if no rounding has reached its time."""
    # The latest LP solution is of use only if its shares finish within its time (`is_reached`). It
    # may give a subflow for every leaf pair and spine (`columns`), so their number is limited.
    fractional = state.fractional
    if fractional is None or not fractional.is_reached or state.rounder.columns > MAX_FINAL_SHARES:
        return
    if state.objective > fractional.time * (1 + LP_TOLERANCE):
        state.submit_subflows(state.rounder.by_shares(fractional))


LP_STAGES = (bisect_spines, split_by_lp_shares)
