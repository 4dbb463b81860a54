"""Compute time of one GPU, and launch time of its host, in a pass of a layer or of the loss.

A matrix product takes its FLOP divided by a calibrated share of the GPU's peak. Every other kernel
takes its memory traffic divided by the memory bandwidth. The backward pass takes twice as long as
the forward pass, except that a frozen matrix needs no weight gradient. `layer_kernels` is the main
function.

All times are seconds per micro-batch, and may be arrays. `setting.fit` holds the calibration
constants, and `widths` the dimensions of the layer. `setting.group_tokens` counts the tokens of a
tensor-parallel group, and `setting.gpu_tokens` those in one GPU's norms and residuals, which are
fewer under sequence parallelism.
"""

from typing import NamedTuple

from planner.models.costs.adapters import (
    adapted,
    adapted_width,
    adapter_parameters,
    merged_parameters,
)
from planner.models.costs.layout import Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Attention, Experts, Widths

# Counted from the operations of transformers 5.27, peft 0.22 and TRL 1.20. "Eager" kernels are
# PyTorch's unfused ones, and an adapter is a LoRA adapter.
EAGER_ROTARY_SHARE = 1 / 2
"""Share of `eager_bytes` per element of the rotary embedding, which stays in 16 bits."""
EAGER_GATE_SHARE = 1 / 8
"""Share of `eager_bytes` per element of SwiGLU, which writes and reads one more tensor."""
BF16_ADAPTER_SHARE = 0.56
"""Share of `adapter_bytes` of a 16-bit adapter, which needs no casts."""
NO_DROPOUT_SHARE = 0.75
"""Share of an adapter's memory traffic that remains without dropout."""
FUSED_SOFTMAX_SHARE = 1 / 6
"""Share of `logit_bytes` of a cross-entropy kernel that works in place on 16-bit logits."""
WRAPPER_LAUNCH_SHARE = 5 / 38
"""Kernels of an adapter over those of a layer; dequantising a matrix is assumed to cost as much."""
DEQUANTISATION_BYTES = {"bf16": 0.0, "nf4": 0.5 + 2, "int8": 1.0 + 2}
"""Bytes read and written per frozen weight in each pass."""
MERGE_BYTES = 2 + 2
"""Bytes read and written per weight of an expert, when its adapter is added to it."""
AUTOCAST_BYTES = 4 + 2
"""Bytes read and written to cast a 32-bit weight, or its gradient."""
NEWTON_SCHULZ_FLOP = 5 * 5
"""Muon's FLOP per parameter and row: five steps of 4 m^2 n + 2 m^3, for a typical n = 2 m."""
USUAL_NORMS = 2
"""Norms of a usual layer, one for attention and one for the MLP. Constants that are calibrated per
layer are scaled by a layer's norms over this number."""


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
    """Products, dropout, casts and sums of the adapters."""
    fixed: Values
    """Overhead that does not depend on the number of tokens."""

    @property
    def total(self) -> Values:
        """The seconds of all kernels together."""
        return sum(self)


def precision_gain(setting: Setting) -> Values:
    """Return the speed-up of the layers' matrix products in the recipe's precision over 16 bits.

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
    if peak is None:
        return 1.0
    return efficiency * peak / device.peak


def matrix_rate(setting: Setting, hidden: int, split: Values) -> Values:
    """Return the 16-bit FLOP/s of one GPU, if each matrix is divided among `split` GPUs.

    Narrow matrices are less efficient: the rate halves where hidden / split is `matrix_width`.
    """
    narrowness = 1 + setting.fit.matrix_width * split / hidden
    return setting.device.peak * setting.fit.matrix_efficiency / narrowness


def product_seconds(setting: Setting, hidden: int, parameters: Values) -> Values:
    """Return the forward seconds of matrices with so many `parameters` in a whole tensor group."""
    tensor = setting.layout.tensor
    rate = matrix_rate(setting, hidden, tensor) * precision_gain(setting)
    return 2 * setting.group_tokens * parameters / tensor / rate


def layer_kernels(setting: Setting, widths: Widths) -> Kernels:
    """Return the seconds of one GPU in the forward pass of a layer."""
    fit = setting.fit
    bandwidth = setting.device.memory_bandwidth

    norm_elements = setting.gpu_tokens * widths.hidden * widths.norms / USUAL_NORMS
    norm_traffic = fit.token_bytes * norm_elements + _eager_traffic(setting, widths)
    fixed = fit.kernel_time * widths.norms / USUAL_NORMS

    core = 0.0
    if widths.attention:
        core = _core_seconds(setting, widths.attention, widths.hidden)

    expert_products = expert_inner = routing = 0.0
    if widths.experts:
        expert_products = _expert_product_seconds(setting, widths.experts)
        expert_inner = _expert_inner_seconds(setting, widths.experts, is_gated=widths.is_gated)
        routing = _routing_seconds(setting, widths.experts)

    adapters = 0.0
    if setting.layout.recipe.adapter:
        adapters = _adapter_seconds(setting, widths)

    return Kernels(
        products=_dense_product_seconds(setting, widths),
        core=core,
        norms=norm_traffic / bandwidth,
        inner=_traffic_per_inner_element(setting) * _inner_elements(setting, widths) / bandwidth,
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
    return 2 * forward.total - counted_once + _adapter_gradient_seconds(setting, widths, forward)


def _adapter_gradient_seconds(setting: Setting, widths: Widths, forward: Kernels) -> Values:
    """Return the seconds of the weight gradients of a layer whose own weights are frozen."""
    dense_adapters = _adapter_product_seconds(setting, widths)
    experts = widths.experts
    if not experts:
        return dense_adapters

    # An expert's adapter is added to (merged with) its matrix, and that sum gets a whole gradient.
    merged = merged_parameters(widths, setting.layout.recipe)
    merged_share = merged / (experts.total * experts.parameters)
    return dense_adapters + merged_share * forward.experts


def _adapter_product_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds of the matrix products with the adapters of the dense weights."""
    parameters = adapter_parameters(widths, setting.layout.recipe, with_experts=False)
    return product_seconds(setting, widths.hidden, parameters)


