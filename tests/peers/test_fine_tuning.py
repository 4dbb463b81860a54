"""TRL, Accelerate, DeepSpeed and PEFT carry out the exports for fine-tuning, on a CPU."""

import ast
import copy
import json
import math
import os
import random
import re
import socket
import statistics
import subprocess
import sys
from itertools import pairwise
from pathlib import Path
from pydoc_data.topics import topics
from typing import NamedTuple

import pytest
import yaml
from launch_plans import job, pipeline
from tiny_models import TINY_MODELS

import planner as pl
from planner.formats.frameworks.huggingface.config import read_model
from planner.models.costs.layout import ZERO_STAGES
from planner.models.heterogeneous_training.input.fields import Model

pytest.importorskip("trl")
# Compiling torchao warns of an invalid escape sequence, which would fail a plain import.
pytest.importorskip("torchao")

import peft
import torch
import transformers
from datasets import Dataset
from huggingface_hub import snapshot_download
from safetensors.torch import load_file
from tokenizers import Tokenizer, models, pre_tokenizers
from trl import pack_dataset

PUBLISHED = "HuggingFaceTB/SmolLM2-135M-Instruct"
WORKER = Path(__file__).parent / "workers" / "trl_sft.py"
SEQUENCE, MICRO_BATCH, MICRO_BATCHES, STEPS = 32, 2, 2, 3

LORA = {"adapter": {"rank": 8}}
QLORA = LORA | {"frozen_precision": "nf4"}
TABLES = {"also_trained": ["embedding", "output"]}
BF16 = {"master_weights": False}
ADAM_8BIT = {"optimizer": "adamw_8bit"}
UNPACKED = {"mean_sequence": SEQUENCE // 2}
DEEPSPEED = {"framework": "deepspeed"}


class Case(NamedTuple):
    ranks: int
    sharding: str
    training: dict
    recompute: str = "none"
    shard_group: int | None = None


CASES = {
    "full": Case(1, "none", {}),
    "bf16": Case(1, "none", BF16, "full"),
    "8bit": Case(1, "none", ADAM_8BIT),
    "lora": Case(1, "none", LORA, "full"),
    "lora-tables": Case(1, "none", {"adapter": {"rank": 8, "dropout": 0.1} | TABLES}),
    "qlora": Case(1, "none", QLORA),
    "int8": Case(1, "none", LORA | {"frozen_precision": "int8"}),
    "named": Case(1, "none", {"adapter": {"rank": 8, "target_modules": r".*\.1\.mlp\..*_proj"}}),
    "unpacked": Case(1, "none", LORA | UNPACKED),
    "ddp": Case(2, "none", {}),
    "ddp-qlora": Case(2, "none", QLORA, "full"),
    "fsdp": Case(2, "parameters", {}, "full"),
    "fsdp-bf16": Case(2, "gradients", BF16),
    "fsdp-8bit": Case(2, "parameters", ADAM_8BIT),
    "fsdp-lora": Case(2, "parameters", LORA, "full"),
    "fsdp-qlora": Case(2, "parameters", QLORA, "full"),
    "fsdp-unpacked": Case(2, "parameters", UNPACKED, "full"),
    "zero0": Case(2, "none", DEEPSPEED),
    "zero1-8bit": Case(2, "optimizer", DEEPSPEED | ADAM_8BIT),
    "zero2-bf16": Case(2, "gradients", DEEPSPEED | BF16),
    "zero1": Case(2, "optimizer", DEEPSPEED),
    "zero2-qlora": Case(2, "gradients", DEEPSPEED | QLORA),
    "zero2-offload": Case(2, "gradients", DEEPSPEED | {"offload": "optimizer"}),
    "zero3": Case(2, "parameters", DEEPSPEED, "full"),
    "zero3-offload": Case(
        2, "parameters", DEEPSPEED | {"offload": "optimizer", "offload_weights": True}
    ),
    "zero3-lora": Case(2, "parameters", DEEPSPEED | LORA, "full"),
    "zero3-unpacked": Case(2, "parameters", DEEPSPEED | UNPACKED),
    "hsdp": Case(4, "parameters", {}, shard_group=2),
}


def run(*words, folder):
    """Run a program of this environment on the CPU and the loopback device."""
    variables = {
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "DS_ACCELERATOR": "cpu",
        "GLOO_SOCKET_IFNAME": "lo",
        "HF_HUB_OFFLINE": "1",
        "HF_DATASETS_CACHE": str(folder / "cache"),
        "OMP_NUM_THREADS": "1",
        "TORCHDYNAMO_DISABLE": "1",
    }
    done = subprocess.run(
        list(map(str, words)), cwd=folder, env=os.environ | variables, timeout=900, check=False
    )
    assert done.returncode == 0


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def write_texts(folder, texts):
    folder.mkdir()
    (folder / "train.jsonl").write_text("".join(json.dumps({"text": x}) + "\n" for x in texts))


def shape_in(checkpoint):
    shape = read_model(checkpoint)[0]
    model = shape.model_dump(mode="json", include=set(Model.model_fields), exclude_defaults=True)
    return model | {"sequence": SEQUENCE}


def evaluated(checkpoint, case):
    model = shape_in(checkpoint)
    training = {"framework": "transformers", "overlap_gradients": True} | case.training
    batch = case.ranks * MICRO_BATCH * MICRO_BATCHES
    instance = job(model, nodes=1, global_batch=batch, **training)
    plan = pipeline([model["layers"]], 1, case.recompute, data=case.ranks, micro_batch=MICRO_BATCH)
    result = pl.evaluate(
        instance, plan | {"sharding": case.sharding, "shard_group": case.shard_group}
    )
    assert not result.violations
    return result


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """A folder with a tiny random Llama in `model`, and texts of uneven length in `data`."""
    folder = tmp_path_factory.mktemp("fine_tuning")
    config = transformers.LlamaConfig(
        vocab_size=128,
        hidden_size=128,
        intermediate_size=128,
        num_hidden_layers=2,
        num_attention_heads=4,
        num_key_value_heads=2,
    )
    torch.manual_seed(0)
    transformers.LlamaForCausalLM(config).bfloat16().save_pretrained(folder / "model")
    words = Tokenizer(models.WordLevel({"a": 0, "b": 1, "</s>": 2}, unk_token="a"))
    words.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=words, eos_token="</s>")
    tokenizer.save_pretrained(folder / "model")
    lengths = random.Random(0).choices(range(1, SEQUENCE - 2), k=100)
    # With their end tokens, each pair fills a sequence, so that no short one remains.
    write_texts(folder / "data", ("a " * n for x in lengths for n in (x, SEQUENCE - 2 - x)))
    return folder


