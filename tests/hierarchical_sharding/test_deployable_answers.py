"""Answers name the settings that an operator can change, and exports suit the GPU."""

import json
import re

import pytest
from launch_plans import job, pipeline
from suggestions import settings_in

import planner as pl
from planner.api.answer import answer_of

pytestmark = pytest.mark.exhaustive

QUANTISED = {"forward": [16, 8], "backward": [16, 8], "gradients": [16, 4]}


def question(gpu, model, nodes=2, gpus=8, profile="RoCE-100", **fields):
    nics = [{"fabric": "eth", "profile": profile, "count": 1}]
    pool = {"name": "a", "nodes": nodes, "gpus_per_node": gpus, "gpu": gpu, "nics": nics}
    return {
        "problem": "hierarchical_sharding",
        "cluster": {"pools": [pool]},
        "model": model,
        "job": {"sequence": 2048, "global_batch": 128} | fields,
    }


def text_of(result):
    return " ".join(str(result).split())


def with_suggested_limit(data, result, label):
    remark = dict(answer_of(result).metrics)[label]
    return pl.solve(data, overrides=settings_in(remark))


TIGHT = question("A100-40G", "qwen2.5-72b", nodes=8, framework="deepspeed")


def test_a_plan_that_lacks_only_memory_is_not_called_custom_code():
    result = pl.solve(TIGHT)
    assert "custom code" not in text_of(result)
    faster = with_suggested_limit(TIGHT, result, "frameworks")
    assert f"A plan of {faster.value:.1f} s per step" in text_of(result)


def test_a_comparison_names_each_kind_of_violation():
    text = text_of(pl.compare(TIGHT, methods=["zero3", "mics"]))
    assert "not expressible" in text
    assert "memory over limit by" in text


def test_an_almost_equally_fast_plan_with_much_less_memory_is_named():
    data = question("V100-32G", "llama-2-13b", 4, 16, "EDR", sequence=512, global_batch=256)
    data["job"]["framework"] = "deepspeed"
    data["precision"] = QUANTISED
    result = pl.solve(data)
    leaner = with_suggested_limit(data, result, "less memory")
    assert leaner.value <= 1.01 * result.value
    assert leaner.metrics["memory"] <= 0.8 * result.metrics["memory"]
    assert "no quantised plan" not in text_of(result)


def test_the_answer_says_that_quantisation_lost_only_if_it_was_allowed():
    data = question("H100", "qwen3-0.6b", nodes=1)
    assert "no quantised plan that runs is faster" in text_of(
        pl.solve(data | {"precision": QUANTISED})
    )
    assert "no quantised plan" not in text_of(pl.solve(data))


def test_a_step_that_waits_for_much_of_its_time_is_not_compute_bound():
    data = question("A100-40G", "llama-2-13b", framework="deepspeed")
    result = pl.solve(data, method="zero3")
    assert 0.5 < result.metrics["compute_time"] / result.value < 0.75
    assert "compute-bound" not in str(pl.explain(result))


def upgrades(data):
    return [reason.message for reason in pl.explain(data).reasons if reason.code == "upgrade"]


def test_explain_offers_only_settings_that_the_user_left_open():
    data = question("L40S", "qwen2.5-7b", 4, 4, "TCP-25", global_batch=256)
    narrow = pl.solve(data, overrides=["job.gradient_bytes=2"])
    assert f"{narrow.value:.1f} s per step with `--set job.gradient_bytes=2`." in upgrades(data)

    data["job"]["gradient_bytes"] = 4
    assert "gradient_bytes" not in " ".join(upgrades(data))


@pytest.mark.parametrize(("gpu", "half"), [("V100-32G", "fp16"), ("A100-40G", "bf16")])
def test_deepspeed_trains_in_a_format_that_the_gpu_has(gpu, half, tmp_path):
    result = pl.solve(question(gpu, "qwen3-0.6b", framework="deepspeed"))
    pl.export(result, "deepspeed", tmp_path / "ds.json")
    config = json.loads((tmp_path / "ds.json").read_text())
    assert config.keys() & {"fp16", "bf16"} == {half}
    assert config[half]["enabled"]


def test_deepspeed_does_not_get_stage_0_in_fp16(tmp_path):
    """There it would not learn; see `tests/peers/test_deepspeed.py`."""

    def exported_stage(gpu, method="ddp", width=2, **options):
        data = question(gpu, "qwen3-0.6b", parameter_bytes=width, gradient_bytes=width)
        result = pl.solve(data, method)
        (path,) = pl.export(result, "deepspeed", tmp_path / "ds.json", options=options)
        return json.loads(path.read_text())["zero_optimization"]["stage"]

    assert exported_stage("A100-40G") == 0
    assert exported_stage("V100-32G", width=4) == 0
    assert exported_stage("V100-32G", "zero1") == 1
    assert exported_stage("V100-32G", nearest="true") > 0
    with pytest.raises(pl.PlannerError, match="does not scale the loss at ZeRO stage 0"):
        exported_stage("V100-32G")


@pytest.mark.parametrize(("gpu", "is_warned"), [("V100-32G", False), ("A100-40G", True)])
def test_only_the_optimizer_for_bf16_all_reduces_at_stage_1(gpu, is_warned):
    data = question(gpu, "qwen3-0.6b", framework="deepspeed", gradient_bytes=4)
    result = pl.solve(data, "zero1", overrides=["policy.as_exported=false"])
    assert any(each.code == "framework-sends-more" for each in result.warnings) == is_warned


@pytest.mark.parametrize(
    ("framework", "name"), [("torchtitan", "fsdp2"), ("megatron", "megatron-fsdp")]
)
def test_python_exports_have_no_bf16_on_a_v100(framework, name, tmp_path):
    result = pl.solve(question("V100-32G", "qwen3-0.6b", framework=framework))
    pl.export(result, name, tmp_path / "shard.py")
    text = (tmp_path / "shard.py").read_text()
    assert "torch.float16, torch.float32" in text
    assert not re.search("bf16|bfloat16", text)
    assert "GradScaler" in text
    assert ("sync_grad_before_optimizer_step=False" in text) == (name == "megatron-fsdp")


def test_fsdp2_refuses_optimizer_state_in_fp16(tmp_path):
    data = question("V100-32G", "qwen3-0.6b", framework="torchtitan", gradient_bytes=2)
    with pytest.raises(pl.CapabilityError, match="underflows"):
        pl.export(pl.solve(data), "fsdp2", tmp_path / "shard.py")


@pytest.mark.parametrize(
    ("name", "gradient_bytes"), [("deepspeed-pipeline", 2), ("flagscale", 4), ("holmes", 4)]
)
def test_forks_of_megatron_train_in_fp16_on_a_v100(name, gradient_bytes, tmp_path):
    instance = job("llama-2-7b", gradient_bytes=gradient_bytes, flash_attention=False)
    instance["clusters"][0]["gpu"] = {"base": "V100-32G", "memory": "1 TB"}
    result = pl.evaluate(instance, pipeline([16, 16], data=8))
    pl.export(result, name, tmp_path / "launch")
    text = "".join(path.read_text() for path in tmp_path.iterdir())
    assert "fp16" in text
    assert "bf16" not in text
