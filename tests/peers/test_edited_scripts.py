"""A script with the advised edits passes the checks of its launcher and of its program."""

import json
from pathlib import Path
from typing import NamedTuple

import pytest
from config_edits import apply_changes
from script_commands import command_of

import planner as pl
from planner.formats.frameworks.configuration import PROCESSES

MODEL = "Qwen/Qwen3-32B"
BATCH = "--per_device_train_batch_size 1 --gradient_accumulation_steps 8"
SWIFT = f"swift sft --model {MODEL} --dataset a.jsonl --max_length 2048 --torch_dtype bfloat16"
ARGUMENTS = f"--model_name_or_path {MODEL} {BATCH} --bf16 true --output_dir out"
TRL = f"{ARGUMENTS} --dataset_name a --use_peft --dtype bfloat16"
OWN = f"train.py {ARGUMENTS} --model_max_length 2048 --lora_r 8 --torch_dtype bfloat16"
FACTORY = f"{ARGUMENTS} --stage sft --do_train true --dataset a --template qwen3"
NARROW_SWIFT = f"NPROC_PER_NODE=4 {SWIFT} {BATCH} --tuner_type full".replace("32B", "14B")
SMALL_TRL = (
    f"trl/scripts/sft.py {ARGUMENTS} --dataset_name a --dtype bfloat16 --packing true"
).replace("32B", "4B")
ON_FOUR = f"torchrun --nproc_per_node 4 {SMALL_TRL}"
ON_HOST = '"offload_optimizer": {"device": "cpu"}, "offload_param": {"device": "cpu"}'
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
    "zero.yaml": """
        distributed_type: DEEPSPEED
        deepspeed_config: {zero_stage: 3, gradient_accumulation_steps: 8}
        num_processes: 2""",
    "zero3.json": """{"zero_optimization": {"stage": 3}, "bf16": {"enabled": "auto"},
        "train_micro_batch_size_per_gpu": "auto", "gradient_accumulation_steps": "auto"}""",
    "linked.yml": """
        base_model: Qwen/Qwen3-14B
        datasets: [{path: a, type: alpaca}]
        learning_rate: 0.0001
        gradient_checkpointing: true
        deepspeed: zero3.json
        gradient_accumulation_steps: 8""",
    "offload.yaml": """
        distributed_type: DEEPSPEED
        deepspeed_config: {zero_stage: 3, offload_optimizer_device: cpu, offload_param_device: cpu}
        num_processes: 4""",
    "fsdp2.json": '{"fsdp_version": 2, "transformer_layer_cls_to_wrap": "Qwen2DecoderLayer"}',
    "offload.yml": """
        base_model: Qwen/Qwen3-4B
        datasets: [{path: a, type: alpaca}]
        learning_rate: 0.0001
        sample_packing: true
        gradient_accumulation_steps: 8
        fsdp_version: 2
        fsdp_config:
          offload_params: true
          cpu_offload_pin_memory: false
          reshard_after_forward: true""",
}
FILES["fsdp1.yaml"] = f"""{FILES["factory.yaml"]}
        finetuning_type: full
        fsdp: full_shard auto_wrap offload"""
FILES["offload.json"] = FILES["zero3.json"].replace('"stage": 3', f'"stage": 3, {ON_HOST}')
FILES["older.json"] = FILES["zero3.json"].replace(
    '"stage": 3', '"stage": 3, "cpu_offload": true, "cpu_offload_param": true'
)


class Case(NamedTuple):
    """A script, the batch that it has as written, and the nodes of four GPUs that it moves to."""

    script: str
    batch: int
    nodes: int = 1
    started: tuple[str, str] | None = None
    """What a user replaces in the script to start the processes that the answer requires."""
    remedy: str | None = None
    """A part of the label of the remedy to apply, instead of the recommended plan."""
    fits: bool = False
    """Whether the script fits as written."""
    gpu: str = "L40S"
    offloaded: tuple[str, ...] = ()
    """What the program keeps on the host after the edits."""


def offloading(script, offloaded=()):
    """Return the case of a script that offloads both the optimizer and the weights."""
    return Case(script, 32, fits=True, gpu="A100-80G", offloaded=offloaded)


