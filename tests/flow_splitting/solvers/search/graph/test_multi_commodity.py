"""Multi-commodity flow on graphs: value, proof and paths."""

import numpy as np
import pytest
from random_instances import flow_splitting as samples
from repeats import repeated
from small_graphs import arc_optimum, graph

from planner.models.flow_splitting import Instance
from planner.models.flow_splitting.proofs.enumeration import optimum
from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.common.trees import shortest_trees
from planner.solvers.flow_splitting.formulation.decomposition import FlowDecomposer
from planner.solvers.flow_splitting.search.graph import (
    multi_commodity,
)
from planner.solvers.flow_splitting.search.graph.demand import demand_of
from planner.solvers.flow_splitting.search.graph.flow_deviation import FlowDeviation
from planner.solvers.flow_splitting.search.graph.multi_commodity import refuses, solve


def test_square_with_unequal_rates(judge):
    """Rates 3 and 1 on two paths of a square: 4 units give utilisation 1, split 3 to 1."""
    instance = graph(4, [(0, 1, 3.0), (1, 3, 3.0), (0, 2, 1.0), (2, 3, 1.0)], [(0, 3, 4.0)])
    answer = solve(instance, Run())
    found, _ = judge(instance, answer)
    assert found.objective.value == pytest.approx(1.0, rel=1e-9)
    assert sorted(answer.plan.size.tolist()) == pytest.approx([1.0, 3.0], rel=1e-9)


def test_two_parallel_links_carry_half_of_the_traffic_each(judge):
    instance = graph(2, [(0, 1, 1.0), (0, 1, 1.0)], [(0, 1, 1.0)])
    found, _ = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(0.5, rel=1e-9)


@pytest.mark.exhaustive
@repeated("unit", [1e-6, 3e10], quick=(1,))
def test_value_scales_with_the_units(judge, unit):
    """Rates and sizes of any magnitude give the same relative precision."""
    rng = np.random.default_rng(1)
    links = [(a, b, unit * rng.choice([1.0, 2.5, 10.0])) for a in range(7) for b in range(a)]
    flows = [(a, b, unit * rng.random()) for a in range(7) for b in range(7) if a != b]
    instance = graph(7, links, flows)
    found, bound = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(bound.bounds["max_utilisation"], rel=1e-9)


def test_shortest_of_equally_good_paths(judge):
    """Where the bottleneck is elsewhere, traffic takes no detour."""
    ring = [(0, 1, 9.0), (1, 2, 9.0), (2, 3, 9.0), (3, 0, 9.0), (4, 0, 1.0)]
    instance = graph(5, ring, [(4, 0, 1.0), (0, 1, 1.0)])
    answer = solve(instance, Run())
    judge(instance, answer)
    assert np.diff(answer.plan.path_start).tolist() == [1, 1]


def test_a_stopped_run_keeps_shortest_paths_and_a_bound(judge):
    instance = graph(3, [(0, 1, 1.0), (1, 2, 1.0), (0, 2, 1.0)], [(0, 2, 2.0)])
    answer = solve(instance, Run(Budget(time_limit=5.0), elapsed=6.0))
    found, bound = judge(instance, answer)
    assert answer.stopped_by == "time"
    assert found.objective.value == pytest.approx(2.0, rel=1e-12)
    assert found.metrics["split_flows"] == 0
    assert bound.bounds["max_utilisation"] > 0


def test_unreachable_target_is_infeasible():
    instance = graph(3, [(0, 1, 1.0)], [(0, 2, 1.0)])
    assert solve(instance, Run()).infeasible


def test_refuses_fabrics_and_unsplittable_flows_and_names_other_methods(on_fabric):
    fabric = on_fabric(leaves=2, spines=2, demands={"uniform": 1.0})
    pair = graph(2, [(0, 1, 1.0)], [(0, 1, 1.0)])
    data = pair.data()
    data["workload"]["splitting"] = "whole"
    whole = Instance.model_validate(data, context={"normalised": True})
    assert "routing" in refuses(fabric)
    assert "exact_paths" in refuses(whole)
    assert refuses(pair) is None


def test_path_decomposition_removes_cycles():
    links = [(0, 1, 1.0), (1, 2, 1.0), (2, 3, 1.0)]
    network = graph(4, links, [(0, 3, 1.0)]).view.network
    amount = np.zeros(6)
    forward = [
        int(np.flatnonzero((network.tail == a) & (network.head == a + 1))[0]) for a in range(3)
    ]
    back = int(np.flatnonzero((network.tail == 2) & (network.head == 1))[0])
    amount[forward] = 1.0
    # A circle 1 -> 2 -> 1 that is busier than the path itself.
    amount[forward[1]] += 5.0
    amount[back] += 5.0
    paths = FlowDecomposer(network, 0, amount).take(3, 1.0)
    assert [(path.arcs, path.size) for path in paths] == [(tuple(forward), 1.0)]


def grid(side, size=1.0):
    """Return a square grid of equal links in which every node sends to every other."""
    nodes = side * side
    across = [(n, n + 1, 1.0) for n in range(nodes) if (n + 1) % side]
    down = [(n, n + side, 1.0) for n in range(nodes - side)]
    pairs = [(a, b) for a in range(nodes) for b in range(nodes) if a != b]
    return graph(nodes, across + down, [(a, b, size * (1 + (a * b) % 5)) for a, b in pairs])


def test_a_grid_matches_the_arc_lp_with_few_split_flows(judge):
    instance = grid(5)
    found, bound = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(arc_optimum(instance), rel=1e-7)
    assert found.objective.value == pytest.approx(bound.bounds["max_utilisation"], rel=1e-9)
    assert found.metrics["parts"] <= 600 + 80


