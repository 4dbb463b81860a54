"""Reads the YAML files and command lines of the programs that configure Hugging Face's Trainer.

These are TRL, Axolotl, LLaMA-Factory, ms-swift, and a user's own program (called "Trainer"):

    model_name_or_path: Qwen/Qwen2.5-7B
    per_device_train_batch_size: 2
    gradient_checkpointing: true
    deepspeed: ds_z3_config.json

The programs have different names for one thing, so settings are looked up by their *role*, such as
`micro_batch`; `KEYS` holds the tables of `trainer_keys.toml`. `read` collects the fields of the job
and the layout, with a remark for each assumption and for each setting that the cost model ignores.
"""

import re
from functools import partial
from pathlib import Path
from typing import Any, get_args

from planner.formats.frameworks.configuration import (
    NO_LAUNCHER,
    UNKNOWN,
    Configuration,
    Quantity,
    Remark,
    RemarkKind,
    Supplied,
)
from planner.formats.frameworks.huggingface.adapter import read_adapter
from planner.formats.frameworks.huggingface.data import data_fields
from planner.formats.frameworks.huggingface.flags import restyled
from planner.formats.frameworks.huggingface.settings import KEYS, MAPPING, Settings
from planner.formats.frameworks.huggingface.spelling import Speller, priced_settings
from planner.models.costs.layout import ZERO_STAGES, Layout, Sharding
from planner.models.descriptions.job import Job
from planner.models.descriptions.transformer import Transformer

_PREQUANTISED = re.compile(r"(-unsloth)?-bnb-(4bit|nf4)(-bf16)?$", re.IGNORECASE)
"""The suffix of a checkpoint that is stored in 4 bits."""
_OFFLOADING = ("deepspeed", "offload", "fsdp_offload")
"""The roles of the settings that can put the optimizer on the host."""
_ADAMW = re.compile(r"(paged_)?adamw?(_(torch|hf|apex|bnb))?(_(fused|8bit|32bit))?")

# FSDP's strategies, by name or by number. Any other shards the parameters (ZeRO-3).
_UNSHARDED = re.compile("no_shard|^3$")
_HYBRID = re.compile("hybrid|^[45]$")
_SHARDS_GRADIENTS = re.compile("false|grad_op|zero2|^[25]$")
"""`false` is the value of `reshard_after_forward`."""

FSDP1_ADAPTER_MEMORY = 1.7
"""The largest measured over predicted memory of adapters in published runs with FSDP1."""


def read(path: Path, supplied: Supplied, *, is_script: bool = False) -> Configuration:
    """Return the job and layout of a file; raises `InputError`."""
    settings = Settings(path, supplied, is_script=is_script)
    _remark_on_keys(settings)

    checkpoint = settings.text("model") or ""
    model_name = _PREQUANTISED.sub("", checkpoint)
    try:
        catalog_model = Transformer.named(model_name)
    except ValueError:  # The caller looks for its `config.json`.
        catalog_model = None

    model = supplied.model or catalog_model
    job, sharding = _job_and_sharding(settings, model, is_quantised=model_name != checkpoint)
    recipe = Job.model_validate(job)
    _remark_on_wide_tensors(settings, recipe)
    _refuse_narrow_state_on_host(settings, recipe)
    _remark_on_program(settings, job, sharding)
    layout = _layout(settings, recipe, sharding)
    improvements = _improvements(settings, job)

    # The search keeps the file's sharding if another one would change the width of the weights.
    loses_masters = _would_lose_master_weights(settings, job, layout)
    gains_masters = _would_gain_master_weights(settings, job)

    gpus_per_node = settings.count("gpus_per_node")
    required = [settings.name(role) for role in ("sync", "sequence", "accumulation")]
    required += priced_settings(settings, layout).keys()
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
        improvements=improvements,
        search={"sharding": [sharding]} if loses_masters or gains_masters else {},
        sharded_job={"master_weights": True} if gains_masters else {},
        is_fp16=settings.precision == "fp16",
        gpus=_gpu_count(settings, gpus_per_node),
        gpus_per_node=gpus_per_node,
        remarks=list(dict.fromkeys(settings.remarks)),
    )


