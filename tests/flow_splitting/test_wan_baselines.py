"""WANs: ECMP on shortest paths, by hop count or by OSPF's costs."""

import networkx as nx
import numpy as np
import pytest
from repeats import repeated
from small_wans import seeded, wan

import planner as pl
from planner.solvers.flow_splitting.baselines import equal_split


def ecmp_utilisations(instance, cost):
    """Follow each demand hop by hop, with integer costs; the fullest arc comes first."""
    network, flows = instance.view.network, instance.view.steps[0].flows
    graph = nx.MultiDiGraph()
    graph.add_weighted_edges_from(zip(network.tail, network.head, cost, strict=True))
    distance = nx.floyd_warshall_numpy(graph, range(network.nodes))
    load = np.zeros(len(cost))

    def send(node, target, size):
        is_shortest = cost + distance[network.head, target] == distance[node, target]
        arcs = np.flatnonzero(is_shortest & (network.tail == node))
        for arc in arcs:
            load[arc] += size / len(arcs)
            send(network.head[arc], target, size / len(arcs))

    for flow in zip(flows.source, flows.target, flows.size, strict=True):
        send(*flow)
    return sorted((load / network.rate).round(9), reverse=True)


@repeated("seed", range(40), quick=2, in_ci=12)
def test_the_ecmp_baseline_uses_the_better_of_hop_count_and_ospf_link_costs(seed, monkeypatch):
    monkeypatch.setattr(equal_split, "MAX_BATCH_ENTRIES", 80)
    instance = seeded(seed)
    ospf_cost = np.round(100e9 / 8 / instance.view.network.rate)
    by_hops = ecmp_utilisations(instance, np.ones_like(ospf_cost))
    by_ospf = ecmp_utilisations(instance, ospf_cost)
    baseline = pl.solve(instance, method="greedy_paths").performance.baseline
    assert baseline.value == pytest.approx(min(by_hops[0], by_ospf[0]))
    assert ("OSPF" in baseline.description) == (by_ospf < by_hops)
    assert pl.solve(instance, method=baseline.method).value == pytest.approx(baseline.value)


@pytest.mark.exhaustive
@pytest.mark.parametrize("splitting", ["free", "whole"])
def test_a_large_network_has_a_baseline(splitting):
    nodes = [f"n{number}" for number in range(1_100)]
    links = [(a, b, 100, 0) for a, b in nx.path_graph(nodes).edges]
    result = pl.solve(wan(links, [("n0", "n9", 0.1)] * 600, splitting))
    assert result.performance.baseline.value == pytest.approx(0.6)
    assert "mean_latency" not in result.metrics


@pytest.mark.parametrize("detour", ["400G", "200G"])
def test_beside_a_full_spur_the_baseline_is_the_igp_with_the_emptier_core(detour):
    """Hop counts fill the direct link to 90 %. OSPF takes the detour, or at 200G both paths."""
    rates = {"ab": "100G", "ac": detour, "cb": detour, "bs": "10G"}
    links = [{"a": a, "b": b, "rate": rate} for (a, b), rate in rates.items()]
    demands = [{"from": "a", "to": "b", "rate": "90G"}, {"from": "b", "to": "s", "rate": "9.5G"}]
    instance = pl.instance(
        "flow_splitting", topology={"links": links}, workload={"demands": demands}
    )
    result = pl.solve(instance)
    assert "ECMP under OSPF" in result.headline
    assert "instead of 90 %" not in result.headline
