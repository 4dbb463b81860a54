"""Laws of the headline, over generated tables for which nothing is solved."""

import itertools
import math
import random
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest
from repeats import repeated

import planner as pl
from planner.models.base.evaluation import PlanWarning
from planner.models.base.performance import Figure, Performance, Practice
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.headline import headline
from planner.studies.presentation.layout import facts, findings, notes
from planner.studies.presentation.table import CaseTable
from planner.studies.storage.rows import Row

PROJECT = {"problem": "rcpsp", "activities": [{"name": x, "duration": 1} for x in "abc"]}
LATE = PlanWarning(code="late", field="activities", message="It is late.")
EMPTY = Row(id="", problem="rcpsp", method="m", seed=0, time_limit=1, outcome="answered")
SEEDS = repeated("seed", range(400), quick=8, in_ci=60)


def row_of(value, usual=None, planned=None, **fields):
    """Return a row with a score to maximise, and `usual` under current practice."""
    if value is None:
        return replace(EMPTY, status="infeasible")
    baseline = None
    if usual is not None:
        planned = planned or value
        values = {"value": usual, "objective": usual, "planned": planned, "gain": planned / usual}
        baseline = Practice(name="habit", description="habit", **values)
    figure = Figure(name="score", label="score", value=value, unit="1", sense="max")
    solved = {"status": "optimal", "objective": value, "bound": value, "objective_name": "score"}
    solved |= {"sense": "max", "metrics": {"score": value}}
    solved["performance"] = Performance(figure=figure, plan="plan", baseline=baseline)
    return replace(EMPTY, **solved | fields)


def answer_of(axes, rows, incomparable=(), **keys):
    """Return the answer for the labels of some axes; an axis `loss` lists failures."""
    changes = {
        name: {str(x): {f"activities[{at}].duration": step} for step, x in enumerate(labels)}
        for at, (name, labels) in enumerate(axes.items())
    }
    study = pl.study(PROJECT, axes=changes, **keys)
    entries = [
        Entry(x.number, x.labels, replace(row, id=str(x.number)), x.variant, {"late": "is late"})
        for x, row in zip(study.cases, rows, strict=True)
    ]
    table = CaseTable(study, entries, None, SimpleNamespace(was_stopped=False))
    table.intact_labels = {"loss": "none"} if "loss" in axes else {}
    table.performances.incomparable = dict.fromkeys(incomparable, "")
    return Answer(table)


def sweep(*rows):
    return answer_of({"racks": range(2, 2 + len(rows))}, rows)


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


def scores_in(text):
    return [int(x) for x in re.findall(r"(?<![+\d])\d{3}(?!\d)", text)]


@SEEDS
def test_every_value_is_a_cell_and_every_change_is_the_ratio_of_two(seed):
    answer = generated(seed)
    _, lines, _ = answer.sheet().for_people().text(100)
    assert set(scores_in(headline(answer))) <= set(scores_in(str(lines)))
    values = list(filter(None, answer.table.series().values))
    for sentence in answer.conclusion.text.split(". "):
        for score, change, times in re.findall(
            r"(\d{3})(?: to \d+)? \(([-+]?[\d.]+)(x?)", sentence
        ):
            firsts = [x for x in values if round(x) == scores_in(sentence)[0]]
            ratios = [x / first for x in values if round(x) == int(score) for first in firsts]
            exact = ratios if times else [100 * (ratio - 1) for ratio in ratios]
            decimals = len(change.partition(".")[2])
            assert float(change) in [round(x, decimals) for x in exact]


@SEEDS
def test_bad_news_is_never_dropped_and_the_length_is_bounded(seed):
    answer = generated(seed)
    text = headline(answer).lower()
    assert ("no plan" in text) == ("infeasible" in answer.table.statuses)
    assert ("is late" in text) == any(entry.missed_requirement for entry in answer.table)
    _, lines, _ = answer.sheet().for_people().text(100)
    late = [str(line) for line in lines if "is late" in str(line)]
    merged = sum(map(int, re.findall(r"and (\d+) more", str(late))))
    assert str(late).count("is late") + merged == sum(
        bool(entry.missed_requirement) for entry in answer.table
    )
    assert text.count(": ") <= 3
    assert ("replanning" in text) == ("loss" in answer.table.axes)
    assert not re.search("(?<!at )best|use |gained|beyond|highest", text)


