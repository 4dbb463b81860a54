"""Input that is accepted, but probably not meant, gets a warning on stderr."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

import planner as pl
from planner.api.request import request

LINE = """problem: flow_splitting
topology: {links: [{a: x, b: hub, rate: 10G}, {a: hub, b: z, rate: 10G}]}
workload: {demands: [{from: x, to: z, rate: 5G}]}
"""


@pytest.fixture
def line(folder):
    (folder / "line.yaml").write_text(LINE)
    return "line.yaml"


@pytest.mark.parametrize("flags", [[], ["--json"], ["--expanded"]])
def test_check_prints_the_input_warnings_on_stderr(planner, line, flags):
    assert planner("check", line, *flags).stderr == ""

    extra_link = "topology.links[2]={a: z, b: Hub, rate: 1G}"
    done = planner("check", line, *flags, "--set", extra_link, "--set", "topology.link_rate=1G")
    assert done.exit_code == 0
    assert "warning: `hub` and `Hub` are read as different nodes" in done.stderr
    assert "warning: `topology.link_rate` has no effect" in done.stderr
    assert "warning" not in done.stdout


@pytest.mark.parametrize(
    ("gap", "read", "is_warned"), [("5", 5, True), ("100%", 1, False), ("150%", 1.5, False)]
)
def test_a_large_gap_keeps_its_meaning(planner, line, gap, read, is_warned, caplog):
    done = planner("solve", line, "--gap", gap, "--json")
    assert json.loads(done.stdout)["provenance"]["options"]["gap"] == read
    warnings = ["The gap 5 means 500 %. For 5 %, write `5%`."] if is_warned else []
    assert caplog.messages == warnings


@pytest.mark.parametrize(
    ("gap", "is_warned"), [(1, True), (5.0, True), (0.99, False), ("100 %", False), (None, False)]
)
def test_a_plain_gap_from_one_on_gets_a_warning_in_python(gap, is_warned, caplog):
    request(budget=None, time_limit=None, gap=gap, workers=None, seed=0, options={}, progress=None)
    assert ("The gap" in caplog.text) == is_warned


def test_the_gap_of_a_study_gets_the_warning(line, caplog):
    Path("study.yaml").write_text(f"study: 1\ninstance: {line}\nlimits: {{gap: 1}}\n")
    pl.study("study.yaml")
    assert "For 1 %, write `1%`." in caplog.text


def test_a_result_with_the_suffix_of_another_format_is_saved_with_a_warning(planner, line, caplog):
    result = pl.solve(line)
    for name in ("plan.json", "plan", "plan.v2"):
        result.save(name)
    assert not caplog.text

    for name, command in (("a.HTML", "report"), ("a.png", "plot"), ("plan.csv", "export")):
        result.save(name)
        assert (
            f"`{name}` holds the result as JSON, despite its suffix; `planner {command}`"
            in caplog.text
        )
    assert "such as `plan-csv`" in caplog.text
    assert planner("export", "plan-csv", "plan.csv", "-o", "paths.csv").exit_code == 0


@pytest.mark.exhaustive
def test_the_command_writes_each_warning_once(line):
    command = [sys.executable, "-m", "planner", "solve", line, "--gap", "5", "-o", "plan.csv"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stderr.count("warning: The gap 5 means") == 1
    assert done.stderr.count("warning: `plan.csv` holds the result as JSON") == 1


def study_error(line, axes):
    Path("study.yaml").write_text(f"study: 1\ninstance: {line}\naxes:\n{axes}")
    with pytest.raises(pl.InputError) as raised:
        pl.study("study.yaml").run(1)
    (finding,) = raised.value.findings
    return finding


@pytest.mark.parametrize(
    "later_axis",
    ["failure: {scenario: single_link_failures}", "topology.links[x,hub].rate: [1G, 2G]"],
)
def test_a_study_blames_the_axis_that_selects_an_entry_by_name(line, later_axis):
    finding = study_error(line, f"  topology.links[hub,z].rate: 100G, 200G\n  {later_axis}\n")
    assert (finding.line, finding.fix) == (4, "For several values, write `[100G, 200G]`.")


def test_a_comma_without_a_space_in_an_axis_may_also_be_decimal(line):
    finding = study_error(line, "  topology.links[0].rate: 2,5G\n")
    assert "`2.5G`" in finding.fix
    assert "`[2, 5G]`" in finding.fix


def test_a_decimal_comma_in_braces_is_one_error():
    (finding,) = pl.check(LINE.replace("rate: 5G", "rate: 90,5 Gbit/s"))
    assert (finding.code, finding.line) == ("number-ambiguous", 3)
    assert finding.fix.startswith("Write `90.5 Gbit/s`")
