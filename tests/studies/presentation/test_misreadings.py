"""Sentences, tables and plots of a study that a reader could otherwise misread."""

from dataclasses import replace

from study_answers import LATE, answer_of, cells, row_of, sweep

from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION
from planner.results.writing.wrapping import wrap, wrap_heading
from planner.studies.presentation import training
from planner.studies.presentation.conclusion import Conclusion
from planner.studies.presentation.headline import headline, notes
from planner.studies.presentation.layout import facts
from planner.studies.presentation.plots.trade_off import trade_off
from planner.studies.presentation.series import Series


def test_the_far_end_of_an_incomparable_axis_has_a_note():
    rows = map(row_of, [250, 100, 400, 260, 200, 300])
    answer = answer_of({"kind": "AB", "racks": [2, 3, 4]}, rows, ["racks"])
    assert headline(answer) == "Score is 400 (A) and 300 (B), with 4 racks."
    assert notes(answer) == ["Score is 100 (A) and 200 (B), with 3 racks."]


def test_a_decision_names_the_worst_failure_of_its_choice():
    axes = {"kind": "AB", "loss": ["none", "east", "west"]}
    choose = {"maximise": "figure", "worst_over": ["loss"]}
    answer = answer_of(axes, map(row_of, [500, 100, 400, 300, 200, 250]), choose=choose)
    assert "With B, no failure is worse than east (case 4)." in notes(answer)


def test_a_row_with_the_values_of_a_worst_case_has_no_case_number():
    axes = {"kind": "AB", "loss": ["none", "east"]}
    choose = {"maximise": "figure", "worst_over": ["loss"]}
    sheet = answer_of(axes, map(row_of, [500, 100, 300, 200]), choose=choose).sheet()
    assert (sheet.text()[0][0], sheet.for_people().text()[0][0]) == ("case", "kind")


def test_a_label_is_not_drawn_over_another_point():
    rows = [
        row_of(score, metrics={"score": score, "makespan": makespan})
        for score, makespan in [(900, 10), (500, 50), (510, 90), (100, 130), (530, 50), (300, 200)]
    ]
    choose = {"maximise": "figure", "at_most": {"makespan": 250}}
    answer = answer_of({"kind": "ABCDEF"}, rows, choose=choose)
    (panel,) = trade_off(answer.decision).figure.axes
    assert [text.get_text() for text in panel.texts] == ["B", "C", "D", "E", "F"]

    # E lies just above B, whose label therefore goes below.
    panel.figure.draw_without_rendering()
    points = panel.transData.transform(panel.lines[0].get_xydata())
    boxes = [text.get_window_extent() for text in panel.texts]
    assert [box.count_contains(points) for box in boxes] == [0] * 5
    assert boxes[0].y1 < points[:, 1][panel.lines[0].get_ydata() == 500]


def test_the_headline_holds_the_other_axis_at_the_value_of_the_example():
    answer = answer_of({"kind": "AB", "racks": [2, 3]}, map(row_of, [100, 101, 500, 501]))
    assert (answer.case, headline(answer).endswith("with 2 racks.")) == (2, True)


def test_the_legend_of_a_trade_off_has_the_names_and_its_labels_the_numbers():
    rows = [row_of(100 + n, metrics={"score": 100 + n, "makespan": 10 + n}) for n in range(6)]
    choose = {"maximise": "figure", "at_most": {"makespan": 250}}
    answer = answer_of({"kind": "ABC", "racks": [2, 3]}, rows, choose=choose)
    assert "labels give the racks" in trade_off(answer.decision).caption


def test_a_gap_names_its_metric():
    answer = sweep(row_of(100, status="feasible", gap=0.02), row_of(200))
    assert "a gap of at most 2 % for the score" in dict(facts(answer, answer.sheet()))["proof"]


def test_the_example_of_failures_is_the_worst_even_if_it_misses_a_requirement():
    rows = [row_of(500), row_of(400), row_of(300, warnings=(LATE,))]
    assert answer_of({"loss": ["none", "east", "west"]}, rows).case == 2


def test_a_sentence_has_the_unit_of_the_table():
    times = Series("time", "time", DURATION, "min", [330.0, 34.8])
    assert (times.number(34.8), times.shown_unit) == ("0.58", "min")
    text = Conclusion(sweep(row_of(100), row_of(200)).table, times).text
    assert text == "Time falls from 5.5 min (2 racks) to 0.58 min (3 racks)."


def test_the_same_plan_beside_idle_gpus_is_no_rival(monkeypatch):
    monkeypatch.setattr(training, "idle_gpus", lambda entry: 8 if entry.number == 1 else 0)
    answer = answer_of({"kind": "ABC"}, map(row_of, [200] * 3), choose={"maximise": "figure"})
    assert headline(answer).endswith("; it is tied with C.")


def test_lines_break_after_the_dot_of_a_long_path_and_never_at_its_value():
    assert wrap_heading("new.nodes", 1) == ["new.nodes"]
    assert wrap_heading("limits.extra_slots", 1) == ["limits.", "extra_slots"]
    assert wrap("with budget.node = 2", 17) == ["with", "budget.node = 2"]


def test_a_row_of_several_failures_shows_only_what_they_share():
    rows = [row_of(500, 400), row_of(300, 200), row_of(300, 250), row_of(100, 50), row_of(100, 50)]
    sheet = answer_of({"loss": ["none", *"ABCD"]}, rows).sheet()
    assert cells(sheet, "habit") == ["400", "50", "varies"]


def test_a_count_has_its_noun_in_the_heading_of_a_grid():
    answer = answer_of({"kind": "ABC", "nodes": [1, 2]}, map(row_of, range(100, 106)))
    assert answer.sheet().for_people().text()[0] == ["kind", "1 node", "2 nodes"]


def test_a_warning_that_all_cases_have_marks_none():
    unused = PlanWarning(code="unused", field="activities", message="It has no effect.")
    answer = sweep(row_of(100, warnings=(unused,)), row_of(200, warnings=(unused, LATE)))
    for sheet in (answer.cases(), answer.pivot("racks", None)):
        _, rows, _ = sheet.for_people().text()
        assert ["(!)" in str(row) for row in rows] == [False, True]


def test_a_column_is_constant_only_if_all_merged_failures_agree():
    rows = [row_of(500), row_of(300), row_of(300)]
    rows[2] = replace(rows[2], performance=rows[2].performance.model_copy(update={"plan": "other"}))
    sheet = answer_of({"loss": ["none", "east", "west"]}, rows).sheet()
    assert cells(sheet, "plan") == ["plan", "varies"]