@SEEDS
def test_each_clause_holds_for_the_cases_that_it_names(seed):
    answer = generated(seed, most_axes=1)
    (axis,) = answer.table.axes
    by_label = {entry.labels[axis]: entry for entry in answer.table}
    sentence = answer.conclusion.text.split(". ")[0].partition(": ")[2]
    for clause in sentence.replace("without a failure", "with none").split("; "):
        claim, _, names = re.sub(r"\d+ (others|values)", "", clause).partition(" with ")
        for label in by_label.keys() & set(re.findall(r"\w+", names)):
            entry = by_label[label]
            assert ("no plan" in claim) != entry.is_feasible
            assert ("is late" in claim) == bool(entry.missed_requirement)
            if ends := scores_in(claim):
                assert min(ends) <= round(entry.row.objective) <= max(ends)
                assert min(ends) + 1 >= 0.98 * max(ends)
    scores = [round(entry.row.objective) for entry in answer.table if entry.is_feasible]
    stated = scores_in(sentence)
    assert min(scores) in stated
    if sentence.rstrip(".").endswith("other failures are milder"):
        assert axis == "loss"
        plain = [x for x in answer.table.entries[1:] if x.is_feasible and not x.missed_requirement]
        assert not plain or min(round(x.row.objective) for x in plain) in stated
    else:
        assert max(scores) in stated


@SEEDS
def test_values_without_names_follow_the_order_of_the_first_sentence(seed):
    rng = random.Random(seed)
    first = rng.choices([100, 200, 300, 400], k=3)
    second = [x + rng.choice([10, 10, 150]) for x in first]
    rows = [row_of(x) for pair in zip(first, second, strict=True) for x in pair]
    answer = answer_of({"kind": "ABC", "racks": [2, 3]}, rows, ["racks"])
    one, other = answer.conclusion.text.split(". ")
    groups = [re.findall(r"\b[ABC]\b", clause) for clause in one.split("; ")]
    values = [{second["ABC".index(kind)] for kind in kinds} for kinds in groups]
    is_parallel = len(groups) > 1 and values == [{x} for x in sorted(set(second), reverse=True)]
    assert ("respectively" in other) == is_parallel
    assert scores_in(other) == sorted(set(second), reverse=True)


@pytest.mark.parametrize("row", [row_of(None), row_of(400, warnings=(LATE,))])
def test_bad_news_keeps_the_name_of_its_case(row):
    answer = answer_of({"racks": [2, 3], "kind": "AB"}, [*map(row_of, [100, 200, 300]), row])
    assert headline(answer).endswith("with 3 racks, B.")


def test_the_two_worst_failures_are_named_and_equal_ones_share_a_row():
    values = [500, 300, 500, 100, 300, None, 200, 400, 300]
    answer = answer_of({"loss": ["none", *"MNOPQRST"]}, map(row_of, values))
    assert headline(answer) == (
        "Score with replanning: 500 without a failure; no plan with loss Q; "
        "100 (-80 %) with loss O; 200 (-60 %) with loss R; other failures are milder."
    )
    _, lines, _ = answer.sheet().for_people().text()
    assert [line[1] for line in lines] == ["none", "Q", "O", "R", "M and 2 more", "S", "N"]
    assert len(answer.sheet().records()) == len(answer.cases().for_people().rows) == len(values)


def test_a_failure_that_beats_the_intact_system_is_not_called_mild():
    answer = answer_of({"loss": ["none", *"MNOQP"]}, map(row_of, [500, 100, 200, 300, 400, 600]))
    assert headline(answer).endswith("with loss N; ...; 600 (+20 %) with loss P.")


def test_equal_failures_share_a_row_of_a_grid():
    axes = {"racks": [2, 3], "loss": ["none", *"MNOPQRS"]}
    answer = answer_of(axes, map(row_of, [400] * 8 + [500, 500, 300, *[200] * 5]))
    _, lines, _ = answer.sheet().for_people().text()
    assert [line[0] for line in lines] == ["none", "M", "N", "O and 4 more"]


