"""Memory, collectives and update time of the training state: weights, gradients and optimizer.

`state_of` is the main function. It gives these costs on one GPU for a `Unit`, a set of parameters
that are gathered together: a layer, the embedding or the output layer. Frozen parameters have no
gradient and no optimizer state. "Dense" parameters are all but those of routed experts.

Sharding follows ZeRO (Rajbhandari et al. 2020, arXiv 1910.02054) and FSDP (Zhao et al. 2023, arXiv
2304.11277). ZeRO stage 1 divides the optimizer state among a group of `shards` GPUs, stage 2 also
the gradients, and stage 3 also the weights.

Values may be arrays, with one entry per layout. `only_if(condition, value)` is `value` where the
condition holds, and otherwise 0.
"""

from types import SimpleNamespace
from typing import NamedTuple

import numpy as np

from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.parts import Memory, Ring
from planner.models.costs.schedule import (
    Transfers,
    Unit,
    accumulates_whole,
    scheduled,
    stays_gathered,
)
from planner.models.costs.setting import Setting

COMPUTED_BYTES = 2.0
"""Bytes of a parameter that FSDP has gathered."""
MASTER_BYTES = 4.0
"""Bytes of a 32-bit number."""
NF4_BYTES = 0.516
"""Bytes of a 4-bit weight with its quantised scales (Dettmers et al. 2023, arXiv 2305.14314)."""
FROZEN_BYTES = {"bf16": COMPUTED_BYTES, "nf4": NF4_BYTES, "int8": 1.0}
"""Bytes of a frozen weight, by its precision."""
FULL_OPTIMIZER_BYTES = 12
"""Bytes of a 32-bit optimizer state: a master weight and two moments."""
ADAMW_BYTES = 16.0
"""Bytes per parameter of weight, gradient and optimizer state in standard training with AdamW."""
HOST_LINK_BANDWIDTH = 5e9
"""Bytes per second of DeepSpeed's copies between a GPU and its host; runs imply 4 to 6 GB/s."""
HOST_UPDATE_RATE = 1e9
"""Parameters per second of a node's whole optimizer step, of which CPU Adam is only a part. Runs
imply 0.5 to 1.8 billion (DeepSpeed issues 6695 and 6834, arXiv 2505.12242, our benchmark)."""
HOST_GPUS = 8
"""The most GPUs that share the CPUs of a node."""
MEGATRON_BUCKET_RING = 40
"""Replicas beyond which Megatron-Core enlarges its buckets in proportion."""
MEGATRON_BUCKET = 40e6
"""Parameters of a gradient bucket, up to `MEGATRON_BUCKET_RING` replicas."""
LONGEST_QUEUE = 1e9
"""The most parameters whose gradients wait in Megatron-FSDP's reduction queue."""
BUCKET_RING = 128
"""Replicas beyond which the other frameworks are assumed to enlarge their buckets too. It is the
most that any of their measured runs has."""


class State(NamedTuple):
    """The costs of some parameters on one GPU."""

    memory: Memory
    """Its `buffers` are what stays unsharded between the passes of FSDP."""
    trained: Values
    """Number of trained parameters, before sharding."""
    gathered: Values
    """Bytes of the weights as FSDP gathers them."""
    update: Values
    """Seconds of the optimizer step."""
    transfers: Transfers
    """Seconds of the all-gathers and reductions, by the pass in which they run."""

    @property
    def size(self) -> Values:
        """Bytes of all `memory`."""
        return sum(self.memory)


class Weights(NamedTuple):
    """Some weights that one GPU computes with."""

    trained: Values
    """Number of trained parameters."""
    frozen: Values = 0.0
    """Bytes, not the number, of the frozen parameters."""

    @classmethod
    def of(
        cls, layout: Layout, parameters: Values, adapters: Values = 0.0, *, is_quantisable: bool
    ) -> "Weights":
        """Return the weights for numbers of parameters; with LoRA, only `adapters` are trained."""
        if layout.recipe.adapter is None:
            return cls(parameters)
        precision = layout.recipe.frozen_precision if is_quantisable else "bf16"
        return cls(adapters, parameters * FROZEN_BYTES[precision])

    def gathered(self, layout: Layout) -> Values:
        """Return the bytes of their all-gather."""
        if not layout.uses_fsdp:
            return self.trained * layout.recipe.parameter_bytes
        return self.trained * min(layout.recipe.parameter_bytes, COMPUTED_BYTES) + self.frozen

    def reduced(self, layout: Layout) -> Values:
        """Return the bytes of their reduce-scatter; Accelerate's FSDP2 reduces in 16 bits."""
        width = COMPUTED_BYTES if layout.uses_trainer_fsdp else layout.recipe.gradient_bytes
        return self.trained * width


