"""A diagnosis says "fits" or "does not fit" no more firmly than the prediction allows."""

import pytest

import planner as pl

GIB = 2**30


def diagnosed(folder, text, gpus, name="run.sh", **options):
    (folder / name).write_text(text)
    return pl.diagnose(folder / name, gpus, **options)


@pytest.mark.parametrize(
    ("model", "length", "depends_on_length"),
    [("Qwen/Qwen3-32B", 512, False), ("Qwen/Qwen3-8B", 32768, True)],
)
@pytest.mark.exhaustive
def test_weights_that_exceed_the_gpu_fit_at_no_length(tmp_path, model, length, depends_on_length):
    text = f"model_name_or_path: {model}\nstage: sft\nbf16: true\ncutoff_len: {length}\n"
    found = diagnosed(tmp_path, text + "per_device_train_batch_size: 2", "A100-40G:1", "job.yaml")
    verdict = " ".join(str(found).split())
    assert "job.yaml does not fit" in verdict
    assert ("if samples reach the full length" in verdict) == depends_on_length


def test_a_script_that_includes_its_argument_asks_for_the_file(tmp_path):
    script = 'ARGS="--num-layers 2 --hidden-size 256 --num-attention-heads 4 --seq-length 128 '
    script += (
        '--vocab-size 1024 --micro-batch-size 1 --bf16"\nsource $1\npython pretrain_gpt.py $ARGS'
    )
    with pytest.raises(pl.InputError, match="--define 1=FILE"):
        diagnosed(tmp_path, script, "H100:1")
    (tmp_path / "site.sh").write_text("NODES=1")
    assert diagnosed(tmp_path, script, "H100:1", define={"1": "site.sh"}).current.value


def test_the_time_of_a_log_of_another_size_is_said_to_be_unused(tmp_path, caplog):
    text = "torchrun --nproc_per_node 4 pretrain_gpt.py --num-layers 2 --hidden-size 256 --bf16 "
    text += "--num-attention-heads 4 --seq-length 128 --vocab-size 1024 --micro-batch-size 1 "
    text += "--global-batch-size 8\n"
    for step in range(100, 700, 100):
        text += f" iteration {step}/ 900 | elapsed time per iteration (ms): 50.0 |\n"
    with caplog.at_level("INFO"):
        assert diagnosed(tmp_path, text, "H100:2", "run.log").logged_step_time is None
    assert "The logged run had 4 GPUs" in caplog.text


@pytest.mark.exhaustive
def test_fsdp2_holds_whole_gradients_until_an_edit_adds_sync_each_batch(tmp_path):
    text = (
        "model_name_or_path: Qwen/Qwen3-8B\nbf16: true\nmax_length: 512\nfsdp: full_shard\n"
        "fsdp_config: {version: 2}\nper_device_train_batch_size: 1\n"
        "gradient_accumulation_steps: 4\n"
    )
    found = diagnosed(tmp_path, text, "RTX-4090:8", "sft.yaml")
    assert found.verdict.startswith("Read as SFT, sft.yaml does not fit")
    assert found.current.metrics["memory_gradients"] == pytest.approx(2 * 8.19e9, rel=0.005)
    assert not found.assumed_settings


def test_megatron_runs_unfused_attention_on_a_v100(tmp_path):
    text = (
        "torchrun --nproc_per_node 1 pretrain_gpt.py --fp16 --num-layers 4 --hidden-size 512 "
        "--num-attention-heads 8 --seq-length 2048 --vocab-size 1024 --micro-batch-size 2"
    )
    old, new = (diagnosed(tmp_path, text, gpu, time_limit=0.001) for gpu in ("V100-32G:1", "L4:1"))
    scores = 4 * 2 * 8 * 2048**2 * 2  # Layers, samples, heads, pairs of tokens, bytes.
    sizes = [each.current.metrics["memory_activations"] for each in (old, new)]
    assert sizes[0] - sizes[1] > 0.99 * scores

    imported = pl.import_("training-config", tmp_path / "run.sh", {"gpus": "V100-32G:1"})
    assert imported["job"]["flash_attention"] is False


@pytest.mark.exhaustive
def test_diagnose_shows_the_current_and_recommended_layouts_in_one_table(tmp_path):
    script = (
        "torchrun --nproc_per_node 2 pretrain_gpt.py --num-layers 4 --hidden-size 1024 --bf16 "
        "--num-attention-heads 8 --seq-length 512 --vocab-size 1024 --micro-batch-size 1 "
        "--global-batch-size 32 --tensor-model-parallel-size 2"
    )
    found = diagnosed(tmp_path, script, "H100:2")
    head, *lines = str(found).split("\n\n")[1].splitlines()
    assert head.split() == ["tokens/s", "step", "time", "memory", "layout"]

    rates = {line.split()[0]: line.split()[1] for line in lines if line[0] != " "}
    for label, result in (("yours", found.current), ("recommended", found.recommended.result)):
        rate = float(rates[label].replace(",", ""))
        assert rate == pytest.approx(result.metrics["tokens_per_second"], rel=0.05)
        assert f"<td>{rates[label]}</td>" in found._repr_html_()

    assert "Bytes per parameter" not in str(found)
    assert "Bytes per parameter" in str(pl.explain(found.result))


