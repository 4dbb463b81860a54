"""Writes a plan as edits of a TRL, Axolotl or LLaMA-Factory configuration."""

import json
import math
from dataclasses import dataclass
from typing import Any

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.huggingface.deepspeed import BUCKETS, STAGE_3
from planner.formats.frameworks.huggingface.layout import (
    DTYPES,
    deepspeed_settings,
    fsdp_settings,
    is_mixed_precision,
    loaded_dtype,
    optimizer_name,
)
from planner.formats.frameworks.huggingface.model import attention_kernel, lora_settings
from planner.formats.frameworks.huggingface.settings import KEYS, Settings, as_text
from planner.models.base.errors import refuse
from planner.models.costs.layout import Layout
from planner.models.descriptions.job import Job

Edits = dict[str, Any]
"""New values by the names of settings; `None` removes one."""

_LORA_ROLES = ("rank", "targets", "target_parameters", "trained_modules")
_AXOLOTL_SWITCHES = ("quantised_experts", "sharded_loading")
_LIGER_PLUGIN = "axolotl.integrations.liger.LigerPlugin"


def priced_settings(settings: Settings, own: Layout) -> Edits:
    """Return the edits that make a file run with the priced widths of tensors."""
    edits: Edits = {}
    if "dtype" in settings.roles and own.recipe.adapter and not settings.is_on("half_weights"):
        edits[settings.name("dtype")] = DTYPES[settings.precision]
    if own.recipe.frozen_precision == "nf4":  # Axolotl ignores `load_in_4bit` beside `lora`.
        edits |= dict.fromkeys(settings.names("nf4") and settings.active("adapter"), "qlora")
    if not is_mixed_precision(own):  # The moments are priced as wide as the weights.
        edits |= dict.fromkeys(settings.active(r"optim\w*=.*32bit"), optimizer_name(own))
    return edits


def _backend(layout: Layout) -> str:
    if layout.framework == "deepspeed":
        return "deepspeed"
    return "ddp" if layout.sharding == "none" else "fsdp"


def _dotted(name: str, value: Any) -> Edits:
    if not isinstance(value, dict):
        return {name: value}
    return {x: y for key in value for x, y in _dotted(f"{name}.{key}", value[key]).items()}


def _deepspeed(layout: Layout) -> Edits:
    """Return the exported settings, without DeepSpeed's defaults and what Trainer fills in."""
    implied = (*BUCKETS, *STAGE_3, *KEYS["automatic"])
    exported = _dotted("deepspeed", deepspeed_settings(layout, "bf16"))
    return {name: value for name, value in exported.items() if not name.endswith(implied)}