def _outer_shards(layout: Layout) -> Values:
    """Return among how many shard groups the optimizer state of a shard is divided further.

    Hybrid sharding has several shard groups, and the GPUs with the same shard are its *copies*.
    Whatever happens among the copies is called *outer*.
    """
    return layout.replicas // layout.shards if layout.has_outer_sharding else 1


def _optimizer_bytes(layout: Layout, unit: Unit) -> float:
    """Return the bytes of optimizer state per parameter of a unit."""
    recipe = layout.recipe
    size = recipe.optimizer_bytes
    if unit == "layer" or recipe.optimizer == "adamw":
        return size
    if size != recipe.implied_bytes["optimizer_bytes"]:
        return size  # A size that the user gave applies to all parameters.

    # Muon has one moment, but leaves the embedding and the output layer to AdamW, which has two.
    if recipe.optimizer == "muon":
        return size + recipe.moment_bytes

    # The 8-bit AdamW of bitsandbytes keeps two 32-bit moments for the embedding.
    uses_bitsandbytes = layout.framework == "transformers" and not layout.uses_fsdp
    if uses_bitsandbytes and unit != "output":
        return 2 * MASTER_BYTES
    return size


class _ParameterBytes(NamedTuple):
    """The bytes of one trained parameter, before sharding."""

    weight: float
    gradient: float
    optimizer: float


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


def _unsharded_bytes(layout: Layout, unit: Unit) -> _ParameterBytes:
    """Return the bytes of a trained parameter of a unit, in the precision that it has there."""
    recipe = layout.recipe
    weight, gradient, _ = layout.byte_widths
    optimizer = _optimizer_bytes(layout, unit)

    # For autocast, peft widens the LoRA adapters to 32 bits, but not the embedding or output layer.
    stays_in_16_bits = unit != "layer" and recipe.adapter and layout.uses_autocast
    if not stays_in_16_bits:
        return _ParameterBytes(weight, gradient, optimizer)

    moments_follow_weights = recipe.optimizer != "adamw_8bit"
    if moments_follow_weights:
        optimizer /= 2
    return _ParameterBytes(COMPUTED_BYTES, COMPUTED_BYTES, optimizer)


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
        optimizer=size.optimizer / _outer_shards(layout) / shards,
        buffers=COMPUTED_BYTES if is_gathered else 0.0,
    )


def _sharded_in_torchtitan(size: _ParameterBytes, whole_gradient: float) -> _ParameterBytes:
    """Return the bytes per parameter that TorchTitan 0.4, which uses FSDP2, keeps in shards."""
    weight, gradient, optimizer = size

    # In mixed precision, the weight shards have 32 bits and are cast as they are gathered. The
    # optimizer then needs no 32-bit copy of its own.
    if weight == COMPUTED_BYTES and gradient == MASTER_BYTES:
        weight = MASTER_BYTES
        optimizer -= MASTER_BYTES

    # A gradient that is held whole has no shard until it is reduced.
    return _ParameterBytes(weight, gradient - whole_gradient, optimizer)


def _memory(layout: Layout, weights: Weights, shards: Values, unit: Unit) -> Memory:
    """Return the bytes that one GPU holds of some trained and frozen weights."""
    per_parameter = bytes_per_parameter(layout, shards, unit)
    frozen_shards = shards if layout.uses_fsdp and layout.zero_stage > 0 else 1
    # Frozen weights stay gathered between the passes exactly if trained ones do.
    gathered_frozen = only_if(per_parameter.buffers > 0, weights.frozen)
    return Memory(
        weights=weights.trained * per_parameter.weights + weights.frozen / frozen_shards,
        gradients=weights.trained * per_parameter.gradients,
        optimizer=weights.trained * per_parameter.optimizer,
        buffers=weights.trained * per_parameter.buffers + gathered_frozen,
    )


