"""What is done with a model: the batch and precision of training, the requests of serving."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import Duration
from planner.models.base.record import Count, Record
from planner.models.descriptions.hardware import Efficiency

Bytes = Annotated[float, Field(ge=0, le=64), NUMBER]
Tokens = Annotated[float, Field(ge=1, le=1e15), COUNT]

Precision = Literal["bf16", "fp8", "mxfp8", "nvfp4"]
Framework = Literal["megatron", "torchtitan", "composer", "automodel", "nanotron", "other"]
Dispatcher = Literal["alltoall", "deepep", "hybridep"]
CudaGraphs = Literal["none", "partial", "full"]
RecomputedModule = Literal["core_attn", "layernorm", "mla_up_proj", "mlp", "moe", "moe_act"]


class Recipe(Record):
    """The precision and kernels of training, with 16-bit activations."""

    pad: bool = False
    """Whether the batch may be rounded up to a multiple of data degree times micro-batch."""
    parameter_bytes: Bytes = 2.0
    """Bytes of a parameter."""
    gradient_bytes: Bytes = 4.0
    """Bytes of a gradient as it is kept and reduced."""
    optimizer_bytes: Bytes = 12.0
    """Bytes of optimizer state per parameter."""
    sequence_parallel: bool = True
    """Whether tensor groups also split norms and residuals."""
    flash_attention: bool = True
    """Whether attention scores are never stored, and masked ones never computed."""
    overlap_gradients: bool = False
    """Whether gradients are reduced during the last backward pass."""
    collectives: Literal["flat", "best"] = "flat"
    """Across clusters: one ring as NCCL makes it, or the faster of that and a hierarchical one."""
    precision: Precision = "bf16"
    """Number format of the matrix products of the layers."""
    framework: Framework | None = None
    """The training software, whose speed and constraints apply; a `model` is priced for
    `megatron` if not given."""
    overlap_tensor: bool = False
    """Whether tensor-parallel communication overlaps with the matrix products."""
    overlap_experts: bool = False
    """Whether the exchange of tokens between experts overlaps with another micro-batch, in the
    layouts where the framework can do that."""
    dispatcher: Dispatcher = "alltoall"
    """How tokens reach their experts. `deepep` and `hybridep` send one copy per NVLink domain."""
    cuda_graphs: CudaGraphs = "none"
    """How much of a step is replayed from CUDA graphs."""
    recompute_modules: tuple[RecomputedModule, ...] = ()
    """Modules that Megatron-LM computes again in every layer that is not recomputed in full. If
    none are given, `selective` recomputation means `core_attn`."""


class Job(Recipe):
    """A training or serving job. Each problem says which of the optional fields it needs."""

    sequence: Count | None = None
    """Tokens of a training sample."""
    global_batch: Count | None = None
    """Samples of an iteration, over all GPUs."""
    memory_share: Efficiency = 0.92
    """Share of a GPU's memory that a plan may use; the rest is for the CUDA context, NCCL and
    fragmentation."""
    step_time: Annotated[Duration, Field(gt=0)] | None = None
    """Measured compute time of an iteration, without communication; replaces the estimate."""
    prompt: Tokens | None = None
    """Serving: input tokens of the mean request."""
    output: Tokens | None = None
    """Serving: output tokens of the mean request."""
