"""TorchTitan 0.5 shards any weight unevenly; `tests/peers` builds and trains such plans in it."""

import pytest
from launch_plans import job, pipeline

import planner as pl

TRAINING = {"framework": "torchtitan", "global_batch": 7680}
SEARCH = {"search": {"sharding": ["parameters"]}}


@pytest.mark.parametrize(
    ("model", "layers", "degrees"),
    [
        ("llama-3-8b", 32, {"data": 24}),
        ("llama-2-7b", 32, {"data": 256, "tensor": 2}),
        ("kimi-k2", 61, {"data": 192, "tensor": 2, "expert": 8}),
        ("qwen3-30b", 48, {"data": 192, "expert": 8}),
        ("gpt-oss-20b", 24, {"data": 128}),
    ],
)
def test_shards_need_not_divide_the_widths(model, layers, degrees):
    plan = pipeline([layers], sharding="parameters", **degrees)
    assert not pl.evaluate(job(model, **TRAINING) | SEARCH, plan).violations


@pytest.mark.parametrize(
    ("model", "layers", "degrees", "held"),
    [
        ("qwen3-30b", 48, {"data": 96, "expert": 8}, 469_301_526),
        ("qwen3-30b", 48, {"data": 72}, 474_610_621),
        ("qwen3-30b", 48, {"data": 6, "tensor": 4, "expert": 8}, 1_424_931_286),
        ("qwen3-30b", 48, {"data": 512}, 72_290_788),
        ("gpt-oss-20b", 24, {"data": 24, "expert": 2}, 1_269_811_776),
    ],
)
def test_the_padding_of_experts_is_priced(model, layers, degrees, held):
    """`held` counts the 32-bit weights on the first rank of the model that TorchTitan built."""
    instance = job(model, **TRAINING | {"global_batch": 4608}) | SEARCH
    result = pl.evaluate(instance, pipeline([layers], sharding="parameters", **degrees))
    assert result.metrics["memory_weights"] == pytest.approx(4 * held, rel=0.002)


def test_replicated_experts_are_not_padded():
    instance = job("qwen3-30b", **TRAINING)
    three, four = (pl.evaluate(instance, pipeline([48], data=data)).metrics for data in (3, 4))
    assert three["memory_weights"] == four["memory_weights"]


def test_megatron_pads_no_experts():
    """Megatron-FSDP shards flat buffers."""
    instance = job("qwen3-30b", **TRAINING | {"framework": "megatron"}) | SEARCH
    plans = [pipeline([48], sharding="parameters", data=data, expert=8) for data in (64, 96)]
    even, uneven = (pl.evaluate(instance, plan).metrics["memory_optimizer"] for plan in plans)
    assert 96 * uneven == pytest.approx(64 * even)


def test_the_recipe_shards_over_three_nodes(tmp_path):
    instance = job("llama-3-8b", nodes=3, **TRAINING) | SEARCH
    result = pl.evaluate(instance, pipeline([32], data=24, sharding="parameters"))
    (recipe,) = pl.export(result, "torchtitan", tmp_path / "recipe.py")
    assert '"data_parallel_shard_degree": 24' in recipe.read_text()


@pytest.mark.parametrize("gpus", [3, 6])
def test_a_node_that_does_not_divide_the_width_leaves_no_gpu_idle(gpus):
    instance = job("llama-3.2-1b", nodes=1, framework="torchtitan", global_batch=48)
    instance["clusters"][0]["gpus_per_node"] = gpus
    assert pl.solve(instance | {"search": {}}).metrics["gpus"] == gpus
