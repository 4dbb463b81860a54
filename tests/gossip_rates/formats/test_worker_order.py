"""A schedule pairs the workers of the user's links, in whatever order the file names them."""

import json
import random

import networkx as nx
import pytest

import planner as pl


@pytest.mark.parametrize("algorithm", ["dsgd", "a2cid2"])
@pytest.mark.parametrize("seed", range(5))
def test_a_schedule_has_the_links_of_a_tree_with_shuffled_workers(algorithm, seed, tmp_path):
    """Every link of a tree is needed, so the schedule has all of them and no other pair."""
    names = [str(rank) for rank in random.Random(seed).sample(range(6), 6)]
    links = [(names[a], names[b]) for a, b in nx.random_labeled_tree(6, seed=seed).edges]
    topology = {"kind": "graph", "nodes": names, "edges": [{"a": a, "b": b} for a, b in links]}
    result = pl.solve({"problem": "gossip_rates", "topology": topology, "algorithm": algorithm})

    (file,) = pl.export(result, "gossip-schedule", tmp_path / "schedule.json")
    schedule = json.loads(file.read_text(encoding="utf-8"))
    assert schedule["nodes"] == sorted(names)
    pairs = {frozenset(pair) for slot in schedule["slots"] for pair in slot}
    assert pairs == set(map(frozenset, links))
