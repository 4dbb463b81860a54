"""The printed commands lead from a pinned or unlaunchable job to a launch file for its model."""

import re
import shlex
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

import planner as pl
from planner.api.training.advice import remedies
from planner.api.training.job_changes import launchable_jobs
from planner.api.training.pins import blocking_pins, is_worth_freeing_all
from planner.api.training.question import job_fields, question
from planner.cli.main import main
from planner.models.base.errors import StoppedError
from planner.service.summaries import _remedied
from planner.solvers.contract import Run

exhaustive = pytest.mark.exhaustive


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def run(command):
    return CliRunner().invoke(main, shlex.split(command))


def follow(answer, verb):
    """Run the first `next:` command with this verb."""
    return run(re.search(rf"next: planner ({verb} .*)", answer.stderr)[1])


def words(answer):
    return " ".join(answer.stdout.split())


def throughput(answer):
    return re.search(r"this plan +([\d,]+)", answer.stdout)[1]


def write_job(model, job, search):
    cluster = {"pools": [{"name": "a", "gpu": "H100", "nodes": 1, "gpus_per_node": 2}]}
    data = {"problem": "heterogeneous_training", "cluster": cluster, "model": model}
    data |= {"job": {"sequence": 8192, "global_batch": 32} | job, "search": search}
    Path("job.yaml").write_text(yaml.safe_dump(data))


PINNED = pytest.mark.parametrize(
    ("framework", "search"),
    [("megatron", {"micro_batch": 32, "recompute": "none"}), ("torchtitan", {"pipeline": 2})],
)


@exhaustive
@PINNED
def test_train_first_offers_the_same_job_unpinned(framework, search):
    job = f"train llama-3.2-1b --gpus H100:2 --batch 32 --sequence 8192 --framework {framework}"
    pinned = run(job + "".join(f" --set search.{name}={value}" for name, value in search.items()))
    assert pinned.exit_code == 3
    assert "that `search` allows" in words(pinned)
    assert "LoRA" not in pinned.stdout

    unpinned = follow(pinned, "train")
    assert f"GiB/GPU the layout unpinned {throughput(unpinned)} " in words(pinned)
    assert follow(unpinned, f"export {framework}").exit_code == 0


@exhaustive
@PINNED
def test_solve_unpins_a_file_and_keeps_its_preferences(framework, search):
    kept = {"untried_margin": 0.05, "context": 1}
    write_job("llama-3.2-1b", {"framework": framework}, search | kept)
    pinned = run("solve job.yaml")
    unpinned = follow(pinned, "solve")
    assert f"at {throughput(unpinned)} tokens/s" in words(pinned)
    assert pl.Result.load("job.changed.json").instance.written["search"].items() >= kept.items()


@pytest.mark.parametrize(
    ("needed", "removed"), [("b", "b"), ("ac", "ac"), ("abc", "abc"), ("d", "")]
)
def test_only_the_pins_that_leave_no_plan_are_removed(needed, removed):
    assert blocking_pins(tuple("abc"), lambda pins: set(needed) <= set(pins)) == tuple(removed)


@pytest.mark.parametrize(("seconds", "frees_all"), [(9.0, False), (10.4, False), (10.6, True)])
def test_freeing_all_pins_must_gain_five_percent(seconds, frees_all):
    assert is_worth_freeing_all(without_blocking=seconds, without_all=10) == frees_all


def freed_pins(recompute):
    """Return the pins that advice removes from a job whose micro-batch is too large."""
    pins = {"search.recompute": recompute, "search.micro_batch": 64}
    asked = question("llama-3.2-1b", "H100:1", None, job_fields(batch=64, sequence=8192), pins)
    return set(remedies.unpinned_remedy(asked, asked.instance(), Run()).unpinned)


@exhaustive
def test_a_pin_that_leaves_a_plan_is_freed_only_if_it_is_slow():
    assert freed_pins("none") == {"micro_batch"}
    assert freed_pins("full") == {"micro_batch", "recompute"}  # It repeats the forward pass.


