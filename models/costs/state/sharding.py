"""The bytes of weights, gradients and optimizer state that one GPU holds under ZeRO and FSDP.

`bytes_per_parameter` starts from the number formats of a trained parameter, removes what is
offloaded to the host, and divides the rest among a group of `shards` GPUs. `sharded_memory` applies
this to a `Unit`, a set of parameters that are gathered together: a layer, the embedding or the
output layer.

Sharding follows ZeRO (Rajbhandari et al. 2020, arXiv 1910.02054) and FSDP (Zhao et al. 2023, arXiv
2304.11277). ZeRO stage 1 divides the optimizer state, stage 2 also the gradients, and stage 3 also
the weights.
"""

from typing import NamedTuple

from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.parts import Memory
from planner.models.costs.schedule import (
    Unit,
    accumulates_whole,
    stays_gathered,
)
from planner.models.costs.state.weights import COMPUTED_BYTES, MASTER_BYTES, Weights

FULL_OPTIMIZER_BYTES = 12
"""Bytes of a 32-bit optimizer state: a master weight and two moments."""


class _ParameterBytes(NamedTuple):
    """The bytes of one trained parameter, before sharding."""

    weight: float
    gradient: float
    optimizer: float


def sharded_memory(layout: Layout, weights: Weights, shards: Values, unit: Unit) -> Memory:
    """Return the bytes that one GPU holds of some trained and frozen weights.

    `weights.trained` is a number of parameters, whereas `weights.frozen` is in bytes.
    """
    per_parameter = bytes_per_parameter(layout, shards, unit)

    # `uses_fsdp` means that weights are stored in shards, but at stage 0 there is only one shard.
    frozen_shards = shards if layout.uses_fsdp and layout.zero_stage > 0 else 1

    # Buffers hold the weights that stay gathered between the passes. Frozen weights stay exactly
    # if trained ones do; otherwise `only_if` gives 0.
    keeps_gathered_weights = per_parameter.buffers > 0
    gathered_frozen = only_if(keeps_gathered_weights, weights.frozen)
    return Memory(
        weights=weights.trained * per_parameter.weights + weights.stored_frozen / frozen_shards,
        gradients=weights.trained * per_parameter.gradients,
        optimizer=weights.trained * per_parameter.optimizer,
        buffers=weights.trained * per_parameter.buffers + gathered_frozen,
    )


def bytes_per_parameter(layout: Layout, shards: Values, unit: Unit = "layer") -> Memory:
    """Return the bytes that one GPU holds per trained parameter, in a group of `shards` GPUs."""
    if layout.zero_stage == 0:
        shards = 1

    size = _unsharded_bytes(layout, unit)
    if layout.recipe.offload == "optimizer":
        size = _left_after_offload(layout, size)

    if layout.uses_fsdp:
        return _sharded_by_fsdp(layout, size, shards, unit)
    return _sharded_without_fsdp(layout, size, shards)


def outer_shards(layout: Layout) -> Values:
    """Return among how many shard groups the optimizer state of a shard is divided further.

    Hybrid sharding divides the `replicas` GPUs into groups of `shards`, each with a copy of every
    shard. With outer sharding, these groups also divide the optimizer state among themselves.
    """
    return layout.replicas // layout.shards if layout.has_outer_sharding else 1


def _unsharded_bytes(layout: Layout, unit: Unit) -> _ParameterBytes:
    """Return the bytes of a trained parameter of a unit, in the precision that it has there."""
    recipe = layout.recipe
    weight, gradient, _ = layout.byte_widths
    optimizer = _optimizer_bytes(layout, unit)

    # Under autocast, trained weights have 32 bits. With LoRA (`adapter`), the library peft widens
    # only the adapters, so the embedding and the output layer keep 2 bytes (`COMPUTED_BYTES`).
    stays_in_16_bits = unit != "layer" and recipe.adapter and layout.uses_autocast
    if not stays_in_16_bits or recipe.has_wide_frozen_weights:
        return _ParameterBytes(weight, gradient, optimizer)

    moments_follow_weights = recipe.optimizer != "adamw_8bit" and not recipe.wide_moments
    if moments_follow_weights:
        optimizer /= 2
    return _ParameterBytes(COMPUTED_BYTES, COMPUTED_BYTES, optimizer)


