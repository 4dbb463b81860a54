"""The bytes that one GPU of a pipeline stage sends in an iteration, group by group.

Ranks are ordered by stage, replica, context rank and tensor rank, as in Megatron-LM and TorchTitan.
Expert groups repartition the GPUs of a stage: by replica, expert rank and expert tensor rank.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from planner.models.costs import groups
from planner.models.costs.adapters import trained_copies
from planner.models.costs.layout import Layout
from planner.models.costs.passes import sent_in_passes
from planner.models.costs.pricing import output_parameters
from planner.models.costs.schedule import Unit, end_units, scheduled
from planner.models.costs.setting import Setting
from planner.models.costs.state import Weights, routed_weights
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
    """Return the rings that move the `dense` and `routed` parameters and `adapters` of a GPU."""

    def buffers(units: Mapping[Unit, Weights], *, is_outer: bool = False) -> float:
        """Return the bytes of an iteration in a shard group, or among the copies of a shard."""
        size = 0.0
        for unit, weights in units.items():
            sizes = [weights.gathered(layout), weights.reduced(layout)]
            collectives = [0.0, 0.0, *sizes] if is_outer else sizes
            size += scheduled(layout, unit, *collectives).per_iteration(layout.micro_batches)
        return size

    def ring(members: int, stride: int, size: float) -> Sent:
        return Sent(members, stride, size * (members - 1) / members)

    shard_gpus = layout.shards * layout.tensor
    expert_shards = shard_gpus // layout.expert_gpus
    units = {
        unit: Weights.of(layout, size, adapters.get(unit, 0), is_quantisable=unit == "layer")
        for unit, size in dense.items()
    }
    experts: dict[Unit, Weights] = {"layer": routed_weights(layout, routed)}
    among_copies = buffers(units, is_outer=True) / layout.shards
    among_copies += buffers(experts, is_outer=True) / expert_shards
    copies = layout.replicas // layout.shards
    name = "data" if copies == 1 else "shards"
    return {
        name: ring(layout.shards, layout.tensor, buffers(units)),
        "expert_gradients": ring(expert_shards, layout.expert_gpus, buffers(experts)),
        "replicas": ring(copies, shard_gpus, among_copies),
    }


def stage_traffic(
    model: Transformer, setting: Setting, layers: Sequence[int], node_gpus: int
) -> dict[str, Sent]:
    """Return all groups but the tensor groups, for a stage with `node_gpus` GPUs on each node.

    Its `layers` are numbered from 0; -1 is the embedding, and `model.layers` the output.
    """
    layout = setting.layout
    widths = widths_of(model)
    kinds = [widths.layers[layer] for layer in layers if 0 <= layer < model.layers]
    first, last = end_units(layout, is_tied=model.tied)
    dense, adapters = defaultdict[Unit, float](float), defaultdict[Unit, float](float)
    adapters[first], adapters[last] = trained_copies(model, layout.recipe)
    dense[first] = (-1 in layers) * model.vocabulary * model.hidden / layout.tensor
    if model.layers in layers:
        kinds += [widths.prediction_kind] * (model.prediction_layers or 0)
        dense[last] += output_parameters(model, layout)
    expert_nodes = max(layout.expert_gpus / node_gpus, 1)
    routed = context = experts = 0.0
    for kind in (widths.kinds[each] for each in kinds):
        dense["layer"] += setting.dense_parameters(kind)
        routed += setting.routed_parameters(kind)
        adapters["layer"] += setting.adapter_parameters(kind)
        context += sent_in_passes(setting, kind, groups.context_bytes(setting, kind), experts=0.0)
        if kind.experts:
            dispatch = groups.expert_bytes(setting, kind.experts, kind.experts.token, expert_nodes)
            experts += sent_in_passes(setting, kind, context=0.0, experts=2 * dispatch)
    return state_traffic(layout, dense, routed, adapters) | {
        "context": Sent(layout.context, layout.tensor, layout.micro_batches * context),
        "experts": Sent(layout.expert, layout.expert_tensor, layout.micro_batches * experts),
    }


def boundary_bytes(model: Transformer, setting: Setting) -> float:
    """Return the bytes that a GPU sends to the next stage for one micro-batch.

    Without sequence parallelism, every GPU of a tensor group sends the whole tensor.
    """
    return float(ACTIVATION_BYTES * setting.own_tokens * model.hidden)
