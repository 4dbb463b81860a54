"""The training cost model: time and memory of each part of a transformer on one GPU.

A pipeline stage costs the sum of its parts. For each part, `model_costs` combines three terms:

1. the time of the forward and backward pass;
2. the memory, collectives and update of its *state*: parameters, gradients and optimizer;
3. the activations that it keeps for the backward pass.
"""

import functools

import numpy as np

from planner.models.costs import groups
from planner.models.costs.activations.dispatch import permutation_bytes, token_copy_bytes
from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.activations.recomputation import kept_bytes
from planner.models.costs.compute import Device
from planner.models.costs.deepspeed import KEPT_CACHE, gathers_per_layer
from planner.models.costs.end_layers import embedding_costs, output_costs, table_states
from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.overlap import part_costs
from planner.models.costs.parts import Links, ModelCosts, PartCosts
from planner.models.costs.passes import layer_passes
from planner.models.costs.peak.moments import peak_memory
from planner.models.costs.peak.step import TrainingStep
from planner.models.costs.peak.zero import cache_bytes
from planner.models.costs.samples import timed_length
from planner.models.costs.setting import Setting, constants_of
from planner.models.costs.state.buckets import gradient_buckets
from planner.models.costs.state.unit import State, state_of
from planner.models.costs.state.update import muon_seconds
from planner.models.costs.state.weights import COMPUTED_BYTES, cached_weight_bytes
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import ModelWidths, Widths, widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.transformer import Transformer

OUTSIDE_ALLOCATOR = 1.5 * 2**30
"""Bytes of a GPU that PyTorch cannot reserve: about 0.5 GiB of the driver (it reports 44.5 GiB of
a 45 GiB L40S), and an assumed 1 GiB of the CUDA context and NCCL."""


def layer_kinds(model: Transformer) -> tuple[int, ...]:
    """Return the kind of each layer, numbered from 0; layers of one kind cost the same."""
    return widths_of(model).layers


def reserved_bytes(
    allocated: Values, fit: Calibration, cache: Values = 0.0, capacity: float = np.inf
) -> Values:
    """Return the bytes that PyTorch's allocator reserves for a peak of `allocated` bytes.

    It returns some of `ModelCosts.cache` if a GPU of `capacity` bytes is too full for it.
    """
    constants = constants_of(fit)
    usual = allocated * (1 + constants.reserved_share) + constants.reserved_size
    free = capacity - OUTSIDE_ALLOCATOR - usual
    max_cache = np.maximum(free, KEPT_CACHE * capacity)
    return usual + np.minimum(cache, max_cache)


def allocatable_bytes(capacity: float, fit: Calibration, cache: Values = 0.0) -> Values:
    """Return the largest peak whose `reserved_bytes` fit into a GPU; negative for a tiny one."""
    constants = constants_of(fit)
    reservable = capacity - OUTSIDE_ALLOCATOR - np.minimum(cache, KEPT_CACHE * capacity)
    return (reservable - constants.reserved_size) / (1 + constants.reserved_share)


def model_costs(
    model: Transformer, sequence: int, layout: Layout, device: Device, links: Links
) -> ModelCosts:
    """Return the time and memory that each part of a model costs one GPU.

    The degrees `tensor`, `data`, `context`, `expert`, `expert_tensor` and `shard_group`, the
    `micro_batch` and the rings may be arrays. Unless expert exchanges overlap, costs depend on
    `pipeline` and `interleave` only through whether they exceed 1, and on `micro_batches` only
    without a pipeline.

    Parameters
    ----------
    model
        The transformer.
    sequence
        Tokens of the longest sample. Memory is for this length, and time for the expected one.
    layout
        Parallel degrees, micro-batch, sharding, recomputation and framework.
    device
        The rates and the calibration of the GPU.
    links
        How the GPUs of a pipeline stage reach each other.
    """
    recipe = layout.recipe
    at_longest = _uniform_costs(model, Setting.of(sequence, layout, device, links))

    # The times are recomputed if a mean sample length is given, or if the job is DPO (direct
    # preference optimisation), which compares the trained model with a frozen reference.
    if not (recipe.mean_sequence or recipe.preference == "dpo"):
        return at_longest

    length = timed_length(layout, sequence)
    timed_parts = _uniform_costs(model, Setting.of(length, layout, device, links)).parts

    if recipe.preference == "dpo":
        # DPO adds a forward pass of the reference model, which has no adapters.
        reference_layout = layout.with_recipe(adapter=None, master_weights=False)
        reference_setting = Setting.of(length, reference_layout, device, links)
        reference_parts = _uniform_costs(model, reference_setting).parts
        timed_parts = [
            _with_reference_pass(trained, reference)
            for trained, reference in zip(timed_parts, reference_parts, strict=True)
        ]

    # Combine the times at the expected length with the memory at the longest. That memory is the
    # `kept` activations, the `buffers` and the `logits`.
    *layers, embedding, output = (
        timed._replace(kept=longest.kept, buffers=longest.buffers, logits=longest.logits)
        for timed, longest in zip(timed_parts, at_longest.parts, strict=True)
    )
    return at_longest._replace(layers=tuple(layers), embedding=embedding, output=output)


