"""Adapters, quantisation and offloading in Trainer's files: as read, priced and exported."""

import pytest
import yaml

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.huggingface import read as trainer
from planner.models.base.errors import CapabilityError, InputError
from planner.models.descriptions.job import Job

TRL = "model_name_or_path: Qwen/Qwen3-30B-A3B\ndtype: bfloat16\nuse_peft: true\n"
TRL_LORA = TRL + "lora_target_modules: [q_proj]\n"
FACTORY = "model_name_or_path: Qwen/Qwen3-30B-A3B\nstage: sft\nbf16: true\n"
AXOLOTL = "base_model: Qwen/Qwen3-30B-A3B\nadapter: lora\nlora_r: 4\nlora_target_linear: true\n"
QLORA = AXOLOTL.replace(": lora", ": qlora") + "load_in_4bit: true\n"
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
def test_weight_and_adapter_settings_are_read_into_the_job(text, fields, tmp_path):
    job = job_of(text, tmp_path)
    assert {name: (job | job["adapter"]).get(name) for name in fields} == fields


def test_a_lora_target_in_one_layer_is_not_applied_to_all_layers(tmp_path):
    text = TRL + "lora_target_modules: [layers.0.self_attn.q_proj]"
    assert "targets" not in job_of(text, tmp_path)["adapter"]


@pytest.mark.parametrize(("value", "cause"), [("c_attn", "no module"), ("(.*)*x", "repetitions")])
def test_invalid_lora_targets_are_refused(value, cause, tmp_path):
    with pytest.raises(InputError, match=cause):
        job_of(f"{TRL}lora_target_modules: {value}", tmp_path)


def planned(model, gpus, **job):
    overrides = {f"job.{name}": value for name, value in job.items()}
    return pl.train(model, gpus, batch=4, sequence=512, qlora=16, overrides=overrides)


@pytest.mark.exhaustive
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
    with pytest.raises(
        CapabilityError, match="only Axolotl has; write a configuration for Axolotl"
    ):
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


@pytest.mark.exhaustive
def test_unvalidated_activations_warn():
    warnings = planned("nemotron-3-nano", "H200:1").result.warnings
    assert "model-code-differs" in [each.code for each in warnings]


@pytest.mark.exhaustive
def test_changing_the_quantisation_lists_the_config_keys_to_add_and_remove(tmp_path):
    job_of(AXOLOTL + "load_in_8bit: true", tmp_path)
    overrides = {"job.quantised_experts": True, "job.frozen_precision": "nf4"}
    text = str(pl.diagnose(tmp_path / "job.yaml", "RTX-5090:1", overrides=overrides))
    assert "add quantize_moe_experts: true" in text
    assert "remove load_in_8bit" in text
    assert "remove lora_target_linear" in text


def diagnosed(text, gpus, folder, model="Qwen/Qwen3-30B-A3B", **arguments):
    (folder / "job.yaml").write_text(text.replace("Qwen/Qwen3-30B-A3B", model))
    return pl.diagnose(folder / "job.yaml", gpus, **arguments)


def remarks_of(text, folder):
    (folder / "job.yaml").write_text(text)
    return trainer.read(folder / "job.yaml", Supplied(root=folder)).remarks


@pytest.mark.parametrize(
    ("text", "widths"),
    [
        (TRL_LORA + "load_in_4bit: true", [2, 2, 4]),
        (TRL_LORA + "load_in_4bit: true\nfp16: true", [4, 4, 8]),
        (TRL_LORA + "load_in_4bit: true\noptim: paged_adamw_32bit", [2, 2, 8]),
        (FACTORY + "quantization_bit: 4", [4, 4, 8]),
        (AXOLOTL + "load_in_8bit: true", [4, 4, 8]),
    ],
)
def test_only_trl_casts_adapters(text, widths, tmp_path):
    assert list(Job(**job_of(text, tmp_path)).implied_bytes.values()) == widths


@pytest.mark.exhaustive
def test_suggested_qlora_for_llama_factory_is_estimated_with_float32_adapters(tmp_path):
    remedies = diagnosed(FACTORY, "RTX-3060:1", tmp_path, "qwen3-8b").remedies
    remedy = next(each for each in remedies if "QLoRA" in each.label)
    assert remedy.result.instance.data["training"]["wide_adapters"]


@pytest.mark.exhaustive
def test_the_verdict_on_memory_while_loading_depends_on_the_fsdp_version(tmp_path):
    text = TRL_LORA + "load_in_4bit: true\nper_device_train_batch_size: 1\nfsdp: full_shard\n"
    text += "fsdp_config:\n  cpu_ram_efficient_loading: true\n  version: "
    old, new = (diagnosed(text + x, "RTX-4090:4", tmp_path, "llama-2-70b") for x in "12")
    assert not old.current.violations
    assert "loaded by transformers 4" in old.verdict
    assert "while transformers 5.27 loads the model" in new.verdict


