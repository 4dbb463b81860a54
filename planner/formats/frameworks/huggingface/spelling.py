"""Expresses a plan as edits of a TRL, Axolotl, LLaMA-Factory or ms-swift configuration.

To double the micro-batch and switch recomputation off in a file of Axolotl, the edits are:

    {"micro_batch_size": 4, "gradient_accumulation_steps": 2, "gradient_checkpointing": False}

`Speller` compares a plan with the file topic by topic, and edits only what differs. The programs
have different names for one thing, so settings are found by their *role*: `settings.name(role)` is
the name in this file, and `settings.names(role)` lists the role's settings that are switched on.
`settings.table("edits")` holds the program's edits that switch each feature on. The *back end* of a
layout is DDP, FSDP or DeepSpeed.
"""

import json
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


def priced_settings(settings: Settings, file_layout: Layout) -> Edits:
    """Return the edits that make a file run with the widths of tensors that we predict for it."""
    recipe = file_layout.recipe
    edits: Edits = {}

    # Frozen weights are priced in 16 bits.
    if "dtype" in settings.roles and recipe.adapter and not settings.is_on("half_weights"):
        edits[settings.name("dtype")] = DTYPES[settings.precision]

    # Axolotl ignores `load_in_4bit` beside `adapter: lora`.
    if recipe.frozen_precision == "nf4" and settings.names("nf4"):
        edits |= dict.fromkeys(settings.active("adapter"), "qlora")

    # The moments are priced as wide as the weights, which have 16 bits without mixed precision.
    if not is_mixed_precision(file_layout):
        edits |= dict.fromkeys(settings.active(r"optim\w*=.*32bit"), optimizer_name(file_layout))
    return edits


def _backend(layout: Layout) -> str:
    if layout.framework == "deepspeed":
        return "deepspeed"
    return "ddp" if layout.sharding == "none" else "fsdp"


def _dotted(name: str, value: Any) -> Edits:
    """Flatten nested mappings: for the name `a`, {"b": 1} gives {"a.b": 1}."""
    if not isinstance(value, dict):
        return {name: value}
    edits: Edits = {}
    for key, nested in value.items():
        edits |= _dotted(f"{name}.{key}", nested)
    return edits


def _deepspeed(layout: Layout) -> Edits:
    """Return the exported settings, without DeepSpeed's defaults and what Trainer fills in."""
    implied = (*BUCKETS, *STAGE_3, *KEYS["automatic"])
    exported = _dotted("deepspeed", deepspeed_settings(layout, "bf16"))
    return {name: value for name, value in exported.items() if not name.endswith(implied)}


