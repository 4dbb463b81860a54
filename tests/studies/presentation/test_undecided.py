"""Only a bound shows that a case cannot meet a limit."""

import csv
import json
from dataclasses import replace

import pytest
from click.testing import CliRunner
from study_answers import EMPTY, UNDECIDED, answer_of, cells, row_of

import planner as pl
from planner.catalog import get
from planner.cli.main import main
from planner.studies.presentation.headline import headline, notes
from planner.studies.presentation.series import Series

VERDICTS = ["misses", "undecided", "chosen"]


def bounded(value, bound, stopped_by="time"):
    return row_of(value, status="feasible", bound=bound, stopped_by=stopped_by)


def fewest_racks(*rows):
    """Return the answer for 2, 3, ... racks, of which the fewest should reach a score of 10."""
    choose = {"minimise": "racks", "at_least": {"figure": 10}}
    return answer_of({"racks": range(2, 2 + len(rows))}, rows, choose=choose)


def test_every_interface_calls_the_case_undecided(preloaded_workers, tmp_path):
    file, table = tmp_path / "five.json", tmp_path / "five.csv"
    file.write_text(json.dumps(UNDECIDED))
    clause = "a better plan could change the choice to 3 spines."
    note = "With 3 spines, the transfer time is 5 s, but the bound allows 4 s."

    def output(verb, *words):
        done = CliRunner().invoke(main, ["study", verb, str(file), *words])
        assert done.exit_code == 0
        return done.stdout

    text = " ".join(output("run", "-j1").split())
    assert all(part in text for part in (clause, note, "1 3 6 5 undecided"))
    assert [row["verdict"] for row in json.loads(output("show", "--json"))["rows"]] == VERDICTS
    output("export", "-o", str(table))
    assert [row["verdict"] for row in csv.DictReader(table.read_text().splitlines())] == VERDICTS

    run = pl.study(file).results(tmp_path / "five.results.db")
    assert (run.decision.verdicts(), run.decision.undecided) == (VERDICTS, [1])
    assert run.headline.endswith(clause)
    assert note in run.notes
    assert note in pl.report(run)


@pytest.mark.parametrize(("stopped_by", "cause"), [("time", "more time"), (None, "a better plan")])
def test_a_bound_that_allows_the_limit_forbids_cannot(stopped_by, cause):
    answer = fewest_racks(row_of(5), bounded(8, 10, stopped_by))
    assert cells(answer.sheet(), "verdict") == ["misses", "undecided"]
    assert headline(answer) == (
        "None of the plans found would keep the score at or above 10; "
        f"the closest is 8, with 3 racks; {cause} could change that."
    )


def test_bounds_that_miss_the_limit_allow_cannot():
    answer = fewest_racks(row_of(None), row_of(5), bounded(8, 9))
    assert cells(answer.sheet(), "verdict") == ["no plan", "misses", "misses"]
    assert headline(answer).startswith("No case tried can keep the score at or above 10;")


def test_a_case_without_a_bound_is_undecided():
    answer = fewest_racks(bounded(8, None), row_of(12))
    assert headline(answer).endswith("; more time could change the choice to 2 racks.")
    assert "With 2 racks, the score is 8, but there is no bound." in notes(answer)


def test_a_case_without_a_plan_in_time_forbids_cannot():
    answer = fewest_racks(row_of(5), replace(EMPTY, outcome="late", stopped_by="time"))
    assert "None of the plans found would" in headline(answer)


def test_an_undecided_case_with_a_worse_goal_does_not_question_the_choice():
    answer = fewest_racks(row_of(12), bounded(8, 20))
    assert cells(answer.sheet(), "verdict") == ["chosen", "undecided"]
    assert "could change" not in headline(answer)
    assert not any("bound allows" in note for note in notes(answer))


def test_one_failure_that_is_ruled_out_decides_a_design():
    axes = {"kind": "AB", "loss": ["none", "east"]}
    rows = [bounded(8, 20), bounded(7, 9), bounded(8, 20), bounded(7, 11)]
    answer = answer_of(axes, rows, choose={"at_least": {"figure": 10}, "worst_over": ["loss"]})
    assert cells(answer.sheet(), "verdict") == ["misses", "undecided"]


@pytest.mark.parametrize(
    ("value", "unit", "sense", "bound", "text"),
    [
        (184_942.0, "1", "min", 166_666.99999998, "166,667"),
        (184_942.0, "1", "min", 166_666.67, "166,666"),
        (0.0125, "s", "min", 0.011996, "11.9 ms"),
        (0.0125, "s", "min", 0.0119999999999, "12 ms"),
        (0.0125, "s", "max", 0.013001, "13.1 ms"),
        (0.0125, "s", "min", 0.0, "0 ms"),
    ],
)
def test_a_quoted_bound_is_rounded_outwards(value, unit, sense, bound, text):
    series = Series(name="x", label="x", values=[value], unit=unit, sense=sense)
    assert series.quoted_bound(bound) == text


@pytest.mark.parametrize(
    ("axis", "is_failure", "noun"),
    [
        ("loss", True, "loss"),
        ("failed links", True, "failure"),
        ("failed_links", True, "failure"),
        ("buffer sizes", False, "value of buffer sizes"),
    ],
)
def test_a_requirement_holds_for_every_value_in_the_singular(axis, is_failure, noun):
    choose = {"at_least": {"figure": 1}, "worst_over": [axis]}
    answer = answer_of({"kind": "A", axis: ["none", "east"]}, [row_of(9), row_of(8)], choose=choose)
    answer.table.intact_labels = {axis: "none"} if is_failure else {}
    assert f"at or above 1 for every {noun}" in headline(answer)


def test_an_undecided_case_that_can_only_tie_does_not_question_the_choice():
    choose = {"minimise": "racks", "at_least": {"figure": 10}}
    answer = answer_of({"racks": [2], "kind": "AB"}, [row_of(12), bounded(8, 20)], choose=choose)
    assert (answer.decision.undecided, answer.decision.contenders) == ([1], [])


def test_a_baseline_misses_a_limit_whatever_its_bound():
    (baseline, *_) = (each for each in get("rcpsp").solver.methods if each.proves == "baseline")
    answer = fewest_racks(replace(bounded(8, 20), method=baseline.name), row_of(12))
    assert cells(answer.sheet(), "verdict") == ["misses", "chosen"]


@pytest.mark.parametrize(("bound", "verdict"), [(4, "undecided"), (4.5, "misses")])
def test_a_figure_improves_at_most_by_the_factor_of_the_objective(bound, verdict):
    # The score of 8 belongs to a time of 5, so a time of 4 would give 10.
    times = {"objective": 5, "objective_name": "time", "sense": "min", "metrics": {"time": 5}}
    answer = fewest_racks(replace(bounded(8, bound), **times))
    assert cells(answer.sheet(), "verdict") == [verdict]