def test_a_conflict_with_offloading_names_both_settings(tmp_path):
    with pytest.raises(InputError, match=r"`deepspeed: zero2.json` \(line 7\)") as error:
        job_of(QLORA + "optimizer: adamw_bnb_8bit\ndeepspeed: zero2.json", tmp_path)
    assert error.value.findings[0].line == 6


@pytest.mark.exhaustive
def test_only_axolotl_is_offered_quantised_experts(tmp_path):
    first = diagnosed(QLORA, "RTX-5090:1", tmp_path).remedies[0]
    assert "quantize_moe_experts" in [each.name for each in first.changes]
    assert not diagnosed(TRL_LORA + "load_in_4bit: true", "RTX-5090:1", tmp_path).remedies


@pytest.mark.parametrize(("line", "loss"), [("beta: 1", "fused"), ("max_prompt_length: 9", "full")])
def test_a_removed_key_of_dpo_selects_the_old_loss(line, loss, tmp_path):
    assert job_of(TRL_LORA + line, tmp_path)["loss"] == loss


@pytest.mark.parametrize(
    ("text", "is_doubtful"),
    [
        (FACTORY + "finetuning_type: full\nref_model: Qwen/Qwen3-30B-A3B", False),
        (FACTORY + "finetuning_type: full\nref_model: Qwen/Qwen3-8B", True),
        (FACTORY + "ref_model: Qwen/Qwen3-30B-A3B", True),
        (TRL_LORA.replace("bfloat16", "float32"), False),
        (TRL_LORA + "optim: paged_adamw_32bit", False),
        (TRL_LORA + "optim: paged_adamw_32bit\nload_in_4bit: true", False),
        ("base_model: qwen3-8b\noptimizer: paged_adamw_32bit", False),
    ],
)
def test_only_unmodelled_settings_get_a_remark_that_memory_may_differ(text, is_doubtful, tmp_path):
    assert any("memory" in each.affects for each in remarks_of(text, tmp_path)) == is_doubtful


@pytest.mark.exhaustive
def test_no_edit_depends_on_offloaded_activations(tmp_path):
    text = AXOLOTL + "activation_offloading: true\nsequence_len: 4096\nmicro_batch_size: 4"
    found = diagnosed(text, "H100:1", tmp_path, "qwen3-8b")
    assert (found.recommended, found.repair, found.remedies) == (None, None, ())
    assert "Offloading may make it fit" in found.verdict
    assert diagnosed(text, "RTX-3060:1", tmp_path, "qwen3-8b").remedies


@pytest.mark.exhaustive
def test_deltanet_is_fused_in_axolotl_and_needs_more_memory_unfused_in_trl(tmp_path):
    assert "fused_deltanet" not in job_of(AXOLOTL.replace("3-30B-A3B", "3.5-4B"), tmp_path)
    fallback, fused = (
        diagnosed(TRL_LORA, "H100:1", tmp_path, "qwen3.5-4b", overrides=each).current
        for each in ({}, {"job.fused_deltanet": True})
    )
    assert fused.metrics["peak_memory"] < fallback.metrics["peak_memory"]
    assert "fused_deltanet=true" in str(fallback.warnings)
    assert "fused_deltanet=false" in str(fused.warnings)


def test_the_answer_says_which_modules_the_adapter_parameter_count_excludes(tmp_path):
    adapter = {"rank": 4, "modules_to_save": ["norm"]}
    text = " ".join(str(planned("qwen3-vl-30b", "H100:1", adapter=adapter)).split())
    assert "on q, k, v, o, but not on routed experts" in text
    assert "outside the vision encoder, not counting norms and biases" in text
    gemma = TRL_LORA.replace("Qwen/Qwen3-30B-A3B", "google/gemma-3-27b-it")
    assert "vision encoder" in str(remarks_of(gemma, tmp_path))


@pytest.mark.parametrize(("checkpointing", "traced_gib"), [("true", 33.36), ("false", 52.58)])
def test_lora_on_32_bit_weights_is_priced_as_traced(checkpointing, traced_gib, tmp_path):
    # These are the peaks of live tensors in transformers 5.6 with peft 0.18, traced on a CPU.
    text = (
        f"{TRL.replace('bfloat16', 'float32')}lora_r: 16\nlora_dropout: 0\nmax_length: 1024\n"
        "lora_target_modules: all-linear\nper_device_train_batch_size: 1\nfull_logits: true\n"
        f"gradient_checkpointing: {checkpointing}"
    )
    found = diagnosed(text, "H100:1", tmp_path, "llama-3-8b", time_limit=0.001)
    assert found.current.metrics["peak_memory"] / 2**30 == pytest.approx(traced_gib, rel=0.03)
