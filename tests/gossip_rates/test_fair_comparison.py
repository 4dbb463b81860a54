"""Gossip is compared in time: with uniform rounds, and with weights on fewer links."""

import json
import re
import shlex

import networkx as nx
import numpy as np
import pytest
from answer_text import said
from click.testing import CliRunner
from repeats import ALL, repeated

import planner as pl
from planner.cli.main import main
from planner.solvers.gossip_rates.common.matchings.edge_colouring import colour_edges
from planner.solvers.gossip_rates.search.edges.fewer_links import _subgraphs, weights_on

HEAD = {"problem": "gossip_rates", "message_size": "125 MB"}  # 0.1 s at 10 Gbit/s.


def family(name, size, **more):
    topology = {"kind": "family", "family": name, "size": size, "bandwidth": "10 Gbit/s"}
    return {**HEAD, "topology": topology, **more}


def rounds(name, size, objective="fastest_mixing"):
    return pl.solve(family(name, size, objective=objective, budget={"matching": True}))


def ring_with_chords(**more):
    edges = [{"a": f"w{a}", "b": f"w{(a + 1) % 8}"} for a in range(8)]
    edges += [{"a": f"w{a}", "b": f"w{a + 4}", "bandwidth": "1 Gbit/s"} for a in (0, 2)]
    return {**HEAD, "topology": {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges}, **more}


def test_a_bipartite_graph_gets_no_spare_colour():
    for seed in range(10):
        ends = np.array(nx.bipartite.random_graph(7, 9, 0.5, seed=seed).edges)
        ends = np.random.default_rng(seed).permutation(ends)
        colour = colour_edges(16, ends)
        assert colour.max() + 1 == np.bincount(ends.ravel()).max()
        assert all(np.bincount(ends[colour == k].ravel()).max() == 1 for k in set(colour))


@pytest.mark.parametrize("objective", ["fastest_mixing", "gradient_rate"])
@repeated(
    ("name", "size"),
    [("cycle", 5), ("cycle", 16), ("torus", [4, 4]), ("torus", [3, 3]), ("hypercube", 4)],
    quick=1,
    in_ci=ALL,
)
def test_a_uniform_plan_claims_no_gain_over_uniform_rates(name, size, objective):
    baseline = rounds(name, size, objective).performance.baseline
    assert baseline.is_tie or baseline.gain < 1


def test_a_hypercube_agrees_after_one_round_per_dimension():
    assert rounds("hypercube", 3).performance.baseline.planned == pytest.approx(0.3)


@pytest.mark.exhaustive
def test_the_first_next_command_gives_the_advised_plan_on_fewer_links(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ring.json").write_text(json.dumps(ring_with_chords(algorithm="dsgd")))
    answer = CliRunner().invoke(main, ["solve", "ring.json"])
    assert answer.stdout.startswith("Average over only 8 of the 10 links: the workers then agree")

    arguments = shlex.split(re.search("next: planner (.*)", answer.stderr)[1])
    assert "fewer_links" in arguments
    assert "advised" not in CliRunner().invoke(main, arguments).stdout
    advised = json.loads((tmp_path / "ring.result.json").read_text())["performance"]["baseline"]
    metrics = json.loads((tmp_path / arguments[-1]).read_text())["metrics"]
    assert metrics["consensus_time"] == advised["value"] == pytest.approx(22 * 2 * 0.1)
    assert pl.verify(arguments[-1])


def test_a_still_faster_all_reduce_is_advised_instead_of_fewer_links():
    result = pl.solve(ring_with_chords(algorithm="dsgd", overlay="complete"), "metropolis")
    assert result.headline.startswith("Use an all-reduce")
    assert result.performance.baseline.method == "fewer_links"
    assert not result.performance.baseline.is_advised


def test_the_method_metropolis_gives_the_degree_based_rates_of_the_answer():
    data = ring_with_chords(objective="fastest_mixing", budget={"node": 1})
    baseline = pl.solve(data).performance.baseline
    assert baseline.method == "metropolis"
    assert pl.solve(data, "metropolis").metrics["consensus_time"] == pytest.approx(baseline.value)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "kind", [{"algorithm": "dsgd"}, {"objective": "fastest_mixing", "budget": {"matching": True}}]
)
def test_the_plot_of_the_error_shows_the_times_that_the_answer_compares(kind):
    from planner.pictures import pictures_of

    result = pl.solve(ring_with_chords(**kind))
    baseline = result.performance.baseline
    (plot,) = [picture for picture in pictures_of(result) if picture.name == "error"]
    times = [line.get_xdata()[-1] for line in plot.figure.axes[0].lines]
    assert sorted(times) == pytest.approx(sorted([baseline.planned, baseline.value]))


