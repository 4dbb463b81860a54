"""Properties of a study's headline, on generated tables without solving."""

import itertools
import math
import random
import re
from dataclasses import replace

import pytest
from repeats import repeated
from study_answers import EMPTY, LATE, PROJECT, answer_of, cells, row_of, sweep

import planner as pl
from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Figure, Performance, Practice
from planner.results.writing.text import as_text
from planner.studies.presentation.headline import headline, notes
from planner.studies.presentation.layout import facts, write_study
from planner.studies.presentation.plots.metric import caveats

SEEDS = repeated("seed", range(400), quick=8, in_ci=60)


def generated(seed, most_axes=3):
    """Return a random answer. Only its scores have three digits."""
    rng = random.Random(seed)
    kinds = {"racks": range(2, 14), "kind": "ABCDEFGHIJKL", "loss": ["none", *"MNOPQRSTUVW"]}
    names = rng.sample(sorted(kinds), rng.randint(1, most_axes))
    axes = {name: kinds[name][: rng.randint(2, 12 // len(names))] for name in names}
    plateaus = [rng.uniform(100, 950) for _ in range(rng.randint(1, 12))]
    rows = []
    for _ in range(math.prod(map(len, axes.values()))):
        value = rng.choice(plateaus) * rng.uniform(1, 1.03)
        choices = [row_of(value), row_of(None), row_of(value, warnings=(LATE,))]
        rows += rng.choices(choices, [10, 1, 1])
    rows[rng.randrange(len(rows))] = row_of(plateaus[0])
    return answer_of(axes, rows)


def said(answer):
    return " ".join([headline(answer), *notes(answer)])


def failures_in(line):
    """Return how many equal failures share a row, as in `M or P` and `M or 4 others`."""
    if others := re.search(r" or (\d+) others", str(line)):
        return 1 + int(others[1])
    return 1 + str(line).count(" or ")


def scores_in(text):
    return [int(x) for x in re.findall(r"(?<![+\d])\d{3}(?!\d)", text)]


@SEEDS
def test_a_headline_is_one_short_sentence_with_at_most_two_cells_of_the_table(seed):
    answer = generated(seed)
    text = headline(answer)
    assert len(text.replace(" = ", " ").split()) <= 30
    assert text.count(".") == 1
    assert len(scores_in(text)) <= 2
    _, lines, _ = answer.sheet().for_people().text(100)
    assert set(scores_in(said(answer))) <= set(scores_in(str(lines)))


@SEEDS
def test_the_answer_always_reports_infeasible_cases_and_missed_requirements(seed):
    answer = generated(seed)
    text = said(answer).lower()
    assert bool(re.search("feasible|cannot survive", headline(answer))) == (
        "infeasible" in answer.table.statuses
    )
    assert ("is late" in text) == any(entry.missed_requirement for entry in answer.table)
    _, lines, _ = answer.sheet().for_people().text(100)
    late_cases = sum(str(line).count("is late") * failures_in(line) for line in lines)
    assert late_cases == sum(bool(entry.missed_requirement) for entry in answer.table)
    assert ("replanning" in text) == bool(
        re.search("after the worst failure|worsens|takes|: score goes", text)
    )
    assert not re.search("best|use |gained|beyond|highest", text)


@SEEDS
def test_each_value_in_a_headline_matches_the_cases_that_it_is_attributed_to(seed):
    rng = random.Random(seed)
    scores = {kind: rng.choice([200, 203, 206, 400]) for kind in "ABCD"}
    text = headline(answer_of({"kind": "ABCD"}, map(row_of, scores.values())))
    claims = re.findall(r"(about )?(\d{3}) \((.+?)\)", text)
    claims.sort(key=lambda claim: claim[1])
    assert int(claims[-1][1]) == max(scores.values())
    assert int(claims[0][1]) == pytest.approx(min(scores.values()), rel=0.02)
    for about, score, kinds in claims:
        for kind in re.findall("[A-D]", kinds):
            assert scores[kind] == pytest.approx(int(score), rel=0.02 if about else 0)
            assert text.count(kind) == 1


@pytest.mark.parametrize("row", [row_of(None), row_of(400, warnings=(LATE,))])
def test_the_headline_names_the_case_that_fails_or_misses_a_requirement(row):
    answer = answer_of({"racks": [2, 3], "kind": "AB"}, [*map(row_of, [100, 200, 300]), row])
    assert " with 3 racks, B." in headline(answer)


def test_the_two_worst_failures_are_named_and_equal_ones_share_a_row():
    values = [500, 300, 500, 100, 300, None, 200, 400, 300]
    answer = answer_of({"loss": ["none", *"MNOPQRST"]}, map(row_of, values))
    assert headline(answer) == (
        "The worst failure, Q, leaves no feasible plan; the next worst, O, takes the score "
        "from 500 to 100 even after replanning."
    )
    _, lines, _ = answer.sheet().for_people().text()
    assert [line[1] for line in lines] == ["none", "Q", "O", "R", "M or P or T", "S", "N"]
    assert len(answer.sheet().records()) == len(answer.cases().for_people().rows) == len(values)


@pytest.mark.parametrize("score", [495, 600])
def test_a_harmless_failure_is_not_called_the_worst(score):
    answer = answer_of({"loss": ["none", "M"]}, map(row_of, [500, score]))
    assert headline(answer) == "No failure worsens the score of 500 by over 2 % after replanning."


def test_equal_failures_share_a_row_of_a_grid():
    axes = {"racks": [2, 3], "loss": ["none", *"MNOPQRS"]}
    answer = answer_of(axes, map(row_of, [400] * 8 + [500, 500, 300, *[200] * 5]))
    _, lines, _ = answer.sheet().for_people().text()
    assert [line[0] for line in lines] == ["none", "M", "N", "O or 4 others"]


def test_failures_with_equal_values_get_separate_rows_if_one_misses_a_requirement():
    rows = [row_of(500), row_of(300), row_of(300, warnings=(LATE,))]
    _, lines, _ = answer_of({"loss": ["none", *"MN"]}, rows).sheet().for_people().text()
    assert [line[1] for line in lines] == ["none", "N", "M"]


def test_the_headline_labels_a_count_with_the_full_title_of_its_axis():
    answer = answer_of({"spare racks": [2, 3]}, map(row_of, [100, 200]))
    assert headline(answer) == "Score rises from 100 (2 spare racks) to 200 (3 spare racks)."


@pytest.mark.parametrize(
    ("scores", "text"),
    [
        ([110, 440, 60], "ranges from 440 (3 racks) to 60 (4 racks)"),
        ([300, 200, 100], "falls from 300 (2 racks) to 100 (4 racks)"),
        ([100, 201, 200], "rises from 100 (2 racks) to about 201 (3 or 4 racks)"),
        ([100, 101], "hardly changes: it is about 101 (2 or 3 racks)"),
    ],
)
def test_the_trend_in_the_headline_follows_all_values_of_a_sweep(scores, text):
    assert headline(sweep(*map(row_of, scores))) == f"Score {text}."


def test_a_slow_drift_is_no_plateau():
    assert "rises" in headline(sweep(*map(row_of, [100, 101.5, 103, 104.5])))


def test_names_are_ranked_with_their_ties():
    answer = answer_of({"kind": "ABC"}, map(row_of, [100, 200, 200.01]))
    assert headline(answer) == "Score ranges from 100 (A) to 200 (B or C)."
    assert answer.case == 1


def test_cases_are_not_ranked_across_an_incomparable_axis():
    rows = map(row_of, [100, 400, 200, 300])
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, rows, ["racks"])
    assert headline(answer) == "Score is 400 (A) and 300 (B), with 3 racks."
    assert notes(answer) == ["Score is 100 (A) and 200 (B), with 2 racks."]
    assert cells(answer.cases(), "change") == ["", "", "2.0x", ""]
    assert cells(answer.against(0), "change").count("not comparable") == 2


@SEEDS
def test_the_axis_of_the_largest_factor_leads_and_each_other_has_a_note(seed):
    rng = random.Random(seed)
    axes = dict(
        rng.sample([("kind", "ABC"), ("racks", [2, 3]), ("site", "WXYZ")], rng.randint(2, 3))
    )
    spans = rng.sample([1.1, 1.5, 2.5], len(axes))
    factors = [
        rng.sample([span ** (at / (len(labels) - 1)) for at in range(len(labels))], len(labels))
        for span, labels in zip(spans, axes.values(), strict=True)
    ]
    values = [200 * math.prod(own) for own in itertools.product(*factors)]
    answer = answer_of(axes, map(row_of, values))
    sentences = [headline(answer), *notes(answer)]
    for text, span in zip(sentences, sorted(spans, reverse=True), strict=True):
        assert sorted(scores_in(text)) == pytest.approx([max(values) / span, max(values)], abs=0.51)


def test_axes_that_replace_each_other_both_have_an_effect():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [100, 200, 200, 201]))
    assert headline(answer) == "Score is 100 (A) and 200 (B), with 2 racks."
    assert notes(answer) == ["Score rises from 100 (2 racks) to 200 (3 racks), with A."]


