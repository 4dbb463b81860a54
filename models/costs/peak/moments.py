"""Peak memory of fine-tuning on a GPU that runs the whole model: the maximum over a training step.

Autograd frees activations while it allocates gradients, so memory changes linearly along the layers
and can peak only at a few moments: in the loss, at an end of the forward or backward pass, in the
optimizer step, or while the model is loaded. `peak_memory` lists the bytes at each of these moments
and takes the largest total. The buffers are those of PyTorch 2.13 under Hugging Face's Trainer;
`tests/peers/test_trainer_memory.py` measures them.

A `Memory` is a tuple of bytes by use, such as weights and activations.

Known underestimates: with offloading, users report more than is predicted (LlamaFactory issue 5977,
and PEFT's FSDP guide). Reducing gradients in 32 bits needs up to 8 % more memory in small models.
"""

import numpy as np

from planner.models.costs.layout import Values, only_if
from planner.models.costs.parts import Memory, Moment
from planner.models.costs.peak.layers import at_embedding, in_layer
from planner.models.costs.peak.loss import at_loss
from planner.models.costs.peak.step import TrainingStep
from planner.models.costs.peak.zero import ZeroBuffers, layer_tensors
from planner.models.costs.state.weights import COMPUTED_BYTES, MASTER_BYTES

Moments = list[tuple[Moment, Memory]]


def peak_memory(step: TrainingStep) -> tuple[Memory, Moment]:
    """Return the memory at the fullest moment, and that moment; arrays for many layouts."""
    names, memories = zip(*_moments(step), strict=True)

    # For each layout, select every field from the moment with the largest total.
    totals = np.broadcast_arrays(*(sum(memory) for memory in memories))
    fullest = np.argmax(totals, axis=0)
    peak = Memory._make(np.choose(fullest, sizes) for sizes in zip(*memories, strict=True))
    return peak, np.array(names, dtype=object)[fullest]


def _moments(step: TrainingStep) -> Moments:
    """Return each moment at which memory can peak, with all that the GPU holds then."""
    # The state is the GPU's weights, gradients and optimizer state.
    other_models = _encoder_bytes(step) + _reference_bytes(step)
    state = step.state._replace(weights=step.state.weights + other_models)
    if step.layout.framework == "deepspeed":
        in_passes, update = _under_deepspeed(step, state)
    else:
        in_passes, update = _under_pytorch(step, state)

    # The terms of the passes come on top of the state that stays throughout both.
    resident = Memory(weights=state.weights, optimizer=state.optimizer)
    moments: Moments = [(name, Memory.total([resident, memory])) for name, memory in in_passes]
    moments.append(("update", _with_buffers(update, _optimizer_copy(step))))

    if step.layout.uses_trainer_fsdp:
        moments.append(("loading", Memory(weights=_loaded_bytes(step))))
    return moments


def _loaded_bytes(step: TrainingStep) -> Values:
    """Return the bytes of the weights that a GPU holds before FSDP shards them."""
    recipe = step.layout.recipe
    if recipe.is_quantised:  # The whole model is quantised before it is sharded.
        return 0.0 if recipe.sharded_loading else step.unsharded_weights
    if not recipe.gpu_loading:
        return 0.0

    widening = (MASTER_BYTES - COMPUTED_BYTES) * step.trained_parameters
    return step.unsharded_weights + only_if(recipe.gpu_loading == "fp32", widening)


def _encoder_bytes(step: TrainingStep) -> Values:
    """Return the bytes of a vision encoder; Trainer loads the checkpoint's even for text."""
    layout, state = step.layout, step.state
    if layout.recipe.frozen_encoder:
        return COMPUTED_BYTES * layout.recipe.frozen_encoder

    parameters = step.model.vision_encoder
    if not (parameters and layout.recipe.uses_trainer):
        return 0.0
    if layout.recipe.adapter:
        return COMPUTED_BYTES * parameters

    # Text gives the encoder no gradients, and so PyTorch's optimizer no state. Flat buffers cover
    # it nevertheless: all state in DeepSpeed and FSDP1, and the buckets of DDP.
    share = parameters / step.trained_parameters
    if layout.framework == "deepspeed" or layout.uses_fsdp1:
        return share * sum(state)
    return share * (state.weights + _ddp_buckets(step))


