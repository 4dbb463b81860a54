"""Python source for the attention of a model in TorchTitan 0.5, with its RoPE.

    def rope():
        return ComplexRoPE.Config(dim=128, max_context_length=SEQUENCE, theta=ROPE_BASE)

    def attention(layer, split):
        return config_utils.make_gqa_config(dim=HIDDEN, n_heads=32, rope=rope(), ...)

This becomes part of a *recipe*, the Python module that configures a job. The rest of the recipe
defines the upper-case constants and `norm`, and passes the options of sequence parallelism as
`split`. Each *family*, or model class of TorchTitan, has its own builder for attention.
`settings_of` gives a model's details beyond its sizes, with defaults if `model.settings` is `None`.
"""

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


class Snippet(NamedTuple):
    """A part of a recipe and what it imports."""

    imports: list[str]
    """Each as `module:name`."""
    text: str


def attention_source(model: "Transformer", sequence: int, backend: str) -> Snippet:
    """Return the functions `rope()` and `attention(layer, split)`.

    `backend` is TorchTitan's attention kernel, `varlen` or `flex`.
    """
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
    return Snippet([*rope.imports, *attention.imports], f"{rope.text}\n\n{attention.text}")


def has_complex_rope(model: "Transformer") -> bool:
    """Return whether the recipe rotates adjacent elements, rather than those half a head apart."""
    settings = settings_of(model)
    # Llama's checkpoints are permuted to adjacent pairs.
    if settings.rope_interleaved or family_of(model) is LLAMA:
        return True

    # Every scaling but YaRN is written as Llama's, which only `ComplexRoPE` implements.
    return settings.rope_scaling is not None and settings.rope_scaling.kind != "yarn"


def _rope(model: "Transformer") -> Snippet:
    """Return the function `rope()`, preceded by a class of its own if the model needs one."""
    settings, family = settings_of(model), family_of(model)
    scaling = settings.rope_scaling
    class_name = "ComplexRoPE" if has_complex_rope(model) else "CosSinRoPE"
    imports = [f"{COMMON}:{class_name}"]

    # TorchTitan's RoPE is a pure rotation, whereas YaRN also multiplies the rotated vectors.
    multiplier = 1.0
    if scaling and scaling.kind == "yarn":
        multiplier = _yarn_multiplier(scaling)
        if family is GPT_OSS:  # Its attention applies YaRN's usual multiplier itself.
            multiplier /= _yarn_magnitude(scaling)

    # A subclass applies the multiplier, or rotates only the leading `rope_share` of each head. The
    # attention of the DeltaNet family slices its heads itself.
    is_partial = settings.rope_share < 1 and family is not DELTA_NET
    subclass = ""
    if is_partial or multiplier != 1:
        imports += ["dataclasses:dataclass", "torch:cat"]
        subclass = _rope_subclass(class_name, multiplier)
        class_name = "ModelRoPE"

    # Only latent attention has a `rope_size`, which is a separate rotated part of each head.
    rotated_width = model.rope_size or int(model.effective_head_size * settings.rope_share)
    # Without settings, the rotated share of the DeltaNet family is only a default.
    advice = ""
    if model.settings is None and family is DELTA_NET:
        advice = "  # Adjust: the dimensions of a head with RoPE."

    scaling_argument = ""
    if scaling:
        scaling_config = _scaling_config(scaling)
        imports += scaling_config.imports
        scaling_argument = f"        scaling={scaling_config.text},\n"

    text = f"""\
{subclass}\
def rope():
    return {class_name}.Config(
        dim={rotated_width},{advice}
        max_context_length=SEQUENCE,
        theta=ROPE_BASE,
{scaling_argument}\
    )
"""
    return Snippet(imports, text)


def _rope_subclass(base_class: str, factor: float) -> str:
    return f'''\
class ModelRoPE({base_class}):
    """Rotates the first `dim` elements of a head, and multiplies them by `factor` (YaRN)."""

    @dataclass(kw_only=True, slots=True)
    class Config({base_class}.Config):
        factor: float = {factor}

    def forward(self, query, key, positions=None):
        dim, factor = self.config.dim, self.config.factor
        rotated = super().forward(query[..., :dim], key[..., :dim], positions)
        pairs = zip(rotated, (query, key))
        return tuple(cat([factor * new, old[..., dim:]], dim=-1) for new, old in pairs)


'''


