"""Each launch format writes, refuses or notes every setting, or it is listed here with a reason."""

import functools
import json
import re
from typing import NamedTuple

import pytest
from fork_plans import FOR_DEEPSPEED
from launch_plans import job, pipeline

import planner as pl
from planner.formats import formats
from planner.models.base.errors import CapabilityError, InputError
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.fields import Fields, Limits, Model, Training
from planner.models.heterogeneous_training.input.machines import Cluster

OTHER_VALUES = {
    "mean_sequence": 100,
    "sequence_variation": 0.2,
    "packing": True,
    "preference": "dpo",
    "frozen_encoder": 4e8,
    "pad": True,
    "parameter_bytes": 4,
    "gradient_bytes": 2,
    "optimizer_bytes": 8,
    "sequence_parallel": False,
    "flash_attention": False,
    "overlap_gradients": True,
    "collectives": "best",
    "precision": "mxfp8",
    "framework": "other",
    "overlap_tensor": True,
    "overlap_experts": True,
    "dispatcher": "deepep",
    "expert_load": 2,
    "cuda_graphs": "full",
    "recompute_modules": ["layernorm"],
    "loss_chunks": 4,
    "as_exported": False,
    "outer_sharding": False,
    "megatron_fsdp_margin": 0.2,
    "native_loss": False,
    "adapter": {"rank": 8},
    "frozen_precision": "nf4",
    "optimizer": "muon",
    "master_weights": False,
    "fused_optimizer": False,
    "loss": "full",
    "kernels": "eager",
    "offload": "optimizer",
    "offload_weights": True,
    "quantised_experts": True,
    "sharded_loading": True,
    "loss_scaling": True,
    "gpu_loading": "fp32",
    "wide_adapters": True,
    "wide_frozen_weights": True,
    "fsdp2_widens_frozen": True,
    "wide_moments": True,
    "reduce_bucket_size": "auto",
    "live_parameters": 2 * 10**9,
    "fused_deltanet": False,
    "efficient_attention": True,
    "fsdp_version": 1,
    "fsdp_wrap": False,
    "sync_each_batch": False,
}
RUN_VALUES = {"global_batch": 128, "tokens": 1e9, "samples": 5e4, "epochs": 2, "steps": 700}
FAILURE_VALUES = {"mtbf": "100 h", "storage_bandwidth": "20 GB/s"}
"""Together they give a checkpoint interval."""

NO_SETTING = {
    "restricts the search, and the plan shows its effect": (
        "search limits memory_share reserved stock_deepep deepep_groups head_limit "
        "attention_by_gpu chosen_expert_load constraints"
    ),
    "describes the hardware, or corrects its prediction": (
        "clusters links nodes gpus_per_node nodes_per_domain gpu nics switches calibration speed "
        "hosts price sailor_network measurements"
    ),
    "is part of the checkpoint, which Trainer loads whole": "vision_encoder",
    "stands for a model that the user's own arguments describe": "profiles",
    "has no effect on a training plan, and gets a warning": "step_time prompt output",
    "asks a question that has no launch file": "scattered graph",
    "names or holds other fields": (
        "problem schema_version name description source units training model architecture"
    ),
}
"""The other fields of an instance, by the reason why no training program has a setting for them."""

