"""A study verifies the rows of earlier releases, and relies on none that is outdated."""

import json
import re
import shlex
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest
from click.testing import CliRunner
from earlier_release import CHAIN, age_rows

import planner as pl
from planner.cli.main import main
from planner.studies.presentation.plots.metric import caveats
from planner.studies.run import StudyRun
from planner.studies.storage import earlier_rows

FIRST = "activities[0].duration"


@pytest.fixture
def stored(tmp_path, monkeypatch):
    """Return a study with the makespans 4, 5 and 6, whose rows an earlier release stored."""
    monkeypatch.chdir(tmp_path)

    def make(wrong_values=None, keeps_plans=True, **fields):
        data = {"study": 1, "instance": CHAIN, "axes": {FIRST: [1, 2, 3]}, **fields}
        (tmp_path / "s.yaml").write_text(json.dumps(data), "utf-8")
        run = pl.study("s.yaml").run(1)
        age_rows(run.store, wrong_values, keeps_plans=keeps_plans)
        return pl.study("s.yaml")

    return make


def rows():
    with closing(sqlite3.connect("s.results.db")) as db:
        return db.execute("SELECT * FROM results ORDER BY id").fetchall()


def test_recorded_values_are_marked_and_prove_nothing(stored):
    study = stored({5: 2})
    before = rows()
    run = study.results()

    assert run.series().values == [4, 2, 6]
    assert [case.is_outdated for case in run] == [False, True, False]
    assert run.to_frame()["verified"].tolist() == [True, False, True]
    assert run.headline.startswith("The study is outdated. ")
    text = " ".join(str(run).split())
    assert (
        "2 of 3 plans are optimal and verified for the makespan; 1 of 3 plans is outdated" in text
    )
    assert "Case 1: Release 0.10.3 recorded makespan 2 periods; by today's formulas" in text
    assert "Solve the instance again" not in text
    assert re.search(r"^ *1 .*outdated", str(run), re.MULTILINE)
    assert rows() == before
    assert run.summary.startswith("3 cases: 2 optimal, 1 outdated")
    assert "among 3 cases: 1 outdated" in caveats(run.table)


def test_nothing_is_chosen_until_the_printed_command_has_run(stored):
    study = stored({6: 9}, choose={"minimise": "makespan"})
    run = study.results()
    assert run.decision.chosen is None
    assert run.headline.startswith("Nothing can be chosen while an outdated case might win.")

    (line,) = re.findall("`planner (study run .*)`", run.headline)
    assert CliRunner().invoke(main, [*shlex.split(line), "-j", "1"]).exit_code == 0
    run = study.results()
    assert (run.decision.chosen, run.series().values) == (0, [4, 5, 6])
    assert not run.warnings


@pytest.mark.parametrize(("wrong_values", "chosen"), [({4: 3}, 1), ({6: 5}, None), ({5: 4}, None)])
def test_an_outdated_case_cannot_win_with_a_worse_value_on_the_axis(stored, wrong_values, chosen):
    study = stored(wrong_values, choose={"maximise": FIRST, "at_most": {"makespan": 5}})
    assert study.results().decision.chosen == chosen


def test_a_run_solves_only_the_outdated_case_and_keeps_its_row(stored, monkeypatch):
    study = stored({5: 2})
    run = study.run(1)
    assert (run.tally.reused, run.series().values) == (2, [4, 5, 6])
    with closing(sqlite3.connect("s.results.db")) as db:
        kept = db.execute("SELECT objective FROM results WHERE version LIKE '0.10.3%'").fetchall()
    assert kept == [(2,)]

    # The other rows are confirmed, so that no later reading verifies them.
    monkeypatch.delattr(earlier_rows, "_verified")
    assert not study.results().warnings


def test_a_row_without_its_plan_cannot_be_confirmed(stored):
    run = stored(keeps_plans=False).results()
    assert all(case.is_outdated for case in run)
    assert "without a plan that can be verified" in run.warnings[0].message


def test_the_command_names_another_store(stored, tmp_path):
    study = stored({5: 2})
    other = (tmp_path / "s.results.db").rename(tmp_path / "other.db")
    assert f"`planner study run s.yaml --store {other}`" in study.results(other).warnings[0].message


def test_a_long_verification_reports_its_progress(stored, monkeypatch, caplog):
    monkeypatch.setattr(earlier_rows, "ROWS_PER_REPORT", 2)
    stored().results()
    assert re.findall(r"verified (\d) of 3 cases", caplog.text) == ["0", "2"]


@pytest.mark.parametrize("keeps_plans", [True, False])
def test_an_outdated_case_has_no_baselines_to_run(stored, keeps_plans):
    run = stored({5: 2}, keeps_plans=keeps_plans).results()
    assert run.performances.pending([1]) == []
    assert run.performances.without_baseline([1]) == []
    assert "The table shows only the recorded values." in run.warnings[0].message


def test_a_confirmed_row_gains_the_metrics_that_its_release_lacked(stored):
    study = stored()
    run = study.results()
    bare = replace(run[0].row, metrics={"makespan": 4.5})
    with run[0]._store.reading():
        (row,) = earlier_rows.with_earlier_rows_verified(run[0]._store, [bare], [None], "")
    assert len(row.metrics) > 1
    assert row.metrics == {**run[0].row.metrics, "makespan": 4.5}


@pytest.mark.parametrize(("has_changed", "shared_bound"), [(False, 3), (True, 1)])
def test_a_bound_from_other_catalog_data_is_not_shared(stored, has_changed, shared_bound):
    study = stored(axes={FIRST: [1]}, methods=["auto", "sgs"])
    run = study.results()
    tight = replace(run[0].row, status="feasible", bound=3)
    loose = replace(run[1].row, status="feasible", bound=1)
    if has_changed:
        tight = earlier_rows.with_changed_figures(tight, "Run it again")

    compared = StudyRun(study, [tight, loose], run[0]._store, [run[0]._base], tally=None)
    assert [case.row.bound for case in compared] == [3, shared_bound]
