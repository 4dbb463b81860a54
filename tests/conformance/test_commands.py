"""Every command runs that an answer, note or error prints for the template of a problem."""

import html
import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner
from repeats import ALL, repeated
from suite import CORE, PROBLEMS

import planner as pl
from planner.api import report
from planner.api.answer import answer_of
from planner.cli.main import main
from planner.formats import formats

COMMAND = re.compile(r"(?:next: |^ *)planner (.+)$|`planner ([^`]+)`|`(--set [^`]+)`", re.MULTILINE)
MAIN_CONSUMERS = {
    "flow_splitting": "frr-policy",
    "heterogeneous_training": "megatron",
    "expert_placement": "sglang",
    "entanglement_scheduling": "sequence",
}
FILE, RESULT = "my file.yaml", "my file.result.json"


def run(*arguments):
    return CliRunner().invoke(main, arguments, env={"COLUMNS": ""}, catch_exceptions=False)


def commands_in(text):
    for match in COMMAND.finditer(text):
        words = shlex.split(match[match.lastindex])
        if words[0] == "--set":
            words = ["check", FILE, *words]
        elif words[0] == "measured":
            words += ["1=9s"]  # In place of the logs; `test_trials.py` runs the launches.
        elif words[0] == "import":
            # It needs the user's own measurements, so only its format can be checked.
            readers = {kind.name for kind in formats() if kind.reads}
            assert all(word in readers or word.isupper() for word in words[1:2])
            words = ["import", "--help"]
        yield tuple(words)


def unnumbered(text):
    """Remove the number that a file's name gets once an earlier file has the usual one."""
    text = re.sub(r" -o 'my file\.report_\d\.html'", "", text)
    return re.sub(r"( -o \w+)_\d\.", r"\1.", text)


def follow(text, done):
    """Run the commands of a text, and those that they print in turn."""
    for words in commands_in(text):
        if "-o" in words:
            assert not Path(words[words.index("-o") + 1]).is_file(), words

    for words in commands_in(text):
        if words not in done:
            outcome = run(*words)
            assert outcome.exit_code == 0, f"planner {shlex.join(words)}\n{outcome.output}"
            done[words] = outcome.output
            follow("" if "--help" in words else outcome.output, done)


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(report, "pictures_of", lambda result: [])  # They have their own tests.


@repeated(
    "problem",
    PROBLEMS,
    ids=lambda problem: problem.name,
    quick=["gossip_rates", "rcpsp"],
    in_ci=ALL,
)
def test_the_suggested_commands_run_from_the_template_to_the_export_and_the_report(problem):
    done = {}
    follow(f"planner new {problem.name} -o '{FILE}'\nplanner explain '{RESULT}'", done)
    format = next(words[1] for words in done if words[0] == "export")
    assert format == MAIN_CONSUMERS.get(problem.name, format)
    file = (problem.main_exports or {"table": "plan.csv"})[format]
    options = ("--option", "example=true") if format == "frr-policy" else ()
    steps = [("export", format, RESULT, "-o", file, *options), ("report", RESULT)]
    assert list(commands_in(unnumbered(done["explain", RESULT])))[-2:] == steps
    # The short answer of a core problem refers to `explain` for the rest.
    offered = [steps[0], *[("explain", RESULT)] * (problem.name in CORE), steps[1]]
    assert list(commands_in(done["solve", FILE]))[-len(offered) :] == offered
    assert Path(file).stat().st_size

    for mistake in (
        ("check", RESULT),
        ("verify", FILE),
        ("report", FILE),
        ("import", FILE),
        ("export", format, FILE, "-o", "other"),
        ("solve", FILE, "--method", "unknown"),
        ("solve", FILE, "--set", "unknown=1"),
    ):
        refused = run(*mistake)
        assert refused.exit_code != 0
        follow(refused.output, done)

    result = pl.Result.load(RESULT)
    answer = answer_of(result)
    page = Path("my file.report.html").read_text(encoding="utf-8")
    views = [(done["solve", FILE], answer_of(result, is_short=True))]
    views += [
        (done["solve", FILE] + done["explain", RESULT], answer),
        (result._repr_html_(), answer_of(result, is_short=True)),
    ]
    # The report of a training job has the longer summary of `planner train`.
    views += [(page, answer)] * (problem.name != "heterogeneous_training")
    for view, shown in views:
        text = html.unescape(re.sub(r"</?code>|`", "", view))
        rows = [*shown.comparison.rows, *shown.question, *shown.plan.rows, *shown.metrics]
        rows += [[text] for label, text in shown.proof if label == "proof"]
        for cell in (shown.headline, *(cell for row in rows for cell in row)):
            assert cell.replace("`", "") in text
    assert shlex.join(["planner", *steps[0]]) in unnumbered(html.unescape(page))
    assert len(answer.question) >= (2 if problem.name in CORE else 1)


@pytest.mark.exhaustive
def test_setting_several_values_for_one_field_suggests_a_study_command_that_runs():
    pl.new("flow_splitting", FILE)
    done = {}
    follow(run("solve", FILE, "--set", "cluster.fabrics.eth.spines=2,4,8").output, done)
    assert next(iter(done)) == ("study", "run", FILE, "--vary", "cluster.fabrics.eth.spines=2,4,8")


def test_commands_find_data_files_in_another_folder():
    Path("site").mkdir()
    Path("site/flows.csv").write_text("from,to,size\nhost0,host3,4\n")
    Path("site/a.yaml").write_text(
        "problem: flow_splitting\n"
        "topology: {leaves: 2, spines: 2, hosts_per_leaf: 2, link_rate: 400G, nic_rate: 400G}\n"
        "workload: {flow_table: {file: flows.csv, unit: MB}}\n"
    )
    done = {}
    follow("planner solve site/a.yaml", done)
    assert ("report", "a.result.json", "--data", "site") in done
