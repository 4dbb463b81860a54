"""The schedule of data-parallel collectives: which pass gathers parameters and reduces gradients.

`scheduled` takes the cost of one all-gather and one reduce-scatter of a unit of parameters. It
returns how much of that falls in every pass, and how much only once per iteration. This depends on
the framework and on `layout.sharding`: `none`, `optimizer`, `gradients` and `parameters` are ZeRO
stages 0 to 3.

With `recipe.as_exported`, the schedule is the one that the exported launch files run in
Megatron-FSDP 0.21 or TorchTitan 0.5.0; `layout.follows_torchtitan` says that it is the latter.
`layout.pipeline` is the number of pipeline stages, so 1 means no pipeline.
"""

from typing import Literal, NamedTuple

from planner.models.costs.layout import Layout, Values, only_if

Unit = Literal["layer", "embedding", "output", "tied"]
"""Parameters that FSDP gathers together; `tied` is embedding and output layer in one matrix."""


class Transfers(NamedTuple):
    """Seconds or bytes on the rings of the replicas, by the pass that they can overlap with."""

    forward: Values
    """In every forward pass."""
    backward: Values
    """In every backward pass."""
    first_forward: Values
    """In addition, in the first forward pass of an iteration."""
    last_backward: Values
    """In addition, in the last backward pass of an iteration."""

    def plus(self, other: "Transfers") -> "Transfers":
        """Return the transfers of both, one after the other."""
        return Transfers._make(one + two for one, two in zip(self, other, strict=True))

    def per_iteration(self, micro_batches: int) -> Values:
        """Return the sum over all passes."""
        every_pass = micro_batches * (self.forward + self.backward)
        return every_pass + self.first_forward + self.last_backward


def end_units(layout: Layout, *, is_tied: bool) -> tuple[Unit, Unit]:
    """Return the units of the embedding and of the parameters after the last layer."""
    if layout.recipe.adapter and layout.recipe.adapter.also_trained:
        # Beside its adapters, LoRA also trains the embedding or the output layer. It does so in a
        # separate copy, which unties the two.
        is_tied = False
    if is_tied and layout.pipeline == 1:
        # The output layer has no matrix of its own, so what remains there is scheduled as a layer.
        return "tied", "layer"
    return "embedding", "output"


def accumulates_whole(layout: Layout) -> bool:
    """Return whether FSDP keeps whole gradients, and reduces them after the last micro-batch."""
    # Without a pipeline, only ZeRO-1 does so, which TorchTitan runs with FSDP.
    if layout.pipeline == 1:
        return layout.sharding == "optimizer"

    # PyTorch's pipelines always do so. Megatron-FSDP does under ZeRO-2, but under ZeRO-3 it reduces
    # the gradients in every pass.
    return layout.sharding == "gradients" or layout.framework != "megatron"


def stays_gathered(layout: Layout, unit: Unit) -> bool:
    """Return whether the peak memory includes the whole of a unit's gathered parameters."""
    # Only ZeRO-3 frees parameters after their use, and Megatron-FSDP only those of the layers.
    is_kept = bool(layout.recipe.as_exported) and layout.framework == "megatron" and unit != "layer"
    return is_kept or layout.sharding != "parameters"


def is_in_chunked_loss(layout: Layout, unit: Unit) -> bool:
    """Return whether the unit is the output layer, and TorchTitan computes the loss in chunks."""
    return layout.follows_torchtitan and layout.chunks_loss and unit in ("output", "tied")


def scheduled(
    layout: Layout,
    unit: Unit,
    gather: Values,
    reduction: Values,
    outer_gather: Values = 0.0,
    outer_reduction: Values = 0.0,
) -> Transfers:
    """Return a unit's collectives by the pass in which they run.

    A *shard group* divides one copy of the state. Under hybrid sharding (HSDP) there are several
    such groups, and "outer" collectives run among the GPUs that hold the same shard in each.

    Parameters
    ----------
    layout
        Gives the sharding, the framework and whether there is a pipeline.
    unit
        The parameters that are gathered together.
    gather, reduction
        Seconds or bytes of one all-gather and of one reduce-scatter in the shard group.
    outer_gather, outer_reduction
        The same for the outer collectives.
    """
    # `outer_sync` is the cost of combining the gradients of the shard groups. An all-reduce costs
    # as much as two reduce-scatters.
    if layout.sharding == "none":
        # Nothing is sharded, so nothing is gathered. The only collective is an all-reduce of all
        # replicas, which takes the place of the outer one.
        outer_sync = 2 * reduction
        gather = reduction = 0.0
    elif layout.has_outer_sharding:
        # The groups divide the optimizer state among them, so a reduce-scatter is enough.
        outer_sync = outer_reduction
    else:
        outer_sync = 2 * outer_reduction

    if layout.zero_stage <= 1:
        transfers = _once_per_iteration(layout, unit, gather, reduction + outer_sync)
    elif layout.uses_trainer_fsdp:
        transfers = _in_trainer_fsdp(layout, unit, gather, reduction, outer_sync)
    else:
        transfers = _in_zero_2_or_3(layout, unit, gather, reduction, outer_gather, outer_sync)

    # A pipeline's schedule decides when the output layer is reduced and freed, whatever the loss.
    if is_in_chunked_loss(layout, unit) and layout.pipeline == 1:
        return transfers.plus(_added_by_chunked_loss(layout, unit, gather, reduction, outer_sync))
    return transfers


