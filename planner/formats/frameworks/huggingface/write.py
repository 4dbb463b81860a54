"""A plan as settings of Hugging Face's Trainer, for `trl`, `accelerate` and `deepspeed`.

The exports of these names share `TrainerJob`. Its `arguments` have the names of TRL's YAML file:

    dtype: bfloat16
    max_length: 4096
    per_device_train_batch_size: 2
    gradient_accumulation_steps: 8
"""

import logging
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from planner.formats.frameworks.gpu_support import VOLTA_PYTORCH, any_precedes
from planner.formats.frameworks.huggingface import layout as rules
from planner.formats.frameworks.huggingface.model import attention_kernel, checkpoint, lora_settings
from planner.formats.frameworks.launch.ranks import Launch, save
from planner.formats.frameworks.launch.script import assigned
from planner.formats.frameworks.launch.transports import nic_notes, pool_variables
from planner.formats.frameworks.obstacles import Obstacle, other_bytes
from planner.formats.options import Options
from planner.loading.words import printable
from planner.models.descriptions.vendors import Generation

log = logging.getLogger(__name__)

_USE_AXOLOTL = "write a configuration for Axolotl, and check it with `planner train --from`"


class TrainerJob:
    """A data-parallel plan; raises `CapabilityError` unless Trainer runs it as it was priced.

    Attributes
    ----------
    layout
        The batch sizes and degrees: of the `data` GPUs, each `shards` share one copy of the state.
    recipe
        The further training options, such as the number formats and the LoRA `adapter`, if any.
    checkpoint
        The repository or folder of the model's weights; empty if it is unknown.
    needs_sockets
        Whether the pools of nodes have different networks, so that all must use TCP.
    pool_variables
        The environment variables that select the NICs, for each pool.
    """

    def __init__(self, launch: Launch, options: Options) -> None:
        from planner.models.heterogeneous_training.evaluation.conditions import trains_in_fp16

        self.layout = launch.costs.layouts[0]
        self.recipe = self.layout.recipe

        # An instance that gives measured `profiles` has neither a model nor a sequence length.
        if not (launch.model and launch.sequence and self.recipe.uses_trainer):
            fix = "plan with `--framework transformers` (`training.framework` in a file)"
            raise launch.refusal("a plan for another framework, or for `profiles`", fix)

        self.model = launch.model
        self.sequence = launch.sequence
        self.run = launch.run
        self.nodes = launch.ranks_by_node()
        self.checkpoint = checkpoint(self.model, launch.written_model) or ""
        self.checkpoint_names = f"{self.checkpoint} {options.text('model', '')}"

        self.uses_deepspeed = self.layout.framework == "deepspeed"
        self.uses_fsdp = self.layout.uses_trainer_fsdp
        self.is_distributed = self.layout.data > 1 or self.uses_deepspeed
        self.is_quantised = self.recipe.is_quantised
        self.is_mixed_precision = rules.is_mixed_precision(self.layout)
        self.precision = "fp16" if trains_in_fp16(launch.costs.view, launch.costs) else "bf16"

        self.needs_sockets = launch.costs.transports.is_mixed
        self.pool_variables = pool_variables(launch, options)
        self._nic_notes = list(nic_notes(launch))
        self.has_volta = any_precedes(launch.used_pools, Generation.TURING)

        # Refuse a plan that has an obstacle, or uses a feature other than those named here.
        launch.allow_only(
            "multi_cluster_stage", "fsdp", "experts", "fine_tuning", obstacles=self._obstacles()
        )

    def _obstacles(self) -> Iterator[Obstacle]:
        """Yield what Trainer cannot run as planned, each with the `--set` that avoids it."""
        layout, recipe = self.layout, self.recipe
        own_file = "plan your own configuration with `planner train --from FILE`"
        if recipe.preference:
            yield Obstacle("preference tuning in a file for supervised tuning", advice=own_file)
        if recipe.frozen_encoder:
            yield Obstacle("images with a frozen encoder in a file for text", advice=own_file)

        # Trainer has no setting for the bytes of a parameter, its gradient or its optimizer state,
        # so the plan must have those that its other options imply. The exception is DeepSpeed,
        # which can be told to keep 32-bit gradients.
        implied = recipe.implied_bytes
        if self.uses_deepspeed and recipe.gradient_bytes == 4:
            del implied["gradient_bytes"]
        differing = [name for name in implied if getattr(recipe, name) != implied[name]]
        if differing:
            changes = tuple(f"training.{name}={implied[name]:g}" for name in differing)
            yield Obstacle(other_bytes(*layout.byte_widths), changes)

        # A plan has fp16 only on old GPUs, which lack bf16. `master_weights` means that trained
        # weights and their state have 32 bits.
        if self.precision == "fp16" and not (recipe.master_weights or recipe.adapter):
            yield Obstacle("optimizer state in fp16", ("training.master_weights=true",))
        if self.precision == "fp16" and recipe.flash_attention:
            yield Obstacle("FlashAttention on these GPUs", ("training.flash_attention=false",))
        if self.precision == "fp16" and self.uses_deepspeed and layout.zero_stage == 0:
            what = "ZeRO-0 in fp16, where DeepSpeed does not scale the loss"
            yield Obstacle(what, ("search.sharding=[optimizer,gradients,parameters]",))

        is_hybrid_sharded = layout.shards < layout.data
        if self.needs_sockets and is_hybrid_sharded:
            yield Obstacle("HSDP across fabrics", (f"search.shard_group={layout.data}",))
        yield from self._weight_obstacles()

    def _weight_obstacles(self) -> Iterator[Obstacle]:
        """Yield the obstacles in how weights are quantised, loaded, offloaded and adapted."""
        from planner.models.costs.adapters import adapts_experts, trained_copies

        recipe = self.recipe

        # Only Axolotl has these two options. They are harmless in a plan that they do not affect.
        has_effect = {
            "quantised_experts": bool(self.model.moe_layers),
            "sharded_loading": self.is_quantised and self.uses_fsdp,
        }
        for name, is_effective in has_effect.items():
            if is_effective and getattr(recipe, name):
                yield Obstacle(f"`{name}`, which only Axolotl has", advice=_USE_AXOLOTL)

        if recipe.offload_weights and self.uses_fsdp:
            if self.is_quantised:  # ZeRO-3 cannot shard such weights.
                yield Obstacle("offloading under FSDP2", advice=_USE_AXOLOTL)
            else:
                yield Obstacle("offloading under FSDP2", ("training.framework=deepspeed",))
        if recipe.adapter and recipe.adapter.dropout and adapts_experts(self.model, recipe):
            yield Obstacle("dropout in adapters of experts", ("training.adapter.dropout=0",))

        # If the output layer has trained parameters but is not trained in full, it has an adapter.
        _, output_parameters = trained_copies(self.model, recipe)
        if recipe.adapter and output_parameters and "output" not in recipe.adapter.also_trained:
            yield Obstacle("an adapter on `lm_head`", ("training.adapter.target_modules=null",))

    def environment(self) -> dict[str, str]:
        """Return the variables of all nodes."""
        # Plans fill the allocated memory, which leaves little for fragmentation.
        variables = {"PYTORCH_ALLOC_CONF": "expandable_segments:True"}
        if self.recipe.offload == "optimizer":
            variables["OMP_NUM_THREADS"] = "8"  # The launchers would give the update one core.
        if self.needs_sockets:
            variables["NCCL_NET"] = "Socket"
        return variables

    def _attention(self) -> str:
        """Return the value of `attn_implementation`."""
        if self.recipe.flash_attention:
            return attention_kernel(self.model)

        from planner.models.costs.activations.sdpa import supports_sdpa

        # In fp16, eager attention can overflow, whereas every kernel of SDPA has 32-bit scores.
        prefers_sdpa = self.recipe.efficient_attention or self.precision == "fp16"
        return "sdpa" if prefers_sdpa and supports_sdpa(self.model) else "eager"

    def arguments(self) -> dict[str, Any]:
        """Return how the model is loaded and trained, by the names of TRL's arguments."""
        layout, recipe = self.layout, self.recipe
        arguments: dict[str, Any] = {
            "dtype": rules.loaded_dtype(layout, self.precision),
            self.precision: self.is_mixed_precision,
            "attn_implementation": self._attention(),
            "use_liger_kernel": recipe.effective_kernels == "fused",
            "max_length": self.sequence,
            # A plan without a mean sequence length assumes full sequences, which packing gives.
            "packing": recipe.packing or not recipe.mean_sequence,
            "packing_strategy": "bfd",  # Best fit decreasing.
            "per_device_train_batch_size": layout.micro_batch,
            "gradient_accumulation_steps": layout.micro_batches,
            # FSDP has its own switch, in `fsdp`.
            "gradient_checkpointing": layout.recompute == "full" and not self.uses_fsdp,
            "optim": rules.optimizer_name(layout),
            **self._run_arguments(),
        }
        if self.uses_fsdp:
            # Without this setting, each GPU accumulates the gradients of the whole model.
            accumulation = {"sync_each_batch": recipe.sync_each_batch}
            arguments["accelerator_config"] = {"gradient_accumulation_kwargs": accumulation}

        if recipe.adapter:
            arguments |= {
                "use_peft": True,
                **lora_settings(self.model, recipe.adapter, self.checkpoint_names),
            }
        if recipe.frozen_precision == "int8":
            arguments["load_in_8bit"] = True
        elif self.is_quantised:
            arguments |= {"load_in_4bit": True, "use_bnb_nested_quant": True}
        if self.is_quantised and self.uses_fsdp:
            arguments["bnb_4bit_quant_storage"] = arguments["dtype"]  # FSDP shards no integers.
        return arguments

    def _run_arguments(self) -> dict[str, float]:
        """Return the length of the run and the checkpoint interval, where the plan has them."""
        arguments: dict[str, float] = {}

        # Shorter samples than planned pack into fewer steps, so `max_steps` would repeat them.
        if self.run.epochs:
            arguments["num_train_epochs"] = self.run.epochs
        elif self.run.steps:
            arguments["max_steps"] = self.run.steps

        if self.run.checkpoint_steps:
            arguments["save_steps"] = self.run.checkpoint_steps
        return arguments

    def fsdp(self) -> dict[str, Any]:
        """Return Trainer's `fsdp_config`."""
        return {
            "version": 2,
            **rules.fsdp_settings(self.layout),
            "activation_checkpointing": self.layout.recompute == "full",
            "cpu_ram_efficient_loading": not self.is_quantised,
            "state_dict_type": "FULL_STATE_DICT",
        }

    def mesh(self) -> dict[str, int]:
        """Return Accelerate's `parallelism_config`, which only HSDP needs."""
        copies = self.layout.data // self.layout.shards
        if copies <= 1:
            return {}
        return {
            "parallelism_config_dp_replicate_size": copies,
            "parallelism_config_dp_shard_size": self.layout.shards,
        }

    def deepspeed(self) -> dict[str, Any]:
        """Return DeepSpeed's configuration; the optimizer comes from Trainer."""
        return rules.deepspeed_settings(self.layout, self.precision)

    def script_note(self) -> str:
        """Return what a script of the user must set, for a file that holds only the sharding."""
        settings = yaml.safe_dump(self.arguments(), sort_keys=False).rstrip()
        return (
            f"The plan also needs a `{self.recipe.effective_loss}` loss and these settings in your "
            f"script, by TRL's names:\n{textwrap.indent(settings, '  ')}"
        )

    def start(self, command: str, rank_flag: str, address_flag: str) -> str:
        """Return the instruction to run a launcher, which has these flags for several nodes."""
        if len(self.nodes) == 1:
            return f"Start it with:\n  {command}"

        first_host = self.nodes[0][0].host
        is_placeholder = first_host.startswith("<")  # `<POOL:NODE>`, if no hosts were named.
        address = "FIRST_HOST" if is_placeholder else first_host
        return (
            f"Start it on each node I, from 0 to {len(self.nodes) - 1} in the order of the export "
            f"`hostfile`:\n  {command} {rank_flag} I {address_flag} {address}"
        )

    def write(
        self, path: Path, config: dict[str, Any], notes: list[str], **beside: str
    ) -> list[Path]:
        """Write a YAML file that starts with the notes, and log them.

        `beside` holds the texts of further files, by the ending that they add to the name.
        """
        notes = [*notes, *self._nic_notes]
        if self.has_volta:
            notes.insert(0, f"First install {VOLTA_PYTORCH}; newer builds have no V100 kernels.")
        if self.is_quantised and self.recipe.wide_adapters and self.precision == "bf16":
            notes.append("The plan allows for 32-bit adapters; TRL casts them to bf16.")
        if self.recipe.has_widened_moments and self.uses_fsdp:
            notes.append("The plan allows for 32-bit moments, but under FSDP2 they have 16 bits.")
        if self.layout.uses_fsdp1:
            notes.append("The plan allows for the memory of FSDP1, but this file selects FSDP2.")
        if self.layout.is_unwrapped:
            notes.append("The plan allows for unwrapped layers, but this file wraps them.")
        for pool, variables in self.pool_variables.items():
            if variables:
                notes.append(f"In pool {pool}, set {assigned(variables)}")

        lines = "\n".join(notes).splitlines()  # Not wrapped, so that commands can be copied.
        header = "".join(f"# {printable(line)}\n" for line in lines)
        written = save(path, f"{header}\n{yaml.safe_dump(config, sort_keys=False)}", **beside)
        for note in notes:
            log.warning("%s", note)
        return written
