"""The exports for Hugging Face's Trainer; `tests/peers/test_fine_tuning.py` runs them."""

import json
import re

import pytest
import yaml
from launch_plans import job, pipeline
from repeats import ALL, repeated

import planner as pl
from planner.formats.frameworks.huggingface.model import (
    attention_kernel,
    checkpoint,
    is_trainable,
    target_modules,
)
from planner.models.descriptions.job import Adapter
from planner.models.descriptions.transformer import Transformer

LORA = {"adapter": {"rank": 16}}


def planned(data=8, sharding="parameters", shard_group=None, **training):
    instance = job(
        "llama-3.1-8b", nodes=2, global_batch=96, **{"framework": "transformers"} | training
    )
    degrees = {"data": data, "sharding": sharding, "shard_group": shard_group}
    return pl.evaluate(instance, pipeline([32], 1, "full", micro_batch=2, **degrees))


@pytest.fixture
def export(tmp_path):
    """Return a function that gives the values of an export, and its comments as one line."""

    def read(result, format="trl", **options):
        text = pl.export(result, format, tmp_path / "out.yaml", options=options)[0].read_text()
        return yaml.safe_load(text), " ".join(x[2:] for x in text.splitlines() if x[:1] == "#")

    return read


@pytest.mark.parametrize(
    ("training", "dtype", "is_mixed"),
    [
        ({}, "float32", True),
        ({"master_weights": False}, "bfloat16", False),
        (LORA, "bfloat16", True),
    ],
)
def test_one_gpu_exports_the_planned_dtype_without_torchrun(export, training, dtype, is_mixed):
    config, notes = export(planned(1, "none", **training))
    assert (config["dtype"], config["bf16"]) == (dtype, is_mixed)
    assert config["gradient_checkpointing"]
    assert "nproc_per_node" not in config
    assert "CUDA_VISIBLE_DEVICES=0 trl sft --config out.yaml --dataset_name DATASET" in notes


def test_an_hsdp_plan_on_two_nodes_exports_its_process_counts_and_batch_sizes(export):
    result = planned(16, shard_group=8)
    config, notes = export(result, hosts="gpu[1-2]", dataset="data")
    assert (config["nnodes"], config["nproc_per_node"]) == (2, 8)
    assert (config["per_device_train_batch_size"], config["gradient_accumulation_steps"]) == (2, 3)
    assert config["accelerator_config"]["gradient_accumulation_kwargs"]["sync_each_batch"]
    assert config["fsdp_config"]["activation_checkpointing"]
    assert not config["gradient_checkpointing"]
    assert config["env"]["PARALLELISM_CONFIG_DP_REPLICATE_SIZE"] == "2"
    assert "trl sft --config out.yaml --node_rank I --master_addr gpu1" in notes
    config, notes = export(result, "accelerate")
    assert (config["num_machines"], config["num_processes"]) == (2, 16)
    assert config["parallelism_config"]["parallelism_config_dp_shard_size"] == 8
    assert "gradient_accumulation_steps: 3" in notes


def test_trl_supports_a_partly_used_node_and_accelerate_refuses_it(export):
    result = planned(12, "none")
    assert "On node 1, add --nproc_per_node 4" in export(result)[1]
    with pytest.raises(pl.CapabilityError, match="export `trl`"):
        export(result, "accelerate")


def test_all_three_exports_have_the_same_deepspeed_settings(export, tmp_path):
    result = planned(1, "gradients", framework="deepspeed", offload="optimizer")
    config, _ = export(result, "deepspeed")
    assert config["zero_optimization"]["stage"] == 2
    assert config["zero_optimization"]["offload_optimizer"]["device"] == "cpu"
    assert export(result)[0]["deepspeed"] == config
    name = export(result, "accelerate")[0]["deepspeed_config"]["deepspeed_config_file"]
    assert json.loads((tmp_path / name).read_text()) == config


def test_a_batch_job_starts_trl(tmp_path):
    (path,) = pl.export(planned(16), "sbatch", tmp_path / "job.sbatch")
    assert "-m trl.scripts.sft \\\n  --config sft.yaml" in path.read_text()
    assert "export trl RESULT -o sft.yaml" in " ".join(path.read_text().replace("#", "").split())


