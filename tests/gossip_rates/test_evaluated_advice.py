"""Figures in answers and explanations that need a further solve, replay or baseline."""

import json
import re
from pathlib import Path

import networkx as nx
import numpy as np
import pytest
from answer_text import said

import planner as pl
from planner.api.next_steps import next_calls, next_commands
from planner.formats.applicable import main_export
from planner.results.comparison import comparison_table
from planner.solvers.gossip_rates.search.rounds import cycle

MATCHA_EDGES = (
    "27 3f de 89 15 0a 6c 4b cb 56 e1 9a f2 8d c5 b6 18 "
    "93 2a ce b9 5f 06 17 c8 52 be 16 cf db a5 3e c9 0c"
)
"""The random graph of 16 workers in MATCHA's code, with a hexadecimal digit for each worker."""


def network(edges, **more):
    return {"problem": "gossip_rates", "topology": {"edges": edges}, **more}


@pytest.mark.exhaustive
def test_rounds_have_no_negligible_share_and_name_faster_greedy_pairs(tmp_path):
    edges = [{"a": f"w{int(a, 16)}", "b": f"w{int(b, 16)}"} for a, b in MATCHA_EDGES.split()]
    data = network(edges, objective="fastest_mixing", budget={"matching": True})
    data["topology"]["nodes"] = [f"w{index}" for index in range(16)]
    result = pl.solve(data)
    assert result.status == "optimal"
    assert result.metrics["edges_used"] == 27
    assert result.plan.share.min() > 1e-5

    pl.export(result, "gossip-schedule", tmp_path / "slots.json", options={"pairs": "greedy"})
    slots = json.loads((tmp_path / "slots.json").read_text(encoding="utf-8"))["slots"]
    pairs = [np.array([[int(name[1:]) for name in pair] for pair in slot]) for slot in slots]
    rounds = cycle._slots_to_agree(16, pairs, cycle.worst_error)
    assert f"greedy pairs {rounds} replayed" in said(result)
    assert "baseline-advised" in {warning.code for warning in pl.explain(result).warnings}
    assert result.headline.startswith("Use greedy pairs")
    assert main_export(result).options == {"pairs": "greedy"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("objective", ["fastest_mixing", "gradient_rate", "total_resistance"])
def test_the_gains_of_upgrades_are_those_of_a_new_solve(objective):
    def path(left, right, node=1):
        rates = {"ab": left, "bc": 100, "cd": right}
        edges = [{"a": a, "b": b, "bandwidth": f"{rate} GB/s"} for (a, b), rate in rates.items()]
        return network(edges, objective=objective, message_size="1 GB", budget={"node": node})

    result = pl.solve(path(1, 1))
    text = " ".join(reason.message for reason in pl.explain(result).reasons)
    gains = sorted(float(gain) for gain in re.findall(r"(?:by|gains) ([\d.]+) %", text))

    upgrades = [path(1, 1, node=2), path(2, 1), path(1, 2), path(2, 2), path(2, 2)]
    ratios = [pl.solve(data).value / result.value for data in upgrades]
    expected = sorted(100 * (max(ratio, 1 / ratio) - 1) for ratio in ratios)
    assert gains == pytest.approx(expected, abs=0.06)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [6, 7])
def test_shares_are_optimised_again_if_removing_tiny_ones_loses_connectivity(seed):
    data = {"problem": "gossip_rates", "objective": "fastest_mixing", "budget": {"matching": True}}
    result = pl.solve(data | {"topology": nx.gnm_random_graph(16, 34, seed=seed)})
    assert result.status == "optimal"
    assert result.plan.share.min() > 1e-4


@pytest.mark.exhaustive
def test_greedy_pairs_are_advised_if_rounds_wait_for_a_slow_link():
    edges = [{"a": a, "b": b, "bandwidth": "10 GB/s"} for a, b in MATCHA_EDGES.split()]
    edges[11]["bandwidth"] = "1 GB/s"
    data = network(edges, objective="fastest_mixing", message_size="1 GB")
    data["budget"] = {"matching": True}
    result = pl.solve(data)
    assert result.headline.startswith("Use greedy pairs")
    assert not result.performance.baseline.is_advised
    assert "in rounds of 1 s" in said(result)
    command, _ = next_commands(main_export(result), Path("r.json"))
    assert command.endswith("gossip-schedule r.json -o schedule.json --option pairs=greedy")
    assert "options={'pairs': 'greedy'}" in next_calls(main_export(result))

    labels = [label for label, *_ in comparison_table(result).rows]
    assert labels[0] == "this plan, replayed"
    assert labels[-2:] == ["this plan", "best possible"]


@pytest.mark.exhaustive
def test_explain_names_only_the_added_constraints_that_bind(tmp_path):
    edges = [{"a": a, "b": b} for a, b in ("ab", "bc")]
    model = pl.formulate(network(edges, objective="fastest_mixing", budget={"total": 1}))
    model.add(model.variables["rate"]["a", "b"] <= 0.2, "battery")
    model.add(model.variables["rate"]["b", "c"] <= 0.9, "spare")
    model.solve().save(tmp_path / "result.json")
    text = " ".join(str(pl.explain(tmp_path / "result.json")).split())
    assert "by shadow price: `battery`." in text


def test_a_selection_is_described_by_its_own_links(tmp_path, caplog):
    """The best tree on six workers is a star, whose Metropolis weights have the factor 5/6."""
    edges = [{"a": a, "b": b, "max_rate": 1} for a in "abcdef" for b in "abcdef" if a < b]
    instance = pl.load(network(edges, objective="edge_selection", budget={"edges": 5}))
    result = pl.solve(instance)
    assert [reason.constraint for reason in pl.explain(result).reasons] == ["budget.edges"]
    assert said(result).count(" - ") == 5

    pl.export(result, "mixing-matrix", tmp_path / "weights.npz")
    assert "Metropolis weights have 0.833333" in caplog.text
    assert "only the selected links" in caplog.text


