"""Input schema of a training job: model or layer profiles, recipe, search space and limits.

`Fields`, at the end, is the whole input. The costs of the layers are either predicted from the
shape of a `Model`, or measured in `Profile`s. `Training` says how the model is trained, `Search`
which plans may be chosen, and `Limits` how much memory they may use.

A plan is a pipeline of *stages*, each with some of the layers. A stage has several data-parallel
*replicas*, which reduce their gradients on *rings*, and it passes activations to the next stage in
*sends*. *Uplinks* lead from a switch to the tier above it. `chain` is the default search method.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Annotated, Any, Literal

from pydantic import (
    ConfigDict,
    Field,
    ValidationError,
    field_serializer,
    model_validator,
)

from planner.models.base.instance import Instance
from planner.models.base.numbers import COUNT, NUMBER, WHOLE
from planner.models.base.quantities import AnySize, Duration, Rate
from planner.models.base.record import ONE_OR_MORE, Count, Name, Record, Share, Text
from planner.models.constraints.fields import Constraint
from planner.models.costs.layout import Sharding
from planner.models.descriptions.attention_kernels import has_head_limit, has_wide_heads
from planner.models.descriptions.encoders import EncoderSize
from planner.models.descriptions.job import Dispatcher, Recipe, RunLength, Tokens
from planner.models.descriptions.settings import merged
from planner.models.descriptions.transformer import Transformer, model_fields_of
from planner.models.descriptions.variants import Variants
from planner.models.heterogeneous_training.input.graph_fields import LayerGraph
from planner.models.heterogeneous_training.input.machines import (
    Amount,
    Cluster,
    Degree,
    Efficiency,
    Link,
    Preset,
    Scattered,
    needs_fp16,
)
from planner.models.heterogeneous_training.input.measurement_fields import Measurement

Recompute = Literal["none", "selective", "full"]
RECOMPUTE: tuple[Recompute, ...] = ("none", "selective", "full")
"""From the fastest to the slowest."""

SHARED_CHOICES = (
    "pipeline",
    "data",
    "context",
    "expert",
    "expert_tensor",
    "micro_batch",
    "interleave",
    "sharding",
)
"""The fields of `Search` of which all stages of a plan take the same value."""

Degrees = Annotated[tuple[Degree, ...], Field(min_length=1, max_length=1024), ONE_OR_MORE]


class _DenseModel(Preset):
    """The fields of a plain dense transformer; a class of its own so that they are listed first."""

    architecture: Text | None = None
    """A catalog model such as `llama-3-8b`; supplies all omitted fields except `sequence`."""
    layers: Degree
    """Transformer layers."""
    hidden: Degree
    """Hidden size."""
    heads: Degree
    """Attention heads."""
    sequence: Count
    """Sequence length in tokens."""
    vocabulary: Count
    """Vocabulary size."""
    key_value_heads: Degree | None = None
    """Key-value heads (GQA); by default equal to `heads`."""
    feed_forward: Count | None = None
    """Feed-forward (MLP) width; by default four times `hidden`."""
    gated: bool | None = None
    """Whether the MLP is gated (three matrices, as in SwiGLU, instead of two)."""
    tied: bool | None = None
    """Whether the input and output embeddings are tied."""
    positions: Count | None = None
    """Rows of a learned position embedding; too small to count in time and memory."""
    vision_encoder: EncoderSize | None = None
    """Parameters of the checkpoint's vision encoder, which Trainer loads even to train on text."""

    @classmethod
    def named_fields(cls, values: Mapping[str, Any]) -> dict[str, Any]:
        """Return the shape of the `architecture`."""
        if values.get("architecture") is None:
            return {}

        catalog_fields = model_fields_of(values["architecture"], given=values)
        catalog_model = Transformer.model_validate(catalog_fields)
        fields = set(cls.model_fields)
        if not catalog_model.settings:
            # A stored result identifies its input by a hash. Those of catalog models without
            # `settings` were saved without `positions`, so filling it in would change their hashes.
            fields.discard("positions")
        return catalog_model.model_dump(include=fields)

    @model_validator(mode="before")
    @classmethod
    def _filled(cls, values: Any) -> Any:
        """Fill in the omitted fields from the `architecture`.

        Unlike in other presets, the merge is deep: a user who gives one entry of `settings` keeps
        the other entries of the catalog model.
        """
        if not isinstance(values, Mapping):
            return values
        return merged(cls.named_fields(values), values)


