"""What a user writes of the job: the model, the training, the ranges to search, the limits."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import BeforeValidator, ConfigDict, Field

from planner.models.base.instance import Instance
from planner.models.base.numbers import COUNT, WHOLE
from planner.models.base.quantities import AnySize, Duration
from planner.models.base.record import Count, Name, Record, Text
from planner.models.costs.layout import Sharding
from planner.models.descriptions.job import Recipe
from planner.models.descriptions.transformer import Transformer
from planner.models.descriptions.variants import Variants
from planner.models.heterogeneous_training.graph_fields import LayerGraph
from planner.models.heterogeneous_training.machines import (
    Amount,
    Cluster,
    Degree,
    Efficiency,
    Link,
    Preset,
    Scattered,
)

Recompute = Literal["none", "selective", "full"]
RECOMPUTE: tuple[Recompute, ...] = ("none", "selective", "full")
"""From the fastest to the slowest."""

_LISTED = BeforeValidator(lambda value: [value] if isinstance(value, int | str) else value)
Degrees = Annotated[tuple[Degree, ...], Field(min_length=1, max_length=1024), _LISTED]


class _DenseModel(Preset):
    """The fields of a plain dense transformer; a class of its own so that they are listed first."""

    architecture: Text | None = None
    """A model of the catalog, such as `llama-3-8b`; gives the fields that are left out, but
    `sequence`."""
    layers: Degree
    """Transformer layers."""
    hidden: Degree
    """Hidden size."""
    heads: Degree
    """Attention heads."""
    sequence: Count
    """Tokens of a sample."""
    vocabulary: Count
    """Rows of the embedding."""
    key_value_heads: Degree | None = None
    """As many as heads if not given."""
    feed_forward: Count | None = None
    """Four times `hidden` if not given."""
    gated: bool | None = None
    """Whether the feed-forward block has three matrices instead of two."""
    tied: bool | None = None
    """Whether one matrix serves as embedding and as output layer."""
    positions: Count | None = None
    """Rows of a learned position embedding; too small to count in time and memory."""

    @classmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the shape of the `architecture`."""
        if values.get("architecture") is None:
            return {}
        # Names have never given `positions`, and the digests of stored instances depend on that.
        fields = set(cls.model_fields) - {"positions"}
        return Transformer.named(values["architecture"]).model_dump(include=fields)


class Model(Variants, _DenseModel):
    """The shape of a decoder-only transformer: dense, mixture-of-experts or hybrid."""

    model_config = ConfigDict(json_schema_extra={"required": ["sequence"]})

    def transformer(self) -> Transformer:
        """Return the shared description; raises `ValidationError` if the fields do not fit."""
        fields = {
            field: value
            for field, value in self
            if field in Transformer.model_fields and value is not None
        }
        return Transformer.model_validate(fields)


class ProfiledLayer(Record):
    """Measured figures of a layer, for one micro-batch on one GPU of its tensor group."""

    count: Degree = 1
    """How many such layers follow each other."""
    forward: Duration
    """With the communication inside the tensor group."""
    backward: Duration
    """Likewise, without recomputation."""
    update: Duration = 0.0
    """Step of the optimizer, not sharded."""
    parameters: Annotated[float, Field(ge=0, le=1e15), COUNT] = 0.0
    """What this GPU holds."""
    activations: AnySize = 0.0
    """Kept until the backward pass."""
    output: AnySize = 0.0
    """What the whole tensor group hands to the next layer."""


class Profile(Record):
    """All layers of a model, embedding and loss among them, measured in one configuration."""

    gpu: Text
    """The name of a cluster, or else of a GPU."""
    tensor: Degree = 1
    """Tensor-parallel degree."""
    micro_batch: Degree = 1
    """Samples of a micro-batch."""
    layers: tuple[ProfiledLayer, ...] = Field(min_length=1)
    """In the order of the forward pass."""


class BandwidthFit(Record):
    """GB/s between two nodes as c2 u^2 + c1 u + c0, with u = log2 of the megabytes sent."""

    sender: Name
    """A cluster."""
    senders: Degree
    """GPUs that send."""
    receiver: Name
    """A cluster."""
    receivers: Degree
    """GPUs that receive."""
    coefficients: tuple[float, ...] = Field(min_length=3, max_length=3)
    """c2, c1 and c0."""


