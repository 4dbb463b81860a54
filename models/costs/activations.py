"""Activation memory: the bytes that one GPU keeps of a micro-batch for a layer's backward pass.

`whole_layer` lists the saved tensors without recomputation. From that list, `kept_bytes` derives
the bytes that remain with recomputation, and `backward_bytes` the peak during the backward pass.

The terms are the tensors that Megatron-Core and Transformer Engine save (Korthikanti et al. 2022,
arXiv 2205.05198). Routed experts keep the tokens of the busiest GPU, at the recipe's `expert_load`.
Fine-tuning corrects these terms as in `transformers` 5.27; `whole_layer` lists the corrections.

Each term is bytes per element, times a width, times a number of tokens. An element has 2 bytes
(`ACTIVATION_BYTES`) or, in 32 bits, 4 (`MASTER_BYTES`). `widths` holds the layer's dimensions in
elements per token. `setting.group_tokens` counts the tokens of a tensor-parallel group, and
`setting.gpu_tokens` those in one GPU's norms and residuals, which sequence parallelism divides.

The attention "core" is softmax(Q K^T) V, and an adapter is a LoRA adapter. Sizes may be arrays, one
entry per layout; `only_if(condition, value)` is `value` where the condition holds, and otherwise 0.
"""

from collections import Counter
from typing import NamedTuple

import numpy as np

from planner.models.costs.adapters import adapted, merged_parameters
from planner.models.costs.layout import Layout, Values, only_if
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
    """Attention scores; 0 with FlashAttention."""
    core_output: Values
    latents: Values
    """Compressed vectors of latent attention, and the low-rank activations of adapters."""
    mixer: Values
    """Inside DeltaNet or Mamba, and the gate of attention."""
    feed_forward: Values
    """Of the dense block, or of the shared experts."""
    expert_inputs: Values
    expert_inner: Values
    """The input of the activation function of the routed experts."""
    expert_activated: Values
    """The output of that activation function."""
    further: Values = 0.0
    """Further tensors and weight copies that the model's code in `transformers` saves."""


def whole_layer(setting: Setting, widths: Widths) -> Kept:
    """Return the tensors that a layer keeps if nothing is recomputed."""
    layout = setting.layout
    recipe = layout.recipe

    # Bytes per element of a matrix's saved input, which Megatron keeps in the narrow precision.
    is_narrow = recipe.precision != "bf16" and layout.framework == "megatron"
    input_bytes = 1 if is_narrow else ACTIVATION_BYTES
    whole = _standard_layer(setting, widths, input_bytes)

    # Fine-tuning needs three corrections. First, frozen matrices save no inputs, and autocast,
    # which casts to 16 bits for each product, gives every trained matrix its own copy of its input.
    if recipe.adapter or layout.uses_autocast:
        whole = _with_saved_inputs(setting, widths, whole, input_bytes)

    # Second, Hugging Face's Trainer runs the model's own code, which may save more than Llama's.
    # `hf_modules.toml` lists the differences for each family of models.
    if recipe.uses_trainer:
        per_token = _family_bytes(setting, widths) if recipe.follows_family else 0.0
        further = setting.gpu_tokens * per_token + _weight_copies(setting, widths)
        whole = whole._replace(further=further)

    # Third, fine-tuning may run PyTorch's unfused ("eager") kernels, which save more tensors.
    if recipe.fine_tuning_options:
        whole = _with_kernels(setting, widths, whole)
    return whole


