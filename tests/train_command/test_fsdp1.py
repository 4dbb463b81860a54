"""A file with FSDP1 is priced as such, and no edit makes it lose gradients."""

import json

import pytest
import yaml
from config_edits import apply_changes

import planner as pl
from planner.loading import load_instance

SYNC = """ --accelerator_config '{"gradient_accumulation_kwargs": {"sync_each_batch": true}}'"""
LORA = " --use_peft true --lora_r 16 --lora_target_modules all-linear"
NEEDS_SYNC = "; needs transformers 5.2 or later"
SPOILS = "makes each step learn only from its last micro-batch"
AXOLOTL = (
    "base_model: Qwen/Qwen2.5-32B\nsequence_len: 2048\ngradient_checkpointing: true\n"
    "fsdp: [full_shard]\nfsdp_config:\n  fsdp_offload_params: true\n"
)
exhaustive = pytest.mark.exhaustive


def script(folder, size="7B", gpus=2, fsdp="full_shard offload", batch=1, steps=4, more=""):
    fsdp += " auto_wrap"
    path = folder / "job.sh"
    path.write_text(
        f"torchrun --nproc_per_node {min(gpus, 8)} --nnodes {max(gpus // 8, 1)} train.py "
        f"--model_name_or_path Qwen/Qwen2.5-{size} --bf16 true --torch_dtype bfloat16 "
        f"--model_max_length 2048 --gradient_checkpointing true --fsdp '{fsdp}' "
        f"--per_device_train_batch_size {batch} --gradient_accumulation_steps {steps}{more}"
    )
    return path


def job_of(result):
    return load_instance(result.instance).view.training


def text_of(found):
    return " ".join(str(found).split())


def sync_edits(changes):
    values = [json.loads(each.new.strip("'")) for each in changes if "accelerator" in each.name]
    return [each["gradient_accumulation_kwargs"]["sync_each_batch"] for each in values]


def read_back(path, found, gpus):
    apply_changes(path, found.recommended.changes)
    again = pl.diagnose(path, gpus)
    assert not again.current.violations
    assert not again.assumed_settings
    return again


def test_needless_offloading_ends_without_sync_each_batch(tmp_path):
    found = pl.diagnose(script(tmp_path, more=LORA), "A100-40G:2")
    assert not found.assumed_settings
    assert not sync_edits(found.recommended.changes)
    assert not job_of(found.result).offloaded
    assert "sync_each_batch" not in text_of(found)
    assert job_of(found.result).fsdp_version == 1


@exhaustive
@pytest.mark.parametrize(("gpus", "more"), [("A100-40G:2", LORA), ("A100-80G:2", "")])
def test_an_edit_ends_sync_each_batch_beside_offloading(tmp_path, gpus, more):
    path = script(tmp_path, more=more + SYNC)
    found = pl.diagnose(path, gpus, overrides={"search.micro_batch": [1]})
    assert sync_edits(found.assumed_settings) == sync_edits(found.recommended.changes) == [False]
    assert SPOILS in text_of(found)
    assert NEEDS_SYNC not in text_of(found)
    assert SPOILS not in text_of(read_back(path, found, gpus))


@exhaustive
def test_new_accumulation_ends_sync_each_batch_too(tmp_path):
    path = script(tmp_path, batch=4, steps=1, more=SYNC)
    same_sharding = {"search.micro_batch": [1], "search.sharding": ["parameters"]}
    found = pl.diagnose(path, "A100-80G:2", overrides=same_sharding)
    assert sync_edits(found.recommended.changes) == [False]
    assert "`sync_each_batch: true` spoils any gradient accumulation" in text_of(found)


@exhaustive
def test_sync_each_batch_ends_even_if_the_plan_does_not_accumulate(tmp_path):
    path = script(tmp_path, gpus=2, steps=2, more=SYNC)
    found = pl.diagnose(path, "A100-40G:2", overrides={"search.micro_batch": [2]})
    assert job_of(found.result).offloaded
    assert sync_edits(found.recommended.changes) == [False]
    assert "job.sh with `sync_each_batch` turned off" in text_of(found)
    assert "Your file's own `sync_each_batch: true` spoils any gradient" in text_of(found)


