"""A file that offloads needlessly is advised the plan without that, by edits in place."""

import json
import re

import pytest
import yaml
from config_edits import apply_changes

import planner as pl
from planner.api.training.diagnosing import lighter_jobs
from planner.api.training.diagnosing.recommendation import recommend
from planner.loading import load_instance

GIB = 2**30
GPUS = "A100-80G:8"
ON_HOST = {"device": "cpu", "pin_memory": True}
BOTH = {"stage": 3, "offload_optimizer": ON_HOST, "offload_param": ON_HOST}
FLAGS = (
    "--model_name_or_path Qwen/Qwen3-8B --max_length 2048 --packing true --dtype bfloat16 "
    "--bf16 true --per_device_train_batch_size 2"
)
TRL = f"torchrun --nproc_per_node 8 trl/scripts/sft.py {FLAGS}"
ON_FOUR = TRL.replace("node 8", "node 4")
AXOLOTL = "base_model: Qwen/Qwen3-8B\nsequence_len: 2048\nsample_packing: true\n"
FACTORY = "model_name_or_path: Qwen/Qwen3-8B\nfinetuning_type: full\npacking: true\nbf16: true\n"
WARNING = "If you offload because the job ran out of memory, try a few steps first."
exhaustive = pytest.mark.exhaustive


def written(folder, text, name="job.sh"):
    (folder / name).write_text(text)
    return folder / name


def with_deepspeed(folder, zero, script=TRL, **sections):
    config = {"zero_optimization": zero, "bf16": {"enabled": "auto"}} | sections
    written(folder, json.dumps(config, indent=1), "ds.json")
    return written(folder, f"{script} --deepspeed ds.json")


def offloading(result):
    training = load_instance(result.instance).view.training
    return training.offload, training.offload_weights


def advised_offloading(found):
    return offloading(found.result)


def offload_edits(found):
    changes = found.recommended.changes
    return {c.name: c.new for c in changes if "offload" in f"{c.name} {c.old}"}


def printed_override(found):
    return dict(re.findall(r"`--set (job\.offload\w*)=(\w+)`", " ".join(map(str, found.remarks))))


def assert_edits_deliver(file, found, gpus=GPUS):
    apply_changes(file, found.recommended.changes)
    edited = pl.diagnose(file, gpus).current
    assert offloading(edited) == offloading(found.recommended.result)
    assert edited.value == pytest.approx(found.recommended.result.value, rel=1e-6)


def test_needless_offloading_is_switched_off_in_place(tmp_path):
    file = with_deepspeed(tmp_path, BOTH, optimizer={"type": "AdamW"})
    found = pl.diagnose(file, GPUS, save_instance=tmp_path / "saved.yaml")
    advised = found.recommended.result

    assert offload_edits(found) == {
        "zero_optimization.offload_optimizer.device": "none",
        "zero_optimization.offload_param.device": "none",
    }
    assert not any(change.name.startswith("optimizer") for change in found.recommended.changes)
    assert advised.value < found.current.value / 3
    assert advised.metrics["peak_memory"] <= 0.75 * 80 * GIB
    assert WARNING in found.verdict
    assert "ZeRO-3, optimizer and weights offloaded," in " ".join(str(found).split())
    assert load_instance(tmp_path / "saved.yaml").view.training.offload == "none"
    assert_edits_deliver(file, found)


@exhaustive
def test_near_the_limit_only_the_printed_option_removes_all_offloading(tmp_path):
    # On four GPUs, the 16 bytes of 14.8B parameters take 55 of 80 GiB.
    file = with_deepspeed(tmp_path, BOTH, ON_FOUR.replace("8B", "14B"))
    found = pl.diagnose(file, "A100-80G:4")
    assert advised_offloading(found) == ("optimizer", False)
    assert offload_edits(found) == {"zero_optimization.offload_param.device": "none"}

    forced = pl.diagnose(file, "A100-80G:4", overrides=printed_override(found))
    assert advised_offloading(forced) == ("none", False)
    assert forced.result.metrics["peak_memory"] > 0.75 * 80 * GIB
    assert not printed_override(forced)