def test_an_ellipsis_never_stands_for_the_only_value_left_out():
    values = [100, 110, 200, 210, 500, 510, 400, 410]
    answer = answer_of({"racks": [2, 3, 4, 5], "kind": "AB"}, map(row_of, values), ["kind"])
    assert sorted(scores_in(headline(answer))) == sorted(values)


@pytest.mark.parametrize(("name", "is_stated"), [("score_per_gpu", True), ("surplus", False)])
@pytest.mark.parametrize("score", [200, 400])
def test_the_only_further_rate_is_that_per_gpu(name, is_stated, score):
    def with_rate(row, value):
        rate = Figure(name=name, label="rate", value=value, unit="1", sense="max")
        return replace(row, performance=row.performance.model_copy(update={"others": (rate,)}))

    answer = sweep(with_rate(row_of(200), 90), with_rate(row_of(score), 30))
    assert ("Rate: " in headline(answer)) == is_stated


def test_a_failure_with_bad_news_shares_no_row_with_one_without():
    rows = [row_of(500), row_of(300), row_of(300, warnings=(LATE,))]
    _, lines, _ = answer_of({"loss": ["none", *"MN"]}, rows).sheet().for_people().text()
    assert [line[1] for line in lines] == ["none", "N", "M"]


def test_a_long_title_stands_once():
    answer = answer_of({"spare racks": [2, 3]}, map(row_of, [100, 200]))
    assert headline(answer) == "Score: 100 with 2 spare racks; 200 (2x) with 3."


def test_a_long_axis_gives_its_ends_and_its_extreme():
    answer = sweep(*map(row_of, [110, 200, 300, 440, 300, 200, 60]))
    assert headline(answer) == (
        "Score: 110 with 2 racks; ...; 440 (4x) with 5 racks; ...; 60 (-45 %) with 8 racks."
    )


def test_a_slow_drift_is_no_plateau():
    (levels,) = sweep(*map(row_of, [100, 101.5, 103, 104.5])).conclusion.levels
    assert list(map(len, levels)) == [2, 2]


def test_names_are_ranked_with_their_ties():
    answer = answer_of({"kind": "ABC"}, map(row_of, [100, 200, 200.01]))
    assert headline(answer) == "Score: 200 with C or B; 100 (-50 %) with A."
    assert answer.case == 1


def test_cases_are_not_ranked_across_an_incomparable_axis():
    rows = map(row_of, [100, 400, 200, 300])
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, rows, ["racks"])
    assert answer.conclusion.text == (
        "Score with 2 racks: 200 with B; 100 (-50 %) with A. "
        "With 3 racks: 400 with A; 300 (-25 %) with B."
    )


def test_three_axes_give_the_best_and_the_worst_case():
    axes = {"kind": "AB", "racks": [2, 3], "site": "XY"}
    answer = answer_of(axes, map(row_of, [100, 200, 800, 800, 300, 400, 500, 600]))
    assert headline(answer) == (
        "Score: at best 800 with A, 3 racks, any site tried; "
        "at worst 100 (-88 %) with A, 2 racks, X. The axis that matters most is racks."
    )


@SEEDS
def test_several_axes_give_the_extremes_and_the_axis_of_the_largest_factor(seed):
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
    extremes, leading = headline(answer).split(". ")
    assert scores_in(extremes)[0] == pytest.approx(max(values), abs=0.5)
    assert scores_in(extremes)[-1] == 200
    assert "..." not in extremes
    assert leading == f"The axis that matters most is {list(axes)[spans.index(max(spans))]}."
    assert "only" not in notes(answer)[0]


def test_axes_that_help_only_together_are_named_so():
    axes = {"kind": "AB", "racks": [2, 3], "site": "XY"}
    answer = answer_of(axes, map(row_of, [100, 100, 100, 100, 101, 101, 200, 200]))
    assert answer.conclusion.text.endswith(
        "The axes that matter most are kind and racks; to improve on the worst case, they must "
        "change together."
    )
    assert findings(answer)["Effect on score"] == [
        "B instead of A: 100 % higher, but only together with 3 racks",
        "3 racks instead of 2: 98 % higher, but only together with B",
        "Y instead of X: no change",
    ]


