"""Seconds that a GPU and its host compute in a pass of a layer or of the loss.

Products run at a share of the peak, and everything else is memory traffic. The backward pass takes
twice as long as the forward pass, except that a frozen matrix needs no weight gradient. For a dense
layer and a released calibration the terms are those of `compute`.
"""

from typing import NamedTuple

from planner.models.costs.adapters import (
    adapted,
    adapted_width,
    adapter_parameters,
    merged_parameters,
)
from planner.models.costs.layout import Values
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Attention, Experts, Widths

# Counted from the operations of transformers 5.27, peft 0.22 and TRL 1.20.
EAGER_ROTARY_SHARE = 1 / 2
"""Share of `eager_bytes` per element of the rotary embedding, which stays in 16 bits."""
EAGER_GATE_SHARE = 1 / 8
"""The same for SwiGLU, which writes and reads one more tensor."""
BF16_ADAPTER_SHARE = 0.56
"""Share of `adapter_bytes` of a 16-bit adapter, which needs no casts."""
NO_DROPOUT_SHARE = 0.75
"""Share of either that remains without dropout."""
FUSED_SOFTMAX_SHARE = 1 / 6
"""Share of `logit_bytes` of a cross-entropy kernel that works in place on 16-bit logits."""
WRAPPER_LAUNCH_SHARE = 5 / 38
"""Kernels of an adapter over those of a layer; dequantising a matrix is assumed to cost as much."""
DEQUANTISATION_BYTES = {"bf16": 0.0, "nf4": 0.5 + 2, "int8": 1.0 + 2}
"""Bytes read and written per frozen weight in each pass."""
MERGE_BYTES = 2 + 2
"""The same for the weight of an expert to which its adapter is added."""
AUTOCAST_BYTES = 4 + 2
"""The same for a 32-bit weight, or its gradient."""
NEWTON_SCHULZ_FLOP = 5 * 5
"""Muon's FLOP per parameter and row: five steps of 4 m^2 n + 2 m^3, for a typical n = 2 m."""


class Kernels(NamedTuple):
    """Seconds of the GPU in the forward pass of a layer."""

    products: Values
    """With the dense weights."""
    core: Values
    """Scores and weighted values of attention."""
    norms: Values
    """With residuals and dropout."""
    inner: Values
    """Rotary embedding, activation function and casts between the dense matrices."""
    experts: Values
    """Products with the routed experts."""
    expert_inner: Values
    """Their activation function and casts."""
    routing: Values
    """Choosing experts, sorting tokens for them, and adding up their results."""
    adapters: Values
    """Their products, dropout, casts and sums."""
    fixed: Values

    @property
    def total(self) -> Values:
        """All of them."""
        return sum(self)


def precision_gain(setting: Setting) -> Values:
    """Return how many times as fast as in 16 bits the products of the layers are.

    It is 1 on a GPU that has no peak for the precision.
    """
    device = setting.device
    fit = setting.fit
    peak, efficiency = {
        "bf16": (None, 1.0),
        "fp8": (device.peak_8bit, fit.fp8_efficiency),
        "mxfp8": (device.peak_8bit, fit.mxfp8_efficiency),
        "nvfp4": (device.peak_4bit, fit.nvfp4_efficiency),
    }[setting.layout.recipe.precision]
    return 1.0 if peak is None else efficiency * peak / device.peak


def matrix_rate(setting: Setting, hidden: int, split: Values) -> Values:
    """Return the 16-bit FLOP/s of one of `split` GPUs that divide some matrices."""
    narrowness = 1 + setting.fit.matrix_width * split / hidden
    return setting.device.peak * setting.fit.matrix_efficiency / narrowness


def product_seconds(setting: Setting, hidden: int, parameters: Values) -> Values:
    """Return the seconds of the products with so many parameters that a tensor group divides."""
    tensor = setting.layout.tensor
    rate = matrix_rate(setting, hidden, tensor) * precision_gain(setting)
    return 2 * setting.group_tokens * parameters / tensor / rate


def layer_kernels(setting: Setting, widths: Widths) -> Kernels:
    """Return the seconds of one GPU in the forward pass of a layer."""
    fit = setting.fit
    bandwidth = setting.device.memory_bandwidth
    norm_elements = setting.own_tokens * widths.hidden * widths.norms / 2
    norm_traffic = fit.token_bytes * norm_elements + _eager_traffic(setting, widths)
    experts = widths.experts
    return Kernels(
        products=_dense_products(setting, widths),
        core=_core(setting, widths.attention, widths.hidden) if widths.attention else 0.0,
        norms=norm_traffic / bandwidth,
        inner=_inner_bytes(setting) * _inner_elements(setting, widths) / bandwidth,
        experts=_expert_products(setting, experts, experts.token) if experts else 0.0,
        expert_inner=_expert_inner(setting, experts, widths) if experts else 0.0,
        routing=_routing(setting, experts, experts.token) if experts else 0.0,
        adapters=_adapters(setting, widths) if setting.layout.recipe.adapter else 0.0,
        fixed=fit.kernel_time * widths.norms / 2,
    )


