"""Equal splits on graphs: never worse than unsplit routing, and optimal on small graphs."""

import numpy as np
import pytest
from repeats import repeated
from small_graphs import graph

from planner.models.flow_splitting.proofs.bounds import best_simple_proof
from planner.models.flow_splitting.proofs.enumeration import optimum
from planner.solvers.contract import Budget, Run, first_fit
from planner.solvers.flow_splitting import METHODS
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph import (
    equal_heuristics,
    equal_paths,
    exact_paths,
    greedy_paths,
)
from planner.solvers.flow_splitting.search.graph.equal_milp import EqualSplitMilp
from planner.solvers.flow_splitting.search.graph.equal_routing import EqualSplitRouting
from planner.solvers.flow_splitting.search.graph.flow_lp import bound_by_column_generation
from planner.solvers.flow_splitting.search.graph.path_set import MAX_LP_PATHS, PathSet
from planner.solvers.flow_splitting.search.graph.paths_plan import utilisation
from planner.solvers.flow_splitting.search.graph.state import GraphState


def build(nodes, links, flows, splitting="equal"):
    """Return a graph whose flows are cut equally; links are (a, b, rate)."""
    return graph(nodes, links, flows, splitting)


def random_graph(rng, nodes=None):
    """Return a connected graph of random rates, some links parallel, with a few flows."""
    nodes = int(rng.integers(2, 7)) if nodes is None else nodes
    ends = [(node, int(rng.integers(0, node))) for node in range(1, nodes)]
    more = rng.integers(0, nodes, (int(rng.integers(0, 5)), 2)).tolist()
    ends += [(a, b) for a, b in more if a != b]
    links = [(a, b, float(rng.integers(1, 4))) for a, b in ends]
    pairs = [rng.choice(nodes, 2, replace=False).tolist() for _ in range(rng.integers(1, 6))]
    return build(nodes, links, [(a, b, float(rng.integers(1, 5))) for a, b in pairs])


@pytest.fixture
def grid():
    """Return a grid of 4 x 4 nodes with unequal flows between random nodes."""
    rng = np.random.default_rng(1)
    links = [(4 * r + c, 4 * r + c + 1, 1.0) for r in range(4) for c in range(3)]
    links += [(4 * r + c, 4 * r + c + 4, 1.0) for r in range(3) for c in range(4)]
    pairs = [rng.choice(16, 2, replace=False).tolist() for _ in range(12)]
    return build(16, links, [(a, b, float(rng.integers(1, 9))) for a, b in pairs])


def test_one_flow_is_split_equally_over_three_parallel_links(judge):
    instance = build(2, [(0, 1, 1.0)] * 3, [(0, 1, 1.0)])
    assert first_fit(METHODS, instance).method == "equal_paths"
    found, bound = judge(instance, equal_paths.solve(instance, Run()))
    assert found.objective.value == pytest.approx(1 / 3, rel=1e-12)
    assert bound.bounds["max_utilisation"] == pytest.approx(1 / 3, rel=1e-12)
    assert found.metrics["parts"] == 3


@repeated("seed", range(20), quick=2, in_ci=7)
def test_small_graphs_reach_and_prove_the_enumerated_optimum(seed, judge):
    instance = random_graph(np.random.default_rng(seed))
    best = optimum(instance)
    found, bound = judge(instance, equal_paths.solve(instance, Run()))
    assert best is not None
    assert found.objective.value == pytest.approx(best, rel=1e-9)
    assert bound.bounds["max_utilisation"] == pytest.approx(best, rel=1e-9)


def test_the_single_path_milp_gives_no_bound_for_splits():
    """Three flows on two links take 2 unsplit, but 1.5 if one is halved."""
    state = GraphState(build(2, [(0, 1, 1.0)] * 2, [(0, 1, 1.0)] * 3).view, Run())
    exact_paths.route_initially(state)
    exact_paths.improve_by_brief_milp(state, state.run)
    assert state.objective == pytest.approx(2)
    assert state.bound == pytest.approx(1.5)


def test_the_ilp_alone_reaches_the_optimum_from_a_bad_start():
    for seed in range(8):
        instance = random_graph(np.random.default_rng(100 + seed))
        paths = PathSet(instance.view.network, instance.view.steps[0].traffic)
        paths.complete()
        routing = EqualSplitRouting(instance.view.steps[0].traffic, paths)
        equal_heuristics.split_greedily(routing, Run(Budget(time_limit=1.0), elapsed=2.0))
        bound = best_simple_proof(instance.view, instance.view.steps[0]).value
        programme, best = EqualSplitMilp(routing, bound), optimum(instance)
        outcome = programme.solve(Run())
        routing.restore(programme.splits(outcome.values))
        assert paths.is_complete
        assert len(outcome.values) == programme.columns
        assert routing.utilisation() == pytest.approx(best, rel=1e-6)
        assert programme.bound(outcome) <= best


