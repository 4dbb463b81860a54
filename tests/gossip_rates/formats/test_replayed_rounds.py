"""Laws for rounds of matchings: the answer and the export's warning hold when the file is run."""

import json
import random

import networkx as nx
import numpy as np
import pytest
from repeats import repeated

import planner as pl
from planner.results.performance import headline_parts, with_performance
from planner.solvers.gossip_rates.search.rounds import cycle

ROUNDS = {"problem": "gossip_rates", "objective": "fastest_mixing", "budget": {"matching": True}}
MISSED = "misses the plan's time to agree"


def racks(seed):
    """Return racks on a ring of slower links, with the `seconds` that 1 GB takes on each link."""
    rng = random.Random(seed)
    graph = nx.connected_caveman_graph(rng.randint(2, 4), rng.randint(4, 5))
    seconds = {edge: rng.choice([0.25, 0.25, 0.25, 1.0]) for edge in graph.edges}
    nx.set_edge_attributes(graph, seconds, "seconds")
    return graph


def question(graph):
    edges = [
        {"a": f"w{a}", "b": f"w{b}", "bandwidth": f"{1 / seconds} GB/s"}
        for a, b, seconds in graph.edges(data="seconds", default=1.0)
    ]
    return ROUNDS | {"message_size": "1 GB", "topology": {"kind": "graph", "edges": edges}}


def run_export(result, graph, folder, **options):
    """Run the export slot by slot, and return the seconds until every start agrees."""
    (file,) = pl.export(result, "gossip-schedule", folder / "slots.json", options=options)
    slots = json.loads(file.read_bytes())["slots"]
    models, seconds = np.eye(len(graph)), 0.0
    while True:
        for slot in slots:
            pairs = [(int(a[1:]), int(b[1:])) for a, b in slot]
            for a, b in pairs:
                models[a] = models[b] = (models[a] + models[b]) / 2
            seconds += max(graph.edges[pair].get("seconds", 1.0) for pair in pairs)
            if np.linalg.norm(models - models.mean(axis=0), 2) <= 1e-3:
                return seconds


@repeated("seed", range(40), quick=[2], in_ci=8)
def test_the_stated_gain_equals_that_of_replaying_the_exported_schedules(seed, tmp_path, caplog):
    graph = racks(seed)
    result = pl.solve(question(graph))
    planned = run_export(result, graph, tmp_path)
    assert (MISSED in caplog.text) == (planned > result.metrics["consensus_time"])

    uniform = run_export(pl.solve(question(graph), "uniform"), graph, tmp_path)
    assert result.performance.gain == pytest.approx(uniform / planned)
    if greedy := headline_parts(result).alternative:
        assert greedy.figure == pytest.approx(run_export(result, graph, tmp_path, pairs="greedy"))
        assert 1.1 * greedy.figure <= min(planned, uniform)
        assert result.headline.startswith("Use greedy pairs")
        assert not result.performance.baseline.is_advised
    else:
        assert ("faster than with uniform" in result.headline) == (uniform >= 1.1 * planned)
        assert result.headline.startswith("Use uniform rates") == (planned > 1.1 * uniform)


@repeated(
    ("graph", "is_met"),
    [(nx.star_graph(12), False), (nx.barbell_graph(8, 0), True)],
    quick=1,
    in_ci=2,
)
def test_the_export_meets_the_time_or_says_that_it_does_not(graph, is_met, tmp_path, caplog):
    """A barbell has many rare matchings, and a star is slower in a cycle than in random order."""
    result = pl.solve(question(graph))
    assert (run_export(result, graph, tmp_path) <= result.metrics["consensus_time"]) == is_met
    assert (MISSED in caplog.text) != is_met


def test_a_replay_keeps_the_budget():
    """Two workers agree after one exchange, for which the budget needs ten time units."""
    instance = pl.load(
        ROUNDS | {"topology": nx.path_graph(2), "budget": {"matching": True, "total": 0.1}}
    )
    slots = cycle.periodic_schedule(pl.solve(instance, "uniform").plan)
    assert cycle.replayed_time(instance, slots) == pytest.approx(10)


def test_without_a_replay_the_gain_is_for_random_matchings(monkeypatch, tmp_path, caplog):
    monkeypatch.setattr(cycle, "MAX_NODES", 4)
    result = pl.solve(question(nx.lollipop_graph(4, 2)))
    assert "if matchings are drawn at random, the workers agree" in result.headline
    pl.export(result, "gossip-schedule", tmp_path / "slots.csv")
    assert "too large to replay" in caplog.text


