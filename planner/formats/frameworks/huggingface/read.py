"""Reads the YAML files and command lines of the programs that configure Hugging Face's Trainer.

These are TRL, Axolotl, LLaMA-Factory, ms-swift, and a user's own program (called "Trainer"):

    model_name_or_path: Qwen/Qwen2.5-7B
    per_device_train_batch_size: 2
    gradient_checkpointing: true
    deepspeed: ds_z3_config.json

The programs have different names for one thing, so settings are looked up by their *role*, such as
`micro_batch`; `settings.roles` has those that the program knows. `read` collects the fields of the
job and the layout, with a remark for each assumption and each setting that the cost model ignores.
"""

import re
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from planner.formats.frameworks.configuration import (
    Configuration,
    RemarkKind,
    Supplied,
)
from planner.formats.frameworks.huggingface.adapter import read_adapter
from planner.formats.frameworks.huggingface.backend_edits import is_refused
from planner.formats.frameworks.huggingface.data import data_fields
from planner.formats.frameworks.huggingface.flags import restyled
from planner.formats.frameworks.huggingface.load import load_settings
from planner.formats.frameworks.huggingface.offloading import (
    OFFLOAD_DEVICE,
    OLDER_OFFLOAD,
    lighter_jobs,
    needs_host_optimizer,
)
from planner.formats.frameworks.huggingface.own_doubts import remark_on_code
from planner.formats.frameworks.huggingface.processes import process_fields
from planner.formats.frameworks.huggingface.read_sharding import (
    alternative_jobs,
    deepspeed_fields,
    fallback_jobs,
    fsdp_fields,
    has_master_weights,
    read_shard_group,
    read_sharding,
    shards_within_nodes,
    would_gain_master_weights,
    would_lose_master_weights,
)
from planner.formats.frameworks.huggingface.remarks import (
    refuse_narrow_state_on_host,
    remark_on_keys,
)
from planner.formats.frameworks.huggingface.settings import PREQUANTISED, Settings
from planner.formats.frameworks.huggingface.spelling import Speller
from planner.formats.frameworks.huggingface.trl_loss import (
    holds_full_logits,
    may_refuse_liger,
    remark_on_loss,
)
from planner.formats.frameworks.megatron.model import has_sinks
from planner.models.costs.activations.sdpa import supports_sdpa
from planner.models.costs.layout import Layout, Sharding
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer, model_fields_of

_ADAMW = re.compile(r"(paged_)?adamw?(_(torch|hf|apex|bnb))?(_(fused|8bit|32bit))?")
"""The names of AdamW, such as `adamw_torch_fused` or `paged_adamw_8bit`."""
_PASSES_ARGUMENTS = "your program passes its arguments to Trainer"
_IF_FROM_TRL = "; for a script that comes with TRL, add `--define program=TRL`"