def _once_per_iteration(layout: Layout, unit: Unit, gather: Values, reduction: Values) -> Transfers:
    """Return the collectives of ZeRO-0 and ZeRO-1, which run only in the first and last pass."""
    last_backward = reduction + only_if(_has_unused_prefetch(layout, unit), gather)
    return Transfers(forward=0.0, backward=0.0, first_forward=gather, last_backward=last_backward)


def _has_unused_prefetch(layout: Layout, unit: Unit) -> Values:
    """Return whether, under ZeRO-1, the unit is gathered once more per iteration than it is needed.

    After the last reductions, TorchTitan prefetches the output layer as if the backward pass of the
    previous micro-batch were still to come.
    """
    prefetches = layout.follows_torchtitan and layout.pipeline == 1 and unit == "output"
    return prefetches & (layout.micro_batches > 1)


def _in_trainer_fsdp(
    layout: Layout, unit: Unit, gather: Values, reduction: Values, outer_sync: Values
) -> Transfers:
    """Return the collectives of Hugging Face's Trainer, which all run for every micro-batch."""
    # The output layer stays gathered for its backward pass, which follows at once.
    gathers_backward = not stays_gathered(layout, unit) and unit in ("layer", "embedding")
    backward = only_if(gathers_backward, gather) + reduction + outer_sync
    return Transfers(forward=gather, backward=backward, first_forward=0.0, last_backward=0.0)


def _in_zero_2_or_3(
    layout: Layout,
    unit: Unit,
    gather: Values,
    reduction: Values,
    outer_gather: Values,
    outer_sync: Values,
) -> Transfers:
    """Return the collectives of ZeRO-2 and ZeRO-3 in the other frameworks."""
    gathers_forward = _gathers_in_every_forward(layout, unit)
    gathers_backward = _gathers_in_backward(layout, unit)

    # The backward passes gather and reduce. Some reductions are deferred to the last of them.
    backward_gather = only_if(gathers_backward, gather)
    if accumulates_whole(layout):
        reduction_per_pass, outer_sync_per_pass = 0.0, 0.0
        deferred = reduction + outer_sync
    elif layout.recipe.as_exported:
        # The exported launch files combine the shard groups only once per iteration.
        reduction_per_pass, outer_sync_per_pass = reduction, 0.0
        deferred = outer_sync
    else:
        reduction_per_pass, outer_sync_per_pass = reduction, outer_sync
        deferred = 0.0

    # Groups that divide the optimizer state among them must gather the updated weights, which they
    # do in the first forward pass.
    updated_weights = only_if(layout.has_outer_sharding, outer_gather)

    # Megatron-LM repeats that gather in its first backward pass, if that pass gathers the unit.
    # `Transfers` has no field for this pass, so it is counted in the last one.
    updated_weights_again = only_if(gathers_backward, updated_weights)

    return Transfers(
        forward=only_if(gathers_forward, gather),
        backward=backward_gather + reduction_per_pass + outer_sync_per_pass,
        first_forward=only_if(not gathers_forward, gather) + updated_weights,
        last_backward=deferred + updated_weights_again,
    )


def _gathers_in_every_forward(layout: Layout, unit: Unit) -> bool:
    """Return whether every forward pass of ZeRO-2 or ZeRO-3 gathers a unit, not only the first."""
    if layout.follows_torchtitan:
        # TorchTitan frees parameters after every backward pass, except in a pipeline. There,
        # ZeRO-3 frees them after a forward pass, and the next one relies on a backward gather.
        is_left_freed = not stays_gathered(layout, unit) and not _gathers_in_backward(layout, unit)
        return layout.pipeline == 1 or is_left_freed
    return not stays_gathered(layout, unit)


def _gathers_in_backward(layout: Layout, unit: Unit) -> bool:
    """Return whether the backward passes of ZeRO-2 or ZeRO-3 gather a unit."""
    if layout.follows_torchtitan and unit == "embedding":
        return False  # Its gradient needs only the token indices.
    return not stays_gathered(layout, unit)


def _added_by_chunked_loss(
    layout: Layout, unit: Unit, gather: Values, reduction: Values, outer_sync: Values
) -> Transfers:
    """Return the further collectives of TorchTitan's chunked loss, without a pipeline.

    The loss has a backward pass of its own, which ends by reducing and freeing the output layer.
    The final norm is in the same unit, so the model's backward pass gathers it again. A tied matrix
    is reduced again too, as the embedding.
    """
    is_tied = unit == "tied"
    is_single = layout.micro_batches == 1

    # While gradients of earlier micro-batches are pending, the loss leaves its reduction to the
    # model's backward pass. A single micro-batch has none.
    once = only_if(is_tied & is_single, reduction + outer_sync)
    if layout.zero_stage <= 1:
        return Transfers(forward=0.0, backward=0.0, first_forward=0.0, last_backward=gather + once)

    # Under HSDP they are pending from the second micro-batch on. In the first, the norm's
    # reduction has the size of the whole unit, even if it is not tied.
    accumulates = layout.micro_batches > 1
    once = once + only_if(accumulates & (layout.shards < layout.replicas), reduction)
    repeated = only_if(is_tied & accumulates & (layout.shards >= layout.replicas), reduction)
    return Transfers(forward=0.0, backward=gather + repeated, first_forward=0.0, last_backward=once)
