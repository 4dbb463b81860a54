"""What the parameters of a part cost one GPU: memory, gathering, reduction and the update.

Sharding follows ZeRO (Rajbhandari et al. 2020, arXiv 1910.02054) and FSDP (Zhao et al. 2023, arXiv
2304.11277). Frozen parameters have no gradient and no optimizer state.
"""

from types import SimpleNamespace
from typing import NamedTuple

import numpy as np

from planner.models.costs.layout import Layout, Values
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
ADAMW_BYTES = 16.0
"""Bytes of weight, gradient and optimizer state for which `update_bytes` was fitted."""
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
"""Parameters of a bucket up to that many replicas."""
LONGEST_QUEUE = 1e9
"""The most parameters whose gradients wait in Megatron-FSDP's reduction queue."""
BUCKET_RING = 128
"""The most replicas of a measured run of other frameworks; beyond, they are taken to do so too."""


class State(NamedTuple):
    """The costs of some parameters on one GPU."""

    memory: Memory
    """Its `buffers` are what stays unsharded between the passes of FSDP."""
    trained: Values
    """Parameters, before sharding."""
    gathered: Values
    """Bytes of the weights as FSDP gathers them."""
    update: Values
    """Seconds of the optimizer."""
    transfers: Transfers

    @property
    def size(self) -> Values:
        """Bytes."""
        return sum(self.memory)


class Weights(NamedTuple):
    """Some weights that one GPU computes with."""

    trained: Values
    """Parameters."""
    frozen: Values = 0.0
    """Bytes."""

    @classmethod
    def of(
        cls, layout: Layout, parameters: Values, adapters: Values = 0.0, *, is_quantisable: bool
    ) -> "Weights":
        """Return the weights of so many `parameters` of the model and of their `adapters`."""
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
    """Return among how many of its copies the optimizer state of a shard is divided."""
    return layout.replicas // layout.shards if layout.has_outer_sharding else 1


def _optimizer_bytes(layout: Layout, unit: Unit) -> float:
    """Return the optimizer state per parameter; embedding and output layer may keep AdamW's."""
    recipe = layout.recipe
    size = recipe.optimizer_bytes
    is_uniform = unit == "layer" or recipe.optimizer == "adamw"
    if is_uniform or size != recipe.implied_bytes["optimizer_bytes"]:
        return size
    if recipe.optimizer == "muon":
        return size + recipe.moment_bytes
    uses_bitsandbytes = layout.framework == "transformers" and not layout.uses_fsdp
    return 2 * MASTER_BYTES if uses_bitsandbytes and unit != "output" else size


def bytes_per_parameter(layout: Layout, shards: Values, unit: Unit = "layer") -> Memory:
    """Return the bytes of a trained parameter with `shards` GPUs to share them."""
    weight, gradient, _ = layout.byte_widths
    optimizer = _optimizer_bytes(layout, unit)
    if unit != "layer" and layout.recipe.adapter and layout.uses_autocast:
        # peft widens only the adapters: the trained copy of a table stays in 16 bits.
        weight = gradient = COMPUTED_BYTES
        optimizer /= 1 if layout.recipe.optimizer == "adamw_8bit" else 2
    stage = layout.zero_stage
    shards = shards if stage else 1
    if layout.recipe.offload == "optimizer":
        gradient, optimizer = (stage < 2) * gradient, 0.0
    if not layout.uses_fsdp:
        # Megatron's 32-bit optimizer works on a 32-bit copy of narrower gradients.
        has_copy = layout.framework == "megatron" and gradient < 4 and optimizer >= 12
        optimizer += has_copy * MASTER_BYTES
        return Memory(weight, gradient / shards if stage == 2 else gradient, optimizer / shards)
    accumulates = accumulates_whole(layout)
    unreduced = accumulates * gradient
    if layout.follows_torchtitan:
        # FSDP2 casts 32-bit shards as it gathers them, and has no shard of an unreduced gradient.
        if weight == COMPUTED_BYTES and gradient == MASTER_BYTES:
            weight, optimizer = MASTER_BYTES, optimizer - MASTER_BYTES
        gradient -= unreduced
    return Memory(
        weights=weight / shards,
        gradients=gradient / shards + unreduced,
        optimizer=optimizer / _outer_shards(layout) / shards,
        buffers=(accumulates or stays_gathered(layout, unit)) * COMPUTED_BYTES,
    )


def _memory(layout: Layout, weights: Weights, shards: Values, unit: Unit) -> Memory:
    widths = bytes_per_parameter(layout, shards, unit)
    is_sharded = layout.uses_fsdp and layout.zero_stage > 0
    return Memory(
        weights=weights.trained * widths.weights + weights.frozen / (shards if is_sharded else 1),
        gradients=weights.trained * widths.gradients,
        optimizer=weights.trained * widths.optimizer,
        buffers=weights.trained * widths.buffers + (widths.buffers > 0) * weights.frozen,
    )


def host_bytes(layout: Layout, trained: Values, dense: int = 0, routed: int = 0) -> Values:
    """Return what one GPU offloads of a model with so many `dense` and `routed` parameters."""
    recipe = layout.recipe
    size = (recipe.offload != "none") * trained * (recipe.optimizer_bytes + MASTER_BYTES)
    if recipe.offload_weights:
        size += trained * recipe.parameter_bytes + routed_weights(layout, routed).frozen
        size += Weights.of(layout, dense, is_quantisable=True).frozen
    return size / layout.optimizer_shards


