"""Plots of named designs, and axes that set only the instance's seed."""

from dataclasses import replace

import pytest
from study_answers import LATE, answer_of, cells, row_of

import planner as pl
from planner.studies.presentation.pictures import pictures


def panel_of(answer, name="ranking"):
    (picture,) = [each for each in pictures(answer) if each.name == name]
    return picture.figure.axes[0]


def names_and_texts(panel):
    names = [label.get_text() for label in panel.get_yticklabels()]
    return names, [text.get_text() for text in panel.texts]


def test_equal_designs_keep_their_own_bars():
    panel = panel_of(answer_of({"kind": "ABCD"}, map(row_of, [5, 5, None, 9])))
    assert names_and_texts(panel) == (list("ABCD"), ["5", "5", "no plan", "9"])
    assert [bar.get_width() for bar in panel.patches] == [5, 5, 0, 9]


def test_each_method_has_a_bar_in_the_row_of_a_design():
    rows = map(row_of, [1, 2, 3, 4])
    panel = panel_of(answer_of({"kind": "AB"}, rows, methods=["auto", "formulation"]))
    widths = {bars.get_label(): [bar.get_width() for bar in bars] for bars in panel.containers}
    assert widths == {"auto": [1, 3], "formulation": [2, 4]}
    assert names_and_texts(panel) == (["A", "B"], ["1", "3", "2", "4"])


@pytest.mark.parametrize(("count", "named"), [(40, 40), (41, 1)])
def test_more_than_forty_designs_are_ranked(count, named):
    answer = answer_of({"kind": [f"k{index}" for index in range(count)]}, [row_of(1)] * count)
    names, _ = names_and_texts(panel_of(answer))
    assert len(names) == named


@pytest.fixture(scope="module")
def decision():
    values = [(9, 40, 1), (8, 10, 7), (7, 10, 1), (6, 15, 1)]
    rows = [
        row_of(score, metrics={"score": score, "makespan": makespan, "gap": 0}, seconds=seconds)
        for score, makespan, seconds in values
    ]
    choose = {"maximise": "figure", "at_most": {"makespan": 20, "seconds": "5 s"}}
    kinds = ["an ample design", "a lavish design", "a chosen design", "a modest design"]
    return answer_of({"kind": kinds}, rows, choose=choose)


def test_the_bars_of_a_decision_show_its_goal(decision):
    _, texts = names_and_texts(panel_of(decision))
    assert texts == ["9 (misses)", "8 (misses)", "7 (chosen)", "6"]


def test_a_choice_that_misses_an_undrawn_limit_is_crossed_out(decision):
    lines = {line.get_label(): line for line in panel_of(decision, "trade-off").lines}
    assert lines["misses another requirement"].get_xydata().tolist() == [[10, 8]]


def test_long_labels_of_a_trade_off_do_not_overlap(decision):
    panel = panel_of(decision, "trade-off")
    panel.figure.draw_without_rendering()
    boxes = [text.get_window_extent() for text in panel.texts]
    assert "an ample design" in [text.get_text() for text in panel.texts]
    assert [box.count_overlaps(boxes) for box in boxes] == [1] * len(boxes)


def test_a_mean_over_seeds_counts_the_runs_with_a_caveat():
    late = replace(row_of(5), warnings=(LATE,))
    table = answer_of({"kind": "ABCD"}, [late, late, row_of(5), row_of(5)]).table
    caveats = [table.caveat_of_seeds(cases) for cases in ([0, 1], [1, 2, 3], [2, 3])]
    assert caveats == ["is late", "is late in 1 of 3 runs", ""]

    table.caveat = lambda case: f"{case} of 9 demands rejected" if case else ""
    assert table.caveat_of_seeds([0, 1, 2]) == "shortfalls in 2 of 3 runs"


def test_an_axis_of_the_instances_seed_is_averaged():
    graph = {"kind": "family", "family": "random_regular", "size": [10, 3]}
    instance = {"problem": "gossip_rates", "algorithm": "dsgd", "topology": graph}
    axes = {"topology.size": [[10, 3], [10, 4]], "topology.seed": [0, 1, 2]}
    run = pl.study(instance, axes=axes, methods=["metropolis_hastings"]).run(1)
    values = run.series("figure").values
    means = [sum(values[:3]) / 3, sum(values[3:]) / 3]

    assert [point.value for point in run.conclusion.points] == pytest.approx(means)
    assert "(mean over seeds)" in run.headline
    assert len(cells(run.answer.sheet(), "rounds to agree")) == 2
    assert len(run.pivot("topology.size")) == 6  # Programs get every case.

    panel = panel_of(run.answer)
    assert [bar.get_width() for bar in panel.containers[0]] == pytest.approx(means)
    (low, _), (high, _) = panel.collections[0].get_segments()[0]
    assert min(values[:3]) <= low < high <= max(values[:3])


def captions(answer):
    return {picture.name: picture.caption for picture in pictures(answer)}


def test_seeds_that_are_the_only_axis_have_a_bar_each():
    answer = answer_of({"graph.seed": ["0", "1", "2"]}, map(row_of, [5, 5, 9]))
    answer.table.seed_axes = ["graph.seed"]
    assert names_and_texts(panel_of(answer))[1] == ["5", "5", "9"]
    assert captions(answer) == {"ranking": "Each bar is a case."}


def test_seeds_are_not_averaged_if_the_study_shows_them():
    axes = {"kind": "AB", "graph.seed": ["0", "1"]}
    answer = answer_of(axes, map(row_of, [1, 2, 3, 4]), show={"rows": "graph.seed"})
    answer.table.seed_axes = ["graph.seed"]
    assert captions(answer) == {
        "lines": "Each point is a case.",
        "heat-map": "Each cell is a case.",
    }


def test_a_ranking_of_failures_claims_no_mean():
    axes = {"loss": ["none", "east"], "graph.seed": ["0", "1"]}
    answer = answer_of(axes, map(row_of, [4, 3, 2, 1]))
    answer.table.seed_axes = ["graph.seed"]
    assert captions(answer) == {"ranking": "Each bar is a case."}


def test_a_trade_off_says_what_its_points_are():
    scores = [9, 8, 5, 4]
    rows = [row_of(score, metrics={"score": score, "makespan": 2 * score}) for score in scores]
    choose = {"maximise": "figure", "at_most": {"makespan": 20}, "worst_over": ["loss"]}
    answer = answer_of({"kind": "AB", "loss": ["none", "east"]}, rows, choose=choose)
    assert "a case at its worst; labels give the kind." in captions(answer)["trade-off"]

    # The legend names the winner, on which the other point lies.
    answer = answer_of({"kind": "AB", "loss": ["none", "east"]}, rows[:2] * 2, choose=choose)
    assert "labels" not in captions(answer)["trade-off"]
