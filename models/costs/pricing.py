"""The training cost model: time and memory of each part of a transformer on one GPU.

A part is a kind of layer, the embedding, or the output layer with the loss, and a pipeline stage
costs the sum of its parts. For each part, `model_costs` combines three terms:

1. the time of the forward and backward pass;
2. the memory, collectives and update of its *state*: parameters, gradients and optimizer;
3. the activations that it keeps for the backward pass.

Times are in seconds and sizes in bytes, and `fit` holds the calibration constants. Values may be
arrays, to price many layouts at once. `only_if(condition, value)` is `value` where the condition
holds, and otherwise 0.
"""

import functools

import numpy as np

from planner.models.costs import groups
from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.activations.recomputation import kept_bytes
from planner.models.costs.adapters import trained_copies
from planner.models.costs.compute import Device
from planner.models.costs.kernels.rates import product_seconds
from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.loss import logit_bytes, loss_seconds
from planner.models.costs.parts import Links, ModelCosts, PartCosts
from planner.models.costs.passes import Passes, layer_passes
from planner.models.costs.peak import StepMemory
from planner.models.costs.samples import timed_length
from planner.models.costs.schedule import accumulates_whole, end_units, is_in_chunked_loss
from planner.models.costs.setting import Setting, constants_of
from planner.models.costs.state.buckets import gradient_buckets
from planner.models.costs.state.unit import State, state_of
from planner.models.costs.state.update import muon_seconds
from planner.models.costs.state.weights import COMPUTED_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.transformer import Transformer

OUTSIDE_ALLOCATOR = 1.5 * 2**30
"""Bytes of a GPU that PyTorch cannot reserve: about 0.5 GiB of the driver (it reports 44.5 GiB of
a 45 GiB L40S), and an assumed 1 GiB of the CUDA context and NCCL."""
_FULLY_EXPOSED = 1.0
"""The exposed share of a collective that does not overlap with computation."""


def layer_kinds(model: Transformer) -> tuple[int, ...]:
    """Return the kind of each layer, numbered from 0; layers of one kind cost the same."""
    return widths_of(model).layers


def training_flop(
    model: Transformer, sequence: int, *, causal: bool, frozen: bool = False
) -> float:
    """Return the FLOP per token of a forward and a backward pass, without recomputation.

    With `causal`, a query counts the keys that it sees, as in NVIDIA's performance tables.
    Otherwise it counts the whole sequence or window, as the MFU of PaLM does. The matrices of a
    `frozen` model have no weight gradient, and its adapters are not counted.
    """
    # 2 FLOP each for the forward product, the input gradient and the weight gradient.
    per_parameter = 4 if frozen else 6

    def layer_flop(widths: Widths) -> float:
        forward_attention = 0.0
        if attention := widths.attention:
            unmasked = min(attention.window or sequence, sequence)
            keys = attention.seen(sequence) if causal else unmasked
            forward_attention = attention.flop_per_key * keys
        # The backward pass of attention costs twice as much as the forward pass.
        return per_parameter * widths.passed_parameters + 3 * forward_attention

    widths = widths_of(model)
    by_kind = [layer_flop(kind) for kind in widths.kinds]
    layers = sum(by_kind[kind] for kind in widths.layers)
    output = per_parameter * model.vocabulary * model.hidden

    # A multi-token prediction layer adds a layer, a matrix that joins two inputs, and an output.
    joining = per_parameter * 2 * model.hidden**2
    prediction = by_kind[widths.prediction_kind] + joining + output
    return float(layers + output + (model.prediction_layers or 0) * prediction)


def reserved_bytes(allocated: Values, fit: Calibration) -> Values:
    """Return the bytes that PyTorch's allocator reserves for a peak of `allocated` bytes."""
    constants = constants_of(fit)
    return allocated * (1 + constants.reserved_share) + constants.reserved_size


