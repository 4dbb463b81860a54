"""How a training job is laid out on its GPUs: what is priced, and what is launched."""

from dataclasses import dataclass
from typing import Any, Literal, Self

from planner.models.descriptions.job import Recipe

Values = Any
"""A number, or a numpy array of numbers."""

Recompute = Literal["none", "selective", "full"]
"""What the backward pass computes again: nothing, the attention core, or the whole layer."""

Sharding = Literal["none", "optimizer", "gradients", "parameters"]
"""What the replicas divide among them; each includes the ones before (ZeRO stages 0 to 3)."""

ZERO_STAGES: tuple[Sharding, ...] = ("none", "optimizer", "gradients", "parameters")


@dataclass(frozen=True, kw_only=True)
class Layout:
    """Degrees, batch, sharding, recomputation and precision of a training job."""

    tensor: int = 1
    pipeline: int = 1
    data: int = 1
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
            **choices,
        )

    @property
    def global_batch(self) -> int:
        """Samples of an iteration."""
        return self.data * self.micro_batch * self.micro_batches

    @property
    def zero_stage(self) -> int:
        """`sharding` as DeepSpeed numbers it."""
        return ZERO_STAGES.index(self.sharding)

    @property
    def sequence_split(self) -> int:
        """Among how many GPUs the norms and residuals of a micro-batch are divided."""
        return self.tensor if self.sequence_parallel else 1