def test_the_headline_picks_the_larger_of_two_large_effects():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [1, 100, 20, 2000]))
    assert headline(answer).endswith("20 (2 racks) to 2,000 (3 racks), with B.")


def test_an_incomparable_axis_does_not_matter_most():
    axes = {"kind": "AB", "racks": [2, 3], "site": "XY"}
    rows = map(row_of, [100, 500, 100, 500, 120, 600, 120, 600])
    assert answer_of(axes, rows, ["site"]).conclusion.text.startswith("Score is 500 (A) and 600")


def test_each_design_is_stated_with_its_own_worst_failure():
    axes = {"racks": [2, 3], "loss": ["none", "M", "N"]}
    answer = answer_of(axes, map(row_of, [400, None, 100, 400, 300, 200]))
    assert headline(answer) == (
        "The worst failure, N, takes the score from 400 to 200 even after "
        "replanning, with 3 racks; 2 racks cannot survive the worst failure."
    )
    assert notes(answer) == ["After the worst failure and replanning, score is 200 (3 racks)."]


def test_a_baseline_measured_in_another_metric_has_a_gain_but_no_value():
    answer = sweep(row_of(200, 100), row_of(300, 8, planned=2))
    assert answer.table.series("baseline").values == [100, None]
    assert answer.table.series("gain").values == [2, 0.25]
    assert "; the plan loses to habit with 3 racks." in headline(answer)


