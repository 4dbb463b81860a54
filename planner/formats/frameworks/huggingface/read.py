"""Reads the YAML files and command lines of the programs that configure Hugging Face's Trainer."""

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
_OFFLOADING = ("deepspeed", "offload", "fsdp_offload")
_ADAMW = re.compile(r"(paged_)?adamw?(_(torch|hf|apex|bnb))?(_(fused|8bit|32bit))?")
FSDP1_ADAPTER_MEMORY = 1.7
"""The largest measured over predicted memory of adapters in published runs with FSDP1."""


def read(path: Path, supplied: Supplied, *, is_script: bool = False) -> Configuration:
    """Return the job and layout of a file; raises `InputError`."""
    settings = Settings(path, supplied, is_script=is_script)
    _remark_on_keys(settings)
    checkpoint = settings.text("model") or ""
    model, is_quantised = _PREQUANTISED.subn("", checkpoint)
    try:
        known = Transformer.named(model)
    except ValueError:  # The caller looks for its `config.json`.
        known = None
    shape = supplied.model or known
    job: dict[str, Any] = {
        "framework": "transformers",
        # Left unset, it depends on the GPU.
        **({"flash_attention": False} if settings.is_on("eager_attention") else {}),
        "kernels": "fused" if settings.is_on("fused_kernels") else "eager",
        "loss": _loss(settings),
        **data_fields(settings),
        **read_adapter(settings, shape, is_quantised=bool(is_quantised)),
        **_optimizer(settings),
        **_deepspeed(settings),
    }
    if "preference" in job:
        job |= _for_pairs(settings, job)
    sharding = _sharding(settings, job)
    job |= _offloaded_weights(settings, job, sharding)
    job["master_weights"] = _has_master_weights(settings, job, sharding)
    # Only TRL casts the adapters of a quantised model, and only to bf16.
    casts = settings.program.startswith("TRL") and settings.precision == "bf16"
    if not casts and job.get("frozen_precision", "bf16") != "bf16":
        job["wide_adapters"] = True
    if settings.program != "Axolotl" and (shape is None or shape.linear_value_heads):
        job["fused_deltanet"] = False  # No other program requires the kernels.
    _check_widths(settings, Job.model_validate(job))
    _remark_on_program(settings, job, sharding)
    micro_batch = settings.count("micro_batch") or 1
    implied_accumulation = (settings.count("replica_batch") or 0) // micro_batch
    recomputes = "no_checkpointing" in settings.roles and not settings.is_on("no_checkpointing")
    is_hybrid = sharding != "none" and (settings.count("shard_copies") or 1) > 1
    layout = Layout(
        micro_batch=micro_batch,
        micro_batches=settings.count("accumulation") or implied_accumulation or 1,
        sharding=sharding,
        shard_group=settings.count("shard_group") if is_hybrid else None,
        recompute="full" if settings.is_on("checkpointing") or recomputes else "none",
        recipe=Job.model_validate(job),
    )
    improvements: dict[str, Any] = {"fused_optimizer": True, "flash_attention": True}
    improvements |= {} if casts else {"wide_adapters": True}  # A remedy may quantise the model.
    # Liger's loss reads the weight of the output layer, and would bypass an adapter on it.
    adapts_output = "lm_head" in (settings.text("targets") or "")
    if job["loss"] == "full" and settings.accepts("use_liger_kernel") and not adapts_output:
        improvements |= {"loss": "full" if "preference" in job else "fused", "kernels": "fused"}
    # Without DeepSpeed, Axolotl has master weights only under FSDP1, which is not written.
    has_masters = job["master_weights"] and "adapter" not in job
    is_pinned = settings.program == "Axolotl" and has_masters and layout.framework != "deepspeed"
    # Under FSDP, only switching mixed precision off would keep such a file without master weights.
    gains_masters = _has_master_weights(settings, job, "parameters") > job["master_weights"]
    gains_masters &= settings.program != "Axolotl" and not supplied.has_one_gpu
    per_node = settings.count("gpus_per_node")
    required = map(settings.name, ("sync", "sequence", "accumulation"))
    return Configuration(
        program=settings.program,
        model=model if known else checkpoint or None,
        job=job,
        layout=layout,
        spell=Speller(settings, layout),
        restyle=partial(restyled, settings),
        written=settings.written,
        files=settings.files,
        required=[*required, *priced_settings(settings, layout)],
        improvements=improvements,
        search={"sharding": [sharding]} if is_pinned or gains_masters else {},
        sharded_job={"master_weights": True} if gains_masters else {},
        is_fp16=settings.precision == "fp16",
        gpus=per_node * (settings.count("nodes") or 1) if per_node else settings.count("gpus"),
        gpus_per_node=per_node,
        remarks=list(dict.fromkeys(settings.remarks)),
    )


