"""What a user writes: a device mesh, a model, and what is fixed or limited."""

import re
from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, Field, StringConstraints

from planner.models.base.faults import fault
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
    """Return axes as one word, be they written `th`, `t h` or `[t, h]`."""
    if isinstance(value, list | tuple) and all(isinstance(x, str) and len(x) == 1 for x in value):
        value = "".join(value)
    word = "" if value is None else re.sub(r"[\s,]", "", str(value))
    if not re.fullmatch("[a-z]{0,6}", word) or len(set(word)) < len(word):
        message = f"`{word[:60]}` is not up to six different small letters"
        raise fault("axis-letters", message, "Give each axis a letter of its own, as in `th`.")
    return word


def _entries(value: object) -> object:
    return " ".join(map(str, value)) if isinstance(value, list | tuple) else value


Letters = Annotated[str, BeforeValidator(_letters)]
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
    """What plans call it, for example `node` or `gpu`."""
    size: Annotated[int, Field(strict=True, ge=1, le=65_536), WHOLE]
    """Devices along it."""
    bandwidth: Rate
    """What one device sends along it while all do."""
    latency: Duration = 0.0
    """Of one ring step."""


class Device(Record):
    """What one device achieves; not its peak."""

    compute: Compute
    """Floating-point operations per second."""
    memory_bandwidth: Rate | None = None
    """Without it, operators that have no FLOP take no time."""


class Mesh(Record):
    """Equal devices on a grid; ranks count along the last dimension first."""

    kind: Literal["mesh"] = "mesh"
    dimensions: Annotated[tuple[MeshDimension, ...], Field(min_length=1, max_length=4)]
    """Slowest first."""
    device: Device
    """Any one of the devices."""


class Operator(Record):
    """One operator; it stands after those whose outputs it reads."""

    name: Name
    """Used once."""
    kind: Kind
    """Decides which letters may be split, the FLOP, and what is saved for the backward pass."""
    inputs: Annotated[tuple[Name, ...], Field(min_length=1, max_length=8)]
    """Its operands; of an `embedding` the ids, then the table."""
    output: Annotated[Mapping[Name, Letters], Field(min_length=1, max_length=1)]
    """Name and axes of the tensor that it makes."""
    reads: tuple[Letters, ...] | None = None
    """Letters of each operand inside this operator, where they are not those of the tensors."""
    axis: Letters | None = None
    """Letter that it works along: the sequence of `attention` (default `s`), the last of the first
    operand for `norm` and `cross_entropy`, the first for `aggregate`, the last but one for
    `dispatch` and `combine`."""
    flop: Annotated[float, Field(ge=0, le=1e30), NUMBER] | None = None
    """Of the forward pass; counted for `matmul` and `attention`, else 0."""
    top: Count = 1
    """`dispatch`, `combine`: experts per token."""
    halo: Halo | None = None
    """Required of `aggregate`: mean number of foreign parts that need a vertex."""
    layer: Annotated[int, Field(strict=True, ge=0, le=100_000), WHOLE] | None = None
    """Number of its layer, for `training.recompute` and pictures."""


class Transformer(Record):
    """The shape of a decoder-only transformer."""

    layers: Layers
    """Blocks of attention and feed-forward."""
    hidden: Count
    """Width of the residual stream."""
    heads: Count
    """Query heads."""
    kv_heads: Count | None = None
    """Key-value groups; as many as heads if not given."""
    head: Count | None = None
    """Width of a head; hidden / heads if not given."""
    ffn: Count
    """Width of the feed-forward block."""
    vocabulary: Count
    """Rows of the embedding."""
    gated: bool = False
    """Whether the feed-forward block has three matrices."""
    experts: Count = 1
    """Feed-forward blocks per layer."""
    top: Count = 2
    """Experts per token, where there are several."""


def transformer_fields(model: shared.Transformer) -> dict[str, Any]:
    """Return the fields of `Transformer` for a shared description, or raise a validation error.

    A window becomes full attention, and a tied embedding two matrices.
    """
    priced = ("experts", "window", "head_size")
    lacking = [each.phrase for name, each in model.features.items() if name not in priced]
    if model.moe_layers and model.shared_feed_forward:
        lacking.append("shared experts")
    if model.moe_layers and model.feed_forward_layers:
        lacking.append("dense layers among MoE layers")
    if lacking:
        label = f"`{model.name}`" if model.name else "the model"
        message = f"{label} has {', '.join(lacking)}, which `operator_sharding` cannot price"
        fix = "Take `hierarchical_sharding`, or list the model's `operators`."
        raise fault("model-unsupported", message, fix)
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
    """Blocks."""
    tokens: Length
    """Of one step, on all devices together."""
    hidden: Count
    """Width of the residual stream."""
    ffn: Count
    """Width of an expert."""
    experts: Count
    """Of one block."""
    top: Count = 1
    """Experts per token."""


class Partition(Record):
    """One way to cut the graph of a GNN."""

    parts: Annotated[int, Field(strict=True, ge=2, le=65_536), WHOLE]
    """Number of parts."""
    halo: Halo
    """Mean number of foreign parts that need a vertex."""


