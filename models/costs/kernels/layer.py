"""Compute time of one GPU in the forward and backward pass of a layer, by kind of kernel.

A matrix product takes its FLOP divided by a calibrated share of the GPU's peak. Every other kernel
takes its memory traffic divided by the memory bandwidth. The backward pass takes twice as long as
the forward pass, except that a frozen matrix needs no weight gradient. `layer_kernels` is the main
function.
"""

from typing import NamedTuple

from planner.models.costs.kernels.experts import (
    expert_inner_seconds,
    expert_product_seconds,
    experts_per_token,
    routing_seconds,
)
from planner.models.costs.kernels.host import USUAL_NORMS
from planner.models.costs.kernels.lora import adapter_gradient_seconds, adapter_seconds
from planner.models.costs.kernels.rates import (
    conversion_bytes,
    matrix_rate,
    product_seconds,
    traffic_per_inner_element,
)
from planner.models.costs.layout import Values
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Attention, Widths

# "Eager" kernels are PyTorch's unfused ones. These shares are counted from transformers 5.27.
EAGER_ROTARY_SHARE = 1 / 2
"""Share of `eager_bytes` per element of the rotary embedding, which stays in 16 bits."""
EAGER_GATE_SHARE = 1 / 8
"""Share of `eager_bytes` per element of SwiGLU, which writes and reads one more tensor."""


class Kernels(NamedTuple):
    """Seconds of the GPU in the forward pass of a layer."""

    products: Values
    """Matrix products with the dense weights, which are all but those of routed experts."""
    core: Values
    """The core of attention, softmax(Q K^T) V."""
    norms: Values
    """Norms, residual additions and dropout."""
    inner: Values
    """Rotary embedding, activation function and casts between the dense matrices."""
    experts: Values
    """Products with the routed experts."""
    expert_inner: Values
    """Activation function and casts inside the routed experts."""
    routing: Values
    """Choosing experts, sorting tokens for them, and adding up their results."""
    adapters: Values
    """Products, dropout, casts and sums of the LoRA adapters."""
    fixed: Values
    """Overhead that does not depend on the number of tokens."""

    @property
    def total(self) -> Values:
        """The seconds of all kernels together."""
        return sum(self)


def layer_kernels(setting: Setting, widths: Widths) -> Kernels:
    """Return the seconds of one GPU in the forward pass of a layer."""
    fit = setting.fit
    bandwidth = setting.device.memory_bandwidth

    # `token_bytes` (traffic per token and hidden unit) and `kernel_time` (fixed seconds) are
    # calibrated for a layer with `USUAL_NORMS` norms, so both scale with this layer's norms.
    norm_elements = setting.gpu_tokens * widths.hidden * widths.norms / USUAL_NORMS
    norm_traffic = fit.token_bytes * norm_elements + _eager_traffic(setting, widths)
    fixed = fit.kernel_time * widths.norms / USUAL_NORMS

    core = 0.0
    if widths.attention:
        core = _core_seconds(setting, widths.attention, widths.hidden)

    expert_products = expert_inner = routing = 0.0
    if experts := widths.experts:
        tokens = setting.gpu_tokens * experts_per_token(setting, widths)
        expert_products = expert_product_seconds(setting, experts, tokens)
        expert_inner = expert_inner_seconds(setting, experts, tokens, is_gated=widths.is_gated)
        routing = routing_seconds(setting, experts, tokens)

    adapters = 0.0
    if setting.layout.recipe.adapter:
        adapters = adapter_seconds(setting, widths)

    return Kernels(
        products=_dense_product_seconds(setting, widths),
        core=core,
        norms=norm_traffic / bandwidth,
        inner=traffic_per_inner_element(setting) * _inner_elements(setting, widths) / bandwidth,
        experts=expert_products,
        expert_inner=expert_inner,
        routing=routing,
        adapters=adapters,
        fixed=fixed,
    )


