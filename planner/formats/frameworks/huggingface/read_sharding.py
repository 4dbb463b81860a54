"""Reads what a Trainer configuration shards and offloads, and whether it has master weights.

A job runs under DDP, FSDP or DeepSpeed. Its `Sharding` is `none`, or `optimizer`, `gradients` or
`parameters` for ZeRO-1 to ZeRO-3. *Master weights* are 32-bit weights that the optimizer updates.

Settings are looked up by *role*, since their names differ between programs: `micro_batch` is
`micro_batch_size` in Axolotl, and `per_device_train_batch_size` in TRL.
The argument `job` holds the fields of `Job` that have been read so far.
"""

import math
import re
from contextlib import suppress
from typing import Any

from planner.formats.frameworks.huggingface.fsdp_versions import (
    has_own_switch,
    may_offload_with_fsdp1,
    priced_fsdp,
    remark_on_release,
)
from planner.formats.frameworks.huggingface.settings import Settings
from planner.models.costs.layout import ZERO_STAGES, Layout, Sharding
from planner.models.descriptions.job import LIVE_PARAMETERS, MOST_PARAMETERS, Recipe

# FSDP's strategies, by name or by number. Any other shards the parameters (ZeRO-3).
_UNSHARDED = re.compile("no_shard|^3$")
_HYBRID = re.compile("hybrid|^[45]$")
_SHARDS_GRADIENTS = re.compile("false|grad_op|zero2|^[25]$")
"""`false` is the value of `reshard_after_forward`."""
_SPOILED = (
    "your file's own `sync_each_batch: true` spoils any gradient accumulation: with transformers "
    "5.2 or later, it makes each step learn only from its last micro-batch wherever FSDP1 offloads"
)


def deepspeed_fields(settings: Settings) -> dict[str, Any]:
    """Return the fields of `Job` that DeepSpeed decides; none if the job does not use it."""
    if not settings.enabled_for("deepspeed") and settings.value_for("backend") != "DEEPSPEED":
        return {}

    overlaps_by_default = (
        settings.value_for("overlap") is None and settings.value_for("stage") == "3"
    )
    fields: dict[str, Any] = {
        "framework": "deepspeed",
        "offload": "optimizer" if settings.enabled_for("offload") else "none",
        "overlap_gradients": overlaps_by_default or settings.is_on("overlap"),
    }
    # DeepSpeed ignores this setting below ZeRO-3.
    if settings.enabled_for("offload_weights") and settings.count("stage", least=0, most=3) == 3:
        fields["offload_weights"] = True
    if settings.is_on("wide_gradients"):
        fields["gradient_bytes"] = 4
    if settings.precision == "fp16":
        fields["loss_scaling"] = True
    return fields | _buffer_sizes(settings)


def _buffer_sizes(settings: Settings) -> dict[str, Any]:
    """Return the fields of `Job` that size DeepSpeed's bucket and its gathered weights."""
    fields: dict[str, Any] = {}
    if settings.value_for("bucket") == "auto":
        fields["reduce_bucket_size"] = "auto"
    elif bucket := _parameter_count(settings, "bucket"):
        fields["reduce_bucket_size"] = bucket

    # The distance to a weight's next use runs to the end of the forward pass and back.
    live = _parameter_count(settings, "live_parameters")
    reused = _parameter_count(settings, "reuse_distance") // 2
    if max(live, reused) > LIVE_PARAMETERS:
        fields["live_parameters"] = max(live, reused)
    return fields


def _parameter_count(settings: Settings, role: str) -> int:
    """Return a size in DeepSpeed's file; 0 without one, or for `auto`, which DeepSpeed drops."""
    text = settings.value_for(role)
    if text is None or text == "auto":
        return 0

    # DeepSpeed has no upper limit, so a huge number is the way to ask for all parameters.
    with suppress(ValueError):
        if float(text) >= MOST_PARAMETERS:
            return MOST_PARAMETERS
    return settings.count(role, least=0, most=MOST_PARAMETERS) or 0