@pytest.mark.parametrize(
    ("format", "training", "fix"),
    [
        ("trl", {"framework": "megatron"}, "--framework transformers"),
        ("trl", {"loss": "full"}, "training.loss=fused"),
        ("trl", {"optimizer": "muon"}, "training.optimizer=adamw"),
        ("accelerate", {"gradient_bytes": 2}, "training.gradient_bytes=4"),
        ("deepspeed", {}, "training.framework=deepspeed"),
        ("megatron", LORA, "export `trl`"),
    ],
)
def test_a_refusal_names_the_fix(export, format, training, fix):
    with pytest.raises(pl.CapabilityError, match=fix):
        export(planned(**training), format)


def test_model_and_dataset_names_cannot_inject_yaml(export):
    text = "no\nfsdp: false # $(true)"
    config, _ = export(planned(), model=text, dataset="1e3")
    assert (config["model_name_or_path"], config["dataset_name"]) == (text, "1e3")
    assert config["fsdp"]


@pytest.mark.parametrize(
    ("written", "expected"),
    [
        ("llama-3-8b", "meta-llama/Meta-Llama-3-8B"),
        ({"architecture": "llama-3.1-8b"}, "meta-llama/Meta-Llama-3.1-8B"),
        ("meta-llama/Llama-3.1-8B-Instruct", "meta-llama/Llama-3.1-8B-Instruct"),
        ("llama-3-8b-instruct", "meta-llama/Meta-Llama-3-8B-Instruct"),
        ({"source": "models/mine, config.json"}, "models/mine"),
        ({"base": "llama-3-70b", "layers": 32}, None),
        ({"layers": 32}, None),
    ],
)
def test_the_checkpoint_follows_the_written_model_name(written, expected):
    assert checkpoint(Transformer.named("llama-3-8b"), written) == expected


@pytest.mark.parametrize(
    ("name", "modules"),
    [
        ("llama-3-8b", ["q_proj", "up_proj"]),
        ("phi-4", ["qkv_proj", "gate_up_proj"]),
        ("qwen3-30b", ["q_proj"]),
        ("deepseek-v3", ["q_a_proj", "q_b_proj", "mlp.up_proj", "shared_experts.up_proj"]),
        ("gemma-3-4b", r"(?!.*vision|.*visual).*\.(q_proj|up_proj)"),
    ],
)
def test_adapters_avoid_routed_experts_and_vision_encoders(name, modules):
    assert target_modules(Transformer.named(name), Adapter(rank=8, targets=("q", "up"))) == modules


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("llama-2-7b-chat", "meta-llama/Llama-2-7b-chat-hf"),
        ("llama-3.3-70b-instruct", "meta-llama/Llama-3.3-70B-Instruct"),
        ("mistral-7b-instruct-v0.3", "mistralai/Mistral-7B-Instruct-v0.3"),
        ("gemma-2-9b-it", "google/gemma-2-9b-it"),
        ("gemma-3-4b-pt", None),
        ("qwen3-8b-base", None),
        ("deepseek-r1-0528", None),
    ],
)
def test_a_model_variant_never_maps_to_the_checkpoint_of_another_variant(name, expected):
    assert checkpoint(Transformer.named(name), name) == expected


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        ({"window": 1024}, False),
        ({"biases": True}, False),
        ({"fused_projections": True}, False),
        ({"settings": {"qk_norm": "none"}}, False),
        ({"settings": {"router": {"shared_gate": True}}}, False),
        ({"settings": {"qk_norm": "head"}}, True),
        ({"layers": 28, "fused_projections": False, "settings": {"rope_base": 5e6}}, True),
    ],
)
def test_a_changed_shape_has_no_checkpoint(change, is_kept):
    model = Transformer.named("qwen3-1.7b")
    assert bool(checkpoint(model, {"base": "Qwen/Qwen3-1.7B", **change})) == is_kept

    # A model that was read from a folder has all its fields written out, and cites the folder.
    fields = model.model_dump(mode="json", exclude_unset=True) | {"source": "mine, config.json"}
    question = {"problem": "heterogeneous_training", "cluster": "dgx_h100:1"}
    question |= {"model": {"kind": "transformer", **fields}}
    question |= {"job": {"global_batch": 8, "sequence": 2048}}
    overrides = [(f"model.{field}", value) for field, value in change.items()]
    written = pl.load(question, overrides=overrides)._written["model"]
    assert (checkpoint(model, written) == "mine") == is_kept


