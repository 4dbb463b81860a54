"""Warnings appear with every headline: in the terminal, explanations, reports and studies."""

import json

import pytest
from click.testing import CliRunner
from serving import OVERLOADED

import planner as pl
from planner.cli.main import main


def test_each_subcommand_prints_the_warning_once(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in.json").write_text(json.dumps(OVERLOADED))
    for command in (
        "solve in.json -o r.json",
        "explain r.json",
        "verify r.json",
        "recertify in.json r.json",
        "compare in.json -m ecmp",
    ):
        lines = CliRunner().invoke(main, command).stdout.splitlines()
        (warning,) = (line for line in lines if line.startswith("warning: "))
        assert "150 %" in warning


@pytest.mark.exhaustive
def test_study_counts_overloaded_cases_and_shares_bounds():
    axes = {"topology.links[1].rate": ["100G", "300G"]}
    run = pl.study(OVERLOADED, axes=axes, methods=["auto", "ecmp"]).run(1)
    assert "2 with warnings" in run.summary
    assert list(run.to_frame()["warnings"] == "link-overloaded") == [True, True, False, False]
    assert run.series("gap").values == pytest.approx([0, 0, 0, 0], abs=1e-6)
    header, _, body = pl.report(run).partition("</header>")
    assert "2 of 4 cases (0, 1)" in header
    assert "100 % of capacity" in body
    assert "150 %" in pl.report(run[0].result()).partition("</header>")[0]


def test_study_quotes_the_warning_of_its_worst_case():
    run = pl.study(OVERLOADED, axes={"topology.links[1].rate": ["125G", "50G", "100G"]}).run(1)
    (warning,) = run.warnings
    assert warning.message.startswith("All 3 cases, for example case 1: x -> y is at 300 %")


def test_study_calls_no_case_the_best_among_equals():
    run = pl.study(OVERLOADED, axes={"topology.links[0].rate": ["400G", "800G"]}).run(1)
    assert run.headline.startswith("Max utilisation does not change: ")
    assert "it is 150 % (" in run.headline
    assert ": overloads a link)" in pl.report(run)
