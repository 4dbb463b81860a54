"""`verify` shows the plan's row of the answer's table, from recomputed values."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main
from planner.results.document import seal

ROOT = Path(__file__).parents[2]
RELEASED = ROOT / "tests" / "released" / "0.11.0"


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    path = tmp_path_factory.mktemp("figures") / "fabric.json"
    instance = ROOT / "instances" / "flow_splitting" / "fabric.yaml"
    assert CliRunner().invoke(main, ["solve", str(instance), "-o", str(path)]).exit_code == 0
    return path


def test_the_command_shows_the_row_beside_the_objective(saved):
    text = " ".join(CliRunner().invoke(main, ["verify", str(saved)]).stdout.split())
    for row in ("bus bandwidth 311 GB/s", "total time 6.38 ms", "transfer time 5.5122 ms"):
        assert f"{row}, recomputed from the plan" in text


def test_a_stored_figure_changes_neither_the_row_nor_the_verdict(saved, tmp_path):
    values = json.loads(saved.read_text())
    values["performance"]["figure"]["value"] *= 2
    (tmp_path / "edited.json").write_text(json.dumps(values | {"sha256": seal(values)}))

    verification = pl.verify(tmp_path / "edited.json")
    assert verification.ok
    assert verification.figures == pl.verify(saved).figures


def test_a_stored_metric_does_not_reach_the_row(tmp_path):
    original = RELEASED / "heterogeneous_training" / "template.json"
    values = json.loads(original.read_text())
    values["metrics"]["tokens_per_second"] *= 2
    (tmp_path / "edited.json").write_text(json.dumps(values))

    figures = pl.verify(tmp_path / "edited.json").figures
    assert figures == pl.verify(original).figures
    assert figures[0].label == "throughput"


@pytest.mark.exhaustive
def test_the_rows_need_no_solver():
    code = (
        "import sys, planner;"
        "print(sum(bool(planner.verify(path).figures) for path in sys.argv[1:]) >= 5);"
        "print(*{'scipy.optimize', 'ortools', 'highspy', 'pulp', 'cvxpy'} & set(sys.modules))"
    )
    command = [sys.executable, "-c", code, *map(str, RELEASED.glob("*/template.json"))]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout.split() == ["True"], done.stderr