def _adapter_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds of the adapters' products and memory traffic."""
    recipe = setting.layout.recipe
    per_element = _traffic_per_adapter_element(setting)
    traffic = per_element * setting.gpu_tokens * adapted_width(widths, recipe)
    traffic = traffic + MERGE_BYTES * merged_parameters(widths, recipe)
    return _adapter_product_seconds(setting, widths) + traffic / setting.device.memory_bandwidth


def _traffic_per_adapter_element(setting: Setting) -> Values:
    """Return the bytes of memory traffic per activation element that passes an adapter."""
    recipe = setting.layout.recipe
    traffic = setting.fit.adapter_bytes  # Calibrated for 32-bit adapters with dropout.

    has_dropout = recipe.adapter and recipe.adapter.dropout
    if not has_dropout:
        traffic = traffic * NO_DROPOUT_SHARE

    # What counts is how adapters are stored. FSDP2 only computes in 16 bits, and no measured run
    # shows that to be faster.
    is_stored_in_16_bits = recipe.parameter_bytes < 4
    if is_stored_in_16_bits:
        traffic = traffic * BF16_ADAPTER_SHARE
    return traffic


def _eager_traffic(setting: Setting, widths: Widths) -> Values:
    """Return the bytes that unfused norms, rotary embedding and SwiGLU move beyond fused ones."""
    if setting.layout.recipe.effective_kernels == "fused":
        return 0.0

    gate_width = widths.feed_forward if widths.is_gated else 0
    elements = widths.norms * widths.hidden + widths.further_norms + EAGER_GATE_SHARE * gate_width
    if attention := widths.attention:
        # The rotary embedding applies to queries and keys, but not to values.
        elements += EAGER_ROTARY_SHARE * (attention.queries + attention.keys_and_values / 2)
    return setting.fit.eager_bytes * setting.gpu_tokens * elements


def _conversion_bytes(setting: Setting) -> float:
    """Return the memory traffic of converting a dense weight to 16 bits for one pass."""
    recipe = setting.layout.recipe
    if recipe.adapter:
        return DEQUANTISATION_BYTES[recipe.frozen_precision]
    if setting.layout.framework == "transformers" and recipe.master_weights:
        return AUTOCAST_BYTES
    return 0


