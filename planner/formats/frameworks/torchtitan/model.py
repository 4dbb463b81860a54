"""Python source that builds a model in TorchTitan 0.4 from its shape and its settings.

    def model_config(parallelism):
        return build_model_config("8B", parallelism=parallelism, seq_len=SEQUENCE, ...)

This becomes part of a *recipe*, the Python module that configures a job. A model's *settings* are
its optional RoPE, norms, biases and router. A model without them becomes, as above, the predefined
*flavour* of TorchTitan that has its shape, if there is one. Any other model is put together from
TorchTitan's building blocks, within the closest model class, which is called its *family*.

The writing functions each return a `Source`: a piece of text, with the imports that it needs.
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
    if model.settings:
        return None

    wanted_shape = _shape(model)
    for name, flavor in FLAVORS.items():
        catalog_model = model.named(name).model_copy(update={"settings": None})
        if sequence <= flavor.longest_sequence and _shape(catalog_model) == wanted_shape:
            return flavor
    return None


def _shape(model: "Transformer") -> tuple[object, ...]:
    """Return what a model must have in common with a flavour."""
    attention = model.heads, model.window, model.window_layers, bool(model.chunked)
    return model.tensors(), model.experts_per_token, attention


def model_obstacles(model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield the parts and settings of a model that the recipe cannot build."""
    if model.prediction_layers and family_of(model) is not DEEPSEEK:
        what = "multi-token prediction layers in a model without latent attention"
        yield Obstacle(what, ("model.prediction_layers=0",))
    if flavor_of(model, sequence):
        return

    unbuildable = [*_unbuildable_parts(model, sequence), *unbuildable_settings(model, sequence)]
    if unbuildable:
        advice = "try the export `megatron`"
        if model.settings and any(unbuildable_in_megatron(model, model.settings, sequence)):
            advice = OTHER_MODEL
        yield Obstacle(f"a model with {', '.join(unbuildable)}", advice=advice)


def _unbuildable_parts(model: "Transformer", sequence: int) -> Iterator[str]:
    """Yield a phrase for each part of the model's shape that has no building block."""
    has_window = bool(model.window_layers) and (model.window or 0) < sequence
    if not model.gated:
        yield "feed-forward blocks without a gate"
    if model.biases and model.settings is None:  # With settings, each bias is checked there.
        yield "biases"
    if model.positions:
        yield "learned positions"
    if model.chunked and has_window:
        yield "chunked attention"
    if model.key_value_rank and has_window:
        yield "latent attention with a window"

    # `features` lists all that a model has beyond a plain dense transformer.
    buildable = ["experts", "latent_attention", "window", "head_size", "prediction_layers"]
    if family_of(model) is DELTA_NET:
        buildable += ["linear_attention", "attention_gate"]
    for name, feature in model.features.items():
        if name not in buildable:
            yield feature.phrase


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

    # A "complex" RoPE rotates adjacent elements, which the adapters of these two families assume.
    adapter_assumes_complex = family_of(model) in (LLAMA, DEEPSEEK)
    if model.settings and has_complex_rope(model) != adapter_assumes_complex:
        yield (
            "TorchTitan's adapter for Hugging Face checkpoints assumes another order of the rotary "
            "elements than this model has: convert a checkpoint before loading it."
        )


def model_source(model: "Transformer", sequence: int, backend: str) -> Source:
    """Return `model_config(parallelism)`, given no obstacles; `backend` is `varlen` or `flex`."""
    flavor = flavor_of(model, sequence)
    if flavor is None:
        return _from_blocks(model, sequence, backend)

    predictions = ""
    if model.prediction_layers:
        predictions = f", num_mtp_layers={model.prediction_layers}"
    text = f"""\
def model_config(parallelism):
    return build_model_config(
        "{flavor.name}", parallelism=parallelism, seq_len=SEQUENCE, attn_backend="{backend}"\
{predictions}
    )
"""
    return Source([f"torchtitan.models.{flavor.family}:build_model_config"], text)


def _from_blocks(model: "Transformer", sequence: int, backend: str) -> Source:
    """Return the constants and functions that put a model together from building blocks."""
    settings, family = settings_of(model), family_of(model)
    prefix = family.prefix
    module = f"torchtitan.models.{family.package}.model"
    definitions = [attention_source(model, sequence, backend), _feed_forward(model)]
    definitions += _checkpoint_adapter(model)
    adjustments = list(_config_adjustments(model))

    # A zero-centred norm multiplies by 1 plus its weight, so that the weight starts at 0.
    if settings.norm_zero_centred:
        norm_module, norm_class = module, "OffsetRMSNorm"
        width_argument = "dim"
        norm_initialiser = "zeros_"
    else:
        norm_module, norm_class = COMMON, "RMSNorm"
        width_argument = "normalized_shape"
        norm_initialiser = "ones_"

    imports = [
        "functools:partial",
        "torch.nn:init",
        f"{COMMON}:Embedding",
        f"{COMMON}:Linear",
        f"{COMMON}:config_utils",
        f"{COMMON}:decoder_sharding",
        f"{module}:{prefix}Model",
        f"{module}:{prefix}TransformerBlock",
        f"{norm_module}:{norm_class}",
    ]
    for source in definitions + adjustments:
        imports += source.imports

    advice = "" if model.settings else "\n# Adjust: these are not part of the planned model.\n"
    definitions_text = "\n\n".join(source.text for source in definitions)
    adjustments_text = "".join(source.text for source in adjustments)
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
SCALE = {{"weight": init.{norm_initialiser}}}


