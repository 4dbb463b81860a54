"""WANs: the least latency at the least utilisation."""

import networkx as nx
import numpy as np
import pytest
from repeats import repeated
from scipy.optimize import linprog
from small_wans import AROUND_A_SPUR, seeded, wan, without_bands

import planner as pl
from planner.models.flow_splitting.plans.graph_plans import arc_loads
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.common.trees import Paths
from planner.solvers.flow_splitting.search.graph import (
    latency,
    min_cost_flow,
    multi_commodity,
)
from planner.solvers.flow_splitting.search.graph.state import GraphState


def least_latency(instance, utilisation):
    """Solve the arc formulation, with a commodity for each demand."""
    network, flows = instance.view.network, instance.view.steps[0].flows
    node, share = np.eye(network.nodes), flows.size / flows.size.sum()
    return (
        linprog(
            np.kron(share, network.latency * 1e3),
            np.kron(flows.size, np.diag(1 / network.rate)),
            np.full(len(network.rate), utilisation),
            np.kron(np.eye(len(flows)), (node[network.head] - node[network.tail]).T),
            (node[flows.target] - node[flows.source]).ravel(),
        ).fun
        / 1e3
    )


# The spur fixes the utilisation at 80 %, so that any path from a to c is optimal.
TRIANGLE = [("a", "c", 100, 50), ("a", "b", 100, 2), ("b", "c", 100, 3), ("c", "spur", 10, 0)]


@repeated(
    ("splitting", "on_long_link"), [("whole", 32), ("free", 12), ("equal", 32)], quick=1, in_ci=3
)
def test_the_short_path_is_filled_up_to_the_utilisation(splitting, on_long_link):
    result = pl.solve(
        without_bands(wan(TRIANGLE, [("c", "spur", 8), ("a", "c", 60), ("a", "c", 32)], splitting))
    )
    assert result.is_optimal
    assert result.value == pytest.approx(0.8)
    milliseconds = (on_long_link * 50 + (92 - on_long_link) * 5) / 100
    assert result.metrics["mean_latency"] == pytest.approx(milliseconds / 1e3)
    assert f"{milliseconds:.0f} ms one way" in str(result)


@repeated(("splitting", "on_long_link"), [("free", 20), ("whole", 50)], quick=1, in_ci=2)
def test_no_link_is_overloaded_for_the_sake_of_latency(splitting, on_long_link):
    links = [*TRIANGLE[1:], ("a", "c", 400, 50)]
    result = pl.solve(without_bands(wan(links, AROUND_A_SPUR, splitting)))
    assert result.value == pytest.approx(2)
    milliseconds = (on_long_link * 50 + (120 - on_long_link) * 5) / 140
    assert result.metrics["mean_latency"] == pytest.approx(milliseconds / 1e3)


def test_equal_subflows_stay_on_distinct_paths():
    instance = wan(TRIANGLE, [("c", "spur", 8), ("a", "c", 16)], "equal")
    state = GraphState(instance.view, Run())
    state.submit_plan(
        Paths.from_lists([[6], [0], [2, 4]]).plan(np.array([0, 1, 1]), np.full(3, 1e9))
    )
    latency.minimise_latency(state)
    assert not pl.evaluate(instance, state.best).violations


@repeated("seed", range(100), quick=2, in_ci=12)
def test_the_latency_is_that_of_the_arc_formulation(seed, monkeypatch):
    if seed % 2:  # As on a large network, a master then holds only some of the paths.
        monkeypatch.setattr(min_cost_flow, "NEW_PATHS", 4)
        monkeypatch.setattr(min_cost_flow, "IDLE_PATHS", 12)
    instance = without_bands(seeded(seed))
    answer = multi_commodity.solve(instance, Run())
    result = pl.evaluate(instance, answer.plan)
    assert not result.violations
    assert result.value == pytest.approx(answer.certificate.value, rel=1e-9)
    network, plan = instance.view.network, answer.plan
    allowed = result.value
    if result.value > 1:  # No shorter routing has the same excess traffic.
        allowed = np.maximum(arc_loads(network, plan) / network.rate, 1)
    least = least_latency(instance, allowed)
    assert result.metrics["mean_latency"] == pytest.approx(least, rel=1.1e-3)


@pytest.mark.exhaustive
@pytest.mark.parametrize("splitting", ["whole", pytest.param("equal", marks=pytest.mark.slow)])
@repeated("seed", range(10), quick=3, in_ci=3)
def test_no_unsplit_flow_has_a_shorter_path_with_free_capacity(seed, splitting):
    instance = without_bands(seeded(seed, splitting, demands=6))
    result = pl.solve(instance)
    network, plan = instance.view.network, result.plan
    load = np.bincount(plan.arcs, plan.size.repeat(np.diff(plan.path_start)), len(network.rate))
    paths = np.split(plan.arcs, plan.path_start[1:-1])
    for subflow in np.flatnonzero(np.bincount(plan.flow)[plan.flow] == 1):
        path = paths[subflow]
        fits = load + plan.size[subflow] <= result.value * network.rate
        fits[path] = True
        graph = nx.MultiDiGraph()
        graph.add_weighted_edges_from(np.c_[network.tail, network.head, network.latency][fits])
        least = nx.dijkstra_path_length(graph, network.tail[path[0]], network.head[path[-1]])
        assert network.latency[path].sum() == pytest.approx(least)


@pytest.mark.exhaustive
@pytest.mark.parametrize("splitting", ["free", "whole"])
def test_a_pinned_flow_stays_on_its_path_despite_a_higher_latency(splitting):
    demands = [("c", "spur", 8), ("a", "c", 10), ("a", "c", 2)]
    result = pl.solve(wan(TRIANGLE, demands, splitting, pin={"flow1": ["a", "c"]}))
    assert result.metrics["mean_latency"] == pytest.approx((10 * 0.05 + 2 * 0.005) / 20)
    assert "ECMP" not in result.headline


@pytest.mark.exhaustive
def test_a_study_of_latencies_does_not_reuse_a_longer_path():
    axes = {"topology.links[0].latency": [f"{ms} ms" for ms in (1, *range(10, 73))]}
    run = pl.study(wan(TRIANGLE, [("c", "spur", 8), ("a", "c", 8)], "whole"), axes=axes).run(1)
    assert run.series("mean_latency").values[:2] == pytest.approx([0.0005, 0.0025])
