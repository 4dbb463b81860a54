"""Rules on gossip rates and weights, against an SDP that is written here."""

import numpy as np
import pytest
from repeats import repeated
from ruled_instances import broken, gossip, rule

import planner as pl
from planner.solvers.contract import Answer

ACROSS = {"worker": "us*", "peer": "eu*"}
EDGES = gossip()["topology"]["edges"]
NODES = sorted({node for edge in EDGES for node in edge})


@pytest.fixture(autouse=True)
def _in_process(monkeypatch):
    monkeypatch.setenv("PLANNER_IN_PROCESS", "1")


def rates_of(result):
    """Return the rates or weights in the order of `EDGES`."""
    return pl.evaluator(gossip()).array(result.plan)


def best_connectivity(constraints_on):
    """Return the optimum of `fastest_mixing` with further constraints, or `None`."""
    import cvxpy as cp

    incidence = np.array([[(node == a) - (node == b) for a, b in EDGES] for node in NODES])
    rate, connectivity = cp.Variable(len(EDGES), nonneg=True), cp.Variable()
    laplacian = incidence @ cp.diag(rate) @ incidence.T
    # Adding the mean lifts the zero eigenvalue, so that the cone has an interior point.
    rows = [laplacian + 1 / 6 >> connectivity * (np.eye(6) - 1 / 6), abs(incidence) @ rate <= 1]
    cp.Problem(cp.Maximize(connectivity), rows + constraints_on(rate)).solve("CLARABEL")
    return connectivity.value


@repeated("seed", range(60), quick=1, in_ci=12)
def test_the_optimum_is_that_of_a_handwritten_model(seed):
    rng = np.random.default_rng(seed)
    cap, least = rng.uniform(0.05, 1), rng.uniform(0, 1.3)
    edge = int(rng.integers(len(EDGES)))
    ends = dict(zip(("worker", "peer"), EDGES[edge], strict=True))
    instance = gossip(
        rule("rate", "egress", where=ACROSS, at_most=cap),
        rule("rate", "contract", where=ends, at_least=least),
    )
    best = best_connectivity(lambda rate: [rate[6] + rate[7] <= cap, rate[edge] >= least])

    result = pl.solve(instance)
    assert pl.verify(result)
    if best is None:
        assert result.is_infeasible
        assert "`contract`" in result.headline
        return

    rates = rates_of(result)
    assert rates[6] + rates[7] <= cap * (1 + 1e-6)
    assert rates[edge] >= least * (1 - 1e-6)
    assert result.value == pytest.approx(best, rel=1e-5)
    assert result.bound == pytest.approx(best, rel=1e-5)

    plans = rng.uniform(0, 0.33, size=(20, 8))
    is_feasible = [not pl.evaluate(instance, plan).violations for plan in plans]
    assert pl.evaluator(instance)(plans).feasible.tolist() == is_feasible


def test_a_met_rule_changes_nothing():
    free, ruled = pl.solve(gossip()), pl.solve(gossip(rule("rate", at_most=9)))
    assert ruled.plan.rate.tolist() == free.plan.rate.tolist()
    assert (ruled.method, ruled.bound) == (free.method, free.bound)


def test_the_answer_has_the_price_and_claims_no_gain_over_a_violating_baseline():
    instance = gossip(rule("rate", "egress", where=ACROSS, at_most=0.01))
    result = pl.solve(instance)
    assert result.headline.endswith("`constraints[egress]` rules out uniform rates.")
    assert broken(pl.solve(instance, "uniform")) == ["constraints[egress]"]
    assert pl.evaluator(instance)([result, np.full(8, 0.25)]).feasible.tolist() == [True, False]

    # Across a narrow cut between two halves of 3 workers, lambda_2 is about 2/3 of its rate.
    assert "`egress` by 1 improves the connectivity by at most 0.66" in result.provenance.notes[-1]
    with pytest.raises(pl.InputError, match="greedy pairs ignore"):
        pl.export(result, "gossip-schedule", options={"pairs": "greedy"})


