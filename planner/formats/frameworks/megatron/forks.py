"""A model as the arguments of older forks of Megatron-LM.

The model is first written as arguments of Megatron-LM 0.21. Two arguments that a fork may lack can
be avoided: the RoPE base and the padded vocabulary. Any other that it lacks is an `Obstacle`.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, NamedTuple

from planner.formats.frameworks.megatron.layout import arguments
from planner.formats.frameworks.megatron.model import model_obstacles, model_settings
from planner.formats.frameworks.obstacles import Obstacle

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

_SHARED = {
    *("hidden_size", "ffn_hidden_size", "num_attention_heads", "kv_channels", "vocab_size"),
    *("group_query_attention", "num_query_groups", "max_position_embeddings"),
    *("position_embedding_type", "rotary_percent", "attention_dropout", "hidden_dropout"),
    *("normalization", "norm_epsilon", "disable_bias_linear"),
    *("swiglu", "squared_relu", "no_bias_gelu_fusion", "make_vocab_size_divisible_by"),
}
"""The model arguments that all forks have."""

_DEFAULT_ROPE_BASE = 10_000


class Fork(NamedTuple):
    """Which of the model arguments of Megatron-LM 0.21 a fork has, besides those that all have."""

    extra_arguments: tuple[str, ...]

    def model_arguments(
        self, model: "Transformer | None", sequence: int | None, tensor: int
    ) -> tuple[dict[str, object], list[Obstacle]]:
        """Return the model by the names of Megatron-LM 0.21, and what the fork cannot build."""
        if model is None or sequence is None:
            return {}, []
        supported = {*_SHARED, *self.extra_arguments}
        settings = model_settings(model, sequence, tensor)

        if "rotary_base" not in supported and settings.get("rotary_base") == _DEFAULT_ROPE_BASE:
            del settings["rotary_base"]
        if "padded_vocab_size" not in supported:
            # The fork pads the vocabulary to a multiple of this argument times the tensor degree.
            padded_size = settings.pop("padded_vocab_size")
            assert isinstance(padded_size, int)
            settings["make_vocab_size_divisible_by"] = padded_size // tensor

        # What Megatron-LM itself cannot build comes first, since the advice below would not help.
        if obstacles := list(model_obstacles(model, sequence)):
            return settings, obstacles

        lacking = {name: value for name, value in settings.items() if name not in supported}
        if model.settings and model.settings.parallel_residual:
            what = "a model with `parallel_residual: true`"
        elif lacking:
            what = f"a model that needs `{arguments(lacking).strip()}`"
        else:
            return settings, []
        return settings, [Obstacle(what, advice="export `megatron` for such a model")]


FLAGSCALE = Fork(
    (
        *("padded_vocab_size", "add_qkv_bias", "qk_layernorm", "apply_layernorm_1p", "window_size"),
        *("rotary_base", "rotary_interleaved", "rotary_seq_len_interpolation_factor"),
        *("use_rope_scaling", "rope_scaling_factor"),
    )
)
"""flagos-ai/FlagScale 16a2dd5b. It misnumbers the layers of some stages, so the arguments that
select layers by their number are left out."""

HOLMES = Fork(("add_qkv_bias", "rotary_seq_len_interpolation_factor"))
"""CodexDive/Holmes 03d9522b. Its pipeline uses the legacy model, which has no RoPE base."""

MEGATRON_DEEPSPEED = Fork(("rotary_base",))
"""deepspeedai/Megatron-DeepSpeed 6acc370a; `deepspeed_names` gives its spelling."""

_DEEPSPEED_NAMES = {
    "num_query_groups": "num_key_value_heads",
    "norm_epsilon": "layernorm_epsilon",
    "rotary_base": "rotary_position_embeddings_theta",
}


def deepspeed_names(settings: Mapping[str, object]) -> dict[str, object]:
    """Return model arguments as Megatron-DeepSpeed spells them."""
    renamed = {_DEEPSPEED_NAMES.get(name, name): value for name, value in settings.items()}
    renamed.pop("group_query_attention", None)  # `num_key_value_heads` implies it.
    if "normalization" in renamed:
        renamed["normalization"] = str(renamed["normalization"]).lower()

    # Two switches replace the type of the position embedding.
    position_type = renamed.pop("position_embedding_type", None)
    renamed["use_rotary_position_embeddings"] = position_type == "rope"
    renamed["no_position_embedding"] = position_type == "none"
    return renamed
