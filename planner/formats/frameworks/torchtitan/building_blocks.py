"""Writes Python source that puts a model together from the building blocks of TorchTitan 0.5.

The source defines constants, the functions `norm`, `attention` and `feed_forward`, and finally
`model_config(parallelism)`, which uses them. The file around it defines `SEQUENCE`.

A model's *family* is the closest model class of TorchTitan. Its *settings* are its RoPE, norms,
biases and router; `model.settings` is `None` if only the shape is known, and `settings_of` then
supplies defaults.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from planner.formats.frameworks.torchtitan.attention import COMMON, Snippet, attention_source
from planner.formats.frameworks.torchtitan.checkpoint_adapter import checkpoint_adapter
from planner.formats.frameworks.torchtitan.family import family_of, settings_of
from planner.formats.frameworks.torchtitan.feed_forward import feed_forward_source

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer


def model_from_blocks(model: "Transformer", sequence: int, backend: str) -> Snippet:
    """Return the constants and functions that put a model together from building blocks."""
    settings, family = settings_of(model), family_of(model)
    prefix = family.prefix
    module = f"torchtitan.models.{family.package}.model"
    definitions = [attention_source(model, sequence, backend), feed_forward_source(model)]
    definitions += checkpoint_adapter(model)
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
        f"{COMMON}:VocabParallelEmbedding",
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
        tok_embeddings=VocabParallelEmbedding.Config(
            num_embeddings=VOCABULARY,
            embedding_dim=HIDDEN,
            param_init=MATRIX,
            sharding_config=decoder_sharding.token_embedding_sharding_config(**split),
        ),
        layers=layers,
        norm=norm(decoder_sharding.norm_sharding_config(**split)),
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
    return Snippet(imports, text)


def _config_adjustments(model: "Transformer") -> Iterator[Snippet]:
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
        yield Snippet(imports=[], text=text)

    if model.prediction_layers:
        text = f"""\
    config.mtp_layers = _build_mtp_layers(
        layers[-1], dim=HIDDEN, num_mtp_layers={model.prediction_layers}, **split
    )
    for layer in config.mtp_layers:
        layer.enorm.eps = layer.hnorm.eps = layer.mtp_norm.eps = NORM_EPSILON
"""
        yield Snippet(["torchtitan.models.deepseek_v3.flavors:_build_mtp_layers"], text)