EVERYWHERE = {
    "wide_adapters": "the export says that TRL casts them, which needs less memory",
    "wide_frozen_weights": "applies only to LoRA in Trainer, where the export writes `dtype`",
    "gpu_loading": "describes LLaMA-Factory; the exports load the model on the host",
    "fsdp2_widens_frozen": "describes the installed packages",
    "wide_moments": "applies only to 16-bit weights, where the export writes `optim`",
    "efficient_attention": "applies only without `flash_attention`",
    "fsdp_version": "priced only for Trainer's FSDP, where the export notes it",
    "fsdp_wrap": "priced only for Trainer's FSDP, where the export notes it",
    "sync_each_batch": "priced only for Trainer's FSDP, where the export writes it",
    "fused_deltanet": "describes the installed packages",
    "loss_scaling": "restricts the search alone",
    "expert_load": "limits the memory; only Megatron-LM's full CUDA graphs have buffers for it",
    "sequence_variation": "describes the data",
    "packing": "without `mean_sequence`, sequences are full anyway",
    "megatron_fsdp_margin": "changes the prices alone",
    "pad": "the file has the padded global batch",
    "collectives": "a plan that uses a hierarchical reduction is refused",
}
NOT_DEEPSPEED = dict.fromkeys(
    ("reduce_bucket_size", "live_parameters"), "priced only for DeepSpeed"
)
NOT_TORCHTITAN = (
    EVERYWHERE
    | NOT_DEEPSPEED
    | {
        "framework": "the export is the choice of a framework",
        "loss_chunks": "priced only for TorchTitan",
        "as_exported": "changes the prices alone",
    }
)
TORCHTITAN = (
    EVERYWHERE
    | NOT_DEEPSPEED
    | {
        "outer_sharding": "priced only for Megatron-FSDP",
        "native_loss": "priced only for Megatron-LM",
        "flash_attention": "always on; the export says that the plan has time and memory to spare",
        "overlap_gradients": "FSDP2 always overlaps, as priced",
        "overlap_experts": "TorchTitan cannot, as priced",
    }
)
DENSE_ONLY = NOT_TORCHTITAN | {
    "outer_sharding": "FSDP is refused",
    "overlap_experts": "models with experts are refused",
    "dispatcher": "models with experts are refused",
}
TRAINER = EVERYWHERE | {
    "sharded_loading": "refused where it matters: for quantised weights under FSDP2",
    "sequence_parallel": "there is no tensor parallelism",
    "overlap_experts": "there is no expert parallelism",
    "as_exported": NOT_TORCHTITAN["as_exported"],
    "outer_sharding": TORCHTITAN["outer_sharding"],
}
TRAINER_FORMATS = ("trl", "accelerate", "deepspeed")
FOR_TRAINER = {"gradient_bytes": 4, "kernels": "fused"}
"""Its defaults are the other values of the other frameworks."""
NOT_LAUNCH_FORMATS = (
    "chrome-trace gantt-csv gantt-svg settings-csv lp mps flow-splitting rank-placement "
    "hostfile slurm-hostfile rank-table nccl-groups"
)
"""Tables, plots, models and lists of ranks, which configure no training program."""
WITHOUT_SETTING = {
    ("trl", "sft.yaml"): TRAINER,
    ("accelerate", "launch.yaml"): TRAINER,
    ("deepspeed", "zero.json"): TRAINER,
    ("megatron", "start.sh"): NOT_TORCHTITAN,
    ("sbatch", "job.sbatch"): NOT_TORCHTITAN,
    ("torchtitan", "recipe.py"): TORCHTITAN | {"framework": NOT_TORCHTITAN["framework"]},
    ("flagscale", "config.yaml"): DENSE_ONLY | {"flash_attention": "Transformer Engine chooses"},
    ("holmes", "clusters.json"): DENSE_ONLY,
    ("deepspeed-pipeline", "config.json"): DENSE_ONLY,
    ("galvatron", "strategy.json"): DENSE_ONLY
    | dict.fromkeys(
        ("gradient_bytes", "sequence_parallel", "overlap_gradients", "flash_attention"),
        "a strategy holds only the degrees and the recomputation of each layer",
    ),
}

RUN_SETTINGS = {"tokens", "samples", "epochs", "steps", *FAILURE_VALUES}
IN_SCRIPT = {"adapter", "frozen_precision", "fused_optimizer", "mean_sequence"}
IN_SCRIPT |= {"flash_attention", "kernels", "loss", *RUN_SETTINGS}
ONLY_NOTED = {
    "sft.yaml": set(),
    "launch.yaml": IN_SCRIPT,
    "zero.json": IN_SCRIPT,
    "recipe.py": {"epochs", *FAILURE_VALUES},
}
"""The settings that an export must name in a note; for other files, `RUN_SETTINGS`."""

MODEL_VALUES = {
    "llama-2-7b": {
        "layers": 16,
        "hidden": 2048,
        "heads": 16,
        "sequence": 2048,
        "vocabulary": 64000,
        "key_value_heads": 8,
        "feed_forward": 8192,
        "gated": False,
        "tied": True,
        "positions": 4096,
        "head_size": 64,
        "window": 1024,
        "prediction_layers": 1,
        "attention_gate": True,
        "fused_projections": True,
        "model_type": "gemma2",
        "settings": {"qk_norm": "head"},
    },
    "gemma-3-4b": {
        "chunked": True,
        "full_attention_every": 2,
        "full_head_size": 128,
        "full_key_value_heads": 2,
        "full_keys_as_values": True,
    },
    "deepseek-v3.2": {
        "experts": 128,
        "experts_per_token": 4,
        "expert_feed_forward": 1024,
        "shared_feed_forward": 4096,
        "expert_groups": 4,
        "expert_latent": 1024,
        "dense_layers": [0],
        "query_rank": 768,
        "key_value_rank": 256,
        "rope_size": 32,
        "value_size": 64,
        "index_heads": 32,
        "index_head_size": 256,
        "index_tokens": 1024,
    },
    "qwen3-next-80b": {
        "linear_key_heads": 8,
        "linear_key_size": 64,
        "linear_value_heads": 16,
        "linear_value_size": 64,
    },
    "nemotron-3-nano": {
        "blocks": "ME*E" * 13,
        "mamba_heads": 32,
        "mamba_head_size": 32,
        "mamba_groups": 4,
        "mamba_state_size": 64,
    },
}
"""Another value for each field of `model`, by a model in which it has an effect."""
WITHOUT_MODEL = {"launch.yaml", "zero.json", "flags.txt", "strategy.json"}
"""The files that leave the model to the user's own script or recipe."""


class Export(NamedTuple):
    files: list[str] | None
    """Without their comments; `None` if the job is refused."""
    notes: list[str]


@functools.cache
def evaluated(instance, plan):
    """Evaluate a job and a plan, both as JSON, once for all formats; `None` if it is invalid."""
    try:
        return pl.evaluate(json.loads(instance), json.loads(plan))
    except InputError:
        return None


