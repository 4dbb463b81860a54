"""Bytes that one GPU keeps of a micro-batch in a layer, for the backward pass.

The terms are the tensors that Megatron-Core and Transformer Engine save (Korthikanti et al. 2022,
arXiv 2205.05198). Frozen weights and eager kernels change them as in `transformers` 5.27. Routed
experts keep the tokens of the busiest GPU, at the recipe's `expert_load`.
"""

from collections import Counter
from typing import NamedTuple

import numpy as np

from planner.models.costs.adapters import adapted, merged_parameters
from planner.models.costs.layout import Layout, Values
from planner.models.costs.setting import Setting
from planner.models.costs.state import MASTER_BYTES
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Widths
from planner.models.descriptions.hf_modules import family_of

SELECTIVE_OPERATIONS_KEPT = 0.5
"""Share of the bytes that TorchTitan's `selective` keeps, which saves every other product.

That is the policy before version 0.4, and of the published runs.
"""
SCORE_BYTES = 5
"""Kept per attention score: the softmax's output, its dropout mask and the dropout's output."""
LOGIT_BYTES = {"full": 12, "in_place": 8, "chunked": 3}
"""Per logit at the peak of the loss. `full` holds the log-softmax and two gradients in 32 bits."""
NATIVE_LOGIT_BYTES = 6
"""The same for Megatron-LM's own kernel: 16-bit logits beside their 32-bit copy."""
TILE_TOKENS, TILE_VOCABULARY = 4_096, 32_768
"""The logits that TRL's fused loss computes at a time."""


class Kept(NamedTuple):
    """Bytes per micro-batch without recomputation."""

    norm_inputs: Values
    norm_outputs: Values
    dropout_masks: Values
    queries_keys_values: Values
    scores: Values
    core_output: Values
    latents: Values
    mixer: Values
    feed_forward: Values
    """Of the dense block, or of the shared experts."""
    expert_inputs: Values
    expert_inner: Values
    """What the activation function of the routed experts reads."""
    expert_activated: Values
    """What it writes."""
    further: Values = 0.0
    """What the model's own code in `transformers` saves in addition."""


def whole_layer(setting: Setting, widths: Widths) -> Kept:
    """Return what a layer keeps if nothing is recomputed."""
    layout = setting.layout
    is_narrow = layout.recipe.precision != "bf16" and layout.framework == "megatron"
    input_bytes = 1 if is_narrow else ACTIVATION_BYTES  # Of what a matrix reads.
    inner_bytes = ACTIVATION_BYTES * (2 if widths.is_gated else 1)
    own = setting.own_tokens
    divided = setting.group_tokens / layout.tensor
    residual = own * widths.hidden * widths.norms
    # TorchTitan keeps the gathered input of a block; Transformer Engine gathers it again.
    gathered = residual * (layout.sequence_split if layout.follows_torchtitan else 1)
    # Code without FlashAttention is of the time when models were trained with dropout.
    is_unfused = not layout.recipe.flash_attention

    queries_keys_values = scores = core_output = latents = 0.0
    if attention := widths.attention:
        shared = setting.group_tokens * attention.keys_and_values / setting.key_value_split(widths)
        queries_keys_values = ACTIVATION_BYTES * (divided * attention.queries + shared)
        scores = is_unfused * SCORE_BYTES * attention.heads * setting.sequence * divided
        core_output = ACTIVATION_BYTES * attention.output * divided
        latents = (ACTIVATION_BYTES + input_bytes) * attention.latents * own

    copies = own * _experts_passed(setting, widths) * _expert_load(layout, widths)
    expert_width = widths.experts.width if widths.experts else 0
    sent_width = widths.experts.token if widths.experts else 0
    whole = Kept(
        norm_inputs=ACTIVATION_BYTES * residual,
        norm_outputs=input_bytes * gathered,
        dropout_masks=is_unfused * residual,
        queries_keys_values=queries_keys_values,
        scores=scores,
        core_output=core_output,
        latents=latents,
        mixer=ACTIVATION_BYTES * widths.mixer * divided,
        feed_forward=(inner_bytes + input_bytes) * widths.feed_forward * divided,
        expert_inputs=input_bytes * sent_width * copies * layout.expert_tensor,
        expert_inner=inner_bytes * expert_width * copies,
        expert_activated=input_bytes * expert_width * copies,
    )
    if layout.recipe.adapter or layout.uses_autocast:
        whole = _with_saved_inputs(setting, widths, whole, input_bytes)
    if layout.recipe.uses_trainer:
        per_token = _family_bytes(setting, widths) if layout.recipe.follows_family else 0.0
        whole = whole._replace(further=own * per_token + _weight_copies(setting, widths))
    return _with_kernels(setting, widths, whole) if layout.recipe.fine_tuning_options else whole


def worst_expert_load(ranks: Values, experts: int, per_token: int) -> Values:
    """Return a GPU's load over the mean if all tokens choose as many of its experts as they can."""
    return np.minimum(ranks, experts / per_token)