class Pipeline(Record):
    """Layer-level parallelism after GNNPipe (Chen et al., arXiv 2308.10087)."""

    chunks: Count
    """Pieces of the graph that follow each other through the stages."""
    partitions: Annotated[tuple[Partition, ...], Field(max_length=200)] = ()
    """Cuts on offer beside none and the one over all devices, whose halo is `gnn.halo`."""


class Gnn(Record):
    """A graph neural network on a whole graph: aggregate, matmul and activation per layer."""

    layers: Layers
    """Rounds of aggregation."""
    vertices: Length
    """Of the graph."""
    width: Count
    """Features of a vertex."""
    halo: Halo
    """Mean number of foreign parts that need a vertex, along a mesh dimension that splits them."""
    pipeline: Pipeline | None = None
    """Asks for the number of pipeline stages instead of a signature per operator."""


class Model(Record):
    """Exactly one of `operators`, `transformer`, `moe` and `gnn` is given."""

    axes: Mapping[Letters, Length] = {}
    """With `operators`: the length of each letter."""
    inputs: Mapping[Name, Letters] = {}
    """With `operators`: tensors without gradient; every device can read them unless pinned."""
    parameters: Mapping[Name, Letters] = {}
    """With `operators`: the weights."""
    operators: Annotated[tuple[Operator, ...], Field(max_length=20_000)] = ()
    """The graph, in an order in which it can run."""
    transformer: Annotated[
        Transformer | None,
        BeforeValidator(_by_name, json_schema_input_type=Transformer | str | None),
    ] = None
    """A shape, or a model of the catalog such as `llama-3-8b` or `mixtral-8x7b`. Of a named model,
    a tied embedding counts twice and windowed attention as full attention."""
    batch: Count | None = None
    """With `transformer`: sequences of one step, on all devices together."""
    sequence: Count | None = None
    """With `transformer`: tokens of a sequence."""
    layers: Layers | None = None
    """With `transformer`: so many layers instead of its own."""
    moe: Moe | None = None
    """Expert blocks alone; with attention they are a `transformer` with `experts`."""
    gnn: Gnn | None = None
    """A graph neural network."""
    element_bytes: Width = 2.0
    """Bytes of an element; ids and losses have 4."""
    bytes: Mapping[Name, Width] = {}
    """Bytes of an element of single tensors. Names may hold `*`: `w_*: 1` for 8-bit weights."""


class Training(Record):
    """A step has a backward pass and an update."""

    optimizer_bytes: Annotated[float, Field(ge=0, le=64), NUMBER] = 12.0
    """Optimizer state per parameter."""
    gradient_bytes: Annotated[float, Field(ge=0, le=64), NUMBER] = 2.0
    """Of a gradient in memory."""
    reduce_at_gradient_bytes: bool | None = None
    """Whether a gradient that is wider than its parameter is also sent with `gradient_bytes`.
    Loading sets it to true unless it is given."""
    keep_gathered: bool = False
    """Whether gathered parameters stay in memory for the backward pass, which saves a gather."""
    recompute: Literal["none", "layer"] = "none"
    """`layer`: only inputs of layers are saved, and the operands of one layer; forward compute and
    moves of activations count twice."""
    hidden: Share = 0.0
    """Share of the moves of parameters and their gradients that compute hides."""


class Limits(Record):
    """What a plan must keep to."""

    memory: Size | None = None
    """Of one device."""


class Policy(Record):
    """Which plans count."""

    to_partial: bool = False
    """Whether a copy may be turned into a partial sum, which few frameworks can do."""
    frameworks: tuple[Framework, ...] = ()
    """Only signatures and placements that all of these can express."""
    framework_memory: bool | None = None
    """Whether `megatron` and `megatron_sequence` also count memory as Megatron-LM allocates it,
    with unsharded gradients. Loading sets it to true unless it is given."""
    regather_inputs: bool | None = None
    """Whether `megatron_sequence` and the metric `megatron_memory` count the output of a norm as
    saved split along the sequence; Megatron-LM gathers it again beside the backward pass. Loading
    sets it to true for a dense transformer, unless it is given or `framework_memory` is false."""


class Fields(Instance):
    """The fields of an instance, which its view and its checks read."""

    problem: Literal["operator_sharding"]
    schema_version: Literal[1]
    topology: Mesh
    """The devices."""
    model: Model
    """What they compute."""
    training: Training | None = None
    """`{}` for training with the defaults; left out for inference."""
    limits: Limits = Limits()
    """What a plan must keep to."""
    pin: Annotated[Mapping[Name, Written], Field(max_length=50_000)] = {}
    """The signature of an operator, where a parameter rests, where an input arrives, or where an
    activation is moved before it is read. Names may hold `*`."""
    policy: Policy = Policy()
    """Which plans count."""

    @property
    def pipeline(self) -> Pipeline | None:
        """The pipeline of a GNN, where stages are asked for instead of signatures."""
        return None if self.model.gnn is None else self.model.gnn.pipeline
