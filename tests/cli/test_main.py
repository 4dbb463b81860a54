"""The top-level command: help, versions, unknown subcommands and lazy imports."""

import errno
import json
import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path

import click
import pytest
from repeats import repeated

from planner.cli.failures import Exit, describe
from planner.cli.main import VERBS, main

SOLVERS = {"pulp", "ortools", "cvxpy", "highspy", "clarabel", "scs", "osqp"}
HEAVY = SOLVERS | {"scipy", "networkx"}


def loaded_after(*words: str) -> set[str]:
    """Return the top-level modules loaded by a fresh process after one command."""
    code = f"""
import atexit, json, sys
sys.stdout = open("output", "w")
sys.argv = ["planner", *{list(words)!r}]
loaded = lambda: sorted({{name.split(".")[0] for name in sys.modules}})
atexit.register(lambda: open("modules", "w").write(json.dumps(loaded())))
from planner.cli.main import main
main()
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return set(json.loads(Path("modules").read_text(encoding="utf-8")))


def verb(name: str) -> click.Command:
    """Return the command of a verb."""
    command = main.get_command(click.Context(main), name)
    assert command is not None
    return command


def test_help_of_train_names_trainer_scripts(planner) -> None:
    assert "shell script or YAML of Trainer" in " ".join(planner("train", "--help").stdout.split())


def test_help_lists_every_exit_code(planner) -> None:
    listed = " ".join(planner("--help").stdout.split()).partition("Exit codes:")[2]
    assert [int(code) for code in re.findall(r"\d+", listed)] == list(Exit)
    assert "6 outdated result" in listed


def test_help_lists_every_subcommand(planner) -> None:
    done = planner("--help")
    assert done.exit_code == 0
    assert done.stderr == ""
    for name, (_, line) in VERBS.items():
        assert f"{name} " in done.stdout
        assert line in done.stdout


@pytest.mark.parametrize("name", VERBS)
def test_the_summary_of_a_subcommand_is_the_first_line_of_its_help(planner, name: str) -> None:
    first = (verb(name).help or "").partition("\n\n")[0]
    assert first == VERBS[name][1]
    done = planner(name, "--help")
    assert done.exit_code == 0
    assert f"planner {name}" in done.stdout


@pytest.mark.parametrize("name", VERBS)
def test_every_subcommand_takes_json(name: str) -> None:
    for command in getattr(verb(name), "commands", {name: verb(name)}).values():
        assert "--json" in {option for param in command.params for option in param.opts}


def test_a_missing_subcommand_prints_help_to_stderr(planner) -> None:
    done = planner()
    assert done.exit_code == 2
    assert done.stdout == ""
    assert done.stderr == planner("--help").stdout


@pytest.mark.parametrize(("typed", "meant"), [("sovle", "solve"), ("verfiy", "verify")])
def test_a_misspelt_subcommand_suggests_the_nearest(planner, typed: str, meant: str) -> None:
    done = planner(typed, "file.yaml")
    assert done.exit_code == 2
    assert f"Did you mean `{meant}`?" in done.stderr
    assert done.stdout == ""


def test_an_unknown_subcommand_without_a_near_match_lists_all(planner) -> None:
    done = planner("xyzzy")
    assert done.exit_code == 2
    assert all(name in done.stderr for name in VERBS)


def test_version_prints_that_of_the_distribution(planner) -> None:
    assert planner("--version").stdout == f"planner {version('topoplan')}\n"


def test_versions_name_every_backend(planner) -> None:
    lines = dict(line.split(" ", 1) for line in planner("--versions").stdout.splitlines())
    assert {"planner", "python", "numpy", "highspy", "ortools", "pulp", "cvxpy"} <= set(lines)
    assert lines["numpy"] == version("numpy")


def test_help_imports_only_click_and_the_standard_library() -> None:
    unwanted = HEAVY | {"numpy", "pydantic", "yaml", "rich"}
    assert loaded_after("--help") & unwanted == set()


@repeated(
    "words",
    [["problems"], ["methods", "dummy"], ["check", "numbers.yaml"], ["new", "dummy"]],
    quick=(2,),
    ids=lambda words: words[0],
)
def test_inspection_imports_no_solver_scipy_or_networkx(instance: Path, words: list[str]) -> None:
    assert loaded_after(*words) & HEAVY == set()


@pytest.mark.exhaustive
def test_verify_imports_no_solver(result: Path) -> None:
    assert loaded_after("verify", str(result)) & SOLVERS == set()


def test_module_runs_as_command() -> None:
    command = [sys.executable, "-m", "planner", "--version"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout.startswith("planner ")


@pytest.mark.exhaustive
def test_the_help_opens_with_new_and_its_first_steps_run(planner) -> None:
    page = planner("--help").stdout
    assert re.findall(r"^(\w.*):\n  (\w+) ", page, re.M)[0] == ("Plan", "new")
    assert '"First steps"' in " ".join(page.split())
    for command in re.findall(r"`planner ([^`]+\.yaml)`", page):
        assert planner(*command.split()).exit_code == 0
    assert Path("fabric.result.json").exists()


def test_each_option_of_train_is_in_one_section(planner) -> None:
    sections = re.findall(r"^(\w.*):\n((?:  .*\n)+)", planner("train", "-h").stdout, re.M)
    flags = {title: re.findall(r"^  (?:-\w, )?(\S+)", rows, re.M) for title, rows in sections}
    assert flags["Other options"] == ["--verbose", "--debug", "--help"]
    declared = [each.opts[-1] for each in verb("train").params if isinstance(each, click.Option)]
    assert sorted(flag for own in flags.values() for flag in own) == sorted([*declared, "--help"])


def test_the_help_of_the_time_limit_gives_the_default_cutoffs(planner) -> None:
    from planner.api.anytime import CUTOFF, FURTHER

    page = " ".join(planner("solve", "--help").stdout.split())
    assert f"first method after {CUTOFF:g} s and each further one after {FURTHER:g} s" in page


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (RuntimeError("can't start new thread"), "process-limit"),
        (BlockingIOError(errno.EAGAIN, "from fork"), "process-limit"),
        (BlockingIOError(errno.EAGAIN, "from a write", 0), "internal"),
    ],
)
def test_a_refused_thread_or_process_is_not_called_a_bug(error: Exception, code: str) -> None:
    assert describe(error)[1][0]["code"] == code


def test_a_large_list_of_kubernetes_nodes_gets_advice_to_shorten_it(planner, monkeypatch) -> None:
    monkeypatch.setattr("planner.formats.source.LARGEST", 20)
    nodes = {"kind": "List", "items": [{"kind": "Node", "metadata": {"name": "a"}}]}
    Path("nodes.json").write_text(json.dumps(nodes))
    advice = " ".join(planner("import", "nodes.json").stderr.split())
    assert "kubectl get nodes -l" in advice
    assert "status.images" in advice
