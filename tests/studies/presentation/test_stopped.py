"""Nothing is concluded from a case that was interrupted."""

import threading
from dataclasses import replace

import pytest
from study_answers import LATE, answer_of, cells, row_of, sweep

import planner as pl
from planner.studies.presentation.headline import headline, notes
from planner.studies.presentation.pictures import pictures
from planner.studies.storage.rows import Running


def stopped(value):
    return row_of(value, status="feasible", stopped_by="interrupt")


def test_a_study_that_is_stopped_inside_a_case(write, calls):
    # With 1007, the method reports the first two numbers as its plan, and waits for the stop.
    stop = threading.Event()
    file = write([1, 2, 1007], choose={"maximise": "numbers[0]"})

    def stop_inside(_tally):
        if 1007 in calls():
            stop.set()

    run = pl.study(file).run(1, stop=stop, progress=stop_inside, offers=False)
    assert (run[2].status, run[2].row.objective) == ("unfinished", 1057)
    assert run.decision.chosen == 1
    assert cells(run.decision.table(), "verdict")[2] == "unfinished"
    assert [point.case for point in run.conclusion.points] == [0, 1]
    assert not any("1007" in text or "1,057" in text for text in (run.headline, *run.notes))
    for picture in pictures(run.answer):
        for line in picture.figure.axes[0].lines:
            assert not {1007, 1057} & set(line.get_xydata().flat)


def test_an_unfinished_case_is_no_shortfall():
    answer = sweep(row_of(24), row_of(30), replace(stopped(0), warnings=(LATE,)))
    assert headline(answer) == (
        "The study is incomplete. Score rises from 24 (2 racks) to 30 (3 racks)."
    )
    assert (notes(answer), answer.warnings) == ([], ())
    assert cells(answer.sheet(), "score") == ["24", "30", "-"]
    assert cells(answer.sheet(), "note") == ["", "", "unfinished"]

    (picture,) = pictures(answer)
    (line,) = picture.figure.axes[0].lines
    assert line.get_xydata().tolist() == [[2, 24], [3, 30]]


def test_the_first_shortfall_is_unknown_after_an_unfinished_case():
    answer = sweep(row_of(24), stopped(0), replace(row_of(9), warnings=(LATE,)))
    assert "first shortfall" not in headline(answer)


def test_an_unfinished_failure_is_not_the_worst():
    answer = answer_of({"loss": ["none", "east", "west"]}, [row_of(9), stopped(0), row_of(6)])
    assert "The worst failure so far, west, takes the score from 9 to 6" in headline(answer)
    assert cells(answer.sheet(), "loss") == ["none", "west", "east"]


def test_a_design_with_an_unfinished_failure_is_not_chosen():
    axes = {"kind": "AB", "loss": ["none", "east"]}
    rows = [row_of(9), stopped(8), row_of(5), row_of(4)]
    answer = answer_of(axes, rows, choose={"maximise": "figure", "worst_over": ["loss"]})
    assert cells(answer.sheet(), "verdict") == ["unfinished", "chosen"]


def test_nothing_is_chosen_before_a_design_has_all_its_failures():
    axes = {"kind": "AB", "loss": ["none", "east"]}
    rows = [row_of(9), stopped(8), row_of(5), stopped(4)]
    answer = answer_of(axes, rows, choose={"maximise": "figure", "worst_over": ["loss"]})
    assert headline(answer).endswith("yet: each choice has a case that has not finished.")


def test_an_unfinished_design_has_no_bar():
    (picture,) = pictures(answer_of({"kind": "ABC"}, [row_of(1), stopped(0), row_of(3)]))
    assert [row["case"] for row in picture.table] == ["A", "C"]


def test_a_study_without_a_finished_case():
    answer = sweep(stopped(1), stopped(2))
    assert headline(answer) == "The study is incomplete. No case has finished."
    assert pictures(answer) == ()


def test_equal_values_show_nothing_about_the_model():
    fabric = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": "1 GB/s"}
    flows = [{"from": "leaf0", "to": "leaf1", "size": "1 GB"}]
    instance = {"problem": "flow_splitting", "topology": fabric, "workload": {"flows": flows}}
    run = pl.study(instance, axes={"topology.link_rate": ["1 GB/s", "8 Gbit/s"]}).run(1)
    assert run.headline == "All values of `topology.link_rate` give the same instance."


@pytest.mark.parametrize(("stopped_by", "known"), [(None, [1]), ("interrupt", [])])
def test_an_unfinished_plan_does_not_keep_running_after_a_failure(stopped_by, known, monkeypatch):
    monkeypatch.setattr("planner.studies.presentation.table.intact_cases", lambda study: {1: 0})
    intact = row_of(9, id="0", stopped_by=stopped_by)
    failed = row_of(6, running=Running(values={"score": 2.0}, intact=intact.stamp))
    assert list(answer_of({"loss": ["none", "east"]}, [intact, failed]).table.failovers) == known