class Model(Variants, _DenseModel):
    """The shape of a decoder-only transformer: dense, mixture-of-experts or hybrid."""

    model_config = ConfigDict(json_schema_extra={"required": ["sequence"]})

    @field_serializer("settings", mode="wrap")
    def _serialise_settings(self, settings: Any, default_serialiser: Callable[[Any], Any]) -> Any:
        """Write all of `settings`, with its defaults, if the model names an `architecture`.

        On loading, the `architecture` would replace any omitted entry with its own value.
        """
        if settings and self.architecture:
            return settings.model_dump(mode="json")
        return default_serialiser(settings)

    def transformer(self) -> Transformer:
        """Return the shared description; raises `ValidationError` if the fields do not fit."""
        fields = {
            field: value
            for field, value in self
            if field in Transformer.model_fields and value is not None
        }
        return Transformer.model_validate(fields)


class ProfiledLayer(Record):
    """Measurements of a layer, for one micro-batch on one GPU of its TP group."""

    count: Degree = 1
    """Number of consecutive identical layers."""
    forward: Duration
    """Forward time, including TP communication."""
    backward: Duration
    """Backward time, including TP communication but not recomputation."""
    update: Duration = 0.0
    """Optimizer step time, unsharded."""
    parameters: Annotated[float, Field(ge=0, le=1e15), COUNT] = 0.0
    """Parameters held by this GPU."""
    activations: AnySize = 0.0
    """Activations kept until the backward pass."""
    output: AnySize = 0.0
    """Output that the whole TP group passes to the next layer."""


class Profile(Record):
    """All layers of a model, including embedding and loss, measured in one configuration."""

    gpu: Text
    """The name of a cluster or of a GPU type."""
    tensor: Degree = 1
    """Tensor-parallel degree."""
    micro_batch: Degree = 1
    """Micro-batch size in samples."""
    layers: tuple[ProfiledLayer, ...] = Field(min_length=1)
    """In the order of the forward pass."""


class BandwidthFit(Record):
    """GB/s between two nodes as c2 u^2 + c1 u + c0, with u = log2 of the megabytes sent."""

    sender: Name
    """The sending cluster."""
    senders: Degree
    """GPUs that send."""
    receiver: Name
    """The receiving cluster."""
    receivers: Degree
    """GPUs that receive."""
    coefficients: tuple[float, ...] = Field(min_length=3, max_length=3)
    """c2, c1 and c0."""


class Training(RunLength, Recipe):
    """How the model is trained, with 16-bit activations."""

    global_batch: Count
    """Global batch size in samples."""

    stock_deepep: bool | None = None
    """False for a port of DeepEP, which is assumed to run everywhere."""
    deepep_groups: bool | None = None
    """Whether plans with DeepEP have only expert groups that the stock library runs; on by default.
    If no such plan fits, `solve` turns it off, and the plan has no launch file."""
    head_limit: bool | None = None
    """Whether Megatron-LM goes without FlashAttention on GPUs where the heads are too wide for it.
    On by default. If no such plan fits, `solve` turns it off, and the plan has no launch file."""

    attention_by_gpu: bool | None = None
    """For a mix of GPUs of which some cannot run FlashAttention: whether `solve` tries
    both `flash_attention` with those GPUs idle, and all GPUs without it, and keeps the faster plan.
    On for such a mix unless `flash_attention` is given.
    """
    tokens: Tokens | None = None
    """Tokens of the whole run of a `model`; gives `duration`, `gpu_hours` and `cost`."""

    # The *expert load* is the routed tokens of the busiest GPU over the mean, and a plan must leave
    # memory for it. A user's `expert_load` is a hard limit. Without one, `solve` tries lower and
    # lower loads until it finds a plan, and records here the load at which it did.
    chosen_expert_load: Annotated[float, Field(ge=1, le=1024), NUMBER] | None = None
    """Without `expert_load`, the load that `solve` chose, and for which the bound of its result
    holds. It is 1 before a search."""

    @property
    def chooses_expert_load(self) -> bool:
        """Whether `solve` chooses the expert load, because the user has given none."""
        return self.expert_load is None and self.chosen_expert_load is not None

    @property
    def effective_expert_load(self) -> float:
        """`expert_load`, or else the load that a search chose."""
        return self.expert_load or self.chosen_expert_load or 1.0

    def uses_stock(self, dispatcher: Dispatcher) -> bool:
        """Return whether the job has this dispatcher, from stock DeepEP and not from a port."""
        return self.dispatcher == dispatcher and self.stock_deepep is not False


