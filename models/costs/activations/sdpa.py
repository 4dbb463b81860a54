"""The memory of PyTorch's memory-efficient attention (SDPA), which `transformers` runs on old GPUs.

The kernel stores no scores. For packed or padded samples, `transformers` 5.27 passes it a dense
mask, and repeats grouped keys and values for every query head (`integrations/sdpa_attention.py`).

A model that names no kernel also runs SDPA on new GPUs. There it takes this path only in layers
with a window, which SDPA's FlashAttention lacks.
"""

from planner.models.costs.layout import Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Attention, Widths
from planner.models.descriptions.job import Recipe
from planner.models.descriptions.transformer import Transformer

_HEAD_ALIGNMENT = 8
"""In 16 bits, the kernel needs a head size that is a multiple of this."""

NEEDS_NEW_PYTORCH = "Before PyTorch 2.14, SDPA can exceed the predicted memory with grouped heads"


def supports_sdpa(model: Transformer) -> bool:
    """Return whether a model has neither attention sinks nor a soft cap, which SDPA lacks."""
    settings = model.settings
    return settings is None or not (settings.attention_sinks or settings.attention_soft_cap)


def uses_efficient_kernel(recipe: Recipe, model: Transformer) -> bool:
    """Return whether a job's attention runs in the memory-efficient kernel."""
    if not recipe.efficient_attention or recipe.flash_attention or not recipe.uses_trainer:
        return False
    return supports_sdpa(model) and model.effective_head_size % _HEAD_ALIGNMENT == 0


def needs_new_pytorch(recipe: Recipe, model: Transformer) -> bool:
    """Return whether PyTorch before 2.14 may fall back to a kernel that stores the scores."""
    # A batch without a mask keeps its heads grouped, which the older efficient kernel rejects.
    has_grouped_heads = model.effective_key_value_heads < model.heads
    return has_grouped_heads and uses_efficient_kernel(recipe, model)


def sdpa_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the bytes that a layer keeps beyond those of FlashAttention."""
    attention = widths.attention
    if attention is None or not uses_efficient_kernel(setting.layout.recipe, widths.model):
        return 0.0
    return _masked_bytes(setting, attention)


def window_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the same for SDPA in place of FlashAttention, if no sample is padded or packed."""
    attention, recipe = widths.attention, setting.layout.recipe
    runs_flash_in_sdpa = recipe.flash_attention and recipe.efficient_attention
    if attention is None or not attention.window or not runs_flash_in_sdpa:
        return 0.0
    return only_if(setting.sequence >= attention.window, _masked_bytes(setting, attention))


def _masked_bytes(setting: Setting, attention: Attention) -> Values:
    """Return the bytes that a mask adds to a layer, which converts it to an additive one."""
    mask = ACTIVATION_BYTES * setting.group_tokens * setting.sequence
    return mask + repeated_bytes(setting, attention)


def repeated_bytes(setting: Setting, attention: Attention) -> Values:
    """Return the bytes by which repeated keys and values exceed the grouped ones."""
    # Repeated for every head, keys are as wide as the queries, and values as wide as the output.
    repeated_width = attention.queries + attention.output
    added_width = repeated_width - attention.keys_and_values
    return ACTIVATION_BYTES * setting.group_tokens * added_width


def shared_mask_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the bytes of the Boolean mask, which recomputation keeps as an input of all layers."""
    layout = setting.layout
    if layout.recompute != "full" or not uses_efficient_kernel(layout.recipe, widths.model):
        return 0.0
    return setting.group_tokens * setting.sequence  # One byte for each pair of tokens.