def _standard_layer(setting: Setting, widths: Widths, input_bytes: int) -> Kept:
    """Return the tensors that a layer keeps with fused kernels if all its weights are trained."""
    layout = setting.layout
    tokens = setting.gpu_tokens
    # Inside a block, a GPU has all tokens of its tensor group, but only its share of each width.
    block_tokens = setting.group_tokens / layout.tensor
    # Bytes per inner element that the activation function reads; a gated one has two inputs.
    inner_bytes = ACTIVATION_BYTES * (2 if widths.is_gated else 1)
    # A job without FlashAttention is assumed to be old enough to be trained with dropout too.
    is_unfused = not layout.recipe.flash_attention

    norm_elements = tokens * widths.hidden * widths.norms
    # TorchTitan keeps the gathered input of a block; Transformer Engine gathers it again.
    block_inputs = norm_elements * (layout.sequence_split if layout.follows_torchtitan else 1)

    queries_keys_values = scores = core_output = latents = 0.0
    if attention := widths.attention:
        key_value_split = setting.key_value_split(widths)
        keys_and_values = setting.group_tokens * attention.keys_and_values / key_value_split
        queries = block_tokens * attention.queries
        queries_keys_values = ACTIVATION_BYTES * (queries + keys_and_values)
        all_scores = SCORE_BYTES * attention.heads * setting.sequence * block_tokens
        scores = only_if(is_unfused, all_scores)
        core_output = ACTIVATION_BYTES * attention.output * block_tokens
        latents = (ACTIVATION_BYTES + input_bytes) * attention.latents * tokens

    routed_tokens = tokens * _experts_per_token(setting, widths) * _expert_load(layout, widths)
    expert_width = widths.experts.width if widths.experts else 0
    dispatched_width = widths.experts.token if widths.experts else 0

    # A feed-forward block saves the input of its activation function, and that of its down matrix.
    # The `expert_tensor` GPUs that divide an expert gather each other's tokens. That multiplies the
    # inputs, but not the inner tensors, of which each GPU has only its share of the width.
    return Kept(
        norm_inputs=ACTIVATION_BYTES * norm_elements,
        norm_outputs=input_bytes * block_inputs,
        dropout_masks=only_if(is_unfused, norm_elements),
        queries_keys_values=queries_keys_values,
        scores=scores,
        core_output=core_output,
        latents=latents,
        mixer=ACTIVATION_BYTES * widths.mixer * block_tokens,
        feed_forward=(inner_bytes + input_bytes) * widths.feed_forward * block_tokens,
        expert_inputs=input_bytes * dispatched_width * routed_tokens * layout.expert_tensor,
        expert_inner=inner_bytes * expert_width * routed_tokens,
        expert_activated=input_bytes * expert_width * routed_tokens,
    )


def worst_expert_load(ranks: Values, experts: int, per_token: int) -> Values:
    """Return a GPU's load over the mean if all tokens choose as many of its experts as they can."""
    return np.minimum(ranks, experts / per_token)


def _expert_load(layout: Layout, widths: Widths) -> Values:
    """Return the routed tokens of the busiest GPU over the mean, at most the worst possible."""
    load = layout.recipe.effective_expert_load
    experts = widths.experts
    if load == 1 or experts is None:
        return 1.0
    return np.minimum(load, worst_expert_load(layout.expert, experts.total, experts.per_token))


def _experts_per_token(setting: Setting, widths: Widths) -> int:
    """Return the number of routed experts that compute with each token."""
    if widths.experts is None:
        return 0
    family = family_of(widths.model)
    runs_all = setting.layout.recipe.follows_family and "runs_all_experts" in family
    return widths.experts.total if runs_all else widths.experts.per_token


