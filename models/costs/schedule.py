"""The schedule of data-parallel collectives: which pass gathers parameters and reduces gradients.

With `as_exported`, it is that of Megatron-FSDP 0.21 or TorchTitan 0.4.0, whose collectives
`tests/peers` counts. Trainer's is that of the `trl` export.
"""

from typing import Literal, NamedTuple

from planner.models.costs.layout import Layout, Values

Unit = Literal["layer", "embedding", "output", "tied"]
"""Parameters that FSDP gathers together; `tied` is embedding and output layer in one matrix."""


class Transfers(NamedTuple):
    """Seconds or bytes on the rings of the replicas, by the pass that they can overlap with."""

    forward: Values
    """In every forward pass."""
    backward: Values
    """In every backward pass."""
    first_forward: Values
    """Once per iteration."""
    last_backward: Values
    """Once per iteration."""

    def plus(self, other: "Transfers") -> "Transfers":
        """Return the transfers of both, one after the other."""
        return Transfers._make(one + two for one, two in zip(self, other, strict=True))

    def per_iteration(self, micro_batches: int) -> Values:
        """Return the sum over all passes."""
        every_pass = micro_batches * (self.forward + self.backward)
        return every_pass + self.first_forward + self.last_backward


def end_units(layout: Layout, *, is_tied: bool) -> tuple[Unit, Unit]:
    """Return the units of the embedding and of what follows the last layer."""
    if layout.recipe.adapter and layout.recipe.adapter.also_trained:
        is_tied = False
    return ("tied", "layer") if is_tied and layout.pipeline == 1 else ("embedding", "output")


def accumulates_whole(layout: Layout) -> bool:
    """Return whether FSDP keeps whole gradients until the last micro-batch.

    PyTorch's pipelines do so. With `parameters`, Megatron FSDP reduces them in every pass.
    """
    if layout.pipeline == 1:
        return layout.sharding == "optimizer"
    return layout.sharding == "gradients" or layout.framework != "megatron"


def stays_gathered(layout: Layout, unit: Unit) -> bool:
    """Return whether the peak memory includes the whole of a unit's gathered parameters."""
    # Megatron-FSDP frees only transformer layers.
    is_kept = bool(layout.recipe.as_exported) and layout.framework == "megatron" and unit != "layer"
    return is_kept or layout.sharding != "parameters"


def is_in_chunked_loss(layout: Layout, unit: Unit) -> bool:
    """Return whether TorchTitan's chunked loss runs the unit."""
    return layout.follows_torchtitan and layout.chunks_loss and unit in ("output", "tied")


def scheduled(
    layout: Layout,
    unit: Unit,
    gather: Values,
    reduction: Values,
    outer_gather: Values = 0.0,
    outer_reduction: Values = 0.0,
) -> Transfers:
    """Return when a unit's collectives run, given the seconds or bytes of running each once.

    They are the all-gather and the reduce-scatter in a shard group, and the same two among the
    copies of a shard.
    """
    # HSDP all-reduces gradients. Outer sharding scatters them, and gathers the updated weights.
    among_copies = outer_reduction if layout.has_outer_sharding else 2 * outer_reduction
    if layout.sharding == "none":
        gather, reduction, among_copies = 0.0, 0.0, 2 * reduction
    if is_in_chunked_loss(layout, unit):
        return _in_chunked_loss(layout, unit, gather, reduction + among_copies)
    if layout.zero_stage <= 1:
        # After deferred reductions, FSDP2 prefetches the output layer for a pass that never comes.
        prefetches = layout.follows_torchtitan and layout.pipeline == 1 and unit == "output"
        at_end = reduction + among_copies + prefetches * gather
        return Transfers(0.0, 0.0, first_forward=gather, last_backward=at_end)
    gathers_forward = gathers_backward = not stays_gathered(layout, unit)
    if layout.uses_trainer_fsdp:
        # Each micro-batch is synchronised in full; the output layer stays for its backward pass.
        gathers_backward = gathers_backward and unit in ("layer", "embedding")
        return Transfers(gather, gathers_backward * gather + reduction + among_copies, 0.0, 0.0)
    if layout.follows_torchtitan:
        # FSDP2 frees parameters after every backward pass, unless a pipeline tells it not to.
        gathers_forward = layout.pipeline == 1
    deferred = 0.0
    if accumulates_whole(layout):
        reduction, among_copies, deferred = 0.0, 0.0, reduction + among_copies
    elif layout.recipe.as_exported:
        among_copies, deferred = 0.0, among_copies
    # Megatron-LM repeats the outer all-gather if its first backward pass gathers too.
    outer_gather = layout.has_outer_sharding * outer_gather
    deferred = deferred + gathers_backward * outer_gather
    return Transfers(
        forward=gathers_forward * gather,
        backward=gathers_backward * gather + reduction + among_copies,
        first_forward=(not gathers_forward) * gather + outer_gather,
        last_backward=deferred,
    )


def _in_chunked_loss(layout: Layout, unit: Unit, gather: Values, reduction: Values) -> Transfers:
    """Return the collectives of the output layer, for which the loss overrides every deferral.

    The final norm is in the same unit. It is gathered for that norm, for the chunks and for the
    norm's backward pass, after which only a pipeline keeps it.
    """
    is_tied = unit == "tied"
    return Transfers(
        forward=(1 + (layout.pipeline == 1)) * gather,
        backward=gather + (1 + is_tied) * reduction,
        first_forward=(accumulates_whole(layout) and not is_tied) * gather,
        last_backward=0.0,
    )
