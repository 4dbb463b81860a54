"""The template under every algorithm, unused fields, and the time to consensus in each view."""

import math
from pathlib import Path

import numpy as np
import pytest
from repeats import ALL, repeated

import planner as pl
from planner.api.answer import answer_of
from planner.models.gossip_rates.fields import OBJECTIVES_OF
from planner.pictures.gossip_rates import pictures
from planner.results.performance import headline_parts
from planner.solvers.gossip_rates.baselines.rules import metropolis_plan

TEMPLATE = Path(__file__).parents[2] / "models/gossip_rates/template.yaml"
PATH = {"problem": "gossip_rates", "topology": {"kind": "family", "family": "path", "size": [3]}}


def solve(overrides):
    return pl.solve(pl.load(TEMPLATE, overrides=overrides))


@repeated("algorithm", OBJECTIVES_OF, quick=["dadao"], in_ci=ALL)
def test_only_the_algorithm_has_to_change(algorithm):
    result = pl.solve(pl.load(TEMPLATE.read_text(encoding="utf-8").replace("a2cid2", algorithm)))
    assert result.status == "optimal"
    assert result.value == solve({"algorithm": algorithm}).value
    assert "gain is in averaging" in result.headline
    assert ("metropolis_hastings" in result.headline) == (algorithm == "gradient_tracking")


@repeated(
    "setting",
    [{}, {"algorithm": "dsgd"}, {"budget": {}}, {"budget": {"link": True}}, {"message_size": None}],
    quick=1,
    in_ci=ALL,
)
def test_the_bandwidth_moves_the_time_or_is_named_as_unused(setting):
    slow = solve(setting | {"topology.bandwidth": "1 Gbit/s"})
    is_named = any("`topology.bandwidth`" in each.message for each in slow.warnings)
    time = solve(setting).metrics["consensus_time"]
    assert is_named == (slow.metrics["consensus_time"] == pytest.approx(time))


@pytest.mark.parametrize("budget", [{"matching": True}, {"clock": 0.01}, {"total": 0.01}])
def test_weights_ignore_a_budget_and_say_so(budget):
    result = pl.solve(PATH | {"algorithm": "dsgd", "budget": budget})
    assert result.value == pytest.approx(0.5)
    assert [each.code for each in result.warnings] == ["field-unused"]


def test_the_recommended_method_gives_metropolis_weights():
    result = pl.solve(PATH | {"algorithm": "gradient_tracking"}, method="metropolis_hastings")
    assert result.plan.rate == pytest.approx([1 / 3, 1 / 3])
    assert "Metropolis" not in result.headline  # It is not compared with itself.


def test_the_time_is_that_of_the_named_algorithm():
    # Both rates are 1/2, so chi1 = 2 and chi2 = 1.
    accelerated = pl.solve(PATH | {"algorithm": "a2cid2"}).metrics["consensus_time"]
    plain = pl.solve(PATH | {"objective": "fastest_mixing"}).metrics["consensus_time"]
    assert (accelerated, plain) == pytest.approx(math.log(1e6) * np.array([2 * math.sqrt(2), 4]))


@repeated(
    ("algorithm", "time"), [("a2cid2", "3.45 s"), ("dsgd", "39 rounds")], quick=["dsgd"], in_ci=ALL
)
def test_the_plot_has_the_time_of_the_answer(algorithm, time):
    result = solve({"algorithm": algorithm})
    assert time in f"{result.headline} {result.metrics['consensus_time']:.2f} s"
    assert f"1e-6 in {time}" in pictures(result)[-1].caption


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
    rows = dict(headline_parts(result).overview)
    assert rows["highest rate"].startswith(f"{result.plan.rate.max():.3g}/s")
    assert rows["lowest rate"].startswith(f"{result.plan.rate.min():.3g}/s")


@pytest.mark.parametrize(("algorithm", "is_stated"), [("dsgd", True), ("dadao", False)])
def test_the_answer_says_that_synchronous_exchanges_take_turns(algorithm, is_stated):
    topology = PATH["topology"] | {"bandwidth": "1 Gbit/s"}
    data = PATH | {"topology": topology, "message_size": "1 MB", "algorithm": algorithm}
    exchange = dict(answer_of(pl.solve(data)).question)["exchange"]
    assert exchange.endswith("a worker makes one at a time") == is_stated
