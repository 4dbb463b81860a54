"""Adapters, quantisation and offloading in Trainer's files: as read, priced and exported."""

import pytest
import yaml

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.huggingface import read as trainer
from planner.models.base.errors import CapabilityError, InputError

TRL = "model_name_or_path: Qwen/Qwen3-30B-A3B\ndtype: bfloat16\nuse_peft: true\n"
FACTORY = "model_name_or_path: Qwen/Qwen3-30B-A3B\nstage: sft\nbf16: true\n"
AXOLOTL = "base_model: Qwen/Qwen3-30B-A3B\nadapter: lora\nlora_r: 4\nlora_target_linear: true\n"
QLORA = AXOLOTL + "load_in_4bit: true\n"
OFFLOADED = {"offload": "optimizer", "offload_weights": True}


def job_of(text, folder):
    (folder / "job.yaml").write_text(text)
    return trainer.read(folder / "job.yaml", Supplied(root=folder)).job


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        (TRL + "lora_target_modules: all-linear", {"target_modules": ["all-linear"]}),
        (TRL + "lora_target_modules: ['.*[qv]_proj']", {"targets": ["q", "v"]}),
        (TRL + "lora_target_parameters: [down_proj]", {"target_parameters": ["down_proj"]}),
        (FACTORY, {"targets": ["q", "k", "v", "o"]}),
        (FACTORY + "lora_target: q_proj,down_proj", {"target_modules": ["q_proj", "down_proj"]}),
        (FACTORY + "quantization_bit: 8", {"frozen_precision": "int8"}),
        (FACTORY + "deepspeed: ds_z3_offload_config.json", OFFLOADED),
        (AXOLOTL + "deepspeed: zero3_bf16_cpuoffload_params.json", OFFLOADED | {"offload": "none"}),
        (AXOLOTL + "fsdp_config: {offload_params: true}", OFFLOADED),
        (AXOLOTL + "lora_modules_to_save: [lm_head, gate]", {"modules_to_save": ["gate"]}),
        (QLORA + "quantize_moe_experts: true", {"quantised_experts": True}),
        (QLORA + "fsdp_config: {cpu_ram_efficient_loading: true}", {"sharded_loading": True}),
    ],
)
def test_what_is_read(text, fields, tmp_path):
    job = job_of(text, tmp_path)
    assert {name: (job | job["adapter"]).get(name) for name in fields} == fields


def test_one_layer_is_not_read_as_all(tmp_path):
    text = TRL + "lora_target_modules: [layers.0.self_attn.q_proj]"
    assert "targets" not in job_of(text, tmp_path)["adapter"]


@pytest.mark.parametrize(("value", "cause"), [("c_attn", "no module"), ("(.*)*x", "repetitions")])
def test_unusable_targets(value, cause, tmp_path):
    with pytest.raises(InputError, match=cause):
        job_of(f"{TRL}lora_target_modules: {value}", tmp_path)


def planned(model, gpus, **job):
    overrides = {f"job.{name}": value for name, value in job.items()}
    return pl.train(model, gpus, batch=4, sequence=512, qlora=16, overrides=overrides)


@pytest.mark.parametrize(
    ("model", "gpus", "field"),
    [
        ("llama-3-70b", "RTX-3090:4", "sharded_loading"),
        ("qwen3-30b", "RTX-5090:1", "quantised_experts"),
    ],
)
def test_a_limit_of_trl_names_its_remedy(model, gpus, field, tmp_path):
    assert f"`--set job.{field}=true`" in str(planned(model, gpus))
    result = planned(model, gpus, **{field: True}).result
    with pytest.raises(CapabilityError, match="only Axolotl"):
        pl.export(result, "trl", tmp_path / "sft.yaml")


def test_adapters_of_experts_are_exported_without_dropout(tmp_path):
    adapter, path = {"rank": 4, "target_modules": "all-linear"}, tmp_path / "sft.yaml"
    pl.export(planned("olmoe-1b-7b", "H100:1", adapter=adapter).result, "trl", path)
    assert {"gate", "up_proj"} < set(yaml.safe_load(path.read_text())["lora_target_modules"])
    result = planned("olmoe-1b-7b", "H100:1", adapter=adapter | {"dropout": 0.1}).result
    with pytest.raises(CapabilityError, match="dropout"):
        pl.export(result, "trl", path)


def test_trl_cannot_adapt_the_output_layer(tmp_path):
    adapter = {"rank": 4, "target_modules": ["q_proj", "lm_head"]}
    with pytest.raises(CapabilityError, match="lm_head"):
        pl.export(planned("qwen3-8b", "H100:1", adapter=adapter).result, "trl", tmp_path / "a.yaml")


def test_unvalidated_activations_warn():
    warnings = planned("nemotron-3-nano", "H200:1").result.warnings
    assert "model-code-differs" in [each.code for each in warnings]


def test_edits_for_other_weights(tmp_path):
    job_of(AXOLOTL + "load_in_8bit: true", tmp_path)
    overrides = {"job.quantised_experts": True, "job.frozen_precision": "nf4"}
    text = str(pl.diagnose(tmp_path / "job.yaml", "RTX-5090:1", overrides=overrides))
    assert "add quantize_moe_experts: true" in text
    assert "remove load_in_8bit" in text
    assert "remove lora_target_linear" in text