def read_sharding(settings: Settings, job: dict[str, Any]) -> Sharding:
    """Return what is sharded."""
    if job["framework"] == "deepspeed":
        return _deepspeed_sharding(settings)
    if settings.supplied.has_one_gpu:  # Trainer then ignores FSDP.
        return "none"
    if settings.is_on("fsdp"):
        return _fsdp_sharding(settings)

    if not (settings.enabled_for("launcher") or settings.knows_launcher):
        text = (
            "the launcher is unknown, so DDP is assumed; give `--define accelerate_config=FILE`, "
            "or `ddp`, `zero3` or `fsdp2`"
        )
        settings.remark("assumed", text, code="no-launcher")
    return "none"


def _deepspeed_sharding(settings: Settings) -> Sharding:
    if settings.value_for("stage") is None and not settings.enabled_for("deepspeed"):
        text = "without a stage or a DeepSpeed file, Accelerate uses ZeRO-2"
        settings.remark("assumed", text, settings.written[settings.name_for("backend")])
        return "gradients"
    return ZERO_STAGES[settings.count("stage", least=0, most=3) or 0]


def _fsdp_sharding(settings: Settings) -> Sharding:
    strategy = _fsdp_strategy(settings)
    has_nothing_to_share = shards_within_nodes(settings) and settings.supplied.gpus_per_node == 1
    if _UNSHARDED.search(strategy) or has_nothing_to_share:
        return "none"
    return "gradients" if _SHARDS_GRADIENTS.search(strategy) else "parameters"


def _fsdp_strategy(settings: Settings) -> str:
    return (settings.value_for("resharding") or "").lower()


def shards_within_nodes(settings: Settings) -> bool:
    """Return whether the file has a hybrid strategy of FSDP1; FSDP2 takes a device mesh instead."""
    is_hybrid = bool(_HYBRID.search(_fsdp_strategy(settings)))
    return is_hybrid and settings.is_on("fsdp") and priced_fsdp(settings).version == 1


def read_shard_group(settings: Settings, job: dict[str, Any], sharding: Sharding) -> int | None:
    """Return the GPUs that divide one copy of the state under HSDP; `None` if all do."""
    if sharding == "none":
        return None
    if (settings.count("shard_copies") or 1) > 1:
        return settings.count("shard_group")

    gpus, per_node = settings.supplied.gpus, settings.supplied.gpus_per_node
    if job["framework"] == "deepspeed" or not shards_within_nodes(settings):
        return None
    return math.gcd(gpus, per_node) if gpus and per_node and gpus > per_node else None


def fsdp_fields(settings: Settings, job: dict[str, Any], sharding: Sharding) -> dict[str, Any]:
    """Return the fields of `Job` that FSDP decides; none if the job does not use it."""
    if job["framework"] == "deepspeed" or sharding == "none":
        return {}
    fsdp = priced_fsdp(settings)
    remark_on_release(settings)

    fields: dict[str, Any] = {"sync_each_batch": settings.is_on("sync")}
    if fsdp.offloads:  # FSDP offloads the optimizer together with the weights.
        fields |= {"offload_weights": True, "offload": "optimizer"}
    if not fsdp.wraps:
        fields["fsdp_wrap"] = False
    if job.get("frozen_precision", "bf16") == "bf16" and _loads_onto_gpus(settings):
        fields["gpu_loading"] = "bf16" if settings.is_on("half_weights") else "fp32"
    if fsdp.version == 2:
        return fields

    fields["fsdp_version"] = 1
    if fields["sync_each_batch"] and may_offload_with_fsdp1(settings):
        fields["sync_each_batch"] = False  # Even the edits for the file's own layout turn it off.
        settings.premise(_SPOILED)
    if job.get("frozen_precision") == "nf4" and _asks_for_host_loading(settings):
        fields["sharded_loading"] = True
        settings.premise(
            "the model is priced as loaded by transformers 4; "
            "in 5.27, each GPU first holds all 4-bit weights"
        )
    return fields


def _loads_onto_gpus(settings: Settings) -> bool:
    """Return whether the program puts the whole model on each GPU before FSDP shards it."""
    is_switched_off = settings.value_for("gpu_loading") and not settings.is_on("gpu_loading")
    if "gpu_loading" not in settings.roles or is_switched_off:
        return False

    # Only Accelerate's launcher sets both variables by which the program recognises FSDP in time.
    if settings.value_for("backend") != "FSDP":
        return True
    if has_own_switch(settings):
        return not _asks_for_host_loading(settings)
    return bool(settings.matching(r"accelerate\..*cpu_ram_efficient_loading=(false|no)"))


