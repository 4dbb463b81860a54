"""`plot` and `report`, of results and of studies."""

import html
import json
import re
import shlex
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.pictures import page, rcpsp
from planner.studies.presentation.pictures import pictures

NAMES = ["<b>bold</b>", "a$x^$b", "شبكة", "网络", "_hidden", "W" * 200]
PROJECT = {
    "problem": "rcpsp",
    "schema_version": 1,
    "name": "</title><i>crews",
    "resources": [{"name": "<u>", "capacity": 2}],
    "activities": [{"name": name, "duration": 1, "demand": {"<u>": 2}} for name in NAMES],
}
CAPACITY = "resources[0].capacity"


def planner(*words):
    return CliRunner().invoke(main, words)


@pytest.fixture
def result(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("my project.yaml").write_text(json.dumps(PROJECT, indent=1))
    found = pl.solve("my project.yaml", overrides=[f"{CAPACITY}=4"], seed=3)
    found.save("a.result.json")
    return found


@pytest.fixture(scope="module")
def run(tmp_path_factory):
    path = tmp_path_factory.mktemp("study") / "crews.yaml"
    study = {
        "study": 1,
        "instance": PROJECT,
        "axes": {
            CAPACITY: [1, 2, 4, 5],
            "first": {"<b>": {}, "$x^$": {"activities[0].duration": 7}},
        },
        "baseline": {CAPACITY: 2},
        "show": {"pareto": [CAPACITY, "makespan"]},
    }
    path.write_text(json.dumps(study))
    assert "planner study run" in planner("plot", str(path)).output
    return pl.study(path).run(workers=1)


@pytest.mark.exhaustive
def test_names_stay_text_in_the_browser(result, run, tab):
    for source, output, names in (
        ("a.result.json", "a.report.html", NAMES[:5]),
        (str(run.study.path), "crews.report.html", ["<b>", "$x^$"]),
    ):
        assert planner("report", source).output == f"wrote {output}\n"
        tab.page.goto(Path(output).absolute().as_uri())
        assert set(names) <= {each.strip() for each in tab.page.locator("text").all_text_contents()}
        assert tab.page.locator("b, i, u, script").count() == 0
    assert (tab.messages, len(tab.requests)) == ([], 2)


@pytest.mark.exhaustive
def test_commands_of_a_report_repeat_the_result(result):
    commands = html.unescape(re.findall("<pre>(.*?)</pre>", pl.report(result), re.S)[-1])
    assert [planner(*shlex.split(line)[1:]).exit_code for line in commands.splitlines()] == [0, 0]
    again = pl.Result.load("again.json")
    assert (again.instance.sha256, again.provenance.seed) == (result.instance.sha256, 3)


@pytest.mark.exhaustive
def test_a_solver_reported_bound_is_labelled(result):
    report = pl.report(
        result.model_copy(update={"bound_source": "solver", "bound_verified": False})
    )
    assert re.search("best possible.*3 periods.*solver-reported, not verified", report)
    assert "without a solver" not in report


def test_a_failing_plot_does_not_hide_the_plan(result, monkeypatch):
    monkeypatch.setattr(rcpsp, "pictures", lambda result: 1 / 0)
    report = pl.report(result)
    assert "could not be drawn: ZeroDivisionError" in report
    assert "<h2>Plan</h2>" in report
    assert re.search(
        r'(?s)class="headline">.*class="compared">.*</header>\s*<main>\s*<figure', report
    )
    assert html.escape(report) in report._repr_html_()


@pytest.mark.exhaustive
def test_a_failing_plot_leaves_the_others(result, monkeypatch):
    def late(axes, bars):
        axes.xaxis.set_major_formatter(lambda *tick: 1 / 0)

    for broken in (late, lambda axes, bars: 1 / 0):
        monkeypatch.setattr(rcpsp, "gantt", broken)
        report = pl.report(result)
        assert "<code>schedule</code> could not be drawn: ZeroDivisionError" in report
        assert report.count("<svg") == 1
    assert pl.plot(result, "resources").axes
    with pytest.raises(pl.CapabilityError, match="could not be drawn"):
        pl.plot(result)


@pytest.mark.exhaustive
def test_an_oversized_report_rasterises_plots_and_truncates_text(result, monkeypatch):
    monkeypatch.setattr(page, "PICTURE_BYTES", 100)
    monkeypatch.setattr(page, "TEXT_BYTES", 200)
    monkeypatch.setattr("planner.results.outline.TEXT_BYTES", 200)
    report = pl.report(result)
    assert (report.count("<svg"), report.count("<img")) == (0, 2)
    assert "There is room for the first" in report
    assert "cut off here" in report


def test_a_shortened_plan_says_how_many_rows_are_shown(result, monkeypatch):
    monkeypatch.setattr("planner.api.plan_section.LONG_PLAN", 2)
    monkeypatch.setattr("planner.api.report.PLAN_ROWS", 4)
    monkeypatch.setattr("planner.api.report.pictures_of", lambda _: [])
    assert "The first 4 of 6 " in pl.report(result)


def test_an_infeasible_result_has_a_report_and_no_plot():
    result = pl.solve(PROJECT, overrides=[f"{CAPACITY}=1"])
    assert "raise the capacity to 2" in pl.report(result)
    with pytest.raises(pl.CapabilityError, match="infeasible"):
        pl.plot(result)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("plot a.result.json gantt -o a.svg", "schedule, resources"),
        ("plot a.result.json -o a.jpg", ".png"),
        ("plot a.result.json -o none/a.svg", "file-unwritable"),
        ("report a.result.json -o a.result.json", "file-is-input"),
        ("report a.result.json -o a.pdf", "HTML"),
        ("report 'my project.yaml'", "is an instance"),
    ],
)
def test_an_invalid_command_exits_2_with_the_reason(result, words, said):
    done = planner(*shlex.split(words))
    assert done.exit_code == 2
    assert said in " ".join(done.output.split())


@pytest.mark.exhaustive
def test_a_large_study_marks_cases_without_a_plan_and_an_open_end():
    axes = {"name": list("abcdef"), "resources[0].capacity": [1, 2, 4]}
    run = pl.study(PROJECT, axes=axes, show={"columns": "name"}).run(1)
    _, heat_map = pictures(run.answer)
    assert "to 3 periods (" in run.headline
    assert heat_map.figure.axes[0].lines[0].get_xydata().tolist() == [[x, 0] for x in range(6)]
    assert "3 solved, 15 the same as another" in pl.report(run)


@pytest.mark.exhaustive
def test_plots_of_a_study_show_its_values(run):
    found = {each.name: each for each in pictures(run.answer)}
    assert list(found) == ["pareto", "lines", "difference", "heat-map"]
    axes = {name: each.figure.axes[0] for name, each in found.items()}
    expected = np.array([[np.nan, np.nan], [6, 12], [3, 7], [3, 7]])
    np.testing.assert_equal(axes["heat-map"].images[0].get_array().filled(np.nan), expected)
    np.testing.assert_equal(
        np.array([line.get_ydata() for line in axes["lines"].lines[:2]]), expected.T
    )
    assert axes["pareto"].lines[0].get_xydata().tolist() == [[2, 6], [4, 3]]
    assert "$x^$" in found["lines"].svg()
    assert "3 periods (<b>) and 7 periods ($x^$)" in run.headline
    changes = [row["change of makespan"] for row in found["difference"].table]
    assert changes == ["infeasible", "same", "42 % better", "50 % better"]
    assert all("2 infeasible" in each.caption for each in found.values())
    with pytest.raises(pl.InputError, match="file-is-input"):
        pl.report(run, run.store)
