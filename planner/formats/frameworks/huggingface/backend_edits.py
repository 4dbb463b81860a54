"""The edits that change the sharding of a Trainer configuration, or its back end.

The *back end* is DDP, FSDP or DeepSpeed. `file_layout` is the layout that the file has, and
`layout` is the wanted one. Of its `data` data-parallel GPUs, each group of `shards` divides the
state; with several such groups, this is HSDP.

`Edits` maps the names of settings to their new values, and `None` removes a setting.
Settings are looked up by *role*, since their names differ between programs: `micro_batch` is
`micro_batch_size` in Axolotl, and `per_device_train_batch_size` in TRL.
"""

import json
import re
from dataclasses import replace
from typing import Any

from planner.formats.frameworks.huggingface.deepspeed import BUCKETS, STAGE_3
from planner.formats.frameworks.huggingface.edits import (
    OFFLOADING_FSDP_OPTIONS,
    Edits,
    backend_of,
    set_all,
)
from planner.formats.frameworks.huggingface.fsdp_versions import LAUNCHER_POLICY, has_own_switch
from planner.formats.frameworks.huggingface.layout import (
    WRAP_POLICY,
    buffer_sizes,
    deepspeed_settings,
    fsdp_settings,
)
from planner.formats.frameworks.huggingface.offloading import (
    sibling_without_offloading,
    without_deepspeed_offloading,
    without_fsdp_offloading,
    without_older_keys,
)
from planner.formats.frameworks.huggingface.read_sharding import (
    fsdp2_doubles_weights,
    shards_within_nodes,
)
from planner.formats.frameworks.huggingface.settings import KEYS, Settings
from planner.formats.frameworks.huggingface.trl_loss import may_refuse_liger
from planner.models.costs.layout import Layout

_FSDP1_STRATEGIES = {"parameters": "full_shard", "gradients": "shard_grad_op"}
_HYBRID_STRATEGIES = {"parameters": "hybrid_shard", "gradients": "hybrid_shard_zero2"}
"""These shard within each node."""