@dataclass(frozen=True)
class Speller:
    """Edits only the settings in which a plan differs from the layout that the file has."""

    settings: Settings
    file_layout: Layout

    def __call__(self, setup: Setup) -> dict[str, str]:
        """Return all settings of the file, edited for a setup."""
        settings, layout = self.settings, setup.layout
        edits = priced_settings(settings, self.file_layout)
        edits |= self._batch(layout)
        edits |= self._sequence(setup.sequence)
        edits |= self._sharding(layout)
        edits |= self._features(setup)
        edits |= self._adapter(setup)
        edits |= self._weights(layout)
        edits |= self._optimizer(layout)
        edits |= self._checkpointing(layout, is_fsdp_replaced="fsdp_config" in edits)
        if _backend(layout) == "fsdp" and layout.micro_batches > 1:
            # Reduce after every micro-batch, or each GPU accumulates the whole model's gradients.
            edits[settings.name("sync")] = True

        values = {name: written.value for name, written in settings.written.items()} | edits
        return {name: as_text(value) for name, value in values.items() if value is not None}

    def _set_all(self, role: str, value: object) -> Edits:
        """Give a value to each setting of a role that is switched on; `None` removes them."""
        return dict.fromkeys(self.settings.names(role), value)

    def _batch(self, layout: Layout) -> Edits:
        old = self.file_layout
        if layout.micro_batch == old.micro_batch and layout.micro_batches == old.micro_batches:
            return {}
        edits: Edits = {
            self.settings.name("micro_batch"): layout.micro_batch,
            self.settings.name("accumulation"): layout.micro_batches,
        }

        # No other setting may repeat the old sizes.
        edits |= self._set_all("replica_batch", None)
        if layout.framework == "deepspeed":
            edits |= self._set_all("deepspeed_batch", "auto")
        return edits

    def _sequence(self, sequence: int) -> Edits:
        settings, old_recipe = self.settings, self.file_layout.recipe
        limit = old_recipe.sequence if isinstance(old_recipe, Job) else None

        # Unless samples are packed or padded to the limit, a shorter `--sequence` only describes
        # the longest sample, and the file needs no new limit.
        fills_limit = settings.is_on("packing") or settings.is_on("full_padding")
        is_shorter = limit is None or sequence < limit
        describes_data = sequence == settings.supplied.sequence and is_shorter and not fills_limit
        if sequence == limit or describes_data:
            return {}
        return {settings.name("sequence"): sequence}

    def _checkpointing(self, layout: Layout, *, is_fsdp_replaced: bool) -> Edits:
        """Switch recomputation on or off. A switch inside a replaced `fsdp_config` is lost."""
        settings = self.settings
        switches = settings.names("checkpointing")
        remaining = switches
        if is_fsdp_replaced:
            remaining = [name for name in switches if "fsdp_config" not in name]
        if layout.recompute == self.file_layout.recompute and remaining == switches:
            return {}

        recomputes = layout.recompute == "full"
        if "no_checkpointing" in settings.roles:  # LLaMA-Factory's own switch is inverted.
            off_switch = settings.name("no_checkpointing")
            return dict.fromkeys(remaining, recomputes) | {off_switch: not recomputes}
        return dict.fromkeys([settings.name("own_checkpointing"), *remaining], recomputes)

    def _sharding(self, layout: Layout) -> Edits:
        """Edit DeepSpeed's or FSDP2's settings where they stand; otherwise replace them."""
        old = self.file_layout
        if layout.data == 1 and layout.framework == old.framework == "transformers":
            return {}  # On one GPU, Trainer ignores FSDP.

        shard_group = layout.shards if layout.shards < layout.data else None
        if _backend(layout) != _backend(old) or shard_group != old.shard_group:
            return self._new_backend(layout)

        # Axolotl drops its master weights by moving from FSDP1 to FSDP2.
        drops_masters = old.recipe.master_weights and not layout.recipe.master_weights
        if drops_masters and self.settings.program == "Axolotl":
            return self._new_backend(layout)

        if _backend(old) == "deepspeed":
            return self._edited_deepspeed(layout)
        return self._edited_fsdp(layout)

    def _edited_deepspeed(self, layout: Layout) -> Edits:
        before = _deepspeed(self.file_layout)
        after = _deepspeed(layout)
        if before == after:
            return {}
        if not self.settings.names("deepspeed"):
            # DeepSpeed is set up by Accelerate's own keys, which cannot express all its settings.
            return self._new_backend(layout)

        # Switch offloading off, unless the new settings switch it on again.
        edits = self._set_all("offload", "none") | self._set_all("offload_weights", "none") | after
        if layout.sharding != self.file_layout.sharding:
            return edits

        # Within a ZeRO stage, the file keeps its own values for all that the plan does not change.
        return {name: value for name, value in edits.items() if (name, value) not in before.items()}

    def _edited_fsdp(self, layout: Layout) -> Edits:
        """Change what FSDP shards. A file that stays with DDP gets no edits."""
        if layout.recipe.offload_weights != self.file_layout.recipe.offload_weights:
            return self._new_backend(layout)
        if layout.sharding == self.file_layout.sharding:
            return {}
        if self.settings.matching(".*reshard_after_forward=(true|false)"):
            return {self.settings.name("resharding"): layout.sharding == "parameters"}
        return self._new_backend(layout)

    def _new_backend(self, layout: Layout) -> Edits:
        """Remove all settings of the file's back end, and write those of the layout's."""
        edits = self._without_backend()
        if _backend(layout) == "deepspeed":
            edits |= _deepspeed(layout)
            edits |= {f"deepspeed.{name}": "auto" for name in KEYS["automatic"]}
        elif _backend(layout) == "fsdp":
            edits |= self._new_fsdp(layout)
        return edits

    def _without_backend(self) -> Edits:
        settings = self.settings
        fsdp_switches = settings.table("edits")["fsdp"]
        hsdp_sizes = settings.table("mesh")
        removed = [*settings.active("fsdp deepspeed"), "fsdp_config", *fsdp_switches, *hsdp_sizes]
        edits: Edits = dict.fromkeys(removed)

        # Accelerate's file may select a back end too. A stock file, which comes with the program,
        # has no lines to edit, so another is named instead.
        if settings.text("backend") in ("FSDP", "DEEPSPEED"):
            is_stock_file = settings.written[settings.name("backend")].line is None
            if is_stock_file:
                edits[settings.name("launcher")] = "multi_gpu"
            else:
                edits[settings.name("backend")] = "MULTI_GPU"
                edits |= self._set_all("launcher_sharding", None)
        return edits

    def _new_fsdp(self, layout: Layout) -> Edits:
        settings = self.settings
        config = {"fsdp_version": 2, **fsdp_settings(layout)}
        if layout.recipe.sharded_loading:
            config["cpu_ram_efficient_loading"] = True
        if layout.recipe.offload_weights:
            key = "offload_params" if settings.program == "Axolotl" else "cpu_offload"
            config[key] = True
        edits: Edits = {**settings.table("edits")["fsdp"], "fsdp_config": json.dumps(config)}

        # HSDP also needs the size and the number of its shard groups.
        if layout.shards < layout.data:
            copies = layout.data // layout.shards
            for name, template in settings.table("mesh").items():
                edits[name] = template.format(shards=layout.shards, copies=copies)
        return edits

    def _features(self, setup: Setup) -> Edits:
        """Switch on the kernels, LoRA and quantisation that the plan has and the file lacks."""
        settings, recipe = self.settings, setup.layout.recipe
        edits = self._kernels(setup.layout)
        if recipe.adapter and not self.file_layout.recipe.adapter:
            for key, value in settings.table("edits")["lora"].items():
                # A key in braces, such as `{method}`, is a role.
                name = settings.name(key.strip("{}")) if "{" in key else key
                edits[name] = value
        edits |= self._quantisation(setup.layout)

        placeholders = {
            "{kernel}": attention_kernel(setup.model),
            "{dtype}": DTYPES[settings.precision],
        }
        return {name: placeholders.get(str(value), value) for name, value in edits.items()}

    def _kernels(self, layout: Layout) -> Edits:
        settings = self.settings
        old, new = self.file_layout.recipe, layout.recipe
        switch_on = settings.table("edits")
        edits: Edits = {}
        if new.flash_attention and not old.flash_attention:
            edits |= self._set_all("eager_attention", None)
            edits |= switch_on["flash_attention"]
        if new.effective_kernels == "fused" and old.kernels != "fused":
            edits |= switch_on["fused_kernels"]
        if new.effective_loss == "fused" and old.loss != "fused":
            edits |= self._set_all("chunked_loss", None) | self._set_all("in_place_loss", None)
            edits |= switch_on["fused_loss"]

        # Axolotl's `liger_*` settings work only with its plugin.
        plugins = [settings.value(name).strip("[]") for name in settings.active("plugins")]
        if any(name.startswith("liger_") for name in edits) and _LIGER_PLUGIN not in str(plugins):
            edits["plugins"] = [*plugins, _LIGER_PLUGIN]
        return edits

    def _quantisation(self, layout: Layout) -> Edits:
        settings = self.settings
        old, new = self.file_layout.recipe, layout.recipe
        changes_format = new.frozen_precision != old.frozen_precision

        # Remove the old format, whose settings have the role `nf4` or `int8`.
        edits: Edits = {}
        if changes_format:
            if old.is_quantised:
                edits |= self._set_all(old.frozen_precision, None)
            edits |= dict.fromkeys(settings.active("adapter=qlora"), "lora")

        # A move to FSDP writes the format again, since FSDP needs its storage type too.
        features = [
            name for name in _AXOLOTL_SWITCHES if getattr(new, name) and not getattr(old, name)
        ]
        moves_to_fsdp = _backend(layout) == "fsdp" and _backend(self.file_layout) != "fsdp"
        if new.is_quantised and (changes_format or moves_to_fsdp):
            features.append(new.frozen_precision)

        for name in features:
            if name not in settings.table("edits"):
                message = f"{settings.program} has no setting for `{name}`"
                raise refuse("choice-unsupported", message, "Plan without `--from`, for Axolotl.")
            edits |= settings.table("edits")[name]
        return edits

    def _adapter(self, setup: Setup) -> Edits:
        """Edit the adapter under TRL's names, and then translate these to the file's."""
        settings = self.settings
        old, new = self.file_layout.recipe.adapter, setup.layout.recipe.adapter
        before = lora_settings(setup.model, old) if old else {}
        after = lora_settings(setup.model, new) if new else {}
        changed = [name for name in after | before if after.get(name) != before.get(name)]
        edits = {name: after.get(name) for name in changed}

        # Axolotl cannot combine `lora_target_linear`, the role `all_targets`, with quantised
        # experts. Any list of modules replaces that setting.
        if setup.layout.recipe.quantised_experts and settings.is_on("all_targets"):
            edits["lora_target_modules"] = after["lora_target_modules"]
        if "lora_target_modules" in edits:
            edits |= self._set_all("all_targets", None)

        if settings.program == "LLaMA-Factory":  # It takes neither regular expressions nor lists.
            for name, value in edits.items():
                if isinstance(value, str):
                    edits[name] = "all"
                elif isinstance(value, list):
                    edits[name] = ",".join(value)

        # In the table of roles that all programs share, the first pattern is TRL's name.
        name_in_file = {KEYS["roles"][role].split()[0]: settings.name(role) for role in _LORA_ROLES}
        return {name_in_file.get(name, name): value for name, value in edits.items()}

    def _weights(self, layout: Layout) -> Edits:
        """Keep the planned width of the weights, which also depends on the back end."""
        settings, old = self.settings, self.file_layout
        is_unchanged = (
            _backend(layout) == _backend(old)
            and layout.recipe.master_weights == old.recipe.master_weights
            and layout.recipe.adapter == old.recipe.adapter
        )

        # Axolotl has no separate setting for the loaded type: its `bf16` decides that too.
        if is_unchanged or settings.program == "Axolotl":
            return {}

        # A program has either a type in which it loads the weights, or a switch for 16 bits.
        trains_16_bits = not is_mixed_precision(layout)
        edits: Edits = {}
        if "dtype" in settings.roles:
            edits[settings.name("dtype")] = loaded_dtype(layout, settings.precision)
        elif trains_16_bits != settings.is_on("half_weights"):
            edits[settings.name("half_weights")] = trains_16_bits

        if trains_16_bits and _backend(layout) == "fsdp":
            # With mixed precision, Accelerate would convert the shards to 32 bits. Its own setting,
            # `accelerate.mixed_precision`, is switched off by the text 'no'.
            for name in settings.names("autocast"):
                edits[name] = "'no'" if "." in name else False
        elif not trains_16_bits and not settings.is_on("autocast"):
            edits["bf16"] = True
        return edits

    def _optimizer(self, layout: Layout) -> Edits:
        old, new = self.file_layout.recipe, layout.recipe
        is_same = new.optimizer == old.optimizer and new.fused_optimizer == old.fused_optimizer

        # No optimizer of bitsandbytes runs under FSDP2.
        uses_bitsandbytes = self.settings.active(r"optim\w*=.*bit")
        conflicts_with_fsdp = uses_bitsandbytes and self._sharding(layout).get("fsdp_config")
        if is_same and not conflicts_with_fsdp:
            return {}

        name = "muon" if new.optimizer == "muon" else optimizer_name(layout)
        return {self.settings.name("optimizer"): name, "deepspeed.optimizer": None}