@pytest.mark.parametrize(("qk_norm", "has_source"), [("head", True), ("none", False)])
def test_one_changed_setting_drops_the_source(qk_norm, has_source):
    fields = Transformer.named("qwen3-1.7b").model_dump(mode="json", exclude_unset=True)
    question = {"problem": "heterogeneous_training", "cluster": "dgx_h100:1"}
    question |= {"model": {"kind": "transformer", **fields}}
    question |= {"job": {"global_batch": 8, "sequence": 2048}}
    instance = pl.load(question, overrides=[("model.settings.qk_norm", qk_norm)])
    assert ("source" in instance._written["model"]) == has_source


def test_a_bitsandbytes_checkpoint_needs_an_adapter():
    name = "unsloth/Qwen3-30B-A3B-bnb-4bit"
    assert not is_trainable(name, has_adapter=False, in_nf4=False)
    assert is_trainable(name, has_adapter=True, in_nf4=True)
    assert not is_trainable("me/Qwen3-30B-A3B-AWQ-4bit", has_adapter=True, in_nf4=False)


def trained(model, gpus="H100:1", **job):
    overrides = [(f"job.{name}", value) for name, value in job.items()]
    return pl.train(model, gpus, batch=2, sequence=512, overrides=overrides).result


@pytest.mark.exhaustive
def test_quantised_checkpoints_that_trl_cannot_load_are_refused(export):
    result = trained("gpt-oss-20b", frozen_precision="nf4", **LORA)
    with pytest.raises(pl.CapabilityError, match="--lora"):
        export(result)
    assert export(result, model="copy")[0]["load_in_4bit"]
    assert export(trained("gpt-oss-20b", **LORA))[0]["use_peft"]
    with pytest.raises(pl.CapabilityError, match="16-bit copy"):
        export(trained("Qwen/Qwen2.5-7B-Instruct-AWQ", **LORA))


@pytest.mark.exhaustive
def test_lora_of_a_small_model_uses_ddp(export):
    summary = pl.train("qwen3-0.6b", "A100-80G:4", batch=32, sequence=2048, lora=16)
    assert "fsdp" not in export(summary.result)[0]


@pytest.mark.parametrize(
    ("model", "options"),
    [
        ("qwen2.5-vl-3b", {}),
        ("qwen2.5-vl-3b", {"model": "tuned"}),
        ("qwen2.5-3b", {"model": "runs/qwen2_5_vl"}),
    ],
)
def test_the_encoder_of_qwen_vl_gets_its_processor_but_no_adapters(export, model, options):
    config, notes = export(trained(model, **LORA), **options)
    pattern = re.compile(config["lora_target_modules"])
    assert pattern.fullmatch("model.language_model.layers.0.mlp.up_proj")
    assert not pattern.fullmatch("model.visual.blocks.0.mlp.up_proj")
    assert "torchvision" in notes


def test_vl_within_a_word_names_no_vision_model(export):
    assert "torchvision" not in export(planned(**LORA), model="vllm/h100-nvl")[1]


@pytest.mark.exhaustive
def test_image_processors_and_deltanet_get_their_packages(export):
    assert "peft torchvision Start" in export(trained("gemma-3-4b", **LORA))[1]
    assert "flash_linear_attention" in export(trained("qwen3.5-27b", **LORA))[1]


@repeated(
    ("model", "kernels"),
    [("qwen3.5-2b", "causal-conv1d"), ("nemotron-3-nano", "causal-conv1d mamba-ssm")],
    quick=1,
    in_ci=ALL,
)
def test_packed_recurrent_layers_get_the_kernels_that_keep_examples_apart(export, model, kernels):
    """Without them, Transformers 5.27 raises a `ValueError` in the first step, also on a CPU."""
    config, notes = export(trained(model, **LORA))
    assert config["packing"]
    assert f"pip install --no-build-isolation {kernels} Start" in notes
    assert "--use_cpu --attn_implementation sdpa --packing false" in notes


def test_padded_recurrent_layers_need_no_compiled_kernels(export):
    config, notes = export(trained("qwen3.5-2b", mean_sequence=300, **LORA))
    assert not config["packing"]
    assert "causal-conv1d" not in notes
    assert "--packing" not in notes


