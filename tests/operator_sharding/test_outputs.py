"""Reasons and exports; `tests/peers` runs the Python files."""

import ast
import json

import pytest

import planner as pl


@pytest.fixture
def exported(tmp_path):
    return lambda result, format: pl.export(result, format, tmp_path / "out")[0].read_text()


def named(rows, name):
    return next(row for row in rows if row["name"] == name)


def test_why_a_weight_is_replicated_or_split(shipped, exported):
    result = pl.solve(shipped("two_matrices"))
    report = json.loads(exported(result, "plan-json"))["report"]
    weight = named(report["tensors"], "w1")
    assert (weight["placement"], weight["decided_by"]) == ("B", "gather")
    assert weight["alternative"]["more_seconds"] == pytest.approx(60e-6)
    assert weight["alternative"]["more_bytes"] == -6e6
    assert any("no `limits.memory`" in each.message for each in pl.explain(result).reasons)
    second = named(report["operators"], "up")["runner_up"]
    pinned = pl.solve(shipped("two_matrices", f"pin={{up: {second['signature']}}}"))
    assert second["more_seconds"] == pytest.approx(pinned.value - result.value)
    tight = pl.solve(shipped("two_matrices", "limits.memory=240 MB"))
    tensors = json.loads(exported(tight, "plan-json"))["report"]["tensors"]
    assert named(tensors, "w1")["decided_by"] == "memory"


def test_moves_are_named(shipped, exported):
    result = pl.solve(shipped("hierarchical_all_reduce", "pin.copy=B"))
    (move,) = json.loads(exported(result, "plan-json"))["report"]["moves"]
    assert [(step["collective"], step["group"], step["bytes"]) for step in move["path"]] == [
        ("reduce_scatter", "gpu", 875e6),
        ("all_reduce", "node", 187.5e6),
        ("all_gather", "gpu", 875e6),
    ]


@pytest.mark.parametrize(
    ("format", "line"),
    [
        ("dtensor", "'w1': [Shard(1)]"),
        ("jax", "'w1': PartitionSpec(None, 'gpu')"),
        ("oneflow", "'w2': [sbp.split(0)]"),
        ("parallelize-plan", "'down': [RowwiseParallel(input_layouts=Shard(1)"),
    ],
)
def test_scripts_keep_names_as_text(shipped, exported, format, line):
    data = shipped("two_matrices", "model.axes.t=1000").data()
    name = data["model"]["operators"][0]["name"] = "a'\"\\#)"
    source = exported(pl.solve(data), format)
    assert line in source
    assert name in [getattr(node, "value", None) for node in ast.walk(ast.parse(source))]


@pytest.mark.exhaustive
def test_frameworks(shipped, exported):
    """The verdict's nearest plan is that of the policy, which the export then takes."""
    best = pl.solve(shipped("llama3_8b", "model.layers=1"))
    for format in ("megatron-layout", "parallelize-plan"):
        with pytest.raises(pl.CapabilityError, match="megatron_sequence"):
            exported(best, format)
    own = pl.solve(shipped("llama3_8b", "model.layers=1", "policy.frameworks=[megatron_sequence]"))
    flags = set(exported(own, "megatron-layout").splitlines())
    assert {"--tensor-model-parallel-size 8", "--micro-batch-size 8", "--sequence-parallel"} < flags
    verdicts = json.loads(exported(best, "framework-verdict"))["frameworks"]
    lost = {row["framework"]: row["lost_time"] for row in verdicts}
    assert lost["megatron_sequence"] == pytest.approx(own.value - best.value)
    assert lost["jax"] == 0 <= lost["dtensor"] < lost["megatron"]
