"""Results on stdout, everything else on stderr."""

import json
import logging
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from planner.cli import failures

SAVED = (
    "saved numbers.result.json\n"
    "next: planner export table numbers.result.json -o plan.csv\n"
    "next: planner report numbers.result.json\n"
)


def test_stdout_has_the_result_alone(planner, instance: Path) -> None:
    """Where the file went is a note on stderr."""
    done = planner("solve", instance)
    assert done.stdout.startswith("The plan of `sort` has total 8.\n")
    assert re.search("\nquestion +five numbers\n", done.stdout)
    assert done.stderr == SAVED


def test_the_output_has_objective_bound_source_method_and_verification(
    planner, instance: Path
) -> None:
    done = planner("solve", instance)
    facts = dict(re.findall(r"^(\w+)  +(.+)$", done.stdout, re.MULTILINE))
    assert "this plan           8   optimal\nbest possible       8   verified\n" in done.stdout
    assert "by built-in code (`sort`), " in facts["method"]


def test_a_solver_reported_bound_is_labelled(planner, instance: Path) -> None:
    done = planner("solve", instance, "--method", "oracle")
    assert "solver-reported by oracle, not verified" in done.stdout


def test_progress_as_json_lines(planner, instance: Path) -> None:
    """`--progress json` writes one JSON object per report to stderr."""
    done = planner("solve", instance, "--method", "stroll", "--progress", "json")
    lines = [json.loads(line) for line in done.stderr.splitlines() if line.startswith("{")]
    assert lines[0].keys() == {"elapsed", "phase", "objective", "bound", "gap"}
    assert lines[-1]["objective"] == 8.0
    assert "{" not in done.stdout


def test_progress_is_silent_off_a_terminal(planner, instance: Path) -> None:
    """`auto` writes nothing where stderr is no terminal."""
    done = planner("solve", instance, "--method", "stroll")
    assert done.stderr == SAVED


def test_the_progress_line_stays_off_stdout(planner, instance: Path) -> None:
    done = planner("solve", instance, "--method", "stroll", "--progress", "line", "--json")
    assert json.loads(done.stdout)["objective"]["value"] == 8.0


def test_the_progress_line_shows_incumbent_bound_and_gap() -> None:
    from planner.cli.progress import _Line
    from planner.solvers.contract import Progress

    line = _Line()
    line.listen(Progress(elapsed=1.0, phase="solve", objective=11.0, bound=10.0), None)
    text = line.__rich__().plain
    for part in ("solve", "incumbent 11", "bound 10", "gap 10 %", " s"):
        assert part in text


@pytest.mark.parametrize("words", [["-v", "solve"], ["solve", "-v"]], ids=" ".join)
def test_logs_go_to_stderr_when_asked(planner, instance: Path, words: list[str]) -> None:
    """-v writes the logs of `planner.*` to stderr, and leaves no handler behind."""
    done = planner(*words, instance)
    assert "running `sort`" in done.stderr
    assert "running" not in done.stdout
    assert logging.getLogger("planner").handlers == []


def test_a_long_list_of_errors_is_truncated_with_a_count(
    capsys: pytest.CaptureFixture[str],
) -> None:
    from planner.models.base.errors import Finding, InputError

    findings = [Finding(code="bad", message=f"fault {n}", fix="Mend it.") for n in range(80)]
    with (
        pytest.raises(SystemExit, match="2"),
        failures.reported(as_json=False, debug=False),
    ):
        raise InputError(findings)
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == failures.MOST_LINES + 1
    assert "30 more" in lines[-1]


@pytest.mark.exhaustive
def test_closed_pipe_is_quiet() -> None:
    """A reader of stdout that has gone (`planner problems | head -0`) causes no message."""
    reader, writer = os.pipe()
    os.close(reader)
    command = [sys.executable, "-m", "planner", "problems", "--json"]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert done.returncode == 1
    assert done.stderr == b""


def test_control_characters_in_names_do_not_reach_the_terminal(planner, instance: Path) -> None:
    name = json.dumps("five \x1b[2J numbers")
    done = planner("solve", instance, "--set", f"name={name}")
    assert "  five ?[2J numbers" in done.stdout
    assert "\x1b" not in done.stdout