def test_a_gap_is_stated_with_the_proof_and_not_in_a_note():
    answer = sweep(row_of(100, gap=0.3, status="feasible"), row_of(103))
    assert "gap" not in said(answer)
    proof = dict(facts(answer, answer.sheet()))["proof"]
    assert "1 of 2 plans is optimal and verified" in proof
    assert "at most 30 %" in proof


def test_a_crash_is_not_called_infeasible():
    answer = sweep(row_of(100), replace(EMPTY, outcome="crashed"))
    assert headline(answer) == "Score is 100 (2 racks); there is no result (crashed) with 3 racks."


def test_different_baselines_are_named():
    def against(name):
        row = row_of(200, 150)
        rule = row.performance.baseline.model_copy(update={"name": name})
        return replace(row, performance=row.performance.model_copy(update={"baseline": rule}))

    answer = sweep(against("habit"), against("rule"), against("habit"))
    assert "habit or rule" in answer.sheet().for_people().text()[0]
    assert dict(facts(answer, answer.sheet()))["baseline"] == "rule with 3 racks; otherwise habit"


def test_a_table_that_is_cut_short_keeps_the_cases_of_the_headline():
    answer = sweep(*map(row_of, [100] * 50 + [700, None, 300]))
    assert answer.sheet().for_people().shown_rows()[-2:] == [50, 51]


def test_a_study_without_any_plan_has_a_table_and_a_reason():
    answer = sweep(replace(row_of(None), message="too few"), row_of(None))
    _, lines, _ = answer.sheet().for_people().text()
    assert lines == [["0", "2", "no plan"], ["1", "3", "no plan"]]
    assert facts(answer, answer.sheet())[-1] == ("no plan", "2 racks: too few")


def test_each_reason_for_no_plan_is_given_once():
    answer = sweep(*(replace(row_of(None), message=why) for why in ("few", "few", "odd")))
    reasons = [text for label, text in facts(answer, answer.sheet()) if label == "no plan"]
    assert reasons == ["2 or 3 racks: few", "4 racks: odd"]