CASES = {
    "ms-swift": [
        Case(f"CUDA_VISIBLE_DEVICES=0 {SWIFT} {BATCH}", 8),
        Case(f"{SWIFT} --save_only_model true", 16),
        Case(f"CUDA_VISIBLE_DEVICES=0,1,2,3 NPROC_PER_NODE=2 {SWIFT} {BATCH}", 16),
        Case(
            f"NPROC_PER_NODE=4 {SWIFT} {BATCH} --deepspeed zero2",
            32,
            nodes=2,
            started=("NPROC", "NNODES=2 NPROC"),
        ),
        Case(NARROW_SWIFT, 32, remedy="bf16 optimizer state"),
        offloading(f"{NARROW_SWIFT} --deepspeed zero3_offload".replace("14B", "4B")),
        offloading(f"{NARROW_SWIFT} --deepspeed zero3_offload", ("optimizer",)),
    ],
    "LLaMA-Factory": [
        Case("CUDA_VISIBLE_DEVICES=0 llamafactory-cli train factory.yaml", 8),
        Case("NPROC_PER_NODE=2 llamafactory-cli train factory.yaml", 16),
        Case("llamafactory-cli train factory.yaml", 32),
        Case(f"llamafactory-cli train {FACTORY} --finetuning_type lora", 32),
        Case("llamafactory-cli train fsdp1.yaml", 32, offloaded=("optimizer", "weights")),
    ],
    "TRL": [
        Case(f"python trl/scripts/sft.py {TRL}", 8),
        Case(f"trl sft --nproc_per_node 2 {TRL}", 16),
        Case(f"trl sft --nproc_per_node 2 {TRL}", 16, 2, ("per_node 2", "per_node 4 --nnodes 2")),
        Case(f"accelerate launch --config_file zero.yaml trl/scripts/sft.py {TRL}", 16, fits=True),
        Case(f"accelerate launch --config_file one_gpu.yaml trl/scripts/sft.py {TRL}", 8),
        Case(f"accelerate launch --config_file two_gpus.yaml trl/scripts/sft.py {TRL}", 16),
        offloading(f"accelerate launch --config_file offload.yaml {SMALL_TRL}"),
        offloading(f"{ON_FOUR} --deepspeed offload.json"),
        offloading(f"{ON_FOUR} --deepspeed older.json"),
        offloading(f"{ON_FOUR} --deepspeed older.json".replace("4B", "14B"), ("optimizer",)),
        offloading(f"{ON_FOUR} --fsdp 'full_shard offload' --fsdp_config fsdp2.json"),
    ],
    "Trainer": [Case(f"python -u {OWN}", 32), Case(f"torchrun --nproc_per_node 8 {OWN}", 64)],
    "Axolotl": [
        Case("python -m axolotl.cli.train axolotl.yml", 8),
        Case("CUDA_VISIBLE_DEVICES=0,1 axolotl train axolotl.yml", 16),
        Case("axolotl train axolotl.yml --num-processes 2", 16),
        Case("axolotl train linked.yml", 32, remedy="bf16 optimizer state"),
        offloading("axolotl train offload.yml"),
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
    gpus = f"{case.gpu}:{case.nodes}x4"

    advised = pl.diagnose(script, gpus)
    assert advised.program == program
    assert bool(advised.current.violations) != case.fits
    proposal = advised.recommended
    if case.remedy:
        proposal = next(remedy for remedy in advised.remedies if case.remedy in remedy.label)
    apply_changes(script, proposal.changes)

    required = [str(change) for change in proposal.changes if change.name == PROCESSES]
    if case.started:
        assert required == [f"start {4 * case.nodes} processes, 4 on each of {case.nodes} nodes"]
        script.write_text(script.read_text().replace(*case.started))
    else:
        assert not required

    again = pl.diagnose(script, gpus)
    assert not again.current.violations
    assert not again.assumed_settings
    assert "unknown-setting" not in {remark.code for remark in again.remarks}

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
        assert not report.get("loads_onto_gpu"), case.script
        assert tuple(report.get("offloaded", ())) == case.offloaded, case.script


@pytest.mark.parametrize("program", ["TRL", "Trainer"])
def test_trl_and_trainer(program, run_worker, tmp_path):
    pytest.importorskip("trl")
    check_cases(program, CASES[program], "started_script.py", run_worker, tmp_path)


OWN_PROGRAMS = {
    "argparse": """
parser = argparse.ArgumentParser()
parser.add_argument("--model_name_or_path")
parser.add_argument("--max_length", type=int)
parser.add_argument("--per_device_train_batch_size", type=int)
parser.add_argument("--gradient-accumulation-steps", type=int, default=1)
parser.add_argument("--gradient-checkpointing", action="store_true")
parser.add_argument("--packing", action="store_true")
own = parser.parse_args()
arguments = transformers.TrainingArguments(
    "out",
    per_device_train_batch_size=own.per_device_train_batch_size,
    gradient_accumulation_steps=own.gradient_accumulation_steps,
    gradient_checkpointing=own.gradient_checkpointing,
)""",
    "HfArgumentParser": """
@dataclasses.dataclass
class ModelArguments:
    model_name_or_path: str
    max_length: int
    packing: bool = False
parser = transformers.HfArgumentParser((ModelArguments, transformers.TrainingArguments))
own, arguments = parser.parse_args_into_dataclasses()""",
}
OWN_START = """import argparse, dataclasses, transformers
def model():
    loaded = transformers.AutoModelForCausalLM.from_pretrained(own.model_name_or_path, dtype="auto")
    return peft.get_peft_model(loaded, peft.LoraConfig())"""


@pytest.mark.parametrize("parser", OWN_PROGRAMS)
def test_own_programs(parser, run_worker, tmp_path):
    pytest.importorskip("trl")
    (tmp_path / "own.py").write_text(OWN_START + OWN_PROGRAMS[parser])
    script = tmp_path / "job.sh"
    script.write_text(
        "CUDA_VISIBLE_DEVICES=0 python own.py --model_name_or_path Qwen/Qwen3-14B "
        "--max_length 8192 --per_device_train_batch_size 8 --packing"
    )
    in_code = {"use_lora": "true", "lora_r": 8, "lora_target_modules": "q_proj", "dtype": "auto"}

    advised = pl.diagnose(script, "A100-80G:4", define=in_code).recommended
    assert not any(change.file for change in advised.changes)
    apply_changes(script, advised.changes)
    assert "--gradient" in script.read_text()

    path = tmp_path / "command.json"
    path.write_text(json.dumps(command_of(script) | {"program": "own", "gpus": 4}))
    run_worker("started_script.py", path)
    report = json.loads(Path(f"{path}.report").read_text())
    recomputes = parser == "argparse"  # The other parser takes Liger, which saves enough.
    assert not report.pop("offloaded")
    assert report == {"backend": "ddp", "batch": 8, "recomputes": recomputes, "processes": 4}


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

    # The edits end the interleaving of the first, and give the second DeepEP.
    start = f"torchrun --nproc_per_node 4 {MEGATRON} --use-distributed-optimizer"
    interleaved = (
        "--pipeline-model-parallel-size 4 --num-layers-per-virtual-pipeline-stage 4 "
        "--overlap-p2p-communication-warmup-flush --num-layers 16"
    )
    padded = (
        "--num-experts 64 --moe-router-topk 8 --moe-ffn-hidden-size 512 --disable-bias-linear "
        "--expert-model-parallel-size 4 --moe-token-dispatcher-type alltoall "
        "--moe-expert-capacity-factor 1.0 --moe-pad-expert-input-to-capacity --num-layers 16"
    )
    small = start.replace("--num-layers 32 --hidden-size 4096", "--hidden-size 2048")
    cases.append(Case(f"{small} {interleaved}", 16, fits=True))
    cases.append(Case(f"{small} {padded}", 16, remedy="DeepEP", fits=True, gpu="H100"))
    check_cases("Megatron-LM", cases, "started_megatron.py", run_worker, tmp_path)
