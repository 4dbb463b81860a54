"""Python source for the attention of a model in TorchTitan 0.4, with its RoPE."""

import math
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.torchtitan.family import (
    DEEPSEEK,
    DELTA_NET,
    GPT_OSS,
    LLAMA,
    family_of,
    settings_of,
)

if TYPE_CHECKING:
    from planner.models.descriptions.settings import RopeScaling
    from planner.models.descriptions.transformer import Transformer

COMMON = "torchtitan.models.common"


class Source(NamedTuple):
    """A part of a recipe and what it imports."""

    imports: list[str]
    """Each as `module:name`."""
    text: str


def attention_source(model: "Transformer", sequence: int, backend: str) -> Source:
    """Return the functions `rope()` and `attention(layer, split)`."""
    family = family_of(model)
    if family is DEEPSEEK:
        attention = _latent(model, backend)
    elif family is DELTA_NET:
        attention = _delta_net(model, backend)
    elif family is GPT_OSS:
        attention = _with_sinks(model, backend)
    else:
        attention = _gqa(model, sequence, backend)
    rope = _rope(model)
    return Source([*rope.imports, *attention.imports], f"{rope.text}\n\n{attention.text}")


def has_complex_rope(model: "Transformer") -> bool:
    """Return whether the recipe rotates adjacent elements, rather than those half a head apart."""
    settings = settings_of(model)
    # Llama's checkpoints are permuted to adjacent pairs, and only that class has Llama's scaling.
    scaling = _scaling_options(settings.rope_scaling) if settings.rope_scaling else {}
    is_llama = family_of(model) is LLAMA or scaling.get("scaling") == '"llama"'
    return settings.rope_interleaved or is_llama


def _rope(model: "Transformer") -> Source:
    settings, family = settings_of(model), family_of(model)
    scaling = settings.rope_scaling
    options = _scaling_options(scaling) if scaling else {}
    is_complex = has_complex_rope(model)
    name = "ComplexRoPE" if is_complex else "CosSinRoPE"
    imports = [f"{COMMON}:{name}"]
    factor = 1.0
    if scaling and scaling.kind == "yarn":
        # The attention of gpt-oss applies YaRN's usual factor itself.
        factor = _yarn_factor(scaling) / (_magnitude(scaling, 1) if family is GPT_OSS else 1)
    subclass = ""
    is_partial = settings.rope_share < 1 and family is not DELTA_NET  # That slices heads itself.
    if is_partial or factor != 1:
        imports += ["dataclasses:dataclass", "torch:cat"]
        subclass = f'''\
class ModelRoPE({name}):
    """Rotates the first `dim` elements of a head, and multiplies them by `factor` (YaRN)."""

    @dataclass(kw_only=True, slots=True)
    class Config({name}.Config):
        factor: float = {factor}

    def forward(self, query, key, positions=None):
        dim, factor = self.config.dim, self.config.factor
        rotated = super().forward(query[..., :dim], key[..., :dim], positions)
        pairs = zip(rotated, (query, key))
        return tuple(cat([factor * new, old[..., dim:]], dim=-1) for new, old in pairs)


'''
        name = "ModelRoPE"
    rows = "".join(f"        {option}={value},\n" for option, value in options.items())
    advice = ""
    if model.settings is None and family is DELTA_NET:
        advice = "  # Adjust: the dimensions of a head with RoPE."
    text = f"""\
{subclass}\
def rope():
    return {name}.Config(
        dim={model.rope_size or int(model.effective_head_size * settings.rope_share)},{advice}
        max_context_length=SEQUENCE,
        theta=ROPE_BASE,
{rows}\
    )
"""
    return Source(imports, text)


def _scaling_options(scaling: "RopeScaling") -> dict[str, object]:
    if scaling.kind == "yarn":
        return {
            "scaling": '"yarn"',
            "rope_factor": scaling.factor,
            "original_seq_len": scaling.original_context,
            "beta_fast": scaling.beta_fast,
            "beta_slow": scaling.beta_slow,
            "truncate": scaling.truncate,
        }
    options = {"scaling": '"llama"', "scaling_factor": scaling.factor}
    if scaling.kind == "linear":
        # Llama's scaling divides all frequencies whose wavelength exceeds the original context.
        return options | {"original_max_position_embeddings": 1}
    return options | {
        "original_max_position_embeddings": scaling.original_context,
        "low_freq_factor": scaling.low_frequency_factor,
        "high_freq_factor": scaling.high_frequency_factor,
    }


