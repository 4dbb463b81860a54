"""The conformance tests ask no more of a problem than "Adding a problem" does."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from suite import ROOT

HERE = Path(__file__).parent


@pytest.mark.exhaustive
def test_a_problem_with_only_the_required_parts_conforms(tmp_path, monkeypatch):
    info = tmp_path / "planner_minimal-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.4\nName: planner-minimal\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[planner.problems]\nminimal = planner_minimal:PROBLEM")
    for folder in (tmp_path, HERE / "minimal_problem"):
        monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep)

    options = ["-v", "-n", "0", "-p", "no:cacheprovider", "-m", "not slow", "-k", "minimal"]
    command = [sys.executable, "-m", "pytest", str(HERE), *options]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "test_broken_plan_is_refused[minimal-rental] PASSED" in done.stdout
