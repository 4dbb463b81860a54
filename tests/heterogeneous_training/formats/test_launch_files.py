"""What the files for Megatron-LM and TorchTitan say; `tests/peers` gives them to the programs."""

import ast
import json
import os
import shlex
import subprocess

import pytest
import yaml
from launch_plans import job, pipeline

import planner as pl

LLAMA = job("llama-3-8b")
LAYER = {"count": 32, "forward": "1 ms", "backward": "2 ms", "parameters": 1e6}
PROFILED = LLAMA | {
    "model": None,
    "profiles": [{"gpu": LLAMA["clusters"][0]["name"], "tensor": 2, "layers": [LAYER]}],
    "search": {"sharded_optimizer": True},
}
TWO_STAGES = pipeline([17, 15], 2, data=2, sharding="optimizer")


@pytest.fixture
def export(tmp_path):
    """Return a function that evaluates a plan and returns the text of its first exported file."""

    def text(instance, plan, format, name="out.txt", changes=()):
        result = pl.evaluate(instance, plan, overrides=changes)
        assert not result.violations
        return pl.export(result, format, tmp_path / name)[0].read_text()

    return text


def flags(line):
    """Return the words after each flag, as one text."""
    found = {}
    for word in shlex.split(line):
        if word.startswith("--"):
            values = found[word[2:]] = []
        else:
            values.append(word)
    return {name: " ".join(values) for name, values in found.items()}


def test_the_megatron_export_has_the_architecture_flags_of_deepseek_v3(export, caplog):
    """The shape is that of section 4.2 of the DeepSeek-V3 report (arXiv 2412.19437)."""
    model = {"architecture": "deepseek-v3", "prediction_layers": 1}
    software = {"precision": "fp8", "dispatcher": "deepep", "overlap_experts": True}
    instance = job(model, gradient_bytes=2, optimizer_bytes=8, **software)
    plan = pipeline([1, 60], 2, data=8, context=2, expert=32, interleave=2, sharding="optimizer")
    expected = {
        "hidden-size": "7168",
        "num-attention-heads": "128",
        "q-lora-rank": "1536",
        "kv-lora-rank": "512",
        "qk-head-dim": "128",
        "qk-pos-emb-head-dim": "64",
        "num-experts": "256",
        "moe-router-topk": "8",
        "moe-ffn-hidden-size": "2048",
        "moe-shared-expert-intermediate-size": "2048",
        "moe-layer-freq": "[0]*3+[1]*58",
        "mtp-num-layers": "1",
        "pipeline-model-parallel-layout": "Et*0|t*30|t*1|t*30,m*1,L",
        "seq-length": "4096",
        "context-parallel-size": "2",
        "expert-model-parallel-size": "32",
        "expert-tensor-parallel-size": "1",
        "moe-flex-dispatcher-backend": "deepep",
        "overlap-moe-expert-parallel-comm": "",
        "bf16": "",
        "fp8-recipe": "tensorwise",
        "grad-reduce-in-bf16": "",
        "exp-avg-sq-dtype": "bf16",
        "hidden-dropout": "0.0",
    }
    assert flags(export(instance, plan, "megatron")).items() >= expected.items()
    assert "Megatron-LM 0.21. Set CUDA_DEVICE_MAX_CONNECTIONS=32" in caplog.text


@pytest.mark.parametrize(
    ("name", "plan", "expected"),
    [
        (
            "llama-3-8b",
            pipeline([32], data=16, sharding="gradients", shard_group=8),
            {
                "data-parallel-sharding-strategy": "optim_grads",
                "num-distributed-optimizer-instances": "2",
                "megatron-fsdp-main-grads-dtype": "fp32",
                "num-query-groups": "8",
                "grad-reduce-in-bf16": None,
            },
        ),
        (
            "gpt2",
            pipeline([12], 2, "selective"),
            {
                "normalization": "LayerNorm",
                "position-embedding-type": "learned_absolute",
                "padded-vocab-size": "50272",
                "recompute-modules": "core_attn",
                "swiglu": None,
                "disable-bias-linear": None,
                "untie-embeddings-and-output-weights": None,
            },
        ),
        (
            {"architecture": "gpt-oss-20b", "settings": {"attention_sinks": False}},
            pipeline([24], context=2),
            {
                "window-size": "127,0",
                "window-attn-skip-freq": "2",
                "cp-comm-type": " ".join(["all_gather p2p"] * 12),
            },
        ),
        (
            {"architecture": "nemotron-3-nano", "layers": 6},
            pipeline([2, 4]),
            {"hybrid-layer-pattern": "ME|MEM*", "pipeline-model-parallel-layout": None},
        ),
    ],
)
def test_megatrons_arguments_follow_the_plan(export, name, plan, expected):
    found = flags(export(job(name), plan, "megatron"))
    assert {name: found.get(name) for name in expected} == expected