def ring_of_equal_nics(size, **more):
    edges = [{"a": f"w{i}", "b": f"w{(i + 1) % size}"} for i in range(size)]
    data = network(edges, message_size="1 GB", **more)
    data["topology"]["bandwidth"] = "100 GB/s"
    data["topology"]["workers"] = [{"node": f"w{i}", "nic_rate": "1 GB/s"} for i in range(size)]
    return data


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "data",
    [
        ring_of_equal_nics(4, algorithm="dsgd"),
        ring_of_equal_nics(4, objective="fastest_mixing", budget={"matching": True}),
        ring_of_equal_nics(4, objective="fastest_mixing", budget={"node": 1}),
        ring_of_equal_nics(4, objective="fastest_mixing", budget={"node": 8}),
    ],
)
def test_one_of_several_equal_nics_is_not_named(data):
    (reason,) = [each for each in pl.explain(pl.solve(data)).reasons if "NIC" in each.message]
    assert reason.constraint == "topology"
    assert reason.message.endswith("as slow or slower gains 100.0 %.")


@pytest.mark.exhaustive
def test_a_large_network_with_unequal_clocks_has_its_limits_named_without_gains():
    edges = [{"a": f"w{a}", "b": f"w{b}"} for a, b in nx.circulant_graph(25, range(1, 6)).edges]
    data = network(edges, objective="fastest_mixing", budget={"clock": 2})
    data["topology"]["workers"] = [{"node": "w0", "clock": 0.2}]
    result = pl.solve(data)
    assert result.performance.baseline.name == "random peers"
    assert "at a rate of 0.2 to 2 per time unit" in said(result)

    messages = {reason.constraint: reason.message for reason in pl.explain(result).reasons}
    assert messages["budget.clock"] == "These workers call a peer each time that they wake."


@pytest.mark.exhaustive
def test_an_unused_link_is_named_if_its_upgrade_gains():
    """The link a - c is too slow to be used, but worth using at twice its bandwidth."""
    rates = {"ab": 1, "bc": 1, "ac": 0.24}
    edges = [{"a": a, "b": b, "bandwidth": f"{rate} GB/s"} for (a, b), rate in rates.items()]
    data = network(edges, objective="fastest_mixing", message_size="1 GB", budget={"node": 1})
    fields = [reason.constraint for reason in pl.explain(pl.solve(data)).reasons]
    assert "topology.edges[2].bandwidth" in fields


@pytest.mark.exhaustive
@pytest.mark.parametrize(("total", "warns"), [(100, True), (0.01, False)])
def test_peer_probabilities_warn_of_calls_to_busy_peers(tmp_path, caplog, total, warns):
    data = ring_of_equal_nics(4, objective="fastest_mixing", budget={"node": 1, "total": total})
    pl.export(pl.solve(data), "peer-probabilities", tmp_path / "peers.json")
    assert ("meet a busy one" in caplog.text) is warns


def volunteers(first, second):
    """Return a hub with two slow workers, whose NICs have these rates in Mbit/s, and a fast one."""
    edges = [{"a": "hub", "b": name} for name in "abc"]
    data = network(edges, objective="fastest_mixing", message_size="100 MB", budget={"node": 1})
    data["topology"]["bandwidth"] = "1 Gbit/s"
    data["topology"]["workers"] = [
        {"node": "hub", "concurrency": 4},
        {"node": "a", "nic_rate": f"{first} Mbit/s"},
        {"node": "b", "nic_rate": f"{second} Mbit/s"},
    ]
    return data


@pytest.mark.exhaustive
def test_a_useless_limit_is_dropped_and_the_next_slowest_nic_is_named():
    result = pl.solve(volunteers(20, 25))
    reasons = pl.explain(result).reasons
    assert not [reason for reason in reasons if "concurrent" in reason.message]
    assert reasons[0].constraint == "topology.workers[1].nic_rate"

    gain = 100 * (pl.solve(volunteers(40, 50)).value / result.value - 1)
    assert reasons[0].message.endswith(f"the NIC of a and the NIC of b gains {gain:.1f} %.")


@pytest.mark.exhaustive
def test_limits_of_workers_that_gain_only_together_are_kept():
    edges = [{"a": a, "b": b} for a, b in ("ab", "bc", "cd", "da")]
    data = network(edges, objective="fastest_mixing", budget={"node": 1})
    data["topology"]["workers"] = [{"node": name, "concurrency": 1} for name in "abcd"]
    (reason,) = pl.explain(pl.solve(data)).reasons
    assert reason.message.endswith("every worker gains 100.0 %.")


@pytest.mark.exhaustive
def test_a_loose_bound_is_not_called_best_possible():
    edges = [{"a": a, "b": b} for side in ("abcde", "vwxyz") for a in side for b in side if a < b]
    data = network(edges, objective="fastest_mixing", message_size="1 GB")
    data["topology"]["bandwidth"] = "10 GB/s"
    edges.append({"a": "a", "b": "z", "bandwidth": "1 GB/s"})
    data["budget"] = {"matching": True}

    result = pl.solve(data, "uniform")
    labels = [label for label, *_ in comparison_table(result).rows]
    assert sorted(labels) == ["lower bound", "this plan", "this plan, replayed"]
    assert "1 GB in 100 ms to 1 s" in said(result)
    assert "upper bound" in str(pl.compare(data, ["uniform"]))
