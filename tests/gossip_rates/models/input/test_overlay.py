"""Complete overlays: every pair of workers exchanges over a path of physical links."""

import networkx as nx
import numpy as np
import pytest

import planner as pl
from planner.models.base.errors import InputError
from planner.models.gossip_rates.input.overlay import overlay_edges

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "overlay": "complete"}


def network(nodes, edges, **more):
    """Return the data of an instance whose edges are (a, b, latency in ms, rate in Gbit/s)."""
    listed = [
        {"a": f"node{a}", "b": f"node{b}", "latency": f"{ms} ms", "bandwidth": f"{rate} Gbit/s"}
        for a, b, ms, rate in edges
    ]
    topology = {"kind": "graph", "nodes": nodes, "edges": listed}
    return {**HEAD, "topology": topology, "message_size": "1 Gbit", "budget": {"node": 1}} | {
        "objective": "gradient_rate",
        **more,
    }


def durations(data):
    """Return how long an exchange of each pair takes."""
    view = pl.load(data).view
    return {tuple(ends): view.duration[e] for e, ends in enumerate(view.ends.tolist())}


@pytest.mark.parametrize("duplex", ["full", "half"])
def test_pairs_take_the_path_of_least_latency(duplex):
    """Latencies add up, and the bandwidth is the path's minimum divided by its hop count."""
    rng = np.random.default_rng(3)
    for _ in range(5):
        graph = nx.gnp_random_graph(9, 0.4, seed=int(rng.integers(1e9)))
        if not nx.is_connected(graph):
            continue
        for _, _, link in graph.edges(data=True):
            link |= {"ms": float(rng.uniform(1, 9)), "rate": float(rng.uniform(1, 40))}
        edges = [(a, b, link["ms"], link["rate"]) for a, b, link in graph.edges(data=True)]
        found = durations(network(9, edges, duplex=duplex))
        assert len(found) == 36
        for (a, b), seconds in found.items():
            way = nx.shortest_path(graph, a, b, weight="ms")
            links = [graph.edges[pair] for pair in nx.utils.pairwise(way)]
            rate = min(link["rate"] for link in links) / len(links)
            ways = 2 if duplex == "half" else 1
            assert seconds == pytest.approx(sum(link["ms"] for link in links) / 1e3 + ways / rate)


def test_latency_ties_go_to_the_path_with_fewer_hops():
    found = durations(network(3, [(0, 1, 1, 10), (1, 2, 1, 10), (0, 2, 2, 10)]))
    assert found[0, 2] == pytest.approx(0.102)
    found = durations(network(4, [(0, 1, 0, 8), (1, 2, 0, 8), (2, 3, 0, 4), (3, 0, 0, 8)]))
    assert found[0, 2] in (pytest.approx(2 / 8), pytest.approx(2 / 4))
    assert found[0, 3] == pytest.approx(1 / 8)


def test_hops_are_counted_beside_a_link_a_million_times_slower():
    leaves = [(2, k, 0.001, 10) for k in range(3, 40)]
    found = durations(network(40, [(0, 1, 1e6, 10), (1, 2, 0, 10), *leaves]))
    assert found[0, 39] - 1000 == pytest.approx(0.3, abs=1e-5)
    assert found[3, 39] == pytest.approx(0.2, abs=1e-5)


def test_a_nic_limits_only_the_paths_that_end_at_it():
    data = network(3, [(0, 1, 0, 10), (1, 2, 0, 10)])
    data["topology"]["workers"] = [{"node": "node1", "nic_rate": "1 Gbit/s"}]
    found = durations(data)
    assert found == {(0, 1): pytest.approx(1), (0, 2): pytest.approx(0.2), (1, 2): pytest.approx(1)}


def test_costs_add_up_where_links_have_them():
    """A message between two workers costs 1, or the sum of what the links on its path cost."""
    data = network(3, [(0, 1, 0, 10), (1, 2, 0, 10)])
    assert pl.load(data).view.cost.tolist() == [1, 1, 1]
    data["topology"]["edges"][0]["cost"] = 2.5
    assert pl.load(data).view.cost.tolist() == [2.5, 3.5, 1]


def test_the_overlay_of_a_grid_has_the_optimum_of_a_complete_graph():
    topology = {"kind": "family", "family": "grid", "size": [4, 4]}
    result = pl.solve({**HEAD, "topology": topology})
    assert result.value == pytest.approx(15 / np.sqrt(2))
    assert result.bound == pytest.approx(result.value, rel=1e-6)
    physical = {"topology": {**topology, "bandwidth": "1 Gbit/s"}, "message_size": "1 Gbit"}
    limits = {"budget": {"node": 1}, "objective": "fastest_mixing"}
    complete = pl.solve({**HEAD, **physical, **limits})
    given = pl.solve({**HEAD, **physical, **limits, "overlay": "given"})
    assert complete.bound_source == "certificate"
    assert complete.value > given.bound


def test_disconnected_components_stay_disconnected():
    result = pl.solve(network(4, [(0, 1, 0, 10), (2, 3, 0, 10)]))
    assert result.status == "infeasible"
    assert "node2" in result.why[0].where


def test_an_overlay_refuses_per_link_rates_and_too_many_workers():
    data = network(3, [(0, 1, 0, 10), (1, 2, 0, 10)])
    data["topology"]["edges"][0]["max_rate"] = 0
    with pytest.raises(InputError) as error:
        pl.load(data)
    assert [found.code for found in error.value.findings] == ["overlay-rate"]
    topology = {"kind": "family", "family": "path", "size": [1001]}
    with pytest.raises(InputError) as error:
        pl.load({**HEAD, "topology": topology})
    assert [found.code for found in error.value.findings] == ["overlay-size"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("middle", [["p", "q"], ["q", "p"]])
def test_latency_ties_go_to_the_cheaper_path(middle):
    """The path of cost 2 is taken in any order of the nodes, which gives 4/35 by hand."""
    edges = [{"a": "w", "b": "p", "cost": 1}, {"a": "p", "b": "e", "cost": 1}]
    edges += [{"a": "w", "b": "q", "cost": 10}, {"a": "q", "b": "e", "cost": 10}]
    for listed in (edges, edges[::-1]):
        topology = {"kind": "graph", "nodes": ["w", *middle, "e"], "edges": listed}
        result = pl.solve({**HEAD, "objective": "fastest_mixing", "topology": topology})
        assert result.value == pytest.approx(4 / 35, rel=1e-6)


def test_paths_do_not_depend_on_the_order_of_nodes():
    """The links have few distinct values, so that paths tie."""
    rng = np.random.default_rng(8)
    for _ in range(20):
        graph = nx.gnm_random_graph(9, 16, seed=int(rng.integers(1e9)))
        ends = np.array(graph.edges)
        columns = {
            "latency": rng.integers(0, 3, len(ends)).astype(float),
            "cost": rng.integers(1, 3, len(ends)).astype(float),
            "bandwidth": rng.integers(1, 4, len(ends)).astype(float),
        }
        turn = rng.permutation(9)
        first, second = overlay_edges(9, ends, columns), overlay_edges(9, turn[ends], columns)
        pairs = np.sort(turn[first["ends"]], axis=1)
        order = np.lexsort(pairs.T[::-1])
        assert np.array_equal(pairs[order], second["ends"])
        for name in columns:
            assert np.allclose(first[name][order], second[name], rtol=1e-12)
