"""HiGHS and CBC read the exported models on their own, whatever the user's names are."""

import re
import subprocess

import highspy
import pytest

import planner as pl
from planner.solvers.engines.versions import cbc_executable

NAMES = ["e1+x", "e1_x", "größe:<=3", "梯度", "参数" + "n" * 150]
FLOWS = {
    "problem": "flow_splitting",
    "schema_version": 1,
    "name": "five flows",
    "units": "normalised",
    "topology": {
        "kind": "leaf_spine",
        "leaves": 2,
        "spines": 2,
        "hosts_per_leaf": 1,
        "link_rate": 1,
    },
    "workload": {
        "splitting": "whole",
        "flows": [
            {"name": name, "from": "host0", "to": "host1", "size": size}
            for name, size in zip(NAMES, [3, 3, 2, 2, 2], strict=True)
        ],
    },
}


def check(format, folder):
    """3 + 3 on one spine and 2 + 2 + 2 on the other take 6."""
    (path,) = pl.export(FLOWS, format, folder / f"model.{format}")
    highs = highspy.Highs()
    highs.silent()
    assert highs.readModel(str(path)) == highspy.HighsStatus.kOk
    highs.run()
    assert highs.getObjectiveValue() == pytest.approx(6)
    names = highs.getLp().col_names_
    assert len(set(names)) == 2 * len(NAMES) + 1
    assert all(re.fullmatch(r"[a-z][\w.(),]{1,99}", name, re.ASCII) for name in names)

    command = [cbc_executable(), path.name, "-solve", "-solution", "model.sol"]
    subprocess.run(command, cwd=folder, check=True, capture_output=True)
    status, *lines = (folder / "model.sol").read_text().splitlines()
    assert status.startswith("Optimal")
    assert float(status.split()[-1]) == pytest.approx(6)
    values = {name: value for _, name, value, _ in map(str.split, lines)}
    assert pl.evaluate(FLOWS, pl.formulate(FLOWS).plan(values)).value == 6


def test_highs_and_cbc_solve_the_mps_file(tmp_path):
    check("mps", tmp_path)


def test_highs_and_cbc_solve_the_lp_file(tmp_path):
    check("lp", tmp_path)