def test_a_range_of_an_axis_spans_only_cases_of_which_it_is_true():
    answer = answer_of({"racks": [9, 2, 4, 3, 7, 5]}, map(row_of, [200, *[100] * 5]))
    assert headline(answer) == "Score falls from 200 (9 racks) to 100 (7 to 2 racks)."
    beaten = sweep(*(row_of(100, usual) for usual in [104, 104, 100, 104, 104, 104]))
    assert "the plan loses to habit with 2 racks or 4 others" in headline(beaten)


def test_seeds_are_averaged_in_the_headline_and_in_the_table(write):
    run = pl.study(write([10, 40], methods="draw", seeds=4)).run(1)
    totals = run.series().values[:4]
    assert len(set(totals)) > 1
    mean = run.series().text(sum(totals) / 4)
    assert f"(mean over seeds) rises from {mean} " in run.headline
    assert run.answer.sheet().for_people().text()[1][0][1].startswith(mean)


@pytest.mark.parametrize(("score", "is_explained"), [(550, True), (505, False), (450, False)])
def test_a_failure_that_beats_the_optimum_is_explained(score, is_explained):
    answer = answer_of({"loss": ["none", "M"]}, [row_of(500), row_of(score)])
    assert ("Removing a part can help" in str(facts(answer, answer.sheet()))) == is_explained


@pytest.mark.parametrize("seeds", [1, 2])
def test_a_pivot_promises_the_baseline_only_if_a_cell_has_it(seeds):
    answer = answer_of({"racks": [2, 3]}, [row_of(500, usual=400)] * 2 * seeds, seeds=seeds)
    sheet = answer.pivot("racks", None).for_people()
    assert (
        ("in brackets: habit" in sheet.full_title) == ("(400)" in str(sheet.text())) == (seeds == 1)
    )


def test_a_pivot_marks_the_cases_that_the_plot_calls_not_proved_optimal():
    rows = [row_of(500), row_of(400, bound_source="solver"), row_of(300, status="feasible")]
    answer = sweep(*rows)
    sheet = answer.pivot("racks", None)
    assert cells(sheet, "score") == ["500", "400", "300*"]
    assert sheet.for_people().full_title.endswith("; * not proved optimal")
    assert "1 not proved optimal" in caveats(answer.table)

    for unmarked in (rows[:2], [rows[2], rows[2]]):
        assert "*" not in sweep(*unmarked).pivot("racks", None).full_title


def test_a_missed_requirement_counts_whichever_seed_has_it():
    def text(*seeds_of_m):
        rows = [row_of(500)] * 2 + [*seeds_of_m] + [row_of(300)] * 2 + [row_of(600)] * 6
        return headline(answer_of({"racks": [2, 3], "loss": ["none", "M", "N"]}, rows, seeds=2))

    late = row_of(400, warnings=(LATE,))
    assert "is late" in text(row_of(400), late)
    assert text(row_of(400), late) == text(late, row_of(400))


@pytest.mark.parametrize("scale", [0.001, 1000])
def test_a_change_from_zero_is_the_largest_in_any_unit(scale):
    rows = [row_of(scale * score) for score in (0, 1, 2, 3)]
    answer = answer_of({"racks": [2, 3], "kind": "AB"}, rows)
    assert answer.against({"kind": "A"}).rows == [0, 2, 3, 1]


def test_the_change_column_is_relative_to_the_first_feasible_row_and_only_displayed():
    sheet = sweep(*map(row_of, [None, 200, 372, 100, 200])).sheet()
    assert cells(sheet, "change") == ["", "", "+86 %", "-50 %", "0 %"]
    assert "change" not in sheet.names()


def test_a_lone_incomparable_axis_is_stated_as_such():
    answer = answer_of({"racks": [2, 3]}, map(row_of, [100, 400]), ["racks"])
    assert headline(answer).endswith("400 (3 racks), but these cases are not comparable.")


def test_what_a_headline_has_no_space_for_becomes_a_note():
    kinds = [" ".join([kind] * 9) for kind in "ABC"]
    rows = map(row_of, [400, None, None, 400, 300, 200, 400, 300, 300])
    answer = answer_of({"kind": kinds, "loss": ["none", "M", "N"]}, rows)
    assert headline(answer) == f"{kinds[0]} cannot survive any failure."
    assert list(map(scores_in, notes(answer))) == [[400, 300], [200, 300]]


