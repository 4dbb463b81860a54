"""Advice for V100 and T4, which lack bf16, leads only to jobs that run and learn on them."""

import json
import re

import pytest
import yaml

import planner as pl

pytestmark = pytest.mark.exhaustive

NICS = [{"fabric": "ib", "profile": "EDR", "count": 1}]


def text_of(shown):
    return " ".join(str(shown).split())


def trl_file(folder, half, stage):
    deepspeed = {half: {"enabled": True}, "zero_optimization": {"stage": stage}}
    (folder / "ds.json").write_text(json.dumps(deepspeed))
    settings = {
        "model_name_or_path": "Qwen/Qwen2.5-0.5B",
        "max_length": 1024,
        "packing": True,
        "per_device_train_batch_size": 4,
        "gradient_accumulation_steps": 4,
        "gradient_checkpointing": False,
        "bf16": half == "bf16",
        "fp16": half == "fp16",
        "deepspeed": "ds.json",
    }
    (folder / "sft.yaml").write_text(yaml.safe_dump(settings))
    return folder / "sft.yaml"


def sharding(gpu, model, nodes, **job):
    pool = {"name": "a", "nodes": nodes, "gpus_per_node": 4, "gpu": gpu, "nics": NICS}
    data = {"problem": "hierarchical_sharding", "cluster": {"pools": [pool]}}
    return data | {"model": model, "job": job}


@pytest.mark.parametrize("gpus", ["T4:4", "A100-40G:4"])
def test_a_file_with_zero_0_in_fp16_gets_another_stage(gpus, tmp_path):
    diagnosis = pl.diagnose(trl_file(tmp_path, "fp16", 0), gpus)
    assert "does not learn in fp16" in text_of(diagnosis)
    proposals = [diagnosis.recommended, diagnosis.repair, *diagnosis.remedies]
    assert diagnosis.recommended
    assert all(each.result.plan.sharding != "none" for each in proposals if each)


def test_zero_0_in_bf16_is_accepted(tmp_path):
    assert not pl.diagnose(trl_file(tmp_path, "bf16", 0), "A100-40G:4").current.violations


@pytest.mark.parametrize(
    ("half", "gpus", "must_switch"),
    [("bf16", "V100-32G:4", True), ("fp16", "V100-32G:4", False), ("bf16", "A100-40G:4", False)],
)
def test_a_file_in_bf16_must_first_be_switched(half, gpus, must_switch, tmp_path):
    text = text_of(pl.diagnose(trl_file(tmp_path, half, 1), gpus))
    assert ("First switch the file to fp16" in text) == must_switch


def test_torchtitan_is_refused_and_megatron_exported(tmp_path):
    def planned(*overrides):
        asked = {"batch": 32, "sequence": 1024, "framework": "torchtitan"}
        return pl.train("qwen3-0.6b", "V100-32G:4", **asked, overrides=overrides).result

    result = planned()
    assert "TorchTitan cannot train in fp16" in text_of(result)
    with pytest.raises(pl.CapabilityError, match="fp16") as refusal:
        pl.export(result, "torchtitan", tmp_path / "recipe.py")

    remedy = re.search("--set (.*)`", str(refusal.value))[1]
    (script,) = pl.export(planned(remedy), "megatron", tmp_path / "launch.sh")
    assert "--fp16" in script.read_text()


def test_a_sharding_does_not_advise_a_training_plan_for_torchtitan():
    job = {"sequence": 2048, "global_batch": 192, "framework": "torchtitan"}
    slow_network = {"cluster.pools[0].nics[0].profile": "TCP-10"}  # On it, a pipeline is faster.
    text = text_of(pl.solve(sharding("V100-32G", "llama-2-7b", 6, **job), overrides=slow_network))
    assert "job.framework=torchtitan" not in text
    assert "--set problem=heterogeneous_training --set job.framework=megatron" in text


@pytest.mark.parametrize(
    ("framework", "kinds"),
    [("deepspeed", ["none", "full"]), ("megatron", ["none", "selective", "full"])],
)
def test_a_transformers_model_has_no_selective_recomputation(framework, kinds):
    job = {"sequence": 1024, "global_batch": 256, "framework": framework}
    batch = pl.load(sharding("T4", "llama-3.2-1b", 4, **job)).training.batch
    assert [each.name for each in batch.recomputation] == kinds


def test_the_flags_for_megatron_have_the_selective_recomputation(tmp_path):
    job = {"sequence": 2048, "global_batch": 192, "framework": "megatron"}
    result = pl.solve(sharding("V100-32G", "llama-2-7b", 6, **job))
    assert "selective recomputation" in text_of(result)
    (path,) = pl.export(result, "megatron-fsdp", tmp_path / "shard.py")
    assert "#   --recompute-granularity selective\n" in path.read_text()


OWN_GPU = {
    "name": "V100-PCIE",
    "memory": "32 GiB",
    "peak": "112 TFLOP/s",
    "memory_bandwidth": "900 GB/s",
    "link": "pcie",
    "link_bandwidth": "16 GB/s",
}


@pytest.mark.parametrize("gpu", ["T4", OWN_GPU], ids=["of the catalog", "described"])
def test_the_advised_setting_of_a_measured_link_removes_the_warning(gpu):
    def warning(gpu):
        data = sharding(gpu, "qwen3-0.6b", 1, global_batch=32, sequence=512)
        result = pl.solve(data | {"problem": "heterogeneous_training"})
        return next((x.message for x in result.warnings if x.code == "gpu-link-assumed"), None)

    setting = re.search("`gpu: (.*?)`", warning(gpu))[1]
    keeps_fields = setting.startswith("{..., ")
    advised = yaml.safe_load(setting.replace("{..., ", "{").replace("...", "6 GB/s"))
    assert warning(gpu | advised if keeps_fields else advised) is None