def allocatable_bytes(capacity: float, fit: Calibration) -> float:
    """Return the largest peak whose `reserved_bytes` fit into a GPU; negative for a tiny one."""
    constants = constants_of(fit)
    reservable = capacity - OUTSIDE_ALLOCATOR
    return float((reservable - constants.reserved_size) / (1 + constants.reserved_share))


def model_costs(
    model: Transformer, sequence: int, layout: Layout, device: Device, links: Links
) -> ModelCosts:
    """Return the time and memory that each part of a model costs one GPU.

    The degrees `tensor`, `data`, `context`, `expert`, `expert_tensor` and `shard_group`, the
    `micro_batch` and the rings may be arrays. Costs depend on `pipeline` and `interleave` only
    through whether they exceed 1, and on `micro_batches` only without a pipeline.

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

    # Combine the times at the expected length with the memory at the longest.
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
    widths = widths_of(model)
    embedding_state, output_state = _table_states(model, setting)

    layers = []
    layer_states = []
    workspaces = []
    for kind in widths.kinds:
        state = _layer_state(setting, kind)
        activations = whole_layer(setting, kind)
        kept = kept_bytes(setting, kind, activations)
        layers.append(_part_costs(setting, layer_passes(setting, kind), state, kept=kept))
        layer_states.append(state)

        # Only one layer at a time is recomputed or gathered, so the largest workspace counts.
        recomputed = np.maximum(sum(activations) - kept, 0.0)
        buffers = _layer_buffer_bytes(setting, model, kind, state, embedding_state)
        workspaces.append(recomputed + buffers)

    all_reduce = groups.tensor_seconds(setting, model.hidden)
    prediction_layer = layers[widths.prediction_kind]
    has_experts = any(kind.experts for kind in widths.kinds)
    costs = ModelCosts(
        layers=tuple(layers),
        embedding=_embedding_costs(setting, embedding_state, all_reduce),
        output=_output_costs(setting, model, output_state, all_reduce, prediction_layer),
        workspace=functools.reduce(np.maximum, workspaces),
        sync_latency=_sync_latency(setting, has_experts=has_experts),
        handoff=only_if(layout.pipeline > 1, setting.fit.handoff_time),
        sent=ACTIVATION_BYTES * setting.group_tokens * model.hidden,
    )

    if layout.has_moving_peak:
        return _with_moving_peak(costs, model, setting, layer_states, embedding_state, output_state)
    return costs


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
    step = StepMemory(setting, model, layer_states, embedding_state, output_state, all_kept)
    peak_terms, moment = step.peak()

    # Callers compute the peak as parts plus workspace, so the workspace is set to make that true.
    # It may be negative.
    sum_of_parts = all_kept + sum(part.state + part.buffers for part in parts)
    workspace = sum(peak_terms) - sum_of_parts
    return costs._replace(peak=peak_terms, peak_moment=moment, workspace=workspace)


def _table_parameters(model: Transformer, layout: Layout) -> Values:
    """Return one GPU's share of a *table*: the matrix of the embedding or of the output layer."""
    return model.vocabulary * model.hidden / layout.tensor


def _table_states(model: Transformer, setting: Setting) -> tuple[State, State]:
    """Return the costs of the state of the embedding and of the output layer."""
    layout = setting.layout
    embedding_unit, output_unit = end_units(layout, is_tied=model.tied)
    embedding_adapters, output_adapters = trained_copies(model, layout.recipe)
    table = _table_parameters(model, layout)

    embedding = state_of(setting, table, unit=embedding_unit, adapters=embedding_adapters)
    output = state_of(
        setting, output_parameters(model, layout), unit=output_unit, adapters=output_adapters
    )
    return embedding, output


def _layer_state(setting: Setting, widths: Widths) -> State:
    """Return the costs of the state of one layer."""
    routed = setting.routed_parameters(widths) if widths.experts else None
    adapters = setting.adapter_parameters(widths)
    state = state_of(setting, setting.dense_parameters(widths), routed, adapters=adapters)
    return state._replace(update=state.update + muon_seconds(setting, widths))