def _asks_for_host_loading(settings: Settings) -> bool:
    """Return whether a setting turns `cpu_ram_efficient_loading` on, and takes effect."""
    names = settings.enabled_for("host_loading")
    if not has_own_switch(settings):
        return bool(names)

    # Given `fsdp`, Trainer overwrites the launcher's variable from its own `fsdp_config`, by
    # default with false (`_process_fsdp_args` in transformers 5.6 and 5.27).
    return any(name.startswith("fsdp_config.") for name in names)


def fsdp2_doubles_weights(recipe: Recipe) -> bool:
    """Return whether the layers' frozen weights have 16 bits under FSDP1, but 32 under FSDP2."""
    return recipe.fsdp2_widens_frozen and recipe.adapter is not None and not recipe.is_quantised


def alternative_jobs(settings: Settings, layout: Layout) -> list[dict[str, Any]]:
    """Return the changed fields of the jobs that may be faster, and need no other software."""
    can_use_fsdp = layout.framework == "transformers" and not settings.supplied.has_one_gpu
    if not (can_use_fsdp and fsdp2_doubles_weights(layout.recipe)):
        return []

    # FSDP1 halves these frozen weights, but has larger buffers and fewer sizes of shard groups.
    return [{"fsdp_version": 2 if layout.uses_fsdp1 else 1}]


def fallback_jobs(settings: Settings, job: dict[str, Any], layout: Layout) -> list[dict[str, Any]]:
    """Return the changed fields of the jobs whose FSDP needs less memory than the file's job."""
    if not layout.uses_fsdp1:
        return []

    synced = {"sync_each_batch": True}
    jobs: list[dict[str, Any]] = []
    if not (job["sync_each_batch"] or may_offload_with_fsdp1(settings)):
        jobs.append(synced)
    if not would_lose_master_weights(settings, job, layout):
        # Under FSDP2, only Axolotl's own switch shards quantised weights as they are loaded.
        is_sharded = job.get("sharded_loading", False) and not settings.enabled_for("host_loading")
        jobs.append({**synced, "fsdp_version": 2, "sharded_loading": is_sharded})
    return jobs


def has_master_weights(settings: Settings, job: dict[str, Any], sharding: Sharding) -> bool:
    """Return whether the optimizer updates 32-bit weights."""
    if job["framework"] == "deepspeed":
        return not settings.is_on("half_state")

    loads_16_bits = settings.is_on("half_weights")
    is_mixed_precision = settings.has_autocast
    if not (loads_16_bits or is_mixed_precision):
        text = "training in 32 bits cannot be planned; set `bf16: true`"
        settings.remark("unsupported", settings.explained(text))
    if "adapter" in job or not loads_16_bits:
        return True

    # Accelerate converts sharded weights to 32 bits, but Axolotl has its own set-up of FSDP2.
    keeps_16_bits = settings.traits.fsdp2_keeps_16_bits and job.get("fsdp_version") != 1
    return sharding != "none" and is_mixed_precision and not keeps_16_bits


def would_lose_master_weights(settings: Settings, job: dict[str, Any], layout: Layout) -> bool:
    """Return whether another sharding would drop the file's 32-bit master weights.

    Without DeepSpeed, Axolotl has them only under FSDP1, and our edits write FSDP2.
    """
    has_masters = job["master_weights"] and "adapter" not in job
    return settings.traits.fsdp2_keeps_16_bits and has_masters and layout.framework != "deepspeed"


def would_gain_master_weights(settings: Settings, job: dict[str, Any]) -> bool:
    """Return whether FSDP would add 32-bit master weights, as it does under mixed precision.

    It adds none in Axolotl's own set-up of FSDP2, nor on one GPU, where Trainer ignores it.
    """
    has_masters_if_sharded = has_master_weights(settings, job, "parameters")
    if settings.traits.fsdp2_keeps_16_bits or settings.supplied.has_one_gpu:
        return False
    return has_masters_if_sharded and not job["master_weights"]