@exhaustive
def test_a_spoiled_job_that_moves_to_fsdp2_keeps_sync_each_batch(tmp_path):
    path = script(tmp_path, "32B", gpus=4, steps=2, more=SYNC)
    found = pl.diagnose(path, "A100-40G:4", overrides={"search.micro_batch": [1]})
    assert not sync_edits(found.recommended.changes)
    assert SPOILS in text_of(found)
    assert job_of(found.result).fsdp_version == 2
    assert NEEDS_SYNC not in text_of(found)


@exhaustive
@pytest.mark.parametrize(
    "start",
    [
        "trl sft --num_processes 4 --model_name_or_path Qwen/Qwen3-32B --fsdp 'full_shard offload'",
        "NPROC_PER_NODE=4 swift sft --model Qwen/Qwen3-32B --tuner_type full "
        """--fsdp '{"fsdp_config": {"fsdp_version": 1, "cpu_offload": true}}'""",
    ],
    ids=["TRL", "ms-swift"],
)
def test_the_move_to_fsdp2_keeps_the_word_offload(tmp_path, start):
    path = tmp_path / "job.sh"
    path.write_text(
        f"{start} --bf16 true --max_length 1024 --gradient_checkpointing true "
        "--per_device_train_batch_size 1 --gradient_accumulation_steps 2"
    )
    found = pl.diagnose(path, "A100-40G:4", overrides={"search.micro_batch": [1]})
    job = job_of(read_back(path, found, "A100-40G:4").current)
    assert (job.fsdp_version, job.offloaded) == (2, ["optimizer", "weights"])
    assert "auto_wrap offload" in path.read_text()


@exhaustive
@pytest.mark.parametrize("steps", [1, 2])
def test_a_job_whose_gradient_shards_overflow_moves_to_fsdp2(tmp_path, steps):
    path = script(tmp_path, "32B", gpus=4, steps=steps)
    found = pl.diagnose(path, "A100-40G:4", overrides={"search.micro_batch": [1]})
    assert found.current.violations

    job = job_of(read_back(path, found, "A100-40G:4").current)
    assert (job.fsdp_version, job.offloaded) == (2, ["optimizer", "weights"])
    assert "auto_wrap offload" in path.read_text()  # Transformers 5.6 reads only this word.


@exhaustive
def test_sync_each_batch_is_added_if_nothing_else_fits(tmp_path):
    path = script(tmp_path, "32B", gpus=8, fsdp="full_shard", steps=64)
    found = pl.diagnose(path, "H200:8", overrides={"job.memory_share": 0.6})
    assert found.current.violations
    assert sync_edits(found.recommended.changes) == [True]
    assert job_of(found.result).fsdp_version == 1
    assert NEEDS_SYNC in text_of(found)


@exhaustive
def test_a_hybrid_strategy_shards_within_each_node(tmp_path):
    path = script(tmp_path, "32B", gpus=32, fsdp="hybrid_shard", steps=1)
    found = pl.diagnose(path, "A100-40G:4x8")
    assert found.current.plan.shard_group == 8
    assert found.current.metrics["peak_memory"] > 16 * 32.7e9 / 8
    assert not found.assumed_settings
    assert read_back(path, found, "A100-40G:4x8").current.plan.shard_group is None


@exhaustive
def test_a_hybrid_strategy_on_one_node_needs_no_edit(tmp_path):
    found = pl.diagnose(script(tmp_path, gpus=8, fsdp="hybrid_shard", steps=1), "A100-40G:8")
    assert found.current.plan.shard_group is None
    assert not [each for each in found.recommended.changes if "fsdp" in each.name]


def test_an_unwrapped_model_is_not_said_to_peak_before_its_gradients_exist(tmp_path):
    path = script(tmp_path, "14B", gpus=8, fsdp="full_shard", steps=1)
    path.write_text(path.read_text().replace(" auto_wrap", ""))
    text = text_of(pl.diagnose(path, "H100:8"))
    assert "at the peak, in the backward pass, with unreduced gradients counted as buffers" in text


