"""What each part of any transformer costs one GPU in any layout; `parts` says what is returned.

The degrees `tensor`, `data`, `context`, `expert`, `expert_tensor` and `shard_group`, the
`micro_batch` and the rings may be arrays. Costs depend on `pipeline` and `interleave` only through
whether they exceed 1, and on `micro_batches` only without a pipeline.
"""

import functools

import numpy as np

from planner.models.costs import groups
from planner.models.costs.activations import kept_bytes, logit_bytes, whole_layer
from planner.models.costs.adapters import trained_copies
from planner.models.costs.compute import Device
from planner.models.costs.kernels import loss_seconds, muon_seconds, product_seconds
from planner.models.costs.layout import Layout, Values
from planner.models.costs.parts import Links, ModelCosts, PartCosts
from planner.models.costs.passes import Passes, layer_passes
from planner.models.costs.peak import Step
from planner.models.costs.samples import timed_length
from planner.models.costs.schedule import accumulates_whole, end_units, is_in_chunked_loss
from planner.models.costs.setting import Setting, constants_of
from planner.models.costs.state import COMPUTED_BYTES, State, gradient_buckets, state_of
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.hardware import Calibration
from planner.models.descriptions.transformer import Transformer

OUTSIDE_ALLOCATOR = 1.5 * 2**30
"""Bytes of a GPU that PyTorch cannot reserve: about 0.5 GiB of the driver (it reports 44.5 GiB of
a 45 GiB L40S), and an assumed 1 GiB of the CUDA context and NCCL."""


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
    per_parameter = 4 if frozen else 6

    def layer(widths: Widths) -> float:
        core = 0.0
        if attention := widths.attention:
            unmasked = min(attention.window or sequence, sequence)
            core = attention.flop_per_key * (attention.seen(sequence) if causal else unmasked)
        return per_parameter * widths.passed_parameters + 3 * core

    widths = widths_of(model)
    by_kind = [layer(kind) for kind in widths.kinds]
    layers = sum(by_kind[kind] for kind in widths.layers)
    output = per_parameter * model.vocabulary * model.hidden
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
    """Return the costs of the parts of a model for samples of at most `sequence` tokens."""
    recipe = layout.recipe
    longest = _uniform_costs(model, Setting.of(sequence, layout, device, links))
    if not (recipe.mean_sequence or recipe.preference == "dpo"):
        return longest
    length = timed_length(layout, sequence)
    timed = _uniform_costs(model, Setting.of(length, layout, device, links)).parts
    if recipe.preference == "dpo":
        plain = layout.with_recipe(adapter=None, master_weights=False)
        reference = _uniform_costs(model, Setting.of(length, plain, device, links)).parts
        # Without its adapters, a quantised model would be priced with 16-bit all-gathers.
        timed = [
            own._replace(forward=own.forward + np.minimum(own.forward, other.forward))
            for own, other in zip(timed, reference, strict=True)
        ]
    *layers, embedding, output = (
        part._replace(kept=full.kept, buffers=full.buffers, logits=full.logits)
        for part, full in zip(timed, longest.parts, strict=True)
    )
    return longest._replace(layers=tuple(layers), embedding=embedding, output=output)


def _uniform_costs(model: Transformer, setting: Setting) -> ModelCosts:
    """Return the costs of training on sequences of one length."""
    layout = setting.layout
    widths = widths_of(model)
    first, last = end_units(layout, is_tied=model.tied)
    table = model.vocabulary * model.hidden / layout.tensor
    first_copy, last_copy = trained_copies(model, layout.recipe)
    embedding = state_of(setting, table, unit=first, adapters=first_copy)
    output = state_of(setting, output_parameters(model, layout), unit=last, adapters=last_copy)
    layers = []
    states = []
    workspaces = []
    for kind in widths.kinds:
        routed = setting.routed_parameters(kind) if kind.experts else None
        adapters = setting.adapter_parameters(kind)
        state = state_of(setting, setting.dense_parameters(kind), routed, adapters=adapters)
        state = state._replace(update=state.update + muon_seconds(setting, kind))
        states.append(state)
        whole = whole_layer(setting, kind)
        kept = kept_bytes(setting, kind, whole)
        layers.append(_part(setting, layer_passes(setting, kind), state, kept=kept))
        recomputed = np.maximum(sum(whole) - kept, 0.0)
        workspaces.append(recomputed + _buffers(setting, model, kind, state, embedding))
    all_reduce = groups.tensor_seconds(setting, model.hidden)
    costs = ModelCosts(
        layers=tuple(layers),
        embedding=_embedding(setting, embedding, all_reduce),
        output=_output(setting, model, output, all_reduce, layers[widths.prediction_kind]),
        workspace=functools.reduce(np.maximum, workspaces),
        sync_latency=_sync_latency(setting, has_experts=any(x.experts for x in widths.kinds)),
        handoff=(layout.pipeline > 1) * setting.fit.handoff_time,
        sent=ACTIVATION_BYTES * setting.group_tokens * model.hidden,
    )
    if not layout.has_moving_peak:
        return costs
    parts = [*(layers[kind] for kind in widths.layers), costs.embedding, costs.output]
    kept = sum(part.kept for part in parts)
    peak, moment = Step(setting, model, [*states, embedding, output], kept).peak()
    summed = kept + sum(part.state + part.buffers for part in parts)
    return costs._replace(peak=peak, peak_moment=moment, workspace=sum(peak) - summed)


