"""On V100 and T4, `transformers` stores a dense mask instead of the attention scores."""

import pytest
import yaml
from launch_plans import pipeline

import planner as pl

TOKENS = 4096


def instance(model="qwen3-4b", gpu="T4", problem="heterogeneous_training", **job):
    pool = {"name": "a", "gpu": gpu, "nodes": 1, "gpus_per_node": 1}
    job = {"sequence": TOKENS, "global_batch": 1, "framework": "transformers"} | job
    return pl.load({"problem": problem, "cluster": {"pools": [pool]}, "model": model, "job": job})


def evaluated(recompute="none", **changes):
    loaded = instance(**changes)
    return pl.evaluate(loaded, pipeline([loaded.model.layers], 1, recompute, data=1))


@pytest.mark.parametrize(("recompute", "layers", "shared"), [("none", 36, 0), ("full", 1, 1)])
def test_the_bytes_beyond_flash_attention(recompute, layers, shared):
    job = {"adapter": {"rank": 8}, "sequence": 8 * TOKENS}
    sdpa = evaluated(recompute, **job).metrics["peak_memory"]
    flash = evaluated(recompute, **job, flash_attention=True).metrics["peak_memory"]

    # Qwen3-4B repeats 8 key and value heads of 128 for its 32 query heads.
    tokens = job["sequence"]
    per_layer = 2 * tokens * (tokens + 2 * (32 - 8) * 128)
    assert sdpa - flash == pytest.approx(layers * per_layer + shared * tokens**2)


def test_the_time_stays_that_of_unfused_attention():
    assert evaluated().objective == evaluated(efficient_attention=False).objective


@pytest.mark.parametrize(
    "changes",
    [
        {"model": "gemma-2-2b"},
        {"model": "gpt-oss-20b"},
        {"model": {"base": "qwen3-4b", "head_size": 100}},
        {"framework": "megatron", "efficient_attention": True},
        {"gpu": "H100", "flash_attention": False},
    ],
    ids=["soft cap", "sinks", "unaligned heads", "Megatron-LM", "eager on a new GPU"],
)
def test_other_kernels_still_store_scores(changes):
    with_scores = evaluated(**changes | {"efficient_attention": False}).metrics["peak_memory"]
    assert evaluated(**changes).metrics["peak_memory"] == with_scores


@pytest.mark.parametrize(("model", "is_grouped"), [("qwen3-4b", True), ("llama-2-7b", False)])
def test_only_grouped_heads_need_a_new_pytorch(model, is_grouped):
    assert ("PyTorch 2.14" in str(evaluated(model=model).warnings)) == is_grouped


@pytest.mark.exhaustive
@pytest.mark.parametrize(("gpu", "uses_sdpa"), [("V100-32G", True), ("H100", False)])
def test_the_file_of_a_sharding_names_that_version(gpu, uses_sdpa, tmp_path):
    loaded = instance("qwen3-0.6b", gpu, "hierarchical_sharding", framework=None, sequence=512)
    (path,) = pl.export(pl.solve(loaded), "fsdp2", tmp_path / "shard.py")
    assert ("2.14, SDPA" in " ".join(path.read_text().replace("#", "").split())) == uses_sdpa


def test_a_sharding_stores_no_scores_either():
    def activations(**job):
        loaded = instance(problem="hierarchical_sharding", framework=None, **job)
        return loaded.training.batch.activations

    masks_and_repeated_heads = 36 * 2 * TOKENS * (TOKENS + 2 * (32 - 8) * 128)
    flash = activations(flash_attention=True)
    # One per cent is added for small tensors.
    assert activations() - flash == pytest.approx(1.01 * masks_and_repeated_heads)
    assert activations(efficient_attention=False) - flash > 36 * 32 * 2 * TOKENS**2


@pytest.mark.exhaustive
def test_qlora_on_long_sequences_fits_a_t4_unless_the_file_asks_for_eager_attention(tmp_path):
    result = pl.train("qwen3-4b", "T4:1", batch=8, sequence=8192, qlora=16).result
    (path,) = pl.export(result, "trl", tmp_path / "sft.yaml")
    settings = yaml.safe_load(path.read_text())
    assert settings["attn_implementation"] == "sdpa"
    assert "'torch>=2.14'" in path.read_text()
    assert not pl.diagnose(path, "T4:1").current.violations

    path.write_text(yaml.safe_dump(settings | {"attn_implementation": "eager"}))
    violations = pl.diagnose(path, "T4:1").current.violations
    assert {each.code for each in violations} == {"memory-over-limit"}


@pytest.mark.parametrize(
    ("model", "checkpointing", "length", "traced_gib"),
    [
        ("google/gemma-2-9b", True, 8192, 34.35),
        pytest.param("google/gemma-2-9b", False, 2048, 53.13, marks=pytest.mark.exhaustive),
        pytest.param("openai/gpt-oss-20b", False, 2048, 63.61, marks=pytest.mark.exhaustive),
        pytest.param("openai/gpt-oss-20b", True, 8192, 65.15, marks=pytest.mark.exhaustive),
    ],
)
def test_a_file_that_names_no_kernel_for_a_model_without_sdpa_holds_the_scores(
    tmp_path, model, checkpointing, length, traced_gib
):
    """The peaks are those of live tensors in Trainer 5.27.1, scaled up from a narrowed model."""
    settings = {"model_name_or_path": model, "dtype": "bfloat16", "bf16": True}
    settings |= {"max_length": length, "gradient_checkpointing": checkpointing}
    settings |= {"per_device_train_batch_size": 1, "use_peft": True, "lora_dropout": 0}
    path = tmp_path / "sft.yaml"
    path.write_text(yaml.safe_dump(settings | {"lora_target_modules": ["q_proj", "v_proj"]}))

    current = pl.diagnose(path, "H200:1", define={"program": "TRL"}).current
    assert 1 <= current.metrics["peak_memory"] / 2**30 / traced_gib <= 1.04


@pytest.mark.exhaustive
def test_llama_factory_runs_gemma_2_without_scores_only_with_fa2(tmp_path):
    settings = {"model_name_or_path": "google/gemma-2-9b", "stage": "sft", "template": "gemma"}
    settings |= {"finetuning_type": "lora", "cutoff_len": 2048, "bf16": True}
    path = tmp_path / "sft.yaml"
    path.write_text(yaml.safe_dump(settings | {"per_device_train_batch_size": 1}))
    advice = pl.diagnose(path, "H100:8").recommended
    edits = {change.name: yaml.safe_load(change.new) for change in advice.changes}
    assert edits["flash_attn"] == "fa2"

    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | edits))
    edited = pl.diagnose(path, "H100:8").current
    assert edited.metrics["peak_memory"] == pytest.approx(advice.result.metrics["peak_memory"])


def test_a_softmax_with_sinks_has_the_format_of_the_weights():
    """It saves 2 bytes per score in bf16, and in 32 bits also a copy for the next product."""

    def quadratic_bytes(**job):
        job |= {"model": "gpt-oss-20b", "gpu": "H100", "flash_attention": False}
        short, long = (
            evaluated(sequence=tokens, adapter={"rank": 8}, **job).metrics["memory_activations"]
            for tokens in (32768, 65536)
        )
        return (long - 2 * short) / (64 * 2 * 32768**2)

    # All 24 layers save their scores, and one holds three tensors in its backward pass.
    assert quadratic_bytes() == pytest.approx(23 * 2 + 3 * 2, rel=0.01)
    assert quadratic_bytes(wide_frozen_weights=True) == pytest.approx(23 * 6 + 3 * 4, rel=0.01)