@repeated("framework", ["transformers", "deepspeed"], quick=["transformers"], in_ci=ALL)
def test_gpus_without_bf16_train_in_fp16(export, framework):
    result = trained("llama-3.2-1b", "T4:2", framework=framework, flash_attention=False, **LORA)
    config, _ = export(result)
    assert (config["dtype"], config["attn_implementation"]) == ("float16", "sdpa")
    assert config["fp16"]
    assert "bf16" not in str([config, export(result, "accelerate")])


@pytest.mark.exhaustive
def test_deepspeed_does_not_get_stage_0_in_fp16(export):
    """There it would not learn; see `tests/peers/test_deepspeed.py`."""

    def solved(gpu, *overrides):
        asked = {"batch": 256, "sequence": 1024, "framework": "deepspeed"}
        return pl.train("qwen3-0.6b", f"{gpu}:1", **asked, overrides=overrides).result

    former = solved("V100-32G", "job.loss_scaling=false", "search.sharding=none")
    assert former.plan.sharding == "none"
    avoided = "search.sharding=[optimizer,gradients,parameters]"
    with pytest.raises(pl.CapabilityError, match=f"ZeRO-0 in fp16.*{re.escape(avoided)}"):
        export(former)

    assert export(solved("V100-32G"))[0]["fp16"]
    assert solved("V100-32G", "search.sharding=optimizer").plan.sharding == "optimizer"
    assert export(solved("A100-40G", "search.sharding=none"))[0]["bf16"]


def test_fp16_needs_master_weights_and_memory_for_the_scores(export):
    result = trained("qwen3-0.6b", "T4:1", master_weights=False, flash_attention=True)
    with pytest.raises(pl.CapabilityError, match=r"master_weights=true.*flash_attention=false"):
        export(result)


def test_examples_are_packed_whole_for_a_kernel_that_separates_them(export):
    config, _ = export(planned())
    assert (config["packing_strategy"], config["attn_implementation"]) == (
        "bfd",
        "flash_attention_2",
    )
    assert attention_kernel(Transformer.named("llama-4-scout")) == "flex_attention"


def test_olmo_3_is_exported_as_a_text_model(export, tmp_path):
    """Like Gemma 3 it has a RoPE base for its sliding windows, but it reads no images."""
    shape = {"hidden_size": 256, "intermediate_size": 512, "num_attention_heads": 4}
    path = tmp_path / "config.json"
    path.write_text(
        json.dumps({"model_type": "olmo3", "num_hidden_layers": 4, "vocab_size": 1024, **shape})
    )

    config, comments = export(trained(str(path), framework="transformers", **LORA))
    assert config["attn_implementation"] == "flash_attention_2"
    assert "q_proj" in set(config["lora_target_modules"])
    assert "torchvision" not in comments
    assert attention_kernel(Transformer.named("gemma-3-4b")) == "flex_attention"


@repeated(
    ("gpus", "is_led"),
    [("H100:1", True), ("RTX-4090:2", True), ("H100:2", False)],
    quick=["H100:1"],
    in_ci=ALL,
)
def test_train_suggests_the_transformers_framework_only_for_small_machines(gpus, is_led):
    summary = pl.train("qwen3-0.6b", gpus, batch=2, sequence=512)
    assert ("job.framework=transformers" in str(pl.explain(summary.result))) == is_led


@pytest.mark.exhaustive
def test_train_keeps_the_variant_and_plans_old_gpus_without_flash_attention(export):
    config, _ = export(trained("llama-3.2-1b-instruct", "T4:1", **LORA))
    assert config["model_name_or_path"] == "meta-llama/Llama-3.2-1B-Instruct"
    assert config["fp16"]


def test_a_file_that_is_given_another_shape_loses_its_checkpoint(tmp_path):
    model = Transformer.named("qwen3-1.7b").model_dump(mode="json", exclude_unset=True)
    (tmp_path / "model.json").write_text(json.dumps(model))
    question = {"problem": "heterogeneous_training", "cluster": "dgx_h100:1"}
    question |= {"job": {"global_batch": 8, "sequence": 2048}}
    for layers, has_source in ((28, True), (4, False)):
        fields = {"model": {"file": "model.json", "layers": layers}}
        written = pl.load(question | fields, folder=tmp_path)._written["model"]
        assert ("source" in written) == has_source
