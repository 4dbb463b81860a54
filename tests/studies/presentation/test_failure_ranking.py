"""Which series rank failures, and which speak of replanning."""

import pytest
from study_answers import answer_of, row_of

from planner.studies.presentation.answer import Answer
from planner.studies.presentation.headline import headline, notes

AXES = {"racks": [2, 3], "loss": ["none", "M", "N"]}


def said(axes, rows, value):
    """Return the headline and the notes on a series."""
    answer = Answer(answer_of(axes, rows).table, value)
    return [headline(answer), *notes(answer)]


def with_gains(*gains):
    """Return rows whose baseline scores 100; `None` is an infeasible case."""
    return [row_of(gain and 100 * gain, 100) for gain in gains]


def test_gains_are_not_said_to_be_constant_because_their_lowest_is():
    assert said(AXES, with_gains(3, 1, 2, 2.5, 1, 2), "gain") == [
        "Gain ranges from 3 (loss = none) to 1 (loss = M), with 2 racks.",
        "Gain falls from 3 (2 racks) to 2.5 (3 racks), with loss = none.",
    ]


@pytest.mark.parametrize("value", ["gain", "gap", "seconds"])
@pytest.mark.parametrize("axes", [AXES, {"loss": ["none", *"MNOPQ"]}])
def test_figures_of_the_planner_name_no_worst_failure(axes, value):
    """The best value is that of a failed case."""
    rows = [row_of(100 * x, 100, gap=1 / x, seconds=1 / x) for x in (2, 5, 3, 2, 4, 1)]
    text = " ".join(said(axes, rows, value))
    assert "ranges from" in text
    assert "worst" not in text
    assert "replanning" not in text


@pytest.mark.parametrize(
    ("axes", "gains", "finding"),
    [
        (AXES, (2, None, None, 3, 1, 2), "2 racks cannot survive any failure"),
        (AXES, (2, None, 2, 3, 1, 2), "2 racks cannot survive the worst failure"),
        ({"loss": AXES["loss"]}, (2, None, 3), "the worst failure, M, leaves no feasible plan"),
    ],
)
def test_a_study_of_gains_still_says_which_failures_are_fatal(axes, gains, finding):
    assert finding in said(axes, with_gains(*gains), "gain")[0]


def test_rounding_errors_of_the_gap_are_no_finding():
    rows = [row_of(100, 100, gap=gap) for gap in (6e-15, 3e-15, 0)]
    assert said({"loss": AXES["loss"]}, rows, "gap")[0].startswith("Gap does not change: it is 0")


def test_a_baseline_has_a_worst_failure_but_is_not_replanned():
    rows = [row_of(900, usual) for usual in (400, 100, 300, 500, 200, 300)]
    assert said(AXES, rows, "baseline") == [
        "After the worst failure, habit rises from 100 (2 racks) to 200 (3 racks).",
        "The worst failure, M, takes the habit from 500 to 200, with 3 racks.",
    ]