def _optimizer_bytes(layout: Layout, unit: Unit) -> float:
    """Return the bytes of optimizer state per parameter of a unit."""
    recipe = layout.recipe
    size = recipe.optimizer_bytes
    if unit == "layer" or recipe.optimizer == "adamw":
        return size
    is_overridden_by_user = size != recipe.implied_bytes["optimizer_bytes"]
    if is_overridden_by_user:
        return size  # It then applies to all parameters.

    # Muon has one moment, but leaves the embedding and the output layer to AdamW, which has two.
    if recipe.optimizer == "muon":
        return size + recipe.moment_bytes

    # The remaining optimizer is 8-bit AdamW. In bitsandbytes, it keeps two moments of 4 bytes
    # (`MASTER_BYTES`) for the embedding, tied or not.
    uses_bitsandbytes = layout.framework == "transformers" and not layout.uses_fsdp
    if uses_bitsandbytes and unit != "output":
        return 2 * MASTER_BYTES
    return size


def _left_after_offload(layout: Layout, size: _ParameterBytes) -> _ParameterBytes:
    """Return what stays on the GPU if the host takes the optimizer state and sharded gradients."""
    shards_gradients = layout.zero_stage >= 2
    return _ParameterBytes(size.weight, 0.0 if shards_gradients else size.gradient, 0.0)


def _sharded_without_fsdp(layout: Layout, size: _ParameterBytes, shards: Values) -> Memory:
    """Return a GPU's bytes per parameter if it holds all weights, as in ZeRO stages 0 to 2."""
    weight, gradient, optimizer = size

    # Megatron's 32-bit optimizer works on a 32-bit copy of narrower gradients.
    is_32_bit_megatron = layout.framework == "megatron" and optimizer >= FULL_OPTIMIZER_BYTES
    if is_32_bit_megatron and gradient < MASTER_BYTES:
        optimizer += MASTER_BYTES

    gradient_shard = gradient / shards if layout.zero_stage == 2 else gradient
    return Memory(weights=weight, gradients=gradient_shard, optimizer=optimizer / shards)


def _sharded_by_fsdp(layout: Layout, size: _ParameterBytes, shards: Values, unit: Unit) -> Memory:
    """Return a GPU's bytes per parameter if weights, gradients and optimizer are all sharded."""
    # Some layouts, such as PyTorch's pipelines, sum whole gradients over the micro-batches, and
    # reduce them only after the last one.
    accumulates = accumulates_whole(layout)
    whole_gradient = size.gradient if accumulates else 0.0
    if layout.follows_torchtitan:
        size = _sharded_in_torchtitan(size, whole_gradient)

    # Beside its shard, a GPU holds the gathered 16-bit weights if they are not freed after a pass.
    is_gathered = accumulates or stays_gathered(layout, unit)
    return Memory(
        weights=size.weight / shards,
        gradients=size.gradient / shards + whole_gradient,
        optimizer=size.optimizer / outer_shards(layout) / shards,
        buffers=COMPUTED_BYTES if is_gathered else 0.0,
    )


def _sharded_in_torchtitan(size: _ParameterBytes, whole_gradient: float) -> _ParameterBytes:
    """Return the bytes per parameter that TorchTitan 0.5, which uses FSDP2, keeps in shards."""
    weight, gradient, optimizer = size

    # In mixed precision, the weight shards have 32 bits and are cast as they are gathered. The
    # optimizer then needs no 32-bit copy of its own.
    if weight == COMPUTED_BYTES and gradient == MASTER_BYTES:
        weight = MASTER_BYTES
        optimizer -= MASTER_BYTES

    # A gradient that is held whole has no shard until it is reduced.
    return _ParameterBytes(weight, gradient - whole_gradient, optimizer)
