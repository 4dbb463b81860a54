"""If an answer prefers a baseline to its plan, the next commands and the exports follow suit."""

import shlex

import pytest
import yaml
from click.testing import CliRunner

import planner as pl
from planner.cli.main import main

LOADS = [[[4, 3, 2, 1]]] * 8 + [[[900, 131, 0, 100]], [[900, 129, 0, 100]]]
EXPERTS = {"problem": "expert_placement", "topology": {"gpus": 2}, "workload": {"loads": LOADS}}
GOSSIP = {
    "problem": "gossip_rates",
    "topology": {"kind": "family", "family": "path", "size": 5},
    "algorithm": "gradient_tracking",
}
FABRIC = {"kind": "leaf_spine", "leaves": 8, "spines": 7, "link_rate": "400 Gbit/s"}
NICS = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
RINGS = {
    "problem": "flow_splitting",
    "cluster": {
        "pools": [{"name": "gpus", "nodes": 16, "gpu": "H100", "nics": NICS}],
        "fabrics": {"eth": FABRIC},
    },
    "workload": {"routes": "per_target", "collective": {"operation": "all_reduce", "size": "1 GB"}},
}


def run(command):
    outcome = CliRunner().invoke(main, shlex.split(command), catch_exceptions=False)
    assert outcome.exit_code == 0, outcome.output
    return outcome.stderr


def next_commands(command):
    lines = run(command).splitlines()
    return [line.removeprefix("next: planner ") for line in lines if line.startswith("next: ")]


@pytest.mark.parametrize(
    ("question", "method", "advised", "format"),
    [
        (EXPERTS, "contiguous", "eplb", "eplb"),
        (GOSSIP, "auto", "metropolis_hastings", "gossip-schedule"),
    ],
)
def test_the_next_command_gives_the_baseline(
    question, method, advised, format, tmp_path, monkeypatch, caplog
):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.yaml").write_text(yaml.safe_dump(question))
    solve, *others = next_commands(f"solve a.yaml --method {method}")
    assert [command.split()[0] for command in others] == ["explain", "report"]

    export, *_ = next_commands(solve)
    assert pl.Result.load(solve.split()[-1]).method == advised
    assert export.startswith("export ")
    run(export)
    assert "Prefer " not in caplog.text

    run(f"export {format} a.result.json -o rejected.json")
    assert f"use the `method` `{advised}`" in caplog.text


@pytest.mark.exhaustive
def test_an_export_that_sets_up_the_baseline_needs_no_second_solve(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.yaml").write_text(yaml.safe_dump(RINGS))
    export, *_ = next_commands("solve a.yaml")
    assert export.startswith("export nccl-env")
    run(export)
    assert "Prefer " not in caplog.text

    run("export plan-csv a.result.json -o paths.csv")
    assert "Prefer tuned ECMP" in caplog.text
