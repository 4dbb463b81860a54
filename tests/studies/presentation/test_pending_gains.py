"""A table for programs has every gain, or in a large study warns of the blank ones."""

import json
import subprocess
import sys

import pytest
from click.testing import CliRunner
from fabric_sweep import FABRIC, SIZES

import planner as pl
from planner.cli.main import main
from planner.service.studies import Asked
from planner.studies.presentation import pending_gains

pytestmark = [pytest.mark.exhaustive, pytest.mark.usefixtures("preloaded_workers")]

WARNING = "no baseline has run for"


@pytest.fixture
def study_file(tmp_path):
    def write(instance=FABRIC, axes=SIZES, **fields):
        path = tmp_path / "sweep.json"
        path.write_text(json.dumps({"study": 1, "instance": instance, "axes": axes, **fields}))
        return path

    return write


@pytest.fixture
def large(monkeypatch):
    """Make the 42 cases of `SIZES` one too many for all baselines to run."""
    monkeypatch.setattr(pending_gains, "MAX_COMPARED_CASES", 41)


def planner(*words):
    outcome = CliRunner().invoke(main, list(map(str, words)), catch_exceptions=False)
    assert outcome.exit_code == 0
    return outcome


def gains_of_export(path):
    output = path.with_name("cases.json")
    planner("study", "export", path, "-o", output)
    return [row["gain"] for row in json.loads(output.read_text())]


def gains_of_json(path):
    rows = json.loads(planner("study", "show", path, "--json").stdout)["rows"]
    return [row["gain"] for row in rows]


def gains_of_frame(path):
    return pl.study(path).results().against(0)["gain"].dropna().tolist()


@pytest.mark.parametrize("gains_of", [gains_of_export, gains_of_json, gains_of_frame])
def test_no_gain_is_blank_up_to_the_limit(study_file, caplog, monkeypatch, gains_of):
    monkeypatch.setattr(pending_gains, "MAX_COMPARED_CASES", 42)
    path = study_file()
    pl.study(path).run()
    assert len(list(filter(None, gains_of(path)))) == 42
    assert WARNING not in caplog.text


@pytest.mark.usefixtures("large")
def test_the_commands_count_the_blank_gains_until_the_advice_is_followed(study_file, caplog):
    path = study_file()
    export = ("study", "export", path, "-o", path.with_name("cases.json"))
    planner("study", "run", path)
    assert WARNING not in caplog.text

    for command in (export, ("study", "show", path, "--cases", "--json")):
        caplog.clear()
        planner(*command)
        assert f"{WARNING} 2 of 42 rows" in caplog.text
        assert "`planner study show FILE --value gain`" in caplog.text

    caplog.clear()
    planner("study", "show", path, "--value", "gain")
    planner(*export)
    assert WARNING not in caplog.text
    assert all(row["gain"] for row in json.loads(export[-1].read_text()))


@pytest.mark.usefixtures("large")
def test_one_case_is_compared_if_none_is_yet(study_file, caplog):
    run = pl.study(study_file()).run()
    assert run.to_frame()["gain"].isna().sum() == 42
    assert f"{WARNING} 42 of 42 rows" in caplog.text

    assert run.to_frame()["gain"].isna().sum() == 41
    assert run.to_frame()["gain"].isna().sum() == 41
    assert f"{WARNING} 41 of 42 rows" in caplog.text


@pytest.mark.usefixtures("large")
def test_only_the_rows_that_are_output_count(study_file, caplog):
    path = study_file()
    run = pl.study(path).run()
    assert run.best()["gain"].notna().all()
    run.pivot()
    planner("study", "show", path, "--pareto", "topology.spines,figure", "--json")
    planner("study", "show", path, "--rows", "topology.spines", "--json")
    assert WARNING not in caplog.text
    assert pl.study(path).results().to_frame()["gain"].isna().any()


@pytest.mark.usefixtures("large")
def test_the_differences_from_a_case_warn_too(study_file, caplog):
    assert pl.study(study_file()).run().against(0)["gain"].isna().sum() == 2
    assert f"{WARNING} 2 of 42 rows" in caplog.text


@pytest.mark.usefixtures("large")
def test_a_case_without_a_plan_has_no_pending_gain(study_file, caplog):
    # A fabric without spines is refused.
    axes = SIZES | {"topology.spines": [0, 1, 2, 3, 4, 5, 6]}
    run = pl.study(study_file(axes=axes)).run()
    assert run.to_frame()["gain"].isna().sum() == 49
    assert f"{WARNING} 42 of 49 rows" in caplog.text


def test_a_study_that_keeps_no_plans_is_promised_no_gains(study_file, caplog):
    # The store first gets a comparison, so that the problem is known to have a baseline.
    pl.study(study_file(axes={name: values[:2] for name, values in SIZES.items()})).run().to_frame()
    gains = pl.study(study_file(keep="figures")).run().to_frame()["gain"]
    assert 0 < gains.isna().sum() < 42
    assert WARNING not in caplog.text


@pytest.mark.usefixtures("large")
def test_a_problem_without_a_baseline_is_promised_no_gains(study_file, caplog):
    project = {
        "problem": "rcpsp",
        "resources": [{"name": "crew", "capacity": 1}],
        "activities": [{"name": "dig", "duration": 1, "demand": {"crew": 1}}],
    }
    run = pl.study(study_file(project, {"activities[0].duration": list(range(1, 43))})).run()
    assert run.to_frame()["gain"].isna().all()
    assert WARNING not in caplog.text


def test_the_warning_goes_to_stderr_and_leaves_the_json_valid(study_file):
    path = study_file(
        axes={"name": [f"case{number}" for number in range(201)], "topology.spines": [2]}
    )
    pl.study(path).run()
    command = [sys.executable, "-m", "planner", "study", "show", path, "--json"]
    finished = subprocess.run(command, capture_output=True, text=True, check=True)
    assert f"warning: {WARNING}" in finished.stderr
    assert json.loads(finished.stdout)["cases"] == 201


def test_the_download_of_the_page_stays_silent(study_file, caplog):
    sheet = Asked("all", None, None, None).sheet(pl.study(study_file()).run())
    assert sheet.frame()["gain"].isna().any()
    assert WARNING not in caplog.text
