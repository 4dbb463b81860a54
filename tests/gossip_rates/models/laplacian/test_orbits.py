"""Spectral values from one solve per edge orbit, against closed forms and the dense inverse."""

import itertools
from math import comb

import networkx as nx
import numpy as np
import pytest

import planner as pl
from planner.models.gossip_rates.laplacian import symmetries
from planner.models.gossip_rates.laplacian.matrices import laplacian, pseudo_inverse
from planner.models.gossip_rates.laplacian.resistances import by_orbit

HEAD = {"problem": "gossip_rates", "schema_version": 1, "name": "x"}


def torus(*sides):
    """Return the edges of a torus and the dimension of each."""
    place = np.arange(np.prod(sides)).reshape(sides)
    pairs = [np.stack([place, np.roll(place, 1, axis)], -1).reshape(-1, 2) for axis in range(3)]
    return np.sort(np.concatenate(pairs), axis=1), np.repeat(np.arange(3), place.size)


@pytest.mark.parametrize("rates", [(1, 1, 1), (1, 2, 5)])
def test_orbits_stand_for_all_edges(rates):
    """A torus with one rate per dimension has three orbits, which give the exact values."""
    ends, dimension = torus(4, 5, 6)
    rate = np.array(rates, dtype=float)[dimension]
    matrix, inverse = laplacian(120, ends, rate), pseudo_inverse(120, ends, rate)
    column = inverse[ends[:, 0]] - inverse[ends[:, 1]]
    resistance = column[np.arange(len(ends)), ends[:, 0]] - column[np.arange(len(ends)), ends[:, 1]]
    assert len(np.unique(symmetries.orbits(120, ends, rate).edge)) == 3
    assert by_orbit.resistances(matrix, ends, rate) == pytest.approx(resistance, rel=1e-12)
    assert by_orbit.sensitivities(matrix, ends, rate) == pytest.approx(
        (column**2).sum(axis=1), rel=1e-12
    )
    assert by_orbit.trace(matrix, ends, rate) == pytest.approx(np.trace(inverse), rel=1e-12)


def test_one_different_rate_reduces_the_symmetry():
    """A hypercube with one edge of another rate is symmetric around that edge alone."""
    graph = nx.convert_node_labels_to_integers(nx.hypercube_graph(6))
    ends = np.sort(np.array(graph.edges), axis=1)
    rate = np.ones(len(ends))
    rate[17] = 1 + 1e-9
    found = symmetries.orbits(64, ends, rate)
    assert (found.edge == found.edge[17]).sum() == 1
    inverse = pseudo_inverse(64, ends, rate)
    i, j = ends.T
    exact = inverse[i, i] + inverse[j, j] - 2 * inverse[i, j]
    assert by_orbit.resistances(laplacian(64, ends, rate), ends, rate) == pytest.approx(exact)


def test_classes_are_those_of_all_automorphisms():
    """On small random networks no class joins edges that no automorphism maps to each other."""
    for seed, nodes in itertools.product(range(12), (5, 6)):
        graph = nx.gnp_random_graph(nodes, 0.6, seed=seed)
        if not nx.is_connected(graph):
            continue
        ends, label = np.sort(np.array(graph.edges), axis=1), {}
        maps = nx.isomorphism.GraphMatcher(graph, graph).isomorphisms_iter()
        for image in maps:
            for a, b in graph.edges:
                label.setdefault((a, b), set()).add(tuple(sorted((image[a], image[b]))))
        found = symmetries.orbits(nodes, ends, np.ones(len(ends)))
        for e, f in itertools.combinations(range(len(ends)), 2):
            if found is not None and found.edge[e] == found.edge[f]:
                assert tuple(ends[f].tolist()) in label[tuple(ends[e].tolist())]


@pytest.mark.exhaustive
def test_a_large_hypercube_is_evaluated_by_symmetry():
    """Factorising it would take minutes, and its values have closed forms."""
    topology = {"kind": "family", "family": "hypercube", "size": [13]}
    nodes, edges = 2**13, 13 * 2**12
    result = pl.solve({**HEAD, "topology": topology, "objective": "fewest_messages"})
    assert result.status == "optimal"
    assert result.value == pytest.approx(np.sqrt((nodes - 1) * edges / 2), rel=1e-9)
    result = pl.solve({**HEAD, "topology": topology, "objective": "total_resistance"})
    total = nodes * edges * sum(comb(13, k) / (2 * k) for k in range(1, 14))
    assert result.value == pytest.approx(total, rel=1e-9)
    assert result.bound == pytest.approx(total, rel=1e-9)


@pytest.mark.parametrize(("nodes", "is_taken"), [(121, True), (122, False)])
def test_too_many_edge_classes_are_detected_from_node_classes(nodes, is_taken):
    """Reflection pairs the edges of a path: 60 classes are accepted, and 61 are not."""
    path = pl.load({**HEAD, "topology": {"kind": "family", "family": "path", "size": [nodes]}})
    (method,) = (each for each in pl.methods("gossip_rates") if each.name == "orbits")
    reason = method.refuses(path)
    assert reason is None if is_taken else "at least 61 classes" in reason
