"""Compute time of one GPU in the routed experts of a layer: products, activation and routing.

The experts of a GPU compute with `tokens` copies of tokens, one for each expert that a token passes
through. Matrix products take their FLOP divided by a calibrated rate, and other kernels their
memory traffic divided by the memory bandwidth.
"""

from planner.models.costs.kernels.host import share_outside_graphs
from planner.models.costs.kernels.rates import (
    conversion_bytes,
    matrix_rate,
    precision_gain,
    traffic_per_inner_element,
)
from planner.models.costs.layout import Values, only_if
from planner.models.costs.setting import Setting
from planner.models.costs.widths import Experts, Widths
from planner.models.descriptions.hf_modules import family_of


def experts_per_token(setting: Setting, widths: Widths) -> int:
    """Return the number of routed experts that compute with each token."""
    if widths.experts is None:
        return 0

    # Some models' code in `transformers` passes every token through all experts.
    traits = family_of(widths.model)  # What is known about the code of this model family.
    runs_all = setting.layout.recipe.uses_trainer and "runs_all_experts" in traits
    return widths.experts.total if runs_all else widths.experts.per_token


def expert_product_seconds(setting: Setting, experts: Experts, tokens: Values) -> Values:
    """Return the seconds of the matrix products with the routed experts, under even routing."""
    fit = setting.fit
    layout = setting.layout
    input_width = experts.token
    rate = matrix_rate(setting, input_width, layout.expert_tensor) * precision_gain(setting)
    flop = 2 * tokens * experts.parameters

    # The more experts a GPU has, the fewer tokens share the traffic of each weight.
    local_parameters = experts.total * experts.parameters / layout.expert_gpus
    conversion = conversion_bytes(setting) if layout.recipe.quantised_experts else 0
    weight_traffic = (fit.expert_weight_bytes + conversion) * local_parameters
    return flop / (rate * fit.expert_efficiency) + weight_traffic / setting.device.memory_bandwidth


def expert_inner_seconds(
    setting: Setting, experts: Experts, tokens: Values, *, is_gated: bool
) -> Values:
    """Return the seconds of the activation function and the casts inside the routed experts."""
    matrices = 3 if is_gated else 2
    inner_width = matrices * experts.width
    elements = tokens * inner_width
    return traffic_per_inner_element(setting) * elements / setting.device.memory_bandwidth


def routing_seconds(setting: Setting, experts: Experts, tokens: Values) -> Values:
    """Return the seconds of sorting tokens by expert, and of waiting for the host meanwhile."""
    fit = setting.fit
    layout = setting.layout
    input_width = experts.token
    elements = tokens * input_width

    # If a GPU has more than one expert, `alltoall` sorts the arriving tokens again, by expert. It
    # does so for the tokens of the whole expert-tensor group.
    has_several_experts = layout.expert < experts.total
    sorts_again = (layout.recipe.dispatcher == "alltoall") & has_several_experts
    second_sort = only_if(sorts_again, fit.alltoall_bytes * layout.expert_tensor)
    sorting = (fit.routing_bytes + second_sort) * elements / setting.device.memory_bandwidth

    # Unless the whole step is a CUDA graph, the GPU waits while the host reads the token counts.
    host_wait = fit.routing_time * share_outside_graphs(setting)

    # After that wait, Megatron-Core launches the experts one by one. A partial CUDA graph ends
    # before the experts, so only a full one removes these launches.
    launches_each = layout.framework == "megatron" and layout.recipe.cuda_graphs != "full"
    launches = only_if(launches_each, fit.expert_time * experts.total / layout.expert)
    return sorting + host_wait + launches
