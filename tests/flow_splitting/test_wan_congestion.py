"""WANs: the least utilisation and excess traffic, with split and unsplit demands."""

import csv
import itertools
from collections import Counter

import networkx as nx
import numpy as np
import pytest
from repeats import repeated
from small_wans import AROUND_A_SPUR, DETOUR, least_excess, overloaded, wan, without_bands

import planner as pl
from planner.models.flow_splitting.plans.graph_plans import arc_loads
from planner.solvers.contract import Budget, Run
from planner.solvers.flow_splitting.search.graph import (
    exact_paths,
    greedy_paths,
    latency,
    min_cost_flow,
    multi_commodity,
)
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting
from planner.solvers.flow_splitting.search.graph.state import GraphState, route_on_shortest_paths


@repeated("seed", range(40), quick=2, in_ci=10)
def test_the_excess_traffic_is_that_of_the_arc_formulation(seed, monkeypatch):
    if seed % 4 > 1:  # As on a large network, a master then holds only some of the paths.
        monkeypatch.setattr(min_cost_flow, "NEW_PATHS", 8)
        monkeypatch.setattr(min_cost_flow, "IDLE_PATHS", 24)
    instance = without_bands(overloaded(seed, has_latency=seed % 2))
    answer = multi_commodity.solve(instance, Run())
    result = pl.evaluate(instance, answer.plan)
    assert not result.violations
    assert result.value == pytest.approx(answer.certificate.value, rel=1e-9)
    least = least_excess(instance, result.value)
    assert result.metrics["excess_traffic"] == pytest.approx(least, rel=2e-3)


@pytest.mark.parametrize(
    ("splitting", "threshold", "direct", "congested"),
    [("free", 0.3, 0.44, 4), ("free", 0.5, 0.5, 1), ("free", 0.7, 0.7, 1), ("whole", 0.5, 0.5, 1)],
)
def test_a_full_spur_does_not_fill_the_core(splitting, threshold, direct, congested):
    links = [("a", "c", 100, 5), ("a", "b", 100, 3), ("b", "c", 100, 3), ("c", "spur", 10, 1)]
    instance = wan(links, [("c", "spur", 9.5), ("a", "c", 50), ("a", "c", 35)], splitting)
    result = pl.solve(instance, overrides={"workload.congestion_threshold": threshold})
    network = instance.view.network
    assert result.value == pytest.approx(0.95)
    assert arc_loads(network, result.plan)[0] / network.rate[0] == pytest.approx(direct)
    assert result.metrics["congested_arcs"] == congested


@pytest.mark.parametrize("residue", [1e-16, 1e-17, 1e-19])
def test_a_rounding_residue_overloads_no_further_link(residue):
    """Only the spur must be overloaded: the two ways around the ring carry 20 Gbit/s."""
    ring = [
        ("a", "b", 7),
        ("b", "c", 7),
        ("c", "d", 5),
        ("d", "e", 6),
        ("e", "f", 5),
        ("f", "a", 6),
    ]
    links = [(a, b, 10, ms) for a, b, ms in [*ring, ("spur", "a", 3)]]
    result = pl.solve(wan(links, [("a", "c", residue), ("spur", "c", 13)]))
    assert result.value == pytest.approx(1.3)
    assert result.metrics["excess_traffic"] == pytest.approx(3e9 / 8)


def test_one_bit_per_second_is_no_residue_and_takes_the_fastest_path():
    links = [("a", "c", 10, 30), ("a", "b", 10, 1), ("b", "c", 10, 2), ("c", "spur", 10, 1)]
    result = pl.solve(wan(links, [("a", "c", 1e-9), ("c", "spur", 8)]))
    assert pl.export(result, "plan-csv")["path"].tolist() == ["a>b>c", "c>spur"]


def test_only_the_default_search_limits_its_work_on_congestion(monkeypatch):
    monkeypatch.setattr(latency, "BAND_WORK", 1)
    instance = pl.load(
        overloaded(0, rates=(100, 200)), overrides=["workload.congestion_threshold=0"]
    )
    costs = []
    for is_default in (True, False):
        state = GraphState(instance.view, Run(Budget(is_default_effort=is_default)))
        multi_commodity.route_by_column_generation(state)
        latency.minimise_latency(state)
        load, arc_costs = arc_loads(state.network, state.best), latency._arc_costs(state)
        costs.append(load.sum() + arc_costs.penalty(load).sum())
        assert state.objective == pytest.approx(state.bound)
    assert costs[0] > costs[1]


@pytest.mark.parametrize("kind", ["plan-csv", "qp-table"])
@repeated("seed", range(20), quick=1, in_ci=4)
def test_the_exported_paths_and_lanes_give_the_planned_utilisation(seed, kind, tmp_path):
    rng = np.random.default_rng(seed)
    rates = {pair: rng.choice([10, 40, 100], 2).tolist() for pair in ("ab", "bc", "cd", "ad")}
    links = [(*pair, rate, 0) for pair, bundle in rates.items() for rate in bundle]
    demands = [(*rng.permutation(list("abcd"))[:2].tolist(), rng.integers(5, 30)) for _ in range(6)]
    result = pl.solve(wan(links, demands, "whole" if seed % 2 else "free"))

    (file,) = pl.export(result, kind, tmp_path / "paths.csv")
    utilisation = Counter()
    for row in csv.DictReader(file.read_text().splitlines()):
        hops = itertools.pairwise(row["path"].split(">"))
        for hop, lane in zip(hops, row["lanes"].split(">"), strict=True):
            rate = rates["".join(sorted(hop))][int(lane)] * 1e9 / 8
            utilisation[hop, lane] += float(row["bytes_per_second"]) / rate
    assert max(utilisation.values()) == pytest.approx(result.value)