class Search(Record):
    """The search space, within the constraints of `training.framework`."""

    tensor: Degrees | None = None
    """Tensor-parallel (TP) degrees; by default those of the profiles, or 1, 2, 4 and 8."""
    pipeline: Degrees | None = None
    """Pipeline-parallel (PP) degrees; by default 1 to 64."""
    data: Degrees | None = None
    """Data-parallel (DP) degrees; by default all."""
    micro_batch: Degrees | None = None
    """Micro-batch sizes; by default those of the profiles, or 1, 2, 4 and 8. With `transformers`
    and `deepspeed`, also all divisors of the global batch up to 65,536 tokens."""
    micro_batch_tokens: Count | None = None
    """With a `model`, the default `micro_batch` also has all powers of two up to so many tokens.
    In schema version 2, it is 32,768 for sequences of fewer than 4,096 tokens."""
    interleave: Degrees = (1,)
    """Virtual pipeline stages (chunks) per stage; above 1 only for a `model`. More chunks shorten
    the bubble. With a `job`, the default is 1 to 16.
    """
    recompute: Annotated[tuple[Recompute, ...], Field(min_length=1), ONE_OR_MORE] | None = None
    """Activation recomputation. By default `none` for profiles; for a `model` also `full` and,
    without FlashAttention, `selective`.
    """
    sharded_optimizer: Annotated[tuple[bool, ...], Field(min_length=1), ONE_OR_MORE] | None = None
    """Whether the optimizer state is sharded over the replicas (ZeRO-1); by default only for a
    `model`.
    """
    # `none` replicates all state, and `optimizer`, `gradients` and `parameters` are ZeRO-1, 2 and
    # 3. By default, `none` is tried only if the framework is `transformers` or `deepspeed`.
    sharding: Annotated[tuple[Sharding, ...], Field(min_length=1), ONE_OR_MORE] | None = None
    """Which state is sharded over the replicas; replaces `sharded_optimizer`. `gradients` and
    `parameters` are FSDP. If neither field is given: all that the framework supports, but `none`
    only with `transformers` and `deepspeed`.
    """
    shard_group: Degrees | None = None
    """Size of an FSDP shard group (HSDP); by default all replicas, or a power of two that fills at
    least an NVLink domain. With TorchTitan and a domain of another size, any power of two.
    """
    context: Degrees | None = None
    """Context-parallel (CP) degrees; by default the powers of two that leave each rank at least
    1,024 tokens.
    """
    expert: Degrees | None = None
    """Expert-parallel (EP) degrees; by default all divisors of `model.experts`."""
    expert_tensor: Degrees | None = None
    """TP degrees of the routed experts (ETP); by default 1 and the TP degree."""
    per_stage: Annotated[tuple[Literal["tensor", "recompute"], ...], ONE_OR_MORE] = ()
    """Settings that may differ between stages."""
    extra_warmup: Annotated[Amount, Field(le=16), WHOLE] = 0
    """Extra in-flight micro-batches, beyond plain 1F1B, that stages before the last may use to hide
    slow links.
    """
    mixed_stages: bool | None = None
    """Whether the replicas of a stage may span several clusters; allowed by default."""
    consecutive_ranks: bool = False
    """With a `model`, whether the search skips plans whose ranks leave a node and return to it.
    Only the launch files of Megatron-LM and TorchTitan can start those."""
    spread_stages: bool | None = None
    """With a `model`, whether the stages of a cluster may be spread over all its nodes, to use
    their NICs towards other clusters. In schema version 2, they may by default where those NICs
    of one node are slower than both the cluster's own fabric and the `trunk`, but not with
    `consecutive_ranks`, Hugging Face's Trainer or GPUs of several vendors. A spread plan has a
    weaker bound, so it must gain 1 % over the best consecutive plan found."""
    every_cluster: bool = False
    """Whether every cluster that has nodes must be used."""
    untried_margin: Share = 0.12
    """The largest margin by which an untried plan must be faster, for the method `chain` to prefer
    it to a plan of `measurements` at this cluster size. The margin is the spread of the runs'
    ratios of measured to predicted time: 8 % for the ratios 1.0 and 1.08. It is raised to at least
    3 %, and then capped at this share. If all runs were across pools, a plan inside one pool must
    instead win by their median ratio. With 0, the fastest plan is always returned."""
    simplest_within: Annotated[Share, Field(le=0.25)] | None = None
    """With a `model`, the method `chain` returns the simplest plan that is at most this share
    slower than the fastest: with the fewest of TP, PP, interleaving, CP, EP and FSDP, then without
    idle GPUs. By default it returns the fastest."""

    @property
    def is_pinned(self) -> bool:
        """Whether it allows a single layout."""
        return all(len(getattr(self, name) or ()) == 1 for name in SHARED_CHOICES)


