"""DeepSpeed's bucket and reserve reach the verdict, the search, the edits and the exports."""

import json

import pytest

import planner as pl
from planner.loading import load_instance
from planner.models.heterogeneous_training.simulation.iteration import Iteration

GIB = 2**30
FACTORY = (
    "model_name_or_path: Qwen/Qwen2.5-7B\nstage: sft\nfinetuning_type: lora\ncutoff_len: 2048\n"
    "per_device_train_batch_size: 1\ngradient_accumulation_steps: 8\nbf16: true\n"
)
STOCK = "examples/deepspeed/ds_z{}_config.json"
exhaustive = pytest.mark.exhaustive


def factory_file(folder, deepspeed):
    if isinstance(deepspeed, dict):
        (folder / "zero.json").write_text(json.dumps({"zero_optimization": deepspeed}))
        deepspeed = "zero.json"
    path = folder / "job.yaml"
    path.write_text(f"{FACTORY}deepspeed: {deepspeed}\n")
    return path


def instance_of(model, gpu, gpus, **job):
    pool = {"name": "a", "gpu": gpu, "nodes": 1, "gpus_per_node": gpus}
    return {
        "problem": "heterogeneous_training",
        "model": model,
        "cluster": {"pools": [pool]},
        "job": {"framework": "deepspeed", "loss": "full", "sequence": 2048} | job,
    }


def plan_of(gpus, layers, sharding, micro_batch, recompute):
    stage = {"hosts": [{"cluster": "a"}], "layers": layers, "tensor": 1, "recompute": recompute}
    sizes = {"data": gpus, "micro_batch": micro_batch}
    return {"kind": "pipeline", "sharding": sharding, "stages": [stage], **sizes}


@exhaustive
@pytest.mark.parametrize(
    ("deepspeed", "bucket", "live"),
    [
        (STOCK.format(2), 5e8, 1e9),
        (STOCK.format(3), "auto", 1e9),
        ({"stage": 2, "reduce_bucket_size": 2e8, "allgather_bucket_size": 2e8}, 2e8, 1e9),
        ({"stage": 3, "max_live_parameters": 0, "max_reuse_distance": 0}, 5e8, 1e9),
        ({"stage": 3, "max_live_parameters": "auto", "max_reuse_distance": "auto"}, 5e8, 1e9),
        ({"stage": 3, "stage3_max_live_parameters": 2e9}, 5e8, 2e9),
        ({"stage": 3, "stage3_max_reuse_distance": 6e9}, 5e8, 3e9),
        ({"stage": 3, "stage3_max_live_parameters": 1e15}, 5e8, 1e15),
        ({"stage": 3, "stage3_max_reuse_distance": 2**63 - 1}, 5e8, 5e14),
    ],
)
def test_the_sizes_of_a_file_are_priced(tmp_path, deepspeed, bucket, live):
    found = pl.diagnose(factory_file(tmp_path, deepspeed), "A100-80G:2")
    job = load_instance(found.current.instance).view.training
    assert (job.reduce_bucket_size, job.live_parameters, job.wide_adapters) == (bucket, live, True)
    assert "bucket_size" not in str(found)


@exhaustive
def test_frozen_weights_need_no_further_reserve(tmp_path):
    found = pl.diagnose(factory_file(tmp_path, STOCK.format(2)), "RTX-4090:2")
    assert str(found).startswith("job.yaml fits")


def test_the_export_writes_the_sizes(tmp_path):
    sizes = {"reduce_bucket_size": 10**7, "live_parameters": 2 * 10**9}
    instance = instance_of("llama-2-7b", "A100-80G", 8, global_batch=8, **sizes)
    result = pl.evaluate(instance, plan_of(8, 32, "parameters", 1, "full"))
    pl.export(result, "deepspeed", tmp_path / "zero.json")
    zero = json.loads((tmp_path / "zero.json").read_text())["zero_optimization"]
    assert (zero["reduce_bucket_size"], zero["stage3_max_live_parameters"]) == (1e7, 2e9)


@pytest.mark.parametrize(
    ("limits", "limit_gib"),
    [({}, 65.6), ({"memory_share": 0.75}, 60), ({"reserved": False}, 73.6)],
)
def test_the_cache_lowers_the_limit_but_is_not_allocated(limits, limit_gib):
    instance = instance_of("llama-2-7b", "A100-80G", 8, global_batch=32) | {"limits": limits}
    result = pl.evaluate(instance, plan_of(8, 32, "parameters", 4, "none"))
    (stage,) = Iteration(load_instance(instance).view, result.plan, simulate=False).stages
    assert stage.memory == pytest.approx(sum(stage.breakdown))
    assert stage.memory_limit / GIB == pytest.approx(limit_gib, abs=0.05)


@exhaustive
@pytest.mark.parametrize("sequence", [2048, 2300, 2600, 3300, 4600])
@pytest.mark.parametrize("adapter", [None, {"rank": 8}])
def test_the_search_agrees_with_brute_force(sequence, adapter):
    job = {"global_batch": 32, "sequence": sequence, "adapter": adapter}
    instance = load_instance(instance_of("llama-2-7b", "A100-80G", 8, **job))
    results = [
        pl.evaluate(instance, plan_of(8, 32, sharding, micro_batch, recompute))
        for sharding in ("none", "optimizer", "gradients", "parameters")
        for micro_batch in (1, 2, 4)
        for recompute in ("none", "full")
    ]
    best = min(result.value for result in results if not result.violations)
    solved = pl.solve(instance)
    assert solved.value == pytest.approx(best)
    assert solved.bound <= best * (1 + 1e-9)