def _part(
    setting: Setting, passes: Passes, state: State, kept: Values = 0.0, buffers: Values = 0.0
) -> PartCosts:
    """Return the costs of a part, with as much of its transfers hidden as its own passes cover."""
    layout = setting.layout
    transfers = state.transfers
    fit = setting.fit
    share = 1.0
    if layout.uses_fsdp:
        share = fit.sharding_exposed  # FSDP always prefetches.
    elif layout.recipe.overlap_gradients or layout.framework == "transformers":
        share = fit.optimizer_exposed if layout.zero_stage else fit.gradients_exposed
    forward_wait = backward_wait = 0.0
    if layout.uses_fsdp or layout.sharding == "gradients":
        forward_wait = groups.exposed(transfers.forward, passes.forward_cover, share)
        backward_wait = groups.exposed(transfers.backward, passes.backward_cover, share)
    if layout.framework == "deepspeed":
        share = 1.0  # What it sends once per step, it sends between the passes.
    # An interleaved stage runs a chunk on as many micro-batches as there are stages: two at least.
    repeats = 1 + (layout.interleave > 1)
    first_wait = groups.exposed(transfers.first_forward, repeats * passes.forward_cover, share)
    # PyTorch's 1F1B starts to reduce only when the last backward pass has ended.
    reduces_after = layout.follows_torchtitan and layout.pipeline > 1 and layout.interleave == 1
    last_cover = 0.0 if reduces_after else repeats * passes.backward_cover
    last_wait = groups.exposed(transfers.last_backward, last_cover, share)
    scale = 1 + layout.margin
    return PartCosts(
        forward=scale * (passes.forward + forward_wait),
        backward=scale * (passes.backward + backward_wait),
        communication=scale * (passes.communication + forward_wait + backward_wait),
        sync=scale * (first_wait + last_wait),
        update=scale * state.update,
        state=state.size,
        kept=kept,
        buffers=buffers,
        gradients=state.memory.gradients,
        optimizer=state.memory.optimizer,
    )


def _embedding(setting: Setting, state: State, all_reduce: Values) -> PartCosts:
    """Return the costs of the embedding, whose look-up covers no transfer."""
    passes = Passes(all_reduce, 0.0, all_reduce, forward_cover=0.0, backward_cover=0.0)
    return _part(setting, passes, state)


def output_parameters(model: Transformer, layout: Layout) -> Values:
    """Return the parameters of one GPU in the output layer and in what joins prediction layers."""
    table = model.vocabulary * model.hidden / layout.tensor
    is_apart = layout.pipeline > 1
    needs_embedding = model.tied or bool(model.prediction_layers)
    tables = (not model.tied) + needs_embedding * is_apart
    return tables * table + _joining_parameters(model) / layout.tensor


def _joining_parameters(model: Transformer) -> int:
    """Return the parameters that join the last hidden state and the next tokens' embeddings."""
    return (model.prediction_layers or 0) * 2 * model.hidden**2


def _output(
    setting: Setting, model: Transformer, state: State, all_reduce: Values, layer: PartCosts
) -> PartCosts:
    """Return the costs of the output layer, the loss, and prediction layers like `layer`."""
    fit = setting.fit
    layout = setting.layout
    predictions = model.prediction_layers or 0
    losses = 1 + predictions
    loss_forward, loss_backward = loss_seconds(setting, model.hidden, model.vocabulary)
    joining = product_seconds(setting, model.hidden, _joining_parameters(model))
    compute = losses * loss_forward + joining
    backward = losses * loss_backward + 2 * joining
    _, unit = end_units(layout, is_tied=model.tied)
    # The chunked loss waits for its collectives.
    overlaps = not is_in_chunked_loss(layout, unit)
    passes = Passes(
        forward=compute + losses * fit.batch_time + predictions * all_reduce,
        backward=backward + losses * all_reduce,
        communication=(losses + predictions) * all_reduce,
        forward_cover=overlaps * compute,
        backward_cover=overlaps * backward,
    )
    table = model.vocabulary * model.hidden / layout.tensor
    logits = losses * logit_bytes(setting, model.vocabulary)
    has_buffer = layout.framework == "megatron" or layout.sharding == "parameters"
    buffers = logits + has_buffer * COMPUTED_BYTES * table
    if is_in_chunked_loss(layout, "output") and not accumulates_whole(layout):
        buffers = buffers + layout.recipe.gradient_bytes * table  # Summed over the chunks.
    own = _part(setting, passes, state, buffers=buffers)._replace(logits=logits)
    if not predictions:
        return own
    return PartCosts._make(x + predictions * y for x, y in zip(own, layer, strict=True))


def _buffers(
    setting: Setting, model: Transformer, widths: Widths, state: State, table: State
) -> Values:
    """Return the bytes of FSDP's gathered layers and buckets, or of Megatron's gradient buffer."""
    layout = setting.layout
    dense = setting.dense_parameters(widths)
    if not layout.uses_fsdp:
        return (layout.framework == "megatron") * COMPUTED_BYTES * dense
    this_and_next = (layout.sharding == "parameters") * 2 * state.gathered
    unreduced = state.trained
    if layout.framework == "megatron" and layout.recipe.reduction_queue:
        stage, replicas = layout.zero_stage, layout.replicas
        unreduced = gradient_buckets(stage, replicas, unreduced, table.trained, is_tied=model.tied)
    return this_and_next + layout.recipe.gradient_bytes * unreduced


def _sync_latency(setting: Setting, *, has_experts: bool) -> Values:
    """Return the latency of the last reduce-scatter and all-gather of an iteration."""
    if setting.layout.uses_fsdp:
        return 0.0  # Each part has paid for its own.
    links = setting.links
    return 2 * (links.shard.latency + has_experts * links.expert_shard.latency)