def _remark_on_keys(settings: Settings) -> None:
    """Name the settings that are unsupported, unpriced or unknown, and the defaults that matter."""
    listed = settings.roles | KEYS["unsupported"] | KEYS["unpriced"]
    known = set(settings.matching(" ".join([KEYS["harmless"], *listed.values()])))
    for feature, patterns in KEYS["unsupported"].items():
        for name in settings.active(patterns)[:1]:
            settings.remark("unsupported", f"{feature} cannot be planned", name)
    is_copy = settings.value("ref_model") == settings.text("model") and not settings.is_on("lora")
    for effect, patterns in KEYS["unpriced"].items():
        for name in (x for x in settings.active(patterns) if not (is_copy and x == "ref_model")):
            affects = (x for x in get_args(Quantity) if name in settings.active(KEYS["affects"][x]))
            settings.remark("unpriced", effect, name, affects=tuple(affects))
    unknown = [x for x in settings.active(".*") if x not in known and settings.value(x) != MAPPING]
    for name in unknown:
        settings.remark("unpriced", UNKNOWN, name)
    lookalikes = {settings.name(role): each for role, each in KEYS["lookalikes"].items()}
    settings.refuse_lookalikes(unknown, lookalikes)
    if settings.active(r"liger_\w+=true") and not settings.active("plugins=.*Liger.*"):
        settings.remark("assumed", "Liger's kernels run, which needs `LigerPlugin` in `plugins`")
    shown = settings.defaults.keys() - settings.names("nested_quantisation")
    if settings.supplied.sequence:
        shown.discard(settings.name("sequence"))
    if not settings.is_on("lora"):
        shown -= set(map(settings.name, ("rank", "targets", "dropout")))
    if defaults := ", ".join(map(settings.shown, sorted(shown))):
        settings.remark("assumed", f"the defaults of {settings.source_of_defaults}: {defaults}")


def _check_widths(settings: Settings, job: Job) -> None:
    """Name the 32-bit tensors that are priced in 16 bits; refuse a state that the host lacks."""
    wide = settings.active(r"optim\w*=.*32bit") if job.moment_bytes == 2 else []
    if job.adapter and "dtype" in settings.roles and not settings.is_on("half_weights"):
        wide.append(settings.name("dtype"))
    for name in wide:
        part = "moments" if name.startswith("optim") else "frozen weights"
        text = f"its 32-bit {part} are priced in 16 bits, so the unchanged file needs more"
        factors = {"memory_optimizer" if part == "moments" else "memory_weights": 2.0}
        is_known = part == "moments" or job.frozen_precision == "bf16"
        settings.remark("unpriced", text, name, affects=("memory",), **factors if is_known else {})
    narrow = [settings.name("optimizer")] if job.optimizer != "adamw" else []
    narrow += [] if job.adapter else settings.names("half_state")
    if narrow and job.offload != "none":
        cause = next(x for role in _OFFLOADING for x in settings.names(role))
        _, line, file = settings.written[cause]
        place = Remark(kind="unsupported", text=settings.shown(cause), file=file, line=line)
        what = f"cannot be planned on the host, where {place} puts the optimizer"
        fix = "Use `adamw_torch` with a 32-bit state, or switch that offloading off."
        settings.stop(narrow[0], what, fix, "import-unsupported")


def _for_pairs(settings: Settings, job: dict[str, Any]) -> dict[str, Any]:
    """Return what preference trainers override: they need the logits, and disable dropout."""
    fields: dict[str, Any] = {"loss": "full"} if "fused_loss" in settings.roles else {}
    if "adapter" in job and settings.text("no_dropout") != "false":
        fields["adapter"] = job["adapter"] | {"dropout": 0.0}
    return fields


def _loss(settings: Settings) -> str:
    if "fused_loss" not in settings.roles:
        return "fused"  # TRL 1.20 has no other.
    if settings.is_on("cut_loss") and settings.text("cut_loss") != "false":
        return "fused"
    kinds = (kind for kind in ("chunked", "in_place", "fused") if settings.is_on(f"{kind}_loss"))
    return next(kinds, "full")