def _expert_load(layout: Layout, widths: Widths) -> Values:
    load, experts = layout.recipe.effective_expert_load, widths.experts
    if load == 1 or experts is None:
        return 1.0
    return np.minimum(load, worst_expert_load(layout.expert, experts.total, experts.per_token))


def _experts_passed(setting: Setting, widths: Widths) -> int:
    """Return the routed experts that compute with each token."""
    if widths.experts is None:
        return 0
    family = family_of(widths.model)
    runs_all = setting.layout.recipe.follows_family and "runs_all_experts" in family
    return widths.experts.total if runs_all else widths.experts.per_token


def _family_bytes(setting: Setting, widths: Widths) -> float:
    """Return the bytes per token by which a layer differs from one of Llama or Mixtral."""
    recipe, family = setting.layout.recipe, family_of(widths.model)
    attention, experts, passed = widths.attention, widths.experts, _experts_passed(setting, widths)
    elements = Counter(hidden=widths.hidden, feed_forward=widths.feed_forward)
    elements["recurrent"] = sum(x.inputs for x in widths.projections if x.source == "recurrent")
    is_wide = _stream_bytes(setting) == MASTER_BYTES
    if recipe.effective_kernels == "eager":  # Only norms of the residual stream can read 32 bits.
        of_blocks, settings = widths.norms * widths.hidden, widths.model.settings
        reads_stream = not (settings and settings.norm_placement == "post")
        elements["wide_norms"] = (is_wide and reads_stream) * of_blocks
        elements["narrow_norms"] = of_blocks + widths.further_norms - elements["wide_norms"]
    if attention:
        elements.update(queries=attention.queries, keys=attention.keys_and_values // 2)
        elements.update(values=attention.output, latents=attention.latents)
    if experts:
        elements.update(routed=passed * experts.width, dispatched=passed * experts.token)
        elements["router"] = widths.hidden
    tables = [family["saved"]] + [family["saved_if_trained"]] * (recipe.adapter is None)
    tables += [family["saved_if_wide"]] * is_wide
    tables += [family["saved_by_fallback"]] * (not recipe.fused_deltanet)
    saved: float = sum(size * elements[name] for table in tables for name, size in table.items())
    saved -= is_wide * (MASTER_BYTES - ACTIVATION_BYTES) * elements["narrow_norms"]
    # The inputs of trained matrices that no other term holds.
    copies = Counter(query_latent=1, key_value_latent=1)
    if recipe.adapter:
        copies.update(routed=passed, recurrent=1)
    trained = adapted(widths, recipe) if recipe.adapter else widths.projections
    return saved + ACTIVATION_BYTES * sum(copies[each.source] * each.inputs for each in trained)


def _weight_copies(setting: Setting, widths: Widths) -> Values:
    """Return the bytes of dequantised or merged experts, which their products save."""
    recipe = setting.layout.recipe
    dequantised = recipe.quantised_experts * setting.routed_parameters(widths)
    return ACTIVATION_BYTES * np.maximum(dequantised, merged_parameters(widths, recipe))


def _with_saved_inputs(setting: Setting, widths: Widths, whole: Kept, input_bytes: int) -> Kept:
    """Keep only the inputs of trained matrices; autocast or dropout gives each its own copy."""
    layout, adapter = setting.layout, setting.layout.recipe.adapter
    usual = [each for each in widths.projections if each.targets]
    sources = [each.source for each in (adapted(widths, layout.recipe) if adapter else usual)]
    has_dropout = bool(adapter and adapter.dropout)
    has_copies = layout.uses_autocast or has_dropout
    copies = Counter(sources if has_copies else set(sources))
    per_norm = (copies["attention"] + copies["feed_forward"]) / widths.norms
    if adapter is None:
        return whole._replace(norm_outputs=max(per_norm, 1) * whole.norm_outputs)
    activated = input_bytes * widths.feed_forward * setting.group_tokens / layout.tensor
    low_rank = ACTIVATION_BYTES * adapter.rank * len(sources) * setting.group_tokens
    masked = has_dropout * sum(each.inputs for each in adapted(widths, layout.recipe))
    return whole._replace(
        dropout_masks=whole.dropout_masks + masked * setting.own_tokens,
        norm_outputs=per_norm * whole.norm_outputs,
        core_output=(1 + has_copies * copies["core"]) * whole.core_output,
        latents=whole.latents + low_rank,
        feed_forward=whole.feed_forward - (not copies["activation"]) * activated,
        expert_inputs=0.0,
        expert_activated=0.0,
    )


def _with_kernels(setting: Setting, widths: Widths, whole: Kept) -> Kept:
    """Add what PyTorch saves between operations that Transformer Engine fuses."""
    recipe = setting.layout.recipe
    normalised = setting.own_tokens * (widths.norms * widths.hidden + widths.further_norms)
    is_fused = recipe.effective_kernels == "fused"
    has_own_code = recipe.follows_family and "own_experts" in family_of(widths.model)
    if widths.experts and (has_own_code or not is_fused):
        # Weighting and combining their results saves two more copies of the routed tokens.
        results = 2 * _experts_passed(setting, widths) * widths.experts.token
        whole = whole._replace(
            expert_inputs=whole.expert_inputs + ACTIVATION_BYTES * results * setting.own_tokens,
            expert_inner=(1 + widths.is_gated / 2) * whole.expert_inner,
        )
    if is_fused:
        return whole._replace(norm_inputs=_stream_bytes(setting) * normalised)
    # A norm saves its input in 32 bits, and the normalised input if its weight is trained.
    norm_bytes = MASTER_BYTES + (recipe.adapter is None) * _stream_bytes(setting)
    gate = ACTIVATION_BYTES * widths.feed_forward * setting.group_tokens / setting.layout.tensor
    feed_forward = whole.feed_forward + widths.is_gated * gate
    return whole._replace(norm_inputs=norm_bytes * normalised, feed_forward=feed_forward)


def _stream_bytes(setting: Setting) -> float:
    """Return the bytes of an element of the residual stream, which has the embedding's format."""
    is_wide = setting.layout.uses_autocast and setting.layout.recipe.adapter is None
    return MASTER_BYTES if is_wide else ACTIVATION_BYTES


def backward_bytes(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return the activations of a layer and their gradients at the peak of its backward pass.

    A gated block then holds the gate, its activation and the linear half, and three gradients.
    """
    inner = widths.feed_forward * setting.group_tokens / setting.layout.tensor
    if experts := widths.experts:
        inner = inner + _experts_passed(setting, widths) * experts.width * setting.own_tokens
    block = ACTIVATION_BYTES * (6 if widths.is_gated else 3) * inner
    # Adapters of experts get their gradients from those of the whole merged weights.
    block = block + ACTIVATION_BYTES * merged_parameters(widths, setting.layout.recipe)
    adapts_down = any("down" in each.targets for each in adapted(widths, setting.layout.recipe))
    if adapts_down and setting.layout.uses_autocast:  # peft casts its input to 32 bits.
        block = block + MASTER_BYTES * widths.feed_forward * setting.group_tokens
    # Without FlashAttention, the softmax then holds three 32-bit tensors in place of those kept.
    block = np.maximum(block, (3 * MASTER_BYTES / SCORE_BYTES - 1) * whole.scores)
    others = sum(whole._replace(feed_forward=0.0, expert_inner=0.0, expert_activated=0.0))
    streams = 2 if setting.layout.recompute == "full" else 1  # The gradient, and the checkpoint.
    return block + others + streams * _stream_bytes(setting) * setting.own_tokens * widths.hidden


def logit_bytes(setting: Setting, vocabulary: int) -> Values:
    """Return the bytes of the logits and their gradients at the peak of the loss."""
    tokens, columns = setting.group_tokens, vocabulary / setting.layout.tensor
    loss = setting.layout.recipe.effective_loss
    if loss == "fused":
        tile = np.minimum(tokens, TILE_TOKENS) * np.minimum(columns, TILE_VOCABULARY)
        return ACTIVATION_BYTES * tile
    per_logit = LOGIT_BYTES[loss] if loss else setting.fit.logit_memory / setting.loss_chunks
    if not loss and setting.layout.recipe.native_loss and setting.layout.framework == "megatron":
        per_logit = np.maximum(setting.fit.logit_memory, NATIVE_LOGIT_BYTES)
    return per_logit * tokens * columns


def kept_bytes(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return what is left of `whole` under the recomputation of the layout."""
    layout = setting.layout
    if layout.recompute == "full":
        return _stream_bytes(setting) * setting.own_tokens * widths.hidden
    if layout.recomputes_operations and layout.follows_torchtitan:
        return _outputs_of_regions(setting, widths, whole)
    if layout.recomputes_operations:
        return SELECTIVE_OPERATIONS_KEPT * sum(whole._replace(scores=0.0))
    modules = layout.recomputed_modules
    dropped = []
    if "core_attn" in modules:
        dropped += ["scores"]
    if "layernorm" in modules:
        dropped += ["norm_outputs"]
    if "mla_up_proj" in modules and widths.attention and widths.attention.latents:
        dropped += ["queries_keys_values"]
    if ("moe" if widths.experts else "mlp") in modules:
        dropped += ["feed_forward", "expert_inputs", "expert_inner", "expert_activated"]
    if "moe_act" in modules:
        dropped += ["expert_activated"]
    return sum(size for name, size in whole._asdict().items() if name not in dropped)


def _outputs_of_regions(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return what `DefaultActivationRematConfig` of TorchTitan 0.4 keeps.

    It saves the results of products, attention and collectives, except inside routed experts.
    """
    kept = whole._replace(
        norm_outputs=(setting.layout.tensor > 1) * whole.norm_outputs,
        dropout_masks=0.0,
        scores=0.0,
        feed_forward=whole.feed_forward * (2 / 3 if widths.is_gated else 1 / 2),
        expert_inputs=2 * whole.expert_inputs,  # As dispatched, and as they come back.
        expert_inner=0.0,
        expert_activated=0.0,
    )
    return sum(kept)
