"""Each edit is listed once, and takes effect in the program that the file is for."""

import json
from dataclasses import replace

import pytest
import yaml
from config_edits import apply_changes

import planner as pl
from planner.formats.frameworks.configuration import Setup, Supplied
from planner.formats.frameworks.huggingface.flags import NEW_YAML
from planner.formats.frameworks.reading import read_configuration, read_file

BATCH = "--per_device_train_batch_size 1 --gradient_accumulation_steps 4"
SWIFT = f"NPROC_PER_NODE=2 swift sft --model Qwen/Qwen3-8B --max_length 512 {BATCH}"
FACTORY = f"llamafactory-cli train --stage sft --finetuning_type lora --bf16 true {BATCH}"
QWEN = "--model_name_or_path Qwen/Qwen3-8B"
MEGATRON = (
    "torchrun --nproc_per_node 8 pretrain_gpt.py --hidden-size 1024 --num-attention-heads 16 "
    "--bf16 --vocab-size 32000 --seq-length 2048 --micro-batch-size 1 --global-batch-size 64"
)


def read(file, text=None, **values):
    if text:
        file.write_text(text)
    return read_configuration(file, Supplied(root=file.parent, values=values))


def changes_to(file, text, recipe=None, **fields):
    """Return the changes from a file's layout on two GPUs to one with other fields."""
    found, model = read(file, text)
    layout = replace(found.layout, data=2)
    current = Setup(model, found.job["sequence"], layout, found.chunks or [model.layers])
    wanted = replace(layout, **fields).with_recipe(**recipe or {})
    chunks = [model.layers // wanted.pipeline] * wanted.pipeline
    return found.changes(current, current._replace(layout=wanted, chunks=chunks))


def test_values_with_spaces_do_not_pass_the_launcher_of_llama_factory(script):
    changes = changes_to(script, f"{FACTORY} {QWEN}", sharding="parameters")
    assert not any(" " in change.new for change in changes if change.name.startswith("--"))
    assert {"fsdp", "fsdp_config"} <= {each.name for each in changes if each.file == NEW_YAML}

    apply_changes(script, changes)
    found, _ = read(script)
    assert (found.layout.sharding, found.own_batch(2)) == ("parameters", 8)


def test_torchrun_keeps_the_spaces_in_the_flags_of_llama_factory(script):
    text = f"{FACTORY} {QWEN}".replace("llamafactory-cli train", "torchrun src/train.py")
    changes = changes_to(script, text, sharding="parameters")
    assert "--fsdp 'full_shard auto_wrap'" in [change.setting for change in changes]


@pytest.mark.parametrize("gpus", ["H100:2", "H100:4"])
def test_accelerate_loses_its_own_accumulation(script, gpus):
    accelerate = script.with_name("zero.yaml")
    zero = {"zero_stage": 2, "gradient_accumulation_steps": 4}
    keys = {"distributed_type": "DEEPSPEED", "num_processes": 2, "deepspeed_config": zero}
    accelerate.write_text(yaml.safe_dump(keys))
    script.write_text(f"accelerate launch --config_file zero.yaml sft.py {QWEN} {BATCH} --packing")

    found = pl.diagnose(script, gpus, time_limit=0.001)
    changes = found.assumed_settings
    if gpus == "H100:2":  # The file's own batch needs no edit.
        assert not changes
        changes = changes_to(script, None, micro_batch=2, micro_batches=2)
    apply_changes(script, changes)
    assert yaml.safe_load(accelerate.read_text())["deepspeed_config"] == {"zero_stage": 2}


def test_the_fsdp_of_swift_is_one_marked_edit(script):
    text = f"{SWIFT} --tuner_type full"
    changes = changes_to(script, text, {"master_weights": True}, sharding="parameters")
    (fsdp,) = [change for change in changes if change.name == "--fsdp"]
    assert fsdp.changes_training


def test_an_argument_is_marked_if_any_of_its_settings_changes_the_training(script):
    zero = '{"gradient_accumulation_steps": 4, "zero_optimization": {"stage": 2}}'
    text = f"{SWIFT} --deepspeed '{zero}'"
    changes = changes_to(script, text, micro_batches=8, sharding="optimizer")
    (deepspeed,) = [change for change in changes if change.name == "--deepspeed"]
    assert deepspeed.changes_training


@pytest.mark.parametrize(("dtype", "switch"), [("bfloat16", "--bf16"), ("float16", "--fp16")])
def test_swift_switches_mixed_precision_off_and_keeps_its_type(script, dtype, switch):
    text = f"{SWIFT} --tuner_type full --torch_dtype {dtype}"
    changes = changes_to(script, text, sharding="parameters")
    assert f"{switch} false" in [change.setting for change in changes]

    apply_changes(script, changes)
    assert f"--torch_dtype {dtype}" in script.read_text()
    found, _ = read(script)
    assert (found.layout.sharding, found.job["master_weights"]) == ("parameters", False)


def test_axolotl_keeps_deepspeed_with_a_narrow_state(tmp_path):
    (tmp_path / "zero.json").write_text('{"zero_optimization": {"stage": 3}}')
    text = "base_model: Qwen/Qwen3-8B\ndeepspeed: zero.json"
    changes = changes_to(tmp_path / "job.yaml", text, {"master_weights": False})
    assert "bf16.bf16_optimizer_states" in [change.name for change in changes]
    assert "deepspeed" not in [change.name for change in changes]


def test_swift_reads_only_two_keys_of_its_fsdp_file(script):
    keys = {
        "_docs": {"activation_checkpointing": "Recomputes the layers."},
        "fsdp": "full_shard auto_wrap",
        "fsdp_config": {"fsdp_version": 2, "reshard_after_forward": False},
    }
    script.with_name("sharding.json").write_text(json.dumps(keys))
    found, _ = read(script, f"{SWIFT} --fsdp sharding.json")
    assert found.layout.sharding == "gradients"
    assert "unknown-setting" not in [remark.code for remark in found.remarks]


@pytest.mark.parametrize(
    ("words", "config", "offloads", "sharding"),
    [
        ("full_shard auto_wrap", {}, False, "parameters"),
        ("full_shard auto_wrap offload", {}, True, "parameters"),
        ("shard_grad_op auto_wrap", {}, False, "gradients"),
        ("shard_grad_op", {"reshard_after_forward": True}, False, "parameters"),
    ],
)
def test_swift_passes_the_words_of_its_fsdp_file_on(script, words, config, offloads, sharding):
    keys = {"fsdp": words, "fsdp_config": {"fsdp_version": 2, **config}}
    script.with_name("sharding.json").write_text(json.dumps(keys))
    layout = read(script, f"{SWIFT} --fsdp sharding.json")[0].layout
    assert (layout.recipe.offload_weights, layout.sharding) == (offloads, sharding)


def test_the_name_of_an_fsdp_file_does_not_offload(script):
    keys = {"fsdp": "full_shard auto_wrap", "fsdp_config": {"fsdp_version": 2}}
    script.with_name("no_offload.json").write_text(json.dumps(keys))
    layout = read(script, f"{SWIFT} --fsdp no_offload.json")[0].layout
    assert not layout.recipe.offload_weights


def test_an_edit_ends_the_offloading_that_a_word_of_swift_selects(script):
    text = f"""{SWIFT} --fsdp '{{"fsdp": "full_shard auto_wrap offload"}}'"""
    on_gpus = {"offload": "none", "offload_weights": False}
    apply_changes(script, changes_to(script, text, on_gpus))
    layout = read(script)[0].layout
    assert (layout.recipe.offload_weights, layout.sharding) == (False, "parameters")


def test_swift_reads_all_keys_of_an_fsdp_config_file(script):
    script.with_name("sharding.json").write_text('{"reshard_after_forward": false}')
    found, _ = read(script, f"{SWIFT} --fsdp full_shard --fsdp_config sharding.json")
    assert found.layout.sharding == "gradients"


@pytest.mark.parametrize(
    ("text", "loss", "kernels"),
    [
        (SWIFT, True, True),
        (f"{SWIFT} --loss_scale last_round+ignore_empty_think", True, True),
        (f"{SWIFT} --loss_scale hermes+ignore_empty_think", False, True),
        (f"{SWIFT} --loss_scale last_round_with_ignore_empty_think", True, True),
        (f"{SWIFT} --enable_dft_loss true", False, True),
        (f"{SWIFT} --enable_channel_loss true", False, True),
        (f"{SWIFT} --label_smoothing_factor 0.0", True, True),
        (f"{SWIFT} --label_smoothing_factor 0.1", False, True),
        (f"{FACTORY} {QWEN}", True, True),
        (f"{FACTORY} {QWEN} --use_eaft_loss true", False, True),
        (f"{FACTORY} --model_name_or_path google/gemma-4-31B-it", False, False),
        (f"{FACTORY} --model_name_or_path google/gemma-3-4b-it", True, True),
        (f"{FACTORY} --model_name_or_path Qwen/Qwen3.5-35B-A3B", False, False),
        (f"{FACTORY} --model_name_or_path Qwen/Qwen3.5-9B", True, True),
        (f"{FACTORY} --model_name_or_path deepseek-ai/DeepSeek-R1", False, False),
        (f"{FACTORY} --model_name_or_path deepseek-ai/DeepSeek-R1-Distill-Llama-8B", True, True),
    ],
)
def test_liger_counts_only_where_it_takes_effect(script, text, loss, kernels):
    # From `compute_loss` of ms-swift 4.6.0, and `apply_liger_kernel` of LLaMA-Factory 0.9.5.
    found, _ = read(script, text)
    assert ("loss" in found.improvements, "kernels" in found.improvements) == (loss, kernels)
    assert found.is_refused(found.layout.with_recipe(loss="fused")) != loss
    assert found.is_refused(found.layout.with_recipe(kernels="fused")) != kernels

    switch = "--use_liger_kernel" if "swift" in text else "--enable_liger_kernel"
    found, _ = read(script, f"{text} {switch} true")
    assert (found.job["loss"] == "fused", found.job["kernels"] == "fused") == (loss, kernels)
    assert ("Liger's loss has no effect" in str(found.remarks)) != loss


@pytest.mark.parametrize(
    ("name", "loss"),
    [
        ("medgemma-4b-it", "fused"),
        ("Kimi-Dev-72B", "fused"),
        ("deepseek-r1-7b", "fused"),
        ("deepseek-r1-671b", "full"),
    ],
)
def test_a_patched_model_is_not_taken_for_its_namesake(script, name, loss):
    script.write_text(f"{FACTORY} --model_name_or_path /models/{name} --enable_liger_kernel true")
    assert read_file(script, Supplied()).job["loss"] == loss


def test_the_switch_of_trainer_bypasses_the_models_of_llama_factory(script):
    text = f"{FACTORY} --model_name_or_path meta-llama/Llama-4-Scout-17B-16E --use_liger_kernel"
    assert read(script, text)[0].job["loss"] == "fused"


@pytest.mark.exhaustive
def test_no_remedy_rests_on_a_loss_that_has_no_effect(script):
    text = f"{SWIFT} --loss_scale hermes --packing true".replace("512", "4096")
    script.write_text(text.replace("NPROC_PER_NODE=2 ", ""))
    found = pl.diagnose(script, "RTX-4090:1")
    assert found.recommended is None
    assert found.remedies
    for remedy in found.remedies:
        assert remedy.result.instance.data["training"].get("loss", "full") == "full"


def test_megatron_loses_the_flush_with_its_interleaving(script):
    pipeline = "--pipeline-model-parallel-size 2 --num-layers-per-virtual-pipeline-stage 2"
    text = f"{MEGATRON} --num-layers 8 {pipeline} --overlap-p2p-communication-warmup-flush"
    changes = changes_to(script, text, interleave=1)
    assert "remove --overlap-p2p-communication-warmup-flush (line 1)" in map(str, changes)


def test_megatron_loses_the_padding_of_experts_with_deepep(script):
    experts = "--num-experts 16 --expert-model-parallel-size 2 --moe-expert-capacity-factor 1"
    text = f"{MEGATRON} --num-layers 8 {experts} --moe-token-dispatcher-type alltoall"
    text += " --moe-pad-expert-input-to-capacity"
    removal = "remove --moe-pad-expert-input-to-capacity (line 1)"
    assert removal in map(str, changes_to(script, text, {"dispatcher": "deepep"}))
    assert removal not in map(str, changes_to(script, text, micro_batch=2))


def test_a_definition_reaches_an_included_file(script):
    script.with_name("sizes.sh").write_text('SIZES="--num-layers $LAYERS"')
    _, model = read(script, f"source sizes.sh\n{MEGATRON} $SIZES", LAYERS="12")
    assert model.layers == 12