def _family_bytes(setting: Setting, widths: Widths) -> float:
    """Return the bytes per token by which a layer differs from one of Llama or Mixtral."""
    recipe = setting.layout.recipe
    family = family_of(widths.model)
    has_wide_stream = _stream_bytes(setting) == MASTER_BYTES
    elements = _elements_by_name(setting, widths, has_wide_stream=has_wide_stream)

    # Each table of the family gives further bytes per element of some named tensors. The first
    # always applies. The others are for jobs that train all weights, for a residual stream of 32
    # bits ("wide"), and for DeltaNet in plain PyTorch.
    tables = [family["saved"]]
    if recipe.adapter is None:
        tables.append(family["saved_if_trained"])
    if has_wide_stream:
        tables.append(family["saved_if_wide"])
    if not recipe.fused_deltanet:
        tables.append(family["saved_by_fallback"])
    saved: float = sum(size * elements[name] for table in tables for name, size in table.items())

    # `_with_kernels` assumes that every norm reads the format of the residual stream. If that has
    # 32 bits, it counts too much for the norms that read 16 bits ("narrow").
    if has_wide_stream:
        saved -= (MASTER_BYTES - ACTIVATION_BYTES) * elements["narrow_norms"]

    # A trained matrix saves its input, which its `source` names. Other terms hold most of these
    # inputs, but not the latent vectors. With adapters, they also omit the tokens sent to experts
    # (`routed`) and the output of DeltaNet or Mamba (`recurrent`). `copies` says how often each
    # input is added here, and is 0 for all others.
    copies = Counter(query_latent=1, key_value_latent=1)
    if recipe.adapter:
        copies.update(routed=_experts_per_token(setting, widths), recurrent=1)
    trained = adapted(widths, recipe) if recipe.adapter else widths.projections
    saved_inputs = sum(copies[matrix.source] * matrix.inputs for matrix in trained)
    return saved + ACTIVATION_BYTES * saved_inputs