@exhaustive
def test_the_answer_says_if_nothing_fits_with_the_printed_option(tmp_path):
    script = TRL.replace("node 8", "node 1").replace("size 2", "size 1")
    file = with_deepspeed(tmp_path, {"stage": 2, "offload_optimizer": ON_HOST}, script)
    found = pl.diagnose(file, "A100-40G:1")
    assert found.verdict == "job.sh fits. No other layout is proposed."

    forced = pl.diagnose(file, "A100-40G:1", overrides=printed_override(found))
    assert forced.verdict == "job.sh fits. The job that you ask for does not fit."


@exhaustive
@pytest.mark.parametrize(("asked", "used"), [(0.6, 0.6), (0.85, 0.75)])
def test_the_stricter_limit_on_memory_holds(tmp_path, asked, used):
    file = with_deepspeed(tmp_path, BOTH)
    found = pl.diagnose(file, GPUS, overrides={"job.memory_share": asked})
    assert load_instance(found.result.instance).limits.memory_share == used

    lifted = load_instance(found.result.instance, overrides={"job.memory_share": 0.95})
    assert lifted.limits.memory_share == 0.95


@exhaustive
def test_trls_version_is_judged_without_the_margin(tmp_path):
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH, TRL.replace("2048", "2560")), GPUS)
    older_trl = pl.evaluate(found.result.instance, found.result, overrides={"job.loss": "full"})
    assert 0.75 < older_trl.metrics["peak_memory"] / (80 * GIB) < 0.82
    assert found.other_loss is None


@exhaustive
def test_a_small_gain_does_not_reduce_offloading(tmp_path):
    # The host updates only the adapters, once in 128 long samples.
    script = f"{TRL} --use_peft --gradient_accumulation_steps 8 --lora_target_modules all-linear"
    file = with_deepspeed(tmp_path, {"stage": 2, "offload_optimizer": ON_HOST}, script)
    found = pl.diagnose(file, GPUS)
    assert advised_offloading(found) == ("optimizer", False)
    assert WARNING not in found.verdict

    lighter = pl.diagnose(file, GPUS, overrides={"job.offload": "none", "job.memory_share": 0.75})
    assert 1 < found.result.value / lighter.result.value < 1.1


@exhaustive
def test_a_lighter_job_is_advised_if_the_files_own_has_no_plan(tmp_path):
    # Offloaded weights need ZeRO-3, which cannot shard quantised ones.
    file = with_deepspeed(tmp_path, BOTH, f"{TRL} --use_peft --load_in_4bit")
    found = pl.diagnose(file, GPUS)
    assert found.current.violations
    assert not found.result.violations
    assert WARNING in found.verdict


@exhaustive
def test_an_interrupted_search_tries_nothing_lighter(tmp_path, monkeypatch):
    def interrupted(*arguments, **options):
        draft = recommend(*arguments, **options)
        return draft._replace(result=draft.result.model_copy(update={"stopped_by": "interrupt"}))

    monkeypatch.setattr(lighter_jobs, "recommend", interrupted)
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH), GPUS)
    assert offloading(found.summary.result) == ("optimizer", True)


@exhaustive
def test_a_preset_has_no_sibling_that_offloads_the_optimizer_alone(tmp_path):
    flags = "--model Qwen/Qwen3-14B --tuner_type full --max_length 1024 --packing true"
    flags += " --gradient_accumulation_steps 1"
    file = written(tmp_path, f"NPROC_PER_NODE=4 swift sft {flags} --deepspeed zero3_offload")
    found = pl.diagnose(file, "A100-80G:4")
    assert advised_offloading(found) == ("optimizer", False)
    assert_edits_deliver(file, found, "A100-80G:4")


