"""The bytes that one GPU of a pipeline stage sends in a training iteration, by parallel group.

The volumes are those on which the cost model bases its times. `stage_traffic` is the main function.
A `Unit` is a set of parameters that are gathered together: a layer, the embedding or the output
layer. Under hybrid sharding, a shard group divides the state, and the "copies" of a shard are the
GPUs that hold it in different shard groups.

Ranks are ordered by stage, replica, context rank and tensor rank, as in Megatron-LM and TorchTitan.
Expert groups repartition the GPUs of a stage: by replica, expert rank and expert tensor rank.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from planner.models.costs import groups
from planner.models.costs.adapters import trained_copies
from planner.models.costs.end_layers import output_parameters
from planner.models.costs.layout import Layout, only_if
from planner.models.costs.passes import sent_in_passes
from planner.models.costs.schedule import Unit, end_units, scheduled
from planner.models.costs.setting import Setting
from planner.models.costs.state.weights import Weights, routed_weights
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import widths_of
from planner.models.descriptions.transformer import Transformer


class Sent(NamedTuple):
    """What each GPU sends per iteration, in groups of `members` GPUs that are `stride` apart."""

    members: int
    stride: int
    size: float
    """Bytes: to the next member of a ring, or for `experts` to all other nodes together."""


def state_traffic(
    layout: Layout,
    dense: Mapping[Unit, float],
    routed: float = 0.0,
    adapters: Mapping[Unit, float] = {},
) -> dict[str, Sent]:
    """Return the traffic of the data-parallel rings, which gather weights and reduce gradients.

    `dense`, `routed` and `adapters` are numbers of parameters of one GPU, before sharding. The keys
    name the rings:

    - `data`, or `shards` under hybrid sharding: the dense state, within a shard group;
    - `expert_gradients`: the state of the routed experts, within a shard group;
    - `replicas`: both, among the copies of a shard.
    """
    # `Weights` tells trained from frozen parameters. Only those of layers can be quantised.
    dense_units = {
        unit: Weights.of(layout, parameters, adapters.get(unit, 0), is_quantisable=unit == "layer")
        for unit, parameters in dense.items()
    }
    expert_units: dict[Unit, Weights] = {"layer": routed_weights(layout, routed)}

    shard_gpus = layout.shards * layout.tensor  # A shard group with its tensor ranks.
    expert_shards = int(layout.expert_shards)
    copies = layout.replicas // layout.shards

    # Among its copies, a GPU exchanges only its own shard.
    shard_bytes = _collective_bytes(layout, dense_units, among_copies=True) / layout.shards
    shard_bytes += _collective_bytes(layout, expert_units, among_copies=True) / expert_shards
    dense_bytes = _collective_bytes(layout, dense_units)
    expert_bytes = _collective_bytes(layout, expert_units)

    dense_group = "data" if copies == 1 else "shards"
    return {
        dense_group: _ring_traffic(layout.shards, layout.tensor, dense_bytes),
        "expert_gradients": _ring_traffic(expert_shards, layout.expert_gpus, expert_bytes),
        "replicas": _ring_traffic(copies, shard_gpus, shard_bytes),
    }


def _collective_bytes(
    layout: Layout, units: Mapping[Unit, Weights], *, among_copies: bool = False
) -> float:
    """Return the summed buffer sizes of an iteration's collectives, by default in a shard group."""
    size = 0.0
    for unit, weights in units.items():
        # These are the bytes of one all-gather and one reduction. `scheduled` repeats them in the
        # passes that need them, and calls the collectives among copies "outer".
        gathered = weights.gathered(layout)
        reduced = weights.reduced(layout)

        if among_copies:
            transfers = scheduled(
                layout, unit, 0.0, 0.0, outer_gather=gathered, outer_reduction=reduced
            )
        else:
            transfers = scheduled(layout, unit, gathered, reduced)
        size += transfers.per_iteration(layout.micro_batches)
    return size


def _ring_traffic(members: int, stride: int, buffer_bytes: float) -> Sent:
    """Return the traffic of a ring, in which each GPU sends all of the buffer but one chunk."""
    return Sent(members, stride, buffer_bytes * (members - 1) / members)


def stage_traffic(
    model: Transformer, setting: Setting, layers: Sequence[int], node_gpus: int
) -> dict[str, Sent]:
    """Return the traffic of all groups but the tensor groups, for a stage with these `layers`.

    Layers are numbered from 0; -1 is the embedding, and `model.layers` the output. The stage has
    `node_gpus` GPUs on each node. The keys are those of `state_traffic`, `context` and `experts`.
    """
    layout = setting.layout
    widths = widths_of(model)
    kind_indices = [widths.layers[layer] for layer in layers if 0 <= layer < model.layers]

    # `dense` counts a GPU's weights by unit, and `adapters` the parameters that LoRA trains beside
    # them. They start with the embedding and the output, whose units depend on weight tying.
    embedding_unit, output_unit = end_units(layout, is_tied=model.tied)
    dense = defaultdict[Unit, float](float)
    adapters = defaultdict[Unit, float](float)
    adapters[embedding_unit], adapters[output_unit] = trained_copies(model, layout.recipe)
    has_embedding = -1 in layers
    dense[embedding_unit] = only_if(has_embedding, model.vocabulary * model.hidden / layout.tensor)
    if model.layers in layers:
        # The stage with the output also holds any multi-token prediction layers.
        kind_indices += [widths.prediction_kind] * (model.prediction_layers or 0)
        dense[output_unit] += output_parameters(model, layout)

    # The parameters of the layers, and the activations that they send per micro-batch.
    expert_nodes = max(layout.expert_gpus / node_gpus, 1)
    routed = context_bytes = expert_bytes = 0.0
    for kind_index in kind_indices:
        kind = widths.kinds[kind_index]
        dense["layer"] += setting.dense_parameters(kind)
        routed += setting.padded_routed_parameters(kind)
        adapters["layer"] += setting.adapter_parameters(kind)

        # `sent_in_passes` extends the bytes of the forward pass to both passes and recomputation.
        forward_context = groups.context_bytes(setting, kind)
        context_bytes += sent_in_passes(setting, kind, context=forward_context, experts=0.0)
        if kind.experts:
            # Tokens go to their experts and come back.
            token_width = kind.experts.token
            dispatch = groups.expert_bytes(setting, kind.experts, token_width, expert_nodes)
            expert_bytes += sent_in_passes(setting, kind, context=0.0, experts=2 * dispatch)

    return state_traffic(layout, dense, routed, adapters) | {
        "context": Sent(layout.context, layout.tensor, layout.micro_batches * context_bytes),
        "experts": Sent(layout.expert, layout.expert_tensor, layout.micro_batches * expert_bytes),
    }


def boundary_bytes(model: Transformer, setting: Setting) -> float:
    """Return the bytes that a GPU sends to the next stage for one micro-batch.

    Without sequence parallelism, every GPU of a tensor group sends the whole tensor.
    """
    return float(ACTIVATION_BYTES * setting.gpu_tokens * model.hidden)
