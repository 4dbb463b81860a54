"""The schedule of data-parallel collectives: which pass gathers parameters and reduces gradients.

`scheduled` takes the cost of one all-gather and one reduce-scatter of a unit of parameters. It
returns how much of that falls in every pass, and how much only once per iteration. This depends on
the framework and on `layout.sharding`: `none`, `optimizer`, `gradients` and `parameters` are ZeRO
stages 0 to 3. Under hybrid sharding (HSDP), a shard group divides the state, and "outer"
collectives run among the GPUs that hold the same shard in different groups. Costs may be arrays;
`only_if(condition, value)` is `value` if the condition holds, and otherwise 0.

With `recipe.as_exported`, the schedule is the one that the exported launch files run in
Megatron-FSDP 0.21 or TorchTitan 0.4.0; `layout.follows_torchtitan` says that it is the latter.
`tests/peers` counts the collectives of both. For Hugging Face's Trainer, the schedule is that of
the `trl` export.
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
        # LoRA trains the embedding or the output layer as a separate copy, which unties the two.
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

    Parameters
    ----------
    layout
        Gives the sharding, the framework and whether there is a pipeline.
    unit
        The parameters that are gathered together.
    gather, reduction
        Seconds or bytes of one all-gather and of one reduce-scatter in the shard group.
    outer_gather, outer_reduction
        The same among the GPUs that hold the same shard.
    """
    # An all-reduce costs two reduce-scatters. HSDP all-reduces gradients among the copies of a
    # shard. With "outer sharding", these copies divide the optimizer state further, so they only
    # reduce-scatter the gradients, and all-gather the updated weights.
    among_copies = outer_reduction if layout.has_outer_sharding else 2 * outer_reduction
    if layout.sharding == "none":
        # Without sharding, all replicas are copies.
        among_copies = 2 * reduction
        gather = reduction = 0.0

    if is_in_chunked_loss(layout, unit):
        return _in_chunked_loss(layout, unit, gather, reduction + among_copies)

    if layout.zero_stage <= 1:
        # ZeRO-0 and ZeRO-1 communicate once per iteration. TorchTitan pays for one more gather:
        # after the deferred reductions, FSDP2 prefetches the output layer for a pass that never
        # comes.
        prefetches = layout.follows_torchtitan and layout.pipeline == 1 and unit == "output"
        at_end = reduction + among_copies + only_if(prefetches, gather)
        return Transfers(forward=0.0, backward=0.0, first_forward=gather, last_backward=at_end)

    # ZeRO-2 and ZeRO-3 remain.
    is_freed = not stays_gathered(layout, unit)
    if layout.uses_trainer_fsdp:
        # Trainer gathers and reduces for every micro-batch. The output layer stays gathered for its
        # backward pass, which follows at once.
        gathers_backward = is_freed and unit in ("layer", "embedding")
        backward = only_if(gathers_backward, gather) + reduction + among_copies
        return Transfers(forward=gather, backward=backward, first_forward=0.0, last_backward=0.0)

    # A unit that is freed after its use is gathered again in both passes.
    gathers_forward = gathers_backward = is_freed
    if layout.follows_torchtitan:
        # FSDP2 frees parameters after every backward pass, unless a pipeline tells it not to.
        gathers_forward = layout.pipeline == 1

    # Whole gradients are reduced only in the last backward pass. Otherwise the shard group reduces
    # in every pass, but the exported jobs still defer the reduction among the copies.
    deferred = 0.0
    if accumulates_whole(layout):
        deferred = reduction + among_copies
        reduction = among_copies = 0.0
    elif layout.recipe.as_exported:
        deferred = among_copies
        among_copies = 0.0

    # Under outer sharding, the copies gather the updated weights in the first forward pass. If the
    # unit is gathered backwards too, Megatron-LM repeats that in its first backward pass. This also
    # happens once per iteration, so it is counted with the deferred reductions.
    outer_gather = only_if(layout.has_outer_sharding, outer_gather)
    deferred = deferred + only_if(gathers_backward, outer_gather)

    return Transfers(
        forward=only_if(gathers_forward, gather),
        backward=only_if(gathers_backward, gather) + reduction + among_copies,
        first_forward=only_if(not gathers_forward, gather) + outer_gather,
        last_backward=deferred,
    )


def _in_chunked_loss(layout: Layout, unit: Unit, gather: Values, reduction: Values) -> Transfers:
    """Return the collectives of the output layer in TorchTitan's chunked loss, which defers none.

    The final norm is in the same unit, so the unit is gathered three times per micro-batch: for
    the norm's forward pass, for the chunks of the loss, and for the norm's backward pass. A
    pipeline keeps it after the third, so that only the first micro-batch needs the first gather.
    """
    is_tied = unit == "tied"
    forward_gathers = 2 if layout.pipeline == 1 else 1
    reductions = 2 if is_tied else 1  # A tied matrix is also reduced as the embedding.

    # In a pipeline, `first_forward` is the first micro-batch's gather for the norm. Without one,
    # ZeRO-1 also gathers an untied output layer once more per iteration, as it does in `scheduled`.
    return Transfers(
        forward=forward_gathers * gather,
        backward=gather + reductions * reduction,
        first_forward=only_if(accumulates_whole(layout) and not is_tied, gather),
        last_backward=0.0,
    )