@pytest.mark.parametrize(("min_rate", "rounds"), [(0.3, 3), (0.4, 2), (0.5, 2)])
def test_slow_links_get_their_own_round_only_within_the_minimum_rates(min_rate, rounds, tmp_path):
    """A third round shortens the cycle from 2 s to 1.2 s, but leaves each link a rate of 1/3."""
    graph = nx.path_graph(5)
    nx.add_path(graph, [1, 2, 3], seconds=0.1)
    limited = question(graph)
    limited["topology"]["edges"][0]["min_rate"] = min_rate

    uniform = pl.solve(limited, "uniform")
    assert not uniform.violations
    assert len(uniform.plan.share) == rounds
    (baseline,) = headline_parts(pl.solve(limited)).baselines
    assert baseline.figure == pytest.approx(run_export(uniform, graph, tmp_path))


def test_infeasible_uniform_rates_are_not_replayed():
    """A star of three links needs three rounds, which leaves each link a rate of 1/3."""
    limited = question(nx.star_graph(3))
    limited["topology"]["edges"][0]["min_rate"] = 0.4
    assert pl.solve(limited, "uniform").violations
    assert headline_parts(pl.solve(limited)).compared is None


def regions(seed):
    """Return cliques of five on a ring of slow links, each of which has two workers to itself."""
    rng = random.Random(seed)
    count = rng.randint(3, 5)
    edges = [(a, b, 0.01) for a, b in nx.caveman_graph(count, 5).edges]
    for region in range(count):
        following = (region + 1) % count
        edges += [(5 * region + port, 5 * following + 2 + port, 1.0) for port in (0, 1)]
    rng.shuffle(edges)
    graph = nx.Graph()
    graph.add_weighted_edges_from(edges, "seconds")
    return graph


@repeated("seed", range(20), quick=1, in_ci=5)
def test_uniform_rates_cross_all_slow_links_in_one_round(seed, tmp_path):
    """A clique of five needs five rounds, and the slow links form one matching."""
    result = pl.solve(question(regions(seed)), "uniform")
    (file,) = pl.export(result, "gossip-schedule", tmp_path / "slots.json", options={"length": 6})
    schedule = json.loads(file.read_bytes())
    crossing = [{int(a[1:]) // 5 != int(b[1:]) // 5 for a, b in slot} for slot in schedule["slots"]]
    assert crossing == [{False}] * 5 + [{True}]
    assert set(schedule["times"]) == {1}


@repeated("seed", range(20), quick=0, in_ci=3)
def test_rounds_between_regions_have_no_noise_and_a_fair_baseline(seed, tmp_path):
    graph = regions(seed)
    result = pl.solve(question(graph))
    assert result.plan.share.min() > 1e-8

    uniform = run_export(pl.solve(question(graph), "uniform"), graph, tmp_path)
    assert result.performance.gain == pytest.approx(uniform / run_export(result, graph, tmp_path))


@pytest.mark.exhaustive
def test_advised_uniform_rates_state_their_time_and_the_rejected_export_warns(tmp_path, caplog):
    graph = regions(0)
    rejected = with_performance(pl.solve(question(graph)))
    assert rejected.headline.startswith("Use uniform rates")
    pl.export(rejected, "gossip-schedule", tmp_path / "slots.json")
    assert "Prefer uniform rates" in caplog.text

    uniform = pl.solve(question(graph), "uniform")
    seconds = run_export(uniform, graph, tmp_path)
    assert f"this plan, replayed {seconds:.3g} s" in " ".join(str(uniform).split())


def test_fast_links_get_no_round_of_their_own_if_they_fit_beside_slow_ones():
    """Nine slow links among five workers need five rounds, one of which can take the tenth."""
    graph = nx.complete_graph(5)
    graph.add_edge(3, 4, seconds=0.25)
    assert len(pl.solve(question(graph), "uniform").plan.share) == 5


def test_rounds_under_a_budget_are_exported_as_a_schedule():
    budget = {"matching": True, "total": 0.5}
    result = pl.solve(ROUNDS | {"topology": nx.cycle_graph(4), "budget": budget})
    assert headline_parts(result).exports == ["gossip-schedule"]


def test_rounds_are_not_advised_for_links_of_unequal_speed(tmp_path, caplog):
    result = pl.solve(question(racks(2)) | {"budget": {"node": 1}})
    pl.export(result, "gossip-schedule", tmp_path / "slots.json")
    assert "slowest link of each slot" in caplog.text
    assert "budget.matching" not in caplog.text