def _ddp_buckets(step: TrainingStep) -> Values:
    """Return the buckets of DistributedDataParallel, which are a second copy of the gradients."""
    has_buckets = (step.layout.sharding == "none") & (step.layout.replicas > 1)
    return only_if(has_buckets, step.state.gradients)


def _reference_bytes(step: TrainingStep) -> Values:
    """Return the bytes of a separate reference model; 0 without one.

    Direct preference optimisation (DPO) compares the trained model with a frozen reference model.
    """
    layout = step.layout

    # A weight of the reference model has `autograd_bytes`, and FSDP divides it among the shards.
    per_parameter = step.autograd_bytes / (layout.shards if layout.uses_fsdp else 1)
    if layout.uses_trainer_fsdp and step.is_zero2:
        # Under ZeRO-2, gathered 16-bit weights (`COMPUTED_BYTES` each) stay until the backward
        # pass. The reference model has no backward pass that would free them.
        per_parameter = per_parameter + COMPUTED_BYTES
    return per_parameter * step.reference_parameters


def _under_pytorch(step: TrainingStep, state: Memory) -> tuple[Moments, Memory]:
    """Return the terms of the passes under DDP or FSDP, and all memory of the update."""
    in_passes: Moments = [("loss", memory) for memory in at_loss(step)]
    for widths, layer in zip(step.widths.kinds, step.layer_states, strict=True):
        in_passes += in_layer(step, widths, layer)  # Each distinct kind of layer is taken once.
    in_passes.append(("backward", at_embedding(step)))

    buckets = _ddp_buckets(step)
    in_passes = [(name, _with_buffers(memory, buckets)) for name, memory in in_passes]
    return in_passes, state._replace(buffers=buckets)


def _under_deepspeed(step: TrainingStep, state: Memory) -> tuple[Moments, Memory]:
    """Return the terms of the passes under DeepSpeed, and all memory of the update."""
    zero = ZeroBuffers(step)
    in_forward = zero.in_forward()
    in_passes: Moments = [("loss", _with_buffers(memory, in_forward)) for memory in at_loss(step)]

    for widths, layer in zip(step.widths.kinds, step.layer_states, strict=True):
        in_backward = zero.in_backward(max(layer_tensors(step, widths), default=0.0))
        for name, memory in in_layer(step, widths, layer):
            buffers = in_backward if name == "backward" else in_forward
            in_passes.append((name, _with_buffers(memory, buffers)))

    # The head's gradient is reduced while all activations exist, and the embedding's after them.
    for table, activations in (step.head, step.all_kept), (step.embedding, 0.0):
        reduction = Memory(
            gradients=step.gradient_bytes(computed=0.0),
            activations=activations,
            buffers=step.autograd_bytes * table.trained + zero.in_backward(table.trained),
        )
        in_passes.append(("backward", reduction))
    in_passes.append(("backward", _with_buffers(at_embedding(step), zero.in_backward(0.0))))

    resident = zero.resident()
    in_passes = [(name, _with_buffers(memory, resident)) for name, memory in in_passes]
    return in_passes, zero.at_update(state)


def _with_buffers(memory: Memory, further: Values) -> Memory:
    return memory._replace(buffers=memory.buffers + further)


def _optimizer_copy(step: TrainingStep) -> Values:
    """Return the bytes of the temporary copy that PyTorch's `foreach` version of AdamW makes."""
    layout = step.layout
    recipe = layout.recipe

    # The number of parameters that this GPU updates; none if the optimizer is offloaded.
    updated_on_gpu = only_if(
        recipe.offload == "none", step.trained_parameters / layout.optimizer_shards
    )

    # It copies one of the two state tensors, which has at most 32 bits per updated parameter.
    is_foreach = recipe.optimizer == "adamw" and not recipe.fused_optimizer
    one_tensor = np.minimum(step.state.optimizer / 2, MASTER_BYTES * updated_on_gpu)
    return only_if(is_foreach, one_tensor)
