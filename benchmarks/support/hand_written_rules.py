"""Instances with a rule, each beside the model that a practitioner would write for it."""

import itertools
import warnings
from typing import Any

import cvxpy as cp
import networkx as nx
import numpy as np
from scipy import optimize, sparse

import planner as pl

REGIONS = ("us", "eu", "ap", "sa")
WORKERS_PER_REGION = 50
TOTAL_RATE = 1000.0
EGRESS_RATE = 4.0
FLAKY_NODE = 3


def regions() -> dict[str, Any]:
    """Return 200 workers in four regions, each of which has a limit on its egress."""
    graph = nx.Graph()
    for seed, region in enumerate(REGIONS):
        local = nx.random_regular_graph(4, WORKERS_PER_REGION, seed=seed)
        graph.add_edges_from((f"{region}{a}", f"{region}{b}") for a, b in local.edges)
    for (a, b), gateway in itertools.product(itertools.combinations(REGIONS, 2), range(3)):
        graph.add_edge(f"{a}{gateway}", f"{b}{gateway}")

    rules = [
        {
            "name": region,
            "sum": "rate",
            "where": {"worker": f"{region}*", "peer": {"not": f"{region}*"}},
            "at_most": EGRESS_RATE,
        }
        for region in REGIONS
    ]
    return {
        "problem": "gossip_rates",
        "topology": {"kind": "graph", "edges": [list(edge) for edge in graph.edges]},
        "objective": "fastest_mixing",
        "budget": {"total": TOTAL_RATE},
        "constraints": rules,
    }


def gossip_rates(instance: dict[str, Any], seconds: float) -> np.ndarray | None:
    """Return the rates of the SDP in CVXPY and SCS, scaled down until they meet every limit."""
    edges = instance["topology"]["edges"]
    graph = nx.Graph(edges)
    incidence = nx.incidence_matrix(graph, edgelist=edges, oriented=True)
    leaves = [[(a[:2] == region) != (b[:2] == region) for a, b in edges] for region in REGIONS]
    rows = np.vstack([np.ones(len(edges)) / TOTAL_RATE, np.array(leaves) / EGRESS_RATE])

    rates, connectivity = cp.Variable(len(edges), nonneg=True), cp.Variable()
    laplacian = incidence @ cp.diag(rates) @ incidence.T
    projection = np.eye(len(graph)) - 1 / len(graph)
    limits = [laplacian >> connectivity * projection, rows @ rates <= 1]
    with warnings.catch_warnings(action="ignore"):  # SCS warns when its time runs out.
        cp.Problem(cp.Maximize(connectivity), limits).solve(cp.SCS, time_limit_secs=seconds)

    if rates.value is None:
        return None
    return np.asarray(rates.value / (rows @ rates.value).max())


def expert_map(instance: pl.Instance, seconds: float) -> np.ndarray | None:
    """Return the map of one ILP per layer in HiGHS, with greedy replica counts and mean loads."""
    view = instance.view
    layers = [_layer(view, loads, seconds / view.layers) for loads in view.profile.loads]
    return None if any(layer is None for layer in layers) else np.array(layers)


def _layer(view: Any, loads: np.ndarray, seconds: float) -> np.ndarray | None:
    replicas = np.ones(view.experts)
    for _ in range(view.slots_per_layer - view.experts):
        replicas[np.argmax(loads / replicas)] += 1

    # The columns are the binaries [GPU, expert], and then the peak load.
    gpus, experts = sparse.eye_array(view.gpus), sparse.eye_array(view.experts)
    is_elsewhere = (view.node_of_gpu != FLAKY_NODE)[None].astype(float)
    shares = (loads / replicas / loads.sum())[None]
    blocks = [
        (sparse.kron(gpus, np.ones((1, view.experts))), 0, view.slots, view.slots),
        (sparse.kron(np.ones((1, view.gpus)), experts), 0, replicas, replicas),
        (sparse.kron(is_elsewhere, experts), 0, 1, np.inf),
        (sparse.kron(gpus, shares), -1, -np.inf, 0),
    ]
    rows = [
        optimize.LinearConstraint(
            sparse.hstack([matrix, np.full((matrix.shape[0], 1), peak)]), lower, upper
        )
        for matrix, peak, lower, upper in blocks
    ]

    cost = np.append(np.zeros(view.gpus * view.experts), 1)
    found = optimize.milp(
        cost, constraints=rows, integrality=1 - cost, bounds=(0, 1), options={"time_limit": seconds}
    )
    return None if found.x is None else np.flatnonzero(found.x[:-1] > 0.5) % view.experts