@pytest.mark.parametrize(
    ("values", "names"),
    [
        ([100, 100, 100, 200, 100, 130, 100, 200], "racks and site"),
        ([100, 100, 100, 100, 100, 100, 100, 200], "they"),
    ],
)
def test_the_fewest_axes_that_help_together_are_named(values, names):
    answer = answer_of({"kind": "AB", "racks": [2, 3], "site": "XY"}, map(row_of, values))
    assert headline(answer).endswith(f"on the worst case, {names} must change together.")


def test_axes_that_replace_each_other_do_not_help_together():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [100, 200, 200, 200]))
    assert "together" not in headline(answer)
    assert findings(answer)["Effect on score"][0].endswith("100 % higher, but only with 2 racks")


def test_axes_that_each_need_a_third_do_not_help_together():
    axes = {"kind": "AB", "racks": [2, 3], "site": "XY"}
    answer = answer_of(axes, map(row_of, [100, 200, 100, 300, 100, 300, 100, 400]))
    assert headline(answer).endswith("The axis that matters most is site.")


def test_a_slightly_smaller_effect_is_not_called_none():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [100, 200, 101.5, 206]))
    assert findings(answer)["Effect on score"][0] == "B instead of A: 1.5 to 3 % higher"


def test_large_factors_are_told_apart():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [1, 100, 20, 2000]))
    assert headline(answer).endswith("The axis that matters most is racks.")


def test_no_axis_leads_where_one_was_never_varied_alone():
    rows = map(row_of, [100, None, 200, None])
    assert "matter" not in headline(answer_of({"kind": "AB", "racks": [2, 3]}, rows))


def test_an_incomparable_axis_does_not_matter_most():
    axes = {"kind": "AB", "racks": [2, 3], "site": "XY"}
    rows = map(row_of, [100, 500, 100, 500, 120, 600, 120, 600])
    assert answer_of(axes, rows, ["site"]).conclusion.text.endswith("matters most is kind.")


def test_each_design_is_stated_with_its_own_worst_failure():
    axes = {"racks": [2, 3], "loss": ["none", "M", "N"]}
    answer = answer_of(axes, map(row_of, [400, None, 100, 400, 300, 200]))
    assert headline(answer).endswith(
        "and replanning: no plan with 2 racks; 200 with 3 racks. No plan with 2 racks, loss M."
    )


@pytest.mark.parametrize(
    ("value", "usual", "is_stated"),
    [(200, 150, True), (300, 80, True), (300, 150, False), (200, 103, False)],
)
def test_the_baseline_is_stated_only_where_it_does_not_follow(value, usual, is_stated):
    answer = sweep(row_of(200, 100), row_of(value, usual))
    assert ("Score under habit: 100 " in headline(answer)) == is_stated


def test_a_baseline_in_another_figure_has_a_gain_but_no_value():
    answer = sweep(row_of(200, 100), row_of(300, 8, planned=2))
    assert answer.table.series("baseline").values == [100, None]
    assert answer.table.series("gain").values == [2, 0.25]
    assert "With 3 racks, the plan loses to habit." in headline(answer)


@pytest.mark.parametrize(
    ("value", "gap", "is_stated"),
    [
        (200, 0.3, True),
        (200, 0.12, False),
        (100, 0.12, True),
        (200, 0.04, False),
        (103, 0.04, True),
    ],
)
def test_a_gap_is_stated_if_it_is_large_or_could_explain_a_step(value, gap, is_stated):
    answer = sweep(row_of(100, gap=gap, status="feasible"), row_of(value))
    assert ("gap" in headline(answer)) == is_stated
    proof = dict(facts(answer.table, answer.sheet()))["proof"]
    assert "1 of 2 plans is optimal and verified" in proof
    assert f"at most {100 * gap:.0f} %" in proof


def test_an_axis_without_effect_is_told_from_a_plateau():
    assert "changes no metric" in headline(sweep(row_of(100), row_of(100)))
    busier = row_of(100, metrics={"score": 100, "load": 2})
    assert "changes no metric" not in headline(sweep(row_of(100), busier))


