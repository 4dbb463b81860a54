"""The changes that `train` lists when nothing fits, or when a feature would gain much."""

import shlex

import pytest
from click.testing import CliRunner

import planner as pl
from planner.api.training.command import command
from planner.api.training.question import job_fields, question
from planner.cli.main import main


def labels(summary):
    return [remedy.label for remedy in summary.remedies]


@pytest.fixture(scope="module")
def mistral():
    return pl.train("mistral-7b-v0.1", "A100-80G:1", batch=4, sequence=4096)


@pytest.mark.exhaustive
def test_the_published_ways_to_fit_mistral_on_one_gpu_are_listed(mistral):
    """fms-acceleration runs this job with bf16 optimizer state, with LoRA and with QLoRA."""
    assert mistral.result.is_infeasible
    marks = {remedy.label: remedy.changes_training for remedy in mistral.remedies}
    assert [label for label, changes in marks.items() if not changes] == [
        "optimizer offload in DeepSpeed",
        "2 GPUs",
    ]
    assert marks["bf16 optimizer state in Trainer"]
    assert marks["LoRA in Trainer"]
    assert marks["QLoRA in Trainer"]


@pytest.mark.exhaustive
def test_each_command_gives_the_listed_plan_and_a_launch_file(mistral, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for remedy in mistral.remedies:
        trained = CliRunner().invoke(main, [*shlex.split(remedy.command)[1:], "-o", "plan.json"])
        assert trained.exit_code == 0, trained.output
        result = pl.Result.load("plan.json")
        assert (result.plan, result.value) == (remedy.result.plan, remedy.result.value)
        assert pl.verify(remedy.result).ok
        export = shlex.split(trained.stderr.split("next: planner ")[-3])
        assert export[0] == "export"
        assert CliRunner().invoke(main, export).exit_code == 0
        (tmp_path / export[-1]).unlink()


@pytest.mark.exhaustive
def test_lora_is_listed_where_the_quantised_model_is_too_large_to_load():
    summary = pl.train("llama-3.3-70b", "A100-40G:8", batch=8, sequence=1024, qlora=8)
    assert [remedy.command.split()[-2:] for remedy in summary.remedies] == [["--lora", "8"]]


@pytest.mark.exhaustive
def test_fsdp_is_listed_where_the_buffers_of_deepspeed_do_not_fit():
    summary = pl.train("qwen2.5-32b", "A800:8", batch=16, sequence=1024, framework="deepspeed")
    assert labels(summary)[0] == "FSDP2 in Trainer"


@pytest.mark.exhaustive
def test_bf16_state_is_not_listed_for_a_gpu_without_bf16():
    listed = labels(pl.train("llama-3.2-1b", "T4:1", batch=2, sequence=512))
    assert "LoRA in Trainer" in listed
    assert "bf16" not in str(listed)


@pytest.mark.exhaustive
def test_qlora_keeps_the_rank_of_the_user():
    """70.6B frozen parameters take 131 GiB in bf16, and 37 GiB with 4-bit layers."""
    summary = pl.train("llama-3.3-70b", "H100:1", batch=4, sequence=2048, lora=8)
    assert labels(summary) == ["weight offload in DeepSpeed", "4 GPUs", "QLoRA"]
    assert summary.remedies[0].launch_refusal is None
    assert summary.remedies[2].command.endswith("--qlora 8")


def test_a_fused_loss_replaces_the_override_of_the_user():
    """The logits of 16,384 tokens take 14 x 16,384 x 151,936 B = 32 GiB, on any number of GPUs."""
    summary = pl.train(
        "qwen3-0.6b", "RTX-4090:1", batch=1, sequence=16_384, lora=8, overrides=["job.loss=full"]
    )
    assert labels(summary) == ["fused loss"]
    assert not summary.remedies[0].changes_training
    assert "loss" not in summary.remedies[0].command


@pytest.mark.exhaustive
def test_a_shorter_sequence_is_the_last_resort():
    """The inputs of 32 layers take 32 x 65,536 x 4,096 x 2 B = 16 GiB, beside 5 GiB of weights."""
    summary = pl.train("llama-3.1-8b", "RTX-4090:1", batch=1, sequence=65_536, qlora=16)
    (remedy,) = summary.remedies
    assert remedy.job["sequence"] < 65_536
    assert remedy.changes_training


@pytest.mark.exhaustive
def test_a_described_cluster_grows_by_nodes():
    search = {"search.tensor": 8, "search.interleave": 1, "search.context": 1}
    summary = pl.train(
        "llama-3-70b", cluster="p5.48xlarge:1", batch=24, sequence=1024, overrides=search
    )
    by_label = dict(zip(labels(summary), summary.remedies, strict=True))
    assert by_label["24 GPUs"].command.endswith("--set cluster.nodes=3")
    assert "search" not in by_label["LoRA in Trainer"].command  # It is planned without TP.
    assert by_label["LoRA in Trainer"].unpinned == ("tensor", "interleave", "context")


def test_a_feature_is_listed_if_it_gains_more_than_the_expected_error():
    search = {f"search.{name}": 1 for name in ("tensor", "pipeline", "context", "micro_batch")}
    search |= {"search.expert": 32, "search.sharding": "optimizer"}
    summary = pl.train("qwen3-30b", "H100:32", batch=512, sequence=4096, overrides=search)
    assert "DeepEP" in labels(summary)
    assert "overlapped TP" not in labels(summary)
    for remedy in summary.remedies:
        gain = summary.result.value / remedy.result.value - 1
        assert gain > summary.result.metrics["expected_error"]


def test_a_command_quotes_the_text_of_the_user():
    job = job_fields(batch=8, sequence=512, tokens="1.5T")
    posed = question("llama-3-8b", "H100:8", None, job, {"name": "$(a) 'b'"}, "H100=2.5")
    words = shlex.split(command(posed))
    assert words[-6:-2] == ["--tokens", "1.5T", "--price", "H100=2.5"]
    assert words[-1] == "name=\"$(a) 'b'\""


@pytest.mark.exhaustive
def test_more_gpus_are_not_advised_for_a_model_that_cannot_be_loaded():
    text = str(pl.train("llama-3.3-70b", "RTX-4090:2", batch=2, sequence=512, qlora=16))
    assert "loads the whole 4-bit model" in text
    assert "Add nodes" not in text


@pytest.mark.exhaustive
def test_another_framework_comes_before_offloading_and_more_gpus():
    summary = pl.train("llama-3.1-70b", "H100:16", batch=64, sequence=4096)
    first, second, *_ = summary.remedies
    assert (first.label, second.label) == ("TorchTitan", "optimizer offload in DeepSpeed")
    assert first.command.endswith("--framework torchtitan")
    assert first.result.value < second.result.value


@pytest.mark.exhaustive
def test_offloaded_weights_fit_qlora_of_a_70b_model_on_two_small_gpus():
    """Answer.AI's fsdp_qlora runs this job with CPU offloading, in 14.9 GiB per GPU."""
    job = {"batch": 32, "sequence": 2048, "qlora": 64, "overrides": {"job.sharded_loading": True}}
    remedy = pl.train("llama-2-70b", "RTX-4090:2", **job).remedies[0]
    assert remedy.label == "weight offload"
    assert remedy.result.metrics["peak_memory"] / 2**30 == pytest.approx(14.9, rel=0.1)
    assert "deepspeed" not in remedy.launch_refusal
