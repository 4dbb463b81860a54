"""Writes the Python source of a model's feed-forward blocks and experts for TorchTitan 0.5.

The source is one function, `feed_forward(layer, split)`, where `split` holds the keyword argument
for sequence parallelism. The file around it defines `HIDDEN`, `PARALLELISM` and the initialisers
`MATRIX` and `RESIDUAL_MATRIX`.
"""

from typing import TYPE_CHECKING

from planner.formats.frameworks.torchtitan.attention import COMMON, Snippet
from planner.formats.frameworks.torchtitan.family import (
    BALANCING_COEFFICIENT,
    GPT_OSS,
    family_of,
    has_group_limit,
    settings_of,
)

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


def feed_forward_source(model: "Transformer") -> Snippet:
    """Return the function `feed_forward(layer, split)`, which gives a dense block or experts."""
    head = """\
def feed_forward(layer, split):
    block = {"dim": HIDDEN, "w13_param_init": MATRIX, "w2_param_init": RESIDUAL_MATRIX, **split}
"""
    width = model.effective_feed_forward
    return_dense = f"return config_utils.make_ffn_config(hidden_dim={width}, **block)\n"
    if not model.moe_layers:
        return Snippet(imports=[], text=f"{head}    {return_dense}")
    if model.feed_forward_layers:
        head += f"    if layer in {list(model.feed_forward_layers)}:\n        {return_dense}"

    router = _router(model)
    routed = _routed_experts(model)
    shared = _shared_experts(model)
    text = f"""\
{head}\
    experts = {{"dim": HIDDEN, "num_experts": {model.experts}, "top_k": {model.experts_per_token}}}
    enable_ep = PARALLELISM["expert_parallel_degree"] > 1
{routed.text}\
    return config_utils.make_moe_config(
        num_experts={model.experts},
{router.text}\
        routed_experts=routed,
        shared_experts={shared.text},
        **split,
    )
"""
    return Snippet([*router.imports, *routed.imports, *shared.imports], text)


def _router(model: "Transformer") -> Snippet:
    """Return the arguments of `make_moe_config` that choose experts and balance their loads."""
    router = settings_of(model).router
    score = router.score.capitalize()
    imports = [f"{COMMON}:{score}"]

    # Only DeepSeek-V3's router can limit a token to some groups of experts.
    builder = "config_utils.make_router_config"
    groups = ""
    if has_group_limit(model):
        builder = "make_deepseek_v3_router_config"
        imports.append(f"torchtitan.models.deepseek_v3.flavors:{builder}")
        groups = f"""\
            num_expert_groups={model.expert_groups},
            num_limited_groups={router.groups_per_token},
"""

    # The predicted time assumes even loads, so a router without any balancing gets a loss.
    loss_weight = None
    if router.has_usable_loss:
        loss_weight = router.balancing_coefficient
    elif not router.is_balanced:
        loss_weight = BALANCING_COEFFICIENT

    # TorchTitan has no loss per sequence; its own DeepSeek-V3 balances each micro-batch.
    loss_scope = "batch_wise" if router.balancing == "global_batch" else "microbatch_wise"

    # TorchTitan creates the expert bias only if it is given a step by which to update it.
    bias_step = None
    if router.expert_bias:
        bias_step = router.bias_update_rate or BALANCING_COEFFICIENT

    advice = ""
    if model.settings is None:
        advice = "        # Adjust: the scores of the router, and load balancing.\n"
    text = f"""\
{advice}\
        router={builder}(
            gate_param_init=MATRIX,
            score_func={score}.Config(),
            route_norm={router.normalised},
            route_scale={router.scale},
{groups}\
            **experts,
        ),
        aux_loss_coeff={loss_weight},
        aux_loss_type="{loss_scope}",
        load_balance_coeff={bias_step},
"""
    return Snippet(imports, text)


def _routed_experts(model: "Transformer") -> Snippet:
    """Return the statements that assign the routed experts to the variable `routed`."""
    width = model.effective_expert_feed_forward
    if family_of(model) is GPT_OSS:
        text = f"""\
    routed = flavors._make_gptoss_experts_config(
        hidden_dim={width}, layer_id=layer, enable_ep=enable_ep, **experts
    )
    routed.activation_fn.limit = {settings_of(model).activation_clamp}
"""
        return Snippet(["torchtitan.models.gpt_oss:flavors"], text)

    text = f"""\
    routed = config_utils.make_routed_experts_config(
        hidden_dim={width},
        param_init={{
            "w1_EFD": MATRIX["weight"],
            "w3_EFD": MATRIX["weight"],
            "w2_EDF": RESIDUAL_MATRIX["weight"],
        }},
        enable_ep=enable_ep,
        **experts,
    )
"""
    return Snippet(imports=[], text=text)


def _shared_experts(model: "Transformer") -> Snippet:
    """Return an expression for the shared experts."""
    width = model.shared_feed_forward
    if not width:
        return Snippet(imports=[], text="None")
    if settings_of(model).router.shared_gate:
        builder = "_shared_experts_config"
        text = f"{builder}(dim=HIDDEN, hidden_dim={width}, layer_id=layer, **split)"
        return Snippet([f"torchtitan.models.qwen3_5.flavors:{builder}"], text)
    return Snippet(
        imports=[], text=f"config_utils.make_shared_expert_ffn_config(hidden_dim={width}, **block)"
    )