def _update_seconds(setting: Setting, updated: Values) -> Values:
    """Return the seconds per step to update so many parameters, with any transfers to the host."""
    layout, recipe = setting.layout, setting.layout.recipe
    if recipe.offload == "none":
        share = sum(layout.byte_widths) / ADAMW_BYTES if layout.has_moving_peak else 1
        return updated * share * setting.fit.update_bytes / setting.device.memory_bandwidth
    # Sharded gradients are accumulated on the GPU: each further micro-batch fetches their sum.
    round_trips = (layout.zero_stage > 1) * (layout.micro_batches - 1)
    moved = 2 * round_trips * recipe.gradient_bytes + MASTER_BYTES + recipe.parameter_bytes
    sharing_host = np.minimum(layout.replicas, min(setting.links.domain, HOST_GPUS))
    return updated * (moved / HOST_LINK_BANDWIDTH + sharing_host / HOST_UPDATE_RATE)


def _per_byte(setting: Setting, ring: Ring) -> Values:
    """Return the seconds per byte of a ring with the losses of the software between domains."""
    return ring.per_byte * (1 + ring.uses_nics * (1 / setting.fit.network_efficiency - 1))


def bucket_count(fit: SimpleNamespace, framework: str, gradients: Values, shards: Values) -> Values:
    """Return the collectives that overlap with the backward pass for so many bytes of gradients."""
    longest = MEGATRON_BUCKET_RING if framework == "megatron" else BUCKET_RING
    return fit.buckets_per_gb * gradients / 1e9 * np.minimum(1, longest / shards)


def gradient_buckets(
    stage: int, replicas: Values, layer: Values, table: Values, *, is_tied: bool
) -> Values:
    """Return the parameters whose unsharded gradients Megatron-FSDP holds at once.

    Beside its reduction queue, one layer has just been sent, and the next unit is being filled.
    """
    bucket = MEGATRON_BUCKET * np.maximum(1, replicas / MEGATRON_BUCKET_RING)
    queued = np.minimum(LONGEST_QUEUE, 2 * layer if stage == 3 else bucket)
    # A tied table is being filled throughout the backward pass.
    return queued + layer + (layer + table if is_tied else np.maximum(layer, table))


def _transfers(
    setting: Setting, unit: Unit, part: Weights, shards: Values, ring: Ring, copies: Ring
) -> Transfers:
    layout = setting.layout
    per_byte = _per_byte(setting, ring)
    gradients = part.reduced(layout)
    latency = ring.latency  # FSDP has collectives of its own for every part.
    weights = part.gathered(layout)
    outer = [0.0, 0.0]
    if not layout.uses_fsdp:
        buckets = bucket_count(setting.fit, layout.framework, gradients, shards)
        latency = latency * layout.recipe.overlap_gradients * buckets  # Otherwise a stage has one.
    else:
        latency = latency * setting.links.fsdp_latency_factor
        outer_latency = copies.latency * setting.links.fsdp_latency_factor
        outer_per_byte = _per_byte(setting, copies) / shards
        outer = [outer_latency + outer_per_byte * size for size in (weights, gradients)]
    gather, reduction = (latency + per_byte * size for size in (weights, gradients))
    return scheduled(layout, unit, gather, reduction, *outer)


def routed_weights(layout: Layout, parameters: Values) -> Weights:
    """Return the weights of routed experts, which `transformers` does not quantise by itself."""
    is_quantisable = layout.recipe.quantised_experts or not layout.recipe.uses_trainer
    return Weights.of(layout, parameters, is_quantisable=is_quantisable)


def state_of(
    setting: Setting,
    dense: Values,
    routed: Values | None = None,
    unit: Unit = "layer",
    adapters: Values = 0.0,
) -> State:
    """Return the costs of the `dense` and `routed` parameters and the `adapters` of one GPU."""
    layout = setting.layout
    links = setting.links

    def priced(weights: Weights, shards: Values, ring: Ring, copies: Ring) -> State:
        updated = weights.trained / (shards * _outer_shards(layout) if layout.zero_stage else 1)
        memory, update = _memory(layout, weights, shards, unit), _update_seconds(setting, updated)
        if layout.recipe.offload_weights:  # Each pass fetches the GPU's shard from the host.
            update = update + 2 * layout.micro_batches * memory.weights / HOST_LINK_BANDWIDTH
            memory = memory._replace(weights=0.0)
        return State(
            memory=memory,
            trained=weights.trained,
            gathered=COMPUTED_BYTES * weights.trained + weights.frozen,
            update=update,
            transfers=_transfers(setting, unit, weights, shards, ring, copies),
        )

    weights = Weights.of(layout, dense, adapters, is_quantisable=unit == "layer")
    state = priced(weights, layout.shards, links.shard, links.copies)
    if routed is None:
        return state
    shards = layout.shards * layout.tensor / layout.expert_gpus
    experts = priced(
        routed_weights(layout, routed), shards, links.expert_shard, links.expert_copies
    )
    return State(
        memory=Memory.total([state.memory, experts.memory]),
        trained=state.trained + experts.trained,
        gathered=state.gathered + experts.gathered,
        update=state.update + experts.update,
        transfers=state.transfers.plus(experts.transfers),
    )
