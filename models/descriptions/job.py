"""What is done with a model: the batch and precision of training, the requests of serving."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.numbers import COUNT, NUMBER
from planner.models.base.quantities import Duration
from planner.models.base.record import Count, Record
from planner.models.descriptions.hardware import Efficiency

Bytes = Annotated[float, Field(ge=0, le=64), NUMBER]
Tokens = Annotated[float, Field(ge=1, le=1e15), COUNT]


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
