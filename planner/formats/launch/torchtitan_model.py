"""Python source that builds a model in TorchTitan 0.4: one of its flavours, or from the shape."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.launch.obstacles import Obstacle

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
    "qwen3-235b": Flavor("qwen3", "235B-A22B", 40_960),
    "deepseek-v3": Flavor("deepseek_v3", "671B", 16_384),
    "gpt-oss-20b": Flavor("gpt_oss", "20b", 131_072),
    "gpt-oss-120b": Flavor("gpt_oss", "120b", 131_072),
}
"""By the name in our catalog."""


class Source(NamedTuple):
    """A function `model_config(parallelism)` and what it imports."""

    imports: list[str]
    """Each as `module:name`."""
    text: str


def flavor_of(model: "Transformer", sequence: int) -> Flavor | None:
    """Return the flavour that has the weights and the attention of a model, if there is one."""

    def shape(each: "Transformer") -> tuple[object, ...]:
        attention = each.heads, each.window, each.window_layers, bool(each.chunked)
        return each.tensors(), each.experts_per_token, attention

    wanted = shape(model)
    for name, flavor in FLAVORS.items():
        if sequence <= flavor.longest_sequence and shape(model.named(name)) == wanted:
            return flavor
    return None


def model_obstacles(model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield the parts of a model that the recipe cannot build."""
    flavor = flavor_of(model, sequence)
    if model.prediction_layers and not (flavor and flavor.family == "deepseek_v3"):
        what = "multi-token prediction layers in a model other than its DeepSeek-V3"
        yield Obstacle(what, ("model.prediction_layers=0",))
    if flavor:
        return
    has_window = bool(model.window_layers) and (model.window or 0) < sequence
    lacking = {
        "feed-forward blocks without a gate": not model.gated,
        "biases": model.biases,
        "learned positions": model.positions,
        "chunked attention": model.chunked and has_window,
        "latent attention with a window": model.key_value_rank and has_window,
        "sparse attention": model.index_heads,
        "gated attention or Gated DeltaNet other than in Qwen3-Next": (
            model.attention_gate or model.linear_attention_layers
        )
        and not _is_like_qwen3_next(model),
        "layers of a single block": model.blocks,
    }
    if parts := [part for part, is_present in lacking.items() if is_present]:
        yield Obstacle(f"a model with {', '.join(parts)}", advice="export `megatron`")


def model_source(model: "Transformer", sequence: int, backend: str) -> Source:
    """Return the source for a model without obstacles; `backend` is `varlen` or `flex`."""
    flavor = flavor_of(model, sequence)
    if flavor is None:
        return _from_shape(model, sequence, backend)
    predictions = f", num_mtp_layers={model.prediction_layers}" if model.prediction_layers else ""
    text = f"""\
def model_config(parallelism):
    return build_model_config(
        "{flavor.name}", parallelism=parallelism, seq_len=SEQUENCE, attn_backend="{backend}"\
{predictions}
    )
"""
    return Source([f"torchtitan.models.{flavor.family}:build_model_config"], text)


_COMMON = "torchtitan.models.common"


def _is_like_qwen3_next(model: "Transformer") -> bool:
    return bool(model.attention_gate and model.linear_attention_layers and not model.key_value_rank)


def _from_shape(model: "Transformer", sequence: int, backend: str) -> Source:
    if model.key_value_rank:
        family, name, attention = "deepseek_v3", "DeepSeekV3", _latent(model, backend)
    elif _is_like_qwen3_next(model):
        family, name, attention = "qwen3_5", "Qwen35", _delta_net(model, backend)
    else:
        family, name, attention = "qwen3", "Qwen3", _gqa(model, sequence, backend)
    feed_forward = _feed_forward(model)
    imports = [
        "functools:partial",
        "torch.nn:init",
        f"{_COMMON}:Embedding",
        f"{_COMMON}:Linear",
        f"{_COMMON}:RMSNorm",
        f"{_COMMON}:config_utils",
        f"{_COMMON}:decoder_sharding",
        f"torchtitan.models.{family}.model:{name}Model",
        f"torchtitan.models.{family}.model:{name}TransformerBlock",
    ]
    text = f"""\
# TorchTitan has no flavour of this shape, so the model is put together from its building blocks.
LAYERS = {model.layers}
HIDDEN = {model.hidden}
VOCABULARY = {model.vocabulary}

# Adjust: these are not part of a planned model.
ROPE_BASE = 10000.0
NORM_EPSILON = 1e-5
MATRIX = {{"weight": partial(init.normal_, std=0.02)}}
RESIDUAL_MATRIX = {{"weight": partial(init.normal_, std=0.02 / (2 * LAYERS) ** 0.5)}}
SCALE = {{"weight": init.ones_}}


def norm(sharding):
    return RMSNorm.Config(
        normalized_shape=HIDDEN, eps=NORM_EPSILON, param_init=SCALE, sharding_config=sharding
    )


{attention.text}

{feed_forward.text}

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
    return {name}Model.Config(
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
"""
    return Source([*imports, *attention.imports, *feed_forward.imports], text)


