"""The row "one peer per round" holds in an independent replay of the export that it leads to."""

import itertools
import json

import networkx as nx
import numpy as np
import pytest
from answer_text import said
from repeats import ALL, repeated
from suggestions import settings_in

import planner as pl
from planner.formats.applicable import main_export
from planner.results.performance import headline_parts


def weights(graph, *overrides):
    """Solve for the weights of a graph on which each exchange takes half a second."""
    graph = nx.convert_node_labels_to_integers(graph)
    nodes = [f"w{node}" for node in graph]
    edges = [{"a": nodes[a], "b": nodes[b]} for a, b in graph.edges]
    data = {"problem": "gossip_rates", "algorithm": "dsgd", "message_size": "1 GB"}
    data["topology"] = {"nodes": nodes, "edges": edges, "bandwidth": "2 GB/s"}
    return pl.solve(data, overrides=overrides)


def rounds_to_agree(schedule, norm):
    """Run a schedule until this norm of the workers' deviations has fallen to a thousandth."""
    nodes = schedule["nodes"]
    deviation = np.eye(len(nodes)) - 1 / len(nodes)
    target = 1e-3 * np.linalg.norm(deviation, norm)
    slots = itertools.cycle(schedule["slots"])
    rounds = 0
    while np.linalg.norm(deviation, norm) > target:
        for pair in next(slots):
            ranks = [nodes.index(name) for name in pair]
            deviation[ranks] = deviation[ranks].mean(axis=0)
        rounds += 1
    return rounds


@repeated(
    ("graph", "overrides"),
    [
        (nx.petersen_graph(), []),
        (nx.cycle_graph(12), ["algorithm=gradient_tracking", "min_eigenvalue=0"]),
        (nx.cycle_graph(8), ["topology.edges[0].max_rate=0", "topology.edges[0].latency=9 s"]),
        (nx.hypercube_graph(4), ["budget.node=2"]),
        (nx.circulant_graph(12, [1, 2, 4]), ["algorithm=dimat"]),
    ],
    quick=1,
    in_ci=ALL,
)
def test_the_printed_settings_give_the_stated_rounds_and_times(graph, overrides, tmp_path):
    result = weights(graph, *overrides)
    wording = headline_parts(result)
    row = wording.alternative
    assert wording.remark.endswith("--method uniform`.")
    assert "no need to change" not in said(result)
    assert "all-reduce is compared only if all pairs are linked" in said(result)

    result.save(tmp_path / "weights.json")
    paired = pl.solve(tmp_path / "weights.json", "uniform", overrides=settings_in(wording.remark))
    options = main_export(paired).options
    (file,) = pl.export(paired, "gossip-schedule", tmp_path / "slots.json", options=options)
    schedule = json.loads(file.read_bytes())

    rounds = rounds_to_agree(schedule, "fro")
    assert (row.figure, row.second) == pytest.approx((rounds / 2, rounds))
    worst_time = float(row.note.removesuffix(" s from the worst start") or row.figure)
    assert worst_time == rounds_to_agree(schedule, 2) / 2


@repeated("dimensions", [3, 7], quick=0, in_ci=ALL)
def test_a_hypercube_agrees_after_one_round_for_each_dimension(dimensions):
    row = headline_parts(weights(nx.hypercube_graph(dimensions))).alternative
    assert (row.second, row.note) == (dimensions, "")


@pytest.mark.parametrize("limit", ["min_eigenvalue=0.2", "budget.clock=1"])
def test_there_is_no_row_if_pairs_conflict_with_a_limit(limit):
    assert headline_parts(weights(nx.cycle_graph(4), limit)).alternative is None


def test_there_is_no_row_if_pairs_only_tie():
    result = weights(nx.complete_graph(2))
    assert headline_parts(result).alternative is None
    assert "all-reduce is compared only" not in said(result)
