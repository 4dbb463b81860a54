"""Every option of a job reaches each launch file, is refused by it, or is listed with a reason."""

import functools
import json
import re

import pytest
from fork_plans import FOR_DEEPSPEED
from launch_plans import job, pipeline

import planner as pl
from planner.models.base.errors import CapabilityError, InputError
from planner.models.descriptions.job import Recipe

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
    "family_activations": False,
    "indexer_scores": False,
    "traced_layers": False,
    "held_buffers": False,
    "even_shards": False,
    "loss_scaling": True,
    "reduction_queue": False,
    "paired_passes": False,
    "zero3_buckets": False,
    "wide_adapters": True,
    "fused_deltanet": False,
    "efficient_attention": True,
}

EVERYWHERE = {
    "wide_adapters": "the export says that TRL casts them, which needs less memory",
    "efficient_attention": "applies only without `flash_attention`",
    "fused_deltanet": "describes the installed packages",
    "family_activations": "changes the prices alone",
    "indexer_scores": "changes the prices alone",
    "traced_layers": "changes the prices alone",
    "held_buffers": "changes the prices alone",
    "even_shards": "restricts the search alone",
    "loss_scaling": "restricts the search alone",
    "expert_load": "limits the memory; only Megatron-LM's full CUDA graphs have buffers for it",
    "reduction_queue": "changes the prices alone",
    "paired_passes": "changes the prices alone",
    "zero3_buckets": "changes the prices alone",
    "sequence_variation": "describes the data",
    "packing": "without `mean_sequence`, sequences are full anyway",
    "megatron_fsdp_margin": "changes the prices alone",
    "pad": "the file has the padded global batch",
    "collectives": "a plan that uses a hierarchical reduction is refused",
}
NOT_TORCHTITAN = EVERYWHERE | {
    "framework": "the export is the choice of a framework",
    "loss_chunks": "priced only for TorchTitan",
    "as_exported": "changes the prices alone",
}
TORCHTITAN = EVERYWHERE | {
    "outer_sharding": "priced only for Megatron-FSDP",
    "native_loss": "priced only for Megatron-LM",
    "flash_attention": "always on; the export says that the plan has time and memory to spare",
    "overlap_gradients": "FSDP2 always overlaps, as priced",
    "overlap_experts": "TorchTitan cannot, as priced",
}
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
FOR_TRAINER = {"gradient_bytes": 4, "kernels": "fused"}
"""Its defaults are the other values of the other frameworks."""
WITHOUT_SETTING = {
    ("trl", "sft.yaml"): TRAINER,
    ("megatron", "start.sh"): NOT_TORCHTITAN,
    ("torchtitan", "recipe.py"): TORCHTITAN | {"framework": NOT_TORCHTITAN["framework"]},
    ("torchtitan", "flags.txt"): TORCHTITAN
    | dict.fromkeys(("as_exported", "loss_chunks"), "those of the user's base recipe apply"),
    ("flagscale", "config.yaml"): DENSE_ONLY | {"flash_attention": "Transformer Engine chooses"},
    ("holmes", "clusters.json"): DENSE_ONLY,
    ("deepspeed-pipeline", "config.json"): DENSE_ONLY,
    ("galvatron", "strategy.json"): DENSE_ONLY
    | dict.fromkeys(
        ("gradient_bytes", "sequence_parallel", "overlap_gradients", "flash_attention"),
        "a strategy holds only the degrees and the recomputation of each layer",
    ),
}


@functools.cache
def evaluated(instance, plan):
    """Evaluate a job and a plan, both as JSON, once for all formats; `None` if it is invalid."""
    try:
        return pl.evaluate(json.loads(instance), json.loads(plan))
    except InputError:
        return None


def exported(format, path, option, **options):
    """Return the files without their comments, or `None` if the export refuses the job."""
    framework = "torchtitan" if format == "torchtitan" else "megatron"
    model, plan = "llama-2-7b", pipeline([16, 16], 2, data=2, sharding="optimizer")
    if format in ("megatron", "torchtitan") and option in ("dispatcher", "overlap_experts"):
        model, plan = "qwen3-30b", pipeline([48], data=2, expert=2, sharding="gradients")
    elif format == "megatron" and option == "outer_sharding":
        plan = pipeline([32], 2, data=4, sharding="parameters", shard_group=2)
    elif format == "torchtitan":
        plan |= {"sharding": "gradients"}
    elif format == "trl":
        sharding = "parameters" if option == "offload_weights" else "gradients"
        framework, plan = "deepspeed", pipeline([32], data=2, sharding=sharding)
    instance = job(model, **{"framework": framework} | options)
    result = evaluated(json.dumps(instance), json.dumps(plan))
    if result is None:
        return None
    assert not result.violations
    try:
        paths = pl.export(result, format, path)
    except CapabilityError:
        return None
    return [re.sub(r"(?m)^#.*\n", "", each.read_text()) for each in paths]


def test_the_table_of_test_values_covers_every_recipe_option():
    assert OTHER_VALUES.keys() == Recipe.model_fields.keys()


@pytest.mark.exhaustive
@pytest.mark.parametrize(("format", "name"), WITHOUT_SETTING)
def test_an_option_changes_the_file_or_is_refused(format, name, tmp_path):
    ignored = set()
    # DeepSpeed's pipeline refuses two defaults, and takes their other values.
    needed = FOR_DEEPSPEED if format == "deepspeed-pipeline" else {}
    for option, value in (OTHER_VALUES | (FOR_TRAINER if format == "trl" else {})).items():
        usual = {name: each for name, each in needed.items() if name != option}
        if (format, option) == ("trl", "frozen_precision"):
            usual["adapter"] = OTHER_VALUES["adapter"]
        before = exported(format, tmp_path / name, option, **usual)
        assert (before is None) == (option in needed)
        if exported(format, tmp_path / name, option, **usual | {option: value}) == before:
            ignored.add(option)
    assert ignored == WITHOUT_SETTING[format, name].keys()