@exhaustive
def test_the_smallest_repair_of_a_model_without_wrapping_wraps_it(tmp_path):
    path = script(tmp_path, "14B", gpus=8, fsdp="full_shard", steps=1)
    path.write_text(path.read_text().replace(" auto_wrap", ""))
    found = pl.diagnose(path, "H100:8")
    assert found.verdict.startswith("job.sh does not fit")
    assert [each.setting for each in found.repair.changes] == ["--fsdp 'full_shard auto_wrap'"]
    assert job_of(read_back(path, found, "H100:8").current).fsdp_wrap


@exhaustive
def test_llama_factory_gets_sync_each_batch_only_together_with_fsdp2(tmp_path):
    (tmp_path / "launcher.yaml").write_text(
        "distributed_type: FSDP\nnum_processes: 4\nfsdp_config:\n"
        "  fsdp_offload_params: true\n  fsdp_auto_wrap_policy: TRANSFORMER_BASED_WRAP\n"
    )
    path = tmp_path / "job.yaml"
    path.write_text(
        "model_name_or_path: Qwen/Qwen3-8B\nstage: sft\nfinetuning_type: full\nbf16: true\n"
        "per_device_train_batch_size: 1\ngradient_accumulation_steps: 64\nfsdp: true\n"
    )
    found = pl.diagnose(path, "RTX-4090:4", define={"accelerate_config": "launcher.yaml"})
    edits = {each.name: each.new for each in found.recommended.changes if not each.file}
    assert edits["accelerator_config.gradient_accumulation_kwargs.sync_each_batch"] == "true"
    assert json.loads(edits["fsdp_config"])["fsdp_version"] == 2


@exhaustive
def test_axolotl_loses_its_master_weights_only_on_request(tmp_path):
    path = tmp_path / "job.yml"
    path.write_text(AXOLOTL)
    assert pl.diagnose(path, "A100-40G:4").recommended is None

    asked = pl.diagnose(path, "A100-40G:4", overrides={"job.fsdp_version": 2}).recommended
    assert [each.name for each in asked.changes if each.changes_training] == ["fsdp_version"]


@exhaustive
def test_the_export_notes_fsdp1_and_writes_sync_each_batch_as_priced(tmp_path, caplog):
    found = pl.diagnose(script(tmp_path, gpus=8, fsdp="full_shard"), "A100-80G:8")
    (path,) = pl.export(found.result, "trl", tmp_path / "sft.yaml")
    accumulation = yaml.safe_load(path.read_text())["accelerator_config"]
    assert accumulation == {"gradient_accumulation_kwargs": {"sync_each_batch": False}}
    assert "allows for the memory of FSDP1, but this file selects FSDP2" in caplog.text


def factory_lora(folder, size, fsdp=None):
    """Write a job of LLaMA-Factory, whose FSDP2 would store the frozen weights in 32 bits."""
    path = folder / "job.yaml"
    path.write_text(
        f"model_name_or_path: Qwen/Qwen3-{size}\nstage: sft\nfinetuning_type: lora\nbf16: true\n"
        "per_device_train_batch_size: 1\ngradient_accumulation_steps: 8\n"
        + (f"fsdp: {fsdp} auto_wrap\n" if fsdp else "")
    )
    return path


@pytest.mark.parametrize(
    ("size", "fsdp", "gpus", "strategy"),
    [
        ("14B", "shard_grad_op", "RTX-4090:4", "full_shard"),
        pytest.param("32B", "hybrid_shard", "RTX-4090:2x4", "full_shard", marks=exhaustive),
        pytest.param("14B", "full_shard", "A100-40G:2x4", "hybrid_shard", marks=exhaustive),
        pytest.param("32B", None, "A100-40G:4", "full_shard", marks=exhaustive),
    ],
)
def test_edits_keep_llama_factorys_frozen_weights_in_16_bits(tmp_path, size, fsdp, gpus, strategy):
    path = factory_lora(tmp_path, size, fsdp)
    found = pl.diagnose(path, gpus)
    edited = read_back(path, found, gpus).current
    assert yaml.safe_load(path.read_text())["fsdp"] == f"{strategy} auto_wrap"
    assert job_of(edited).fsdp_version == 1
    assert edited.metrics["peak_memory"] == found.recommended.result.metrics["peak_memory"]


