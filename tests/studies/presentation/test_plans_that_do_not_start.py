"""Plots mark the cases whose plan does not start, and give them no time."""

from dataclasses import replace

import numpy as np
import pytest
from study_answers import LATE, answer_of, row_of

from planner.studies.presentation.pictures import pictures

ROWS = [row_of(9, warnings=(LATE,)), row_of(2), row_of(3), row_of(4)]


def plots_of(axes, **keys):
    answer = answer_of(axes, ROWS, **keys)
    study = answer.table.study
    study.problem = replace(study.problem, fatal_shortfalls=(LATE.code,))
    return {picture.name: picture for picture in pictures(answer)}


def points(picture):
    """Return the drawn points of each line, by its label."""
    lines = picture.figure.axes[0].lines
    return {
        line.get_label(): line.get_xydata()[np.isfinite(line.get_xydata()).all(1)] for line in lines
    }


def test_a_line_has_a_cross_in_place_of_the_value():
    curve, *_ = (drawn := points(plots_of({"racks": [1, 2, 3, 4]})["lines"])).values()
    assert curve.tolist() == [[2, 2], [3, 3], [4, 4]]
    assert drawn["is late"][:, 0].tolist() == [1]


def test_a_trade_off_keeps_only_the_height_of_the_goal():
    picture = plots_of({"racks": [1, 2, 3, 4]}, choose={"minimise": "racks"})["trade-off"]
    drawn = points(picture)
    assert drawn.pop("does not start")[:, 1].tolist() == [1]
    assert 9 not in np.concatenate(list(drawn.values()))
    assert "the plan does not start" in picture.caption


@pytest.mark.parametrize(
    ("axes", "name"),
    [({"design": "abcd"}, "ranking"), ({"design": "ab", "site": "xy"}, "heat-map")],
)
def test_bars_and_cells_say_why_they_have_no_value(axes, name):
    texts = [text.get_text() for text in plots_of(axes)[name].figure.axes[0].texts]
    assert "is late" in texts
    assert "9" not in texts