def host_bytes(layout: Layout, trained: Values, dense: int = 0, routed: int = 0) -> Values:
    """Return the bytes that one GPU offloads to host memory.

    `trained`, `dense` and `routed` count parameters of the whole model. The last two matter only
    where frozen weights are offloaded.
    """
    recipe = layout.recipe
    # The host holds the optimizer state and a 32-bit gradient of each trained parameter.
    size = only_if(recipe.offload != "none", trained * (recipe.optimizer_bytes + MASTER_BYTES))
    if recipe.offload_weights:
        size += trained * recipe.parameter_bytes + routed_weights(layout, routed).frozen
        size += Weights.of(layout, dense, is_quantisable=True).frozen
    return size / layout.optimizer_shards


def _update_seconds(setting: Setting, parameters: Values) -> Values:
    """Return the seconds per step in which one GPU's `parameters` are updated."""
    layout = setting.layout
    if layout.recipe.offload != "none":
        return _offloaded_update_seconds(setting, parameters)

    # `update_bytes` is the memory traffic per parameter, as fitted to AdamW. Only the model for
    # fine-tuning scales it to the actual size of the state.
    uses_fine_tuning_model = layout.has_moving_peak
    scale = sum(layout.byte_widths) / ADAMW_BYTES if uses_fine_tuning_model else 1
    return parameters * scale * setting.fit.update_bytes / setting.device.memory_bandwidth


def _offloaded_update_seconds(setting: Setting, parameters: Values) -> Values:
    """Return the seconds per step of an update by the host's CPUs, including the transfers."""
    layout = setting.layout
    recipe = layout.recipe

    # Sharded gradients are stored on the host, but summed on the GPU. So each micro-batch after the
    # first fetches their sum, and sends it back.
    round_trips = only_if(layout.zero_stage > 1, layout.micro_batches - 1)
    summing_bytes = 2 * round_trips * recipe.gradient_bytes
    # Finally, a 32-bit gradient goes to the host and the new weight comes back.
    moved_bytes = summing_bytes + MASTER_BYTES + recipe.parameter_bytes

    gpus_per_host = np.minimum(layout.replicas, min(setting.links.domain, HOST_GPUS))
    return parameters * (moved_bytes / HOST_LINK_BANDWIDTH + gpus_per_host / HOST_UPDATE_RATE)


def _seconds_per_byte(setting: Setting, ring: Ring) -> Values:
    """Return a ring's seconds per byte; over NICs, it reaches only `network_efficiency`."""
    network_loss = only_if(ring.uses_nics, 1 / setting.fit.network_efficiency - 1)
    return ring.per_byte * (1 + network_loss)


def bucket_count(fit: SimpleNamespace, framework: str, gradients: Values, shards: Values) -> Values:
    """Return the number of collectives that reduce `gradients` bytes during the backward pass."""
    # On a longer ring than this, buckets grow in proportion, so there are fewer of them.
    ring_limit = MEGATRON_BUCKET_RING if framework == "megatron" else BUCKET_RING
    return fit.buckets_per_gb * gradients / 1e9 * np.minimum(1, ring_limit / shards)


def gradient_buckets(
    stage: int, replicas: Values, layer: Values, table: Values, *, is_tied: bool
) -> Values:
    """Return the number of parameters whose unsharded gradients Megatron-FSDP holds at once.

    These are the gradients in its reduction queue, those of the layer that has just been sent, and
    those that the backward pass is writing.

    Parameters
    ----------
    stage
        The ZeRO stage.
    replicas
        The number of data-parallel replicas.
    layer, table
        The trained parameters of one layer, and of the embedding table.
    is_tied
        Whether the output layer uses the same table.
    """
    bucket = MEGATRON_BUCKET * np.maximum(1, replicas / MEGATRON_BUCKET_RING)
    queue_capacity = 2 * layer if stage == 3 else bucket
    queued = np.minimum(LONGEST_QUEUE, queue_capacity)

    # The gradient of a tied table is incomplete throughout the backward pass.
    being_written = layer + table if is_tied else np.maximum(layer, table)
    return queued + layer + being_written


