"""Every suggestion in the answer to a seeded gossip question has its stated effect."""

import itertools
import random
import re

import pytest
from repeats import repeated
from suggestions import Question, apply_suggestions, no_advice, settings_in

import planner as pl
from planner.formats.applicable import main_export
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.results.performance import headline_parts

KINDS = (
    {"algorithm": "dsgd"},
    {"algorithm": "a2cid2", "budget": {"node": 1}},
    {"objective": "fastest_mixing", "budget": {"node": 4, "bandwidth": False}},
    {"objective": "fastest_mixing", "budget": {"matching": True}},
    {"algorithm": "dsgd", "objective": "fmmc"},
    {"algorithm": "dadao", "budget": {"total": 500}},
    {"algorithm": "gradient_tracking"},
)


def seeded(seed):
    """Return a ring with chords; some have a slow NIC, a lone worker or too high a minimum rate."""
    draw = random.Random(seed)
    count = draw.randint(5, 9)
    nodes = [f"w{index}" for index in range(count)]
    density = draw.choice([0.2, 0.4, 1])
    edges = []
    for a, b in itertools.combinations(range(count), 2):
        edge = {"a": nodes[a], "b": nodes[b]}
        if b - a in (1, count - 1):
            edges.append(edge)
        elif draw.random() < density:
            edges.append(edge | {"bandwidth": f"{draw.choice([1, 2, 10])} Gbit/s"})

    kind = KINDS[seed % len(KINDS)]
    latency = draw.choice(["1 ms", "5 ms", "200 ms"])
    topology = {"kind": "graph", "nodes": nodes, "edges": edges, "latency": latency}
    topology["bandwidth"] = "10 Gbit/s"
    if seed % 3 == 1 and kind.get("algorithm") != "dadao":
        topology["workers"] = [{"node": "w1", "nic_rate": "500 Mbit/s"}]
    if seed % 10 == 9:
        nodes.append("lone")
    elif seed % 14 == 8:
        edges[0]["min_rate"] = 50
    return {"problem": "gossip_rates", "message_size": "100 MB", "topology": topology, **kind}


def fewer_links(question, match):
    row = question.result.performance.baseline
    result = question.improved(method=row.method)
    assert (result.plan.rate != 0).sum() == int(match[1])
    assert result.performance.figure.value == pytest.approx(row.value)


def faster_exchange(question, match):
    """A named field gains when it is changed alone; otherwise the answer says that it does not."""
    for reason in pl.explain(question.result).reasons:
        if match[0] not in reason.message:
            continue
        field = reason.constraint
        cause, _, change = match[0].partition(". ")
        if field == "topology":
            assert re.search(r"by (0\.\d|1\.0) %", change)
            continue
        value = "0.1 ms" if field.endswith("latency") else "100 Gbit/s"
        question.improved(f"{field}={value}")
        assert ("latency" in cause) == field.endswith("latency")
        assert ("NIC" in cause) == field.endswith("nic_rate")


def without_overload(question, setting):
    result = question.changed(setting)
    assert "gossip-over-capacity" not in [warning.code for warning in result.warnings]
    return result


def lower_total(question, match):
    total = question.data["budget"]["total"] / (1.01 * float(match[1]))
    result = without_overload(question, f"budget.total={total}")
    assert result.value == pytest.approx(question.result.value, rel=1e-4)


def all_reduce(question, match):
    metrics = question.result.metrics
    assert min(metrics["ring_all_reduce"], metrics["tree_all_reduce"]) < metrics["consensus_time"]


def advised_baseline(question, match):
    baseline = question.result.performance.baseline
    result = question.changed(method=baseline.method)
    assert baseline.value < baseline.planned
    time = headline_parts(result).replayed or result.performance.figure.value
    assert time == pytest.approx(baseline.value)


def greedy_pairs(question, match):
    """`test_replayed_rounds.py` checks the stated time against a replay of this export."""
    assert main_export(question.result).options == {"pairs": "greedy"}
    baseline = question.result.performance.baseline
    row = headline_parts(question.result).alternative
    assert row.figure < min(baseline.value, baseline.planned)


def one_peer(question, match):
    row = headline_parts(question.result).alternative
    wording = headline_parts(question.changed(*settings_in(match[0]), method=row.method))
    time = wording.alternative.figure if wording.alternative else wording.replayed
    assert time == row.figure or row.note.startswith(readable(time, DURATION))
    assert row.figure < question.result.performance.figure.value


RULES = {
    r"For one peer per round, .*": one_peer,
    r"only (\d+) of the \d+ links.*": fewer_links,
    r"Use greedy pairs": greedy_pairs,
    r"An exchange (on|takes) .*": faster_exchange,
    r"Set `budget.bandwidth: true`": lambda q, _: without_overload(q, "budget.bandwidth=true"),
    r"([\d.]+) times its capacity.* Lower `budget.total`": lower_total,
    r"Use an all-reduce": all_reduce,
    r"Use (uniform|the rounds)|use the `method`": advised_baseline,
    r"Add an edge between them, or allow one": lambda q, _: q.changed("topology.edges[0].a=lone"),
    r"Lower `min_rate` here.*": lambda q, _: q.changed("topology.edges[0].min_rate=0.1"),
    r"would carry": no_advice,
}


@repeated("seed", range(40), quick=1, in_ci=10)
def test_applying_each_printed_suggestion_has_the_promised_effect(seed):
    followed = apply_suggestions(Question(seeded(seed)), RULES)
    assert followed or seed > 0