def _scaling_config(scaling: "RopeScaling") -> Snippet:
    """Return an expression for the scaling of RoPE's frequencies."""
    options: dict[str, object] = {"factor": scaling.factor}
    if scaling.kind == "yarn":
        options |= {
            "original_seq_len": scaling.original_context,
            "beta_fast": scaling.beta_fast,
            "beta_slow": scaling.beta_slow,
            "truncate": scaling.truncate,
        }
    elif scaling.kind == "linear":
        # Llama's scaling divides all frequencies whose wavelength exceeds the original context.
        # With a context of one token, that is every frequency, as in linear scaling.
        options |= {"original_max_position_embeddings": 1}
    else:
        options |= {
            "original_max_position_embeddings": scaling.original_context,
            "low_freq_factor": scaling.low_frequency_factor,
            "high_freq_factor": scaling.high_frequency_factor,
        }

    class_name = "YaRNScalingConfig" if scaling.kind == "yarn" else "Llama3ScalingConfig"
    lines = "".join(f"            {option}={value},\n" for option, value in options.items())
    return Snippet([f"{COMMON}.rope:{class_name}"], f"{class_name}(\n{lines}        )")


def _yarn_magnitude(scaling: "RopeScaling", weight: float = 1) -> float:
    """Return YaRN's m(weight) = 0.1 * weight * ln(s) + 1, where m(1) is the usual multiplier.

    Here s is `scaling.factor`, by which the context is extended.
    """
    return 0.1 * weight * math.log(scaling.factor) + 1


def _yarn_multiplier(scaling: "RopeScaling") -> float:
    """Return the multiplier of RoPE's cosines and sines, as `transformers` computes it.

    A model may state it (`attention_factor`), or give it as m(mscale) / m(mscale_all_dim).
    """
    if scaling.attention_factor:
        return scaling.attention_factor
    if scaling.mscale and scaling.mscale_all_dim:
        numerator = _yarn_magnitude(scaling, scaling.mscale)
        return numerator / _yarn_magnitude(scaling, scaling.mscale_all_dim)
    return _yarn_magnitude(scaling)


def _except_every(value: object, period: int | None) -> str:
    """Return an expression for `value` that gives `None` in the last layer of each period."""
    if not period:
        return str(value)
    return f"{value} if (layer + 1) % {period} else None"


def _gqa(model: "Transformer", sequence: int, backend: str) -> Snippet:
    """Return grouped-query attention, for the Llama and Qwen families."""
    settings = settings_of(model)
    imports = []

    # Layers with a sliding window replace the default kernel. With `full_attention_every` = n, the
    # layers n - 1, 2n - 1, ... have no window.
    window_lines = ""
    if model.window and model.window < sequence:
        kernel = f"SlidingWindow{backend.capitalize()}InnerAttention"
        imports.append(f"{COMMON}.attention:{kernel}")
        window_lines = f"    core = {kernel}.Config(sliding_window_size={model.window})\n"
        if model.full_attention_every:
            window_lines = f"    if (layer + 1) % {model.full_attention_every}:\n    {window_lines}"

    qk_norm = f"norm(None, {model.effective_head_size})" if settings.qk_norm == "head" else None
    text = f"""\
def attention(layer, split):
    core = config_utils.get_attention_config("{backend}")
{window_lines}\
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
    return Snippet(imports, text)


def _with_sinks(model: "Transformer", backend: str) -> Snippet:
    """Return the attention of gpt-oss, which has a trained sink logit for each head."""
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
    return Snippet(["torchtitan.models.gpt_oss:flavors"], text)


def _latent(model: "Transformer", backend: str) -> Snippet:
    """Return DeepSeek's multi-head latent attention."""
    scaling = settings_of(model).rope_scaling
    # YaRN multiplies the attention scores by m(mscale_all_dim) squared. A weight of 0 gives m = 1.
    score_mscale = 0.0
    if scaling and scaling.mscale_all_dim:
        score_mscale = scaling.mscale_all_dim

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
        mscale={score_mscale},
        linear_init=MATRIX,
        depth_init=lambda layer: RESIDUAL_MATRIX,
        norm_init=SCALE,
        **split,
    )
"""
    return Snippet(["torchtitan.models.deepseek_v3.flavors:make_mla_attention_config"], text)


def _delta_net(model: "Transformer", backend: str) -> Snippet:
    """Return the attention of Qwen3.5: Gated DeltaNet, with full attention in some layers."""
    is_linear_layer = "True"
    if model.full_attention_every:
        is_linear_layer = f"(layer + 1) % {model.full_attention_every}"
    epsilon = "NORM_EPSILON" if model.settings else "1e-6"

    text = f"""\
def attention(layer, split):
    if {is_linear_layer}:
        config = flavors.make_qwen35_deltanet_config(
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
    return Snippet(["torchtitan.models.qwen3_5:flavors"], text)
