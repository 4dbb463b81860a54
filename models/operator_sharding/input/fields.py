"""The input fields: a device mesh, a model, training settings, limits, pins and a policy."""

import re
from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field, StringConstraints

from planner.models.base.field_errors import field_error
from planner.models.base.instance import Instance
from planner.models.base.numbers import NUMBER, WHOLE
from planner.models.base.quantities import Compute, Duration, Rate, Size
from planner.models.base.record import Count, Name, Record, Share
from planner.models.descriptions import transformer as shared

Kind = Literal[
    "matmul", "attention", "embedding", "elementwise", "add", "norm", "cross_entropy", "loss",
    "dispatch", "combine", "aggregate",
]  # fmt: skip
Framework = Literal["dtensor", "jax", "oneflow", "megatron", "megatron_sequence"]


def _letters(value: object) -> object:
    """Return axis letters as one string, whether they are written `th`, `t h` or `[t, h]`."""
    if isinstance(value, list | tuple):
        if all(isinstance(letter, str) and len(letter) == 1 for letter in value):
            value = "".join(value)

    # Spaces and commas are dropped, so `t, h` becomes `th`.
    word = "" if value is None else re.sub(r"[\s,]", "", str(value))
    if not re.fullmatch("[a-z]{0,6}", word) or len(set(word)) < len(word):
        message = f"`{word[:60]}` is not a list of up to six distinct lowercase letters"
        raise field_error(
            "axis-letters", message, "Give each axis a letter of its own, as in `th`."
        )
    return word


def _entries(value: object) -> object:
    """Return a list such as `[S0, B]` as the text `S0 B`."""
    return " ".join(map(str, value)) if isinstance(value, list | tuple) else value


Letters = Annotated[str, BeforeValidator(_letters, json_schema_input_type=str | list[str])]
"""The axes of a tensor, a small letter each."""
Written = Annotated[
    str,
    StringConstraints(max_length=200),
    BeforeValidator(_entries, json_schema_input_type=str | list[str]),
]
"""A placement or signature: one entry per mesh dimension."""
Length = Annotated[int, Field(strict=True, ge=1, le=10**12), WHOLE]
Layers = Annotated[int, Field(strict=True, ge=1, le=2_000), WHOLE]
Width = Annotated[float, Field(gt=0, le=64), NUMBER]
Halo = Annotated[float, Field(ge=0, le=1e6), NUMBER]


class MeshDimension(Record):
    """One dimension of the device mesh."""

    name: Name
    """Name used in plans, for example `node` or `gpu`."""
    size: Annotated[int, Field(strict=True, ge=1, le=65_536), WHOLE]
    """Number of devices along this dimension."""
    bandwidth: Rate
    """Bandwidth per device along this dimension while all devices send."""
    latency: Duration = 0.0
    """Latency of one ring step."""


class Device(Record):
    """The achieved, not peak, performance of a device."""

    compute: Compute
    """Floating-point operations per second."""
    memory_bandwidth: Rate | None = None
    """Memory bandwidth; without it, operators with no FLOP take no time."""


class Mesh(Record):
    """Identical devices on a grid; the last dimension has consecutive ranks."""

    kind: Literal["mesh"] = "mesh"
    dimensions: Annotated[tuple[MeshDimension, ...], Field(min_length=1, max_length=4)]
    """The mesh dimensions, slowest first."""
    device: Device
    """The performance of each device."""


class Operator(Record):
    """One operator, listed after those whose outputs it reads."""

    name: Name
    """A unique name."""
    kind: Kind
    """Determines which axes can be sharded, the FLOP, and what is saved for the backward pass."""
    inputs: Annotated[tuple[Name, ...], Field(min_length=1, max_length=8)]
    """The operands; for an `embedding`, the ids and then the table."""
    output: Annotated[Mapping[Name, Letters], Field(min_length=1, max_length=1)]
    """Name and axes of the output tensor."""
    reads: tuple[Letters, ...] | None = None
    """Axis letters of each operand within this operator, if they differ from the tensor's own."""
    axis: Letters | None = None
    """The axis it operates on: the sequence of `attention` (default `s`), the last of the first
    operand for `norm` and `cross_entropy`, the first for `aggregate`, the second to last for
    `dispatch` and `combine`.
    """
    flop: Annotated[float, Field(ge=0, le=1e30), NUMBER] | None = None
    """FLOP of the forward pass; computed for `matmul` and `attention`, otherwise 0 by default."""
    top: Count = 1
    """`dispatch`, `combine`: experts per token."""
    halo: Halo | None = None
    """Required for `aggregate`: mean number of other partitions that need a vertex."""
    layer: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] | None = None
    """Layer index, for `training.recompute` and plots."""


