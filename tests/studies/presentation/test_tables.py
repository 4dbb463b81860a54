"""Tables of a study, in Python, on the command line and in files."""

import json
from dataclasses import replace
from pathlib import Path

import pandas
import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.studies.presentation import views
from planner.studies.storage.store import Store

EXAMPLES = Path(__file__).parents[3] / "instances" / "studies"


def planner(*words):
    return CliRunner().invoke(main, [str(word) for word in words], catch_exceptions=False)


@pytest.fixture
def path(write):
    """Totals by first number and how many are chosen: 10, 60, none; 50, 110, none; the same."""
    return write([10, 70, 90], axes={"choose": [1, 2, 5]})


def test_a_report_puts_the_remarks_of_a_title_below_its_table(write):
    report = pl.report(pl.study(write([10, 40], methods="draw", seeds=4)).run(1))
    assert "Mean over seeds." in report
    assert "; mean over seeds" not in report


def test_a_pivot_shows_a_status_where_there_is_no_value(path):
    run = pl.study(path, skip={"numbers[0]": 10, "choose": 1}).run(1)
    head, lines, _ = views.pivot(run.table, "numbers[0]", "choose", None).text()
    assert head == ["numbers[0]", "1", "2", "5"]
    assert lines[:2] == [["10", "skipped", "60", "no plan"], ["70", "50", "110", "no plan"]]


def test_best_and_pareto_keep_ties(path):
    run = pl.study(path).run(1)
    assert list(run.best()["case"]) == [0]
    assert list(run.best("choose", "max:total")["case"]) == [3, 6, 4, 7, 2]
    assert list(run.pareto("total", "max:choose")["case"]) == [0, 1]
    assert list(run.pareto("max:total", "choose")["case"]) == [4, 7, 3, 6]


def test_each_case_is_compared_with_the_reference_case_that_shares_its_other_axes(path):
    found = pl.study(path).run(1).against({"numbers[0]": 10})
    assert list(found["case"]) == [2, 5, 8, 3, 6, 4, 7, 0, 1]
    assert list(found["difference"][3:]) == [40, 40, 50, 50, 0, 0]


def test_a_violating_plan_is_never_the_best(write):
    run = pl.study(write([1], methods=["blind", "sort"], axes={"forbidden": [[0]]})).run(1)
    assert (run[0].status, list(run.best()["method"])) == ("violates_limits", ["sort"])


def test_seeds_are_averaged_and_a_random_baseline_counts_with_its_mean(write):
    run = pl.study(write([10], methods="draw", seeds=3)).run(1)
    means = [entry.result().baselines["draw"].objective.value for entry in run]
    assert len(set(means)) == 3
    assert run.pivot("numbers[0]")["total"][0] == pytest.approx(sum(means) / 3)
    assert (
        views.pivot(run.table, "numbers[0]", None, None).text()[1][0][1] == f"{sum(means) / 3:.0f}"
    )


@pytest.mark.exhaustive
def test_ranking_follows_the_sense_of_a_maximised_objective(tmp_path):
    run = pl.study(EXAMPLES / "faster_trunk.yaml").run(1, store=tmp_path / "s.db")
    assert list(run.best("offer")["link.bandwidth"]) == ["64 Gbit/s"] * 2
    assert run.to_frame()["link.bandwidth [B/s]"].max() == 8e9
    assert "better" in " ".join(views.against(run.table, 0, None).text()[1][-1])


def test_the_study_commands_check_run_show_and_export_a_case_that_verifies(write, tmp_path):
    path = write([*range(45), 1004], axes={"who": {"=SUM(1)": {}}})
    assert "46 cases, no errors" in planner("study", "check", path).stdout
    assert "0 of 46 stored" in planner("study", "show", path).stdout
    done = planner("study", "run", path, "-j", 1, "--progress", "json")
    assert (done.exit_code, "6 of 46 rows are left out" in done.stdout) == (4, True)
    assert json.loads(done.stderr.splitlines()[-3])["done"] == 46
    (row,) = json.loads(planner("study", "show", path, "--failed", "--json").stdout)["rows"]
    assert (row["case"], row["status"]) == (45, "memory")
    for kind in ("csv", "json", "parquet"):
        assert planner("study", "export", path, "-o", tmp_path / f"t.{kind}").exit_code == 0
        frame = getattr(pandas, f"read_{kind}")(tmp_path / f"t.{kind}")
        assert list(frame["total"][:45]) == list(range(50, 95))
    assert ",=SUM" not in (tmp_path / "t.csv").read_text()
    assert planner("study", "export", path, "-o", path).exit_code == 2
    planner("study", "export", path, "--case", 3, "-o", tmp_path / "r.json")
    assert planner("verify", tmp_path / "r.json").exit_code == 0
    assert "planner study run" in planner("solve", path).stderr


def test_a_pivot_is_sorted_by_its_rows(path):
    run = pl.study(path, skip={"numbers[0]": 10, "choose": 1}).run(1)
    assert "".join(run.pivot("choose")["choose"]) == "11222555"
    with pytest.raises(pl.CapabilityError, match="both rows and columns"):
        run.pivot("choose", "choose")


def test_a_pivot_says_when_auto_selected_different_methods(write):
    run = pl.study(write([1, 2], methods="auto")).run(1)
    assert "picked" not in views.pivot(run.table, None, None, None).full_title
    rows = [run.rows[0], replace(run.rows[1], method="first", status="feasible")]
    mixed = type(run)(run.study, rows, Store(None), [None], None)
    assert views.pivot(mixed.table, None, None, None).full_title.endswith(
        f"{rows[0].method} and first"
    )


def test_a_narrow_terminal_keeps_the_verdict_and_the_proof(write, monkeypatch):
    monkeypatch.setenv("COLUMNS", "60")
    done = planner("study", "run", write([10, 40], baseline={"numbers[0]": 10}), "-j", 1)
    assert "50 % worse" in done.output
    assert "both plans are optimal and verified" in " ".join(done.output.split())