@pytest.mark.exhaustive
def test_a_rate_far_below_the_others_is_not_removed_as_noise():
    tiny = rule("rate", where={"worker": "us0", "peer": "us1"}, equals=1e-7)
    assert rates_of(pl.solve(gossip(tiny)))[0] == pytest.approx(1e-7, rel=1e-6)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("quantity", "fields"),
    [
        ("weight", {"objective": "fdla"}),
        ("weight", {"objective": "fmmc"}),
        ("rate", {"objective": "fewest_messages", "budget": {}}),
        ("rate", {"objective": "gradient_rate"}),
        ("rate", {"objective": "total_resistance"}),
        ("rate", {"budget": {"clock": 1}}),
    ],
)
def test_every_objective_takes_a_ratio_and_has_the_expressions_of_its_values(quantity, fields):
    terms = [{"where": {"worker": "us0"}}, {"where": {"worker": "us1"}, "times": -3}]
    instance = gossip(rule(quantity, where={"peer": "eu*"}, terms=terms, equals=0), **fields)
    result = pl.solve(instance)
    rates = pl.evaluator(gossip()).array({"kind": "rates", "rate": result.plan.rate})
    assert rates[6] == pytest.approx(3 * rates[7], rel=1e-5)
    assert result.gap < 1e-4
    assert "without constraints" in str(result)

    formulation = pl.formulate(instance, around=result)
    solved = formulation.solve()
    assert solved.value == pytest.approx(result.value, rel=1e-5)
    values = formulation.quantities[quantity].value
    assert values / values.max() == pytest.approx(solved.plan.rate / solved.plan.rate.max(), 1e-4)


@pytest.mark.exhaustive
def test_a_rule_may_require_a_slow_link_that_the_default_plan_drops():
    slow = {"a": "us2", "b": "eu2", "latency": "100 s"}
    topology = {"kind": "graph", "bandwidth": "8 Gbit/s", "edges": [*EDGES, slow]}
    fields = {"topology": topology, "message_size": "1 MB", "objective": "gradient_rate"}
    assert len(pl.solve(gossip(**fields)).plan.dropped) == 1

    where = {"worker": "us2", "peer": "eu2"}
    result = pl.solve(gossip(rule("rate", where=where, at_least="0.001 Hz"), **fields))
    assert result.has_plan
    assert not len(result.plan.dropped)


@pytest.mark.exhaustive
def test_rules_that_cut_the_network_are_named():
    result = pl.solve(gossip(rule("rate", "air gap", where=ACROSS, at_most=0)))
    assert result.is_infeasible
    assert "`air gap`" in result.headline


def test_without_time_for_a_fit_the_answer_has_no_plan_and_says_why(monkeypatch):
    monkeypatch.setattr("planner.api.fitting.fit", lambda *_: Answer(stopped_by="time"))
    result = pl.solve(gossip(rule("rate", "egress", where=ACROSS, at_most=0.01)))
    assert (result.status, result.stopped_by, result.plan) == ("unknown", "time", None)
    assert [reason.constraint for reason in result.why] == ["constraints[egress]"]
    assert pl.verify(result)


def test_progress_shows_no_plan_that_breaks_a_rule():
    values = []
    instance = gossip(rule("rate", where=ACROSS, at_most=0.01))
    result = pl.solve(
        instance, time_limit=600, progress=lambda step, _: values.append(step.objective)
    )
    assert values
    assert all(value is None or value <= result.value * (1 + 1e-6) for value in values)


def test_a_banned_link_is_as_good_as_a_missing_one():
    """Accelerated gossip sets its momentum by every kept link, even by one without a rate."""
    ban = rule("rate", where={"worker": "us0", "peer": "us1"}, at_most=0)
    banned = gossip(ban, objective="gradient_rate")
    missing = gossip(objective="gradient_rate")
    missing["topology"]["edges"].remove(["us0", "us1"])
    result = pl.solve(banned)
    assert list(result.plan.dropped) == [0]
    assert result.value == pytest.approx(pl.solve(missing).value, rel=1e-3)


@pytest.mark.exhaustive
def test_the_headline_advises_no_weights_that_ignore_a_rule():
    limit = rule("weight", where={"worker": "nyc"}, at_most=0.2)
    changes = {"algorithm": "dsgd", "constraints": [limit]}
    result = pl.solve(pl.new("gossip_rates"), overrides=changes)
    assert result.headline.startswith("Average over all 14 links")


@pytest.mark.exhaustive
def test_links_that_only_balance_each_other_are_not_banned():
    terms = [{"where": {"worker": "us0", "peer": "us1"}}]
    terms.append({"where": {"worker": "us0", "peer": "eu0"}, "times": -0.1})
    result = pl.solve(gossip(rule("rate", terms=terms, at_most=0), objective="gradient_rate"))
    assert result.method == "formulation"
    assert not len(result.plan.dropped)


@pytest.mark.exhaustive
def test_a_ban_that_cuts_the_network_is_infeasible():
    instance = gossip(rule("rate", where=ACROSS, at_most=0), objective="gradient_rate")
    assert pl.solve(instance).status == "infeasible"
