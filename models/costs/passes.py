"""Seconds of the forward and backward pass of one layer, with recomputation and communication."""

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
from planner.models.costs.layout import Layout, Values
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Widths

SELECTIVE_OPERATIONS_REDONE = 0.3
"""Share of TorchTitan's forward pass, without the core, that `selective` repeated before 0.4."""

FITTED_PAIRED_SHARE = 0.8
"""The least share of passes with a partner in the runs to which `experts_exposed` is fitted."""


class Passes(NamedTuple):
    """Seconds of one micro-batch on one GPU."""

    forward: Values
    backward: Values
    """With recomputation."""
    communication: Values
    """The part of both that is communication."""
    forward_cover: Values
    """The computing of the forward pass, behind which transfers of the state can hide."""
    backward_cover: Values
    """The same of the backward pass."""


class _Waits(NamedTuple):
    """Seconds of communication that a pass does not hide."""

    tensor: Values
    context: Values
    experts: Values


def layer_passes(setting: Setting, widths: Widths) -> Passes:
    """Return the passes of a layer; each waits for the slower of the GPU and its host."""
    fit = setting.fit
    layout = setting.layout
    kernels = layer_kernels(setting, widths)
    compute = kernels.total
    backward_compute = backward_seconds(setting, widths, kernels)
    host = host_seconds(setting, widths)
    tensor = widths.tensor_blocks * groups.tensor_seconds(setting, widths.hidden)
    context = groups.context_seconds(setting, widths)
    exchange = 0.0
    if widths.experts:
        exchange = groups.expert_seconds(setting, widths.experts, widths.experts.token)
    tensor_share = fit.tensor_exposed if layout.overlaps_tensor else 1.0

    def waits(work: int) -> _Waits:
        """Return the waits of a pass that computes `work` times as much as a forward pass."""
        # Keys and values go round backwards too, together with their gradients.
        context_wait = work * groups.exposed(context, kernels.core, fit.context_exposed)
        if groups.exchanges_heads(setting, widths):
            context_wait = context  # Attention waits for it, and backwards it is as large.
        # Overlapped exchanges hide behind either pass of another micro-batch.
        hidden = exchange - groups.exposed(exchange, 1.5 * compute, fit.experts_exposed)
        products = kernels.products * (1 if layout.recipe.adapter else work)
        return _Waits(
            tensor=groups.exposed(tensor, products, tensor_share),
            context=context_wait,
            experts=exchange - _overlapped_share(layout) * hidden,
        )

    forward_waits = waits(1)
    forward_wait = sum(forward_waits)
    backward_wait = sum(waits(2))
    forward = np.maximum(compute + forward_wait, host)
    backward = np.maximum(backward_compute + backward_wait, 2 * host)
    if layout.recompute == "full":
        redone, redone_wait, repeated = compute, forward_wait, forward
    else:
        redone, redone_wait = _selective(setting, widths, kernels, forward_waits)
        repeated = redone + redone_wait
    return Passes(
        forward=forward,
        backward=backward + repeated,
        communication=forward_wait + backward_wait + redone_wait,
        forward_cover=np.maximum(compute, host),
        backward_cover=np.maximum(backward_compute, 2 * host) + redone,
    )


def sent_in_passes(setting: Setting, widths: Widths, context: Values, experts: Values) -> Values:
    """Return the bytes of all passes of a micro-batch, from those of a layer's forward pass."""
    forward = context + experts
    # In a ring, keys and values go round again, with their gradients.
    backward = (1 if groups.exchanges_heads(setting, widths) else 2) * context + experts
    if setting.layout.recompute == "full":
        return 2 * forward + backward
    sent = _Waits(tensor=0.0, context=context, experts=experts)
    _, repeated = _selective(setting, widths, layer_kernels(setting, widths), sent)
    return forward + backward + repeated


def _selective(
    setting: Setting, widths: Widths, kernels: Kernels, waits: _Waits
) -> tuple[Values, Values]:
    """Return the seconds of computing and of communication that recomputing some modules adds."""
    layout = setting.layout
    if layout.recomputes_operations and layout.follows_torchtitan:
        # Norms, rotary embedding and activation functions, and the experts' first product.
        first_product = kernels.experts * (2 / 3 if widths.is_gated else 1 / 2)
        return kernels.norms / 2 + kernels.inner + first_product + kernels.expert_inner, 0.0
    if layout.recomputes_operations:
        share = SELECTIVE_OPERATIONS_REDONE
        return share * (kernels.total - kernels.core), share * (waits.tensor + waits.experts)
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
    if ("moe" if widths.experts else "mlp") in modules:
        block = (3 if widths.is_gated else 2) * widths.hidden * widths.feed_forward
        routed = kernels.experts + kernels.expert_inner + kernels.routing
        compute = compute + product_seconds(setting, widths.hidden, block) + routed
        block_wait = waits.tensor / widths.tensor_blocks if widths.feed_forward else 0.0
        wait = wait + block_wait + waits.experts
    elif "moe_act" in modules:
        compute = compute + kernels.expert_inner
    return compute, wait


def _overlapped_share(layout: Layout) -> Values:
    """Return how much of the fitted overlap of expert exchanges a layout reaches, from 0 to 1."""
    if not layout.recipe.paired_passes:
        return layout.overlaps_experts

    # One stage pairs each backward pass but the last with the next forward pass.
    paired = 1 - 1 / layout.micro_batches
    share = np.where(layout.pipeline == 1, np.minimum(paired / FITTED_PAIRED_SHARE, 1), 1)
    return layout.overlaps_experts * share
