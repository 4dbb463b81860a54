"""Expresses a plan as edits of a TRL, Axolotl, LLaMA-Factory or ms-swift configuration.

To double the micro-batch and switch recomputation off in a file of Axolotl, the edits are:

    {"micro_batch_size": 4, "gradient_accumulation_steps": 2, "gradient_checkpointing": False}

`Speller` compares a plan with the file topic by topic, and edits only what differs. An edit of
`None` removes a setting.

Settings are looked up by *role*, since their names differ between programs: `micro_batch` is
`micro_batch_size` in Axolotl, and `per_device_train_batch_size` in TRL.
The *back end* of a layout is DDP, FSDP or DeepSpeed, and its `recipe` holds the fields of the job.
"""

from dataclasses import dataclass

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.huggingface.backend_edits import backend_edits
from planner.formats.frameworks.huggingface.edits import Edits, backend_of, set_all
from planner.formats.frameworks.huggingface.feature_edits import adapter_edits, feature_edits
from planner.formats.frameworks.huggingface.fsdp_versions import may_offload_with_fsdp1
from planner.formats.frameworks.huggingface.layout import (
    is_mixed_precision,
    loaded_dtype,
    optimizer_name,
)
from planner.formats.frameworks.huggingface.settings import Settings, as_text
from planner.models.costs.layout import Layout
from planner.models.descriptions.job import Job