@exhaustive
def test_offloading_can_still_be_added(tmp_path):
    file = with_deepspeed(tmp_path, {"stage": 3})
    overrides = {"job.offload": "optimizer", "search.sharding": "parameters"}
    assert_edits_deliver(file, pl.diagnose(file, GPUS, overrides=overrides))


@exhaustive
@pytest.mark.parametrize(
    ("script", "overrides"),
    [
        (TRL, {"job.offload": "optimizer"}),
        (TRL, {"training.offload_weights": True}),
        (f"{TRL} --torch_compile true", {}),
        (f"{TRL} --activation_offloading true", {}),
        (TRL.replace("sft.py", "dpo.py").replace("--packing true", ""), {}),
    ],
)
def test_nothing_lighter_is_tried(tmp_path, script, overrides):
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH, script), GPUS, overrides=overrides)
    assert offloading(found.summary.result) == ("optimizer", True)
    assert not printed_override(found)


@exhaustive
@pytest.mark.parametrize(
    ("zero", "sections"),
    [
        ({"zenflow": {"topk_ratio": 0.1}}, {}),
        ({"reflow": {}}, {}),
        ({"offload_optimizer": ON_HOST | {"super_offload": True}}, {}),
        ({"offload_optimizer": ON_HOST | {"ratio": 0.3}}, {}),
        ({}, {"bf16": {"enabled": True, "bf16_master_weights_and_grads": True}}),
    ],
)
def test_an_optimizer_for_the_host_stays_there_in_its_stage(tmp_path, zero, sections):
    file = with_deepspeed(tmp_path, BOTH | zero, ON_FOUR, **sections)
    found = pl.diagnose(file, "A100-80G:4")
    assert advised_offloading(found) == ("optimizer", False)
    assert found.result.plan.sharding == "parameters"
    assert found.summary.result.instance.data["search"]["sharding"] == ["parameters"]

    forced = pl.diagnose(file, "A100-80G:4", overrides=printed_override(found))
    assert advised_offloading(forced) == ("optimizer", False)


@exhaustive
def test_a_ratio_of_one_needs_no_host(tmp_path):
    file = with_deepspeed(tmp_path, BOTH | {"offload_optimizer": ON_HOST | {"ratio": 1.0}})
    assert advised_offloading(pl.diagnose(file, GPUS)) == ("none", False)


@exhaustive
@pytest.mark.parametrize(("optimizer", "kept"), [("DeepSpeedCPUAdam", "optimizer"), ("f", "none")])
def test_a_program_with_cpu_adam_keeps_it_on_the_host(tmp_path, optimizer, kept):
    written(tmp_path, f"from trl import ModelConfig\noptimizer = {optimizer}(weights)", "tune.py")
    script = ON_FOUR.replace("trl/scripts/sft.py", "tune.py")
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH, script), "A100-80G:4")
    assert advised_offloading(found) == (kept, False)


@exhaustive
def test_lighter_jobs_get_only_the_failed_runs(tmp_path):
    file = with_deepspeed(tmp_path, BOTH)
    plain = pl.diagnose(file, GPUS)

    slow = pl.measured(plain.corrected, 3 * plain.current.value)
    after_slow_run = pl.diagnose(file, GPUS, measurements=slow)
    assert after_slow_run.corrected.value == pytest.approx(3 * plain.current.value, rel=1e-3)
    assert after_slow_run.result.value == pytest.approx(plain.result.value)

    failed = pl.measured(plain.result, "oom")
    after_failure = pl.diagnose(file, GPUS, measurements=failed)
    assert after_failure.result.plan != plain.result.plan


@exhaustive
def test_a_faster_plan_with_more_regret_is_not_taken(tmp_path, monkeypatch):
    def regret(_, result):
        return 1.0 if offloading(result) == ("optimizer", True) else 1.5

    monkeypatch.setattr("planner.api.training.caution.Caution.regret", regret)
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH), GPUS)
    assert offloading(found.summary.result) == ("optimizer", True)