def _magnitude(scaling: "RopeScaling", weight: float) -> float:
    return 0.1 * weight * math.log(scaling.factor) + 1


def _yarn_factor(scaling: "RopeScaling") -> float:
    """Return what multiplies cosines and sines; TorchTitan's RoPE is a pure rotation."""
    if scaling.attention_factor:
        return scaling.attention_factor
    if scaling.mscale and scaling.mscale_all_dim:
        return _magnitude(scaling, scaling.mscale) / _magnitude(scaling, scaling.mscale_all_dim)
    return _magnitude(scaling, 1)


def _except_every(value: object, every: int | None) -> str:
    """Return an expression that is None in every n-th layer."""
    return f"{value} if (layer + 1) % {every} else None" if every else str(value)


def _gqa(model: "Transformer", sequence: int, backend: str) -> Source:
    settings = settings_of(model)
    imports = []
    window = ""
    if model.window and model.window < sequence:
        if backend == "flex":
            kernel, size = "SlidingWindowFlexInnerAttention", str(model.window)
        else:
            kernel, size = "VarlenInnerAttention", f"({model.window - 1}, 0)"
        imports.append(f"{COMMON}.attention:{kernel}")
        every = model.full_attention_every
        window = f"    core = {kernel}.Config(window_size={size})\n"
        if every:
            window = f"    if (layer + 1) % {every}:\n    {window}"
    qk_norm = f"norm(None, {model.effective_head_size})" if settings.qk_norm == "head" else None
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
        rope={_except_every("rope()", settings.no_rope_every)},
        qk_norm={qk_norm},
        wqkv_param_init=MATRIX,
        wo_param_init=RESIDUAL_MATRIX,
        **split,
    )
"""
    return Source(imports, text)


def _with_sinks(model: "Transformer", backend: str) -> Source:
    text = f"""\
def attention(layer, split):
    return flavors._make_gptoss_attn_config(
        layer_id=layer,
        dim=HIDDEN,
        n_heads={model.heads},
        n_kv_heads={model.effective_key_value_heads},
        head_dim={model.effective_head_size},
        sliding_window_size={_except_every(model.window, model.full_attention_every)},
        attn_backend="{backend}",
        rope=rope(),
        **split,
    )
"""
    return Source(["torchtitan.models.gpt_oss:flavors"], text)


def _latent(model: "Transformer", backend: str) -> Source:
    scaling = settings_of(model).rope_scaling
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
        rope=rope(),
        mscale={(scaling and scaling.mscale_all_dim) or 0.0},
        linear_init=MATRIX,
        depth_init=lambda layer: RESIDUAL_MATRIX,
        norm_init=SCALE,
        **split,
    )
"""
    return Source(["torchtitan.models.deepseek_v3.flavors:make_mla_attention_config"], text)


def _delta_net(model: "Transformer", backend: str) -> Source:
    linear = f"(layer + 1) % {model.full_attention_every}" if model.full_attention_every else "True"
    epsilon = "NORM_EPSILON" if model.settings else "1e-6"
    text = f"""\
def attention(layer, split):
    if {linear}:
        config = flavors._qwen35_deltanet_config(
            layer_id=layer,
            dim=HIDDEN,
            n_key_heads={model.linear_key_heads},
            key_head_dim={model.linear_key_size},
            n_value_heads={model.linear_value_heads},
            value_head_dim={model.linear_value_size},
            **split,
        )
        config.norm.eps = {epsilon}
        return config
    config = flavors._qwen35_attention_config(
        layer_id=layer,
        dim=HIDDEN,
        n_heads={model.heads},
        n_kv_heads={model.effective_key_value_heads},
        head_dim={model.effective_head_size},
        attn_backend="{backend}",
        rotary_dim=rope().dim,
        rope=rope(),
        **split,
    )
    config.q_norm.eps = config.k_norm.eps = {epsilon}
    return config
"""
    return Source(["torchtitan.models.qwen3_5:flavors"], text)
