"""Python source that builds a model in TorchTitan 0.4 from its shape and its settings.

A model without settings becomes the flavour of TorchTitan that has its shape, if there is one.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.megatron.architecture import (
    unbuildable_settings as unbuildable_in_megatron,
)
from planner.formats.frameworks.obstacles import OTHER_MODEL, Obstacle
from planner.formats.frameworks.torchtitan.attention import (
    COMMON,
    Source,
    attention_source,
    has_complex_rope,
)
from planner.formats.frameworks.torchtitan.family import (
    BALANCING_COEFFICIENT,
    DEEPSEEK,
    DELTA_NET,
    GPT_OSS,
    LLAMA,
    QWEN,
    family_of,
    has_group_limit,
    settings_of,
    unbuildable_settings,
)

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


class Flavor(NamedTuple):
    """A model that TorchTitan 0.4 defines."""

    family: str
    """A package in `torchtitan.models`."""
    name: str
    longest_sequence: int


FLAVORS = {
    "llama-3.2-1b": Flavor("llama3", "1B", 131_072),
    "llama-3.2-3b": Flavor("llama3", "3B", 131_072),
    "llama-3.1-8b": Flavor("llama3", "8B", 131_072),
    "llama-3.1-70b": Flavor("llama3", "70B", 131_072),
    "llama-3.1-405b": Flavor("llama3", "405B", 131_072),
    "qwen3-0.6b": Flavor("qwen3", "0.6B", 40_960),
    "qwen3-1.7b": Flavor("qwen3", "1.7B", 40_960),
    "qwen3-4b": Flavor("qwen3", "4B", 40_960),
    "qwen3-8b": Flavor("qwen3", "8B", 40_960),
    "qwen3-14b": Flavor("qwen3", "14B", 40_960),
    "qwen3-32b": Flavor("qwen3", "32B", 40_960),
    "qwen3-30b": Flavor("qwen3", "30B-A3B", 40_960),
    "qwen3-235b-2507": Flavor("qwen3", "235B-A22B", 40_960),
    "deepseek-v3": Flavor("deepseek_v3", "671B", 16_384),
    "gpt-oss-20b": Flavor("gpt_oss", "20b", 131_072),
    "gpt-oss-120b": Flavor("gpt_oss", "120b", 131_072),
}
"""By the name in our catalog."""


def flavor_of(model: "Transformer", sequence: int) -> Flavor | None:
    """Return the flavour that has the weights and the attention of a model without settings."""

    def shape(each: "Transformer") -> tuple[object, ...]:
        attention = each.heads, each.window, each.window_layers, bool(each.chunked)
        return each.tensors(), each.experts_per_token, attention

    if model.settings:
        return None
    wanted = shape(model)
    for name, flavor in FLAVORS.items():
        known = model.named(name).model_copy(update={"settings": None})
        if sequence <= flavor.longest_sequence and shape(known) == wanted:
            return flavor
    return None


def model_obstacles(model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield the parts and settings of a model that the recipe cannot build."""
    family = family_of(model)
    if model.prediction_layers and family is not DEEPSEEK:
        what = "multi-token prediction layers in a model without latent attention"
        yield Obstacle(what, ("model.prediction_layers=0",))
    if flavor_of(model, sequence):
        return
    has_window = bool(model.window_layers) and (model.window or 0) < sequence
    lacking = {
        "feed-forward blocks without a gate": not model.gated,
        "biases": model.biases and model.settings is None,
        "learned positions": model.positions,
        "chunked attention": model.chunked and has_window,
        "latent attention with a window": model.key_value_rank and has_window,
    }
    built = ["experts", "latent_attention", "window", "head_size", "prediction_layers"]
    if family is DELTA_NET:
        built += ["linear_attention", "attention_gate"]
    parts = [part for part, is_present in lacking.items() if is_present]
    parts += [feature.phrase for name, feature in model.features.items() if name not in built]
    if parts := [*parts, *unbuildable_settings(model, sequence)]:
        settings = model.settings
        lacks_too = settings and any(unbuildable_in_megatron(model, settings, sequence))
        advice = OTHER_MODEL if lacks_too else "try the export `megatron`"
        yield Obstacle(f"a model with {', '.join(parts)}", advice=advice)