@pytest.mark.exhaustive
def test_equal_splits_beat_unsplit_longest_first_on_grids(grid, judge, monkeypatch):
    monkeypatch.setattr(equal_paths, "PATIENCE", 5)
    whole, _ = judge(grid, greedy_paths.solve(grid, Run()))
    found, bound = judge(grid, equal_paths.solve(grid, Run()))
    assert found.objective.value < 0.9 * whole.objective.value
    assert bound.bounds["max_utilisation"] > 0.75 * found.objective.value


def test_a_run_without_time_keeps_longest_first(grid, judge):
    answer = equal_paths.solve(grid, Run(Budget(time_limit=1.0), elapsed=2.0))
    found, _ = judge(grid, answer)
    assert answer.stopped_by == "time"
    assert found.metrics["split_flows"] == 0


def test_only_the_flow_that_needs_it_is_split(judge):
    links = [(0, 1, 1.0), (0, 1, 1.0), (2, 3, 4.0), (2, 3, 4.0), (1, 2, 9.0)]
    instance = build(4, links, [(0, 1, 4.0), (2, 3, 3.0)])
    found, _ = judge(instance, equal_paths.solve(instance, Run()))
    assert found.objective.value == pytest.approx(2.0)
    assert found.metrics["parts"] == 3


def test_ruin_and_recreate_leaves_time_to_reduce_subflows(grid, monkeypatch):
    left, saved = [], []

    def recreate(routing, floor, run, rng, tries):
        left.append(run.remaining())
        return iter(())

    monkeypatch.setattr(equal_paths, "MAX_VARIABLES", 0)
    monkeypatch.setattr(equal_heuristics, "recreate", recreate)
    monkeypatch.setattr(equal_heuristics, "reduce_subflows", lambda routing, run: saved.append(run))
    equal_paths.solve(grid, Run(Budget(time_limit=1000.0)))
    assert left[0] < 950.0
    assert len(saved) == 1


def test_incremental_loads_match_recomputation(grid):
    flows = grid.view.steps[0].traffic
    paths = PathSet(grid.view.network, flows)
    rng = np.random.default_rng(0)
    state = GraphState(grid.view, Run())
    bound_by_column_generation(state)
    paths.add_master(state.master)
    routing = EqualSplitRouting(flows, paths)
    equal_heuristics.split_greedily(routing, Run())
    for _ in equal_heuristics.recreate(routing, 0.0, Run(), rng, 10):
        pass
    equal_heuristics.bisect_on_utilisation(routing, routing.utilisation() / 2, Run())
    equal_heuristics.reduce_subflows(routing, Run())
    plan = routing.plan()
    counted = utilisation(grid.view.network, plan)
    assert routing.utilisation() == pytest.approx(counted, rel=1e-9)
    assert sum(map(len, routing.chosen)) == len(plan.flow)


def test_candidate_paths_of_a_pair_are_distinct_and_limited():
    instance = build(2, [(0, 1, 1.0)] * 40, [(0, 1, 1.0)])
    paths = PathSet(instance.view.network, instance.view.steps[0].traffic)
    arcs = np.repeat(np.flatnonzero(instance.view.network.tail == 0), 2)
    paths.add(np.zeros(len(arcs), dtype=np.int64), Paths(np.arange(len(arcs) + 1), arcs))
    assert len(paths.paths[0]) == len(set(paths.paths[0])) == MAX_LP_PATHS
    paths.complete()
    assert not paths.is_complete


@pytest.mark.parametrize(
    ("splitting", "named"), [("whole", "`exact_paths`"), ("free", "`multi_commodity`")]
)
def test_other_splittings_are_refused(splitting, named):
    """The refusal names the method that takes the instance."""
    instance = build(2, [(0, 1, 1.0)], [(0, 1, 1.0)], splitting)
    assert named in equal_paths.refuses(instance)


def test_unreachable_target_is_infeasible():
    instance = build(3, [(0, 1, 1.0)], [(0, 2, 1.0)])
    assert equal_paths.solve(instance, Run()).infeasible