def _dense_product_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds of the matrix products with the dense weights."""
    layout = setting.layout

    # `product_seconds` divides all work by `tensor`, so work that is repeated is scaled up. Keys
    # and values are divided only by whole heads: with 2 heads on 8 GPUs, their parameters count
    # 4 times. The work of replicated matrices is divided only by sequence parallelism.
    key_value = widths.key_value * layout.tensor / setting.key_value_split(widths)
    replicated = widths.replicated * layout.tensor / layout.sequence_split
    arithmetic = product_seconds(setting, widths.hidden, widths.divided + key_value + replicated)

    # However few the tokens, the weights are read and their gradients accumulated.
    per_weight = setting.fit.weight_bytes + _conversion_bytes(setting)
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

    # The kernel's start-up costs as much as some more keys. It starts once per context rank.
    startup_keys = fit.attention_keys * layout.context
    keys = attention.seen(setting.sequence) + startup_keys
    softmax_flop = fit.softmax_flop * attention.heads
    return queries * keys * (attention.flop_per_key + softmax_flop) / (rate * fit.attention_speed)


def _traffic_per_inner_element(setting: Setting) -> Values:
    """Return the bytes of memory traffic per activation element between two matrices."""
    is_cast = setting.layout.recipe.precision != "bf16"
    return setting.fit.inner_bytes + only_if(is_cast, setting.fit.cast_bytes)


def _inner_elements(setting: Setting, widths: Widths) -> Values:
    """Return the activation elements of one GPU between the dense matrices."""
    feed_forward_matrices = 3 if widths.is_gated else 2
    divided_width = feed_forward_matrices * widths.feed_forward + widths.mixer
    keys_and_values = 0.0
    if attention := widths.attention:
        divided_width += attention.queries + attention.output
        keys_and_values = attention.keys_and_values / setting.key_value_split(widths)
    return setting.group_tokens * (divided_width / setting.layout.tensor + keys_and_values)


def _expert_product_seconds(setting: Setting, experts: Experts) -> Values:
    """Return the seconds of the matrix products with the routed experts, under even routing."""
    fit = setting.fit
    layout = setting.layout
    input_width = experts.token
    rate = matrix_rate(setting, input_width, layout.expert_tensor) * precision_gain(setting)
    flop = 2 * setting.gpu_tokens * experts.per_token * experts.parameters

    # The more experts a GPU has, the fewer tokens share the traffic of each weight.
    local_parameters = experts.total * experts.parameters / layout.expert_gpus
    conversion = _conversion_bytes(setting) if layout.recipe.quantised_experts else 0
    weight_traffic = (fit.expert_weight_bytes + conversion) * local_parameters
    return flop / (rate * fit.expert_efficiency) + weight_traffic / setting.device.memory_bandwidth


def _expert_inner_seconds(setting: Setting, experts: Experts, *, is_gated: bool) -> Values:
    """Return the seconds of the activation function and the casts inside the routed experts."""
    matrices = 3 if is_gated else 2
    inner_width = matrices * experts.width
    elements = setting.gpu_tokens * experts.per_token * inner_width
    return _traffic_per_inner_element(setting) * elements / setting.device.memory_bandwidth


def _routing_seconds(setting: Setting, experts: Experts) -> Values:
    """Return the seconds of sorting tokens by expert, and of waiting for the host meanwhile."""
    fit = setting.fit
    layout = setting.layout
    input_width = experts.token
    elements = setting.gpu_tokens * experts.per_token * input_width

    # If a GPU has more than one expert, `alltoall` sorts the arriving tokens again, by expert. It
    # does so for the tokens of the whole expert-tensor group.
    has_several_experts = layout.expert < experts.total
    sorts_again = (layout.recipe.dispatcher == "alltoall") & has_several_experts
    second_sort = only_if(sorts_again, fit.alltoall_bytes * layout.expert_tensor)
    sorting = (fit.routing_bytes + second_sort) * elements / setting.device.memory_bandwidth

    # Unless the whole step is a CUDA graph, the GPU waits while the host reads the token counts.
    host_wait = fit.routing_time * _share_outside_graphs(setting)

    # After that wait, Megatron-Core launches the experts one by one. A partial CUDA graph ends
    # before the experts, so only a full one removes these launches.
    launches_each = layout.framework == "megatron" and layout.recipe.cuda_graphs != "full"
    launches = only_if(launches_each, fit.expert_time * experts.total / layout.expert)
    return sorting + host_wait + launches


def _share_outside_graphs(setting: Setting) -> Values:
    """Return the share of the host's launch time that CUDA graphs do not remove."""
    shares = {"none": 1.0, "partial": setting.fit.partial_graph_launch, "full": 0.0}
    return shares[setting.layout.recipe.cuda_graphs]


def host_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds in which the host launches the forward pass of a layer."""
    fit = setting.fit
    layout = setting.layout
    kernels = fit.launch_time * widths.norms / USUAL_NORMS
    collectives = only_if(layout.tensor > 1, fit.collective_launch)
    context_steps = (layout.context - 1) * fit.context_launch if widths.attention else 0.0
    experts = fit.expert_launch if widths.experts else 0.0

    # Each adapter and each quantised matrix wraps a product in further kernels.
    wrapped_matrices = len(adapted(widths, layout.recipe))
    if layout.recipe.is_quantised:
        wrapped_matrices += sum(projection.matrices for projection in widths.projections)
    wrappers = WRAPPER_LAUNCH_SHARE * wrapped_matrices * fit.launch_time

    launches = kernels + collectives + context_steps + experts + wrappers
    return launches * _share_outside_graphs(setting)


def muon_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds per step in which Muon orthogonalises a GPU's share of a layer's updates.

    The work is proportional to the parameters of each matrix times its shorter side.
    """
    layout = setting.layout
    if layout.recipe.optimizer != "muon" or layout.recipe.adapter:
        return 0.0  # The few rows of an adapter cost next to nothing.

    work = setting.dense_parameters(widths) * widths.hidden / layout.optimizer_shards
    if experts := widths.experts:
        # A sharded optimizer divides the experts among all GPUs that share the dense state.
        # Otherwise a GPU updates all the expert weights that it computes with.
        gpus = layout.optimizer_shards * layout.tensor if layout.zero_stage else layout.expert_gpus
        input_width = experts.token
        shorter_side = min(experts.width, input_width)
        work = work + experts.total * experts.parameters / gpus * shorter_side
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

    # The backward pass usually has two products: for the input gradient and the weight gradient.
    further_products = 0
    if recipe.effective_loss == "fused":
        further_products += 1  # TRL's fused loss computes the logits again.
    if recipe.adapter is not None and "output" not in recipe.adapter.also_trained:
        further_products -= 1  # A frozen output layer has no weight gradient.
    backward = 2 * forward + further_products * (product + weight_traffic / bandwidth)
    return forward, backward