def model_notes(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield what the recipe assumes or adds."""
    if flavor := flavor_of(model, sequence):
        yield (
            f"The model is TorchTitan's `{flavor.family}` {flavor.name}, which has the planned "
            "shape; RoPE, norms and routing are that model's."
        )
    elif model.settings is None:
        yield (
            "The model has only a shape, so the recipe assumes RoPE base 10,000, norm epsilon 1e-5 "
            "and defaults for QK norm, biases, activation and router. Plan with its name or its "
            "config.json to get its own."
        )
    elif model.moe_layers and not model.settings.router.is_balanced:
        yield (
            "The model has no usable router balancing. Time and memory assume even loads, "
            f"so the recipe adds an auxiliary loss of weight {BALANCING_COEFFICIENT}."
        )
    if model.settings and has_complex_rope(model) != (family_of(model) in (LLAMA, DEEPSEEK)):
        yield (
            "TorchTitan's adapter for Hugging Face checkpoints assumes another order of the rotary "
            "elements than this model has: convert a checkpoint before loading it."
        )


def model_source(model: "Transformer", sequence: int, backend: str) -> Source:
    """Return `model_config(parallelism)`, given no obstacles; `backend` is `varlen` or `flex`."""
    flavor = flavor_of(model, sequence)
    if flavor is None:
        return _from_blocks(model, sequence, backend)
    predictions = f", num_mtp_layers={model.prediction_layers}" if model.prediction_layers else ""
    text = f"""\
def model_config(parallelism):
    return build_model_config(
        "{flavor.name}", parallelism=parallelism, seq_len=SEQUENCE, attn_backend="{backend}"\
{predictions}
    )
"""
    return Source([f"torchtitan.models.{flavor.family}:build_model_config"], text)


def _from_blocks(model: "Transformer", sequence: int, backend: str) -> Source:
    settings, family = settings_of(model), family_of(model)
    name, module = family.prefix, f"torchtitan.models.{family.package}.model"
    parts = [attention_source(model, sequence, backend), _feed_forward(model), *_adapter(model)]
    changes = list(_changes(model))
    norm, width, scale = f"{COMMON}:RMSNorm", "normalized_shape", "ones_"
    if settings.norm_zero_centred:
        norm, width, scale = f"{module}:OffsetRMSNorm", "dim", "zeros_"
    imports = [
        "functools:partial",
        "torch.nn:init",
        f"{COMMON}:Embedding",
        f"{COMMON}:Linear",
        f"{COMMON}:config_utils",
        f"{COMMON}:decoder_sharding",
        f"{module}:{name}Model",
        f"{module}:{name}TransformerBlock",
        norm,
        *(each for part in (*parts, *changes) for each in part.imports),
    ]
    advice = "" if model.settings else "\n# Adjust: these are not part of the planned model.\n"
    functions = "\n\n".join(part.text for part in parts)
    text = f"""\
# The model is put together from TorchTitan's building blocks.
LAYERS = {model.layers}
HIDDEN = {model.hidden}
VOCABULARY = {model.vocabulary}
{advice}\
ROPE_BASE = {settings.rope_base}
NORM_EPSILON = {settings.norm_epsilon}

# Adjust: the initial weights.
MATRIX = {{"weight": partial(init.normal_, std=0.02)}}
RESIDUAL_MATRIX = {{"weight": partial(init.normal_, std=0.02 / (2 * LAYERS) ** 0.5)}}
SCALE = {{"weight": init.{scale}}}


def norm(sharding, width=HIDDEN):
    return {norm.partition(":")[2]}.Config(
        {width}=width, eps=NORM_EPSILON, param_init=SCALE, sharding_config=sharding
    )


{functions}

def model_config(parallelism):
    split = {{"enable_sp": parallelism.enable_sequence_parallel}}
    layers = [
        {name}TransformerBlock.Config(
            attention_norm=norm(decoder_sharding.norm_sharding_config(**split)),
            attention=attention(layer, split),
            ffn_norm=norm(decoder_sharding.norm_sharding_config(**split)),
            feed_forward=feed_forward(layer, split),
        )
        for layer in range(LAYERS)
    ]
    config = {name}Model.Config(
        max_context_length=SEQUENCE,
        dim=HIDDEN,
        vocab_size=VOCABULARY,
        enable_weight_tying={model.tied},
        tok_embeddings=Embedding.Config(
            num_embeddings=VOCABULARY,
            embedding_dim=HIDDEN,
            param_init=MATRIX,
            sharding_config=decoder_sharding.token_embedding_sharding_config(**split),
        ),
        layers=layers,
        norm=norm(decoder_sharding.pre_lm_head_norm_sharding_config(**split)),
        lm_head=Linear.Config(
            in_features=HIDDEN,
            out_features=VOCABULARY,
            param_init=MATRIX,
            sharding_config=decoder_sharding.lm_head_sharding_config(),
        ),
    )
{"".join(change.text for change in changes)}\
    return config
"""
    return Source(imports, text)


def _changes(model: "Transformer") -> Iterator[Source]:
    """Yield statements for what TorchTitan's builders have no arguments for."""
    settings = settings_of(model)
    has_bias = {
        ".wqkv": settings.qkv_bias,
        ".wo": settings.attention_output_bias,
        ".w13": settings.feed_forward_bias,
        ".w2": settings.feed_forward_bias,
        ".router.gate": settings.router.bias,
    }
    if biased := tuple(name for name in has_bias if has_bias[name]):
        text = f"""\
    for name, linear, _, _ in config.traverse(Linear.Config):
        if name.endswith({biased}):
            linear.bias = True
            linear.param_init = {{**linear.param_init, "bias": init.zeros_}}
"""
        yield Source([], text)
    if model.prediction_layers:
        text = f"""\
    config.mtp_layers = _build_mtp_layers(
        layers[-1], dim=HIDDEN, num_mtp_layers={model.prediction_layers}, **split
    )
    for layer in config.mtp_layers:
        layer.enorm.eps = layer.hnorm.eps = layer.mtp_norm.eps = NORM_EPSILON
"""
        yield Source(["torchtitan.models.deepseek_v3.flavors:_build_mtp_layers"], text)


def _adapter(model: "Transformer") -> Iterator[Source]:
    """Yield the checkpoint names of weights that Qwen3 lacks; its adapter would skip them."""
    settings = settings_of(model)
    router = settings.router
    matrices = {"gate_proj": "w1", "up_proj": "w3", "down_proj": "w2"}
    names: dict[str, str] = {}
    if settings.qkv_bias:
        names |= {f"self_attn.{x}_proj.bias": f"attention.qkv_linear.w{x}.bias" for x in "qkv"}
    if settings.attention_output_bias:
        names["self_attn.o_proj.bias"] = "attention.wo.bias"
    if settings.feed_forward_bias:
        names |= {f"mlp.{old}.bias": f"feed_forward.{new}.bias" for old, new in matrices.items()}
    if model.shared_feed_forward:
        shared = "mlp.shared_expert" if router.shared_gate else "mlp.shared_experts"
        for old, new in matrices.items():
            names[f"{shared}.{old}.weight"] = f"feed_forward.shared_experts.{new}.weight"
    if router.shared_gate:
        names["mlp.shared_expert_gate.weight"] = "feed_forward.shared_experts.gate.weight"
    if router.bias:
        names["mlp.gate.bias"] = "feed_forward.router.gate.bias"
    if router.expert_bias:
        names["mlp.gate.e_score_correction_bias"] = "feed_forward.expert_bias_E"
    if not (names and model.settings and family_of(model) is QWEN):
        return
    rows = "".join(f'        "{old}": "{new}",\n' for old, new in names.items())
    text = f"""\
class Adapter(Qwen3Model.state_dict_adapter_cls):
    # Qwen3 lacks these weights, and its adapter would skip them in a Hugging Face checkpoint.
    NAMES = {{
{rows}\
    }}

    def __init__(self, model_config, hf_assets_path):
        super().__init__(model_config, hf_assets_path)
        for published, own in self.NAMES.items():
            self.from_hf_map["model.layers.{{}}." + published] = "layers.{{}}." + own


Qwen3Model.state_dict_adapter_cls = Adapter
"""
    yield Source([], text)


def _feed_forward(model: "Transformer") -> Source:
    head = """\
def feed_forward(layer, split):
    block = {"dim": HIDDEN, "w13_param_init": MATRIX, "w2_param_init": RESIDUAL_MATRIX, **split}
"""
    dense = f"return config_utils.make_ffn_config(hidden_dim={model.effective_feed_forward}, "
    dense += "**block)\n"
    if not model.moe_layers:
        return Source([], f"{head}    {dense}")
    if model.feed_forward_layers:
        head += f"    if layer in {list(model.feed_forward_layers)}:\n        {dense}"
    router, routed, shared = _router(model), _routed_experts(model), _shared_experts(model)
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
    return Source([*router.imports, *routed.imports, *shared.imports], text)


def _router(model: "Transformer") -> Source:
    """Return the arguments of `make_moe_config` that choose experts and balance their loads."""
    router = settings_of(model).router
    score = router.score.capitalize()
    imports = [f"{COMMON}:{score}"]
    builder, groups = "config_utils.make_router_config", ""
    if has_group_limit(model):
        builder = "make_deepseek_v3_router_config"
        imports.append(f"torchtitan.models.deepseek_v3.flavors:{builder}")
        groups = f"""\
            num_expert_groups={model.expert_groups},
            num_limited_groups={router.groups_per_token},
"""
    loss = router.balancing_coefficient if router.has_usable_loss else 0
    # TorchTitan has no loss per sequence; its own DeepSeek-V3 balances each micro-batch.
    scope = "batch_wise" if router.balancing == "global_batch" else "microbatch_wise"
    # Without a step there is no expert bias at all.
    step = (router.bias_update_rate or BALANCING_COEFFICIENT) if router.expert_bias else None
    advice = "        # Adjust: the scores of the router, and load balancing.\n"
    text = f"""\
{"" if model.settings else advice}\
        router={builder}(
            gate_param_init=MATRIX,
            score_func={score}.Config(),
            route_norm={router.normalised},
            route_scale={router.scale},
{groups}\
            **experts,
        ),
        aux_loss_coeff={(loss or None) if router.is_balanced else BALANCING_COEFFICIENT},
        aux_loss_type="{scope}",
        load_balance_coeff={step},
"""
    return Source(imports, text)


def _routed_experts(model: "Transformer") -> Source:
    width = model.effective_expert_feed_forward
    if family_of(model) is GPT_OSS:
        text = f"""\
    routed = flavors._make_gptoss_experts_config(
        hidden_dim={width}, layer_id=layer, enable_ep=enable_ep, **experts
    )
    routed.activation_fn.swiglu_limit = {settings_of(model).activation_clamp}
"""
        return Source(["torchtitan.models.gpt_oss:flavors"], text)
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
    return Source([], text)


def _shared_experts(model: "Transformer") -> Source:
    width = model.shared_feed_forward
    if not width:
        return Source([], "None")
    if settings_of(model).router.shared_gate:
        builder = "_shared_experts_config"
        text = f"{builder}(dim=HIDDEN, hidden_dim={width}, layer_id=layer, **split)"
        return Source([f"torchtitan.models.qwen3_5.flavors:{builder}"], text)
    return Source([], f"config_utils.make_shared_expert_ffn_config(hidden_dim={width}, **block)")