def test_weights_on_fewer_links_are_those_of_the_sdp():
    data = family("grid", [3, 4], algorithm="dsgd")
    instance = pl.load(data)
    result = pl.evaluate(instance, weights_on(instance, instance.view))
    assert result.value == pytest.approx(pl.solve(data).value, rel=1e-4)


def test_the_bottleneck_ignores_the_nics_of_other_workers():
    data = ring_with_chords(algorithm="dsgd")
    data["topology"]["edges"].append({"a": "w1", "b": "leaf"})
    data["topology"]["workers"] = [{"node": "leaf", "nic_rate": "900 Mbit/s"}]
    data["topology"]["edges"][9]["a"] = "w0"  # Both slow chords now start there.
    (reason,) = pl.explain(pl.solve(data, "metropolis_hastings")).reasons
    assert (reason.where, reason.constraint) == ("w0", "topology.edges[8].bandwidth")


def test_dropping_slow_links_never_disconnects_the_graph():
    data = HEAD | {"algorithm": "dsgd"}
    edges = [{"a": f"w{a}", "b": f"w{b}"} for a, b in nx.complete_graph(4).edges]
    workers = [{"node": "w0", "nic_rate": "1 Gbit/s"}]
    data["topology"] = {
        "kind": "graph",
        "bandwidth": "10 Gbit/s",
        "edges": edges,
        "workers": workers,
    }
    view = pl.load(data).view
    subgraphs = list(_subgraphs(view))
    assert [kept.usable.sum() for kept in subgraphs[:3]] == [6, 5, 4]
    for kept in subgraphs:
        graph = nx.Graph(view.ends[kept.usable].tolist())
        assert len(graph) == 4
        assert nx.is_connected(graph)


def test_a_tie_with_the_baseline_still_suggests_a_faster_plan_on_fewer_links():
    data = HEAD | {"algorithm": "dsgd"}
    edges = [{"a": f"w{a}", "b": f"w{b}"} for a, b in nx.complete_graph(6).edges][1:]
    edges[-1]["bandwidth"] = "100 Mbit/s"
    data["topology"] = {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges}
    result = pl.evaluate(data, pl.solve(data, "metropolis_hastings").plan)
    assert result.performance.other_baselines[0].is_tie
    assert "advised (method fewer_links)" in said(result)
    assert "no need to change" not in said(result)


@pytest.mark.parametrize(
    ("algorithm", "setting", "field"),
    [
        (
            "dsgd",
            "topology.workers=[{node: w3, nic_rate: 2 Gbit/s}]",
            "topology",
        ),  # Two chords tie.
        ("dsgd", "topology.latency=2 s", "topology.latency"),
        pytest.param(
            "a2cid2",
            "topology.workers=[{node: w3, nic_rate: 50 Mbit/s}]",
            "topology.workers[0].nic_rate",
            marks=pytest.mark.exhaustive,
        ),
    ],
)
def test_a_bottleneck_names_what_sets_its_duration(algorithm, setting, field):
    data = ring_with_chords(algorithm=algorithm, budget={"node": 1})
    result = pl.solve(data, overrides=[setting])
    reasons = pl.explain(result).reasons
    assert next(each.constraint for each in reasons if "An exchange" in each.message) == field


def test_selected_links_are_listed_without_the_mandatory_ones():
    data = ring_with_chords(objective="edge_selection", budget={"edges": 2})
    for edge in data["topology"]["edges"]:
        edge |= {"max_rate": 1, "min_rate": 0 if "bandwidth" in edge else 1}
    assert "`w0 - w4` and `w2 - w6`, beside 8 mandatory links" in said(pl.solve(data))


def test_quoted_metropolis_weights_keep_the_limit_on_eigenvalues():
    """On a square, their eigenvalues of 1/3 and -1/3 become 1/2 and 0."""
    data = {"problem": "gossip_rates", "algorithm": "dsgd", "min_eigenvalue": 0}
    baseline = pl.solve(data | {"topology": {"family": "cycle", "size": [4]}}).performance.baseline
    assert baseline.objective == pytest.approx(0.5)
    assert baseline.is_tie


@pytest.mark.exhaustive
def test_a_replay_that_beats_the_bound_says_why_it_can():
    edges = [{"a": a, "b": b} for a, b in ("ab", "bc", "ac", "de", "ef", "df")]
    edges.append({"a": "c", "b": "d", "bandwidth": "1 Gbit/s"})
    data = {"problem": "gossip_rates", "objective": "fastest_mixing", "message_size": "100 MB"}
    data["budget"] = {"matching": True}
    data["topology"] = {"kind": "graph", "bandwidth": "20 Gbit/s", "edges": edges}
    answer = " ".join(str(pl.solve(data, method="uniform")).split())
    assert "this plan, replayed" in answer
    assert "The guarantee and the bound assume random matchings, so a replay can beat" in answer