class Transformer(Record):
    """The shape of a decoder-only transformer."""

    layers: Layers
    """Transformer layers."""
    hidden: Count
    """Hidden size."""
    heads: Count
    """Query heads."""
    kv_heads: Count | None = None
    """Key-value heads (GQA); by default equal to `heads`."""
    head: Count | None = None
    """Head dimension; by default hidden / heads."""
    ffn: Count
    """Width of the feed-forward block."""
    vocabulary: Count
    """Vocabulary size."""
    gated: bool = False
    """Whether the MLP is gated (three matrices, as in SwiGLU)."""
    experts: Count = 1
    """Experts per layer; 1 for a dense model."""
    top: Count = 2
    """Experts per token (top-k)."""


def transformer_fields(model: shared.Transformer) -> dict[str, Any]:
    """Return the fields of `Transformer` for a shared description, or raise a validation error.

    Sliding-window attention becomes full attention, and a tied embedding becomes two matrices.
    """
    supported = ("experts", "window", "head_size")
    unsupported = [
        feature.phrase for name, feature in model.features.items() if name not in supported
    ]
    if model.moe_layers and model.shared_feed_forward:
        unsupported.append("shared experts")
    if model.moe_layers and model.feed_forward_layers:
        unsupported.append("dense layers among MoE layers")
    if unsupported:
        label = f"`{model.name}`" if model.name else "the model"
        message = f"{label} has {', '.join(unsupported)}, which `operator_sharding` does not model"
        fix = "Use `hierarchical_sharding`, or list the model's `operators`."
        raise field_error("model-unsupported", message, fix)

    fields = model.model_dump(include={"layers", "hidden", "heads", "vocabulary", "gated"})
    fields |= {"kv_heads": model.key_value_heads, "ffn": model.effective_feed_forward}
    if "head_size" in model.features:
        fields["head"] = model.head_size
    if model.moe_layers:
        fields["experts"] = model.experts
        fields["top"] = model.experts_per_token
        fields["ffn"] = model.effective_expert_feed_forward
    return fields


def _by_name(value: object) -> object:
    """Return the shape that a name stands for, so that results do not depend on the catalog."""
    return transformer_fields(shared.Transformer.named(value)) if isinstance(value, str) else value


class Moe(Record):
    """A stack of mixture-of-experts blocks without attention; routing is balanced."""

    layers: Layers = 1
    """Number of blocks."""
    tokens: Length
    """Tokens per step, over all devices."""
    hidden: Count
    """Hidden size."""
    ffn: Count
    """Width of an expert."""
    experts: Count
    """Experts per block."""
    top: Count = 1
    """Experts per token."""


class Partition(Record):
    """One partitioning of the graph of a GNN."""

    parts: Annotated[int, Field(strict=True, ge=2, le=65_536), WHOLE]
    """Number of partitions."""
    halo: Halo
    """Mean number of other partitions that need a vertex."""


class Pipeline(Record):
    """Layer-level parallelism after GNNPipe (Chen et al., arXiv 2308.10087)."""

    chunks: Count
    """Chunks of the graph that are pipelined through the stages."""
    partitions: Annotated[tuple[Partition, ...], Field(max_length=200)] = ()
    """Candidate partitionings, in addition to none and the one over all devices (halo `gnn.halo`).
    """


class Gnn(Record):
    """A full-graph GNN: aggregation, matmul and activation in each layer."""

    layers: Layers
    """Rounds of aggregation."""
    vertices: Length
    """Number of vertices."""
    width: Count
    """Features per vertex."""
    halo: Halo
    """Mean number of other partitions that need a vertex, along a mesh dimension that shards
    vertices.
    """
    pipeline: Pipeline | None = None
    """Plan the number of pipeline stages instead of a signature per operator."""