@exhaustive
def test_fsdp_is_not_asked_to_offload_the_optimizer_alone(tmp_path):
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH), GPUS, framework="transformers")
    assert advised_offloading(found) == ("none", False)


@exhaustive
def test_the_older_switches_are_read_and_removed(tmp_path):
    current = pl.diagnose(with_deepspeed(tmp_path, BOTH), GPUS).current
    file = with_deepspeed(tmp_path, {"stage": 3, "cpu_offload": True, "cpu_offload_param": True})
    found = pl.diagnose(file, GPUS)
    assert found.current.metrics == current.metrics
    assert offload_edits(found) == {
        "zero_optimization.cpu_offload": None,
        "zero_optimization.cpu_offload_param": None,
    }
    assert_edits_deliver(file, found)


@exhaustive
@pytest.mark.parametrize("has_optimizer", [False, True])
def test_the_older_switch_needs_an_optimizer_section(tmp_path, has_optimizer):
    # Without one, DeepSpeed 0.20.3 gets Trainer's AdamW, and raises `ZeRORuntimeException`.
    sections = {"optimizer": {"type": "AdamW"}} if has_optimizer else {}
    script = TRL.replace("node 8", "node 2")
    file = with_deepspeed(tmp_path, {"stage": 2, "cpu_offload": True}, script, **sections)
    found = pl.diagnose(file, "A100-40G:2")
    assert not found.current.violations

    replacement = {
        "zero_optimization.offload_optimizer.device": "cpu",
        "zero_optimization.cpu_offload": None,
    }
    assumed = {change.name: change.new for change in found.assumed_settings}
    assert assumed == ({} if has_optimizer else replacement)


@exhaustive
def test_no_offloading_is_preferred_to_a_little(tmp_path):
    found = pl.diagnose(with_deepspeed(tmp_path, BOTH, f"{ON_FOUR} --use_peft"), "A100-80G:4")
    assert advised_offloading(found) == ("none", False)


@exhaustive
def test_accelerates_flags_do_not_outlive_new_settings(tmp_path):
    launcher = "--use_deepspeed --zero_stage 2 --offload_optimizer_device cpu --num_processes 8"
    file = written(tmp_path, f"accelerate launch {launcher} trl/scripts/sft.py {FLAGS}")
    found = pl.diagnose(file, GPUS, overrides={"search.sharding": "parameters"})
    assert offload_edits(found) == {"--offload_optimizer_device": None}
    assert_edits_deliver(file, found)
    assert "zero_stage" not in file.read_text()


@exhaustive
def test_an_older_switch_that_is_off_makes_way_for_its_successor(tmp_path):
    script = TRL.replace("node 8", "node 1")
    file = with_deepspeed(tmp_path, {"stage": 2, "cpu_offload": False}, script)
    remedy = pl.diagnose(file, "A100-80G:1").remedies[0]
    apply_changes(file, remedy.changes)
    zero = json.loads((tmp_path / "ds.json").read_text())["zero_optimization"]
    assert zero["offload_optimizer"]["device"] == "cpu"
    assert "cpu_offload" not in zero


@exhaustive
def test_accelerates_own_keys_are_edited(tmp_path):
    keys = {"zero_stage": 3, "offload_optimizer_device": "cpu", "offload_param_device": "cpu"}
    launcher = {"distributed_type": "DEEPSPEED", "num_processes": 8, "deepspeed_config": keys}
    written(tmp_path, yaml.safe_dump(launcher), "launch.yaml")
    script = f"accelerate launch --config_file launch.yaml trl/scripts/sft.py {FLAGS}"
    file = written(tmp_path, script)
    found = pl.diagnose(file, GPUS)
    assert offload_edits(found) == {
        "deepspeed_config.offload_optimizer_device": "none",
        "deepspeed_config.offload_param_device": "none",
    }
    assert_edits_deliver(file, found)