def test_the_script_starts_torchrun_with_the_same_arguments(export, tmp_path):
    plan = pipeline([17, 15], 2, data=2, sharding="optimizer")
    plan["stages"][1]["hosts"] = [{"cluster": "a", "first_gpu": 12}]
    export(LLAMA, plan, "megatron", "start.sh")
    torchrun = tmp_path / "torchrun"
    torchrun.write_text(
        '#!/bin/sh\nprintf "%s\\n" "$CUDA_DEVICE_MAX_CONNECTIONS" "$CUDA_VISIBLE_DEVICES" "$@"\n'
    )
    torchrun.chmod(0o755)

    def start(node_rank, *words):
        variables = {"PATH": f"{tmp_path}{os.pathsep}{os.defpath}", "NODE_RANK": node_rank}
        variables |= {"MASTER_ADDR": "head", "SKIP_NODE_CHECK": "1"}
        command = ["sh", tmp_path / "start.sh", *words]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    assert start("1", "--data-path", "my data").stdout.splitlines() == [
        "1",
        "4,5,6,7",
        *shlex.split("--nnodes 2 --node-rank 1 --nproc-per-node 4"),
        *shlex.split("--master-addr head --master-port 29500 pretrain_gpt.py"),
        *shlex.split(export(LLAMA, plan, "megatron")),
        "--data-path",
        "my data",
    ]
    assert "--mock-data" in start("0").stdout
    assert "Set NODE_RANK" in start("2").stderr


def test_torchtitans_recipe_follows_a_plan_for_megatron(export, caplog):
    changes = "training.sequence_parallel=false", "training.optimizer_bytes=8"
    expected = (
        "SEQUENCE = 4096",
        "disable_accelerator_graphs=True",
        '"enable_sequence_parallel": False',
        '"data_parallel_shard_degree": 2',
        'moment_dtype="bfloat16"',
    )
    text = export(LLAMA, TWO_STAGES, "torchtitan", "recipe.py", changes)
    assert [each for each in expected if each not in text] == []
    assert "predicted for `megatron`" in caplog.text


@pytest.mark.parametrize(
    ("changes", "builder"),
    [((), "Llama3Model.Config("), (["model.feed_forward=8192"], "hidden_dim=8192")],
)
def test_torchtitans_recipe_has_the_planned_model(export, changes, builder):
    plan = pipeline([17, 15], 2, data=8, sharding="parameters", shard_group=4, micro_batch=2)
    text = export(job("llama-3-8b", framework="torchtitan"), plan, "torchtitan", "r.py", changes)
    assert text.startswith("# A recipe for TorchTitan 0.5 and a world size of 32")
    assert builder in text
    constants = {
        x.targets[0].id: x.value for x in ast.parse(text).body if isinstance(x, ast.Assign)
    }
    parallelism = ast.literal_eval(constants["PARALLELISM"])
    parts = parallelism.pop("pipeline_parallel_module_fqns_per_model_part")
    assert [len(part) for part in parts] == [1 + 17, 15 + 2]
    assert parallelism == {
        "tensor_parallel_degree": 2,
        "data_parallel_shard_degree": 4,
        "data_parallel_replicate_degree": 2,
        "pipeline_parallel_degree": 2,
        "context_parallel_degree": 1,
        "expert_parallel_degree": 1,
        "enable_sequence_parallel": True,
        "fsdp_reshard_after_forward": "always",
        "pipeline_parallel_schedule": "1F1B",
        "num_pp_microbatches": 4,
    }