def backward_seconds(setting: Setting, widths: Widths, forward: Kernels) -> Values:
    """Return the seconds of one GPU in the backward pass of a layer, without recomputation."""
    recipe = setting.layout.recipe
    if recipe.adapter is None:
        return 2 * forward.total
    # Frozen products and the adapters' memory traffic cost the same in both passes.
    once = forward.products + forward.experts + forward.adapters
    gradients = _adapter_products(setting, widths)
    if experts := widths.experts:  # Merged weights get a whole gradient.
        share = merged_parameters(widths, recipe) / (experts.total * experts.parameters)
        gradients = gradients + share * forward.experts
    return 2 * forward.total - once + gradients


def _adapter_products(setting: Setting, widths: Widths) -> Values:
    dense = adapter_parameters(widths, setting.layout.recipe, with_experts=False)
    return product_seconds(setting, widths.hidden, dense)


def _adapters(setting: Setting, widths: Widths) -> Values:
    recipe = setting.layout.recipe
    has_dropout = recipe.adapter and recipe.adapter.dropout
    per_element = setting.fit.adapter_bytes * (1.0 if has_dropout else NO_DROPOUT_SHARE)
    # Only peft has 32-bit adapters. TRL casts those of a quantised model. FSDP2 casts them too,
    # but gets no credit: its own work per parameter is not priced, and no run shows it beating DDP.
    if recipe.parameter_bytes < 4:
        per_element = per_element * BF16_ADAPTER_SHARE
    traffic = per_element * setting.own_tokens * adapted_width(widths, recipe)
    traffic = traffic + MERGE_BYTES * merged_parameters(widths, recipe)
    return _adapter_products(setting, widths) + traffic / setting.device.memory_bandwidth


def _eager_traffic(setting: Setting, widths: Widths) -> Values:
    """Return the bytes that unfused norms, rotary embedding and SwiGLU move in addition."""
    if setting.layout.recipe.effective_kernels == "fused":
        return 0.0
    gates = widths.is_gated * widths.feed_forward
    elements = widths.norms * widths.hidden + widths.further_norms + EAGER_GATE_SHARE * gates
    if attention := widths.attention:
        elements += EAGER_ROTARY_SHARE * (attention.queries + attention.keys_and_values / 2)
    return setting.fit.eager_bytes * setting.own_tokens * elements


def _conversion_bytes(setting: Setting) -> float:
    """Return the memory traffic of converting a dense weight to 16 bits for one pass."""
    recipe = setting.layout.recipe
    if recipe.adapter:
        return DEQUANTISATION_BYTES[recipe.frozen_precision]
    return (setting.layout.framework == "transformers" and recipe.master_weights) * AUTOCAST_BYTES


def _dense_products(setting: Setting, widths: Widths) -> Values:
    layout = setting.layout
    key_value = widths.key_value * layout.tensor / setting.key_value_split(widths)
    replicated = widths.replicated * layout.tensor / layout.sequence_split
    arithmetic = product_seconds(setting, widths.hidden, widths.divided + key_value + replicated)
    # However few the tokens, the weights are read and their gradients accumulated.
    per_weight = setting.fit.weight_bytes + _conversion_bytes(setting)
    weight_traffic = per_weight * setting.dense_parameters(widths)
    return arithmetic + weight_traffic / setting.device.memory_bandwidth


def _core(setting: Setting, attention: Attention, hidden: int) -> Values:
    fit = setting.fit
    layout = setting.layout
    rate = matrix_rate(setting, hidden, layout.tensor)
    queries = setting.group_tokens / layout.tensor
    if not layout.recipe.flash_attention:
        # Masked scores are computed too, and every score passes through memory.
        products = queries * setting.sequence * attention.flop_per_key / rate
        score_traffic = fit.score_bytes * queries * attention.heads * setting.sequence
        return products + score_traffic / setting.device.memory_bandwidth
    # Each step of a context ring launches the kernel again.
    keys = attention.seen(setting.sequence) + fit.attention_keys * layout.context
    softmax_flop = fit.softmax_flop * attention.heads
    return queries * keys * (attention.flop_per_key + softmax_flop) / (rate * fit.attention_speed)


def _inner_bytes(setting: Setting) -> Values:
    """Return the memory traffic per element between two matrices."""
    is_cast = setting.layout.recipe.precision != "bf16"
    return setting.fit.inner_bytes + is_cast * setting.fit.cast_bytes


def _inner_elements(setting: Setting, widths: Widths) -> Values:
    """Return the elements of one GPU between the dense matrices."""
    divided = (3 if widths.is_gated else 2) * widths.feed_forward + widths.mixer
    keys_and_values = 0.0
    if attention := widths.attention:
        divided += attention.queries + attention.output
        keys_and_values = attention.keys_and_values / setting.key_value_split(widths)
    return setting.group_tokens * (divided / setting.layout.tensor + keys_and_values)