def exported(folder, name, case):
    result, path = evaluated(folder / "model", case), folder / f"{name}.yaml"
    pl.export(result, "trl", path, options={"model": "model", "dataset": "data"})
    return result, path


def check_run(case, result, path):
    """Compare the worker's report and the saved model with the plan."""
    report = json.loads(Path(f"{path}.report").read_text())
    passes = STEPS * MICRO_BATCHES
    assert report["trainable"] == result.metrics["trainable_parameters"]
    if "mean_sequence" in case.training:  # Each micro-batch is padded to its longest example.
        assert report["batches"] == [[MICRO_BATCH, max(each)] for each in report["lengths"]]
        assert any(min(each) < max(each) < SEQUENCE for each in report["lengths"])
    else:
        assert report["batches"] == [[MICRO_BATCH, SEQUENCE]] * passes
        assert report["tokens"] == case.ranks * MICRO_BATCHES * MICRO_BATCH * SEQUENCE
    assert report["attention_calls"] == passes * (2 if case.recompute == "full" else 1)
    assert report["sharding"] == [ZERO_STAGES.index(case.sharding), case.shard_group or case.ranks]
    assert report["losses"][-1] < report["losses"][0]
    assert saved_parameters(Path(f"{path}.out")) == report["trainable"]
    if "framework" not in case.training:  # DeepSpeed keeps its state in flat buffers.
        # FSDP does not shard the scales of nf4, which are 3 % of its bytes.
        assert report["weights"] == pytest.approx(result.metrics["memory_weights"], rel=0.02), path
        assert report["moments"] == result.metrics["memory_optimizer"], path


def saved_parameters(output):
    (file,) = output.glob("*.safetensors")
    tensors = load_file(file)
    assert not any("_checkpoint_wrapped_module" in name for name in tensors)
    return sum(each.numel() for each in tensors.values())


@pytest.mark.parametrize("ranks", [1, 2, 4])
def test_trl_runs_each_variant_as_planned(folder, ranks):
    cases = {name: case for name, case in CASES.items() if case.ranks == ranks}
    exports = {name: exported(folder, name, case) for name, case in cases.items()}
    torchrun = "torchrun", "--nproc_per_node", ranks, "--master_port", free_port()
    paths = [path for _, path in exports.values()]
    run(*(torchrun if ranks > 1 else ["python"]), WORKER, *paths, folder=folder)
    for name, (result, path) in exports.items():
        check_run(cases[name], result, path)