def _with_reference_pass(trained: PartCosts, reference: PartCosts) -> PartCosts:
    """Return the costs of a part with the forward pass of DPO's reference model added."""
    # The reference does no more work than the trained model. It can still be priced as slower,
    # because its layout counts 16-bit all-gathers even where the real weights are quantised.
    reference_forward = np.minimum(trained.forward, reference.forward)
    return trained._replace(forward=trained.forward + reference_forward)


def _uniform_costs(model: Transformer, setting: Setting) -> ModelCosts:
    """Return the costs of training on sequences of one length."""
    layout = setting.layout
    widths = widths_of(model)  # Its `kinds` hold the matrix dimensions of each kind of layer.
    embedding_state, output_state = table_states(model, setting)

    layers = []
    layer_states = []
    workspaces = []
    for kind in widths.kinds:
        state = _layer_state(setting, kind)
        activations = whole_layer(setting, kind)  # Bytes by component, without recomputation.
        kept = kept_bytes(setting, kind, activations)
        permutation = permutation_bytes(setting, kind)
        passes = layer_passes(setting, kind)
        layers.append(part_costs(setting, passes, state, kept=kept, buffers=permutation))
        layer_states.append(state)

        # Only one layer at a time is recomputed or gathered, so the largest workspace counts.
        recomputed = np.maximum(sum(activations) - kept, 0.0)
        buffers = _layer_buffer_bytes(setting, model, kind, state, embedding_state)
        workspaces.append(recomputed + buffers)

    all_reduce = groups.tensor_seconds(setting, model.hidden)
    # Multi-token prediction adds layers to the output, which are built like the last layer.
    prediction_layer = layers[widths.prediction_kind]
    costs = ModelCosts(
        layers=tuple(layers),
        embedding=embedding_costs(setting, embedding_state, all_reduce),
        output=output_costs(setting, model, output_state, all_reduce, prediction_layer),
        workspace=functools.reduce(np.maximum, workspaces),
        sync_latency=_sync_latency(setting, widths, layer_states, (embedding_state, output_state)),
        # Between pipeline stages: the fixed seconds of a pass, and the bytes of a micro-batch.
        handoff=only_if(layout.pipeline > 1, setting.fit.handoff_time),
        sent=ACTIVATION_BYTES * setting.group_tokens * model.hidden,
    )

    if layout.has_moving_peak:
        return _with_moving_peak(costs, model, setting, layer_states, embedding_state, output_state)
    return _with_token_copies(costs, model, setting)


def _with_token_copies(costs: ModelCosts, model: Transformer, setting: Setting) -> ModelCosts:
    """Return the costs with the dispatcher's temporary copies in the workspace."""
    # All layers with experts route alike.
    routed = next((kind for kind in widths_of(model).kinds if kind.experts), None)
    if routed is None:
        return costs

    # No layer runs while the logits exist, so on the last stage both take the same memory. Only the
    # copies of even routing share it, which keeps a stage's memory linear in the experts' load.
    evenly_routed = setting._replace(layout=setting.layout.with_recipe(expert_load=1.0))
    shared = np.minimum(token_copy_bytes(evenly_routed, routed), costs.output.logits)
    return costs._replace(
        workspace=costs.workspace + token_copy_bytes(setting, routed),
        output=costs.output._replace(buffers=costs.output.buffers - shared),
    )