@dataclass(frozen=True)
class Speller:
    """Edits only the settings in which a plan differs from `own`, the layout of the file."""

    settings: Settings
    own: Layout

    def __call__(self, setup: Setup) -> dict[str, str]:
        """Return all settings of the file, edited for a setup."""
        settings, layout = self.settings, setup.layout
        edits = priced_settings(settings, self.own) | self._batch(setup) | self._sharding(layout)
        edits |= self._features(setup) | self._adapter(setup)
        edits |= self._weights(layout) | self._optimizer(layout)
        edits |= self._checkpointing(layout, is_fsdp_replaced="fsdp_config" in edits)
        if _backend(layout) == "fsdp" and layout.micro_batches > 1:
            # Otherwise each GPU accumulates the gradients of the whole model.
            edits[settings.name("sync")] = True
        values = {name: each.value for name, each in settings.written.items()} | edits
        return {name: as_text(value) for name, value in values.items() if value is not None}

    def _all(self, role: str, value: object) -> Edits:
        return dict.fromkeys(self.settings.names(role), value)

    def _batch(self, setup: Setup) -> Edits:
        name, layout, own = self.settings.name, setup.layout, self.own
        edits: Edits = {}
        if (layout.micro_batch, layout.micro_batches) != (own.micro_batch, own.micro_batches):
            edits[name("micro_batch")] = layout.micro_batch
            edits[name("accumulation")] = layout.micro_batches
            edits |= self._all("replica_batch", None)
            edits |= self._all("deepspeed_batch", "auto") if layout.framework == "deepspeed" else {}
        # Without packing, a shorter `--sequence` describes the data, and needs no truncation.
        is_filled = self.settings.is_on("packing") or self.settings.is_on("full_padding")
        is_longest = setup.sequence == self.settings.supplied.sequence and not is_filled
        limit = own.recipe.sequence if isinstance(own.recipe, Job) else None
        if setup.sequence != limit and not (is_longest and setup.sequence < (limit or math.inf)):
            edits[name("sequence")] = setup.sequence
        return edits

    def _checkpointing(self, layout: Layout, *, is_fsdp_replaced: bool) -> Edits:
        recomputes, switches = layout.recompute == "full", self.settings.names("checkpointing")
        kept = [name for name in switches if not (is_fsdp_replaced and "fsdp_config" in name)]
        if layout.recompute == self.own.recompute and kept == switches:
            return {}
        if "no_checkpointing" in self.settings.roles:
            inverse = self.settings.name("no_checkpointing")
            return dict.fromkeys(kept, recomputes) | {inverse: not recomputes}
        return dict.fromkeys([self.settings.name("own_checkpointing"), *kept], recomputes)

    def _sharding(self, layout: Layout) -> Edits:
        """Edit DeepSpeed's or FSDP2's settings where they stand; otherwise replace them."""
        settings, own, recipe = self.settings, self.own, layout.recipe
        if layout.data == 1 and layout.framework == own.framework == "transformers":
            return {}
        group = layout.shards if layout.shards < layout.data else None
        # Axolotl drops its master weights by moving from FSDP1 to FSDP2.
        drops_masters = (
            settings.program == "Axolotl" and own.recipe.master_weights > recipe.master_weights
        )
        if _backend(layout) != _backend(own) or group != own.shard_group or drops_masters:
            return self._new_backend(layout)
        if _backend(own) == "deepspeed":
            before, after = _deepspeed(own), _deepspeed(layout)
            if before != after and not settings.names("deepspeed"):
                return self._new_backend(layout)  # Accelerate's own keys cannot express them all.
            offloads = self._all("offload", "none") | self._all("offload_weights", "none")
            # Within a stage, the file's other choices stay.
            same = before.items() if layout.sharding == own.sharding else ()
            edits = {x: y for x, y in (offloads | after).items() if (x, y) not in same}
            return {} if before == after else edits
        if recipe.offload_weights != own.recipe.offload_weights:
            return self._new_backend(layout)
        if layout.sharding == own.sharding:
            return {}
        if settings.matching(".*reshard_after_forward=(true|false)"):
            return {settings.name("resharding"): layout.sharding == "parameters"}
        return self._new_backend(layout)

    def _new_backend(self, layout: Layout) -> Edits:
        settings, mesh = self.settings, self.settings.table("mesh")
        fsdp = settings.table("edits")["fsdp"]
        replaced = [*settings.active("fsdp deepspeed"), "fsdp_config", *fsdp, *mesh]
        edits: Edits = dict.fromkeys(replaced)
        launcher_shards = settings.text("backend") in ("FSDP", "DEEPSPEED")
        if launcher_shards and settings.written[settings.name("backend")].line is None:
            edits[settings.name("launcher")] = "multi_gpu"  # A stock file cannot be edited.
        elif launcher_shards:
            edits[settings.name("backend")] = "MULTI_GPU"
            edits |= self._all("launcher_sharding", None)
        if _backend(layout) == "deepspeed":
            edits |= _deepspeed(layout) | {
                f"deepspeed.{name}": "auto" for name in KEYS["automatic"]
            }
        if _backend(layout) == "fsdp":
            config = {"fsdp_version": 2, **fsdp_settings(layout)}
            if layout.recipe.sharded_loading:
                config["cpu_ram_efficient_loading"] = True
            if layout.recipe.offload_weights:
                config["offload_params" if settings.program == "Axolotl" else "cpu_offload"] = True
            edits |= {**fsdp, "fsdp_config": json.dumps(config)}
            if layout.shards < layout.data:
                sizes = {"shards": layout.shards, "copies": layout.data // layout.shards}
                edits |= {name: value.format(**sizes) for name, value in mesh.items()}
        return edits

    def _features(self, setup: Setup) -> Edits:
        settings, recipe, own = self.settings, setup.layout.recipe, self.own.recipe
        switch_on = settings.table("edits")
        edits: Edits = {}
        if recipe.flash_attention and not own.flash_attention:
            edits |= self._all("eager_attention", None)
            edits |= switch_on["flash_attention"]
        if recipe.effective_kernels == "fused" != own.kernels:
            edits |= switch_on["fused_kernels"]
        if recipe.effective_loss == "fused" != own.loss:
            edits |= self._all("chunked_loss", None) | self._all("in_place_loss", None)
            edits |= switch_on["fused_loss"]
        plugins = [settings.value(name).strip("[]") for name in settings.active("plugins")]
        if any(name.startswith("liger_") for name in edits) and _LIGER_PLUGIN not in str(plugins):
            edits["plugins"] = [*plugins, _LIGER_PLUGIN]
        if recipe.adapter and not own.adapter:
            edits |= {
                settings.name(x[1:-1]) if "{" in x else x: y for x, y in switch_on["lora"].items()
            }
        edits |= self._quantisation(setup.layout)
        blanks = {"{kernel}": attention_kernel(setup.model), "{dtype}": DTYPES[settings.precision]}
        return {name: blanks.get(str(value), value) for name, value in edits.items()}

    def _quantisation(self, layout: Layout) -> Edits:
        settings, recipe, own = self.settings, layout.recipe, self.own.recipe
        edits: Edits = {}
        wanted = [x for x in _AXOLOTL_SWITCHES if getattr(recipe, x) > getattr(own, x)]
        if is_changed := recipe.frozen_precision != own.frozen_precision:
            edits |= self._all(own.frozen_precision, None) if own.is_quantised else {}
            edits |= dict.fromkeys(settings.active("adapter=qlora"), "lora")
        if recipe.is_quantised and (is_changed or _backend(layout) == "fsdp" != _backend(self.own)):
            wanted.append(recipe.frozen_precision)
        for name in wanted:
            if name not in settings.table("edits"):
                message = f"{settings.program} has no setting for `{name}`"
                raise refuse("choice-unsupported", message, "Plan without `--from`, for Axolotl.")
            edits |= settings.table("edits")[name]
        return edits

    def _adapter(self, setup: Setup) -> Edits:
        settings, adapter, own = self.settings, setup.layout.recipe.adapter, self.own.recipe.adapter
        before = lora_settings(setup.model, own) if own else {}
        after = lora_settings(setup.model, adapter) if adapter else {}
        edits = {x: after.get(x) for x in after | before if after.get(x) != before.get(x)}
        # Axolotl cannot combine `lora_target_linear` with quantised experts.
        if setup.layout.recipe.quantised_experts and settings.is_on("all_targets"):
            edits["lora_target_modules"] = after["lora_target_modules"]
        if "lora_target_modules" in edits:
            edits |= self._all("all_targets", None)
        if settings.program == "LLaMA-Factory":  # It takes neither lists nor patterns.
            edits |= {name: "all" for name, x in edits.items() if isinstance(x, str)}
            edits |= {name: ",".join(x) for name, x in edits.items() if isinstance(x, list)}
        names = {KEYS["roles"][role].split()[0]: settings.name(role) for role in _LORA_ROLES}
        return {names.get(name, name): value for name, value in edits.items()}

    def _weights(self, layout: Layout) -> Edits:
        """Keep the planned width of the weights, which also depends on the back end."""
        settings, backend = self.settings, _backend(layout)
        before, after = (
            (_backend(each), each.recipe.master_weights, each.recipe.adapter)
            for each in (self.own, layout)
        )
        if before == after or settings.program == "Axolotl":
            return {}
        is_half = not is_mixed_precision(layout)
        edits: Edits = {}
        if "dtype" in settings.roles:
            edits[settings.name("dtype")] = loaded_dtype(layout, settings.precision)
        elif is_half != settings.is_on("half_weights"):
            edits[settings.name("half_weights")] = is_half
        if is_half and backend == "fsdp":
            # With mixed precision, Accelerate would convert the shards to 32 bits.
            edits |= {name: "'no'" if "." in name else False for name in settings.names("autocast")}
        elif not (is_half or settings.is_on("autocast")):
            edits["bf16"] = True
        return edits

    def _optimizer(self, layout: Layout) -> Edits:
        recipe, own = layout.recipe, self.own.recipe
        is_same = (recipe.optimizer, recipe.fused_optimizer) == (own.optimizer, own.fused_optimizer)
        if self.settings.active(r"optim\w*=.*bit") and self._sharding(layout).get("fsdp_config"):
            is_same = False  # No optimizer of bitsandbytes runs under FSDP2.
        name = "muon" if recipe.optimizer == "muon" else optimizer_name(layout)
        edits = {self.settings.name("optimizer"): name, "deepspeed.optimizer": None}
        return {} if is_same else edits
