"""Under DDP and FSDP2, Axolotl keeps no 32-bit master weights."""

import pytest

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import read_configuration

JOB = """base_model: Qwen/Qwen2.5-14B
bf16: true
flash_attention: true
gradient_checkpointing: true
sequence_len: 1024
micro_batch_size: 2
gradient_accumulation_steps: 4
deepspeed: ds.json
"""


@pytest.fixture
def job(tmp_path):
    (tmp_path / "ds.json").write_text('{"zero_optimization": {"stage": 3}}', "utf-8")
    (tmp_path / "job.yaml").write_text(JOB, "utf-8")
    return tmp_path / "job.yaml"


@pytest.mark.exhaustive
def test_no_remedy_moves_master_weights_from_deepspeed_to_fsdp2(job):
    found = pl.diagnose(job, "A100-40G:8")
    assert "FSDP2 in Trainer" in [remedy.label for remedy in found.summary.remedies]

    labels = [remedy.label for remedy in found.remedies]
    assert "FSDP2 in Trainer" not in labels
    assert "bf16 optimizer state" in labels  # It drops them too, and is priced without them.


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("arguments", "has_edits"),
    [({}, False), ({"overrides": {"job.master_weights": False}}, True), ({"lora": 8}, True)],
)
def test_only_a_job_without_master_weights_may_leave_deepspeed(job, arguments, has_edits):
    found = pl.diagnose(job, "A100-80G:8", framework="transformers", **arguments)
    assert bool(found.recommended.changes) == has_edits


@pytest.mark.parametrize(
    ("text", "framework", "is_refused"),
    [
        (JOB, "transformers", True),
        (JOB, "deepspeed", False),
        (JOB.replace("bf16: true", "bf16: false"), "transformers", False),
        (JOB.replace("deepspeed: ds.json", "fsdp: full_shard"), "transformers", False),
    ],
    ids=["leaves", "stays", "loads-32-bits", "fsdp1"],
)
def test_master_weights_need_deepspeed_only_if_it_adds_them(job, text, framework, is_refused):
    job.write_text(text, "utf-8")
    found, _ = read_configuration(job, Supplied())
    assert found.layout.recipe.master_weights
    assert found.is_refused(found.layout.with_recipe(framework=framework)) == is_refused