@exhaustive
@pytest.mark.parametrize("obstacle", ["time", "launch"])
def test_the_blocking_pin_is_still_freed_if_freeing_all_fails(monkeypatch, obstacle):
    solve_remedy = remedies.solve_remedy

    def fails_without_pins(asked, change, run):
        remedy = solve_remedy(asked, change, run)
        if len(change.unpinned) == 1:
            return remedy
        if obstacle == "time":
            raise StoppedError
        return remedy.model_copy(update={"launch_refusal": "No launch file."})

    monkeypatch.setattr(remedies, "solve_remedy", fails_without_pins)
    assert freed_pins("full") == {"micro_batch"}


@pytest.mark.parametrize(
    ("overrides", "kept"),
    [
        (["search.tensor=2", "job.pad=true"], [("job.pad", True)]),
        (["search={tensor: 2, extra_warmup: 1}"], [("search", {"extra_warmup": 1})]),
        (["search.tensor[0]=2", "search.extra_warmup=1"], [("search.extra_warmup", 1)]),
    ],
)
def test_a_pin_is_removed_however_it_was_set(overrides, kept):
    asked = question("gpt2", "H100:2", None, job_fields(batch=2, sequence=512), overrides)
    assert asked.unpinned(["tensor"]).changes == kept


@exhaustive
def test_the_web_page_offers_the_instance_of_each_remedy():
    pins = {"search.micro_batch": 8, "search.recompute": "none"}
    job = {"batch": 8, "sequence": 16_384}
    summary = pl.train("llama-3.2-1b", "H100:1", **job, overrides=pins)
    unpinned, larger = _remedied(
        question("llama-3.2-1b", "H100:1", None, job_fields(**job), pins), summary
    )
    assert (unpinned.changes, unpinned.instance().view.gpus) == ([("search.recompute", "none")], 1)
    assert (dict(larger.changes), larger.instance().view.gpus) == (pins, summary.enough.gpus)


@exhaustive
@pytest.mark.parametrize(
    ("job", "cause", "label", "export"),
    [
        ("gemma-3-1b --gpus H100:1", "cannot build this model", "Trainer", "trl"),
        ("gemma-3-1b --gpus H100:1 --precision fp8", "cannot build", "Trainer (bf16)", "trl"),
        ("qwen3-0.6b --gpus H100:1 --lora 8 --framework megatron", "no LoRA", "Trainer", "trl"),
        ("gpt2 --gpus H100:1 --framework torchtitan", "cannot build", "Megatron-LM", "megatron"),
        (
            "kimi-k2 --set model.layers=2 --set model.experts=16 --gpus B200:1 --precision fp8",
            "cannot build",
            "TorchTitan (bf16)",
            "torchtitan",
        ),
    ],
)
def test_train_leads_to_a_framework_that_launches_the_job(job, cause, label, export):
    refused = run(f"train {job} --batch 2 --sequence 1024")
    assert cause in words(refused)
    assert "export table" not in refused.stderr

    moved = follow(refused, "train")
    assert f"GiB/GPU {label} {throughput(moved)} " in words(refused)
    assert ("LoRA of rank 8" in moved.stdout) == ("--lora" in job)
    assert follow(moved, f"export {export}").exit_code == 0


@exhaustive
def test_solve_leads_to_trainer_and_explain_lists_the_settings():
    write_job("gemma-3-1b", {"overlap_tensor": True}, {"tensor": 2})
    refused = run("solve job.yaml")
    assert "norm_placement" not in refused.output
    assert "`norm_placement: sandwich`" in words(follow(refused, "explain"))

    moved = follow(refused, "solve")
    assert f"Trainer runs it at {throughput(moved)} tokens/s" in words(refused)
    assert follow(moved, "export trl").exit_code == 0
    assert "gemma-3-1b" in Path("sft.yaml").read_text()