SWIFT = (
    "NPROC_PER_NODE=4 swift sft --model Qwen/Qwen3-8B --tuner_type full --max_length 2048 "
    "--per_device_train_batch_size 2 --gradient_accumulation_steps 2"
)


@pytest.mark.exhaustive
def test_sharding_beats_leaving_gpus_idle(tmp_path):
    saved = tmp_path / "instance.yaml"
    found = diagnosed(tmp_path, SWIFT, "A100-80G:4", save_instance=saved)
    assert found.current.violations
    assert found.recommended.result.metrics["gpus"] == 4
    assert found.recommended.changes_training  # FSDP adds master weights.
    assert pl.solve(saved).metrics["gpus"] == 4


@pytest.mark.exhaustive
def test_slower_sharding_leaves_the_plan_and_its_saved_instance(tmp_path):
    saved = tmp_path / "instance.yaml"
    text = SWIFT.replace("8B", "0.6B")
    options = {"save_instance": saved, "overrides": {"search.data": [1]}}
    found = diagnosed(tmp_path, text, "A100-80G:4", **options)
    assert not found.recommended.changes_training
    assert not pl.load(saved).view.training.master_weights


def test_the_verdict_precedes_the_table_and_the_caveats_follow_it(tmp_path):
    text = SWIFT.replace("8B", "0.6B") + " --torch_dtype bfloat16"
    found = diagnosed(tmp_path, text, "V100-32G:1", time_limit=0.001)
    headline, table, caveats, *_ = (" ".join(part.split()) for part in str(found).split("\n\n"))
    assert headline.startswith("In fp16 and without FlashAttention, run.sh with ")
    assert table.startswith("tokens/s")
    assert caveats.startswith("First switch the file to fp16")
    assert "The mean sample length is unknown" in caveats
    assert found.verdict == f"{headline} {caveats}"
    assert "1 GPU, although the file has 4" in str(found.remarks)


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("options", "may_withhold"),
    [("--packing --adapter_name_or_path a", True), ("", True), ("--packing", False)],
)
def test_no_faster_layout_is_claimed_only_if_none_can_be_withheld(tmp_path, options, may_withhold):
    text = (
        "torchrun --nproc_per_node 2 sft.py --model_name_or_path Qwen/Qwen3-0.6B --use_peft "
        "--dtype bfloat16 --per_device_train_batch_size 1 --gradient_checkpointing false "
        f"--use_liger_kernel {options}"
    )
    found = diagnosed(tmp_path, text, "H100:2")
    found = found.model_copy(update={"recommended": None})
    assert ("faster layout was found" in found.verdict) != may_withhold


@pytest.mark.parametrize(("count", "subject"), [("$N", "run.sh"), ("4", "run.sh with 2 processes")])
def test_the_verdict_names_the_processes_only_if_the_file_starts_others(tmp_path, count, subject):
    text = (
        f"srun torchrun --nproc_per_node {count} sft.py --model_name_or_path Qwen/Qwen3-0.6B "
        "--packing --per_device_train_batch_size 1 --gradient_accumulation_steps 1"
    )
    found = diagnosed(tmp_path, text, "H100:2", batch=2, time_limit=0.001)
    assert found.verdict.startswith(f"{subject} fits")


OWN = (
    "own.py --model_name_or_path Qwen/Qwen2.5-1.5B --bf16 True --torch_dtype bfloat16 "
    "--per_device_train_batch_size 2 --gradient_accumulation_steps 8 --model_max_length 2048"
)


@pytest.mark.exhaustive
def test_sharding_that_uses_no_further_gpu_does_not_replace_the_advice(tmp_path):
    found = diagnosed(tmp_path, f"torchrun --nproc_per_node 4 {OWN}", "A100-80G:4,RTX-4090:4")
    assert found.recommended.result.metrics["gpus"] == 4
    assert not found.recommended.changes_training


@pytest.mark.exhaustive
def test_the_verdict_on_a_spread_model_allows_for_an_adapter_that_only_its_program_shows(tmp_path):
    (tmp_path / "own.py").write_text("Trainer(load(device_map='auto'), LoraConfig(r=8))")
    text = f"python {OWN}".replace("1.5B", "7B")
    found = diagnosed(tmp_path, text, "RTX-4090:2", time_limit=0.001)
    assert "does not fit unless its Python code quantises or freezes the model" in found.verdict


