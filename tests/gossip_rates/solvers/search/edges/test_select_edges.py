"""Edge selection: the published tree, and enumeration of all choices of small networks."""

import itertools
import json

import networkx as nx
import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.models.gossip_rates.proofs.spanning_trees import tree_search
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.search.edges import select_edges
from planner.solvers.gossip_rates.search.edges.branch_and_bound import EdgeBranchAndBound
from planner.solvers.gossip_rates.search.edges.heuristics import run_greedy
from planner.solvers.gossip_rates.search.edges.tree_packing import packed_trees

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x", "objective": "edge_selection"}


def choice(edges, nodes, count, fixed=()):
    """Return the data of an instance; edges are (a, b, rate)."""
    rows = []
    for a, b, rate in edges:
        row = {"a": f"node{a}", "b": f"node{b}", "max_rate": rate}
        rows.append({**row, "min_rate": rate} if (a, b) in fixed else row)
    topology = {"kind": "graph", "nodes": nodes, "edges": rows}
    return {**HEAD, "topology": topology, "budget": {"edges": count}}


def mixing(edges, nodes):
    """Return lambda_2 of weighted edges."""
    matrix = np.zeros((nodes, nodes))
    for a, b, rate in edges:
        matrix[[a, b], [a, b]] += rate
        matrix[[a, b], [b, a]] -= rate
    return float(np.linalg.eigvalsh(matrix)[1])


@pytest.mark.exhaustive
def test_choices_agree_with_enumeration():
    """On random networks with some edges there already, every choice is counted."""
    rng = np.random.default_rng(5)
    for _ in range(6):
        nodes = int(rng.integers(3, 6))
        network = nx.gnp_random_graph(nodes, 0.7, seed=int(rng.integers(1e9)))
        if not nx.is_connected(network):
            continue
        edges = [(a, b, float(rng.uniform(0.5, 10))) for a, b in network.edges]
        there = [edge for edge in edges if rng.random() < 0.25]
        rest = [edge for edge in edges if edge not in there]
        count = int(rng.integers(1, len(rest) + 1))
        picks = itertools.combinations(rest, count)
        best = max(mixing([*there, *pick], nodes) for pick in picks)
        data = choice(edges, nodes, count, {edge[:2] for edge in there})
        result = pl.solve(data, "select_edges")
        if best < 1e-9:
            assert (result.status, result.verified) == ("infeasible", True)
            assert result.why[0].code == "edges-too-few"
            continue
        assert result.value == pytest.approx(best, rel=1e-6)
        assert result.status == "optimal"
        assert result.bound >= best * (1 - 1e-9)


@repeated("nodes", [4, 5, 6], quick=2)
def test_best_tree_agrees_with_enumeration(nodes):
    rng = np.random.default_rng(0)
    for _ in range(2):
        network = nx.complete_graph(nodes)
        ends = np.array(list(network.edges))
        weight = rng.uniform(0.5, 10, len(ends)).tolist()
        edges = [(a, b, w) for (a, b), w in zip(ends.tolist(), weight, strict=True)]
        best = max(mixing(tree, nodes) for tree in itertools.combinations(edges, nodes - 1))
        view = pl.load(choice(edges, nodes, nodes - 1)).view
        search = tree_search(view, 0.0)
        search.run(view)
        assert search.complete
        assert search.cutoff == pytest.approx(best, rel=1e-8)


def test_selecting_too_many_edges_is_a_violation():
    data = choice([(0, 1, 1.0), (1, 2, 1.0), (0, 2, 1.0)], 3, 2)
    plan = {"kind": "rates", "rate": [1.0, 1.0, 1.0]}
    evaluation = pl.evaluate(pl.load(data), plan)
    assert "edges-over-count" in json.dumps(evaluation.model_dump(mode="json"))


@pytest.mark.slow
def test_a_tree_too_large_for_exact_search_has_a_bound_and_matches_or_beats_the_best_star():
    rng, nodes = np.random.default_rng(0), 36
    edges = [(a, b, float(rng.uniform(1, 10))) for a, b in itertools.combinations(range(nodes), 2)]
    stars = [[edge for edge in edges if centre in edge[:2]] for centre in range(nodes)]
    result = pl.solve(choice(edges, nodes, nodes - 1), "select_edges")
    assert not result.violations
    assert result.value >= max(mixing(star, nodes) for star in stars)
    assert result.value <= result.bound <= 20 * (1 + 1e-9)


def geometric(nodes, radius):
    """Return the edges of a random geometric network with rates from 1 to 10."""
    rng = np.random.default_rng(0)
    network = nx.random_geometric_graph(nodes, radius, seed=1)
    return [(a, b, float(rng.uniform(1, 10))) for a, b in network.edges]


@pytest.mark.exhaustive
@pytest.mark.parametrize(("nodes", "radius"), [(40, 0.35), (120, 0.22)])
@pytest.mark.parametrize("fixed", [0, 15])
def test_a_tree_is_reported_first_and_then_grown(nodes, radius, fixed):
    """Every plan is feasible and every bound holds; the run is stopped at its fourth plan."""
    edges = geometric(nodes, radius)
    instance = pl.load(choice(edges, nodes, nodes + 20, {edge[:2] for edge in edges[:fixed]}))
    reports = []

    def listen(progress, answer):
        if answer is not None and answer.plan is not None:
            reports.append((progress, answer.plan))
        if len(reports) == 4:
            run.stop()

    run = Run(listener=listen)
    best = pl.evaluate(instance, select_edges.solve(instance, run).plan).value
    assert np.count_nonzero(reports[0][1].rate) <= nodes - 1 + fixed
    assert best > 1.5 * reports[0][0].objective
    for progress, plan in reports:
        assert pl.evaluate(instance, plan).value == pytest.approx(progress.objective)
        assert progress.bound is None or progress.bound >= best


def test_growth_matches_a_plain_fiedler_greedy():
    """The reference adds one edge at a time, with dense eigenvectors."""
    view = pl.load(choice(geometric(120, 0.22), 120, 140)).view
    search = EdgeBranchAndBound(view, Run(), lambda found: None)
    run_greedy(search)
    taken = next(packed_trees(view, np.random.default_rng(0), lambda: True))
    incidence = np.eye(120)[view.ends[:, 0]] - np.eye(120)[view.ends[:, 1]]
    for _ in range(140 - 119):
        vector = np.linalg.eigh((incidence.T * view.max_rate * taken) @ incidence)[1][:, 1]
        taken[(view.max_rate * ~taken * (incidence @ vector) ** 2).argmax()] = True
    reference = np.linalg.eigvalsh((incidence.T * view.max_rate * taken) @ incidence)[1]
    assert search.best.sum() == 140
    assert search.connectivity >= reference * (1 - 1e-9)
