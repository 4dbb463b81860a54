"""Pinned results of the searches on seeded instances: no change may make one worse.

Effort is limited by counts, never by the clock. Each case gets worse without the stages named above
it, so a new stage needs a case of its own.
"""

import pytest
from repeats import ALL, repeated
from seeded_flows import Quality, search_quality, seeded_instance

from planner.models.flow_splitting import changes
from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.baselines import lpt
from planner.solvers.flow_splitting.methods import solve_with_fewest_changes
from planner.solvers.flow_splitting.search.failures import step_repair
from planner.solvers.flow_splitting.search.graph import equal_paths, exact_paths
from planner.solvers.flow_splitting.search.graph.state import start_search

SIZE_LIMITS = (
    "fabric.stages.exact.MAX_MILP_CHOICES",
    "fabric.equal.cpsat_stages.MAX_VARIABLES",
    "graph.exact_paths.MAX_MILP_VARIABLES",
    "graph.equal_paths.MAX_VARIABLES",
    "routes.per_target.MAX_CPSAT_CHOICES",
    "by_pair.flow_lp.MAX_DIRECT_COLUMNS",
)
PATIENCE_LIMITS = (
    "fabric.tabu.search.PATIENCE",
    "graph.exact_paths.PATIENCE",
    "graph.equal_paths.PATIENCE",
)
ZEROED_LIMITS = {
    "small": (),
    # As on an instance that is too large for the exact stages.
    "large": SIZE_LIMITS,
    # As under a deadline that also leaves no time for tabu search, or for ruin and recreate.
    "brief": SIZE_LIMITS + PATIENCE_LIMITS,
    # Equal splits get only the one round of insertion that is always made.
    "one_round": ("fabric.equal.insertion.MAX_ROUNDS",),
    "large_one_round": (*SIZE_LIMITS, "fabric.equal.insertion.MAX_ROUNDS"),
}
TOLERANCE = 1e-6

# "method family splitting flows seed effort": the fields of `Quality`.
PINNED = {
    # bisect_by_insertion
    "equal_paths clos equal 10 0 large": (4.1666667, 3.75, 3.75, "feasible", 16),
    # split_on_clos
    "equal_paths clos equal 10 14 large": (1.3333333, 1.3333333, 1.3333333, "optimal", 12),
    # ruin_and_recreate
    "equal_paths clos equal 10 2 large": (8, 7.3333333, 7.3333333, "feasible", 17),
    # merge_subflows
    "equal_paths clos equal 10 3 large": (41.333333, 41.333333, 41.333333, "optimal", 41),
    # route_initially
    "equal_paths mesh equal 10 0 large": (2, 2, 2, "optimal", 13),
    # split_over_lp_paths
    "equal_paths mesh equal 3 0 small": (1, 1, 1, "optimal", 3),
    # solve_milp_if_small
    "equal_paths mesh equal 3 11 small": (26, 26, 26, "optimal", 7),
    # bound_by_enumeration
    "equal_paths mesh equal 3 5 small": (0.5, 0.5, 0.5, "optimal", 3),
    # split_over_all_paths
    "equal_search two_tier equal 12 10 large": (13.2, 13.2, 13.2, "optimal", 35),
    # bound_by_flow_lp
    "equal_search two_tier equal 40 31 large_one_round": (2, 1.4229251, 1.4229251, "feasible", 40),
    # minimise_subflows_by_cpsat
    "equal_search two_tier equal 5 20 one_round": (1.375, 1.375, 1.375, "optimal", 32),
    # minimise_time_by_cpsat
    "equal_search two_tier equal 5 25 one_round": (13.5, 13.166667, 13.5, "optimal", 15),
    # minimise_unsplit_time
    "equal_search two_tier equal 60 24 large_one_round": (61, 59, 59, "feasible", 60),
    # reduce_subflows_by_reinsertion
    "equal_search two_tier equal 9 4 large": (8, 8, 8, "optimal", 22),
    # bisect_by_insertion, bound_by_enumeration
    "equal_search two_tier equal 9 5 large": (2.6666667, 2.6666667, 2.6666667, "optimal", 19),
    # solve_flow_lp
    "exact pins whole 40 1 small": (26, 26, 26, "optimal", 40),
    # bound_by_enumeration
    "exact two_tier whole 11 21 small": (43, 43, 43, "optimal", 11),
    # solve_by_cpsat
    "exact two_tier whole 50 20 small": (11, 10, 11, "optimal", 50),
    # bound_by_flow_lp
    "exact two_tier whole 60 11 small": (17, 17, 17, "optimal", 60),
    # reroute_clos_at_bound
    "exact_paths clos whole 400 32 brief": (887, 887, 887, "optimal", 400),
    # route_initially
    "exact_paths clos whole 7 2 small": (2, 2, 2, "optimal", 7),
    # solve_milp_if_small
    "exact_paths mesh whole 16 1 small": (32, 30, 32, "optimal", 16),
    # reroute_bottleneck
    "exact_paths mesh whole 20 214 brief": (70.5, 68, 68, "feasible", 20),
    # ruin_and_recreate
    "exact_paths mesh whole 40 1 large": (154, 154, 154, "optimal", 40),
    # round_flow_lp
    "exact_paths mesh whole 40 25 brief": (8.5, 8.5, 8.5, "optimal", 40),
    # bound_by_column_generation
    "exact_paths mesh whole 40 4 large": (7, 7, 7, "optimal", 40),
    # bound_by_enumeration
    "exact_paths mesh whole 7 14 large": (7, 7, 7, "optimal", 7),
    # bisect_at_rising_targets
    "halving uniform whole 200 4 small": (12, 12, 12, "optimal", 200),
    # route_unsplit, from the LPT rule
    "routing two_tier whole 15 21 brief": (1, 1, 1, "optimal", 15),
    # route_unsplit
    "routing two_tier whole 15 48 large": (8, 8, 8, "optimal", 15),
    # route_unsplit
    "routing two_tier whole 40 88 large": (61, 56, 56, "feasible", 40),
    # route_unsplit, by tabu search
    "routing two_tier whole 90 2 small": (15, 15, 15, "optimal", 90),
    # solve_by_milp
    "milp two_tier whole 30 30 small": (70, 69, 69.999991, "optimal", 30),
    # route_by_column_generation
    "multi_commodity clos free 25 0 small": (4, 4, 4, "optimal", 25),
    # split_on_clos
    "multi_commodity clos free 60 16 small": (4.6666667, 4.6666667, 4.6666667, "optimal", 62),
    # minimise_subflows_by_milp
    "multi_commodity mesh free 8 1 small": (0.8, 0.8, 0.8, "optimal", 11),
    # route_unsplit
    "routing budget equal 30 2 large": (1, 1, 1, "optimal", 30),
    # solve_milp_if_small
    "routing budget equal 6 2 small": (2.3333333, 2, 2.3333333, "optimal", 9),
    # bisect_within_subflow_budget
    "routing budget free 12 16 large": (4.3359375, 4.1666667, 4.1666667, "feasible", 17),
    # split_equally
    "routing fat_tree equal 6 3 small": (8.5, 8.5, 8.5, "optimal", 10),
    # split_overloaded_flows
    "routing fat_tree free 6 2 small": (2, 2, 2, "optimal", 17),
    # start_coloured
    "routing per_target whole 100 2 large": (34, 33, 33, "feasible", 100),
    # tighten_each_step
    "routing per_target whole 100 3 large": (26, 18, 18, "feasible", 100),
    # solve_cpsat
    "routing per_target whole 24 1 small": (4, 4, 4, "optimal", 24),
    # solve_flow_lp
    "routing pins whole 30 2 large": (3, 3, 3, "optimal", 30),
    # route_unsplit
    "routing two_tier free 12 7 large": (28, 28, 28, "optimal", 12),
    # split_overloaded_flows
    "routing two_tier free 150 0 large": (56.666667, 56.666667, 56.666667, "optimal", 152),
    # split_overloaded_flows
    "routing two_tier free 8 2 small": (6.6666667, 6.6666667, 6.6666667, "optimal", 10),
    # bisect_spines
    "halving uniform free 12 6 large": (1.6666667, 1.6666667, 1.6666667, "optimal", 16),
    # split_by_lp_shares
    "halving uniform free 30 12 large": (1.6666667, 1.6666667, 1.6666667, "optimal", 43),
}


