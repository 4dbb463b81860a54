"""The parallel layout of a training job: degrees, batch, sharding and recomputation.

The cost model predicts time and memory for a `Layout`, and launch files are written from it. The
job has tensor x context x data x pipeline GPUs. The properties derive group sizes, and say how the
chosen framework behaves in this layout. A search evaluates many layouts at once by giving numpy
arrays as degrees, so conditions on degrees use `&`, `|` and `only_if`.

"Trainer" is Hugging Face's. Under hybrid sharding (HSDP), a shard group that is smaller than all
replicas divides one copy of the state. `recipe.as_exported`, which is on by default, means that a
job is priced as this project's launch files for Megatron-LM 0.21 and TorchTitan 0.5 run it.
"""

from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Literal, Self

import numpy as np

from planner.models.descriptions.job import Framework, Recipe, RecomputedModule

Values = Any
"""A number, or a numpy array of numbers."""

Recompute = Literal["none", "selective", "full"]
"""What the backward pass computes again: nothing, the attention core, or the whole layer."""

Sharding = Literal["none", "optimizer", "gradients", "parameters"]
"""What the replicas divide among them; each includes the ones before (ZeRO stages 0 to 3)."""

ZERO_STAGES: tuple[Sharding, ...] = ("none", "optimizer", "gradients", "parameters")
FSDP = ZERO_STAGES[2:]
"""The kinds of sharding under which a GPU gathers parameters to compute with them."""

LOSS_CHUNKS = 8
"""TorchTitan's default number of chunks in which the loss is computed."""


def trainer_wraps(fsdp_version: int, *, has_adapter: bool) -> bool:
    """Return whether Trainer wraps the layers unasked, as it does for a PEFT model under FSDP1."""
    return fsdp_version == 1 and has_adapter


def only_if(condition: Values, value: Values) -> Values:
    """Return `value` where `condition` holds and 0 elsewhere; both may be arrays."""
    return condition * value