def backend_edits(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    """Edit DeepSpeed's or FSDP2's settings where they stand; otherwise replace them."""
    if layout.data == 1 and layout.framework == file_layout.framework == "transformers":
        return {}  # On one GPU, Trainer ignores FSDP.

    if backend_of(layout) != backend_of(file_layout) or _regroups(settings, file_layout, layout):
        return _new_backend(settings, layout)
    if file_layout.uses_fsdp1 and not layout.uses_fsdp1:
        return _new_backend(settings, layout)
    if _needs_fsdp1(layout) and not file_layout.uses_fsdp1:
        return _new_backend(settings, layout)

    # Axolotl drops its master weights by moving from FSDP1 to FSDP2.
    drops_masters = file_layout.recipe.master_weights and not layout.recipe.master_weights
    if drops_masters and settings.traits.fsdp2_keeps_16_bits and backend_of(layout) == "fsdp":
        return _new_backend(settings, layout)

    if backend_of(file_layout) == "deepspeed":
        edits = _edited_deepspeed(settings, file_layout, layout)
        edits |= _resized_buffers(file_layout, layout)
        return without_older_keys(settings, edits, layout.recipe)
    return _edited_fsdp(settings, file_layout, layout)


def _regroups(settings: Settings, file_layout: Layout, layout: Layout) -> bool:
    """Return whether the file's settings would give other shard groups than the layout has."""
    per_node = settings.supplied.gpus_per_node
    if per_node and file_layout.uses_fsdp1 and shards_within_nodes(settings):
        return layout.shards != min(layout.data, file_layout.shard_group or per_node)

    shard_group = layout.shards if layout.shards < layout.data else None
    return shard_group != file_layout.shard_group


def is_refused(settings: Settings, file_layout: Layout, layout: Layout) -> bool:
    """Return whether the program refuses or ignores a layout's settings, but not the file's."""
    if _needs_deepspeeds_masters(settings, file_layout, layout):
        return True

    # FSDP1 shards over all GPUs or over a node. Other groups take the device mesh of FSDP2.
    if _needs_fsdp1(layout) and layout.shards not in (layout.data, settings.supplied.gpus_per_node):
        return _regroups(settings, file_layout, layout)
    return _conflicts(settings, layout) and not _conflicts(settings, file_layout)


def _needs_fsdp1(layout: Layout) -> bool:
    """Return whether a layout is priced with FSDP1, and would take more memory with FSDP2."""
    return layout.uses_fsdp1 and fsdp2_doubles_weights(layout.recipe)


def _needs_deepspeeds_masters(settings: Settings, file_layout: Layout, layout: Layout) -> bool:
    """Return whether a layout leaves DeepSpeed, but has master weights that only that adds.

    Axolotl trains the 16-bit weights that it loads, under both DDP and FSDP2.
    """
    leaves_deepspeed = file_layout.framework == "deepspeed" and layout.framework != "deepspeed"
    has_masters = layout.recipe.master_weights and layout.recipe.adapter is None
    keeps_16_bits = settings.traits.fsdp2_keeps_16_bits and settings.is_on("half_weights")
    return leaves_deepspeed and has_masters and keeps_16_bits


def _conflicts(settings: Settings, layout: Layout) -> bool:
    if layout.recipe.effective_loss == "fused" and settings.needs_logits:
        return True
    if layout.recipe.effective_kernels == "fused" and settings.obstacles_to("fused_kernels"):
        return True

    # A file that has Liger shows that its TRL takes it, but perhaps not beside an adapter.
    job = layout.recipe
    is_known_to_work = settings.is_on("fused_kernels") and not job.adapter
    has_untried_liger = job.effective_kernels == "fused" and not is_known_to_work
    if has_untried_liger and may_refuse_liger(settings, job.preference, job.loss):
        return True

    patterns = settings.program_table("conflicts")
    conflicting = []
    if backend_of(layout) == "deepspeed" and layout.sharding == "parameters":
        conflicting.append(patterns.get("zero3", ""))
    if backend_of(layout) == "fsdp":
        conflicting.append(patterns.get("fsdp", ""))
        if layout.recipe.is_quantised:
            conflicting.append(patterns.get("quantised_fsdp", ""))
    return bool(settings.enabled_matching(" ".join(conflicting)))


def _edited_deepspeed(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    before = _deepspeed_edits(file_layout)
    after = _deepspeed_edits(layout)
    if before == after:
        return {}

    wanted = layout.recipe
    edits = without_deepspeed_offloading(settings, wanted)
    if _only_offloads_less(before, after):
        sibling = {} if wanted.offloaded else sibling_without_offloading(settings)
        return sibling or edits

    has_deepspeed_config = bool(settings.enabled_for("deepspeed"))
    if not has_deepspeed_config:
        # DeepSpeed is set up by Accelerate's own keys, which cannot express all its settings.
        return _new_backend(settings, layout)

    edits |= after
    keeps_zero_stage = layout.sharding == file_layout.sharding
    if keeps_zero_stage:
        # The file keeps its own values for all that the plan does not change.
        return _differing_from(before, edits)
    return edits


def _only_offloads_less(before: Edits, after: Edits) -> bool:
    """Return whether DeepSpeed's settings `after` are those `before`, without some offloading."""
    differences = before.items() ^ after.items()
    return all("offload" in name and name not in after for name, _ in differences)


def _differing_from(before: Edits, edits: Edits) -> Edits:
    """Return the edits without those that repeat a value in `before`."""
    return {name: value for name, value in edits.items() if (name, value) not in before.items()}


def _edited_fsdp(settings: Settings, file_layout: Layout, layout: Layout) -> Edits:
    """Change what FSDP shards, wraps or offloads. A file that stays with DDP gets no edits."""
    edits: Edits = {}
    if layout.recipe.offload_weights != file_layout.recipe.offload_weights:
        if layout.recipe.offload_weights:
            return _new_backend(settings, layout)
        edits = without_fsdp_offloading(settings)
    if file_layout.is_unwrapped and not layout.is_unwrapped:
        edits |= _wrapping(settings, options=edits.get("fsdp", settings.value("fsdp")))

    if layout.sharding == file_layout.sharding:
        return edits
    has_switch = settings.matching(".*reshard_after_forward=(true|false)")
    if has_switch and not file_layout.uses_fsdp1:
        return edits | {settings.name_for("resharding"): layout.sharding == "parameters"}
    return _new_backend(settings, layout)


def _wrapping(settings: Settings, options: str | list[str]) -> Edits:
    """Return the edits that make FSDP wrap the layers; `options` is the value of `fsdp`."""
    edits: Edits = dict.fromkeys(settings.matching(".*auto_wrap_policy=NO_WRAP"), WRAP_POLICY)
    if not has_own_switch(settings):
        return edits or {LAUNCHER_POLICY: WRAP_POLICY}
    if settings.program == "Axolotl":
        return edits | {"fsdp_config.auto_wrap_policy": WRAP_POLICY}
    if settings.program == "ms-swift":  # Its `fsdp` names a file, and it wraps by default.
        return edits

    # Only this word wraps in all releases.
    words = re.findall(r"\w+", str(options).replace("true", "full_shard"))
    words = list(dict.fromkeys([*words, "auto_wrap"]))
    return edits | {"fsdp": words if str(options).startswith("[") else " ".join(words)}


def _new_backend(settings: Settings, layout: Layout) -> Edits:
    """Remove all settings of the file's back end, and write those of the layout's."""
    edits = _without_backend(settings)
    if backend_of(layout) == "deepspeed":
        edits |= _deepspeed_edits(layout) | _resized_buffers(Layout(), layout)
        edits |= {f"deepspeed.{name}": "auto" for name in KEYS["automatic"]}
    elif _needs_fsdp1(layout):
        edits["fsdp"] = _fsdp1_options(layout)
    elif backend_of(layout) == "fsdp":
        edits |= _new_fsdp(settings, layout)

    # FSDP and DeepSpeed can load the best model only from a whole checkpoint.
    switches = settings.enabled_matching("save_only_model load_best_model_at_end")
    if backend_of(layout) != "ddp" and len(switches) == 2:
        edits["save_only_model"] = False
    return edits


def _without_backend(settings: Settings) -> Edits:
    """Return the edits that leave the file with plain DDP."""
    enabled_backends = settings.enabled_matching("fsdp deepspeed")
    removed = [*enabled_backends, "fsdp_config", *_fsdp_switches(settings), *_hsdp_sizes(settings)]
    edits: Edits = dict.fromkeys(removed, None)

    # Accelerate's file may select a back end too.
    if settings.value_for("backend") in ("FSDP", "DEEPSPEED"):
        edits |= _accelerate_to_ddp(settings)

    # Accelerate's flags for DeepSpeed, such as `--zero_stage`, would contradict the new settings.
    flags = settings.command.flag_of if settings.command else {}
    stale = [name for name in flags if name.startswith("accelerate.deepspeed_config.")]
    return edits | dict.fromkeys(stale, None)


def _accelerate_to_ddp(settings: Settings) -> Edits:
    """Return the edits that make Accelerate launch DDP, which it calls `MULTI_GPU`."""
    backend_setting = settings.name_for("backend")
    # A stock file, which comes with the program, has no lines to edit, so another is named instead.
    is_stock_file = settings.written[backend_setting].line is None
    if is_stock_file:
        return {settings.name_for("launcher"): "multi_gpu"}
    return {backend_setting: "MULTI_GPU", **set_all(settings, "launcher_sharding", None)}


def _fsdp_switches(settings: Settings) -> Edits:
    """Return the settings that turn FSDP on, such as Trainer's `fsdp: full_shard auto_wrap`."""
    switches: Edits = settings.program_table("edits")["fsdp"]
    return switches


def _hsdp_sizes(settings: Settings) -> dict[str, str]:
    """Return the settings that size HSDP's groups, as templates with `{shards}` or `{copies}`."""
    return settings.program_table("mesh")


def _fsdp1_options(layout: Layout) -> str:
    """Return the value of `fsdp` for a program whose `transformers` defaults to FSDP1."""
    strategies = _HYBRID_STRATEGIES if layout.shards < layout.data else _FSDP1_STRATEGIES
    options = f"{strategies[layout.sharding]} auto_wrap"
    return f"{options} offload" if layout.recipe.offload_weights else options


def _new_fsdp(settings: Settings, layout: Layout) -> Edits:
    config = {"fsdp_version": 2, **fsdp_settings(layout)}
    if layout.recipe.sharded_loading:
        config["cpu_ram_efficient_loading"] = True
    edits: Edits = dict(_fsdp_switches(settings))
    if layout.recipe.offload_weights:
        config[settings.traits.fsdp_offload_key] = True
        if "fsdp" in edits:
            edits["fsdp"] = OFFLOADING_FSDP_OPTIONS

    # Trainer saves the weights alone only if it gathers them. Older versions, such as the 5.6 that
    # LLaMA-Factory needs, take that from the variable; Axolotl sets it itself.
    if settings.enabled_matching("save_only_model"):
        config["state_dict_type"] = "FULL_STATE_DICT"
        if settings.traits.needs_state_dict_variable:
            edits["FSDP_STATE_DICT_TYPE"] = "FULL_STATE_DICT"
    edits["fsdp_config"] = json.dumps(config)

    # HSDP also needs the size and the number of its shard groups.
    if layout.shards < layout.data:
        copies = layout.data // layout.shards
        for name, template in _hsdp_sizes(settings).items():
            edits[name] = template.format(shards=layout.shards, copies=copies)
    return edits


def _deepspeed_edits(layout: Layout) -> Edits:
    """Return the exported settings, without DeepSpeed's defaults and what Trainer fills in."""
    implied_endings = (*BUCKETS, *STAGE_3, *KEYS["automatic"])
    exported = _dotted("deepspeed", deepspeed_settings(layout, "bf16"))
    return {name: value for name, value in exported.items() if not name.endswith(implied_endings)}


def _resized_buffers(old: Layout, layout: Layout) -> Edits:
    """Return the edits for the sizes of DeepSpeed's buffers that differ from the `old` job's."""
    before = buffer_sizes(replace(layout, recipe=old.recipe))
    return _dotted("deepspeed.zero_optimization", _differing_from(before, buffer_sizes(layout)))


def _dotted(name: str, value: Any) -> Edits:
    """Flatten nested mappings: for the name `a`, {"b": 1} gives {"a.b": 1}."""
    if not isinstance(value, dict):
        return {name: value}
    edits: Edits = {}
    for key, nested in value.items():
        edits |= _dotted(f"{name}.{key}", nested)
    return edits