@repeated("case", PINNED, quick=[1, 9, 16, 20, 27, 28, 33, 36, 47], in_ci=ALL)
def test_search_is_no_worse(case, monkeypatch):
    """Objective, bounds and status are kept; only a faster plan may have more subflows."""
    method, family, splitting, flows, seed, effort = case.split()
    # Some stages give themselves a few seconds even if the run has no time limit.
    monkeypatch.setattr(Run, "remaining", lambda run: None)
    for limit in ZEROED_LIMITS[effort]:
        monkeypatch.setattr(f"planner.solvers.flow_splitting.search.{limit}", 0)
    instance = seeded_instance(family, splitting, int(flows), int(seed))
    result = search_quality(method, instance, Run(Budget(workers=1)))
    pinned = Quality(*PINNED[case])
    assert result.objective <= pinned.objective * (1 + TOLERANCE)
    assert result.certified_bound >= pinned.certified_bound * (1 - TOLERANCE)
    assert result.bound >= pinned.bound * (1 - TOLERANCE)
    assert result.status in (pinned.status, "optimal")
    if result.objective >= pinned.objective * (1 - TOLERANCE):
        assert result.subflows <= pinned.subflows


@pytest.mark.parametrize(
    ("seed", "milp_choices", "changed"),
    [(1, 0, 0), (2, step_repair.MAX_MILP_CHOICES, 6)],
    ids=["try_heuristics", "solve_milp"],
)
def test_replanning_is_no_worse(seed, milp_choices, changed, monkeypatch):
    """Making a greedy plan optimal changes no more subflows than are pinned."""
    monkeypatch.setattr(Run, "remaining", lambda run: None)
    monkeypatch.setattr(step_repair, "MAX_MILP_CHOICES", milp_choices)
    instance = seeded_instance("two_tier", "free", 8, seed)
    previous = lpt.solve(instance, Run()).plan
    answer = solve_with_fewest_changes(instance, Run(previous=previous))
    assert answer.objective == pytest.approx(answer.certificate.value)
    assert changes(previous, answer.plan) <= changed


def test_equal_splits_continue_from_a_better_unsplit_routing():
    """Splits that are worse than the single paths give way to those."""
    (state,) = start_search(seeded_instance("mesh", "equal", 20, 0).view, Run()).states
    exact_paths.route_initially(state)
    equal_paths.bound_by_lp(state)
    equal_paths.split_over_lp_paths(state)
    state.equal_splits.restore([(0,)] * len(state.flows))
    assert state.equal_splits.utilisation() > state.single_paths.utilisation()

    equal_paths.split_single_paths(state)
    assert state.equal_splits.utilisation() <= state.single_paths.utilisation()