@repeated("seed", range(6), quick=1, in_ci=2)
def test_small_graphs_match_the_arc_lp(judge, seed):
    rng = np.random.default_rng(seed)
    nodes = int(rng.integers(4, 9))
    links = [(int(rng.integers(0, a)), a, float(rng.choice([1, 2.5, 10]))) for a in range(1, nodes)]
    links += [(a, b, 1.0) for a in range(nodes) for b in range(a) if rng.random() < 0.3]
    ends = [rng.choice(nodes, 2, replace=False).tolist() for _ in range(15)]
    instance = graph(nodes, links, [(a, b, float(rng.integers(1, 20))) for a, b in ends])
    found, _ = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(arc_optimum(instance), rel=1e-7)


def test_flow_deviation_leaves_a_gap_below_20_percent(judge):
    view = grid(6).view
    demand = demand_of(view.network, view.steps[0].traffic)
    length = np.ones(len(view.network.rate))
    distance, trees = shortest_trees(view.network, demand.sources, length)
    start = trees.flow(demand.amount).sum(axis=0).max()
    deviation = FlowDeviation(demand, trees, demand.bound(distance, length), length)
    assert sum(1 for _ in deviation.sweeps()) > 0
    assert deviation.value < start
    assert deviation.value / deviation.bound < 1.2
    plan = deviation.plan()
    load = np.bincount(plan.arc, plan.size)
    assert load.max() == pytest.approx(deviation.value, rel=1e-9)


def test_stop_during_column_generation_keeps_plan_and_bound(judge):
    """A run stopped after its first report has a plan of its own and a metric bound."""
    instance = grid(6)
    run = Run()
    run.listener = lambda progress, answer: run.stop() if progress.phase != "start" else None
    answer = solve(instance, run)
    found, bound = judge(instance, answer)
    assert answer.stopped_by == "interrupt"
    assert 0 < bound.bounds["max_utilisation"] < found.objective.value


def test_trees_hold_shortest_paths():
    """Distances, loads and paths of trees agree with each other."""
    view = grid(4).view
    network = view.network
    length = np.random.default_rng(0).random(len(network.rate))
    demand = demand_of(network, view.steps[0].traffic)
    distance, trees = shortest_trees(network, demand.sources, length)
    place = np.flatnonzero(demand.amount)
    paths = trees.paths(place)
    by_path = np.add.reduceat(length[paths.arcs], paths.start[:-1])
    assert by_path == pytest.approx(distance.ravel()[place], rel=1e-12)
    assert by_path == pytest.approx(trees.lengths(length)[place], rel=1e-12)
    amount = demand.amount.ravel()[place]
    load = np.bincount(paths.arcs, amount[paths.path_of_arc], len(network.rate))
    assert load == pytest.approx(trees.flow(demand.amount).sum(axis=0), rel=1e-12)
    assert (network.tail[paths.arcs[paths.start[:-1]]] == demand.sources[place // 16]).all()
    assert (network.head[paths.arcs[paths.start[1:] - 1]] == place % 16).all()


@pytest.mark.exhaustive
@repeated("count", [120, 400], quick=1)
def test_random_graphs_reach_their_optimum(count, judge):
    taken = 0
    for seed in range(count):
        data = samples.draw(np.random.default_rng(seed)) | {"pin": {}}
        instance = Instance.model_validate(data, context={"normalised": True})
        if refuses(instance) is not None:
            continue
        found, bound = judge(instance, multi_commodity.solve(instance, Run()))
        value, best = found.objective.value, optimum(instance)
        assert value == pytest.approx(bound.bounds[found.objective.name], rel=1e-9)
        assert best is None or value == pytest.approx(best, rel=1e-7)
        taken += 1
    assert taken >= count // 20


def test_lp_duals_prove_the_only_routing_of_a_tree_optimal(judge):
    instance = graph(10, [(2, 3, 2.0), (2, 4, 2.0), (3, 9, 3.0)], [(3, 2, 1.0)])
    found, bound = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(0.5, rel=1e-12)
    assert bound.bounds["max_utilisation"] == pytest.approx(0.5, rel=1e-9)


@pytest.mark.exhaustive
def test_fast_arcs_beside_slow_ones(judge):
    """Entries of 1e-9 on arcs that are never busy do not blur the shares on those that are."""
    fast = 1e8
    links = [
        (0, 1, 3 * fast), (1, 2, 1.0), (1, 3, fast), (0, 4, 1.0), (4, 5, 3 * fast), (5, 6, fast),
        (6, 7, 1.0), (6, 8, fast), (1, 9, 1.0), (3, 10, 1.0), (1, 11, fast), (1, 0, 3 * fast),
        (9, 6, 1.0), (2, 8, 3 * fast), (4, 6, 1.0),
    ]  # fmt: skip
    arcs = [
        {"from": "node4", "to": "node8", "rate": 3 * fast},
        {"from": "node6", "to": "node0", "rate": fast},
    ]
    flows = [
        (1, 2, 1.0000001), (1, 2, 1.00001), (0, 2, 1.0000001), (11, 9, 1.0), (7, 0, 1.0),
        (1, 2, 1.0000001), (6, 8, 1.0000001), (11, 9, 1.0), (1, 2, 1.0), (6, 8, 1.0),
        (1, 10, 1.0000001), (0, 7, 1.0), (4, 3, 1.0000001), (6, 9, 1.0), (5, 2, 1.0),
        (5, 11, 1.0000001), (9, 11, 1.0), (1, 2, 1.00001),
    ]  # fmt: skip
    instance = graph(12, links, flows, arcs=arcs)
    found, bound = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(bound.bounds["max_utilisation"], rel=1e-9)