@dataclass(frozen=True)
class Speller:
    """Edits only the settings in which a plan differs from the layout that the file has."""

    settings: Settings
    file_layout: Layout

    def __call__(self, setup: Setup) -> dict[str, str]:
        """Return all settings of the file, edited for a setup."""
        settings, layout = self.settings, setup.layout
        edits = self._batch(layout)
        edits |= self._sequence(setup.sequence)
        edits |= self._distributed_type(layout)
        edits |= backend_edits(settings, self.file_layout, layout)
        edits |= feature_edits(settings, self.file_layout, setup)
        edits |= adapter_edits(settings, self.file_layout, setup)
        edits |= self._loading(layout, is_fsdp_replaced=bool(edits.get("fsdp")))
        edits |= self._weights(layout)
        edits |= self._optimizer(layout)
        edits |= self._checkpointing(layout, is_fsdp_replaced="fsdp_config" in edits)
        edits |= self._sync_each_batch(layout)

        values = {name: written.value for name, written in settings.written.items()} | edits
        return {name: as_text(value) for name, value in values.items() if value is not None}

    def _batch(self, layout: Layout) -> Edits:
        old = self.file_layout
        if layout.micro_batch == old.micro_batch and layout.micro_batches == old.micro_batches:
            return {}
        edits: Edits = {
            self.settings.name_for("micro_batch"): layout.micro_batch,
            self.settings.name_for("accumulation"): layout.micro_batches,
        }

        # No other setting may repeat the old sizes.
        edits |= set_all(self.settings, "replica_batch", None)
        if layout.framework == "deepspeed":
            edits |= set_all(self.settings, "deepspeed_batch", "auto")
            # In Accelerate's file, `auto` stops transformers 4.
            edits |= set_all(self.settings, "launcher_accumulation", None)
        return edits

    def _distributed_type(self, layout: Layout) -> Edits:
        """Make Accelerate start several processes if the layout has them, and only then."""
        settings = self.settings
        name = settings.name_for("backend")
        if layout.data > 1 and settings.value(name).lower() in ("no", "false"):
            return {name: "MULTI_GPU"}

        # The flag `--multi_gpu`, unlike the key in a file, rejects a single process.
        flag = settings.command.flag_of.get(name, "") if settings.command else ""
        return {name: None} if layout.data == 1 and "multi" in flag else {}

    def _sequence(self, sequence: int) -> Edits:
        """Set the file's limit on the length of a sample to `sequence`, if that is needed."""
        settings, old_recipe = self.settings, self.file_layout.recipe
        old_limit = old_recipe.sequence if isinstance(old_recipe, Job) else None
        if self._only_describes_data(sequence, old_limit) or sequence == old_limit:
            return {}
        return {settings.name_for("sequence"): sequence}

    def _only_describes_data(self, sequence: int, old_limit: int | None) -> bool:
        """Return whether `sequence` is the user's `--sequence`, meant as the longest sample.

        A length below the file's limit has this meaning, unless samples always reach the limit.
        """
        settings = self.settings
        fills_limit = settings.is_on("packing") or settings.is_on("full_padding")
        is_below_limit = old_limit is None or sequence < old_limit
        return sequence == settings.supplied.sequence and is_below_limit and not fills_limit

    def _checkpointing(self, layout: Layout, *, is_fsdp_replaced: bool) -> Edits:
        """Switch recomputation on or off."""
        settings = self.settings

        # The file may have its switch inside `fsdp_config`. If other edits replace that mapping,
        # the switch is lost, and recomputation must be set again even if it does not change.
        old_switches = settings.enabled_for("checkpointing")
        kept_switches = old_switches
        if is_fsdp_replaced:
            kept_switches = [name for name in old_switches if "fsdp_config" not in name]
        loses_switch = kept_switches != old_switches
        if layout.recompute == self.file_layout.recompute and not loses_switch:
            return {}

        recomputes = layout.recompute == "full"
        if "no_checkpointing" in settings.roles:  # LLaMA-Factory's own switch is inverted.
            off_switch = settings.name_for("no_checkpointing")
            return dict.fromkeys(kept_switches, recomputes) | {off_switch: not recomputes}
        own_switch = settings.name_for("own_checkpointing")  # Usually `gradient_checkpointing`.
        return dict.fromkeys([own_switch, *kept_switches], recomputes)

    def _sync_each_batch(self, layout: Layout) -> Edits:
        """Set whether FSDP reduces each micro-batch's gradients, or accumulates whole ones."""
        if backend_of(layout) != "fsdp":
            return {}

        settings = self.settings
        name = settings.name_for("sync")
        accumulates = layout.micro_batches > 1

        # Edits that write FSDP2 may keep FSDP1's price. There, the setting only saves memory.
        if self._writes_fsdp2(layout):
            return {name: True} if accumulates else {}

        ends_offloading = self.file_layout.recipe.offload_weights and not layout.recipe.offloaded
        may_spoil = may_offload_with_fsdp1(settings) and not ends_offloading
        if not layout.recipe.effective_sync_each_batch or (may_spoil and layout.uses_fsdp1):
            return set_all(settings, "sync", value=False)  # A removal could leave JSON empty.

        edits: Edits = {name: True} if accumulates else {}
        if may_spoil and accumulates:  # Only an older release would run FSDP1, so rule that out.
            edits[settings.name_for("fsdp_version")] = 2
        return edits

    def _loading(self, layout: Layout, *, is_fsdp_replaced: bool) -> Edits:
        """Keep the model on the host until FSDP shards it, if the program would not do so."""
        if "gpu_loading" not in self.settings.roles or backend_of(layout) != "fsdp":
            return {}
        if layout.recipe.gpu_loading or layout.recipe.is_quantised:
            return {}

        # New settings of FSDP replace those of the launcher, which could have kept it there.
        if is_fsdp_replaced or self.file_layout.recipe.gpu_loading:
            return {self.settings.name_for("gpu_loading"): False}
        return {}

    def _weights(self, layout: Layout) -> Edits:
        """Keep the planned width of the weights, which also depends on the back end."""
        settings, old = self.settings, self.file_layout
        is_unchanged = (
            backend_of(layout) == backend_of(old)
            and layout.recipe.master_weights == old.recipe.master_weights
            and layout.recipe.adapter == old.recipe.adapter
            and layout.recipe.wide_frozen_weights == old.recipe.wide_frozen_weights
        )

        # Axolotl has no separate setting for the loaded type: its `bf16` decides that too.
        if is_unchanged or settings.program == "Axolotl":
            return {}
        return self._loaded_type(layout) | self._mixed_precision(layout)

    def _loaded_type(self, layout: Layout) -> Edits:
        """Set the type in which the weights are loaded."""
        settings = self.settings
        if "dtype" in settings.roles:
            return {settings.name_for("dtype"): loaded_dtype(layout, settings.precision)}

        # This program has only a switch for 16-bit weights, such as LLaMA-Factory's `pure_bf16`.
        trains_16_bits = not is_mixed_precision(layout)
        if trains_16_bits != settings.is_on("half_weights"):
            return {settings.name_for("half_weights"): trains_16_bits}
        return {}

    def _mixed_precision(self, layout: Layout) -> Edits:
        """Switch mixed precision (the role `autocast`) on if it is planned, or off if it harms."""
        settings = self.settings
        if is_mixed_precision(layout):
            return {} if settings.has_autocast else {settings.precision: True}

        # The plan trains 16-bit weights. Under FSDP, mixed precision would make them 32 bits wide.
        edits: Edits = {}
        if backend_of(layout) == "fsdp":
            if settings.traits.implies_autocast:  # The switch is on even if the file lacks it.
                edits[settings.precision] = False
            for name in settings.enabled_for("autocast"):
                is_for_accelerate = "." in name  # `accelerate.mixed_precision` takes a text.
                edits[name] = "'no'" if is_for_accelerate else False
        return edits

    def _optimizer(self, layout: Layout) -> Edits:
        old, new = self.file_layout.recipe, layout.recipe
        fields = ("optimizer", "fused_optimizer", "wide_moments")
        is_same = all(getattr(new, name) == getattr(old, name) for name in fields)

        # No optimizer of bitsandbytes, such as `adamw_8bit`, runs under FSDP2.
        uses_bitsandbytes = self.settings.enabled_matching(r"optim\w*=.*bit")
        conflicts_with_fsdp = uses_bitsandbytes and self._writes_fsdp2(layout)
        if is_same and not conflicts_with_fsdp:
            return {}

        # An optimizer in DeepSpeed's file would take precedence, so it is removed.
        name = "muon" if new.optimizer == "muon" else optimizer_name(layout)
        return {self.settings.name_for("optimizer"): name, "deepspeed.optimizer": None}

    def _writes_fsdp2(self, layout: Layout) -> bool:
        """Return whether the edits set FSDP2 up, by writing a new `fsdp_config`."""
        return bool(backend_edits(self.settings, self.file_layout, layout).get("fsdp_config"))
