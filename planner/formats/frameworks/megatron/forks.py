"""A model as the arguments of older forks of Megatron-LM."""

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

_DEFAULT_ROPE_BASE = 10_000


class Fork(NamedTuple):
    """Which of the model arguments of Megatron-LM 0.21 a fork has, besides those that all have."""

    further: tuple[str, ...]

    def model_arguments(
        self, model: "Transformer | None", sequence: int | None, tensor: int
    ) -> tuple[dict[str, object], list[Obstacle]]:
        """Return the model by the names of Megatron-LM 0.21, and what the fork cannot build."""
        if model is None or sequence is None:
            return {}, []
        settings = model_settings(model, sequence, tensor)
        if "rotary_base" not in self.further and settings.get("rotary_base") == _DEFAULT_ROPE_BASE:
            del settings["rotary_base"]
        if "padded_vocab_size" not in self.further:
            # The tokenizer's vocabulary is padded to a multiple of this times the tensor degree.
            rows = settings.pop("padded_vocab_size")
            assert isinstance(rows, int)
            settings["make_vocab_size_divisible_by"] = rows // tensor
        obstacles = list(model_obstacles(model, sequence))
        if model.settings and model.settings.parallel_residual and not obstacles:
            what = "a model with `parallel_residual: true`"
            obstacles.append(Obstacle(what, advice="export `megatron` for such a model"))
        lacking = {name: x for name, x in settings.items() if name not in {*_SHARED, *self.further}}
        if lacking and not obstacles:
            what = f"a model that needs `{arguments(lacking).strip()}`"
            obstacles.append(Obstacle(what, advice="export `megatron` for such a model"))
        return settings, obstacles


FLAGSCALE = Fork(
    (
        *("padded_vocab_size", "add_qkv_bias", "qk_layernorm", "apply_layernorm_1p", "window_size"),
        *("rotary_base", "rotary_interleaved", "rotary_seq_len_interpolation_factor"),
        *("use_rope_scaling", "rope_scaling_factor"),
    )
)
"""flagos-ai/FlagScale 16a2dd5b. It misnumbers some stages' layers, so patterns are left out."""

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
    renamed.pop("group_query_attention", None)
    if "normalization" in renamed:
        renamed["normalization"] = str(renamed["normalization"]).lower()
    positions = renamed.pop("position_embedding_type", None)
    renamed["use_rotary_position_embeddings"] = positions == "rope"
    return renamed | {"no_position_embedding": positions == "none"}