def _elements_by_name(setting: Setting, widths: Widths, *, has_wide_stream: bool) -> Counter[str]:
    """Return the elements per token of the tensors that `hf_modules.toml` names; 0 for others."""
    elements = Counter(hidden=widths.hidden, feed_forward=widths.feed_forward)
    elements["recurrent"] = sum(
        matrix.inputs for matrix in widths.projections if matrix.source == "recurrent"
    )

    if setting.layout.recipe.effective_kernels == "eager":
        # Only norms of the residual stream can read 32 bits ("wide"); the others read 16.
        block_norms = widths.norms * widths.hidden
        model_settings = widths.model.settings
        has_post_norms = model_settings is not None and model_settings.norm_placement == "post"
        elements["wide_norms"] = block_norms if has_wide_stream and not has_post_norms else 0
        elements["narrow_norms"] = block_norms + widths.further_norms - elements["wide_norms"]

    if attention := widths.attention:
        elements.update(queries=attention.queries, keys=attention.keys_and_values // 2)
        elements.update(values=attention.output, latents=attention.latents)
    if experts := widths.experts:
        per_token = _experts_per_token(setting, widths)
        elements.update(routed=per_token * experts.width, dispatched=per_token * experts.token)
        elements["router"] = widths.hidden
    return elements


def _weight_copies(setting: Setting, widths: Widths) -> Values:
    """Return the bytes of dequantised or merged experts, which their products save."""
    recipe = setting.layout.recipe
    dequantised = only_if(recipe.quantised_experts, setting.routed_parameters(widths))
    return ACTIVATION_BYTES * np.maximum(dequantised, merged_parameters(widths, recipe))


def _with_saved_inputs(setting: Setting, widths: Widths, whole: Kept, input_bytes: int) -> Kept:
    """Return `whole` with the inputs of trained matrices only.

    Matrices that read the same tensor share it, unless autocast or dropout gives each its own copy.
    """
    layout = setting.layout
    adapter = layout.recipe.adapter
    if adapter:
        trained = list(adapted(widths, layout.recipe))
    else:
        trained = [matrix for matrix in widths.projections if matrix.targets]

    # Count the saved copies of each tensor, by the name in `source`. `attention` and `feed_forward`
    # are the outputs of the norms before these blocks, `core` is the output of the attention core,
    # and `activation` that of the activation function.
    sources = [matrix.source for matrix in trained]
    has_dropout = bool(adapter and adapter.dropout)
    has_copies = layout.uses_autocast or has_dropout
    copies = Counter(sources if has_copies else set(sources))
    copies_per_norm = (copies["attention"] + copies["feed_forward"]) / widths.norms
    if adapter is None:
        # All matrices are trained, also those without `targets`, so each norm output is saved at
        # least once.
        return whole._replace(norm_outputs=max(copies_per_norm, 1) * whole.norm_outputs)

    # The attention core saves its output itself, so only copies of it are added.
    core_copies = copies["core"] if has_copies else 0

    # The output of the activation function is not kept unless the down matrix has an adapter.
    activated = input_bytes * widths.feed_forward * setting.group_tokens / layout.tensor
    not_kept = only_if(not copies["activation"], activated)

    # Each adapter saves the low-rank vector between its two matrices, and with dropout a mask of
    # one byte per input element. The frozen matrices of routed experts save no inputs.
    low_rank = ACTIVATION_BYTES * adapter.rank * len(trained) * setting.group_tokens
    mask_width = sum(matrix.inputs for matrix in trained) if has_dropout else 0
    return whole._replace(
        dropout_masks=whole.dropout_masks + mask_width * setting.gpu_tokens,
        norm_outputs=copies_per_norm * whole.norm_outputs,
        core_output=(1 + core_copies) * whole.core_output,
        latents=whole.latents + low_rank,
        feed_forward=whole.feed_forward - not_kept,
        expert_inputs=0.0,
        expert_activated=0.0,
    )


def _with_kernels(setting: Setting, widths: Widths, whole: Kept) -> Kept:
    """Return `whole` with the tensors that PyTorch saves where Transformer Engine fuses kernels."""
    recipe = setting.layout.recipe
    is_fused = recipe.effective_kernels == "fused"

    has_custom_experts = recipe.follows_family and "own_experts" in family_of(widths.model)
    if widths.experts and (has_custom_experts or not is_fused):
        # Weighting and combining their results saves two more copies of the routed tokens.
        results = 2 * _experts_per_token(setting, widths) * widths.experts.token
        whole = whole._replace(
            expert_inputs=whole.expert_inputs + ACTIVATION_BYTES * results * setting.gpu_tokens
        )
        if widths.is_gated:
            # The activated gate is saved beside the gate and the linear half.
            whole = whole._replace(expert_inner=1.5 * whole.expert_inner)

    norm_elements = setting.gpu_tokens * (widths.norms * widths.hidden + widths.further_norms)
    if is_fused:
        return whole._replace(norm_inputs=_stream_bytes(setting) * norm_elements)

    # An unfused norm saves its input in 32 bits, and the normalised input if its weight is trained.
    norm_bytes = MASTER_BYTES
    if recipe.adapter is None:
        norm_bytes += _stream_bytes(setting)

    # An unfused gated block also saves the activated gate.
    gate = ACTIVATION_BYTES * widths.feed_forward * setting.group_tokens / setting.layout.tensor
    feed_forward = whole.feed_forward + only_if(widths.is_gated, gate)
    return whole._replace(norm_inputs=norm_bytes * norm_elements, feed_forward=feed_forward)


def _stream_bytes(setting: Setting) -> float:
    """Return the bytes of an element of the residual stream, which has the embedding's format."""
    is_wide = setting.layout.uses_autocast and setting.layout.recipe.adapter is None
    return MASTER_BYTES if is_wide else ACTIVATION_BYTES


def backward_bytes(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return the activations of a layer and their gradients at the peak of its backward pass.

    `whole` is the result of `whole_layer`.
    """
    layout = setting.layout

    # A gated block then holds the gate, its activation and the linear half, and three gradients.
    inner_elements = widths.feed_forward * setting.group_tokens / layout.tensor
    if experts := widths.experts:
        routed_width = _experts_per_token(setting, widths) * experts.width
        inner_elements = inner_elements + routed_width * setting.gpu_tokens
    inner_tensors = 6 if widths.is_gated else 3
    block = ACTIVATION_BYTES * inner_tensors * inner_elements

    # Adapters of experts get their gradients from those of the whole merged weights.
    block = block + ACTIVATION_BYTES * merged_parameters(widths, layout.recipe)
    adapts_down = any("down" in matrix.targets for matrix in adapted(widths, layout.recipe))
    if adapts_down and layout.uses_autocast:
        # peft casts the input of that adapter to 32 bits.
        block = block + MASTER_BYTES * widths.feed_forward * setting.group_tokens

    # Without FlashAttention, the peak may instead be in the softmax, which holds three 32-bit
    # tensors in place of the kept scores. `whole.scores / SCORE_BYTES` is the number of scores, and
    # the kept ones are subtracted because `outside_block` includes them.
    softmax = (3 * MASTER_BYTES / SCORE_BYTES - 1) * whole.scores
    transient = np.maximum(block, softmax)

    outside_block = sum(whole._replace(feed_forward=0.0, expert_inner=0.0, expert_activated=0.0))
    # The gradient of the residual stream and, with full recomputation, its checkpoint.
    streams = 2 if layout.recompute == "full" else 1
    residuals = streams * _stream_bytes(setting) * setting.gpu_tokens * widths.hidden
    return transient + outside_block + residuals


def logit_bytes(setting: Setting, vocabulary: int) -> Values:
    """Return the bytes of the logits and their gradients at the peak of the loss."""
    layout = setting.layout
    loss = layout.recipe.effective_loss
    tokens = setting.group_tokens
    gpu_vocabulary = vocabulary / layout.tensor
    if loss == "fused":
        tile = np.minimum(tokens, TILE_TOKENS) * np.minimum(gpu_vocabulary, TILE_VOCABULARY)
        return ACTIVATION_BYTES * tile

    per_logit: Values
    if loss:
        per_logit = LOGIT_BYTES[loss]
    elif layout.recipe.native_loss and layout.framework == "megatron":
        per_logit = np.maximum(setting.fit.logit_memory, NATIVE_LOGIT_BYTES)
    else:
        per_logit = setting.fit.logit_memory / setting.loss_chunks
    return per_logit * tokens * gpu_vocabulary


def kept_bytes(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return the bytes of `whole`, the result of `whole_layer`, that are not recomputed."""
    layout = setting.layout
    if layout.recompute == "full":
        # Only the layer's input is kept.
        return _stream_bytes(setting) * setting.gpu_tokens * widths.hidden

    # TorchTitan's `selective` recomputes single operations. The choice of version 0.4
    # (`follows_torchtitan`) is modelled tensor by tensor, and that of older versions as one share.
    if layout.recomputes_operations and layout.follows_torchtitan:
        return _kept_by_torchtitan(setting, widths, whole)
    if layout.recomputes_operations:
        return SELECTIVE_OPERATIONS_KEPT * sum(whole._replace(scores=0.0))

    # Other frameworks select modules, which have the names of Megatron-LM.
    modules = layout.recomputed_modules
    feed_forward_module = "moe" if widths.experts else "mlp"
    dropped = []
    if "core_attn" in modules:
        dropped += ["scores"]
    if "layernorm" in modules:
        dropped += ["norm_outputs"]
    if "mla_up_proj" in modules and widths.attention and widths.attention.latents:
        dropped += ["queries_keys_values"]
    if feed_forward_module in modules:
        dropped += ["feed_forward", "expert_inputs", "expert_inner", "expert_activated"]
    if "moe_act" in modules:
        dropped += ["expert_activated"]
    return sum(size for name, size in whole._asdict().items() if name not in dropped)


def _kept_by_torchtitan(setting: Setting, widths: Widths, whole: Kept) -> Values:
    """Return the bytes that `DefaultActivationRematConfig` of TorchTitan 0.4 keeps.

    It saves the results of products, attention and collectives, except inside routed experts.
    """
    # The input of a block is the result of a collective only under tensor parallelism. Of the three
    # inner tensors of a gated block, two are results of products; otherwise one of two is.
    kept = whole._replace(
        norm_outputs=only_if(setting.layout.tensor > 1, whole.norm_outputs),
        dropout_masks=0.0,
        scores=0.0,
        feed_forward=whole.feed_forward * (2 / 3 if widths.is_gated else 1 / 2),
        expert_inputs=2 * whole.expert_inputs,  # As dispatched, and as they come back.
        expert_inner=0.0,
        expert_activated=0.0,
    )
    return sum(kept)