@exhaustive
@pytest.mark.parametrize(
    ("options", "switch", "edits"),
    [
        ("'full_shard offload auto_wrap'", {}, {"--fsdp": "'full_shard auto_wrap'"}),
        ("full_shard", {"cpu_offload": True}, {"cpu_offload": "false"}),
    ],
)
def test_fsdp_keeps_its_other_settings(tmp_path, options, switch, edits):
    config = {"fsdp_version": 2, "transformer_layer_cls_to_wrap": "Qwen3DecoderLayer"} | switch
    written(tmp_path, json.dumps(config), "fsdp.json")
    file = written(tmp_path, f"{TRL} --fsdp {options} --fsdp_config fsdp.json")
    found = pl.diagnose(file, GPUS, define={"fsdp_version": 2})  # 5.6 ignores `cpu_offload`.
    assert offload_edits(found) == edits
    assert_edits_deliver(file, found)
    assert "Qwen3DecoderLayer" in (tmp_path / "fsdp.json").read_text()
    assert "fsdp.json" in file.read_text()


@exhaustive
@pytest.mark.parametrize(
    "overrides", [{}, {"job.offload": "none"}, {"search.sharding": "gradients"}]
)
def test_axolotl_loses_the_setting_that_needs_offloading(tmp_path, overrides):
    fsdp = (
        "fsdp_version: 2\nfsdp: [full_shard, offload]\nfsdp_config:\n  offload_params: true\n"
        "  cpu_offload_pin_memory: false\n  reshard_after_forward: true\n"
    )
    file = written(tmp_path, AXOLOTL + fsdp, "job.yaml")
    found = pl.diagnose(file, GPUS, overrides=overrides)
    assert offload_edits(found) == {
        "fsdp": "[full_shard]",
        "fsdp_config.offload_params": "false",
        "fsdp_config.cpu_offload_pin_memory": None,
    }
    assert_edits_deliver(file, found)


@exhaustive
@pytest.mark.parametrize(
    ("start", "named", "sibling"),
    [
        ("model: Qwen/Qwen3-8B\ntuner_type: full\nmax_length: 2048\n", "zero3_offload", "zero3"),
        (
            FACTORY,
            "examples/deepspeed/ds_z3_offload_config.json",
            "examples/deepspeed/ds_z3_config.json",
        ),
        (
            AXOLOTL,
            "deepspeed_configs/zero3_bf16_cpuoffload_all.json",
            "deepspeed_configs/zero3_bf16.json",
        ),
    ],
)
def test_a_preset_or_stock_file_gets_its_sibling(tmp_path, start, named, sibling):
    file = written(tmp_path, f"{start}deepspeed: {named}", "job.yaml")
    found = pl.diagnose(file, GPUS)
    assert offload_edits(found) == {"deepspeed": sibling}
    assert_edits_deliver(file, found)


@exhaustive
@pytest.mark.parametrize(("folder", "is_at_hand"), [("mine", False), ("examples/deepspeed", True)])
def test_other_files_of_that_name_are_edited(tmp_path, folder, is_at_hand):
    named = f"{folder}/ds_z3_offload_config.json"
    if is_at_hand:
        (tmp_path / folder).mkdir(parents=True)
        written(tmp_path, json.dumps({"zero_optimization": BOTH}), named)
    found = pl.diagnose(written(tmp_path, f"{FACTORY}deepspeed: {named}", "job.yaml"), GPUS)
    assert set(offload_edits(found).values()) == {"none"}


@exhaustive
def test_an_import_has_no_remark_on_the_margin(tmp_path, caplog):
    caplog.set_level("INFO")
    imported = pl.import_("training-config", with_deepspeed(tmp_path, BOTH), {"gpus": GPUS})
    assert imported["job"]["offload"] == "optimizer"
    assert "margin" not in f"{imported} {caplog.text}"