@exhaustive
@pytest.mark.parametrize(("group", "strategy"), [(8, "shard_grad_op"), (4, "hybrid_shard_zero2")])
def test_edits_name_fsdp1s_strategies_that_keep_the_weights_gathered(tmp_path, group, strategy):
    path = factory_lora(tmp_path, "14B", "full_shard")
    asked = {"search.sharding": ["gradients"], "search.shard_group": [group]}
    apply_changes(path, pl.diagnose(path, "A100-80G:2x4", overrides=asked).recommended.changes)
    assert yaml.safe_load(path.read_text())["fsdp"] == f"{strategy} auto_wrap"


@exhaustive
def test_new_offloading_under_fsdp1_gets_no_sync_each_batch(tmp_path):
    path = factory_lora(tmp_path, "14B", "full_shard")
    offloading = {"job.offload": "optimizer", "job.offload_weights": True}
    asked = offloading | {"job.sync_each_batch": True, "search.micro_batch": [1]}
    apply_changes(path, pl.diagnose(path, "RTX-4090:4", overrides=asked).recommended.changes)
    assert yaml.safe_load(path.read_text())["fsdp"] == "full_shard auto_wrap offload"
    assert "sync_each_batch" not in path.read_text()


@exhaustive
def test_no_edits_give_fsdp1_a_shard_group_of_two_nodes(tmp_path):
    path = factory_lora(tmp_path, "14B", "full_shard")
    found = pl.diagnose(path, "A100-40G:4x2", overrides={"search.shard_group": [4]})
    assert found.result.plan.shard_group == 4
    assert found.recommended is None or found.recommended.changes is None


@exhaustive
@pytest.mark.parametrize("more", ["", "fsdp: full_shard auto_wrap\nfsdp_config: {version: 2}\n"])
def test_advice_is_as_fast_as_for_a_file_that_shards_within_nodes(tmp_path, more):
    """FSDP2 fits only over both nodes, whose network is slow."""
    gpus, samples = "RTX-4090:2x4", {"job.mean_sequence": 2048}
    hybrid = pl.diagnose(factory_lora(tmp_path, "14B", "hybrid_shard"), gpus, overrides=samples)
    path = factory_lora(tmp_path, "14B")
    path.write_text(path.read_text() + more)
    tight = samples | {"job.memory_share": 0.7}
    found = pl.diagnose(path, gpus, overrides=tight)

    assert found.recommended.result.plan.shard_group == 4
    assert found.recommended.result.value <= hybrid.current.value
    edited = read_back(path, found, gpus).current
    assert (job_of(edited).fsdp_version, edited.plan.shard_group) == (1, 4)


@exhaustive
def test_fsdp2_stays_where_fsdp1_is_no_faster(tmp_path):
    path = factory_lora(tmp_path, "8B", "full_shard")
    path.write_text(path.read_text() + "fsdp_config: {version: 2}\n")
    found = pl.diagnose(path, "H100:8", overrides={"search.sharding": ["parameters"]})
    assert job_of(found.result).fsdp_version == 2


@exhaustive
def test_fsdp1_gives_way_to_a_faster_fsdp2(tmp_path):
    """Only FSDP2 can shard over some of the nodes."""
    path, gpus = factory_lora(tmp_path, "32B", "full_shard"), "A100-40G:8x2"
    edited = read_back(path, pl.diagnose(path, gpus), gpus).current
    assert job_of(edited).fsdp_version == 2


@exhaustive
def test_advice_has_only_shard_groups_that_edits_can_form(tmp_path):
    """The model fits two nodes but not one, and FSDP1 has no groups of two nodes."""
    path = factory_lora(tmp_path, "32B", "full_shard")
    found = pl.diagnose(path, "A100-40G:8x2", overrides={"job.fsdp_version": 1})
    assert found.recommended.changes