def _expert_products(setting: Setting, experts: Experts, hidden: int) -> Values:
    fit = setting.fit
    layout = setting.layout
    rate = matrix_rate(setting, hidden, layout.expert_tensor) * precision_gain(setting)
    flop = 2 * setting.own_tokens * experts.per_token * experts.parameters
    # The more experts a GPU has, the fewer tokens share the traffic of each weight.
    own_parameters = experts.total * experts.parameters / layout.expert_gpus
    conversion = layout.recipe.quantised_experts * _conversion_bytes(setting)
    weight_traffic = (fit.expert_weight_bytes + conversion) * own_parameters
    return flop / (rate * fit.expert_efficiency) + weight_traffic / setting.device.memory_bandwidth


def _expert_inner(setting: Setting, experts: Experts, widths: Widths) -> Values:
    width = (3 if widths.is_gated else 2) * experts.width
    elements = setting.own_tokens * experts.per_token * width
    return _inner_bytes(setting) * elements / setting.device.memory_bandwidth


def _routing(setting: Setting, experts: Experts, hidden: int) -> Values:
    fit = setting.fit
    layout = setting.layout
    elements = setting.own_tokens * experts.per_token * hidden
    # `alltoall` sorts what arrives again, by expert, for the whole expert-tensor group.
    sorts_again = (layout.recipe.dispatcher == "alltoall") & (layout.expert < experts.total)
    per_element = fit.routing_bytes + sorts_again * fit.alltoall_bytes * layout.expert_tensor
    sorting = per_element * elements / setting.device.memory_bandwidth
    # Unless the whole step is a graph, the GPU waits while the host reads the token counts.
    wait = fit.routing_time * _share_outside_graphs(setting)
    # Only then does Megatron-Core launch the experts, one by one; partial graphs end before them.
    launches_each = layout.framework == "megatron" and layout.recipe.cuda_graphs != "full"
    launches = launches_each * fit.expert_time * experts.total / layout.expert
    return sorting + wait + launches


def _share_outside_graphs(setting: Setting) -> Values:
    shares = {"none": 1.0, "partial": setting.fit.partial_graph_launch, "full": 0.0}
    return shares[setting.layout.recipe.cuda_graphs]


def host_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds in which the host launches the forward pass of a layer."""
    fit = setting.fit
    layout = setting.layout
    kernels = fit.launch_time * widths.norms / 2
    collectives = (layout.tensor > 1) * fit.collective_launch
    context_steps = (layout.context - 1) * fit.context_launch if widths.attention else 0.0
    experts = fit.expert_launch if widths.experts else 0.0
    quantised = layout.recipe.is_quantised * sum(x.matrices for x in widths.projections)
    wrappers = WRAPPER_LAUNCH_SHARE * (len(adapted(widths, layout.recipe)) + quantised)
    launches = kernels + collectives + context_steps + experts + wrappers * fit.launch_time
    return launches * _share_outside_graphs(setting)


def muon_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds per step to orthogonalise a layer's updates, divided as its state is."""
    layout = setting.layout
    if layout.recipe.optimizer != "muon" or layout.recipe.adapter:
        return 0.0  # The few rows of an adapter cost next to nothing.
    work = setting.dense_parameters(widths) * widths.hidden / layout.optimizer_shards
    if experts := widths.experts:
        gpus = layout.optimizer_shards * layout.tensor if layout.zero_stage else layout.expert_gpus
        work = work + experts.total * experts.parameters / gpus * min(experts.width, experts.token)
    return NEWTON_SCHULZ_FLOP * work / matrix_rate(setting, widths.hidden, 1)


def loss_seconds(setting: Setting, hidden: int, vocabulary: int) -> tuple[Values, Values]:
    """Return the forward and backward seconds of the output layer and the loss, in 16 bits."""
    fit = setting.fit
    recipe = setting.layout.recipe
    tensor = setting.layout.tensor
    bandwidth = setting.device.memory_bandwidth
    logits = setting.group_tokens * vocabulary / tensor
    product = 2 * logits * hidden / matrix_rate(setting, hidden, tensor)
    is_one_kernel = recipe.effective_loss in ("in_place", "fused")
    softmax_traffic = fit.logit_bytes * logits * (FUSED_SOFTMAX_SHARE if is_one_kernel else 1.0)
    weight_traffic = setting.loss_chunks * fit.weight_bytes * vocabulary * hidden / tensor
    forward = product + (softmax_traffic + weight_traffic) / bandwidth
    # TRL's fused loss computes the logits again, and a frozen layer has no weight gradient.
    is_frozen = recipe.adapter is not None and "output" not in recipe.adapter.also_trained
    further_products = (recipe.effective_loss == "fused") - is_frozen
    return forward, 2 * forward + further_products * (product + weight_traffic / bandwidth)
