"""Time of the forward and backward pass of one layer, with communication and recomputation.

    pass time = max(GPU compute time + exposed communication, the host's launch time)

Communication is "exposed" as far as computation does not hide it. It occurs in the tensor-,
context- and expert-parallel groups; data-parallel collectives are added in `pricing`. Recomputation
repeats all or some of the forward pass, and is counted in the backward pass.

All times are seconds per micro-batch on one GPU. `setting.fit` holds the calibration constants, and
`widths` the dimensions of the layer. `kernels` splits the compute time of the forward pass by kind
of kernel: `products` with the dense weights, the attention `core` softmax(Q K^T) V, and so on.

`groups.exposed(seconds, cover, share)` is the delay from `seconds` of communication that run beside
`cover` seconds of computation: seconds - (1 - share) min(seconds, cover).
"""

from typing import NamedTuple

import numpy as np

from planner.models.costs import groups
from planner.models.costs.kernels import (
    Kernels,
    backward_seconds,
    host_seconds,
    layer_kernels,
    product_seconds,
)
from planner.models.costs.layout import Layout, Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Widths

SELECTIVE_OPERATIONS_REDONE = 0.3
"""Share of TorchTitan's forward pass, without the core, that `selective` repeated before 0.4."""

FITTED_PAIRED_SHARE = 0.8
"""A pass is paired if it runs beside a pass of another micro-batch, which hides its all-to-all. In
the runs to which `experts_exposed` is fitted, at least this share of the passes was paired."""


class Passes(NamedTuple):
    """Seconds of one micro-batch on one GPU."""

    forward: Values
    backward: Values
    """With recomputation."""
    communication: Values
    """The seconds of both passes that are spent waiting for communication."""
    forward_cover: Values
    """Compute time of the forward pass, with which data-parallel collectives can overlap."""
    backward_cover: Values
    """The same for the backward pass, with recomputation."""


class _Waits(NamedTuple):
    """Seconds of exposed communication in one pass, by parallel group."""

    tensor: Values
    context: Values
    experts: Values


def layer_passes(setting: Setting, widths: Widths) -> Passes:
    """Return the times of both passes of a layer."""
    kernels = layer_kernels(setting, widths)
    forward_compute = kernels.total
    backward_compute = backward_seconds(setting, widths, kernels)
    launch = host_seconds(setting, widths)

    forward_waits, backward_waits = _exposed_waits(setting, widths, kernels, forward_compute)
    forward_wait = sum(forward_waits)
    backward_wait = sum(backward_waits)

    # The backward pass launches twice as many kernels.
    forward = np.maximum(forward_compute + forward_wait, launch)
    backward = np.maximum(backward_compute + backward_wait, 2 * launch)

    if setting.layout.recompute == "full":
        repeated_compute = forward_compute
        repeated_wait = forward_wait
        recomputation = forward
    else:
        repeated_compute, repeated_wait = _selective_recomputation(
            setting, widths, kernels, forward_waits
        )
        recomputation = repeated_compute + repeated_wait

    return Passes(
        forward=forward,
        backward=backward + recomputation,
        communication=forward_wait + backward_wait + repeated_wait,
        forward_cover=np.maximum(forward_compute, launch),
        backward_cover=np.maximum(backward_compute, 2 * launch) + repeated_compute,
    )


def _exposed_waits(
    setting: Setting, widths: Widths, kernels: Kernels, forward_compute: Values
) -> tuple[_Waits, _Waits]:
    """Return the exposed communication of the forward pass and of the backward pass."""
    fit = setting.fit
    layout = setting.layout

    # The tensor group all-reduces the output of each of the layer's `tensor_blocks`, such as
    # attention and the feed-forward block. That overlaps with the matrix products, which are twice
    # as long backwards, unless the weights are frozen because only a LoRA `adapter` is trained.
    all_reduces = widths.tensor_blocks * groups.tensor_seconds(setting, widths.hidden)
    exposed_share = fit.tensor_exposed if layout.overlaps_tensor else 1.0
    backward_products = kernels.products if layout.recipe.adapter else 2 * kernels.products
    tensor_forward = groups.exposed(all_reduces, kernels.products, exposed_share)
    tensor_backward = groups.exposed(all_reduces, backward_products, exposed_share)

    context = groups.context_seconds(setting, widths)
    if groups.exchanges_heads(setting, widths):
        # Attention waits for the all-to-all, which is equally large in both passes.
        context_forward = context_backward = context
    else:
        # The ring overlaps with the core. Backwards, it carries keys, values and their gradients.
        context_forward = groups.exposed(context, kernels.core, fit.context_exposed)
        context_backward = 2 * context_forward

    # The expert all-to-all overlaps with either pass of another micro-batch: on average, with 1.5
    # times the compute time of a forward pass.
    exchange = 0.0
    if widths.experts:
        token_width = widths.experts.token
        exchange = groups.expert_seconds(setting, widths.experts, token_width)
    hideable = exchange - groups.exposed(exchange, 1.5 * forward_compute, fit.experts_exposed)
    experts = exchange - _overlapped_share(layout) * hideable

    forward = _Waits(tensor_forward, context_forward, experts)
    backward = _Waits(tensor_backward, context_backward, experts)
    return forward, backward


