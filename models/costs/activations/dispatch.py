"""What the token dispatcher of a mixture-of-experts layer holds beside the saved activations.

The terms were traced in Megatron-Core 0.21 and TorchTitan 0.5 with the all-to-all dispatcher. They
also stand for DeepEP and HybridEP, which were not traced.
"""

import numpy as np

from planner.models.costs.activations.standard import expert_load
from planner.models.costs.activations.traced import PERMUTATION_BYTES
from planner.models.costs.layout import Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths

WIDE_COPY = 2
"""The size of a 32-bit copy, in 16-bit copies."""


def token_copy_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the peak bytes of the temporary copies of a layer's routed tokens."""
    layout = setting.layout
    if not widths.experts:
        return 0.0

    routed_elements = setting.gpu_tokens * widths.experts.per_token * widths.experts.token
    copy_bytes = ACTIVATION_BYTES * routed_elements
    if layout.follows_torchtitan:
        # The backward pass of the weighting holds the results and two products. It runs on the
        # tokens' own GPU, so an uneven load does not multiply them.
        return 3 * WIDE_COPY * copy_bytes
    if layout.framework == "megatron":
        return _copies_in_megatron(setting, widths) * copy_bytes
    return 0.0


def _copies_in_megatron(setting: Setting, widths: Widths) -> Values:
    """Return the peak of `MoELayer`, in 16-bit copies of the tokens that one GPU sends."""
    layout = setting.layout
    settings = widths.model.settings

    # Of the tokens that the experts compute with, it holds their results in two orders. An expert's
    # tensor group then reduces these in 32 bits, and each of its GPUs gets a part.
    reduction = WIDE_COPY * (1 + 1 / layout.expert_tensor)
    at_experts = 2 + only_if(layout.expert_tensor > 1, reduction)
    if settings and settings.feed_forward_bias:
        # The bias is added in 32 bits for each expert, and the sums are concatenated.
        at_experts = np.maximum(at_experts, 1 + 2 * WIDE_COPY)
    if layout.recipe.precision != "bf16":
        at_experts = at_experts + 1  # The saved input is then a quantised copy.

    # The tokens as they were sent and received stay alive until the experts return.
    received = only_if(layout.expert > 1, 1)
    return 1 + expert_load(layout, widths) * (received + layout.expert_tensor * at_experts)


def permutation_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the bytes of the last permutation, which Megatron's dispatcher keeps in each layer."""
    layout = setting.layout
    if not (widths.experts and layout.framework == "megatron"):
        return 0.0
    if layout.recompute != "full":
        return 0.0  # It is then among the saved activations.
    return PERMUTATION_BYTES * widths.experts.total * setting.gpu_tokens