def _exposed_share(setting: Setting) -> Values:
    """Return the share of a data-parallel collective that overlap with computation cannot hide."""
    layout = setting.layout
    fit = setting.fit
    if layout.uses_fsdp:
        return fit.sharding_exposed  # FSDP always prefetches.
    # Hugging Face's Trainer runs DistributedDataParallel here, which always overlaps.
    if layout.recipe.overlap_gradients or layout.framework == "transformers":
        return fit.optimizer_exposed if layout.zero_stage else fit.gradients_exposed
    return _FULLY_EXPOSED


def _part_costs(
    setting: Setting, passes: Passes, state: State, kept: Values = 0.0, buffers: Values = 0.0
) -> PartCosts:
    """Return the costs of a part, whose data-parallel collectives overlap only with its own passes.

    `kept` is the part's bytes of activations per micro-batch, and `buffers` the bytes that it holds
    once.
    """
    layout = setting.layout
    share = _exposed_share(setting)
    forward_wait, backward_wait = _waits_per_micro_batch(layout, passes, state, share)
    sync_wait = _wait_per_iteration(layout, passes, state, share)

    # The safety margin on all times is 0 except for Megatron-FSDP, which few measurements support.
    scale = 1 + layout.margin
    return PartCosts(
        forward=scale * (passes.forward + forward_wait),
        backward=scale * (passes.backward + backward_wait),
        communication=scale * (passes.communication + forward_wait + backward_wait),
        sync=scale * sync_wait,
        update=scale * state.update,
        state=state.size,
        kept=kept,
        buffers=buffers,
        gradients=state.memory.gradients,
        optimizer=state.memory.optimizer,
    )


def _waits_per_micro_batch(
    layout: Layout, passes: Passes, state: State, exposed_share: Values
) -> tuple[Values, Values]:
    """Return how long each forward pass and each backward pass waits for collectives.

    The *cover* of a pass is its compute time, behind which a collective can hide. `groups.exposed`
    returns the delay that remains.
    """
    shards_weights_or_gradients = layout.uses_fsdp or layout.sharding == "gradients"
    if not shards_weights_or_gradients:
        return 0.0, 0.0

    forward_wait = groups.exposed(state.transfers.forward, passes.forward_cover, exposed_share)
    backward_wait = groups.exposed(state.transfers.backward, passes.backward_cover, exposed_share)
    return forward_wait, backward_wait


def _wait_per_iteration(
    layout: Layout, passes: Passes, state: State, exposed_share: Values
) -> Values:
    """Return the wait for the first forward pass's all-gather and the last backward's reduction."""
    # DeepSpeed runs these collectives between the passes.
    share = _FULLY_EXPOSED if layout.framework == "deepspeed" else exposed_share

    # An interleaved pipeline of p stages runs each chunk on p micro-batches in a row, and all these
    # passes give cover. Only two are counted, the least p, so that the costs do not depend on p.
    covering_passes = 1 + only_if(layout.interleave > 1, 1)
    gather_cover = covering_passes * passes.forward_cover
    gather_wait = groups.exposed(state.transfers.first_forward, gather_cover, share)

    # PyTorch's 1F1B starts to reduce only when the last backward pass has ended.
    reduces_after = layout.follows_torchtitan and layout.pipeline > 1 and layout.interleave == 1
    reduction_cover = 0.0 if reduces_after else covering_passes * passes.backward_cover
    reduction_wait = groups.exposed(state.transfers.last_backward, reduction_cover, share)
    return gather_wait + reduction_wait


def _embedding_costs(setting: Setting, state: State, all_reduce: Values) -> PartCosts:
    """Return the costs of the embedding, whose look-up is too short to hide any transfer."""
    passes = Passes(
        forward=all_reduce,
        backward=0.0,
        communication=all_reduce,
        forward_cover=0.0,
        backward_cover=0.0,
    )
    return _part_costs(setting, passes, state)