def _gqa(model: "Transformer", sequence: int, backend: str) -> Source:
    imports = [f"{_COMMON}:CosSinRoPE"]
    window = ""
    if model.window and model.window < sequence:
        if backend == "flex":
            kernel, size = "SlidingWindowFlexInnerAttention", str(model.window)
        else:
            kernel, size = "VarlenInnerAttention", f"({model.window - 1}, 0)"
        imports.append(f"{_COMMON}.attention:{kernel}")
        every = model.full_attention_every
        window = f"    core = {kernel}.Config(window_size={size})\n"
        if every:
            window = f"    if (layer + 1) % {every}:\n    {window}"
    text = f"""\
def attention(layer, split):
    core = config_utils.get_attention_config("{backend}")
{window}\
    return config_utils.make_gqa_config(
        dim=HIDDEN,
        n_heads={model.heads},
        n_kv_heads={model.effective_key_value_heads},
        head_dim={model.effective_head_size},
        inner_attention=core,
        rope=CosSinRoPE.Config(\
dim={model.effective_head_size}, max_context_length=SEQUENCE, theta=ROPE_BASE),
        wqkv_param_init=MATRIX,
        wo_param_init=RESIDUAL_MATRIX,
        **split,
    )
"""
    return Source(imports, text)


def _latent(model: "Transformer", backend: str) -> Source:
    imports = [
        f"{_COMMON}:ComplexRoPE",
        "torchtitan.models.deepseek_v3.flavors:make_mla_attention_config",
    ]
    text = f"""\
def attention(layer, split):
    return make_mla_attention_config(
        layer_id=layer,
        dim=HIDDEN,
        n_heads={model.heads},
        q_lora_rank={model.query_rank or 0},
        kv_lora_rank={model.key_value_rank},
        qk_nope_head_dim={model.effective_head_size},
        qk_rope_head_dim={model.rope_size},
        v_head_dim={model.effective_value_size},
        attn_backend="{backend}",
        rope=ComplexRoPE.Config(\
dim={model.rope_size}, max_context_length=SEQUENCE, theta=ROPE_BASE),
        linear_init=MATRIX,
        depth_init=lambda layer: RESIDUAL_MATRIX,
        norm_init=SCALE,
        **split,
    )
"""
    return Source(imports, text)


def _delta_net(model: "Transformer", backend: str) -> Source:
    imports = [f"{_COMMON}:CosSinRoPE", "torchtitan.models.qwen3_5:flavors"]
    linear = f"(layer + 1) % {model.full_attention_every}" if model.full_attention_every else "True"
    text = f"""\
def attention(layer, split):
    if {linear}:
        return flavors._qwen35_deltanet_config(
            layer_id=layer,
            dim=HIDDEN,
            n_key_heads={model.linear_key_heads},
            key_head_dim={model.linear_key_size},
            n_value_heads={model.linear_value_heads},
            value_head_dim={model.linear_value_size},
            **split,
        )
    rotary = {model.effective_head_size} // 4  # Adjust: the dimensions of a head with RoPE.
    return flavors._qwen35_attention_config(
        layer_id=layer,
        dim=HIDDEN,
        n_heads={model.heads},
        n_kv_heads={model.effective_key_value_heads},
        head_dim={model.effective_head_size},
        attn_backend="{backend}",
        rotary_dim=rotary,
        rope=CosSinRoPE.Config(dim=rotary, max_context_length=SEQUENCE, theta=ROPE_BASE),
        **split,
    )
"""
    return Source(imports, text)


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
    shared = "None"
    if width := model.shared_feed_forward:
        shared = f"config_utils.make_shared_expert_ffn_config(hidden_dim={width}, **block)"
    text = f"""\
{head}\
    experts = {{"dim": HIDDEN, "num_experts": {model.experts}, "top_k": {model.experts_per_token}}}
    return config_utils.make_moe_config(
        num_experts={model.experts},
        # Adjust: the scores of the router, and load balancing.
        router=config_utils.make_router_config(
            gate_param_init=MATRIX,
            score_func=Softmax.Config(),
            route_norm={model.experts_per_token != 1},
            **experts,
        ),
        aux_loss_coeff=1e-3,
        routed_experts=config_utils.make_routed_experts_config(
            hidden_dim={model.effective_expert_feed_forward},
            param_init={{
                "w1_EFD": MATRIX["weight"],
                "w3_EFD": MATRIX["weight"],
                "w2_EDF": RESIDUAL_MATRIX["weight"],
            }},
            enable_ep=PARALLELISM["expert_parallel_degree"] > 1,
            **experts,
        ),
        shared_experts={shared},
        **split,
    )
"""
    return Source([f"{_COMMON}:Softmax"], text)