class Model(Record):
    """Exactly one of `operators`, `transformer`, `moe` and `gnn` is given."""

    axes: Mapping[Letters, Length] = {}
    """With `operators`: the length of each letter."""
    inputs: Mapping[Name, Letters] = {}
    """With `operators`: tensors without gradient; every device can read them unless pinned."""
    parameters: Mapping[Name, Letters] = {}
    """With `operators`: the weights."""
    operators: Annotated[tuple[Operator, ...], Field(max_length=20_000)] = ()
    """The operators in topological order."""
    transformer: Annotated[
        Transformer | None,
        BeforeValidator(_by_name, json_schema_input_type=Transformer | str | None),
    ] = None
    """A shape, or a model of the catalog such as `llama-3-8b` or `mixtral-8x7b`. For a named model,
    a tied embedding counts twice and sliding-window attention as full attention.
    """
    batch: Count | None = None
    """With `transformer`: global batch size in sequences."""
    sequence: Count | None = None
    """With `transformer`: sequence length in tokens."""
    layers: Layers | None = None
    """With `transformer`: overrides its number of layers."""
    moe: Moe | None = None
    """MoE blocks without attention; for a full model use `transformer` with `experts`."""
    gnn: Gnn | None = None
    """A graph neural network."""
    element_bytes: Width = 2.0
    """Bytes per element; ids and losses always have 4."""
    bytes: Mapping[Name, Width] = {}
    """Bytes per element of individual tensors. Names may contain `*`: `w_*: 1` for 8-bit weights.
    """


class Training(Record):
    """A step has a backward pass and an update."""

    optimizer_bytes: Annotated[float, Field(ge=0, le=64), NUMBER] = 12.0
    """Bytes of optimizer state per parameter."""
    gradient_bytes: Annotated[float, Field(ge=0, le=64), NUMBER] = 2.0
    """Bytes per gradient in memory."""
    reduce_at_gradient_bytes: bool | None = None
    """Whether a gradient that is wider than its parameter is also sent with `gradient_bytes`. True
    by default in loaded files.
    """
    keep_gathered: bool = False
    """Whether gathered parameters stay in memory for the backward pass, which saves an all-gather.
    """
    recompute: Literal["none", "layer"] = "none"
    """`layer`: save only layer inputs and the operands of one layer; forward compute and activation
    resharding count twice.
    """
    hidden: Share = 0.0
    """Fraction of parameter and gradient communication that overlaps with compute."""


class Limits(Record):
    """Constraints on the plan."""

    memory: Size | None = None
    """Memory per device."""


class Policy(Record):
    """Restrictions on the plans to choose from."""

    to_partial: bool = False
    """Whether a replicated tensor may become a partial sum, which few frameworks support."""
    frameworks: tuple[Framework, ...] = ()
    """Only signatures and placements that all of these can express."""
    framework_memory: bool | None = None
    """Whether `megatron` and `megatron_sequence` also count memory as Megatron-LM allocates it,
    with unsharded gradients. True by default in loaded files.
    """
    regather_inputs: bool | None = None
    """Whether `megatron_sequence` and the metric `megatron_memory` count a norm's output as saved
    in sequence shards; Megatron-LM gathers it again during the backward pass. In loaded files it is
    true by default for a dense transformer, unless `framework_memory` is false.
    """


class Fields(Instance):
    """The fields of an instance, which its view and its checks read."""

    problem: Literal["operator_sharding"]
    schema_version: Literal[1, 2]
    topology: Mesh
    """The device mesh."""
    model: Model
    """The model or operator graph."""
    training: Training | None = None
    """`{}` for training with the defaults; omit it for inference."""
    limits: Limits = Limits()
    """Constraints on the plan."""
    pin: Annotated[Mapping[Name, Written], Field(max_length=50_000)] = {}
    """Fixes an operator's signature, or the placement of a parameter, input or activation. Names
    may contain `*`.
    """
    policy: Policy = Policy()
    """Restrictions on the plans to choose from."""

    @property
    def pipeline(self) -> Pipeline | None:
        """The pipeline of a GNN, where stages are asked for instead of signatures."""
        return None if self.model.gnn is None else self.model.gnn.pipeline