@pytest.mark.parametrize(("spread", "cell"), [({}, "200 (110 to 290)"), ({"score_p5": 1}, "200")])
def test_means_of_many_draws_get_no_range(spread, cell):
    rows = [row_of(score, metrics={"score": score} | spread) for score in (100, 300, 500, 500)]
    sheet = answer_of({"racks": [2, 3]}, rows, seeds=2).sheet()
    assert cells(sheet, "score") == [cell, "500"]
    assert ("percentile" in sheet.for_people().full_title) == (not spread)
    assert sheet.for_people().full_title.count("; mean over seeds") == 1


def test_the_baseline_is_the_value_behind_the_gain():
    row = row_of(200, 100)
    simulated = row.performance.baseline.model_copy(update={"objective": 120})
    row = replace(row, performance=row.performance.model_copy(update={"baseline": simulated}))
    assert sweep(row, row).table.series("baseline").values == [100, 100]


@pytest.mark.parametrize("has_range", [True, False])
def test_a_caveat_that_the_likely_range_expresses_marks_no_case(has_range):
    caveat = PlanWarning(code="outside-validated-range", field="activities", message="A guess.")
    likely = {"time_ratio_low": 0.8, "time_ratio_high": 1.4} if has_range else {}
    answer = sweep(row_of(100, warnings=(caveat,), metrics={"score": 100} | likely), row_of(200))
    for sheet in (answer.cases(), answer.pivot("racks", None)):
        assert ("(!)" in str(sheet.for_people().text())) != has_range
    assert bool(answer.decisive_warnings) != has_range
    assert len(answer.warnings) == 1


def with_speed(score, speed):
    """Return a row whose figure is not its objective."""
    figure = Figure(name="speed", label="speed", value=speed, unit="1", sense="max")
    return row_of(score, performance=Performance(figure=figure, plan="plan"))


@pytest.mark.parametrize(("speed", "is_better"), [(9, True), (5, False)])
def test_the_default_goal_notes_if_another_case_has_a_better_main_metric(speed, is_better):
    answer = answer_of({"racks": [2, 3]}, [with_speed(200, 5), with_speed(100, speed)], choose={})
    assert (
        headline(answer) == "Use 2 racks: the highest score (the default goal) of the cases tried."
    )
    assert ("highest speed comes with 3 racks" in said(answer)) == is_better
    assert ("add `maximise: speed`" in said(answer)) == is_better
    assert cells(answer.sheet(), "speed") == ["5", str(speed)]


def test_a_choice_among_incomparable_cases_is_not_recommended():
    rows = [with_speed(200, 5), with_speed(100, 9)]
    answer = answer_of({"racks": [2, 3]}, rows, ["racks"], choose={})
    assert answer.decision.chosen == 0
    assert headline(answer).startswith("These cases are not comparable; 2 racks merely has")
    assert "speed" not in said(answer)


def test_the_headline_says_if_the_selected_plan_loses_to_the_baseline():
    answer = answer_of({"racks": [2, 3]}, [row_of(100, 50), row_of(200, 300)], choose={})
    assert headline(answer).endswith("tried; its plan loses to habit.")


def test_designs_that_survive_some_failures_are_not_said_to_survive_none():
    rows = map(row_of, [400, None, 100, 400, None, None])
    answer = answer_of({"racks": [2, 3], "loss": ["none", "M", "N"]}, rows)
    assert headline(answer).startswith("2 or 3 racks cannot survive the worst failure")


def test_a_headline_mentions_a_missed_requirement_only_once():
    rows = [row_of(500), *(row_of(score, warnings=(LATE,)) for score in (100, 300, 100))]
    answer = answer_of({"loss": ["none", *"MNO"]}, rows)
    assert headline(answer) == (
        "The worst failure, M or O, is late even after replanning: score goes from 500 to 100."
    )
    assert notes(answer) == ["The plan is late with loss = M, N or O."]


def test_many_limits_stand_below_the_table():
    choose = {"at_least": {"figure": 150, "racks": 2}, "at_most": {"figure": 900, "racks": 3}}
    answer = answer_of({"racks": [2, 3]}, map(row_of, [100, 200]), choose=choose)
    assert headline(answer).endswith("of the cases tried that meet the limits.")
    assert "score at or above 150" in dict(facts(answer, answer.sheet()))["goal"]


