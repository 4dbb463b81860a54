"""Minimising the subflows of splittable flows on graphs, against brute force."""

import itertools

import networkx as nx
import numpy as np
import pytest
from scipy.optimize import linprog

import planner as pl
from planner.solvers.contract import Run
from planner.solvers.flow_splitting.search.graph.multi_commodity import solve


def directed(nodes, arcs, flows):
    """Return a graph of arcs (from, to, rate) with flows (from, to, size)."""
    rows = [{"from": f"node{a}", "to": f"node{b}", "rate": rate} for a, b, rate in arcs]
    listed = [{"from": f"node{a}", "to": f"node{b}", "size": size} for a, b, size in flows]
    head = {"problem": "flow_splitting", "schema_version": 1, "name": "x", "units": "normalised"}
    topology = {"kind": "graph", "nodes": nodes, "arcs": rows}
    return {**head, "topology": topology, "workload": {"flows": listed}}


def fewest(arcs, flows, utilisation):
    """Return the size of the smallest set of paths that carries all flows at a utilisation."""
    graph = nx.MultiDiGraph([(a, b, k) for k, (a, b, _) in enumerate(arcs)])
    choices = [
        (number, [key for _, _, key in path])
        for number, (a, b, _) in enumerate(flows)
        for path in nx.all_simple_edge_paths(graph, a, b)
    ]
    load, whole = np.zeros((len(arcs), len(choices))), np.zeros((len(flows), len(choices)))
    for place, (number, path) in enumerate(choices):
        load[path, place] = flows[number][2]
        whole[number, place] = 1
    room = np.array([rate for *_, rate in arcs]) * utilisation * (1 + 1e-9)
    for count in range(len(flows), len(choices) + 1):
        for taken in map(list, itertools.combinations(range(len(choices)), count)):
            rows = whole[:, taken]
            if (
                rows.any(axis=1).all()
                and not linprog(
                    np.zeros(count), load[:, taken], room, rows, np.ones(len(flows))
                ).status
            ):
                return count
    return None


def test_a_flow_is_split_only_once_where_that_suffices(judge):
    arcs = [(1, 2, 3.0), (1, 2, 0.5), (2, 0, 1.0), (2, 0, 1.0)]
    instance = pl.load(directed(3, arcs, [(1, 0, 2.0)]))
    found, bound = judge(instance, solve(instance, Run()))
    assert found.objective.value == pytest.approx(1)
    assert found.metrics["parts"] == bound.bounds["parts"] == 2


@pytest.mark.exhaustive
def test_no_plan_with_the_same_utilisation_has_fewer_subflows(judge):
    rng, seen = np.random.default_rng(0), 0
    while seen < 60:
        nodes = int(rng.integers(3, 5))
        arcs = [
            (*rng.choice(nodes, 2, replace=False).tolist(), float(rng.choice([0.5, 1, 2, 3])))
            for _ in range(int(rng.integers(3, 8)))
        ]
        flows = [
            (*rng.choice(nodes, 2, replace=False).tolist(), float(rng.integers(1, 4)))
            for _ in range(int(rng.integers(1, 4)))
        ]
        graph = nx.DiGraph([(a, b) for a, b, _ in arcs])
        graph.add_nodes_from(range(nodes))
        if not all(nx.has_path(graph, a, b) for a, b, _ in flows):
            continue
        seen += 1
        instance = pl.load(directed(nodes, arcs, flows))
        found, _ = judge(instance, solve(instance, Run()))
        assert found.metrics["parts"] == fewest(arcs, flows, found.objective.value)