def _job_and_sharding(
    settings: Settings, model: Transformer | None, *, is_quantised: bool
) -> tuple[dict[str, Any], Sharding]:
    """Return the fields of `Job` and what is sharded, which depend on each other."""
    job: dict[str, Any] = {"framework": "transformers"}
    if settings.is_on("eager_attention"):  # Left unset, the field depends on the GPU.
        job["flash_attention"] = False
    job["kernels"] = "fused" if settings.is_on("fused_kernels") else "eager"
    job["loss"] = _loss(settings)
    job |= data_fields(settings)
    job |= read_adapter(settings, model, is_quantised=is_quantised)
    job |= _optimizer(settings)
    job |= _deepspeed(settings)
    if "preference" in job:
        job |= _for_pairs(settings, job)

    sharding = _sharding(settings, job)
    job |= _offloaded_weights(settings, job, sharding)
    job["master_weights"] = _has_master_weights(settings, job, sharding)

    has_quantised_weights = job.get("frozen_precision", "bf16") != "bf16"
    if not _casts_adapters(settings) and has_quantised_weights:
        job["wide_adapters"] = True

    # Only Axolotl installs the fused kernels for linear attention (Gated DeltaNet).
    may_have_deltanet = model is None or model.linear_value_heads
    if may_have_deltanet and settings.program != "Axolotl":
        job["fused_deltanet"] = False
    return job, sharding


def _casts_adapters(settings: Settings) -> bool:
    """Return whether the 32-bit adapters of a quantised model are cast: TRL does so, to bf16."""
    return settings.program.startswith("TRL") and settings.precision == "bf16"


def _layout(settings: Settings, recipe: Job, sharding: Sharding) -> Layout:
    micro_batch = settings.count("micro_batch") or 1

    # Axolotl may give the batch of a replica instead of the accumulation.
    implied_accumulation = (settings.count("replica_batch") or 0) // micro_batch

    # LLaMA-Factory recomputes by default, and has a switch to turn that off.
    has_off_switch = "no_checkpointing" in settings.roles
    recomputes_by_default = has_off_switch and not settings.is_on("no_checkpointing")

    is_hsdp = sharding != "none" and (settings.count("shard_copies") or 1) > 1
    return Layout(
        micro_batch=micro_batch,
        micro_batches=settings.count("accumulation") or implied_accumulation or 1,
        sharding=sharding,
        shard_group=settings.count("shard_group") if is_hsdp else None,
        recompute="full" if settings.is_on("checkpointing") or recomputes_by_default else "none",
        recipe=recipe,
    )


def _gpu_count(settings: Settings, gpus_per_node: int | None) -> int | None:
    if gpus_per_node:
        return gpus_per_node * (settings.count("nodes") or 1)
    return settings.count("gpus")


