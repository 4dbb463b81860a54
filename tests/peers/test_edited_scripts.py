"""A script with the advised edits passes the checks of its launcher and of its program."""

import json
from pathlib import Path
from typing import NamedTuple

import pytest
from config_edits import apply_changes
from script_commands import command_of

import planner as pl
from planner.formats.frameworks.configuration import UNKNOWN

MODEL = "Qwen/Qwen3-32B"
BATCH = "--per_device_train_batch_size 1 --gradient_accumulation_steps 8"
SWIFT = f"swift sft --model {MODEL} --dataset a.jsonl --max_length 2048 --torch_dtype bfloat16"
ARGUMENTS = f"--model_name_or_path {MODEL} {BATCH} --bf16 true --output_dir out"
TRL = f"{ARGUMENTS} --dataset_name a --use_peft --dtype bfloat16"
OWN = f"train.py {ARGUMENTS} --model_max_length 2048 --lora_r 8 --torch_dtype bfloat16"
FILES = {
    "factory.yaml": f"""
        model_name_or_path: {MODEL}
        stage: sft
        do_train: true
        dataset: a
        template: qwen3
        output_dir: out
        bf16: true
        save_only_model: true
        per_device_train_batch_size: 1
        gradient_accumulation_steps: 8""",
    "axolotl.yml": f"""
        base_model: {MODEL}
        datasets: [{{path: a, type: alpaca}}]
        learning_rate: 0.0001
        adapter: lora
        lora_r: 8
        lora_alpha: 8
        lora_target_linear: true
        micro_batch_size: 1
        gradient_accumulation_steps: 8""",
    "one_gpu.yaml": "distributed_type: 'NO'\nnum_processes: 1\ngpu_ids: '0'",
    "two_gpus.yaml": "distributed_type: MULTI_GPU\nnum_processes: 2",
}


class Case(NamedTuple):
    """A script, the batch that it has as written, and the nodes of four GPUs that it moves to."""

    script: str
    batch: int
    nodes: int = 1


CASES = {
    "ms-swift": [
        Case(f"CUDA_VISIBLE_DEVICES=0 {SWIFT} {BATCH}", 8),
        Case(f"{SWIFT} --save_only_model true", 16),
        Case(f"CUDA_VISIBLE_DEVICES=0,1,2,3 NPROC_PER_NODE=2 {SWIFT} {BATCH}", 16),
        Case(f"NPROC_PER_NODE=4 {SWIFT} {BATCH} --deepspeed zero2", 32, nodes=2),
    ],
    "LLaMA-Factory": [
        Case("CUDA_VISIBLE_DEVICES=0 llamafactory-cli train factory.yaml", 8),
        Case("NPROC_PER_NODE=2 llamafactory-cli train factory.yaml", 16),
        Case("llamafactory-cli train factory.yaml", 32),
    ],
    "TRL": [
        Case(f"python trl/scripts/sft.py {TRL}", 8),
        Case(f"trl sft --nproc_per_node 2 {TRL}", 16, nodes=2),
        Case(f"accelerate launch --config_file one_gpu.yaml trl/scripts/sft.py {TRL}", 8),
        Case(f"accelerate launch --config_file two_gpus.yaml trl/scripts/sft.py {TRL}", 16),
    ],
    "Trainer": [Case(f"python -u {OWN}", 8), Case(f"torchrun --nproc_per_node 8 {OWN}", 64)],
    "Axolotl": [
        Case("python -m axolotl.cli.train axolotl.yml", 8),
        Case("CUDA_VISIBLE_DEVICES=0,1 axolotl train axolotl.yml", 16),
        Case("axolotl train axolotl.yml --num-processes 2", 16),
    ],
}
MEGATRON = (
    "pretrain_gpt.py --num-layers 32 --hidden-size 4096 --num-attention-heads 32 --bf16 "
    "--seq-length 2048 --max-position-embeddings 2048 --vocab-size 32000 --micro-batch-size 1 "
    "--global-batch-size 16 --tokenizer-type NullTokenizer --mock-data --train-iters 1 --lr 1e-4 "
    "--eval-interval 1 --eval-iters 0"
)


def edited_command(folder, case, program):
    """Apply the recommended edits, read the script back, and return the file with its command."""
    folder.mkdir()
    for name, text in FILES.items():
        (folder / name).write_text(text)
    script = folder / "job.sh"
    script.write_text(case.script)
    gpus = f"L40S:{case.nodes}x4"

    advised = pl.diagnose(script, gpus)
    assert advised.program == program
    assert advised.current.violations
    apply_changes(script, advised.recommended.changes)

    again = pl.diagnose(script, gpus)
    assert not again.current.violations
    assert not again.assumed_settings
    assert UNKNOWN not in str(again.remarks)

    path = folder / "command.json"
    path.write_text(json.dumps(command_of(script) | {"program": program, "gpus": 4}))
    return path


def check_cases(program, cases, worker, run_worker, tmp_path):
    paths = [
        edited_command(tmp_path / str(number), case, program) for number, case in enumerate(cases)
    ]
    run_worker(worker, *paths)
    for case, path in zip(cases, paths, strict=True):
        report = json.loads(Path(f"{path}.report").read_text())
        assert "error" not in report, f"{case.script}\n{report['error']}"
        assert (report["processes"], report["batch"]) == (4 * case.nodes, case.batch), case.script
        assert report["backend"] != "ddp", case.script


@pytest.mark.parametrize("program", ["TRL", "Trainer"])
def test_trl_and_trainer(program, run_worker, tmp_path):
    pytest.importorskip("trl")
    check_cases(program, CASES[program], "started_script.py", run_worker, tmp_path)


@pytest.mark.parametrize(
    ("program", "module"), [("ms-swift", "swift"), ("LLaMA-Factory", "llamafactory")]
)
def test_swift_and_llama_factory(program, module, run_worker, tmp_path):
    pytest.importorskip(module)
    check_cases(program, CASES[program], "started_script.py", run_worker, tmp_path)


def test_axolotl(run_worker, tmp_path):
    pytest.importorskip("axolotl")
    check_cases("Axolotl", CASES["Axolotl"], "started_script.py", run_worker, tmp_path)


def test_megatron(run_worker, tmp_path):
    pytest.importorskip("megatron")
    launchers = ("python", "torchrun --nproc-per-node 2", "torchrun --nproc_per_node=8")
    cases = [Case(f"{launcher} {MEGATRON}", 16) for launcher in launchers]
    check_cases("Megatron-LM", cases, "started_megatron.py", run_worker, tmp_path)
