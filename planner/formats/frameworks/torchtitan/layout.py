"""What the flags of TorchTitan 0.3 and the recipes of 0.4 share, and those flags."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.megatron.layout import arguments
from planner.formats.frameworks.obstacles import USUAL_BYTES, Obstacle, other_bytes

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout


class Dtypes(NamedTuple):
    """TorchTitan's number formats; the products are in bfloat16 with all of them."""

    state: str = "float32"
    """Of the sharded parameters and gradients."""
    reduction: str = "float32"
    has_narrow_moments: bool = False


_DTYPES: dict[tuple[float, float, float], Dtypes] = {
    (2, 4, 12): Dtypes(),
    (4, 4, 8): Dtypes(),
    (2, 2, 12): Dtypes(reduction="bfloat16"),
    (2, 4, 8): Dtypes(has_narrow_moments=True),
    (4, 4, 4): Dtypes(has_narrow_moments=True),
    (2, 2, 8): Dtypes(reduction="bfloat16", has_narrow_moments=True),
    (2, 2, 4): Dtypes(state="bfloat16", reduction="bfloat16"),
}
"""By the bytes of parameter, gradient and optimizer state; none takes more than their sum.

The float32 copy of a 2-byte parameter counts as optimizer state. In TorchTitan it is the parameter.
"""


@dataclass(frozen=True)
class TorchTitanJob:
    """A layout that meets TorchTitan's rules; `sequence_parallel` is off for one tensor rank."""

    layout: "Layout"
    chunks: Sequence[int]
    """Layers of each chunk, in the order of the model; empty for a single stage."""

    @property
    def dtypes(self) -> Dtypes:
        """The number formats of the layout, or TorchTitan's defaults if it does not have them."""
        return _DTYPES.get(self.layout.byte_widths, Dtypes())

    def degrees(self) -> dict[str, int]:
        """Return the degrees by the names in TorchTitan's `parallelism`."""
        layout = self.layout
        # FSDP spans the shard degree times the context degree.
        shard = 1 if layout.sharding == "none" else layout.shards // layout.context
        return {
            "tensor_parallel_degree": layout.tensor,
            "data_parallel_shard_degree": shard,
            "data_parallel_replicate_degree": layout.data // shard,
            "pipeline_parallel_degree": layout.pipeline,
            "context_parallel_degree": layout.context,
            "expert_parallel_degree": layout.expert,
        }

    @property
    def reshard(self) -> str:
        """Whether gathered parameters are freed after the forward pass."""
        return "always" if self.layout.sharding == "parameters" else "never"

    @property
    def schedule(self) -> str:
        """PyTorch's name of the pipeline schedule."""
        return "1F1B" if self.layout.interleave == 1 else "Interleaved1F1B"

    def modules(self) -> list[list[str]]:
        """Return the names of the modules of each chunk."""
        parts = [
            [f"layers.{layer}" for layer in range(start, end)]
            for start, end in pairwise(accumulate(self.chunks, initial=0))
        ]
        parts[0].insert(0, "tok_embeddings")
        parts[-1] += ["norm", "lm_head"]
        return parts

    def obstacles(self) -> Iterator[Obstacle]:
        """Yield what neither version can do."""
        layout = self.layout
        if layout.micro_batches < layout.pipeline:
            advice = "allow fewer stages in `search.pipeline`"
            yield Obstacle("fewer micro-batches than stages", advice=advice)
        if layout.pipeline > 1 and not all(self.modules()):
            yield Obstacle("a chunk without any module", ("search.interleave=1",))
        if layout.recomputed_modules:
            changes = ("training.framework=torchtitan", "training.recompute_modules=[]")
            yield Obstacle("the recomputation of single modules", changes)
        if layout.overlaps_experts:
            yield Obstacle("`overlap_experts`", ("training.framework=torchtitan",))
        if layout.byte_widths not in _DTYPES:
            yield Obstacle(other_bytes(*layout.byte_widths), USUAL_BYTES, is_fatal=False)
        if layout.recipe.cuda_graphs == "partial":
            yield Obstacle("partial CUDA graphs", ("training.cuda_graphs=none",))

    def flag_obstacles(self) -> Iterator[Obstacle]:
        """Yield what version 0.3 cannot do, or not by flags."""
        layout = self.layout
        yield from self.obstacles()
        if layout.recipe.precision != "bf16":
            yield Obstacle(f"`{layout.recipe.precision}` by flags", ("training.precision=bf16",))
        if layout.expert > 1 and layout.recipe.dispatcher != "alltoall":
            yield Obstacle(
                f"`{layout.recipe.dispatcher}` by flags", ("training.dispatcher=alltoall",)
            )
        if self.dtypes.reduction != "float32" and layout.pipeline > 1:
            # A stage keeps whole gradients in the format of their reduction.
            yield Obstacle("2-byte gradients on several stages", USUAL_BYTES, is_fatal=False)
        if layout.recipe.cuda_graphs == "full" and (layout.pipeline > 1 or layout.expert > 1):
            what = "CUDA graphs with several stages or expert parallelism"
            yield Obstacle(what, ("training.cuda_graphs=none",))

    def flags(self, sequence: int | None) -> str:
        """Return the line that overrides a recipe of TorchTitan 0.3."""
        layout = self.layout
        has_stages = layout.pipeline > 1
        # Without a pipeline, the trainer accumulates gradients up to the global batch.
        local_batch = layout.micro_batch * (layout.micro_batches if has_stages else 1)
        parallelism: dict[str, object] = {**self.degrees()}
        if has_stages:
            parallelism |= {
                "module_fqns_per_model_part": [",".join(part) for part in self.modules()],
                "pipeline_parallel_schedule": self.schedule,
                "pipeline_parallel_microbatch_size": layout.micro_batch,
            }
        negation = "" if layout.recipe.sequence_parallel or layout.tensor == 1 else "no_"
        parallelism[f"{negation}enable_sequence_parallel"] = True
        parallelism["fsdp_reshard_after_forward"] = self.reshard
        negation = "no_" if layout.recipe.cuda_graphs == "full" else ""
        is_async = layout.overlaps_tensor
        # The measured runs behind a prediction for TorchTitan were compiled.
        is_compiled = is_async or (layout.framework == "torchtitan" and sequence is not None)
        settings = {
            "training.global_batch_size": layout.global_batch,
            "training.local_batch_size": local_batch,
            "training.seq_len": sequence,
            "training.dtype": self.dtypes.state,
            f"training.{negation}disable_cuda_graphs": True,
            "optimizer.implementation": self.dtypes.has_narrow_moments and "fused_opt_states_bf16",
            "compile.enable": is_compiled,
            "compile.components": is_compiled and "model,loss",
            "compile.enable_async_tensor_parallel": is_async,
            **{f"parallelism.{name}": value for name, value in parallelism.items()},
        }
        line = arguments({name: value for name, value in settings.items() if value})
        return f"{line.rstrip()} activation-checkpoint:{layout.recompute}\n"
