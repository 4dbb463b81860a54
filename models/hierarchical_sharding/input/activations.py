"""The activations of a micro-batch on one GPU, in each phase of its backward pass.

The tensors of a layer are counted by `models/costs`. A user's own loop around a `transformers`
model names no attention kernel, so this module adds what the library's default kernel saves.
"""

from typing import NamedTuple

from planner.models.costs.activations.backward import backward_bytes
from planner.models.costs.activations.eager import eager_bytes
from planner.models.costs.activations.indexer import indexer_bytes
from planner.models.costs.activations.layer import whole_layer
from planner.models.costs.activations.recomputation import kept_bytes
from planner.models.costs.activations.sdpa import window_bytes
from planner.models.costs.activations.traced import SMALL_TENSORS_SHARE
from planner.models.costs.loss import logit_bytes
from planner.models.costs.setting import Setting
from planner.models.costs.state.weights import MASTER_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths, widths_of
from planner.models.descriptions.transformer import Transformer

_FINAL_NORM_BYTES = 3 * MASTER_BYTES
"""Per hidden unit: the input of the last norm, its normalised copy and its output, at most."""


class Phases(NamedTuple):
    """Bytes of activations and their gradients."""

    peak: float
    after_loss: float
    """The most that is left once the loss has given the logits their gradient."""
    final_layer: float
    """In the layer that ends the backward pass, when all others have freed their activations."""


def activation_phases(model: Transformer, setting: Setting) -> Phases:
    """Return what all layers save for the backward pass, plus the peak of short-lived tensors.

    The short-lived tensors are the logits, and those of the layer that is being processed.
    """
    # `widths.kinds` has the distinct kinds of layer, and `widths.layers` each layer's index among
    # them.
    widths = widths_of(model)
    layers = [_layer_bytes(setting, kind) for kind in widths.kinds]
    saved = sum(layers[kind_index].saved for kind_index in widths.layers)
    workspace = max(layer.peak - layer.saved for layer in layers)
    logits = float(logit_bytes(setting, model.vocabulary, model.settings))

    # Other frameworks are modelled by the plain sum, not by the maximum over the phases.
    if not setting.layout.has_moving_peak:
        total = saved + workspace + logits
        return Phases(peak=total, after_loss=total, final_layer=total)

    tokens = setting.gpu_tokens
    masks = sum(_model_mask_bytes(setting, kind) for kind in widths.kinds)
    final_norm = _FINAL_NORM_BYTES * tokens * model.hidden
    logit_gradient = min(logits, ACTIVATION_BYTES * tokens * model.vocabulary)

    in_loss = saved + masks + final_norm + logits
    after_loss = saved + masks + max(workspace, final_norm + logit_gradient)
    final_layer = masks + max(layer.peak for layer in layers)
    phases = max(in_loss, after_loss), after_loss, final_layer
    return Phases._make((1 + SMALL_TENSORS_SHARE) * float(size) for size in phases)


class _LayerBytes(NamedTuple):
    """The activations that a layer saves, and their peak while the layer is processed."""

    saved: float
    peak: float


def _layer_bytes(setting: Setting, kind: Widths) -> _LayerBytes:
    """Return the activations of one layer of a kind."""
    whole = whole_layer(setting, kind)
    if not setting.layout.has_moving_peak:
        return _LayerBytes(float(kept_bytes(setting, kind, whole)), float(sum(whole)))

    whole = whole._replace(further=whole.further + window_bytes(setting, kind))
    saved = kept_bytes(setting, kind, whole)
    peak = backward_bytes(setting, kind, whole)
    if scores := indexer_bytes(setting, kind):  # They peak in the forward pass.
        peak = max(peak, saved + scores)
    return _LayerBytes(float(saved), float(peak))


def _model_mask_bytes(setting: Setting, kind: Widths) -> float:
    """Return the bytes of the mask that recomputation keeps as an input of a kind of layer."""
    if setting.layout.recompute != "full":
        return 0.0

    pairs = setting.group_tokens * setting.sequence
    if eager_bytes(setting, kind):
        return float(ACTIVATION_BYTES * pairs)
    return float(pairs) if window_bytes(setting, kind) else 0.0  # That of SDPA is Boolean.
