"""Per-layer time and memory for one micro-batch on one GPU, measured or from cost model 1."""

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
    """One entry per layer; the embedding counts to the first, the loss to the last."""

    forward: FloatArray
    backward: FloatArray
    """With recomputation."""
    window: FloatArray
    """The backward pass without recomputation, with which gradient reduction can overlap."""
    collectives: FloatArray
    """The part of forward and backward that the tensor group communicates."""
    update: FloatArray
    parameters: FloatArray
    kept: FloatArray
    """Activation bytes per micro-batch in flight."""
    logits: FloatArray
    """Bytes that are held once."""
    output: FloatArray
    workspace: float
    """Bytes of every stage: buffers, and the layer that is being recomputed."""
    tied: float
    """Parameters that a stage saves if it has both ends of the model."""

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
    """Return the FLOP of a sample without recomputation, as MFU counts them."""
    shape = shape_of(model)
    flop = layer_flop(shape, model.sequence)
    layer = flop.products + 2 * flop.core  # MFU also counts the masked half of the scores.
    output_layer = 2 * shape.embedding_parameters
    return float(3 * model.sequence * (model.layers * layer + output_layer))


def predicted_costs(
    model: Model, layout: Layout, device: Device, ring: tuple[float, float]
) -> LayerCosts:
    """Return the costs under cost model 1; `ring` is s and s/B of a TP all-gather."""
    shape = shape_of(model)
    sequence = model.sequence
    output = output_bytes(shape, layout, sequence)
    latency, per_byte = ring
    all_reduce = 0.0
    if layout.tensor > 1:
        all_reduce = device.fit.collective_time + 2 * (latency + per_byte * output)
    layer = layer_seconds(shape, layout, sequence, device, all_reduce)
    loss = loss_seconds(shape, layout, sequence, device)
    embedding = shape.embedding_parameters / layout.tensor

    def row(per_layer: float, first: float = 0.0, last: float = 0.0) -> FloatArray:
        values = np.full(model.layers, per_layer)
        values[0] += first
        values[-1] += last
        return values

    parameters = row(shape.layer_parameters / layout.tensor, embedding, embedding)
    return LayerCosts(
        forward=row(layer.forward, all_reduce, loss.forward),
        backward=row(layer.backward + layer.recomputation, last=loss.backward + all_reduce),
        window=row(layer.backward, last=loss.backward + all_reduce),
        collectives=row(
            (6 if layout.recompute == "full" else 4) * all_reduce, all_reduce, all_reduce
        ),
        update=update_seconds(parameters, device),
        parameters=parameters,
        kept=row(activation_bytes(shape, layout, sequence)),
        logits=row(0.0, last=logit_bytes(shape, layout, sequence)),
        output=row(output),
        workspace=workspace_bytes(shape, layout, sequence),
        tied=embedding if model.tied else 0.0,
    )


def measured_costs(profile: Profile, recompute: Recompute) -> LayerCosts:
    """Return the costs of profiled layers; a recomputed one keeps no more than its output."""
    rows = [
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
    forward, backward, update, parameters, activations, output = np.repeat(rows, counts, axis=0).T
    kept = activations if recompute == "none" else np.minimum(activations, output)
    total = backward if recompute == "none" else backward + forward
    zero, workspace = np.zeros_like(forward), float((activations - kept).max())
    return LayerCosts(
        forward, total, backward, zero, update, parameters, kept, zero, output, workspace, 0.0
    )