@dataclass(frozen=True, kw_only=True)
class Layout:
    """Degrees, batch, sharding, recomputation and precision of a training job."""

    tensor: int = 1
    pipeline: int = 1
    data: int = 1
    context: int = 1
    expert: int = 1
    """Expert groups repartition the GPUs of a stage, so this degree adds no GPUs."""
    expert_tensor: int = 1
    shard_group: int | None = None
    """Of the `replicas`, how many divide one copy of the state under FSDP; all if `None`."""
    interleave: int = 1
    """Chunks of layers per stage."""
    micro_batch: int = 1
    """Samples of one pass on one replica."""
    micro_batches: int = 1
    """Passes of a replica per iteration."""
    sharding: Sharding = "none"
    recompute: Recompute = "none"
    recipe: Recipe = Recipe()  # noqa: RUF009 (a record is immutable)
    """Precision, kernels and framework."""

    def with_recipe(self, **options: Any) -> Self:
        """Return the layout with other values for some fields of its recipe."""
        return replace(self, recipe=self.recipe.model_copy(update=options))

    @cached_property
    def framework(self) -> Framework:
        """The training framework that the recipe names or implies."""
        return self.recipe.effective_framework

    @property
    def byte_widths(self) -> tuple[float, float, float]:
        """Bytes per parameter of weight, gradient and optimizer state."""
        return self.recipe.parameter_bytes, self.recipe.gradient_bytes, self.recipe.optimizer_bytes

    @property
    def global_batch(self) -> int:
        """Samples of an iteration."""
        return self.data * self.micro_batch * self.micro_batches

    @property
    def replicas(self) -> int:
        """GPUs that hold the same dense parameters; context ranks are replicas too."""
        return self.data * self.context

    @property
    def stage_gpus(self) -> int:
        """GPUs of one pipeline stage."""
        return self.tensor * self.replicas

    @property
    def expert_gpus(self) -> int:
        """Consecutive GPUs that hold one copy of the routed experts of a layer."""
        return self.expert * self.expert_tensor

    @property
    def shards(self) -> int:
        """Among how many GPUs sharded dense state is divided."""
        return self.replicas if self.shard_group is None else self.shard_group

    @property
    def expert_shards(self) -> float:
        """Among how many GPUs the sharded state of a routed expert is divided."""
        # Each TP rank has its own shard group, and one replica of all experts takes `expert_gpus`
        # GPUs. With 8 shards, TP 2 and 4 GPUs per replica, 16 GPUs hold 4 replicas.
        return self.shards * self.tensor / self.expert_gpus

    @property
    def optimizer_shards(self) -> int:
        """Among how many GPUs of a shard group the dense optimizer state is divided."""
        return self.shards if self.zero_stage else 1  # ZeRO stage 0 shards nothing.

    @property
    def has_outer_sharding(self) -> bool:
        """Whether hybrid sharding still divides the optimizer state among all `replicas`."""
        # Only Megatron-FSDP has this option; weights and gradients stay within the shard group.
        is_hybrid = self.sharding in FSDP and self.shard_group is not None
        return is_hybrid and self.framework == "megatron" and bool(self.recipe.outer_sharding)

    @cached_property
    def follows_torchtitan(self) -> bool:
        """Whether the costs are those of the exported recipe of TorchTitan 0.5."""
        return bool(self.recipe.as_exported) and self.framework == "torchtitan"

    @cached_property
    def uses_fsdp(self) -> bool:
        """Whether the weights are stored in shards, and gathered to compute with them."""
        # DeepSpeed shards weights only in ZeRO-3. The other frameworks run ZeRO-2 with FSDP too,
        # and the exported recipe of TorchTitan uses FSDP whatever the sharding is.
        min_zero_stage = 3 if self.framework == "deepspeed" else 2
        return self.zero_stage >= min_zero_stage or self.follows_torchtitan

    @property
    def uses_prefetch_buckets(self) -> bool:
        """Whether collectives follow the buckets of DeepSpeed's ZeRO-3 instead of the layers."""
        return self.framework == "deepspeed" and self.uses_fsdp

    @property
    def has_wide_zero3_adapters(self) -> bool:
        """Whether adapters stay in 32 bits, as DeepSpeed casts no model that was loaded sharded."""
        recipe = self.recipe
        is_cast = recipe.is_quantised or recipe.offload_weights or not recipe.wide_adapters
        return self.uses_prefetch_buckets and recipe.adapter is not None and not is_cast

    @property
    def gathers_quantised_weights(self) -> bool:
        """Whether Megatron-LM stores and gathers the weights of layers only in quantised form."""
        precision = self.recipe.precision
        if precision == "bf16" or (precision == "nvfp4" and self.sharding in FSDP):
            return False  # Megatron-FSDP 0.21 cannot gather 4-bit weights.

        # It takes the distributed optimizer, which on a single replica shards nothing.
        return (self.zero_stage > 0) | (self.replicas == 1)

    @property
    def margin(self) -> float:
        """The safety margin on all predicted times, as a fraction; only Megatron-FSDP has one."""
        if self.framework == "megatron" and self.uses_fsdp:
            return self.recipe.megatron_fsdp_margin or 0.0
        return 0.0

    @cached_property
    def uses_trainer_fsdp(self) -> bool:
        """Whether Trainer shards the model with FSDP, as its Accelerate library sets that up."""
        return self.framework == "transformers" and self.uses_fsdp

    @property
    def uses_fsdp1(self) -> bool:
        """Whether Trainer shards the model with the first version of FSDP."""
        return self.uses_trainer_fsdp and self.recipe.fsdp_version == 1

    @property
    def is_unwrapped(self) -> bool:
        """Whether FSDP holds the whole model as one unit."""
        recipe = self.recipe
        has_adapter = recipe.adapter is not None
        wraps = recipe.fsdp_wrap or trainer_wraps(recipe.fsdp_version, has_adapter=has_adapter)
        return self.uses_trainer_fsdp and not wraps

    @cached_property
    def uses_autocast(self) -> bool:
        """Whether each matrix product casts its 32-bit trained weights and its input to 16 bits."""
        return self.recipe.uses_trainer and self.recipe.parameter_bytes == 4 and not self.uses_fsdp

    @property
    def stores_wide_frozen_weights(self) -> bool:
        """Whether frozen weights that are not quantised are loaded in 32 bits, or converted."""
        uses_fsdp2 = self.uses_trainer_fsdp and not self.uses_fsdp1
        is_converted = uses_fsdp2 and self.recipe.fsdp2_widens_frozen
        return self.recipe.has_wide_frozen_weights or is_converted

    @property
    def casts_frozen_weights(self) -> bool:
        """Whether autocast makes 16-bit copies of frozen weights; FSDP gathers them in 16 bits."""
        return self.recipe.has_wide_frozen_weights and not self.uses_fsdp

    @cached_property
    def has_moving_peak(self) -> bool:
        """Whether peak memory is the maximum over the phases of a step, not the sum of all terms.

        The maximum can be smaller, since activations and gradients peak in different phases. It is
        used only for fine-tuning without a pipeline. Pre-training is calibrated with the sum, and
        Megatron-LM preallocates its gradients, so that it holds them in every phase.
        """
        is_summed = self.framework in ("megatron", "torchtitan") or self.pipeline > 1
        is_fine_tuning = bool(self.recipe.fine_tuning_options)
        return is_fine_tuning and not is_summed

    @property
    def chunks_loss(self) -> bool:
        """Whether a recipe of TorchTitan computes the loss in chunks."""
        if self.recipe.loss_chunks is not None:
            return self.recipe.loss_chunks > 1

        # Without a stated number, TorchTitan chunks the loss by default. Our launch files keep that
        # default only if the plan recomputes, since both trade time for memory.
        return self.recompute != "none" or not self.recipe.as_exported

    def loss_chunks(self, sequence: int) -> Values:
        """Return the number of chunks of TorchTitan's loss, which must divide a rank's tokens."""
        if not self.chunks_loss:
            return 1
        rank_tokens = self.micro_batch * sequence // self.context
        # The greatest common divisor is the requested number itself if that divides the tokens.
        return np.gcd(self.recipe.loss_chunks or LOSS_CHUNKS, rank_tokens)

    @property
    def recomputes_operations(self) -> bool:
        """Whether `selective` means TorchTitan's choice of operations instead of modules."""
        return self.recompute == "selective" and self.framework == "torchtitan"

    @property
    def recomputed_modules(self) -> tuple[RecomputedModule, ...]:
        """The modules that are computed again unless the whole layer is.

        The recipe's `recompute_modules` apply even under `recompute: none`, because published
        recipes list them that way. If it lists none, `selective` means the attention core.
        """
        if self.recompute == "full" or self.recomputes_operations:
            return ()
        if self.recipe.recompute_modules:
            return self.recipe.recompute_modules
        return ("core_attn",) if self.recompute == "selective" else ()

    @property
    def overlaps_tensor(self) -> bool:
        """Whether `overlap_tensor` is set and possible: it needs sequence parallelism."""
        return self.recipe.overlap_tensor and self.recipe.sequence_parallel

    @property
    def overlaps_experts(self) -> bool:
        """Whether `overlap_experts` is set and the framework can do it in this layout.

        The conditions are those of Megatron-Core 0.21; the trainer of TorchTitan 0.5 never can.
        """
        # Megatron-Core cannot overlap if it recomputes the MoE block as a module. Nor can it under
        # full recomputation with FSDP or CUDA graphs, or under FSDP with partial CUDA graphs.
        is_fsdp = self.zero_stage > 1
        is_excluded = (
            self.framework == "torchtitan"
            or "moe" in self.recomputed_modules
            or (self.recompute == "full" and (is_fsdp or self.recipe.cuda_graphs != "none"))
            or (is_fsdp and self.recipe.cuda_graphs == "partial")
        )
        is_possible = self.recipe.overlap_experts and not is_excluded

        # A pipeline must be interleaved, and there is no all-to-all without expert parallelism.
        has_suitable_schedule = (self.pipeline == 1) | (self.interleave > 1)
        return is_possible & (self.expert > 1) & has_suitable_schedule

    @cached_property
    def zero_stage(self) -> int:
        """`sharding` as DeepSpeed numbers it."""
        return ZERO_STAGES.index(self.sharding)

    @property
    def sequence_split(self) -> int:
        """Among how many GPUs the norms and residuals of a micro-batch are divided."""
        return self.tensor if self.recipe.sequence_parallel else 1
