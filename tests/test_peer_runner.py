"""`tests/peers/run` covers every peer test, and passes only if the selected tests really ran."""

import ast
import json
import os
import runpy
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from repeats import ALL, repeated

PEERS = Path(__file__).parent / "peers"
runner = SimpleNamespace(**runpy.run_path(str(PEERS / "run")))

DEFINITIONS = """
[environments.small]
[environments.future]
python = "3.99"

[suites]
passes = { environment = "small", tests = ["test_a.py::test_passes"], ci = true }
fails = { environment = "small", tests = ["test_a.py::test_fails"] }
skips = { environment = "small", tests = ["test_a.py::test_passes", "test_a.py::test_skips"] }
lacks_module = { environment = "small", tests = ["test_a.py::test_passes", "test_b.py"] }
future = { environment = "future", tests = ["test_a.py"] }

[suites.lacks_program]
environment = "small"
tests = ["test_a.py"]
programs = { no-such-program = "its-package" }
variables = { NO_SUCH_VARIABLE = "a folder" }
"""
TESTS = """
import pytest

def test_passes(record_property):
    record_property("figures", '{"loss": 3.5}')

def test_fails():
    assert False

def test_skips():
    pytest.skip()
"""


def functions_of(path):
    nodes = ast.parse(path.read_text("utf-8")).body
    names = [getattr(node, "name", "") for node in nodes]
    return {f"{path.name}::{name}" for name in names if name.lower().startswith("test")}


def test_every_peer_test_belongs_to_a_suite():
    environments, suites = runner.read_definitions()
    assert {suite.environment for suite in suites.values()} == set(environments)
    selected = set()
    for suite in suites.values():
        for test in suite.tests:
            selected |= {test} if "::" in test else functions_of(PEERS / test)
    written = {test for path in PEERS.rglob("test_*.py") for test in functions_of(path)}
    assert selected == written, "update tests/peers/environments.toml"


def test_ci_needs_only_pytorch_for_the_cpu():
    environments, suites = runner.read_definitions()
    for suite in (suite for suite in suites.values() if suite.ci):
        assert not any([suite.root, suite.programs, suite.variables])
        assert "torch==2.16.0" in environments[suite.environment].packages


@pytest.fixture
def run(tmp_path):
    """Return a function that starts the runner in a checkout with a few trivial tests."""
    folder = tmp_path / "tests" / "peers"
    folder.mkdir(parents=True)
    shutil.copy(PEERS / "run", folder)
    shutil.copy(PEERS.parents[1] / "pyproject.toml", tmp_path)
    (tmp_path / "pytest.ini").write_text("[pytest]\naddopts = -p xdist.plugin")
    (folder / "environments.toml").write_text(DEFINITIONS)
    (folder / "test_a.py").write_text(TESTS)
    (folder / "test_b.py").write_text("import pytest\npytest.importorskip('no_such_peer')")
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PLANNER_PEERS": ""}

    def start(*words):
        command = [sys.executable, folder / "run", *words]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    return start


@pytest.mark.exhaustive
def test_a_passing_suite_writes_its_measurements_to_the_figures_file(run, tmp_path):
    done = run("--ci", "--python", sys.executable, "--figures", tmp_path / "figures.json")
    assert done.returncode == 0, done.stdout + done.stderr
    figures = json.loads((tmp_path / "figures.json").read_text())
    assert figures == [{"loss": 3.5}]


@repeated(
    ("words", "message"),
    [
        (["fails"], "FAILED fails: tests failed"),
        (["skips"], "skipped, which counts as a failure: test_skips"),
        (["lacks_module"], "skipped, which counts as a failure: tests.peers.test_b"),
        (["passes", "--", "-k", "nothing"], "no test was selected"),
        (["typo"], "no suite typo; there are passes, fails"),
        (["lacks_program"], "apt-get install its-package) and NO_SUCH_VARIABLE (set it to a"),
    ],
    quick=[4],
    in_ci=ALL,
)
def test_anything_but_a_pass_is_a_failure(run, words, message):
    done = run("--python", sys.executable, *words)
    assert done.returncode != 0
    assert message in done.stderr


def test_a_missing_python_is_named_before_anything_is_installed(run, tmp_path):
    assert run("future").stderr.startswith("FAILED future: needs Python 3.99 (put python3.99 on")
    assert not (tmp_path / ".peers").exists()


@pytest.fixture
def installer(monkeypatch):
    """A stand-in for venv and pip, with the `commands` that it got and the `status` it returns."""
    installer = SimpleNamespace(commands=[], status=0)

    def install(command, check):
        installer.commands.append(command)
        if "venv" in command:
            (command[-1] / "bin").mkdir()
            (command[-1] / "bin" / "python").touch()
        return SimpleNamespace(returncode=0 if "venv" in command else installer.status)

    monkeypatch.setattr(subprocess, "run", install)
    return installer


def test_an_environment_is_reused_until_its_pins_change(installer, tmp_path):
    for pin in ("peer==1", "peer==1", "peer==2"):
        runner.build(runner.Environment([pin]), tmp_path / "small")
    installed = [command[-1] for command in installer.commands if "pip" in command]
    assert installed == ["peer==1", "peer==2"]


def test_a_new_version_reinstalls_only_this_package(installer, tmp_path):
    environment, stamp = runner.Environment(["peer==1"]), tmp_path / "small" / "requirements.json"
    python = runner.build(environment, stamp.parent)
    stamp.write_text(json.dumps(json.loads(stamp.read_text()) | {"version": "0.0.1"}))
    installer.commands.clear()
    for _ in range(2):
        runner.build(environment, stamp.parent)
    (command,) = installer.commands
    assert command[-3:] == ["--no-deps", "--editable", runner.ROOT]
    assert python.exists()


def test_a_failed_installation_is_not_reused(installer, tmp_path):
    installer.status = 1
    for _ in range(2):
        with pytest.raises(runner.RunError, match="could not install"):
            runner.build(runner.Environment(["peer==1"]), tmp_path / "small")


def test_a_folder_of_the_user_is_not_replaced(installer, tmp_path):
    (tmp_path / "notes.txt").touch()
    with pytest.raises(runner.RunError, match="was not made by this program"):
        runner.build(runner.Environment(), tmp_path)
    assert (tmp_path / "notes.txt").exists()