def output_parameters(model: Transformer, layout: Layout) -> Values:
    """Return the parameters of one GPU after the last layer, except whole prediction layers."""
    table = _table_parameters(model, layout)
    output_tables = 0 if model.tied else 1

    # The last stage of a pipeline has its own copy of the embedding if it needs one.
    needs_embedding = model.tied or bool(model.prediction_layers)
    tables = output_tables + only_if(needs_embedding & (layout.pipeline > 1), 1)
    return tables * table + _joining_parameters(model) / layout.tensor


def _joining_parameters(model: Transformer) -> int:
    """Return the parameters that join the last hidden state and the next tokens' embeddings."""
    return (model.prediction_layers or 0) * 2 * model.hidden**2


def _output_costs(
    setting: Setting, model: Transformer, state: State, all_reduce: Values, layer: PartCosts
) -> PartCosts:
    """Return the costs of the output layer, the loss, and the multi-token prediction layers.

    Each prediction layer costs as much as `layer`, and has a loss of its own. `all_reduce` is the
    seconds of one all-reduce of the hidden states in the tensor group.
    """
    layout = setting.layout
    predictions = model.prediction_layers or 0
    losses = 1 + predictions

    loss_forward, loss_backward = loss_seconds(setting, model.hidden, model.vocabulary)
    joining = product_seconds(setting, model.hidden, _joining_parameters(model))
    forward_compute = losses * loss_forward + joining
    backward_compute = losses * loss_backward + 2 * joining

    # TorchTitan's chunked loss waits for its collectives.
    _, output_unit = end_units(layout, is_tied=model.tied)
    overlaps = not is_in_chunked_loss(layout, output_unit)

    # Each prediction layer embeds its next tokens, with one all-reduce in the forward pass. Each
    # loss all-reduces the gradient of the hidden states in the backward pass.
    passes = Passes(
        forward=forward_compute + losses * setting.fit.batch_time + predictions * all_reduce,
        backward=backward_compute + losses * all_reduce,
        communication=(losses + predictions) * all_reduce,
        forward_cover=only_if(overlaps, forward_compute),
        backward_cover=only_if(overlaps, backward_compute),
    )

    logits = losses * logit_bytes(setting, model.vocabulary)
    buffers = _output_buffer_bytes(model, layout, logits)
    output = _part_costs(setting, passes, state, buffers=buffers)._replace(logits=logits)
    if not predictions:
        return output
    return PartCosts._make(
        of_output + predictions * of_layer
        for of_output, of_layer in zip(output, layer, strict=True)
    )


def _output_buffer_bytes(model: Transformer, layout: Layout, logits: Values) -> Values:
    """Return the bytes that the output layer holds once: its `logits`, and copies of its table."""
    table = _table_parameters(model, layout)

    # A 16-bit copy is Megatron-LM's buffer for the gradient, or ZeRO-3's gathered weights.
    has_16_bit_copy = layout.framework == "megatron" or layout.sharding == "parameters"
    buffers = logits + only_if(has_16_bit_copy, COMPUTED_BYTES * table)

    # A chunked loss sums the table's unsharded gradient over its chunks, in a further buffer.
    if not is_in_chunked_loss(layout, "output"):
        return buffers
    if accumulates_whole(layout):
        return buffers  # FSDP keeps unsharded gradients anyway, and they count as state.
    return buffers + layout.recipe.gradient_bytes * table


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
    if layout.framework == "megatron" and layout.recipe.reduction_queue:
        # Megatron-FSDP queues several buckets for reduction, and one may be the embedding's.
        unreduced = gradient_buckets(
            layout.zero_stage, layout.replicas, layer.trained, embedding.trained, is_tied=model.tied
        )
    else:
        unreduced = layer.trained  # The parameters of one layer.
    return gathered + layout.recipe.gradient_bytes * unreduced


def _sync_latency(setting: Setting, *, has_experts: bool) -> Values:
    """Return the latency of the last reduce-scatter and all-gather of an iteration."""
    if setting.layout.uses_fsdp:
        return 0.0  # The transfers of each part already include their latency.
    links = setting.links
    return 2 * (links.shard.latency + only_if(has_experts, links.expert_shard.latency))