@exhaustive
def test_a_job_that_needs_model_parallelism_leads_to_the_remedies_of_trainer():
    refused = run("train gemma-3-4b --gpus A100-40G:8 --batch 1 --sequence 1024")
    assert "Trainer can train the model, but no plan" in words(refused)

    moved = follow(refused, "train")
    assert "with data parallelism, the only kind searched for Trainer" in words(moved)
    assert "optimizer offload in DeepSpeed" in moved.stdout


@exhaustive
@pytest.mark.parametrize(("framework", "is_listed"), [(None, True), ("transformers", False)])
def test_lora_on_experts_mentions_megatron_unless_trainer_was_chosen(framework, is_listed):
    summary = pl.train("qwen3-30b", "L40S:4", batch=16, sequence=2048, lora=8, framework=framework)
    refusals = [each.launch_refusal for each in summary.remedies if each.label == "Megatron-LM"]
    assert any("no LoRA" in refusal for refusal in refusals) == is_listed


@exhaustive
def test_the_search_of_a_configuration_stays_within_what_its_program_can_run():
    Path("sft.yaml").write_text(
        "model_name_or_path: Qwen/Qwen3-0.6B\nper_device_train_batch_size: 2\nmax_length: 512\n"
        "bf16: true\n"
    )
    diagnosis = pl.diagnose("sft.yaml", "H100:1", overrides={"search.micro_batch": 4})
    assert diagnosis.summary.result.is_infeasible
    assert not diagnosis.summary.remedies


@exhaustive
def test_a_job_from_a_megatron_script_is_sent_back_to_that_script():
    Path("run.sh").write_text(
        "torchrun --nproc-per-node 2 pretrain_gpt.py --num-layers 4 --hidden-size 1024 --bf16 "
        "--num-attention-heads 8 --vocab-size 32000 --seq-length 1024 --micro-batch-size 1 "
        "--global-batch-size 8"
    )
    run("train --from run.sh --gpus H100:2 -o plan.json")
    for command in ("solve plan.json -o again.json", "export megatron plan.json -o launch.sh"):
        output = " ".join(run(command).output.split())
        assert "`planner train --from SCRIPT`" in output
        assert "transformers" not in output
        assert "changed.json" not in output


@exhaustive
def test_solve_leads_from_a_missing_precision_to_a_launch_file():
    write_job("llama-3.2-1b", {"precision": "mxfp8"}, {"tensor": 1, "pipeline": 1})
    refused = run("solve job.yaml")
    assert "cannot express `mxfp8` on H100" in words(refused)

    changed = follow(refused, "solve")
    assert f"It then runs at {throughput(changed)} tokens/s" in words(refused)
    written = pl.Result.load("job.changed.json").instance.written
    assert (written["job"]["precision"], written["search"]["tensor"]) == ("fp8", 1)
    assert follow(changed, "export megatron").exit_code == 0


@exhaustive
def test_train_leads_from_fp8_to_torchtitans_mxfp8():
    job = "llama-3.2-1b --gpus B200:1 --batch 8 --sequence 4096 --framework torchtitan"
    refused = run(f"train {job} --set job.precision=fp8")
    changed = follow(refused, "train")
    assert re.search(rf"precision: mxfp8\W+{throughput(changed)}", words(refused))
    assert follow(changed, "export torchtitan").exit_code == 0
    assert "overlap_tensor" not in changed.stdout  # TorchTitan has it only in bf16.


@pytest.mark.parametrize("framework", ["transformers", "deepspeed"])
def test_a_job_in_trainer_gets_no_duplicate_or_empty_change(framework):
    instance = pl.load(
        {
            "problem": "heterogeneous_training",
            "cluster": {"pools": [{"name": "a", "gpu": "H100", "nodes": 1, "gpus_per_node": 8}]},
            "model": "qwen3-0.6b",
            "job": {"sequence": 1024, "global_batch": 8, "framework": framework},
        }
    )
    changes = list(launchable_jobs(instance))
    assert changes == [{"framework": "megatron"}, {"framework": "torchtitan"}]
