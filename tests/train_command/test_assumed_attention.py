"""Edits remove the tensors of attention that grow with the square of the sequence."""

import json

import pytest

import planner as pl
from planner.formats.frameworks.configuration import Supplied
from planner.formats.frameworks.reading import read_configuration
from planner.models.descriptions.transformer import Transformer

OSS = "--model_name_or_path openai/gpt-oss-20b --max_length 2048 --per_device_train_batch_size 1"
TRL = f"python trl/scripts/sft.py {OSS} --use_peft --dtype bfloat16 --lora_target_modules q_proj"
OWN = f"python own.py {OSS} --use_lora true --lora_r 8 --lora_target_modules q_proj --bf16 true"
SWIFT = "swift sft --model openai/gpt-oss-20b --max_length 2048"
FACTORY = f"llamafactory-cli train {OSS} --stage sft --bf16 true".replace(
    "max_length", "cutoff_len"
)
MEGATRON = (
    "torchrun --nproc_per_node 1 pretrain_gpt.py --num-layers 2 --hidden-size 512 --bf16 "
    "--num-attention-heads 4 --vocab-size 32000 --micro-batch-size 1 --global-batch-size 1"
)
NO_MASK = "--no-create-attention-mask-in-dataloader"


def diagnosed(folder, command):
    (folder / "job.sh").write_text(command)
    return pl.diagnose(folder / "job.sh", "H100:1")


def kernel_edits(found):
    changes = found.recommended.changes if found.recommended else ()
    return [each.name for each in changes if each.new in ("flex_attention", "flash_attention_2")]


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("command", "names"),
    [
        (TRL, ["--attn_implementation"]),
        (SWIFT, ["--attn_impl"]),
        (f"{TRL} --attn_implementation kernels-community/vllm-flash-attn3", []),
        (TRL.replace("openai/gpt-oss-20b", "google/gemma-2-9b"), ["--attn_implementation"]),
        (TRL.replace("openai/gpt-oss-20b", "Qwen/Qwen3-8B"), []),
        (FACTORY, []),
    ],
)
def test_sinks_and_soft_caps_need_a_named_kernel(tmp_path, command, names):
    found = diagnosed(tmp_path, command)
    assert kernel_edits(found) == names
    assert ("it runs eager attention" in " ".join(str(found).split())) == bool(names)
    assert found.current.instance.data["training"].get("flash_attention", True) != bool(names)
    assert not found.assumed_settings


def test_a_local_model_with_sinks_runs_eager_attention_too(tmp_path):
    model = Transformer.named("gpt-oss-20b").model_dump(mode="json", exclude_defaults=True)
    (tmp_path / "shape.json").write_text(json.dumps({"kind": "transformer", **model}))
    (tmp_path / "job.sh").write_text(TRL.replace("openai/gpt-oss-20b", "shape.json"))
    found, _ = read_configuration(tmp_path / "job.sh", Supplied())
    assert found.job["flash_attention"] is False


@pytest.mark.exhaustive
@pytest.mark.parametrize(("kernel", "edits"), [("None", 1), ('"flash_attention_3"', 0)])
def test_a_program_may_name_the_kernel(tmp_path, kernel, edits):
    code = f"AutoModelForCausalLM.from_pretrained(name, dtype='auto', attn_implementation={kernel})"
    (tmp_path / "own.py").write_text(code)
    too_long_for_eager = OWN.replace("2048", "4096")
    assert len(kernel_edits(diagnosed(tmp_path, too_long_for_eager))) == edits


@pytest.mark.parametrize(
    ("flags", "is_added"),
    [
        ("--seq-length 16384", True),
        ("--seq-length 8192", False),
        (f"--seq-length 16384 {NO_MASK}", False),
        ("--seq-length 16384 --reset-attention-mask", False),
        ("--seq-length 16384 --attention-backend unfused", False),
    ],
)
@pytest.mark.exhaustive
def test_a_long_sequence_gets_no_mask_in_megatron(tmp_path, flags, is_added):
    found = diagnosed(tmp_path, f"{MEGATRON} {flags}")
    assert (NO_MASK in [each.name for each in found.assumed_settings]) == is_added
    assert ("one byte per pair of tokens" in " ".join(str(found).split())) == is_added