@pytest.mark.parametrize(
    ("start", "source", "gpus"),
    [
        ("python", "Trainer(load(device_map='auto'))", 1),
        ("CUDA_VISIBLE_DEVICES=0 python", "Trainer(load(device_map='auto'))", 1),
        ("python", "Trainer(load())", 2),
        ("torchrun --nproc_per_node 2", "Trainer(load(device_map=None if ddp else 'auto'))", 2),
    ],
)
@pytest.mark.exhaustive
def test_a_model_with_a_device_map_is_not_sharded_while_it_fits_one_gpu(
    tmp_path, start, source, gpus
):
    (tmp_path / "own.py").write_text(source)
    text = f"{start} {OWN} --gradient_checkpointing True".replace("1.5B", "7B")
    found = diagnosed(tmp_path, text, "A100-80G:2")
    assert found.recommended.result.metrics["gpus"] == gpus


LORA = "stage: sft\nfinetuning_type: lora\nbf16: true\nper_device_train_batch_size: 1\n"
NEW_ACCELERATE = {"job.fsdp2_widens_frozen": False}
"""With it, FSDP2 keeps the frozen weights of a LLaMA-Factory job in 16 bits."""


@pytest.mark.exhaustive
def test_the_safest_plan_does_not_replace_one_of_less_regret(tmp_path):
    text = (
        "base_model: Qwen/Qwen3-32B\nsequence_len: 2048\nadapter: lora\nlora_r: 8\n"
        "lora_target_linear: true\ngradient_checkpointing: true"
    )
    found = diagnosed(tmp_path, text, "RTX-4090:2x8", "job.yaml")
    assert found.recommended.result.plan.shard_group == 8
    assert found.recommended.result.value <= found.repair.result.value


@pytest.mark.exhaustive
@pytest.mark.parametrize(("gpus", "holds_state"), [("A100-40G:4", False), ("A100-80G:4", True)])
def test_the_headline_compares_times_only_with_a_file_that_could_run(tmp_path, gpus, holds_state):
    # The 32.8B frozen weights take 61 GiB, and the activations overflow either GPU.
    text = f"model_name_or_path: Qwen/Qwen3-32B\n{LORA}cutoff_len: 8192\n"
    found = diagnosed(
        tmp_path,
        text + "disable_gradient_checkpointing: true",
        gpus,
        "job.yaml",
        overrides=NEW_ACCELERATE,
    )
    assert found.current.violations
    assert found.recommended.slowdown
    assert (found.recommended.slowdown in found.verdict) == holds_state


@pytest.mark.exhaustive
def test_the_headline_compares_times_if_the_code_may_shrink_the_state(tmp_path):
    (tmp_path / "own.py").write_text("model = quantised(BitsAndBytesConfig())")
    text = (
        "torchrun --nproc_per_node 4 own.py --model_name_or_path Qwen/Qwen3-32B --lora_r 8 "
        "--model_max_length 2048 --per_device_train_batch_size 1 --bf16 true"
    )
    found = diagnosed(tmp_path, text, "A100-40G:4")
    assert "depends on own.py" in found.verdict
    assert found.recommended.slowdown
    assert found.recommended.slowdown in found.verdict


@pytest.mark.exhaustive
def test_the_headline_names_a_remedy_that_keeps_gpus_and_training(tmp_path):
    text = f"model_name_or_path: Qwen/Qwen3-14B\n{LORA}cutoff_len: 3072\n"
    text += "deepspeed: ds_z3_config.json"
    found = diagnosed(tmp_path, text, "RTX-3090:2", "job.yaml", overrides=NEW_ACCELERATE)
    assert found.recommended is None
    assert 'With the changes under "FSDP2 in Trainer" below, it fits.' in found.verdict

    # In 32 bits, half of the 14.8B frozen weights take 27.5 GiB, so the remedy must offload.
    assert "host memory per node" in diagnosed(tmp_path, text, "RTX-3090:2", "job.yaml").verdict


@pytest.mark.exhaustive
def test_no_layout_fits_if_each_remedy_needs_more_gpus_or_changes_the_training(tmp_path):
    text = f"model_name_or_path: Qwen/Qwen3-32B\n{LORA}cutoff_len: 1024\n"
    text += "pure_bf16: true\ngradient_accumulation_steps: 8"
    found = diagnosed(tmp_path, text, "RTX-3090:1", "job.yaml")
    assert {remedy.changes_training for remedy in found.remedies} == {False, True}
    assert "No other layout fits." in found.verdict