class Limits(Record):
    """The usable share of GPU memory."""

    memory_share: Efficiency = 0.92
    """Usable fraction of GPU memory; the rest is for the CUDA context, NCCL and fragmentation."""
    reserved: bool | None = None
    """Whether the memory that PyTorch's allocator is estimated to reserve must fit the GPU too,
    beside 1.5 GiB for the driver, the CUDA context and NCCL. On for a `model`, unless
    `memory_share` is raised above its default.
    """


class Fields(Instance):
    """Either `clusters` and `training` with `model` or `profiles`, or `scattered`, or `graph`."""

    problem: Literal["heterogeneous_training"]
    schema_version: Literal[1, 2]
    clusters: tuple[Cluster, ...] = Field(default=(), max_length=16)
    """Groups of identical nodes."""
    links: tuple[Link, ...] = ()
    """Trunks and latencies between clusters."""
    model: Model | None = None
    """The model, if its times are to be predicted."""
    profiles: tuple[Profile, ...] = ()
    """Measured layer times, instead of `model`."""
    training: Training | None = None
    """Batch, precision and kernels."""
    search: Search = Search()
    """The search space."""
    limits: Limits = Limits()
    """The memory limit."""
    constraints: tuple[Constraint, ...] = ()
    """With a `model`, your own limits on sums of the plan's [quantities](#quantities)."""
    measurements: tuple[Measurement, ...] = Field(default=(), max_length=1024)
    """Trial runs of a `model`. A plan that ran keeps its time and is known to fit; one that ran out
    of memory is excluded, with similar plans that need about as much. Other predictions are scaled
    by measured over predicted time: the highest ratio of the runs with the same TP, PP, EP and use
    of FSDP, or else the median of all.
    """
    storage_bandwidth: Rate | None = None
    """Aggregate rate at which checkpoints are written; counts where the clusters have an `mtbf`."""
    sailor_network: tuple[BandwidthFit, ...] = ()
    """Replaces NICs and links: evaluates `profiles` as Sailor's simulator does, for comparison with
    its plans. Written by `planner import sailor`.
    """
    scattered: Scattered | None = None
    """Devices with latency and bandwidth matrices; replaces all other fields."""
    graph: LayerGraph | None = None
    """A layer graph on identical devices; replaces all other fields."""

    @property
    def excluded_clusters(self) -> list[Cluster]:
        """The clusters that no plan may use, because they cannot run FlashAttention."""
        job = self.training
        if job is None or not (job.attention_by_gpu and job.flash_attention):
            return []
        return self._clusters_without_flash_attention(job)

    def _clusters_without_flash_attention(self, job: Training) -> list[Cluster]:
        """Return the clusters whose GPUs cannot run FlashAttention for this model."""
        # GPUs that need fp16, because they lack bf16, are also too old for FlashAttention 2.
        limited = self._clusters_with_too_wide_heads() if job.head_limit else []
        return [each for each in self.clusters if needs_fp16([each]) or each in limited]

    def _clusters_with_too_wide_heads(self) -> list[Cluster]:
        """Return the clusters in which Megatron-LM has no FlashAttention for the model's heads."""
        limited = [each for each in self.clusters if each.nodes and has_head_limit(each.gpu.name)]
        if limited and self.model is not None:
            with suppress(ValidationError):  # Validation reports such a model.
                return limited if has_wide_heads(self.model.transformer()) else []
        return []