def _transfers(
    setting: Setting, unit: Unit, weights: Weights, shards: Values, ring: Ring, copies: Ring
) -> Transfers:
    """Return the seconds of a unit's collectives in its shard group (`ring`) and among `copies`."""
    layout = setting.layout
    gathered_bytes = weights.gathered(layout)
    reduced_bytes = weights.reduced(layout)

    if layout.uses_fsdp:
        # FSDP runs separate collectives for every unit, and each pays the latency.
        latency = ring.latency * setting.links.fsdp_latency_factor
        outer_latency = copies.latency * setting.links.fsdp_latency_factor
        # Among the copies, a GPU exchanges only its own shard: 1 / `shards` of the bytes.
        outer_per_byte = _seconds_per_byte(setting, copies) / shards
        outer_gather = outer_latency + outer_per_byte * gathered_bytes
        outer_reduction = outer_latency + outer_per_byte * reduced_bytes
    else:
        # With overlap, each bucket pays the latency. Without, it is paid once per pipeline stage,
        # and so is no cost of a unit.
        buckets = bucket_count(setting.fit, layout.framework, reduced_bytes, shards)
        latency = only_if(layout.recipe.overlap_gradients, ring.latency * buckets)
        outer_gather = outer_reduction = 0.0

    per_byte = _seconds_per_byte(setting, ring)
    gather = latency + per_byte * gathered_bytes
    reduction = latency + per_byte * reduced_bytes
    return scheduled(layout, unit, gather, reduction, outer_gather, outer_reduction)


def routed_weights(layout: Layout, parameters: Values) -> Weights:
    """Return the weights of routed experts, which `transformers` does not quantise by itself."""
    is_quantisable = layout.recipe.quantised_experts or not layout.recipe.uses_trainer
    return Weights.of(layout, parameters, is_quantisable=is_quantisable)


def _sharded_state(
    setting: Setting, unit: Unit, weights: Weights, shards: Values, ring: Ring, copies: Ring
) -> State:
    """Return the costs of some weights whose state is divided among the `shards` GPUs of `ring`."""
    layout = setting.layout
    memory = _memory(layout, weights, shards, unit)

    optimizer_shards = shards * _outer_shards(layout) if layout.zero_stage else 1
    update = _update_seconds(setting, weights.trained / optimizer_shards)

    if layout.recipe.offload_weights:
        # Both passes of each micro-batch fetch the GPU's shard from the host.
        update = update + 2 * layout.micro_batches * memory.weights / HOST_LINK_BANDWIDTH
        memory = memory._replace(weights=0.0)

    return State(
        memory=memory,
        trained=weights.trained,
        gathered=COMPUTED_BYTES * weights.trained + weights.frozen,
        update=update,
        transfers=_transfers(setting, unit, weights, shards, ring, copies),
    )


def state_of(
    setting: Setting,
    dense: Values,
    routed: Values | None = None,
    unit: Unit = "layer",
    adapters: Values = 0.0,
) -> State:
    """Return the memory, collectives and update time of one unit on one GPU.

    `dense`, `routed` and `adapters` are the numbers of parameters that the GPU computes with,
    before sharding: outside routed experts, inside them (`None` without any), and in LoRA adapters.
    """
    layout = setting.layout
    links = setting.links
    weights = Weights.of(layout, dense, adapters, is_quantisable=unit == "layer")
    state = _sharded_state(setting, unit, weights, layout.shards, links.shard, links.copies)
    if routed is None:
        return state

    # A routed expert is sharded among the GPUs that compute with it. One set of all experts takes
    # `expert_gpus` GPUs, so that is one in every `expert_gpus` of all tensor ranks' shard groups.
    expert_weights = routed_weights(layout, routed)
    gpus_of_shard_groups = layout.shards * layout.tensor
    expert_shards = gpus_of_shard_groups / layout.expert_gpus
    experts = _sharded_state(
        setting, unit, expert_weights, expert_shards, links.expert_shard, links.expert_copies
    )
    return State(
        memory=Memory.total([state.memory, experts.memory]),
        trained=state.trained + experts.trained,
        gathered=state.gathered + experts.gathered,
        update=state.update + experts.update,
        transfers=state.transfers.plus(experts.transfers),
    )
