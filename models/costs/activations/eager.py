"""The memory of eager attention in `transformers` 5.27, which stores every score.

It runs if a job selects it, or names no kernel for a model that has no SDPA.
"""

from planner.models.costs.activations.sdpa import repeated_bytes, uses_efficient_kernel
from planner.models.costs.activations.standard import stream_bytes
from planner.models.costs.layout import Values
from planner.models.costs.setting import Setting
from planner.models.costs.state.weights import MASTER_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Attention, Widths

SOFTMAX_TENSORS = 3
"""The backward pass of a softmax holds its result and two gradients."""


def eager_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the bytes of the saved scores and the repeated heads; 0 for another kernel."""
    attention, recipe = widths.attention, setting.layout.recipe
    if attention is None or recipe.flash_attention or uses_efficient_kernel(recipe, widths.model):
        return 0.0

    per_score = _saved_by_softmax(setting, attention)
    if widths.model.settings and widths.model.settings.attention_soft_cap:
        per_score += ACTIVATION_BYTES  # The cap saves its hyperbolic tangent.
    scores = attention.heads * setting.sequence * setting.group_tokens
    return per_score * scores + repeated_bytes(setting, attention)


def softmax_growth(setting: Setting, attention: Attention) -> float:
    """Return the bytes per score that the softmax's backward pass holds beyond the saved ones."""
    peak = SOFTMAX_TENSORS * _softmax_format(setting, attention)
    return peak - _saved_by_softmax(setting, attention)


def _softmax_format(setting: Setting, attention: Attention) -> float:
    """Return the bytes of an element of the softmax. Sinks give it the format of the weights."""
    return stream_bytes(setting) if attention.has_sinks else MASTER_BYTES


def _saved_by_softmax(setting: Setting, attention: Attention) -> float:
    """Return the bytes per score of the softmax's result, and of its copy in 16 bits."""
    if _softmax_format(setting, attention) == ACTIVATION_BYTES:
        return ACTIVATION_BYTES
    return MASTER_BYTES + ACTIVATION_BYTES