def test_a_demand_is_split_for_less_excess_although_one_path_has_the_least_utilisation():
    instance = wan(DETOUR, [("c", "spur", 20), ("a", "c", 150)])
    assert pl.solve(instance).metrics["excess_traffic"] == pytest.approx(10e9 / 8)
    assert greedy_paths.report_initial_plan(instance, Run()) is None  # The LP runs in the worker.


@repeated("splitting", ["whole", "equal"], quick=1, in_ci=2)
@repeated("seed", range(20), quick=2, in_ci=6)
def test_no_single_flow_can_move_to_lower_the_excess_traffic(seed, splitting):
    instance = without_bands(overloaded(seed, splitting, nodes=6, has_latency=seed % 2))
    network, state = instance.view.network, GraphState(instance.view, Run())
    route_on_shortest_paths(state)
    peak = state.objective
    latency.minimise_latency(state)
    assert state.objective <= peak * (1 + 1e-9)

    plan, arcs = state.best, np.arange(len(network.rate))
    load = arc_loads(network, plan)
    for size, path in zip(plan.size, np.split(plan.arcs, plan.path_start[1:-1]), strict=True):
        with_flow = load + size * ~np.isin(arcs, path)
        added = (with_flow - network.rate).clip(0, size)
        graph = nx.MultiDiGraph()
        fits = with_flow <= peak * network.rate * (1 + 1e-12)
        graph.add_weighted_edges_from(np.c_[network.tail, network.head, added][fits])
        least = nx.dijkstra_path_length(graph, network.tail[path[0]], network.head[path[-1]])
        assert added[path].sum() <= least + 0.01 * size


@pytest.mark.exhaustive
def test_convex_costs_reach_the_bound_where_bottleneck_paths_do_not(monkeypatch):
    rng = np.random.default_rng(3)
    graph = nx.connected_watts_strogatz_graph(16, 4, 0.3, seed=3)
    links = [(f"n{a}", f"n{b}", rng.choice([100, 100, 400]), 0) for a, b in graph.edges]
    pairs = [(a, b) for a in graph for b in graph if a != b and rng.random() < 0.4]
    demands = [(f"n{a}", f"n{b}", rng.integers(5, 50)) for a, b in pairs]
    view = wan(links, demands, "whole").view

    def searched():
        state = GraphState(view, Run())
        for stage in (exact_paths.route_initially, *exact_paths.SPARSE_STAGES):
            stage(state)
        exact_paths.ruin_and_recreate(state)
        return state.objective / state.bound

    assert searched() > 1.02
    monkeypatch.setattr(exact_paths, "MAX_MILP_VARIABLES", 0)
    assert searched() == pytest.approx(1)


@pytest.mark.parametrize(("pin", "hops"), [({}, 1), ({"flow0": ["a", "b", "c"]}, 2)])
def test_convex_costs_do_not_move_a_flow_off_its_pin(pin, hops):
    view = wan(DETOUR, [("a", "c", 70)], "whole", pin=pin).view
    routing = SinglePathRouting(view.network, view.steps[0].flows)
    routing.reinsert([0], 1.0, np.random.default_rng(0))
    assert len(routing.paths[0]) == hops


def test_flows_are_placed_by_decreasing_size():
    flows = wan(DETOUR, [("a", "c", 5), ("c", "spur", 20), ("c", "a", 7)]).view.steps[0].flows
    assert flows.largest_first == [1, 2, 0]


@repeated("seed", range(6), quick=1, in_ci=3)
def test_the_heuristics_do_not_depend_on_the_order_of_the_demands(seed):
    given = overloaded(seed, "whole", nodes=6, has_latency=False)
    pairs = given.data()["workload"]["demands"]["pairs"]
    loads = []
    for instance in (given, pl.load(given, overrides={"workload.demands.pairs": pairs[::-1]})):
        state = GraphState(instance.view, Run())
        exact_paths.route_initially(state)
        exact_paths.ruin_and_recreate(state)
        loads.append(arc_loads(instance.view.network, state.single_paths.plan()))
    assert loads[0] == pytest.approx(loads[1])


@pytest.mark.exhaustive
def test_a_study_does_not_reuse_a_plan_with_more_excess_traffic():
    axes = {"topology.links[0].rate": [f"{rate}G" for rate in (200, *range(70, 133))]}
    run = pl.study(wan(DETOUR, AROUND_A_SPUR, "whole"), axes=axes).run(1)
    assert run.series("excess_traffic").values[:2] == pytest.approx([10e9 / 8] * 2)


@repeated("seed", range(10), quick=1, in_ci=3)
def test_only_more_than_the_default_effort_runs_the_milp_on_subflows(seed, monkeypatch):
    instance, calls = overloaded(seed, nodes=6, rates=(1_000, 4_000)), []
    monkeypatch.setattr(
        multi_commodity, "with_fewer_subflows", lambda plan, *_: calls.append(plan) or plan
    )
    default = multi_commodity.solve(instance, Run(Budget(is_default_effort=True)))
    assert not calls
    assert multi_commodity.solve(instance, Run()).objective == default.objective
    assert calls
