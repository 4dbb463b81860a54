"""The search space of context parallelism (CP), expert parallelism (EP) and sharding.

Each range is what the field `search` lists, or else a default that suits the model and the GPUs.
With hybrid sharding (HSDP), a *shard group* of replicas shards one copy of the state.
`search.per_stage` names the settings that each pipeline stage may choose for itself, such as
`tensor`, the degree of tensor parallelism (TP).
"""

from planner.models.costs.layout import LOSS_CHUNKS, Layout, Sharding, Values
from planner.models.heterogeneous_training.costs.base_view import BaseView
from planner.models.heterogeneous_training.input.frameworks import offered_shardings

CONTEXT_TOKENS = 1_024
"""Minimum tokens of a sample per context-parallel rank, unless `search.context` is given."""


class Ranges:
    """The values to try for `context`, `expert`, `expert_tensor`, `sharding` and `shard_group`.

    These are searched only if the input describes the transformer (`model`). The `offers_` methods
    say which values go together. They take `Values`, which are numbers or arrays.

    `tensors` has the allowed TP degrees in ascending order, and `is_sharded_choices` the allowed
    values of `sharded_optimizer`.
    """

    def __init__(self, view: BaseView, tensors: list[int], is_sharded_choices: list[bool]) -> None:
        assert view.model is not None
        search = view.search
        self._search = search
        powers_of_two = [2**power for power in range(view.gpus.bit_length())] or [1]

        max_context = _max_default_context(view)
        default_contexts = [degree for degree in powers_of_two if degree <= max_context]
        self.contexts = sorted(set(search.context or default_contexts))
        self.experts = sorted(set(search.expert or _default_experts(view)))
        self.expert_tensors = sorted(
            set(search.expert_tensor or _default_expert_tensors(view, tensors))
        )
        self.shardings = _shardings(view, is_sharded_choices)

        self.shard_groups = sorted(set(search.shard_group or powers_of_two))
        """For hybrid sharding (HSDP), the numbers of replicas that may shard one copy."""
        domains = (view.clusters[index].gpus_per_domain for index in view.nonempty_clusters)
        self._smallest_domain = min(domains, default=1)
        self._follows_torchtitan = Layout(recipe=view.training).follows_torchtitan
        self._min_tensor = tensors[0] if "tensor" in search.per_stage else None
        """The smallest TP degree, if each stage chooses its own."""

        # TorchTitan can compute the loss in chunks. Their number is searched unless it is given.
        chooses_chunks = self._follows_torchtitan and view.training.loss_chunks is None
        self.loss_chunks: list[int | None] = [1, LOSS_CHUNKS] if chooses_chunks else [None]
        """The numbers of chunks in which the loss may be computed; `None` leaves it to `training`.
        More chunks save the memory of the logits, but gather the output layer more often."""

    def offers_expert_tensor(self, expert_tensor: Values, tensor: Values) -> Values:
        """Return whether an expert TP degree is allowed with a TP degree."""
        if self._search.expert_tensor is not None:
            return True
        return (expert_tensor == 1) | (expert_tensor == tensor)

    def offers_hybrid(self, shard_group: Values, tensor: Values) -> Values:
        """Return whether an HSDP shard group is allowed; by default it fills an NVLink domain."""
        if self._search.shard_group is not None:
            return True

        # The groups are powers of two, so none fills a domain of 6 or 72 GPUs exactly. TorchTitan
        # always shards, and therefore also gets the smaller groups.
        is_domain_irregular = self._smallest_domain.bit_count() > 1  # Not a power of two.
        if self._follows_torchtitan and is_domain_irregular:
            return True

        # If each stage chooses its own TP degree, the group must fill a domain at the smallest.
        group_gpus = shard_group * (self._min_tensor or tensor)
        return (shard_group > 1) & (group_gpus >= self._smallest_domain)

    def offers_full_sharding(self, replicas: Values) -> Values:
        """Return whether FSDP may shard over all `replicas` of a stage."""
        if self._search.shard_group is None:
            return True
        # This is `replicas in self.shard_groups`, in a form that also works for an array.
        return sum(replicas == size for size in self.shard_groups) > 0


def _max_default_context(view: BaseView) -> int:
    """Return the highest context-parallel degree that is tried by default."""
    assert view.model is not None
    if view.training.uses_trainer:  # Hugging Face's Trainer has only data parallelism.
        return 1
    return max(view.model.sequence // CONTEXT_TOKENS, 1)


def _default_experts(view: BaseView) -> list[int]:
    """Return the EP degrees that divide the number of experts; 1 for a dense model or Trainer."""
    assert view.model is not None
    if not view.transformer.moe_layers or view.training.uses_trainer:
        return [1]

    experts = view.model.experts or 1
    degrees = range(1, min(experts, max(view.gpus, 1)) + 1)
    return [degree for degree in degrees if experts % degree == 0]


def _default_expert_tensors(view: BaseView, tensors: list[int]) -> list[int]:
    """Return the default degrees of expert TP, which is either 1 or equal to TP."""
    if not view.transformer.moe_layers:
        return [1]
    if "tensor" in view.search.per_stage:
        return [1]  # All stages share one expert TP, so it cannot follow their different TPs.
    return [1, *tensors]


def _shardings(view: BaseView, is_sharded_choices: list[bool]) -> list[Sharding]:
    """Return the shardings of `search.sharding` or `search.sharded_optimizer`, or the default."""
    search = view.search
    if search.sharding is not None:
        return list(dict.fromkeys(search.sharding))
    if search.sharded_optimizer is not None:
        return ["optimizer" if sharded else "none" for sharded in is_sharded_choices]
    return list(offered_shardings(view.training))  # Those that the framework offers.