@pytest.mark.parametrize("name", ["ddp", "fsdp-lora", "zero3"])
def test_accelerate_launches(folder, name):
    """TRL's script stands for the user's, so its file loses all that Accelerate is to set."""
    result, path = exported(folder, f"script-{name}", CASES[name])
    settings = yaml.safe_load(path.read_text())
    for key in ("fsdp", "fsdp_config", "deepspeed", "env"):
        settings.pop(key, None)
    path.write_text(yaml.safe_dump(settings))
    file, *_ = pl.export(result, "accelerate", folder / f"accelerate-{name}.yaml")
    options = "--config_file", file, "--main_process_port", free_port()
    run("accelerate", "launch", *options, WORKER, path, folder=folder)
    check_run(CASES[name], result, path)


def run_trl(folder, path, *options):
    """Run the unmodified command; return the saved parameters and the tokens after each step."""
    trial = (
        "--use_cpu",
        "--max_steps",
        STEPS,
        "--logging_steps",
        "1",
        "--attn_implementation",
        "sdpa",
    )
    run("trl", "sft", "--config", path, *trial, *options, folder=folder)
    output = folder / "sft_output"
    state = json.loads((output / f"checkpoint-{STEPS}" / "trainer_state.json").read_text())
    assert all(0 < step["grad_norm"] < math.inf for step in state["log_history"])
    return saved_parameters(output), [step["num_tokens"] for step in state["log_history"]]


# The data has 200 samples of 16 tokens on average, which pack into 100 sequences of 32 tokens.
RUNS = {
    "samples": ({"samples": 200} | UNPACKED, 10),
    "packed-epochs": ({"samples": 200, "epochs": 2, "packing": True} | UNPACKED, 10),
    "half-epoch": ({"samples": 200, "epochs": 0.5} | UNPACKED, 5),
    "tokens": ({"tokens": 5000}, 8),
    "steps": ({"steps": 7}, 7),
}
"""The length of each run, and its steps at a batch of 20."""


def with_checkpoints(checkpoint, length, every):
    """Return a result whose optimal checkpoint interval lasts `every` steps."""

    def evaluate(mtbf):
        training = {"framework": "transformers", "global_batch": 20} | length
        instance = job(shape_in(checkpoint), nodes=1, **training)
        instance["clusters"][0]["mtbf"] = f"{mtbf} s"
        instance["storage_bandwidth"] = "100 GB/s"
        return pl.evaluate(instance, pipeline([2], data=1, micro_batch=10, sharding="none"))

    # The interval grows with the square root of the MTBF.
    probe = evaluate(1000)
    return evaluate(1000 * (every * probe.value / probe.metrics["checkpoint_interval"]) ** 2)


def test_trl_takes_the_planned_steps_and_saves_as_priced(folder):
    paths = {name: folder / f"run-{name}.yaml" for name in RUNS}
    for name, (length, steps) in RUNS.items():
        result = with_checkpoints(folder / "model", length, every=3)
        productive = result.metrics["duration"] * (1 - result.metrics["checkpoint_overhead"])
        assert math.ceil(round(productive / result.value, 6)) == steps
        pl.export(result, "trl", paths[name], options={"model": "model", "dataset": "data"})
    run("python", WORKER.with_name("trl_runs.py"), *paths.values(), folder=folder)

    for name, (_, steps) in RUNS.items():
        checkpoints = Path(f"{paths[name]}.out").glob("checkpoint-*")
        saved = {int(each.name.removeprefix("checkpoint-")) for each in checkpoints}
        assert saved == {*range(3, steps, 3), steps}, name  # Trainer also saves at the end.


def test_trl_starts_the_planned_processes(folder):
    _, path = exported(folder, "two-processes", CASES["ddp"])
    _, tokens = run_trl(folder, path, "--master_port", free_port())
    assert tokens[0] == 2 * MICRO_BATCHES * MICRO_BATCH * SEQUENCE