@pytest.mark.parametrize(
    ("changes", "format", "name", "words"),
    [
        (["model.tied=true"], "torchtitan", "out.py", "`model.tied`.*framework=torchtitan"),
        (
            ["model.gated=false"],
            "torchtitan",
            "out.py",
            "without a gate; plan with",
        ),
        (["training.precision=fp8"], "torchtitan", "out.py", "only `mxfp8` and `nvfp4`"),
        (["training.optimizer_bytes=6"], "megatron", "out.txt", "optimizer_bytes=12"),
        (["model.window=512", "model.chunked=true"], "megatron", "out.txt", "chunked attention"),
        (["training.gradient_bytes=2"], "holmes", "out.json", "gradient_bytes=4"),
        (["training.precision=fp8"], "flagscale", "out.yaml", "precision=bf16"),
    ],
)
def test_a_refused_export_writes_no_file(export, tmp_path, changes, format, name, words):
    with pytest.raises(pl.CapabilityError, match=words):
        export(LLAMA, TWO_STAGES, format, name, changes)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("name", ["torchtitan.py", "plan.1.py", "flags.txt"])
def test_a_recipe_that_cannot_be_imported_says_so(export, name):
    assert "# Rename the file to `recipe.py`" in export(LLAMA, TWO_STAGES, "torchtitan", name)


@pytest.mark.exhaustive
def test_torchtitan_needs_a_micro_batch_per_stage():
    instance = job("llama-3-8b", nodes=1, global_batch=2, framework="torchtitan")
    (violation,) = pl.evaluate(instance, pipeline([8] * 4)).violations
    assert "as many micro-batches as stages" in violation.where
    statuses = [pl.solve(instance | {"search": {"pipeline": stages}}).status for stages in (2, 4)]
    assert statuses == ["optimal", "infeasible"]


def test_a_refusal_names_all_that_the_next_plan_must_avoid(export):
    with pytest.raises(pl.CapabilityError) as refusal:
        export(LLAMA, pipeline([16, 16], interleave=2), "galvatron")
    what, _, command = str(refusal.value).partition("; solve with ")
    assert what.endswith("cannot express an interleaved schedule")
    assert set(shlex.split(command.strip("`"))[1::2]) == {
        "search.interleave=1",
        "search.recompute=[none,full]",
        "search.context=1",
        "search.sharding=optimizer",
    }


def test_a_profiled_plan_with_an_unsupported_setting_exports_with_a_warning(export, caplog):
    line = export(PROFILED, TWO_STAGES, "megatron", changes=["training.optimizer_bytes=6"])
    assert flags(line)["tensor-model-parallel-size"] == "2"
    assert "Time and memory will differ" in caplog.text


def test_other_targets_get_sequence_and_precision(export):
    plan = pipeline([16, 16], 2, data=2, sharding="optimizer")
    config = yaml.safe_load(export(LLAMA, plan, "flagscale", changes=["training.gradient_bytes=2"]))
    assert config["model"]["seq_length"] == 4096
    assert config["system"]["bf16"] is config["system"]["grad_reduce_in_bf16"] is True
    config = json.loads(export(PROFILED, plan, "deepspeed-pipeline"))
    assert config["data_types"] == {"grad_accum_dtype": "fp32"}
    # Only the data degree has to divide Galvatron's batch.
    strategy = json.loads(export(LLAMA, plan, "galvatron", changes=["training.global_batch=6"]))
    assert (strategy["global_bsz"], strategy["default_dp_type"]) == (6, "zero2")


def test_the_rank_table_and_groups_cover_context_and_expert_parallelism(export):
    plan = pipeline([32], 2, data=4, context=2, expert=4, expert_tensor=2)
    ranks = json.loads(export(job("mixtral-8x7b"), plan, "rank-table"))["ranks"]
    assert len(ranks) == 16
    for x in ranks:
        assert x["rank"] == x["tensor_rank"] + 2 * (x["context_rank"] + 2 * x["replica"])
        assert x["rank"] % 8 == x["expert_tensor_rank"] + 2 * x["expert_rank"]
    groups = yaml.safe_load(export(job("mixtral-8x7b"), plan, "nccl-groups"))
    assert [groups[name]["net_name"] for name in ("cp", "ep", "ep_dp")] == ["IB"] * 3
