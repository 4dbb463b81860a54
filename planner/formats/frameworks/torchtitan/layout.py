"""A parallel layout in TorchTitan's terms: degrees, number formats and pipeline modules."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.gpu_support import any_precedes, missing_on
from planner.formats.frameworks.obstacles import USUAL_BYTES, Obstacle, other_bytes
from planner.formats.frameworks.torchtitan.family import GPT_OSS, family_of
from planner.formats.frameworks.torchtitan.flavors import flavor_of
from planner.models.descriptions.attention_kernels import head_sizes
from planner.models.descriptions.vendors import Generation, is_amd

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training.input.machines import Cluster


class Dtypes(NamedTuple):
    """TorchTitan's number formats; the products are in bfloat16 with all of them."""

    state: str = "float32"
    """Of the sharded parameters and gradients."""
    reduction: str = "float32"
    """Of the gradients while they are reduced."""
    has_16_bit_moments: bool = False
    """Whether Adam's moments are in bfloat16 although `state` is not."""


_DTYPES: dict[tuple[float, float, float], Dtypes] = {
    # Bytes of (parameter, gradient, optimizer state).
    (2, 4, 12): Dtypes(),
    (4, 4, 8): Dtypes(),
    (2, 2, 12): Dtypes(reduction="bfloat16"),
    (2, 4, 8): Dtypes(has_16_bit_moments=True),
    (4, 4, 4): Dtypes(has_16_bit_moments=True),
    (2, 2, 8): Dtypes(reduction="bfloat16", has_16_bit_moments=True),
    (2, 2, 4): Dtypes(state="bfloat16", reduction="bfloat16"),
}
"""The formats for a plan's bytes per parameter.

A plan counts the float32 copy of a 2-byte parameter as optimizer state, whereas TorchTitan regards
that copy as the parameter. So (2, 4, 12) and (4, 4, 8) have the same formats.
"""


def _needs_flex_attention(model: "Transformer", sequence: int) -> bool:
    """Return whether TorchTitan builds a model as gpt-oss, which has attention sinks.

    Sinks scale the output by a function of the log-sum-exp. `varlen` has the gradient of that only
    with FlashAttention 4, and otherwise refuses to train.
    """
    flavor = flavor_of(model, sequence)
    package = flavor.family if flavor else family_of(model).package
    return package == GPT_OSS.package


@dataclass(frozen=True)
class TorchTitanJob:
    """A plan that meets TorchTitan's rules, from which its settings are derived."""

    layout: "Layout"
    """The parallel degrees (`tensor`, `data`, `pipeline`, `context`, `expert`), the batch sizes,
    and the `recipe` of further training options."""
    chunks: Sequence[int]
    """Layers of each chunk, in the order of the model; empty for a single stage. A chunk is a run
    of consecutive layers, and each pipeline stage holds `layout.interleave` of them."""
    pools: Sequence["Cluster"] = ()
    """The pools that run the job."""

    @property
    def dtypes(self) -> Dtypes:
        """The number formats of the layout, or TorchTitan's defaults if it does not have them."""
        return _DTYPES.get(self.layout.byte_widths, Dtypes())

    def degrees(self) -> dict[str, int]:
        """Return the degrees by the names in TorchTitan's `parallelism`."""
        layout = self.layout

        # `layout.shards` GPUs share one copy of the state. TorchTitan shards over context ranks
        # too, so shards = shard degree * context degree.
        shard_degree = 1 if layout.sharding == "none" else layout.shards // layout.context
        return {
            "tensor_parallel_degree": layout.tensor,
            "data_parallel_shard_degree": shard_degree,
            "data_parallel_replicate_degree": layout.data // shard_degree,
            "pipeline_parallel_degree": layout.pipeline,
            "context_parallel_degree": layout.context,
            "expert_parallel_degree": layout.expert,
        }

    @property
    def reshard(self) -> str:
        """Whether gathered parameters are freed after the forward pass, as in ZeRO stage 3."""
        return "always" if self.layout.sharding == "parameters" else "never"

    @property
    def schedule(self) -> str:
        """PyTorch's name of the pipeline schedule."""
        return "1F1B" if self.layout.interleave == 1 else "Interleaved1F1B"

    def modules(self) -> list[list[str]]:
        """Return the names of the modules of each chunk."""
        chunk_modules = [
            [f"layers.{layer}" for layer in range(start, end)]
            for start, end in pairwise(accumulate(self.chunks, initial=0))
        ]
        chunk_modules[0].insert(0, "tok_embeddings")
        chunk_modules[-1] += ["norm", "lm_head"]
        return chunk_modules

    def attention_backend(self, model: "Transformer", sequence: int) -> str:
        """Return the attention kernel of a recipe: `varlen` (FlashAttention) or `flex`."""
        # Context parallelism that gathers keys and values is built on FlexAttention.
        if self.layout.context > 1:
            return "flex"

        if _needs_flex_attention(model, sequence):
            return "flex"

        # Before Hopper, `varlen` is FlashAttention 2, whose queries and values have one width.
        query_size, value_size = head_sizes(model)
        if query_size != value_size and any_precedes(self.pools, Generation.HOPPER):
            return "flex"
        return "varlen"

    def obstacles(self) -> Iterator[Obstacle]:
        """Yield what TorchTitan cannot do, each with the values of `--set` that avoid it.

        With an obstacle that is not fatal the job would start, but miss the planned time or memory.
        """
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
        elif layout.recipe.cuda_graphs == "full":  # On ROCm, TorchTitan silently skips the capture.
            lacking = [pool for pool in self.pools if is_amd(pool.gpu.name)]
            yield from missing_on(lacking, "CUDA graphs", "training.cuda_graphs=none")