def read(path: Path, supplied: Supplied, *, is_script: bool = False) -> Configuration:
    """Return the job and layout of a file; raises `InputError`."""
    settings = load_settings(path, supplied, is_script=is_script)
    remark_on_keys(settings)

    checkpoint = settings.value_for("model") or ""
    model_name = PREQUANTISED.sub("", checkpoint)
    try:
        catalog_fields = model_fields_of(model_name, given=supplied.model_changes)
        catalog_model = Transformer.model_validate(catalog_fields)
    except ValueError:  # The caller looks for its `config.json`.
        catalog_model = None

    model = supplied.model or catalog_model
    job, sharding = _job_and_sharding(settings, model, is_quantised=model_name != checkpoint)
    recipe = Job.model_validate(job)
    refuse_narrow_state_on_host(settings, recipe)
    layout = _layout(settings, recipe, sharding, read_shard_group(settings, job, sharding))
    if settings.program == "Trainer":
        may_be_trls = settings.python_file is None or settings.python_file.is_trl_script
        settings.remark("assumed", _PASSES_ARGUMENTS + (_IF_FROM_TRL if may_be_trls else ""))
    remark_on_code(settings, layout)
    trl_versions = remark_on_loss(settings, job)
    processes = process_fields(settings, layout)
    memory_savings = _memory_savings(recipe)

    # The search keeps the file's sharding if another one would change the width of the weights,
    # or would stop the program.
    loses_masters = would_lose_master_weights(settings, job, layout)
    gains_masters = would_gain_master_weights(settings, job)
    refuses_sharding = is_refused(settings, layout, replace(layout, sharding="parameters"))
    # Some optimizers for the host need ZeRO-3, which a lighter job could otherwise leave.
    needs_stage_3 = recipe.offload_weights and needs_host_optimizer(settings)
    keeps_sharding = loses_masters or gains_masters or refuses_sharding or needs_stage_3

    # The prediction assumes our values of these settings, whatever the file says.
    roles = ("sync", "fsdp_version", "sequence", "micro_batch", "accumulation")
    required = [settings.name_for(role) for role in roles]
    required += [*settings.enabled_for("deepspeed_batch"), OFFLOAD_DEVICE]
    harmful = [*settings.enabled_for("replica_batch"), settings.name_for("backend")]
    harmful += [*settings.enabled_for("launcher_accumulation"), OLDER_OFFLOAD]

    # FSDP2 takes away Axolotl's master weights, and any optimizer of bitsandbytes.
    changing_training = ["fsdp_version"] if loses_masters else []
    fallbacks = fallback_jobs(settings, job, layout)
    if recipe.has_widened_moments:
        changing_training.append(settings.name_for("optimizer"))
        fallbacks.append({"wide_moments": False})
    return Configuration(
        program=settings.program,
        model=model_name if catalog_model else (checkpoint or None),
        job=job,
        layout=layout,
        spell=Speller(settings, layout),
        restyle=partial(restyled, settings),
        written=settings.written,
        files=settings.files,
        required=required,
        harmful=harmful,
        changing_training=changing_training,
        improvements=_improvements(settings, job) | memory_savings,
        memory_savings=memory_savings,
        search={"sharding": [sharding]} if keeps_sharding else {},
        sharded_job={"master_weights": True} if gains_masters else {},
        lighter_jobs=lighter_jobs(settings, recipe),
        alternative_jobs=alternative_jobs(settings, layout),
        fallback_jobs=fallbacks,
        shards_within_nodes=shards_within_nodes(settings),
        is_refused=partial(is_refused, settings, layout),
        is_fp16=settings.precision == "fp16",
        trl_versions=trl_versions,
        remarks=list(dict.fromkeys(settings.remarks)),
        **processes,
    )


def _job_and_sharding(
    settings: Settings, model: Transformer | None, *, is_quantised: bool
) -> tuple[dict[str, Any], Sharding]:
    """Return the fields of `Job` and what is sharded, which depend on each other."""
    job: dict[str, Any] = {"framework": "transformers"}
    if _runs_eager_attention(settings, model):  # Left unset, the field depends on the GPU.
        job |= {"flash_attention": False, "efficient_attention": False}
    has_kernels = settings.is_on("fused_kernels") and not settings.obstacles_to("fused_kernels")
    job["kernels"] = "fused" if has_kernels else "eager"
    job["loss"] = _loss(settings)
    job |= data_fields(settings)
    job |= read_adapter(settings, model, is_quantised=is_quantised)
    job |= _optimizer(settings)
    job |= deepspeed_fields(settings)
    if "preference" in job:  # The job trains on pairs of answers, as DPO does.
        job |= _for_pairs(settings, job)

    sharding = read_sharding(settings, job)
    job |= fsdp_fields(settings, job, sharding)
    job["master_weights"] = has_master_weights(settings, job, sharding)

    # Under LoRA, `dtype` is the type of the frozen weights, which only DeepSpeed casts to 16 bits.
    loads_32_bits = "dtype" in settings.roles and not settings.is_on("half_weights")
    if "adapter" in job and loads_32_bits and job["framework"] != "deepspeed":
        job["wide_frozen_weights"] = True
    if settings.traits.fsdp2_widens_frozen:  # It also applies to an advised move to LoRA or FSDP2.
        job["fsdp2_widens_frozen"] = True

    has_quantised_weights = job.get("frozen_precision", "bf16") != "bf16"
    has_deepspeed_adapters = "adapter" in job and job["framework"] == "deepspeed"
    if not _casts_adapters(settings) and (has_quantised_weights or has_deepspeed_adapters):
        job["wide_adapters"] = True

    may_have_deltanet = model is None or model.linear_value_heads
    if may_have_deltanet and not settings.traits.has_fused_deltanet:
        job["fused_deltanet"] = False
    return job, sharding


def _runs_eager_attention(settings: Settings, model: Transformer | None) -> bool:
    """Return whether the file selects it, or names no kernel for a model that has no SDPA."""
    if settings.is_on("eager_attention"):
        return True
    if model is None or supports_sdpa(model):
        return False
    if has_sinks(model) and settings.traits.has_sink_kernel:
        return False

    program = settings.python_file
    if settings.enabled_for("attention_kernel") or (program and program.names_attention):
        return False
    settings.premise("this model has no SDPA, so without a named kernel it runs eager attention")
    return True