def _with_moving_peak(
    costs: ModelCosts,
    model: Transformer,
    setting: Setting,
    layer_states: list[State],
    embedding_state: State,
    output_state: State,
) -> ModelCosts:
    """Return the costs with the peak memory taken at the fullest moment of a step.

    This is for frameworks that allocate gradients while they free activations, so that the sum of
    all parts and the workspace is never held at once.
    """
    layers = [costs.layers[kind] for kind in layer_kinds(model)]
    parts = [*layers, costs.embedding, costs.output]
    all_kept = sum(part.kept for part in parts)
    step = TrainingStep(setting, model, layer_states, embedding_state, output_state, all_kept)
    peak_terms, moment = peak_memory(step)

    # Callers compute the peak as parts plus workspace, so the workspace is set to make that true.
    # It may be negative.
    sum_of_parts = all_kept + sum(part.state + part.buffers for part in parts)
    workspace = sum(peak_terms) - sum_of_parts
    cache = cache_bytes(setting.layout, peak_terms)
    return costs._replace(peak=peak_terms, peak_moment=moment, workspace=workspace, cache=cache)


def _layer_state(setting: Setting, widths: Widths) -> State:
    """Return the costs of the state of one layer."""
    # A GPU has dense parameters, and possibly those of routed experts and of LoRA adapters.
    routed = setting.padded_routed_parameters(widths) if widths.experts else None
    adapters = setting.adapter_parameters(widths)
    dense = setting.dense_parameters(widths)
    gathers = gathers_per_layer(widths) if setting.layout.uses_prefetch_buckets else 1.0
    state = state_of(setting, dense, routed, adapters=adapters, gathers=gathers)

    cached = cached_weight_bytes(setting.layout) * (dense + setting.routed_parameters(widths))
    memory = state.memory._replace(weights=state.memory.weights + cached)

    # The Muon optimizer also orthogonalises its updates; for any other, that time is 0.
    return state._replace(memory=memory, update=state.update + muon_seconds(setting, widths))


def _layer_buffer_bytes(
    setting: Setting, model: Transformer, widths: Widths, layer: State, embedding: State
) -> Values:
    """Return the bytes of FSDP's gathered layers and buckets, or of Megatron's gradient buffer."""
    layout = setting.layout
    if not layout.uses_fsdp:
        dense = setting.dense_parameters(widths)
        return only_if(layout.framework == "megatron", COMPUTED_BYTES * dense)

    # ZeRO-3 holds the gathered weights of this layer and of the next.
    gathered = only_if(layout.sharding == "parameters", 2 * layer.gathered)

    # Gradients are unsharded until they have been reduced.
    if layout.framework == "megatron":
        # Megatron-FSDP queues several buckets for reduction, and one may be the embedding's.
        unreduced = gradient_buckets(
            layout.zero_stage, layout.replicas, layer.trained, embedding.trained, is_tied=model.tied
        )
    else:
        unreduced = layer.trained  # The parameters of one layer.
    return gathered + layout.recipe.gradient_bytes * unreduced


def _sync_latency(
    setting: Setting, widths: ModelWidths, layer_states: list[State], tables: tuple[State, State]
) -> Values:
    """Return the latency of the last reduce-scatter and all-gather of an iteration."""
    if setting.layout.uses_fsdp:
        return 0.0  # The transfers of each part already include their latency.

    # `shard` and `expert_shard` are the rings of GPUs that divide the dense and the experts' state.
    links = setting.links

    # A tree's delay grows with the size of the call, which without buckets has all gradients. Those
    # of the whole model count even in a pipeline, so that a stage still costs the sum of its parts.
    transfer = 0.0
    if np.any(links.shard.tree_latency) and not setting.layout.recipe.overlap_gradients:
        states = [*(layer_states[kind] for kind in widths.layers), *tables]
        transfer = sum(state.transfers.last_backward for state in states) / 2

    has_experts = any(kind.experts for kind in widths.kinds)
    expert_delay = only_if(has_experts, links.expert_shard.delay(1, 0.0))
    return 2 * (links.shard.delay(1, transfer) + expert_delay)