def test_a_crash_is_not_called_infeasible():
    answer = sweep(row_of(100), replace(EMPTY, outcome="crashed"))
    assert headline(answer) == "Score: 100 with 2 racks; no result (crashed) with 3 racks."


def test_different_baselines_make_no_curve_and_are_named():
    row = row_of(200, 150)
    rule = row.performance.baseline.model_copy(update={"name": "rule"})
    row = replace(row, performance=row.performance.model_copy(update={"baseline": rule}))
    answer = sweep(row_of(200, 100), row)
    assert "under" not in headline(answer)
    assert "habit or rule" in dict(facts(answer.table, answer.sheet()))["baseline"]


def test_a_table_that_is_cut_short_keeps_the_cases_of_the_headline():
    answer = sweep(*map(row_of, [100] * 50 + [700, None, 300]))
    assert answer.sheet().for_people().shown_rows()[-3:] == [50, 51, 52]


def test_a_study_without_any_plan_has_a_table_and_a_reason():
    answer = sweep(replace(row_of(None), message="too few"), row_of(None))
    _, lines, _ = answer.sheet().for_people().text()
    assert lines == [["0", "2", "no plan"], ["1", "3", "no plan"]]
    assert facts(answer.table, answer.sheet()) == [("no plan", "2 racks: too few")]


def test_each_reason_for_no_plan_is_given_once():
    answer = sweep(*(replace(row_of(None), message=why) for why in ("few", "few", "odd")))
    reasons = [text for _, text in facts(answer.table, answer.sheet())]
    assert reasons == ["2 or 3 racks: few", "4 racks: odd"]


def test_a_range_of_an_axis_spans_only_cases_of_which_it_is_true():
    answer = answer_of({"racks": [9, 2, 4, 3, 7, 5]}, map(row_of, [200, *[100] * 5]))
    assert headline(answer) == "Score: 100 with 2 to 7 racks (5 values); 200 (2x) with 9 racks."
    beaten = sweep(*(row_of(100, usual) for usual in [104, 104, 100, 104, 104, 104]))
    assert "With 2 racks or 4 others, the plan loses" in headline(beaten)


def test_a_long_second_axis_gives_its_ends_and_its_extreme():
    values = [100, 200, 900, 300, 110, 220, 990, 330]
    text = headline(
        answer_of({"kind": "AB", "racks": [2, 3, 4, 5]}, map(row_of, values), ["racks"])
    )
    assert scores_in(text) == [110, 100, 990, 900, 330, 300]
    assert "1 more value of racks" in text


def test_seeds_are_averaged_in_the_headline_and_in_the_table(write):
    run = pl.study(write([10, 40], methods="draw", seeds=4)).run(1)
    totals = run.series().values[:4]
    assert len(set(totals)) > 1
    mean = run.series().text(sum(totals) / 4)
    assert f"(mean over seeds): {mean} " in run.headline
    assert run.answer.sheet().for_people().text()[1][0][1].startswith(mean)


@pytest.mark.parametrize(("score", "is_explained"), [(550, True), (505, False), (450, False)])
def test_a_failure_that_beats_the_optimum_is_explained(score, is_explained):
    answer = answer_of({"loss": ["none", "M"]}, [row_of(500), row_of(score)])
    assert ("removing a part can help" in str(facts(answer.table, answer.sheet()))) == is_explained


def test_a_baseline_after_the_sentence_on_failures_says_which_cases_it_describes():
    rows = [row_of(500, 300), row_of(200, 100), row_of(500, 400), row_of(200, 100)]
    answer = answer_of({"racks": [2, 3], "loss": ["none", "M"]}, rows)
    assert "under habit without a failure: 300" in headline(answer)


@pytest.mark.parametrize("seeds", [1, 2])
def test_a_pivot_promises_the_baseline_only_if_a_cell_has_it(seeds):
    answer = answer_of({"racks": [2, 3]}, [row_of(500, usual=400)] * 2 * seeds, seeds=seeds)
    sheet = answer.pivot("racks", None).for_people()
    assert ("in brackets: habit" in sheet.title) == ("(400)" in str(sheet.text())) == (seeds == 1)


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