@pytest.mark.parametrize("name", ["lora", "ddp"])
def test_a_trial_runs_and_its_log_is_read(folder, name):
    case, trials = CASES[name], folder / f"trials-{name}"
    script, *_ = pl.trials(evaluated(folder / "model", case), trials, options={"model": "model"})
    log = script.with_suffix(".log")
    command = f"sh {script} --use_cpu --attn_implementation sdpa > {log} 2>&1"
    run("env", f"MASTER_PORT={free_port()}", "sh", "-c", command, folder=folder)
    (measurement,) = pl.load(pl.measured(trials).instance.data).measurements
    steps = [ast.literal_eval(x) for x in re.findall(r"\{'loss.*\}", log.read_text())]
    tokens = case.ranks * MICRO_BATCHES * MICRO_BATCH * SEQUENCE
    assert [x["num_input_tokens_seen"] for x in steps] == [tokens * n for n in range(1, 13)]
    times = [b - a for a, b in pairwise(float(x["train_runtime"]) for x in steps[5:])]
    assert measurement.step_time == pytest.approx(statistics.median(times), rel=1e-4)


def test_trl_trains_smollm2(tmp_path, record_figures):
    checkpoint = snapshot_download(PUBLISHED, allow_patterns=["*.json", "*.txt", "*.safetensors"])
    write_texts(tmp_path / "data", topics.values())
    result = pl.train(checkpoint, "H100:1", batch=2, sequence=64, lora=16).result
    pl.export(result, "trl", tmp_path / "sft.yaml", options={"dataset": "data"})
    trained, tokens = run_trl(tmp_path, "sft.yaml")
    predicted = int(result.metrics["trainable_parameters"])
    assert trained == predicted
    assert tokens == [128, 256, 384]
    record_figures(predicted=predicted, trained=trained, planned_tokens=128, tokens=int(tokens[0]))


def test_packing_fills_the_planned_sequences(folder):
    """Log-normal lengths with a median of 400 tokens stand for conversations."""
    strategy = yaml.safe_load(exported(folder, "fill", CASES["full"])[1].read_text())[
        "packing_strategy"
    ]
    draw = random.Random(0)
    examples = [[0] * math.ceil(draw.lognormvariate(6, 1)) for _ in range(3000)]
    rows = pack_dataset(Dataset.from_dict({"input_ids": examples}), 2048, strategy)
    assert sum(map(len, rows["input_ids"])) > 0.99 * 2048 * len(rows)


MODELS = TINY_MODELS | {
    "gemma4": TINY_MODELS["gemma3"]
    | {"model_type": "gemma4_text", "hidden_size_per_layer_input": 0}
    | {"layer_types": ["sliding_attention", "full_attention"] * 2},
}
MODELS |= {
    f"{name}-vision": {"model_type": name, "text_config": TINY_MODELS[name]}
    for name in ("gemma3", "llama4", "qwen2_vl", "qwen2_5_vl", "qwen3_vl", "qwen3_5")
}


@pytest.mark.filterwarnings("ignore:fan_in_fan_out")  # PEFT sets it for GPT-2.
@pytest.mark.filterwarnings("ignore:Model has `tie_word_embeddings")  # Copies are planned.
@pytest.mark.parametrize("name", MODELS)
def test_peft_counts_our_parameters(name, tmp_path):
    (tmp_path / "config.json").write_text(json.dumps(MODELS[name]))
    settings = copy.deepcopy(MODELS[name])
    kind = settings.pop("model_type")
    kind = {"kimi_k2": "deepseek_v3", "mimo": "qwen2"}.get(kind, kind)
    config = transformers.AutoConfig.for_model(kind, **settings)
    build = transformers.AutoModel if "_vl" in name else transformers.AutoModelForCausalLM
    if name.endswith("-vision"):
        build = transformers.AutoModelForImageTextToText
    tables = {} if "_vl" in name else TABLES  # `AutoModel` has no output layer.
    for targets in ({}, {"targets": ["q", "v"]}, {"targets": ["o", "up"]} | tables):
        result = evaluated(tmp_path, Case(1, "none", {"adapter": {"rank": 4} | targets}))
        (path,) = pl.export(result, "trl", tmp_path / "sft.yaml", options={"model": name})
        file = yaml.safe_load(path.read_text())
        lora = peft.LoraConfig(
            r=file["lora_r"],
            target_modules=file["lora_target_modules"],
            modules_to_save=file.get("lora_modules_to_save"),
        )
        with torch.device("meta"):
            model = build.from_config(config, attn_implementation="eager")
            trainable, _ = peft.get_peft_model(model, lora).get_nb_trainable_parameters()
        assert trainable == result.metrics["trainable_parameters"]
    support = {"flash_attention_2": "flash_attn", "flex_attention": "flex_attn", "sdpa": "sdpa"}
    assert getattr(model, f"_supports_{support[file['attn_implementation']]}")