def backward_seconds(setting: Setting, widths: Widths, forward: Kernels) -> Values:
    """Return the seconds of one GPU in the backward pass of a layer, without recomputation.

    Each product of the forward pass becomes two: for the input gradient and the weight gradient.
    """
    if setting.layout.recipe.adapter is None:
        return 2 * forward.total

    # With adapters, count the products and the adapters' kernels only once, since the weights are
    # frozen. Then add the few weight gradients that remain.
    counted_once = forward.products + forward.experts + forward.adapters
    weight_gradients = adapter_gradient_seconds(setting, widths, forward.experts)
    return 2 * forward.total - counted_once + weight_gradients


def _eager_traffic(setting: Setting, widths: Widths) -> Values:
    """Return the bytes that unfused norms, rotary embedding and SwiGLU move beyond fused ones."""
    if setting.layout.recipe.effective_kernels == "fused":
        return 0.0

    # Count the elements per token, each weighted by its share of `eager_bytes`, the extra traffic
    # per element of a norm. `further_norms` are those of queries and keys, and after a block.
    gate_width = widths.feed_forward if widths.is_gated else 0
    elements = widths.norms * widths.hidden + widths.further_norms + EAGER_GATE_SHARE * gate_width
    if attention := widths.attention:
        # The rotary embedding applies to queries and keys, but not to values.
        elements += EAGER_ROTARY_SHARE * (attention.queries + attention.keys_and_values / 2)
    return setting.fit.eager_bytes * setting.gpu_tokens * elements


def _dense_product_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds of the matrix products with the dense weights."""
    layout = setting.layout

    # `product_seconds` takes a number of parameters, and divides their work by the TP degree
    # `tensor`. Parameters whose work is divided less are therefore scaled up:
    # - `divided` parameters are split over the whole group, and count once.
    # - `key_value` is split only by whole heads: with 2 heads on 8 GPUs, it counts 4 times.
    # - `replicated` matrices, such as the router, are split only by sequence parallelism.
    key_value = widths.key_value * layout.tensor / setting.key_value_split(widths)
    replicated = widths.replicated * layout.tensor / layout.sequence_split
    arithmetic = product_seconds(setting, widths.hidden, widths.divided + key_value + replicated)

    # However few the tokens, the weights are read and their gradients accumulated.
    per_weight = setting.fit.weight_bytes + conversion_bytes(setting)
    weight_traffic = per_weight * setting.dense_parameters(widths)
    return arithmetic + weight_traffic / setting.device.memory_bandwidth


def _core_seconds(setting: Setting, attention: Attention, hidden: int) -> Values:
    """Return the seconds of the attention core."""
    fit = setting.fit
    layout = setting.layout
    rate = matrix_rate(setting, hidden, layout.tensor)
    queries = setting.group_tokens / layout.tensor

    if not layout.recipe.flash_attention:
        # Masked scores are computed too, and every score passes through memory.
        products = queries * setting.sequence * attention.flop_per_key / rate
        score_traffic = fit.score_bytes * queries * attention.heads * setting.sequence
        return products + score_traffic / setting.device.memory_bandwidth

    # FlashAttention computes only the keys that a query sees under the mask (`seen`). Its start-up
    # costs as much as `attention_keys` more keys, once for each context-parallel rank. It runs at
    # the fraction `attention_speed` of the rate of matrix products.
    startup_keys = fit.attention_keys * layout.context
    keys = attention.seen(setting.sequence) + startup_keys
    softmax_flop = fit.softmax_flop * attention.heads
    return queries * keys * (attention.flop_per_key + softmax_flop) / (rate * fit.attention_speed)


def _inner_elements(setting: Setting, widths: Widths) -> Values:
    """Return the activation elements of one GPU between the dense matrices."""
    # These widths are elements per token. `mixer` counts those inside DeltaNet or Mamba, and in a
    # gate of attention.
    feed_forward_matrices = 3 if widths.is_gated else 2
    divided_width = feed_forward_matrices * widths.feed_forward + widths.mixer
    keys_and_values = 0.0
    if attention := widths.attention:
        divided_width += attention.queries + attention.output
        keys_and_values = attention.keys_and_values / setting.key_value_split(widths)
    return setting.group_tokens * (divided_width / setting.layout.tensor + keys_and_values)