def _remark_on_program(settings: Settings, job: dict[str, Any], sharding: Sharding) -> None:
    """Name what a command line leaves to the code that it starts."""
    if settings.program == "Trainer":
        text = "your program passes its arguments to Trainer; for TRL's, add `--define program=TRL`"
        settings.remark("assumed", text)
        is_plain = job["framework"] == "transformers" and sharding == "none"
        matters = (is_plain and not job["master_weights"]) or not settings.is_on("autocast")
        if matters and "torch_dtype" in settings.defaults:
            text = "your program may load 32-bit weights; state it with `--define torch_dtype=TYPE`"
            settings.remark("assumed", text, affects=("memory",))
        if "adapter" in job and not settings.text("targets"):
            text = "your program chooses the adapter's modules; give `--define target_modules=A,B`"
            settings.remark("assumed", text, affects=("memory",))
    if settings.command and settings.command.is_one_process and not settings.supplied.has_one_gpu:
        text = "the command starts one process, but is priced with one for each GPU"
        settings.remark("unpriced", text, settings.command.place, affects=("memory", "time"))


def _optimizer(settings: Settings) -> dict[str, Any]:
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
    return {
        "framework": "deepspeed",
        "offload": "optimizer" if settings.names("offload") else "none",
        "overlap_gradients": overlaps_by_default or settings.is_on("overlap"),
        **({"gradient_bytes": 4} if settings.is_on("wide_gradients") else {}),
    }


def _sharding(settings: Settings, job: dict[str, Any]) -> Sharding:
    """Return what is sharded, and add to the job whether that happens while it is loaded."""
    if job["framework"] == "deepspeed":
        if settings.text("stage") is None and not settings.names("deepspeed"):
            text = "without a stage or a DeepSpeed file, Accelerate uses ZeRO-2"
            settings.remark("assumed", text, settings.written[settings.name("backend")])
            return "gradients"
        return ZERO_STAGES[settings.count("stage", least=0, most=3) or 0]
    if settings.supplied.has_one_gpu:
        return "none"
    if not settings.is_on("fsdp"):
        if not (settings.names("launcher") or settings.knows_launcher):
            settings.remark("assumed", NO_LAUNCHER)
        return "none"
    strategy = (settings.text("resharding") or "").lower()
    if re.search("no_shard|^3$", strategy):
        return "none"
    if re.search("hybrid|^[45]$", strategy):
        text = "priced as sharded over all nodes"
        settings.remark("unpriced", text, settings.name("resharding"), affects=("memory", "time"))
    if settings.text("fsdp_version") != "2" and settings.value("fsdp") != "true":
        text = "FSDP1 is priced as FSDP2"
        if job.get("frozen_precision") == "nf4" and settings.names("host_loading"):
            job["sharded_loading"] = True
            text += ", loaded by transformers 4; in 5.27, each GPU first holds all 4-bit weights"
        factors = {"peak_memory": FSDP1_ADAPTER_MEMORY} if "adapter" in job else {}
        settings.remark("unpriced", text, None, affects=("memory",), **factors)
    return "gradients" if re.search("false|grad_op|zero2|^[25]$", strategy) else "parameters"


def _offloaded_weights(
    settings: Settings, job: dict[str, Any], sharding: Sharding
) -> dict[str, Any]:
    if job["framework"] == "deepspeed":  # It ignores the setting below ZeRO-3.
        is_offloaded = sharding == "parameters" and settings.names("offload_weights")
        return {"offload_weights": True} if is_offloaded else {}
    is_offloaded = sharding != "none" and settings.names("fsdp_offload")
    return {"offload_weights": True, "offload": "optimizer"} if is_offloaded else {}


def _has_master_weights(settings: Settings, job: dict[str, Any], sharding: Sharding) -> bool:
    if job["framework"] == "deepspeed":
        return not settings.is_on("half_state")
    is_half, has_autocast = settings.is_on("half_weights"), settings.is_on("autocast")
    if not (is_half or has_autocast):
        text = "training in 32 bits cannot be planned; set `bf16: true`"
        settings.remark("unsupported", settings.explained(text))
    if "adapter" in job:
        return True
    # Accelerate converts sharded weights to 32 bits, but Axolotl has its own set-up of FSDP2.
    keeps_half = settings.program == "Axolotl" and settings.text("fsdp_version") == "2"
    return not is_half or (sharding != "none" and has_autocast and not keeps_half)