class Training(Recipe):
    """How the model is trained, with 16-bit activations."""

    global_batch: Count
    """Samples of an iteration."""


class Search(Record):
    """What plans may choose from, within the constraints of `training.framework`."""

    tensor: Degrees | None = None
    """Tensor degrees; those of the profiles, or 1, 2, 4 and 8, if not given."""
    pipeline: Degrees | None = None
    """Numbers of stages; 1 to 64 if not given."""
    data: Degrees | None = None
    """Data-parallel degrees; all if not given."""
    micro_batch: Degrees | None = None
    """Samples of a micro-batch; those of the profiles, or 1, 2, 4 and 8, if not given."""
    interleave: Degrees = (1,)
    """Chunks of layers per stage; above 1 only for a `model`. More chunks shorten the bubble."""
    recompute: Annotated[tuple[Recompute, ...], Field(min_length=1), _LISTED] | None = None
    """If not given: `none` for profiles, else also `full` and, without FlashAttention,
    `selective`."""
    sharded_optimizer: Annotated[tuple[bool, ...], Field(min_length=1), _LISTED] | None = None
    """Whether replicas divide the optimizer state; if not given, only those of a `model` do."""
    sharding: Annotated[tuple[Sharding, ...], Field(min_length=1), _LISTED] | None = None
    """What replicas divide among them, in place of `sharded_optimizer`; `gradients` and
    `parameters` are FSDP. If neither is given: all that the framework has, but `none`."""
    shard_group: Degrees | None = None
    """Replicas that divide one copy of the state under FSDP; if not given, all of them, or a
    power of two that fills at least an NVLink domain."""
    context: Degrees | None = None
    """Context-parallel degrees; powers of two that leave a rank 1,024 tokens if not given."""
    expert: Degrees | None = None
    """Expert-parallel degrees; all divisors of `model.experts` if not given."""
    expert_tensor: Degrees | None = None
    """Tensor degrees of the routed experts; 1 and the tensor degree if not given."""
    per_stage: Annotated[tuple[Literal["tensor", "recompute"], ...], _LISTED] = ()
    """What may differ from stage to stage."""
    extra_warmup: Annotated[Amount, Field(le=16), WHOLE] = 0
    """Micro-batches that a stage before the last may hold beyond plain 1F1B, to hide slow links."""
    mixed_stages: bool | None = None
    """Whether the replicas of a stage may lie in several clusters; they may if not given."""
    every_cluster: bool = False
    """Whether every cluster that has nodes must take part."""


class Limits(Record):
    """How much of a GPU's memory a plan may count on."""

    memory_share: Efficiency = 0.92
    """The rest is for the CUDA context, NCCL and fragmentation."""


class Fields(Instance):
    """Either `clusters` and `training` with `model` or `profiles`, or `scattered`, or `graph`."""

    problem: Literal["heterogeneous_training"]
    schema_version: Literal[1]
    clusters: tuple[Cluster, ...] = Field(default=(), max_length=16)
    """The nodes, by kind."""
    links: tuple[Link, ...] = ()
    """Trunks and distances between clusters."""
    model: Model | None = None
    """A model whose times are predicted."""
    profiles: tuple[Profile, ...] = ()
    """A model whose times were measured."""
    training: Training | None = None
    """Batch, precision and kernels."""
    search: Search = Search()
    """What may be chosen."""
    cost_model: Literal[1, 2] | None = None
    """The formulas that price a `model`. 2, which every file gets, has experts, context
    parallelism, FSDP, FP8 and blocking sends. 1 has dense layers only; results of releases before
    these were made with it."""
    limits: Limits = Limits()
    """What must be kept."""
    sailor_network: tuple[BandwidthFit, ...] = ()
    """In place of cards and links: prices `profiles` as Sailor's simulator does, to compare with
    its plans. `planner import sailor` writes it."""
    scattered: Scattered | None = None
    """Devices with a matrix of latencies and bandwidths, in place of all else."""
    graph: LayerGraph | None = None
    """A graph of layers on equal devices, in place of all else."""