def sent_in_passes(setting: Setting, widths: Widths, context: Values, experts: Values) -> Values:
    """Return the bytes that a GPU sends in both passes of a layer and in its recomputation.

    `context` and `experts` are the bytes that it sends to these groups in the forward pass.
    """
    forward = context + experts
    if groups.exchanges_heads(setting, widths):
        backward = context + experts
    else:
        # In a ring, keys and values go round again, with their gradients.
        backward = 2 * context + experts

    if setting.layout.recompute == "full":
        return 2 * forward + backward

    # The repeated communication is linear in the waits, so bytes can stand in for seconds.
    sent = _Waits(tensor=0.0, context=context, experts=experts)
    _, repeated = _selective_recomputation(setting, widths, layer_kernels(setting, widths), sent)
    return forward + backward + repeated


def _selective_recomputation(
    setting: Setting, widths: Widths, kernels: Kernels, waits: _Waits
) -> tuple[Values, Values]:
    """Return the compute time and the exposed communication of recomputing part of a layer.

    `kernels` and `waits` are those of the forward pass. Both results are 0 without recomputation.
    """
    layout = setting.layout

    # TorchTitan selects operations to repeat. Those of version 0.4 (`follows_torchtitan`) are
    # counted one by one, and need no communication.
    if layout.recomputes_operations and layout.follows_torchtitan:
        # They are the norms (half of `norms`, which includes the residuals), the rotary embedding
        # and activation functions (`inner`, `expert_inner`), and the experts' first product. That
        # product covers two of a gated expert's three matrices, or else one of two.
        first_product = kernels.experts * (2 / 3 if widths.is_gated else 1 / 2)
        return kernels.norms / 2 + kernels.inner + first_product + kernels.expert_inner, 0.0
    if layout.recomputes_operations:
        # Earlier versions are priced as a fixed share of the forward pass.
        share = SELECTIVE_OPERATIONS_REDONE
        return share * (kernels.total - kernels.core), share * (waits.tensor + waits.experts)

    # Other frameworks select modules, which have the names of Megatron-LM.
    modules = layout.recomputed_modules
    attention = widths.attention
    compute = wait = 0.0
    if "core_attn" in modules:
        compute = compute + kernels.core
        wait = wait + waits.context
    if "layernorm" in modules:
        compute = compute + kernels.norms / 2  # The other half is residuals.
    if "mla_up_proj" in modules and attention and attention.latents:
        compute = compute + product_seconds(setting, widths.hidden, attention.up_parameters)

    feed_forward_module = "moe" if widths.experts else "mlp"
    if feed_forward_module in modules:
        matrices = 3 if widths.is_gated else 2
        dense_parameters = matrices * widths.hidden * widths.feed_forward
        routed = kernels.experts + kernels.expert_inner + kernels.routing
        compute = compute + product_seconds(setting, widths.hidden, dense_parameters) + routed

        # A dense block or the shared experts repeat one of the layer's all-reduces. A layer with
        # only routed experts has no such block, and its `feed_forward` width is 0.
        block_wait = waits.tensor / widths.tensor_blocks if widths.feed_forward else 0.0
        wait = wait + block_wait + waits.experts
    elif "moe_act" in modules:
        compute = compute + kernels.expert_inner
    return compute, wait


def _overlapped_share(layout: Layout) -> Values:
    """Return how much of the fitted overlap of expert exchanges a layout reaches, from 0 to 1."""
    # Stored results that lack the correction `paired_passes` assume the full overlap.
    if not layout.recipe.paired_passes:
        return only_if(layout.overlaps_experts, 1)

    # A single stage runs each backward pass beside the next forward pass, so the first and the last
    # pass have no partner. With 2 micro-batches, half of the passes are paired, which gives
    # 0.5 / 0.8 of the fitted overlap. From 5 micro-batches on, or in a pipeline, all of it counts.
    paired_share = 1 - 1 / layout.micro_batches
    single_stage_share = np.minimum(paired_share / FITTED_PAIRED_SHARE, 1)
    share = np.where(layout.pipeline == 1, single_stage_share, 1)
    return only_if(layout.overlaps_experts, share)