def norm(sharding, width=HIDDEN):
    return {norm_class}.Config(
        {width_argument}=width, eps=NORM_EPSILON, param_init=SCALE, sharding_config=sharding
    )


{definitions_text}

def model_config(parallelism):
    split = {{"enable_sp": parallelism.enable_sequence_parallel}}
    layers = [
        {prefix}TransformerBlock.Config(
            attention_norm=norm(decoder_sharding.norm_sharding_config(**split)),
            attention=attention(layer, split),
            ffn_norm=norm(decoder_sharding.norm_sharding_config(**split)),
            feed_forward=feed_forward(layer, split),
        )
        for layer in range(LAYERS)
    ]
    config = {prefix}Model.Config(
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
{adjustments_text}\
    return config
"""
    return Source(imports, text)


def _config_adjustments(model: "Transformer") -> Iterator[Source]:
    """Yield statements that edit the finished `config`, where no builder has an argument."""
    settings = settings_of(model)
    has_bias = {
        ".wqkv": settings.qkv_bias,
        ".wo": settings.attention_output_bias,
        ".w13": settings.feed_forward_bias,
        ".w2": settings.feed_forward_bias,
        ".router.gate": settings.router.bias,
    }
    biased = tuple(name_suffix for name_suffix in has_bias if has_bias[name_suffix])
    if biased:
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


def _extra_weight_names(model: "Transformer") -> dict[str, str]:
    """Return TorchTitan's name for each weight that Qwen3 lacks, by its published name."""
    settings = settings_of(model)
    router = settings.router
    matrices = {"gate_proj": "w1", "up_proj": "w3", "down_proj": "w2"}
    names = {}

    if settings.qkv_bias:
        for letter in "qkv":
            names[f"self_attn.{letter}_proj.bias"] = f"attention.qkv_linear.w{letter}.bias"
    if settings.attention_output_bias:
        names["self_attn.o_proj.bias"] = "attention.wo.bias"
    if settings.feed_forward_bias:
        for published, matrix in matrices.items():
            names[f"mlp.{published}.bias"] = f"feed_forward.{matrix}.bias"

    if model.shared_feed_forward:
        shared = "mlp.shared_expert" if router.shared_gate else "mlp.shared_experts"
        for published, matrix in matrices.items():
            names[f"{shared}.{published}.weight"] = f"feed_forward.shared_experts.{matrix}.weight"
    if router.shared_gate:
        names["mlp.shared_expert_gate.weight"] = "feed_forward.shared_experts.gate.weight"
    if router.bias:
        names["mlp.gate.bias"] = "feed_forward.router.gate.bias"
    if router.expert_bias:
        names["mlp.gate.e_score_correction_bias"] = "feed_forward.expert_bias_E"
    return names


def _checkpoint_adapter(model: "Transformer") -> Iterator[Source]:
    """Yield a class that loads the extra weights, if another model is built with Qwen3's class."""
    if not model.settings or family_of(model) is not QWEN:
        return
    names = _extra_weight_names(model)
    if not names:
        return

    name_lines = "".join(f'        "{published}": "{name}",\n' for published, name in names.items())
    text = f"""\
class Adapter(Qwen3Model.state_dict_adapter_cls):
    # Qwen3 lacks these weights, and its adapter would skip them in a Hugging Face checkpoint.
    NAMES = {{
{name_lines}\
    }}

    def __init__(self, model_config, hf_assets_path):
        super().__init__(model_config, hf_assets_path)
        for published, own in self.NAMES.items():
            self.from_hf_map["model.layers.{{}}." + published] = "layers.{{}}." + own


Qwen3Model.state_dict_adapter_cls = Adapter
"""
    yield Source([], text)


def _feed_forward(model: "Transformer") -> Source:
    """Return the function `feed_forward(layer, split)`, which gives a dense block or experts."""
    head = """\
def feed_forward(layer, split):
    block = {"dim": HIDDEN, "w13_param_init": MATRIX, "w2_param_init": RESIDUAL_MATRIX, **split}
"""
    width = model.effective_feed_forward
    return_dense = f"return config_utils.make_ffn_config(hidden_dim={width}, **block)\n"
    if not model.moe_layers:
        return Source([], f"{head}    {return_dense}")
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
    return Source([*router.imports, *routed.imports, *shared.imports], text)


def _router(model: "Transformer") -> Source:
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
    return Source(imports, text)


def _routed_experts(model: "Transformer") -> Source:
    """Return the statements that assign the routed experts to the variable `routed`."""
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
    """Return an expression for the shared experts."""
    width = model.shared_feed_forward
    if not width:
        return Source([], "None")
    if settings_of(model).router.shared_gate:
        builder = "_shared_experts_config"
        text = f"{builder}(dim=HIDDEN, hidden_dim={width}, layer_id=layer, **split)"
        return Source([f"torchtitan.models.qwen3_5.flavors:{builder}"], text)
    return Source([], f"config_utils.make_shared_expert_ffn_config(hidden_dim={width}, **block)")