def _casts_adapters(settings: Settings) -> bool:
    """Return whether 32-bit adapters are cast to bf16, as by TRL if quantised or under ZeRO-3."""
    return settings.traits.is_trl and settings.precision == "bf16"


def _layout(settings: Settings, recipe: Job, sharding: Sharding, shard_group: int | None) -> Layout:
    micro_batch = settings.count("micro_batch") or 1

    # Axolotl may give the batch of a replica instead of the accumulation.
    implied_accumulation = (settings.count("replica_batch") or 0) // micro_batch

    # LLaMA-Factory recomputes by default, and has a switch to turn that off.
    has_off_switch = "no_checkpointing" in settings.roles
    recomputes_by_default = has_off_switch and not settings.is_on("no_checkpointing")

    return Layout(
        micro_batch=micro_batch,
        micro_batches=settings.count("accumulation") or implied_accumulation or 1,
        sharding=sharding,
        shard_group=shard_group,
        recompute="full" if settings.is_on("checkpointing") or recomputes_by_default else "none",
        recipe=recipe,
    )


def _memory_savings(recipe: Job) -> dict[str, Any]:
    """Return the fields of `Job` that end a waste of memory in the file."""
    savings: dict[str, Any] = {}
    if not recipe.fsdp_wrap:
        savings["fsdp_wrap"] = True
    if recipe.gpu_loading:
        savings["gpu_loading"] = None
    if recipe.wide_frozen_weights:
        savings["wide_frozen_weights"] = False
    if recipe.fsdp_version == 2 and not recipe.sync_each_batch:  # FSDP1 has `fallback_jobs`.
        savings["sync_each_batch"] = True
    return savings


def _improvements(settings: Settings, job: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of `Job` for the recommended plan, which leave the trained model alone."""
    improvements: dict[str, Any] = {"fused_optimizer": True, "flash_attention": True}
    if not _casts_adapters(settings):
        improvements["wide_adapters"] = True  # This applies if a remedy quantises or uses ZeRO-3.

    has_liger = settings.accepts("use_liger_kernel") and not settings.obstacles_to("fused_kernels")
    if may_refuse_liger(settings, job.get("preference"), job["loss"]):
        has_liger = False
    if job["loss"] == "full" and has_liger and not settings.adapts_output:
        improvements["kernels"] = "fused"
        if "preference" not in job and not settings.needs_logits:
            improvements["loss"] = "fused"
    return improvements


def _for_pairs(settings: Settings, job: dict[str, Any]) -> dict[str, Any]:
    """Return what preference trainers override: they have their own loss, and no dropout."""
    is_full = holds_full_logits(settings, job["preference"])
    fields: dict[str, Any] = {"loss": "full" if is_full else "fused"}
    if "adapter" in job and settings.value_for("no_dropout") != "false":
        fields["adapter"] = job["adapter"] | {"dropout": 0.0}
    return fields


def _loss(settings: Settings) -> str:
    """Return `Job.loss`, which says how the logits are held."""
    # The plugin for Cut Cross Entropy switches it on, unless its own setting is false.
    if settings.is_on("cut_loss") and settings.value_for("cut_loss") != "false":
        return "fused"
    for kind in ("chunked", "in_place"):
        if settings.is_on(f"{kind}_loss"):
            return kind
    runs_liger = settings.is_on("fused_loss") and not settings.obstacles_to("fused_loss")
    return "full" if holds_full_logits(settings) and not runs_liger else "fused"


def _optimizer(settings: Settings) -> dict[str, Any]:
    # An optimizer in DeepSpeed's file takes precedence over Trainer's.
    role = "deepspeed_optimizer" if settings.value_for("deepspeed_optimizer") else "optimizer"
    name = (settings.value_for(role) or "adamw_torch_fused").lower()
    if name == "muon" or settings.is_on("muon"):
        return {"optimizer": "muon"}

    if not _ADAMW.fullmatch(name):
        # The state of adapters is small with any optimizer.
        kind: RemarkKind = "unpriced" if settings.is_on("lora") else "unsupported"
        settings.remark(
            kind, "only AdamW, 8-bit AdamW and Muon have costs", settings.name_for(role)
        )
    optimizer = "adamw_8bit" if name.endswith("8bit") else "adamw"
    fields = {"optimizer": optimizer, "fused_optimizer": name != "adamw_torch"}
    if name.endswith("32bit"):  # `paged_adamw_32bit`
        fields["wide_moments"] = True
    return fields