def _improvements(settings: Settings, job: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of `Job` for the recommended plan, which leave the trained model alone."""
    improvements: dict[str, Any] = {"fused_optimizer": True, "flash_attention": True}
    if not _casts_adapters(settings):
        improvements["wide_adapters"] = True  # This applies if a remedy quantises the model.

    # Liger's loss reads the weight of the output layer, and would bypass an adapter on it.
    adapts_output = "lm_head" in (settings.text("targets") or "")
    if job["loss"] == "full" and settings.accepts("use_liger_kernel") and not adapts_output:
        improvements["loss"] = "full" if "preference" in job else "fused"  # Pairs need the logits.
        improvements["kernels"] = "fused"
    return improvements


def _would_lose_master_weights(settings: Settings, job: dict[str, Any], layout: Layout) -> bool:
    """Return whether another sharding would drop the file's 32-bit master weights.

    Without DeepSpeed, Axolotl has them only under FSDP1, and our edits write FSDP2.
    """
    has_masters = job["master_weights"] and "adapter" not in job
    return settings.program == "Axolotl" and has_masters and layout.framework != "deepspeed"


def _would_gain_master_weights(settings: Settings, job: dict[str, Any]) -> bool:
    """Return whether FSDP would add 32-bit master weights, as it does under mixed precision.

    It adds none in Axolotl's own set-up of FSDP2, nor on one GPU, where Trainer ignores it.
    """
    has_masters_if_sharded = _has_master_weights(settings, job, "parameters")
    if settings.program == "Axolotl" or settings.supplied.has_one_gpu:
        return False
    return has_masters_if_sharded and not job["master_weights"]


def _remark_on_keys(settings: Settings) -> None:
    """Name the settings that are unsupported, unpriced or unknown, and the defaults that matter."""
    for feature, patterns in KEYS["unsupported"].items():
        if names := settings.active(patterns):
            settings.remark("unsupported", f"{feature} cannot be planned", names[0])
    _remark_on_unpriced(settings)
    _remark_on_unknown(settings)
    if settings.active(r"liger_\w+=true") and not settings.active("plugins=.*Liger.*"):
        settings.remark("assumed", "Liger's kernels run, which needs `LigerPlugin` in `plugins`")
    _remark_on_defaults(settings)


def _remark_on_unpriced(settings: Settings) -> None:
    # Without LoRA, a copy of the initial model is exactly the reference that DPO is priced with.
    is_initial_model = settings.value("ref_model") == settings.text("model")
    is_reference_priced = is_initial_model and not settings.is_on("lora")

    for effect, patterns in KEYS["unpriced"].items():
        for name in settings.active(patterns):
            if name == "ref_model" and is_reference_priced:
                continue
            affects = tuple(
                quantity
                for quantity in get_args(Quantity)
                if name in settings.active(KEYS["affects"][quantity])
            )
            settings.remark("unpriced", effect, name, affects=affects)


def _remark_on_unknown(settings: Settings) -> None:
    """Name the settings in none of our tables; refuse one that may be a known setting renamed."""
    listed = settings.roles | KEYS["unsupported"] | KEYS["unpriced"]
    known = set(settings.matching(" ".join([KEYS["harmless"], *listed.values()])))
    with_values = [name for name in settings.active(".*") if settings.value(name) != MAPPING]
    unknown = [name for name in with_values if name not in known]
    for name in unknown:
        settings.remark("unpriced", UNKNOWN, name)

    lookalikes = {settings.name(role): pattern for role, pattern in KEYS["lookalikes"].items()}
    settings.refuse_lookalikes(unknown, lookalikes)


def _remark_on_defaults(settings: Settings) -> None:
    names = settings.defaults.keys() - settings.names("nested_quantisation")
    if settings.supplied.sequence:
        names.discard(settings.name("sequence"))
    if not settings.is_on("lora"):
        names -= {settings.name(role) for role in ("rank", "targets", "dropout")}

    if names:
        defaults = ", ".join(map(settings.shown, sorted(names)))
        settings.remark("assumed", f"the defaults of {settings.source_of_defaults}: {defaults}")


def _remark_on_wide_tensors(settings: Settings, job: Job) -> None:
    """Name the 32-bit tensors that are priced in 16 bits, with their factor of 2 in memory."""
    wide_settings: list[str] = []
    if job.moment_bytes == 2:
        wide_settings += settings.active(r"optim\w*=.*32bit")
    if job.adapter and "dtype" in settings.roles and not settings.is_on("half_weights"):
        wide_settings.append(settings.name("dtype"))

    for name in wide_settings:
        factors = {}
        if name.startswith("optim"):
            tensors = "moments"
            factors["memory_optimizer"] = 2.0
        else:
            tensors = "frozen weights"
            if job.frozen_precision == "bf16":  # Quantised weights do not double.
                factors["memory_weights"] = 2.0
        text = f"its 32-bit {tensors} are priced in 16 bits, so the unchanged file needs more"
        settings.remark("unpriced", text, name, affects=("memory",), **factors)


def _refuse_narrow_state_on_host(settings: Settings, job: Job) -> None:
    """Raise `InputError` if the optimizer is offloaded, but is not AdamW with a 32-bit state."""
    conflicting = []
    if job.optimizer != "adamw":
        conflicting.append(settings.name("optimizer"))
    if not job.adapter:
        conflicting += settings.names("half_state")
    if not conflicting or job.offload == "none":
        return

    # The remark only serves to print the offloading setting with its file and line.
    cause = next(name for role in _OFFLOADING for name in settings.names(role))
    _, line, file = settings.written[cause]
    place = Remark(kind="unsupported", text=settings.shown(cause), file=file, line=line)
    what = f"cannot be planned on the host, where {place} puts the optimizer"
    fix = "Use `adamw_torch` with a 32-bit state, or switch that offloading off."
    settings.stop(conflicting[0], what, fix, "import-unsupported")


def _for_pairs(settings: Settings, job: dict[str, Any]) -> dict[str, Any]:
    """Return what preference trainers override: they need the logits, and disable dropout."""
    fields: dict[str, Any] = {}
    if "fused_loss" in settings.roles:
        fields["loss"] = "full"
    if "adapter" in job and settings.text("no_dropout") != "false":
        fields["adapter"] = job["adapter"] | {"dropout": 0.0}
    return fields


def _loss(settings: Settings) -> str:
    """Return `Job.loss`, which says how the logits are held."""
    if "fused_loss" not in settings.roles:
        return "fused"  # TRL 1.20 has no switch, and no other loss.

    # The plugin for Cut Cross Entropy switches it on, unless its own setting is false.
    if settings.is_on("cut_loss") and settings.text("cut_loss") != "false":
        return "fused"
    for kind in ("chunked", "in_place", "fused"):
        if settings.is_on(f"{kind}_loss"):
            return kind
    return "full"


def _remark_on_program(settings: Settings, job: dict[str, Any], sharding: Sharding) -> None:
    """Name what a command line leaves to the code that it starts."""
    if settings.program == "Trainer":
        text = "your program passes its arguments to Trainer; for TRL's, add `--define program=TRL`"
        settings.remark("assumed", text)

        # The type of the loaded weights matters if they are trained as they are: under DDP without
        # master weights, or without mixed precision.
        is_ddp = job["framework"] == "transformers" and sharding == "none"
        dtype_matters = (is_ddp and not job["master_weights"]) or not settings.is_on("autocast")
        if dtype_matters and "torch_dtype" in settings.defaults:
            text = "your program may load 32-bit weights; state it with `--define torch_dtype=TYPE`"
            settings.remark("assumed", text, affects=("memory",))
        if "adapter" in job and not settings.text("targets"):
            text = "your program chooses the adapter's modules; give `--define target_modules=A,B`"
            settings.remark("assumed", text, affects=("memory",))

    if settings.command and settings.command.is_one_process and not settings.supplied.has_one_gpu:
        text = "the command starts one process, but is priced with one for each GPU"
        settings.remark("unpriced", text, settings.command.place, affects=("memory", "time"))


def _optimizer(settings: Settings) -> dict[str, Any]:
    # An optimizer in DeepSpeed's file takes precedence over Trainer's.
    role = "deepspeed_optimizer" if settings.text("deepspeed_optimizer") else "optimizer"
    name = (settings.text(role) or "adamw_torch_fused").lower()
    if name == "muon" or settings.is_on("muon"):
        return {"optimizer": "muon"}

    if not _ADAMW.fullmatch(name):
        # The state of adapters is small with any optimizer.
        kind: RemarkKind = "unpriced" if settings.is_on("lora") else "unsupported"
        settings.remark(kind, "only AdamW, 8-bit AdamW and Muon have costs", settings.name(role))
    optimizer = "adamw_8bit" if name.endswith("8bit") else "adamw"
    return {"optimizer": optimizer, "fused_optimizer": name != "adamw_torch"}


def _deepspeed(settings: Settings) -> dict[str, Any]:
    if not settings.names("deepspeed") and settings.text("backend") != "DEEPSPEED":
        return {}

    overlaps_by_default = settings.text("overlap") is None and settings.text("stage") == "3"
    fields: dict[str, Any] = {
        "framework": "deepspeed",
        "offload": "optimizer" if settings.names("offload") else "none",
        "overlap_gradients": overlaps_by_default or settings.is_on("overlap"),
    }
    if settings.is_on("wide_gradients"):
        fields["gradient_bytes"] = 4
    return fields


def _sharding(settings: Settings, job: dict[str, Any]) -> Sharding:
    """Return what is sharded. Under FSDP1, this may also set `sharded_loading` in `job`."""
    if job["framework"] == "deepspeed":
        return _deepspeed_sharding(settings)
    if settings.supplied.has_one_gpu:  # Trainer then ignores FSDP.
        return "none"
    if settings.is_on("fsdp"):
        return _fsdp_sharding(settings, job)

    if not (settings.names("launcher") or settings.knows_launcher):
        settings.remark("assumed", NO_LAUNCHER)
    return "none"


def _deepspeed_sharding(settings: Settings) -> Sharding:
    if settings.text("stage") is None and not settings.names("deepspeed"):
        text = "without a stage or a DeepSpeed file, Accelerate uses ZeRO-2"
        settings.remark("assumed", text, settings.written[settings.name("backend")])
        return "gradients"
    return ZERO_STAGES[settings.count("stage", least=0, most=3) or 0]


def _fsdp_sharding(settings: Settings, job: dict[str, Any]) -> Sharding:
    strategy = (settings.text("resharding") or "").lower()
    if _UNSHARDED.search(strategy):
        return "none"
    if _HYBRID.search(strategy):
        text = "priced as sharded over all nodes"
        settings.remark("unpriced", text, settings.name("resharding"), affects=("memory", "time"))

    # The plain switch `fsdp: true` selects FSDP2 without naming a version.
    is_fsdp2 = settings.text("fsdp_version") == "2" or settings.value("fsdp") == "true"
    if not is_fsdp2:
        text = "FSDP1 is priced as FSDP2"
        if job.get("frozen_precision") == "nf4" and settings.names("host_loading"):
            job["sharded_loading"] = True
            text += ", loaded by transformers 4; in 5.27, each GPU first holds all 4-bit weights"
        factors = {"peak_memory": FSDP1_ADAPTER_MEMORY} if "adapter" in job else {}
        settings.remark("unpriced", text, None, affects=("memory",), **factors)

    return "gradients" if _SHARDS_GRADIENTS.search(strategy) else "parameters"


def _offloaded_weights(
    settings: Settings, job: dict[str, Any], sharding: Sharding
) -> dict[str, Any]:
    """Return the fields of `Job` that keep the weights on the host."""
    if job["framework"] == "deepspeed":
        # DeepSpeed ignores the setting below ZeRO-3.
        if sharding == "parameters" and settings.names("offload_weights"):
            return {"offload_weights": True}
    elif sharding != "none" and settings.names("fsdp_offload"):
        # FSDP offloads the optimizer together with the weights.
        return {"offload_weights": True, "offload": "optimizer"}
    return {}


def _has_master_weights(settings: Settings, job: dict[str, Any], sharding: Sharding) -> bool:
    """Return whether the optimizer updates 32-bit weights."""
    if job["framework"] == "deepspeed":
        return not settings.is_on("half_state")

    loads_16_bits = settings.is_on("half_weights")
    is_mixed_precision = settings.is_on("autocast")
    if not (loads_16_bits or is_mixed_precision):
        text = "training in 32 bits cannot be planned; set `bf16: true`"
        settings.remark("unsupported", settings.explained(text))
    if "adapter" in job or not loads_16_bits:
        return True

    # Accelerate converts sharded weights to 32 bits, but Axolotl has its own set-up of FSDP2.
    keeps_16_bits = settings.program == "Axolotl" and settings.text("fsdp_version") == "2"
    return sharding != "none" and is_mixed_precision and not keeps_16_bits
