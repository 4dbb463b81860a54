"""LLaMA-Factory loads the whole model onto each GPU before FSDP shards it, unless told not to."""

import pytest
import yaml
from config_edits import apply_changes

import planner as pl
from planner.api.training.diagnosing.result_values import training_instance

FSDP = "fsdp: full_shard auto_wrap\n"
GPUS = "A100-40G:4"
SHARDED = {"search.sharding": ["parameters"]}
exhaustive = pytest.mark.exhaustive


def job(folder, more, size="32B", method="lora"):
    path = folder / "job.yaml"
    path.write_text(
        f"model_name_or_path: Qwen/Qwen3-{size}\nstage: sft\nfinetuning_type: {method}\n"
        f"bf16: true\nper_device_train_batch_size: 1\ngradient_accumulation_steps: 8\n{more}"
    )
    return path


def launched_by_accelerate(folder, more, own=""):
    job(folder, own)
    (folder / "fsdp.yaml").write_text(
        "distributed_type: FSDP\nnum_processes: 4\nfsdp_config:\n"
        f"  fsdp_auto_wrap_policy: TRANSFORMER_BASED_WRAP\n{more}"
    )
    path = folder / "job.sh"
    path.write_text("accelerate launch --config_file fsdp.yaml src/train.py job.yaml\n")
    return path


def test_a_model_that_exceeds_one_gpu_fails_while_it_is_loaded(tmp_path):
    found = pl.diagnose(job(tmp_path, FSDP), GPUS)
    assert "does not fit while each GPU loads the model" in found.verdict

    # Qwen3-32B has 32.76 billion weights of 2 bytes, and the adapters have 2**26 of 4 bytes.
    assert found.current.metrics["peak_memory"] == pytest.approx(2 * 32.76e9 + 4 * 2**26, rel=1e-3)


@exhaustive
@pytest.mark.parametrize(("more", "width"), [("", 4), ("pure_bf16: true\n", 2)])
def test_trained_weights_are_widened_on_the_gpu(tmp_path, more, width):
    more += "accelerator_config: {gradient_accumulation_kwargs: {sync_each_batch: true}}\n"
    found = pl.diagnose(job(tmp_path, FSDP + more, method="full"), "A100-80G:8x8")
    assert found.current.metrics["peak_memory"] == pytest.approx(width * 32.76e9, rel=1e-3)


@exhaustive
@pytest.mark.parametrize("more", ["", FSDP, FSDP + "low_cpu_mem_usage: true\n"])
def test_edits_keep_the_model_on_the_host(tmp_path, more):
    path = job(tmp_path, more)
    apply_changes(path, pl.diagnose(path, GPUS).recommended.changes)
    assert yaml.safe_load(path.read_text())["low_cpu_mem_usage"] is False
    assert not pl.diagnose(path, GPUS).current.violations


@exhaustive
@pytest.mark.parametrize(("value", "fits"), [(None, True), ("true", True), ("false", False)])
def test_accelerates_launcher_keeps_it_there_by_default(tmp_path, value, fits):
    more = f"  fsdp_cpu_ram_efficient_loading: {value}\n" if value else ""
    found = pl.diagnose(launched_by_accelerate(tmp_path, more), GPUS)
    assert (not found.current.violations) == fits

    edited = {change.name for change in found.recommended.changes}
    assert ("low_cpu_mem_usage" not in edited) == fits


@exhaustive
@pytest.mark.parametrize(
    ("launcher", "own", "fits"),
    [
        ("true", "", False),
        ("true", "fsdp_config: {cpu_ram_efficient_loading: false}", False),
        ("false", "fsdp_config: {cpu_ram_efficient_loading: true}", True),
        ("false", "fsdp_config: {fsdp_cpu_ram_efficient_loading: true}", True),
    ],
)
def test_the_files_own_fsdp_overrules_the_launchers_loading(tmp_path, launcher, own, fits):
    more = f"  fsdp_cpu_ram_efficient_loading: {launcher}\n"
    found = pl.diagnose(launched_by_accelerate(tmp_path, more, FSDP + own), GPUS)
    assert ("while each GPU loads the model" not in found.verdict) == fits
    assert (not found.current.violations) == fits


@exhaustive
def test_quantised_weights_get_no_such_edit(tmp_path):
    found = pl.diagnose(job(tmp_path, "quantization_bit: 4\n"), GPUS, overrides=SHARDED)
    edited = {change.name for change in found.recommended.changes}
    assert "fsdp" in edited
    assert "low_cpu_mem_usage" not in edited


@exhaustive
@pytest.mark.parametrize(("own", "is_sharded"), [("", True), (FSDP, False)])
def test_the_launchers_loading_of_quantised_weights_is_overruled_too(tmp_path, own, is_sharded):
    more = "  fsdp_cpu_ram_efficient_loading: true\n"
    path = launched_by_accelerate(tmp_path, more, f"{own}quantization_bit: 4\n")
    current = pl.diagnose(path, GPUS).current
    assert training_instance(current).view.training.sharded_loading == is_sharded