def test_a_field_that_starts_a_sentence_keeps_its_spelling():
    axes = {"rack_size": [2, 3], "loss": ["none", "M"]}
    answer = answer_of(axes, map(row_of, [400, None, 400, None]))
    assert headline(answer).startswith("rack_size = 2 or 3 cannot survive any failure")


@pytest.mark.parametrize(("costs", "expected"), [((5, 9), ["cost"]), ((9, 5), [])])
def test_the_cost_is_a_contrast_if_the_best_case_is_not_the_cheapest(costs, expected):
    rows = [
        row_of(score, metrics={"score": score, "cost": cost, "idle_gpus": 0})
        for score, cost in zip([100, 200], costs, strict=True)
    ]
    answer = sweep(*rows)
    assert [series.name for series in answer.contrasts] == expected
    assert ("Cost rises" in said(answer)) == bool(expected)


@pytest.mark.parametrize(
    ("name", "unit", "expected"),
    [("step", "s", "+25 %"), ("rounds_to_1e-6", "1", "+25 %"), ("load", "1", "20 % lower")],
)
def test_the_gain_is_in_speed_for_a_time_and_in_size_for_a_load(name, unit, expected):
    figure = Figure(name=name, label=name, value=4, unit=unit, sense="min")
    baseline = Practice(name="habit", description="habit", value=5, planned=4, gain=1.25)
    row = row_of(100, performance=Performance(figure=figure, plan="plan", baseline=baseline))
    assert cells(sweep(row, row).sheet(), "gain") == [expected, expected]


@pytest.mark.parametrize(("unit", "is_shown"), [("tokens", False), ("s", True)])
def test_only_programs_get_a_raw_objective(unit, is_shown):
    def row(value):
        speed, load, score = (
            Figure(name=name, label=name, value=value, unit=unit, sense="max")
            for name in ("speed", "load", "score")
        )
        return row_of(value, performance=Performance(figure=speed, others=(load, score), plan="p"))

    sheet = sweep(row(100), row(200)).sheet()
    assert "score" in sheet.names()
    assert ("score" in sheet.for_people().names()) == is_shown


@pytest.mark.parametrize("racks", [[2, 3, 4, 5], [5, 4, 3, 2]])
def test_a_sweep_names_the_step_at_which_a_requirement_is_missed(racks):
    rows = [row_of(100 * count, warnings=(LATE,) if count < 4 else ()) for count in racks]
    assert headline(answer_of({"racks": racks}, rows)) == (
        "Score is 400 (4 racks), and 300 (3 racks: is late) at the first shortfall."
    )


def test_a_sweep_runs_in_the_listed_direction():
    answer = answer_of({"racks": [3, 2]}, map(row_of, [200, 100]))
    assert headline(answer) == "Score falls from 200 (3 racks) to 100 (2 racks)."
    assert cells(answer.sheet(), "change") == ["", "-50 %"]


def test_an_axis_has_no_effect_only_if_every_case_has_the_value():
    assert "does not change: " in headline(sweep(*map(row_of, [100, 100])))
    assert "change" not in headline(sweep(*map(row_of, [100, 100, None])))


def test_all_equally_close_choices_are_named():
    rows = map(row_of, [100, 200, 200])
    answer = answer_of({"racks": [2, 3, 4]}, rows, choose={"at_least": {"figure": 300}})
    assert headline(answer).endswith("the closest is 200, with 3 or 4 racks.")


def test_a_narrow_table_hides_further_figures_and_keeps_the_plan():
    def row(stages):
        solved = row_of(100_000 * stages, usual=90_000)
        others = tuple(
            Figure(name=name, label=name, value=stages, unit="1", sense="max")
            for name in ("throughput", "utilisation", "efficiency")
        )
        plan = f"TP 4, PP {stages}, VPP 2, DP 8 (ZeRO-1), full recomputation"
        performance = solved.performance.model_copy(update={"plan": plan, "others": others})
        return replace(solved, performance=performance)

    answer = sweep(row(2), row(4))
    answer.table.result_of = lambda case: pl.evaluate(PROJECT, {"start": [0, 0, 0]})
    text = as_text(write_study, answer)
    (heading,) = (line.split() for line in text.splitlines() if line.startswith("case "))
    assert heading[:7] == ["case", "racks", "score", "change", "habit", "gain", "plan"]
    assert "efficiency" in text.partition("Not shown at this width")[2]
