"""The table of an answer, on results whose numbers are set by hand."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

import planner as pl
from planner.results import headline
from planner.results.caveats import is_caveat
from planner.results.comparison import comparison_table
from planner.results.document import seal
from planner.results.performance import headline_parts, with_performance
from planner.results.proof import proof_rows, proof_sentences
from planner.solvers.headline import Headline

ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def trained():
    return pl.train("gpt2", "H100:2", batch=8, sequence=1000).result


def changed(result, parts=None, baselines=(), **fields):
    """Return a result with other fields, baselines of these tokens/s, and other headline parts."""
    own = result.performance.figure.value
    practices = [
        pl.Practice(name=name, description=f"the {name}", value=value, planned=own, **flags)
        for name, value, flags in baselines
    ]
    update = {"baseline": next(iter(practices), None), "other_baselines": tuple(practices[1:])}
    copy = pl.Result.model_construct(**{**dict(result), **fields})
    copy._instance = result._instance
    copy._memo.performance = result.performance.model_copy(update=update)
    copy._memo.headline = parts or Headline(decision="Train")
    return copy


def rows(result):
    return {label: cells for label, *cells in comparison_table(result).rows}


@pytest.mark.exhaustive
def test_a_bound_on_the_time_is_converted_into_tokens_per_second(trained):
    result = changed(trained, status="feasible", bound=0.8 * trained.value, bound_scope=None)
    rate, _, note = rows(result)["best possible"]
    assert float(rate.replace(",", "")) == pytest.approx(8_000 / result.bound, rel=0.005)
    assert note == "at most 25 % better; verified"
    assert "optimal" not in rows(result)["this plan"][-1]


@pytest.mark.parametrize(
    ("factor", "most"),
    [(1.0001, "0.1 %"), (1.0241, "2.5 %"), (1.07, "7 %"), (1.9, "90 %"), (3.01, "3.1x")],
)
def test_what_any_plan_could_gain_is_rounded_up(trained, factor, most):
    result = changed(trained, status="feasible", bound=trained.value / factor)
    label = "upper bound" if factor > 2 else "best possible"
    assert rows(result)[label][-1].startswith(f"at most {most} better;")


def test_an_optimal_plan_never_seems_to_have_a_gap(trained):
    table = rows(changed(trained, bound=0.9 * trained.value))
    assert table["best possible"][:2] == table["this plan"][:2]


def test_a_bound_that_a_baseline_beats_says_for_which_plans_it_holds(trained):
    rate = trained.performance.figure.value
    for factor, note in [(1, "verified"), (2, "verified, for the plans that the instance allows")]:
        result = changed(trained, baselines=[("rival", factor * rate, {})], bound_scope=None)
        assert rows(result)["best possible"][-1] == note


def test_a_bound_of_zero_or_none_is_no_row(trained):
    for bound, words in [(None, "No bound is known"), (0.0, "The bound is too weak")]:
        table = comparison_table(changed(trained, status="feasible", bound=bound))
        assert [row[0] for row in table.rows] == ["this plan"]
        assert table.note.startswith(words)


def test_what_only_a_solver_claims_is_marked(trained):
    fields = {"status": "feasible", "bound": trained.value / 2, "solver_bound_by": "HiGHS"}
    for share, claim in [(1, "the plan is optimal"), (0.9, "a plan can be at most 12 % better")]:
        result = changed(trained, solver_bound=share * trained.value, **fields)
        assert (
            comparison_table(result).note == f"HiGHS reports that {claim}, which is not verified."
        )
    bounds = {"bound": 0.9 * trained.value, "solver_bound": 0.9005 * trained.value}
    hardly_tighter = changed(trained, **fields | bounds)
    assert comparison_table(hardly_tighter).note == ""
    assert "not verified" in rows(changed(trained, bound_verified=False))["best possible"][-1]
    assert "not verified" in rows(changed(trained, verified=False))["this plan"][-1]


def test_two_baselines_are_listed_and_explain_has_the_others(trained):
    baselines = [("a", 30.0, {"note": "tuned"}), ("b", 20.0, {}), ("c", 10.0, {})]
    result = changed(trained, baselines=baselines)
    assert list(rows(result)) == ["this plan", "best possible", "a", "b"]
    assert rows(result)["a"] == ["30", "", "tuned"]
    assert ("baselines", "the c: 10 tokens/s") in pl.explain(result).details


@pytest.mark.parametrize(
    ("share", "flags", "gain"),
    [
        (0.5, {}, "2.0x faster than the rival"),
        (1.0, {"is_tie": True}, "a tie with the rival"),
        (0.96, {"is_tie": True}, "no measurable difference from the rival"),
        (0.995, {"is_tie": True}, "no measurable difference from the rival"),
        (1 / 1.02, {"is_advised": True}, "the plan is only 2 % faster"),
        (1 / 1.0005, {"is_advised": True}, "the plan is under 0.1 % faster"),
        (1.02, {"is_advised": True}, "the plan is 2 % slower"),
        (1.0, {"is_advised": True, "is_tie": True}, "the plan is no better"),
    ],
)
def test_the_sentence_is_the_decision_and_its_gain(trained, share, flags, gain):
    baselines = [("rival", share * trained.performance.figure.value, flags)]
    result = changed(trained, baselines=baselines, gap=0.0)
    assert headline.headline(result) == f"Train: {gain}."
    assert rows(result)["rival"][-1] == ("advised" if flags.get("is_advised") else "")
    is_level = share in (1.0, 0.995) and "is_advised" not in flags
    assert ("no need to change" in comparison_table(result).note) == is_level


@pytest.mark.parametrize(("gap", "suffices"), [(None, False), (0.02, False), (0.005, True)])
def test_a_tied_baseline_suffices_only_near_the_bound(trained, gap, suffices):
    baselines = [("rival", trained.performance.figure.value, {"is_tie": True})]
    result = changed(trained, baselines=baselines, gap=gap)
    assert ("no need to change" in comparison_table(result).note) == suffices


def test_a_reason_replaces_the_gain_and_a_remark_follows_the_table(trained):
    parts = replace(headline_parts(trained), decision="Wait", reason="it is hot", remark="Truly.")
    result = changed(trained, parts, baselines=[("rival", 1.0, {})])
    assert headline.headline(result) == "Wait: it is hot."
    assert comparison_table(result).note == "Truly."


def test_a_simulated_baseline_is_listed_next_to_the_simulated_plan():
    result = pl.solve(ROOT / "models/model_placement/template.yaml")
    assert list(rows(result)) == [
        "this plan, replayed",
        "LRU without a plan",
        "this plan",
        "best possible",
    ]


def test_baselines_that_were_stored_without_notes_keep_their_digest(tmp_path):
    data = with_performance(pl.solve(ROOT / "models/network_split/template.yaml")).data()
    performance = data["performance"]
    assert performance["other_baselines"]
    for practice in (performance["baseline"], *performance["other_baselines"]):
        del practice["note"], practice["others"]
    data["sha256"] = seal(data)
    (tmp_path / "old.json").write_text(json.dumps(data))

    result = pl.Result.load(tmp_path / "old.json")
    assert result.sealed().sha256 == data["sha256"]
    assert result.data() == data


def test_the_baseline_that_the_sentence_names_is_in_the_table(trained):
    baselines = [("a", 30.0, {}), ("b", 20.0, {}), ("status quo", 10.0, {})]
    result = changed(trained, Headline(decision="Train", against="the status quo"), baselines)
    assert list(rows(result))[2:] == ["a", "status quo"]


def test_a_warning_on_accuracy_is_shown_where_no_likely_range_expresses_it(trained):
    warning = pl.PlanWarning(code="estimate-uncertain", field="job", message="It is a guess.")
    assert is_caveat(trained, warning)
    assert not is_caveat(changed(trained, metrics={}), warning)


def test_the_proof_says_on_which_side_of_the_bound_no_plan_is(trained):
    for sense, side in [("min", "below"), ("max", "above")]:
        objective = trained.objective.model_copy(update={"sense": sense})
        result = changed(trained, status="feasible", objective=objective)
        assert proof_sentences(result).startswith(f"No plan brings the step time {side} ")


def test_a_bound_is_not_rounded_to_the_error_of_the_prediction(trained):
    metrics = {**trained.metrics, "expected_error": 0.2}
    result = changed(trained, status="feasible", bound=21.6, metrics=metrics)
    assert "below 21.6 s" in proof_sentences(result)


def test_a_stopped_search_says_why_its_plan_is_optimal_all_the_same(trained):
    for status, end in [("optimal", "the plan is optimal"), ("feasible", "the time limit")]:
        result = changed(trained, status=status, stopped_by="time")
        assert dict(proof_rows(result))["method"].endswith(end)
