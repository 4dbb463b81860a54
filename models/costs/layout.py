"""How a training job is laid out on its GPUs: what is priced, and what is launched."""

from dataclasses import dataclass
from typing import Any, Literal, Self

from planner.models.descriptions.job import (
    CudaGraphs,
    Dispatcher,
    Framework,
    Precision,
    Recipe,
    RecomputedModule,
)

Values = Any
"""A number, or a numpy array of numbers."""

Recompute = Literal["none", "selective", "full"]
"""What the backward pass computes again: nothing, the attention core, or the whole layer."""

Sharding = Literal["none", "optimizer", "gradients", "parameters"]
"""What the replicas divide among them; each includes the ones before (ZeRO stages 0 to 3)."""

ZERO_STAGES: tuple[Sharding, ...] = ("none", "optimizer", "gradients", "parameters")
FSDP = ZERO_STAGES[2:]
"""The kinds of sharding under which a GPU gathers parameters to compute with them."""


@dataclass(frozen=True, kw_only=True)
class Layout:
    """Degrees, batch, sharding, recomputation and precision of a training job."""

    tensor: int = 1
    pipeline: int = 1
    data: int = 1
    context: int = 1
    expert: int = 1
    """Experts use the GPUs of a stage again, so this is no further factor of their number."""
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
    sequence_parallel: bool = True
    flash_attention: bool = True
    overlap_gradients: bool = False
    parameter_bytes: float = 2.0
    gradient_bytes: float = 4.0
    optimizer_bytes: float = 12.0
    precision: Precision = "bf16"
    framework: Framework = "megatron"
    overlap_tensor: bool = False
    overlap_experts: bool = False
    dispatcher: Dispatcher = "alltoall"
    cuda_graphs: CudaGraphs = "none"
    recompute_modules: tuple[RecomputedModule, ...] = ()

    @classmethod
    def of(cls, recipe: Recipe, **choices: Any) -> Self:
        """Return a layout with the precision and kernels of a recipe, and these other fields."""
        return cls(
            sequence_parallel=recipe.sequence_parallel,
            flash_attention=recipe.flash_attention,
            overlap_gradients=recipe.overlap_gradients,
            parameter_bytes=recipe.parameter_bytes,
            gradient_bytes=recipe.gradient_bytes,
            optimizer_bytes=recipe.optimizer_bytes,
            precision=recipe.precision,
            framework=recipe.framework or "megatron",
            overlap_tensor=recipe.overlap_tensor,
            overlap_experts=recipe.overlap_experts,
            dispatcher=recipe.dispatcher,
            cuda_graphs=recipe.cuda_graphs,
            recompute_modules=recipe.recompute_modules,
            **choices,
        )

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
    def recomputes_operations(self) -> bool:
        """Whether `selective` means TorchTitan's choice of operations instead of modules."""
        return self.recompute == "selective" and self.framework == "torchtitan"

    @property
    def recomputed_modules(self) -> tuple[RecomputedModule, ...]:
        """The modules that are computed again unless the whole layer is.

        `recompute_modules` count beside `recompute: none` too, as published recipes list them.
        """
        if self.recompute == "full" or self.recomputes_operations:
            return ()
        return self.recompute_modules or (("core_attn",) if self.recompute == "selective" else ())

    @property
    def overlaps_tensor(self) -> bool:
        """Whether `overlap_tensor` is set and possible: it needs sequence parallelism."""
        return self.overlap_tensor and self.sequence_parallel

    @property
    def overlaps_experts(self) -> bool:
        """Whether `overlap_experts` is set and the framework can do it in this layout.

        The conditions are those of Megatron-Core 0.21; the trainer of TorchTitan 0.4 never can.
        """
        is_fsdp = self.zero_stage > 1
        is_excluded = (
            self.framework == "torchtitan"
            or "moe" in self.recomputed_modules
            or (self.recompute == "full" and (is_fsdp or self.cuda_graphs != "none"))
            or (is_fsdp and self.cuda_graphs == "partial")
        )
        is_possible = self.overlap_experts and not is_excluded
        return is_possible & (self.expert > 1) & ((self.pipeline == 1) | (self.interleave > 1))

    @property
    def zero_stage(self) -> int:
        """`sharding` as DeepSpeed numbers it."""
        return ZERO_STAGES.index(self.sharding)

    @property
    def sequence_split(self) -> int:
        """Among how many GPUs the norms and residuals of a micro-batch are divided."""
        return self.tensor if self.sequence_parallel else 1
