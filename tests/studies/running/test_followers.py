"""`auto` in a study's worker keeps the first plan if a later method fails."""

import pytest

import planner as pl


def test_a_case_continues_with_a_later_method_and_survives_its_error(write):
    rows = [entry.row for entry in pl.study(write([2000, 2001], methods="auto")).run(1)]
    assert [(row.method, row.status, row.objective, row.stopped_by) for row in rows] == [
        ("follower", "optimal", 110, None),
        ("first", "feasible", 2051, None),
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("mood", "stopped_by"), [(2002, "crash"), (2003, "time")])
def test_the_first_plan_outlives_the_worker_of_a_later_method(write, mood, stopped_by):
    study = pl.study(write([mood], methods="auto", limits={"time": "3 s"}))
    (entry,) = study.run(1)
    assert (entry.row.objective, entry.row.stopped_by) == (mood + 50, stopped_by)
