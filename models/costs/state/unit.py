"""Memory, collectives and update time of the training state: weights, gradients and optimizer.

`state_of` gives these costs on one GPU for a `Unit`, a set of parameters that are gathered
together: a layer, the embedding or the output layer.

ZeRO and FSDP divide the state among a *shard group* of `shards` GPUs. Hybrid sharding has several
shard groups, and the GPUs with the same shard are its *copies*. Whatever happens among the copies
is called *outer*.

A `Ring` is the cost of one collective in a group of GPUs: `latency + per_byte * bytes` seconds.
"""

from typing import NamedTuple

from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Memory, Ring
from planner.models.costs.schedule import (
    Transfers,
    Unit,
    scheduled,
)
from planner.models.costs.setting import Setting
from planner.models.costs.state.buckets import bucket_count
from planner.models.costs.state.sharding import outer_shards, sharded_memory
from planner.models.costs.state.update import HOST_LINK_BANDWIDTH, update_seconds
from planner.models.costs.state.weights import COMPUTED_BYTES, Weights, routed_weights
from planner.models.descriptions.job import BUCKET


class State(NamedTuple):
    """The costs of some parameters on one GPU."""

    memory: Memory
    """Bytes by purpose. Its field `buffers` is what FSDP keeps unsharded between the passes."""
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


def _seconds_per_byte(setting: Setting, ring: Ring) -> Values:
    """Return a ring's seconds per byte, divided by `network_efficiency` if it crosses NICs."""
    network_loss = only_if(ring.uses_nics, 1 / setting.fit.network_efficiency - 1)
    return ring.per_byte * (1 + network_loss)


def _transfers(
    setting: Setting,
    unit: Unit,
    weights: Weights,
    shards: Values,
    ring: Ring,
    copies: Ring,
    gathers: float,
) -> Transfers:
    """Return the seconds of a unit's collectives in its shard group (`ring`) and among `copies`."""
    layout = setting.layout
    gathered_bytes = weights.gathered(layout)
    reduced_bytes = weights.reduced(layout)
    outer_gather = outer_reduction = 0.0

    if layout.uses_fsdp:
        # FSDP runs separate collectives for every unit, and each pays the latency.
        calls = 1.0
        # Among the copies, a GPU exchanges only its own shard: 1 / `shards` of the bytes.
        outer_per_byte = _seconds_per_byte(setting, copies) / shards
        outer_gather = copies.latency + outer_per_byte * gathered_bytes
        outer_transfer = outer_per_byte * reduced_bytes
        outer_reduction = copies.delay(calls, outer_transfer) + outer_transfer
    else:
        # Gradients that overlap with the backward pass are reduced in buckets, and each bucket pays
        # the latency. Otherwise it is paid once per pipeline stage, and so is no cost of a unit.
        buckets = bucket_count(setting.fit, layout.framework, reduced_bytes, shards)
        calls = only_if(layout.recipe.overlap_gradients, buckets)

    gather_calls = reduction_calls = calls
    if layout.uses_prefetch_buckets:
        gather_calls = calls * gathers
        reduction_calls = calls * weights.trained / BUCKET

    per_byte = _seconds_per_byte(setting, ring)
    gather = gather_calls * ring.latency + per_byte * gathered_bytes
    transfer = per_byte * reduced_bytes
    reduction = ring.delay(reduction_calls, transfer) + transfer

    # Assign these collectives to the passes in which they run.
    return scheduled(layout, unit, gather, reduction, outer_gather, outer_reduction)


def _sharded_state(
    setting: Setting,
    unit: Unit,
    weights: Weights,
    shards: Values,
    ring: Ring,
    copies: Ring,
    gathers: float,
) -> State:
    """Return the costs of some weights whose state is divided among the `shards` GPUs of `ring`."""
    layout = setting.layout
    memory = sharded_memory(layout, weights, shards, unit)

    # From ZeRO stage 1 on, a GPU updates only its shard. `outer_shards` is the number of copies
    # that divide this shard's optimizer state further, and 1 if they do not.
    optimizer_shards = shards * outer_shards(layout) if layout.zero_stage else 1
    update = update_seconds(setting, weights.trained / optimizer_shards)

    if layout.recipe.offload_weights:
        # Both passes of each micro-batch fetch the GPU's shard from the host.
        update = update + 2 * layout.micro_batches * memory.weights / HOST_LINK_BANDWIDTH
        memory = memory._replace(weights=0.0)

    # `weights.trained` counts parameters, each gathered as `COMPUTED_BYTES`; `frozen` is in bytes.
    return State(
        memory=memory,
        trained=weights.trained,
        gathered=COMPUTED_BYTES * weights.trained + weights.frozen,
        update=update,
        transfers=_transfers(setting, unit, weights, shards, ring, copies, gathers),
    )


def state_of(
    setting: Setting,
    dense: Values,
    routed: Values | None = None,
    unit: Unit = "layer",
    adapters: Values = 0.0,
    gathers: float = 1.0,
) -> State:
    """Return the memory, collectives and update time of one unit on one GPU.

    `dense`, `routed` and `adapters` are the numbers of parameters that the GPU computes with,
    before sharding: outside routed experts, inside them (`None` without any), and in LoRA adapters.
    DeepSpeed's ZeRO-3 fetches them all in `gathers` calls.
    """
    layout = setting.layout
    links = setting.links
    weights = Weights.of(layout, dense, adapters, is_quantisable=unit == "layer")
    state = _sharded_state(
        setting, unit, weights, layout.shards, links.shard, links.copies, gathers
    )
    if routed is None:
        return state

    expert_weights = routed_weights(layout, routed)
    experts = _sharded_state(
        setting,
        unit,
        expert_weights,
        layout.expert_shards,
        links.expert_shard,
        links.expert_copies,
        gathers=0,
    )
    return State(
        memory=Memory.total([state.memory, experts.memory]),
        trained=state.trained + experts.trained,
        gathered=state.gathered + experts.gathered,
        update=state.update + experts.update,
        transfers=state.transfers.plus(experts.transfers),
    )
