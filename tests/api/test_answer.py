"""The record that every view of a result shows."""

import planner as pl
from planner.api.answer import answer_of
from planner.formats.applicable import main_export


def project(count, **fields):
    activities = [{"name": f"a{at}", "duration": count - at} for at in range(count)]
    return pl.solve({"problem": "rcpsp", "activities": activities, **fields})


def test_a_short_plan_is_listed_whole_and_a_long_one_summarised():
    assert len(answer_of(project(32)).plan.rows) == 32
    plan = answer_of(project(33)).plan
    assert dict(plan.rows) == {
        "start (periods)": "0",
        "end (periods)": "1 to 33",
        "whole plan": "The export `table` lists 33 activities.",
    }


def test_only_a_value_that_was_not_given_is_marked_as_a_default():
    assert dict(answer_of(project(2)).question)["objective"] == "makespan (default)"
    assert dict(answer_of(project(2, objective="makespan")).question)["objective"] == "makespan"


def test_a_plan_that_violates_constraints_is_offered_no_export():
    instance = pl.load(pl.new("rcpsp"))
    plan = pl.solve(instance).plan
    all_at_once = plan.model_copy(update={"start": 0 * plan.start})
    assert main_export(pl.evaluate(instance, plan)).format == "gantt-svg"
    assert main_export(pl.evaluate(instance, all_at_once)) is None
