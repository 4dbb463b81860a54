"""Per-layer time and memory for one micro-batch on one GPU, measured or from cost model 1.

`measured_costs` reads them from a user's profile. `predicted_costs` computes them by cost model 1,
the analytical model of a dense transformer under tensor parallelism (TP). Both give arrays with one
entry per layer, which a pipeline stage adds up over its own layers.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.costs.compute import (
    Device,
    layer_flop,
    layer_seconds,
    loss_seconds,
    update_seconds,
)
from planner.models.costs.layout import Layout
from planner.models.costs.memory import activation_bytes, logit_bytes, output_bytes, workspace_bytes
from planner.models.costs.tensors import shape_of
from planner.models.heterogeneous_training.input.fields import Model, Profile, Recompute


class LayerCosts(NamedTuple):
    """The costs of each layer; the embedding counts to the first layer, the loss to the last."""

    forward: FloatArray
    """Seconds of the forward pass."""
    backward: FloatArray
    """Seconds of the backward pass, with any recomputation."""
    window: FloatArray
    """Seconds of the backward pass without recomputation, which gradient reduction can overlap."""
    collectives: FloatArray
    """The seconds of `forward` and `backward` in which the TP group communicates."""
    update: FloatArray
    """Seconds of the optimizer step, without sharding."""
    parameters: FloatArray
    """The number of parameters on the GPU."""
    kept: FloatArray
    """Bytes of activations that are kept for the backward pass, per micro-batch in flight."""
    logits: FloatArray
    """Bytes of the logits, which are held once, however many micro-batches are in flight."""
    output: FloatArray
    """Bytes that the TP group passes to the next layer."""
    workspace: float
    """Bytes that every stage needs for buffers, and for the layer that is being recomputed."""
    tied: float
    """The parameters that the embedding shares with the output layer, or 0. `parameters` counts
    them at both ends of the model, so a stage that has both ends must subtract them."""

    def at_speed(self, speed: float) -> "LayerCosts":
        """Return the costs on a GPU that is `speed` times as fast."""
        times = "forward", "backward", "window", "collectives", "update"
        return self._replace(**{name: getattr(self, name) / speed for name in times})


def worst_case(members: Sequence[LayerCosts]) -> LayerCosts:
    """Return the element-wise maximum, for a stage whose replicas are on different clusters."""
    if len(members) == 1:
        return members[0]
    return LayerCosts._make(np.max(values, axis=0) for values in zip(*members, strict=True))


def model_flops(model: Model) -> float:
    """Return the FLOP of a sample, as model FLOP utilisation (MFU) counts them.

    That is three times the forward pass: the backward pass counts twice, and recomputation not at
    all.
    """
    shape = shape_of(model)
    flop = layer_flop(shape, model.sequence)
    # The counts are per token. `products` is the FLOP of the multiplications by weights, and `core`
    # that of the half of attention which the causal mask leaves. MFU also counts the masked half.
    layer = flop.products + 2 * flop.core
    output_layer = 2 * shape.embedding_parameters  # A multiplication and an addition per weight.
    return float(3 * model.sequence * (model.layers * layer + output_layer))


def predicted_costs(
    model: Model, layout: Layout, device: Device, ring: tuple[float, float]
) -> LayerCosts:
    """Return the costs under cost model 1.

    `layout.tensor` is the TP degree. `ring` is the latency and the seconds per byte of an
    all-gather within the TP group.
    """
    shape = shape_of(model)
    sequence = model.sequence
    output = output_bytes(shape, layout, sequence)

    # An all-reduce of a layer's output takes a fitted start-up time and two passes round the ring.
    latency, per_byte = ring
    all_reduce = 0.0
    if layout.tensor > 1:
        all_reduce = device.fit.collective_time + 2 * (latency + per_byte * output)

    # A layer has two all-reduces in each pass, and full recomputation repeats the forward pass.
    # The embedding adds one to the forward pass, and the loss one to the backward pass.
    all_reduces_per_layer = 6 if layout.recompute == "full" else 4
    layer = layer_seconds(shape, layout, sequence, device, all_reduce)
    loss = loss_seconds(shape, layout, sequence, device)
    embedding = shape.embedding_parameters / layout.tensor

    def per_layer(value: float, first: float = 0.0, last: float = 0.0) -> FloatArray:
        """Return `value` for every layer, plus `first` and `last` at the ends of the model."""
        values = np.full(model.layers, value)
        values[0] += first
        values[-1] += last
        return values

    # The output layer has a matrix of the same size as the embedding.
    parameters = per_layer(shape.layer_parameters / layout.tensor, first=embedding, last=embedding)
    return LayerCosts(
        forward=per_layer(layer.forward, first=all_reduce, last=loss.forward),
        backward=per_layer(layer.backward + layer.recomputation, last=loss.backward + all_reduce),
        window=per_layer(layer.backward, last=loss.backward + all_reduce),
        collectives=per_layer(
            all_reduces_per_layer * all_reduce, first=all_reduce, last=all_reduce
        ),
        update=update_seconds(parameters, device),
        parameters=parameters,
        kept=per_layer(activation_bytes(shape, layout, sequence)),
        logits=per_layer(0.0, last=logit_bytes(shape, layout, sequence)),
        output=per_layer(output),
        workspace=workspace_bytes(shape, layout, sequence),
        tied=embedding if model.tied else 0.0,
    )


def measured_costs(profile: Profile, recompute: Recompute) -> LayerCosts:
    """Return the costs of profiled layers; their TP communication is part of the passes."""
    # An entry of the profile stands for `count` identical layers.
    entries = [
        (
            layer.forward,
            layer.backward,
            layer.update,
            layer.parameters,
            layer.activations,
            layer.output,
        )
        for layer in profile.layers
    ]
    counts = [layer.count for layer in profile.layers]
    layers = np.repeat(entries, counts, axis=0)
    forward, backward, update, parameters, activations, output = layers.T

    if recompute == "none":
        kept_activations = activations
        whole_backward = backward
    else:
        # A recomputed layer keeps no more than its output, and repeats its forward pass.
        kept_activations = np.minimum(activations, output)
        whole_backward = backward + forward

    zeros = np.zeros_like(forward)  # For the costs that a profile does not give separately.
    return LayerCosts(
        forward=forward,
        backward=whole_backward,
        window=backward,
        collectives=zeros,
        update=update,
        parameters=parameters,
        kept=kept_activations,
        logits=zeros,
        output=output,
        # The layer that is being recomputed holds the activations that it did not keep.
        workspace=float((activations - kept_activations).max()),
        tied=0.0,
    )
