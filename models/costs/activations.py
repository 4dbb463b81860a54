"""Activation memory: the bytes that one GPU keeps of a micro-batch for a layer's backward pass.

`whole_layer` lists the saved tensors without recomputation. From that list, `kept_bytes` derives
the bytes that remain with recomputation, and `backward_bytes` the peak during the backward pass.

The terms are the tensors that Megatron-Core and Transformer Engine save (Korthikanti et al. 2022,
arXiv 2205.05198). Routed experts keep the tokens of the busiest GPU, at the recipe's `expert_load`.
Fine-tuning corrects these terms as in `transformers` 5.27.

Each term is bytes per element, times a width in elements per token, times a number of tokens. An
element has 2 bytes (`ACTIVATION_BYTES`) or, in 32 bits, 4 (`MASTER_BYTES`). Sizes may be arrays,
one entry per layout; `only_if(condition, value)` is `value` where the condition holds, else 0.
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
SOFTMAX_PEAK_BYTES = 3 * MASTER_BYTES
"""Per attention score in the backward pass of the softmax, which holds three 32-bit tensors."""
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
    """The result of the attention core, softmax(Q K^T) V."""
    latents: Values
    """Compressed vectors of latent attention, and the low-rank activations of LoRA adapters."""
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

    # Frozen matrices save no inputs. Autocast, which casts to 16 bits for each product, gives every
    # trained matrix its own copy of its input.
    if recipe.adapter:
        whole = _with_adapter_inputs(setting, widths, whole, input_bytes)
    elif layout.uses_autocast:
        whole = _with_autocast_inputs(widths, whole)

    # Hugging Face's Trainer runs the model's own code, which may save more than Llama's.
    if recipe.uses_trainer:
        per_token = _family_bytes(setting, widths) if recipe.follows_family else 0.0
        further = setting.gpu_tokens * per_token + _weight_copies(setting, widths)
        whole = whole._replace(further=further)

    # Fine-tuning may run PyTorch's unfused ("eager") kernels, which save more tensors.
    if recipe.fine_tuning_options:
        whole = _with_unfused_experts(setting, widths, whole)
        whole = _with_norm_and_gate_kernels(setting, widths, whole)
    return whole


def _standard_layer(setting: Setting, widths: Widths, input_bytes: int) -> Kept:
    """Return the tensors that a layer keeps with fused kernels if all its weights are trained."""
    layout = setting.layout

    # Sequence parallelism divides the tokens of a tensor-parallel group in norms and residuals.
    # Inside a block, a GPU has all tokens of the group, but only its share of each width.
    tokens = setting.gpu_tokens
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
    """Return the bytes per token by which a layer differs from one of Llama or Mixtral.

    `hf_modules.toml` has tables for each family of models. They give the further bytes per element
    of some named tensors: `{hidden: 2}` adds 2 bytes for each hidden unit.
    """
    recipe = setting.layout.recipe
    family = family_of(widths.model)
    has_32_bit_stream = _stream_bytes(setting) == MASTER_BYTES
    elements = _elements_by_name(setting, widths, has_32_bit_stream=has_32_bit_stream)

    tables = [family["saved"]]
    if recipe.adapter is None:
        tables.append(family["saved_if_trained"])
    if has_32_bit_stream:
        tables.append(family["saved_if_wide"])
    if not recipe.fused_deltanet:
        tables.append(family["saved_by_fallback"])
    saved: float = sum(size * elements[name] for table in tables for name, size in table.items())

    # `norm_inputs` prices all norms in the stream's format, which is too much for 16-bit ones.
    if has_32_bit_stream:
        elements_in_16_bit_norms = elements["narrow_norms"]
        saved -= (MASTER_BYTES - ACTIVATION_BYTES) * elements_in_16_bit_norms
    return saved + ACTIVATION_BYTES * _uncounted_inputs(setting, widths)


def _uncounted_inputs(setting: Setting, widths: Widths) -> int:
    """Return the elements per token that trained matrices save and that no other term counts."""
    recipe = setting.layout.recipe

    # The copies to add of each matrix's input, by the input's name (`source`); 0 if not listed.
    copies = Counter(query_latent=1, key_value_latent=1)
    if recipe.adapter:
        copies["routed"] = _experts_per_token(setting, widths)  # The tokens sent to experts.
        copies["recurrent"] = 1  # The output of DeltaNet or Mamba.

    trained = adapted(widths, recipe) if recipe.adapter else widths.projections
    return sum(copies[matrix.source] * matrix.inputs for matrix in trained)


def _elements_by_name(setting: Setting, widths: Widths, *, has_32_bit_stream: bool) -> Counter[str]:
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
        elements["wide_norms"] = block_norms if has_32_bit_stream and not has_post_norms else 0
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


def _copies_per_norm(copies: Counter[str], widths: Widths) -> float:
    """Return the mean copies of a norm's output, given the saved copies of each tensor by name.

    These outputs are named after the blocks that read them.
    """
    return (copies["attention"] + copies["feed_forward"]) / widths.norms


def _with_autocast_inputs(widths: Widths, whole: Kept) -> Kept:
    """Return `whole` with one copy of a norm's output for each matrix that reads it.

    For example, separate query, key and value matrices save three copies.
    """
    copies = Counter(matrix.source for matrix in widths.projections if matrix.targets)
    # The count omits matrices that have no `targets`, but each output is saved at least once.
    copies_per_norm = max(_copies_per_norm(copies, widths), 1)
    return whole._replace(norm_outputs=copies_per_norm * whole.norm_outputs)


def _with_adapter_inputs(setting: Setting, widths: Widths, whole: Kept, input_bytes: int) -> Kept:
    """Return `whole` corrected for LoRA, in which only the adapters save their inputs."""
    layout = setting.layout
    adapter = layout.recipe.adapter
    assert adapter is not None
    trained = list(adapted(widths, layout.recipe))

    # Adapters that read the same tensor share it, unless autocast or dropout gives each a copy.
    input_names = [matrix.source for matrix in trained]
    has_own_copies = layout.uses_autocast or bool(adapter.dropout)
    copies = Counter(input_names if has_own_copies else set(input_names))

    # The attention core saves its output itself, so sharing that output costs nothing.
    further_core_outputs = copies["core"] if has_own_copies else 0

    # The output of the activation function is kept only if an adapter reads it.
    activated_bytes = input_bytes * widths.feed_forward * setting.group_tokens / layout.tensor
    unread_bytes = only_if(not copies["activation"], activated_bytes)

    # Each adapter saves the low-rank vector between its two matrices, and with dropout a mask of
    # one byte per input element.
    low_rank_bytes = ACTIVATION_BYTES * adapter.rank * len(trained) * setting.group_tokens
    mask_width = sum(matrix.inputs for matrix in trained) if adapter.dropout else 0
    return whole._replace(
        dropout_masks=whole.dropout_masks + mask_width * setting.gpu_tokens,
        norm_outputs=_copies_per_norm(copies, widths) * whole.norm_outputs,
        core_output=(1 + further_core_outputs) * whole.core_output,
        latents=whole.latents + low_rank_bytes,
        feed_forward=whole.feed_forward - unread_bytes,
        # The frozen matrices of routed experts save no inputs.
        expert_inputs=0.0,
        expert_activated=0.0,
    )


def _with_unfused_experts(setting: Setting, widths: Widths, whole: Kept) -> Kept:
    """Return `whole` with the further tensors that routed experts save, unless they are fused."""
    recipe = setting.layout.recipe
    has_custom_code = recipe.follows_family and "own_experts" in family_of(widths.model)
    is_fused = recipe.effective_kernels == "fused" and not has_custom_code
    if not widths.experts or is_fused:
        return whole

    # Weighting and combining their results saves two more copies of the routed tokens.
    results = 2 * _experts_per_token(setting, widths) * widths.experts.token
    whole = whole._replace(
        expert_inputs=whole.expert_inputs + ACTIVATION_BYTES * results * setting.gpu_tokens
    )
    if widths.is_gated:
        # The activated gate joins the gate and the linear half: three tensors instead of two.
        whole = whole._replace(expert_inner=3 / 2 * whole.expert_inner)
    return whole


def _with_norm_and_gate_kernels(setting: Setting, widths: Widths, whole: Kept) -> Kept:
    """Return `whole` with what the recipe's kernels save in the norms and in a gated block."""
    recipe = setting.layout.recipe
    norm_elements = setting.gpu_tokens * (widths.norms * widths.hidden + widths.further_norms)
    if recipe.effective_kernels == "fused":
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

    `whole` is the result of `whole_layer`. The peak is either in the feed-forward block or, without
    FlashAttention, in the softmax.
    """
    # `whole.scores` has `SCORE_BYTES` per score, which the softmax raises to `SOFTMAX_PEAK_BYTES`.
    softmax_increase = (SOFTMAX_PEAK_BYTES / SCORE_BYTES - 1) * whole.scores
    transient = np.maximum(_feed_forward_peak(setting, widths), softmax_increase)
    outside_block = sum(whole._replace(feed_forward=0.0, expert_inner=0.0, expert_activated=0.0))

    # The gradient of the residual stream and, with full recomputation, its checkpoint.
    streams = 2 if setting.layout.recompute == "full" else 1
    residuals = streams * _stream_bytes(setting) * setting.gpu_tokens * widths.hidden
    return transient + outside_block + residuals


def _feed_forward_peak(setting: Setting, widths: Widths) -> Values:
    """Return the bytes inside the feed-forward block at the peak of its backward pass."""
    layout = setting.layout
    inner_elements = widths.feed_forward * setting.group_tokens / layout.tensor
    if experts := widths.experts:
        routed_width = _experts_per_token(setting, widths) * experts.width
        inner_elements = inner_elements + routed_width * setting.gpu_tokens

    # A gated block holds the gate, its activation and the linear half, and their three gradients.
    inner_tensors = 6 if widths.is_gated else 3
    peak = ACTIVATION_BYTES * inner_tensors * inner_elements

    # Adapters of experts get their gradients from those of the whole merged weights.
    peak = peak + ACTIVATION_BYTES * merged_parameters(widths, layout.recipe)

    # Under autocast, PEFT casts the input of the down matrix's adapter to 32 bits.
    adapts_down = any("down" in matrix.targets for matrix in adapted(widths, layout.recipe))
    if adapts_down and layout.uses_autocast:
        peak = peak + MASTER_BYTES * widths.feed_forward * setting.group_tokens
    return peak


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
