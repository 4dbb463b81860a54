"""The template under every algorithm, unused fields, and the time to consensus in each view."""

import math
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.api.answer import answer_of
from planner.models.gossip_rates.input.fields import OBJECTIVES_OF
from planner.models.gossip_rates.reporting.question import question
from planner.pictures.gossip_rates import pictures
from planner.results.comparison import comparison_table
from planner.results.performance import headline_parts
from planner.solvers.gossip_rates.baselines.rules import metropolis_plan

TEMPLATE = Path(__file__).parents[2] / "models/gossip_rates/template.yaml"
PATH = {"problem": "gossip_rates", "topology": {"kind": "family", "family": "path", "size": [3]}}


def solve(overrides):
    return pl.solve(pl.load(TEMPLATE, overrides=overrides))


@repeated("algorithm", OBJECTIVES_OF, quick=["dadao"], in_ci=ALL)
def test_the_template_solves_to_optimality_with_each_gossip_algorithm(algorithm):
    result = pl.solve(pl.load(TEMPLATE.read_text(encoding="utf-8").replace("a2cid2", algorithm)))
    assert result.status == "optimal"
    assert result.value == solve({"algorithm": algorithm}).value
    assert "about averaging only" in comparison_table(result).note
    baseline = result.performance.baseline
    assert baseline.is_advised == (baseline.method == "fewer_links")


@repeated(
    "setting",
    [{}, {"algorithm": "dsgd"}, {"budget": {}}, {"budget": {"link": True}}, {"message_size": None}],
    quick=1,
    in_ci=ALL,
)
def test_the_bandwidth_changes_the_consensus_time_or_is_reported_as_unused(setting):
    slow = solve(setting | {"topology.bandwidth": "1 Gbit/s"})
    is_named = any("`topology.bandwidth`" in each.message for each in slow.warnings)
    time = solve(setting).metrics["consensus_time"]
    assert is_named == (slow.metrics["consensus_time"] == pytest.approx(time))


@pytest.mark.parametrize("budget", [{"matching": True}, {"clock": 0.01}, {"total": 0.01}])
def test_weights_ignore_a_budget_and_say_so(budget):
    result = pl.solve(PATH | {"algorithm": "dsgd", "budget": budget})
    assert result.value == pytest.approx(0.5)
    assert [each.code for each in result.warnings] == ["field-unused"]


def test_the_baseline_method_gives_metropolis_weights():
    result = pl.solve(PATH | {"algorithm": "gradient_tracking"}, method="metropolis_hastings")
    assert result.plan.rate == pytest.approx([1 / 3, 1 / 3])
    assert "Metropolis" not in result.headline  # It is not compared with itself.


def test_the_time_is_that_of_the_named_algorithm():
    # Both rates are 1/2, so chi1 = 2 and chi2 = 1.
    accelerated = pl.solve(PATH | {"algorithm": "a2cid2"}).metrics["consensus_time"]
    plain = pl.solve(PATH | {"objective": "fastest_mixing"}).metrics["consensus_time"]
    assert (accelerated, plain) == pytest.approx(math.log(1e6) * np.array([2 * math.sqrt(2), 4]))


@repeated(
    ("algorithm", "time"), [("a2cid2", "3.45 s"), ("dsgd", "5.25 s")], quick=["dsgd"], in_ci=ALL
)
def test_the_plot_has_the_time_of_the_answer(algorithm, time):
    result = solve({"algorithm": algorithm})
    assert time.removesuffix(" rounds") in comparison_table(result).rows[0]
    assert pictures(result)[-1].table[0]["to agree"] == time


def test_degree_based_rates_share_out_each_workers_time():
    view = pl.load(TEMPLATE).view
    busy = metropolis_plan(view).rate * view.duration
    assert busy * np.bincount(view.ends.ravel())[view.ends].max(axis=1) == pytest.approx(1)


def test_the_baseline_slows_down_only_a_capped_edge():
    capped = pl.load(TEMPLATE, overrides={"topology.edges[0].max_rate": 1})
    free = metropolis_plan(pl.load(TEMPLATE).view).rate
    assert metropolis_plan(capped.view).rate == pytest.approx([1, *free[1:]])
    links = pl.load(TEMPLATE, overrides={"budget": {"link": True}}).view
    assert metropolis_plan(links).rate * links.duration == pytest.approx(1)


def test_the_overview_ranks_the_edges():
    result = solve({})
    rate = result.plan.rate
    assert f"all 14 links, {rate.min():.3g} to {rate.max():.3g} times per second" in result.headline
    rows = dict(headline_parts(result).overview)
    assert rows["rates"] == "highest on `snv - lax`, lowest on `snv - den`"


def test_the_table_has_the_time_and_the_gradient_steps_of_every_row():
    table = comparison_table(solve({}))
    assert table.head == ("", "time to agree", "gradient steps", "")
    assert table.rows[1] == ("best possible", "3.45 s", "5.66/s", "verified, keeping every link")
    assert table.rows[2] == ("degree-based rates", "4.03 s", "4.85/s", "")


def test_timed_weights_are_compared_in_seconds_and_rounds():
    _, _, metropolis, _ = comparison_table(solve({"algorithm": "dsgd"})).rows
    assert metropolis == ("Metropolis weights", "9.15 s", "68", "")


@pytest.mark.parametrize(("budget", "row"), [({}, "assumed"), ({"total": 1}, "budget")])
def test_a_default_budget_is_an_assumption(budget, row):
    rows = dict(question(pl.load(PATH | {"budget": budget})))
    assert [label for label, text in rows.items() if "1 exchange per time unit" in text] == [row]


@pytest.mark.parametrize(("algorithm", "is_stated"), [("dsgd", True), ("dadao", False)])
def test_the_answer_says_that_synchronous_exchanges_take_turns(algorithm, is_stated):
    topology = PATH["topology"] | {"bandwidth": "1 Gbit/s"}
    data = PATH | {"topology": topology, "message_size": "1 MB", "algorithm": algorithm}
    assumed = dict(answer_of(pl.solve(data)).question)["assumed"]
    assert ("1 exchange at a time per worker" in assumed) == is_stated
