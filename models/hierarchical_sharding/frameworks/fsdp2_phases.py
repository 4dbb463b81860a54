"""FSDP2's memory in each phase of the backward pass of a `transformers` model, in PyTorch 2.13.

A *table* is the embedding or the output layer. For each unit, FSDP2 gathers the weights, and
autograd computes a gradient of their size. FSDP2 then frees the weights, and copies the gradient
into the input of its reduction, which it holds until the next unit is reduced.

Activations, kept weights and the secondary copy fall from layer to layer, while the gradient shards
of the first micro-batch grow. Only the two ends of the pass can therefore be the fullest.
"""

from collections.abc import Mapping
from typing import NamedTuple

from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.view import TIE_RTOL, View


class Fsdp2Phases(NamedTuple):
    """Bytes per device beside the shards of the weights and moments, in the order of the pass."""

    loss: float
    output: float
    first_layer: float
    final_layer: float
    embedding: float


def fsdp2_phases(view: View, schedule: Schedule, terms: Mapping[str, float]) -> Fsdp2Phases:
    """Return the phases of a sharded plan whose planned bytes by kind are `terms`."""
    assert schedule.loss_share is not None
    table, layer, is_tied = _units(view)
    gathered_table = view.parameter_bytes * table
    gathered_layer = view.parameter_bytes * layer
    table_reduction = view.gradient_bytes * table
    layer_reduction = view.gradient_bytes * layer
    table_shard = terms["gradients"] * table / view.parameters

    # The start of the pass. Only an earlier micro-batch has left gradients.
    earlier_gradients = terms["gradients"] if schedule.microbatches > 1 else 0.0
    at_start = earlier_gradients + terms["secondary"] + terms["kept"]
    after_loss = at_start + (1 - schedule.loss_share) * terms["activations"]

    # Weights that are kept need no second place, and nothing is prefetched.
    keeps_all = terms["kept"] >= view.parameter_bytes * view.parameters * (1 - TIE_RTOL)
    new_table = 0.0 if keeps_all else gathered_table
    new_layer = 0.0 if keeps_all else gathered_layer

    # Beside the loss, the next unit is prefetched, or the last all-gather is not yet freed.
    loss = at_start + terms["activations"]
    output = after_loss + new_table + gathered_table + new_layer

    # A layer's gradient lies beside the previous reduction. With 16-bit gradients, the forward pass
    # may hold more: two all-gathers, and a copy of experts that are not cut by expert.
    beside_gradient = max(layer_reduction, 2 * gathered_layer - new_layer)
    first_layer = after_loss + 2 * new_layer + gathered_layer + beside_gradient

    # The end of the pass. A layer has its weights and gradient, and prefetches the next unit.
    final_share = min(schedule.final_share, 1 - schedule.loss_share)
    at_end = terms["gradients"] + final_share * terms["activations"]
    final_layer = at_end + 3 * gathered_layer + layer_reduction

    if is_tied:
        # The table and its first gradient wait for the embedding, which adds a second one, and then
        # their sum.
        loss += new_table + gathered_layer
        first_layer += new_table + gathered_table
        final_layer += 2 * gathered_table
        embedding = at_end + 4 * gathered_table + layer_reduction
    else:
        # A table's reduction takes the place of its weights, and lasts through the next layer.
        reducing = table_reduction + table_shard
        loss += gathered_table
        output += max(0.0, reducing - gathered_table)
        first_layer += max(0.0, reducing - layer_reduction - (gathered_table - new_table))
        final_layer += max(0.0, gathered_table - gathered_layer)
        embedding = at_end + gathered_table + max(gathered_table + layer_reduction, reducing)
    return Fsdp2Phases(loss, output, first_layer, final_layer, embedding)


class _Units(NamedTuple):
    """The parameters of the larger table and of the largest layer."""

    table: float
    layer: float
    is_tied: bool


def _units(view: View) -> _Units:
    """Return the units that FSDP2 gathers at once."""
    sizes = {each.name: each.largest_unit for each in view.layers}
    table = sizes.pop("embedding", 0.0)
    is_tied = any(each.name == "embedding" and each.parameters == table for each in view.layers)

    # Experts are a class of their own, but are gathered with the rest of their layer.
    experts = sizes.pop("experts", 0.0)
    return _Units(table, experts + max(sizes.values(), default=0.0), is_tied)
