"""The parallelism configuration of a plan, and the values that `search` allows for its degrees.

`View` has the ranges of TP, PP, DP and micro-batch size. `Ranges` adds those that only a `model`
has: context and expert parallelism, sharding and loss chunks.
"""

from typing import TYPE_CHECKING, NamedTuple, Self

from planner.models.costs.layout import FSDP, LOSS_CHUNKS, Layout, Recompute, Sharding, Values
from planner.models.heterogeneous_training.input.frameworks import offered_shardings
from planner.models.heterogeneous_training.plan import PipelinePlan

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.input.fields import Training
    from planner.models.heterogeneous_training.view import View

CONTEXT_TOKENS = 1_024
"""Minimum tokens of a sample per context-parallel rank, unless `search.context` is given."""


def with_loss_chunks(training: "Training", chunks: int | None) -> "Training":
    """Return the recipe of a plan that has chosen the chunks of its loss."""
    return training if chunks is None else training.model_copy(update={"loss_chunks": chunks})


class Degrees(NamedTuple):
    """The configuration that all stages share; each picks from `tensors` and `recomputes`."""

    tensors: tuple[int, ...]
    recomputes: tuple[Recompute, ...]
    data: int
    context: int
    expert: int
    expert_tensor: int
    sharding: Sharding
    shard_group: int | None
    micro_batch: int
    interleave: int
    stages: int
    loss_chunks: int | None = None

    @classmethod
    def of(cls, plan: PipelinePlan) -> "Degrees":
        """Return the configuration of a plan; a shard group of all replicas becomes `None`."""
        is_hybrid = plan.shard_group != plan.data * plan.context
        return cls(
            tensors=tuple(sorted({stage.tensor for stage in plan.stages})),
            recomputes=tuple(dict.fromkeys(stage.recompute for stage in plan.stages)),
            data=plan.data,
            context=plan.context,
            expert=plan.expert,
            expert_tensor=plan.expert_tensor,
            sharding=plan.effective_sharding,
            shard_group=plan.shard_group if is_hybrid else None,
            micro_batch=plan.micro_batch,
            interleave=plan.interleave,
            stages=len(plan.stages),
            loss_chunks=plan.loss_chunks,
        )

    def layout(self, training: "Training", tensor: int, recompute: Recompute) -> Layout:
        """Return the layout of one stage."""
        return Layout(
            recipe=with_loss_chunks(training, self.loss_chunks),
            tensor=tensor,
            pipeline=self.stages,
            data=self.data,
            context=self.context,
            expert=self.expert,
            expert_tensor=self.expert_tensor,
            interleave=self.interleave,
            micro_batch=self.micro_batch,
            micro_batches=-(-training.global_batch // (self.data * self.micro_batch)),
            sharding=self.sharding,
            shard_group=self.shard_group,
            recompute=recompute,
        )

    def __str__(self) -> str:
        """Return the degrees in words, without those that are not in use."""
        words = [
            f"TP {'/'.join(map(str, self.tensors))}",
            f"PP {self.stages}",
            f"DP {self.data}",
        ]
        optional = {
            "CP": self.context,
            "EP": self.expert,
            "expert TP": self.expert_tensor,
            "shard group": self.shard_group or 1,
            "loss chunks": self.loss_chunks or 1,
        }
        words += [f"{name} {degree}" for name, degree in optional.items() if degree > 1]
        words += [
            f"micro-batch {self.micro_batch}",
            f"interleave {self.interleave}",
            f"recompute {'/'.join(self.recomputes)}",
            f"sharding {self.sharding}",
        ]
        return ", ".join(words)


class Kind(NamedTuple):
    """The choices that make a plan a different strategy, not a retuning of the same."""

    tensor: int | None
    """`None` where each stage chooses its own."""
    stages: int
    expert: int
    is_fsdp: bool

    @classmethod
    def of(cls, view: "View", degrees: Degrees) -> Self:
        """Return the kind of a configuration."""
        tensor = None if "tensor" in view.search.per_stage else degrees.tensors[0]
        return cls(tensor, degrees.stages, degrees.expert, _adds_fsdp(view, degrees))

    def search_fields(self, view: "View") -> dict[str, tuple[object, ...]]:
        """Return the fields of `search` that allow this kind alone."""
        fields: dict[str, tuple[object, ...]] = {
            "pipeline": (self.stages,),
            "expert": (self.expert,),
        }
        if self.tensor is not None:
            fields["tensor"] = (self.tensor,)
        if view.training.framework == "torchtitan":
            return fields
        if shardings := tuple(x for x in view.ranges.shardings if (x in FSDP) == self.is_fsdp):
            return fields | {"sharding": shardings}
        return fields | {"data": (1,), "context": (1,)}  # FSDP shards nothing over one replica.


def _adds_fsdp(view: "View", degrees: Degrees) -> bool:
    """Return whether FSDP is used by choice; TorchTitan has it under every `sharding`."""
    is_sharded = degrees.sharding in FSDP and degrees.data * degrees.context > 1
    return is_sharded and view.training.framework != "torchtitan"


class Ranges:
    """Sorted values of `context`, `expert`, `expert_tensor`, `sharding` and `shard_group`."""

    def __init__(self, view: "View") -> None:
        assert view.model is not None
        self._search = search = view.search
        powers = [2**power for power in range(view.gpus.bit_length())] or [1]
        uses_trainer = view.training.uses_trainer
        max_context = 1 if uses_trainer else max(view.model.sequence // CONTEXT_TOKENS, 1)
        self.contexts = sorted(set(search.context or (x for x in powers if x <= max_context)))
        divides_experts = view.transformer.moe_layers and not uses_trainer
        experts = (view.model.experts or 1) if divides_experts else 1
        divisors = (x for x in range(1, min(experts, max(view.gpus, 1)) + 1) if experts % x == 0)
        self.experts = sorted(set(search.expert or divisors))
        follows_tensor = view.transformer.moe_layers and "tensor" not in search.per_stage
        default_expert_tensors = [1, *view.tensors] if follows_tensor else [1]
        self.expert_tensors = sorted(set(search.expert_tensor or default_expert_tensors))
        self.shard_groups = sorted(set(search.shard_group or powers))
        domains = (view.clusters[index].gpus_per_domain for index in view.alive)
        self._smallest_domain = min(domains, default=1)
        self._needs_even_shards = bool(view.training.even_shards)
        self._min_tensor = view.tensors[0] if "tensor" in search.per_stage else None
        has_chunks = Layout(recipe=view.training).follows_torchtitan
        chooses_chunks = has_chunks and view.training.loss_chunks is None
        self.loss_chunks: list[int | None] = [1, LOSS_CHUNKS] if chooses_chunks else [None]
        """Chunks save the memory of the logits, but gather the output layer more often."""
        self.shardings: list[Sharding]
        if search.sharding is not None:
            self.shardings = list(dict.fromkeys(search.sharding))
        elif search.sharded_optimizer is not None:
            self.shardings = ["optimizer" if x else "none" for x in view.shardings]
        else:
            self.shardings = list(offered_shardings(view.training))

    def offers_expert_tensor(self, expert_tensor: Values, tensor: Values) -> Values:
        """Return whether an expert TP degree is allowed with a TP degree."""
        if self._search.expert_tensor is not None:
            return True
        return (expert_tensor == 1) | (expert_tensor == tensor)

    def offers_hybrid(self, shard_group: Values, tensor: Values) -> Values:
        """Return whether an HSDP shard group is allowed; by default it fills an NVLink domain."""
        if self._search.shard_group is not None:
            return True
        group_gpus = shard_group * (self._min_tensor or tensor)
        if self._needs_even_shards and self._smallest_domain.bit_count() > 1:
            return True  # A domain of 6 or 72 GPUs rarely divides the model's widths.
        return (shard_group > 1) & (group_gpus >= self._smallest_domain)

    def offers_full_sharding(self, replicas: Values) -> Values:
        """Return whether FSDP may shard over all `replicas` of a stage."""
        if self._search.shard_group is None:
            return True
        return sum(replicas == size for size in self.shard_groups) > 0
