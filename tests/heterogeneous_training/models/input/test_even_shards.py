"""TorchTitan 0.5 cannot shard stacked weights unevenly; `tests/peers` compares this with it."""

import pytest
from launch_plans import job, pipeline

import planner as pl

TRAINING = {"framework": "torchtitan", "global_batch": 7680}


@pytest.mark.parametrize(
    ("model", "layers", "degrees", "width"),
    [
        ("llama-3-8b", 32, {"data": 24}, 14336),
        ("llama-3-8b", 32, {"data": 24, "shard_group": 8}, None),
        ("llama-3-8b", 32, {"data": 24, "sharding": "none"}, None),
        ("llama-2-7b", 32, {"data": 256}, None),
        ("llama-2-7b", 32, {"data": 256, "tensor": 2}, 11008),
        ("kimi-k2", 61, {"data": 192, "tensor": 2, "expert": 8}, 2048),
        ("qwen3-30b", 48, {"data": 24, "expert": 8}, None),
        ("qwen3-30b", 48, {"data": 192, "expert": 8}, 2048),
        ("gpt-oss-20b", 24, {"data": 128}, 2880),
        ("gpt-oss-20b", 24, {"data": 128, "expert": 2}, None),
    ],
)
def test_a_violation_names_the_width_that_is_not_divided(model, layers, degrees, width):
    plan = pipeline([layers], **{"sharding": "parameters"} | degrees)
    instance = job(model, **TRAINING) | {"search": {"sharding": ["none", "parameters"]}}
    violations = pl.evaluate(instance, plan).violations
    assert [each.where.split()[-1] for each in violations] == ([f"({width})"] if width else [])


@pytest.mark.parametrize(
    ("changes", "fix"),
    [
        ({"as_exported": False}, "as_exported=true"),
        ({"framework": "megatron"}, "framework=torchtitan"),
    ],
)
def test_uneven_shards_get_no_recipe(changes, fix, tmp_path):
    instance = job("llama-3-8b", nodes=3, **TRAINING | changes)
    instance["search"] = {"sharding": ["parameters"], "pipeline": [1], "tensor": [1]}
    result = pl.evaluate(instance, pipeline([32], data=24, sharding="parameters"))
    with pytest.raises(pl.CapabilityError, match=rf"--set training\.{fix}"):
        pl.export(result, "torchtitan", tmp_path / "recipe.py")

    corrected = pl.solve(pl.load(instance, overrides=[f"training.{fix}"]))
    assert corrected.plan.shard_group == 8
    assert pl.export(corrected, "torchtitan", tmp_path / "recipe.py")


@pytest.mark.parametrize("gpus", [3, 6])
def test_a_node_that_does_not_divide_the_width_leaves_no_gpu_idle(gpus):
    instance = job("llama-3.2-1b", nodes=1, framework="torchtitan", global_batch=48)
    instance["clusters"][0]["gpus_per_node"] = gpus
    assert pl.solve(instance | {"search": {}}).metrics["gpus"] == gpus