def question(format, option, settings):
    """Return an instance with these settings, and a plan on which `option` can have an effect."""
    framework = "torchtitan" if format == "torchtitan" else "megatron"
    model, plan = "llama-2-7b", pipeline([16, 16], 2, data=2, sharding="optimizer")
    runs_megatron = format in ("megatron", "sbatch")
    if (runs_megatron or format == "torchtitan") and option in ("dispatcher", "overlap_experts"):
        model, plan = "qwen3-30b", pipeline([48], data=2, expert=2, sharding="gradients")
    elif runs_megatron and option == "outer_sharding":
        plan = pipeline([32], 2, data=4, sharding="parameters", shard_group=2)
    elif format == "torchtitan":
        plan |= {"sharding": "gradients"}
    elif format in TRAINER_FORMATS:
        sharding = "parameters" if option in ("offload_weights", "live_parameters") else "gradients"
        framework, plan = "deepspeed", pipeline([32], data=2, sharding=sharding)

    training = {name: value for name, value in settings.items() if name not in FAILURE_VALUES}
    instance = job(model, **{"framework": framework} | training)
    if option in FAILURE_VALUES:
        instance["clusters"][0]["mtbf"] = settings.get("mtbf", "1000 h")
        instance["storage_bandwidth"] = settings.get("storage_bandwidth", "2 GB/s")
    return instance, plan


def exported(result, format, path, caplog):
    if result is None:
        return Export(None, [])
    assert not result.violations

    caplog.clear()
    try:
        paths = pl.export(result, format, path)
    except CapabilityError:
        return Export(None, [])
    return Export([re.sub(r"(?m)^#.*\n", "", each.read_text()) for each in paths], caplog.messages)


def test_every_field_has_a_test_value_or_a_reason():
    fields = set()
    for record in (Fields, Training, Job, Limits, Cluster, Model):
        fields |= record.model_fields.keys()
    tested = OTHER_VALUES | RUN_VALUES | FAILURE_VALUES
    for values in MODEL_VALUES.values():
        tested |= values
    assert sorted(fields) == sorted([*tested, *" ".join(NO_SETTING.values()).split()])


def test_every_format_that_starts_a_job_is_tested():
    exports = [each for each in formats() if each.write]
    names = {each.name for each in exports if "heterogeneous_training" in each.problems}
    assert names - set(NOT_LAUNCH_FORMATS.split()) == {format for format, _ in WITHOUT_SETTING}


@pytest.mark.exhaustive
@pytest.mark.parametrize(("format", "name"), WITHOUT_SETTING)
def test_a_setting_is_written_refused_or_noted(format, name, tmp_path, caplog):
    values = OTHER_VALUES | RUN_VALUES | FAILURE_VALUES
    if format in TRAINER_FORMATS:
        values |= FOR_TRAINER
    # DeepSpeed's pipeline refuses two defaults, and takes their other values.
    needed = FOR_DEEPSPEED if format == "deepspeed-pipeline" else {}

    @functools.cache
    def export_of(instance, plan):
        return exported(evaluated(instance, plan), format, tmp_path / name, caplog)

    unwritten, unmentioned = set(), set()
    for option, value in values.items():
        usual = {name: each for name, each in needed.items() if name != option}
        if format in TRAINER_FORMATS and option == "frozen_precision":
            usual["adapter"] = OTHER_VALUES["adapter"]
        before = export_of(*map(json.dumps, question(format, option, usual)))
        after = export_of(*map(json.dumps, question(format, option, usual | {option: value})))
        assert (before.files is None) == (option in needed)
        if after.files == before.files:
            unwritten.add(option)
        if after == before:
            unmentioned.add(option)

    noted = ONLY_NOTED.get(name, RUN_SETTINGS)
    assert unwritten == WITHOUT_SETTING[format, name].keys() | noted
    assert not noted & unmentioned


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("format", "name"), [each for each in WITHOUT_SETTING if each[1] not in WITHOUT_MODEL]
)
def test_a_priced_field_of_the_model_is_written_refused_or_noted(format, name, tmp_path, caplog):
    def priced_and_exported(model):
        instance, plan = question(format, None, FOR_DEEPSPEED if "pipeline" in format else {})
        instance["model"] = {"sequence": 4096} | model
        layers = model.get("layers") or Transformer.named(model["architecture"]).layers
        plan["stages"] = [plan["stages"][0] | {"layers": layers, "tensor": 1}]
        result = evaluated(json.dumps(instance), json.dumps(plan))
        assert result is not None or format == "trl"  # Some models are invalid for Trainer.
        prices = None if result is None else (result.value, result.metrics["peak_memory"])
        return prices, exported(result, format, tmp_path / name, caplog)

    dropped = set()
    for architecture, values in MODEL_VALUES.items():
        usual_prices, usual_export = priced_and_exported({"architecture": architecture})
        if usual_export.files is None:
            assert architecture != "llama-2-7b"
            continue
        for field, value in values.items():
            prices, export = priced_and_exported({"architecture": architecture, field: value})
            if prices != usual_prices and export == usual_export:
                dropped.add(field)

    assert not dropped
