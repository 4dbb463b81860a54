"""The input record of a decoder-only transformer, which all problems share.

`Transformer` joins the fields of a plain dense model, defined here, with the optional fields of
`Variants`: experts, other kinds of attention, and hybrid layers. Its properties fill in defaults,
say which layers have which blocks, and count the parameters from the list of weight tensors.

A layer usually has attention and then a feed-forward block or experts. In a model with the field
`blocks`, each layer is instead a single block, given by one letter: `*` for attention, `-` for
feed-forward, `E` for experts, and `M` for Mamba-2.
"""

from collections.abc import Mapping
from typing import Any, Literal, Self

from pydantic import model_validator

from planner.models.base.field_errors import field_error
from planner.models.base.record import Count, Record, Text
from planner.models.descriptions.catalog import model_fields_of
from planner.models.descriptions.encoders import EncoderSize
from planner.models.descriptions.number_formats import WeightFormat
from planner.models.descriptions.settings import ModelSettings
from planner.models.descriptions.tensors import Tensor, tensors_of
from planner.models.descriptions.variants import (
    FEATURES,
    Feature,
    FeatureName,
    LayerCount,
    Variants,
    check_variants,
)

__all__ = ["Feature", "Tensor", "Transformer", "changes_shape", "model_fields_of"]

_WITH_BIASES = {
    "norm": "layer",
    "qkv_bias": True,
    "attention_output_bias": True,
    "feed_forward_bias": True,
}
"""The settings that `biases` stands for."""


class _Dense(Record):
    """The fields of a plain dense transformer; a class of its own so that they are listed first."""

    kind: Literal["transformer"] = "transformer"
    """Identifies the file as a model description."""
    schema_version: Literal[1] = 1
    """Version of this format."""
    name: Text | None = None
    """A label; it is not looked up."""
    source: Text | None = None
    """Where the data come from."""
    layers: LayerCount
    """Number of layers, with and without experts."""
    hidden: Count
    """Hidden size."""
    heads: Count
    """Query heads."""
    key_value_heads: Count | None = None
    """Key and value heads (GQA); equal to `heads` if omitted."""
    feed_forward: Count | None = None
    """Intermediate size of a dense feed-forward block; four times `hidden` if omitted."""
    vocabulary: Count
    """Vocabulary size."""
    gated: bool = False
    """Whether feed-forward blocks and experts are gated (SwiGLU): three matrices instead of two."""
    tied: bool = False
    """Whether the embedding and the output layer share their weights."""
    biases: bool = False
    """Whether all matrices and norms of the layers have biases, as in GPT-2."""
    positions: Count | None = None
    """Number of learned position embeddings."""
    vision_encoder: EncoderSize | None = None
    """Parameters of the checkpoint's vision encoder, which Trainer loads even to train on text.
    They are not among the model's `parameters`."""
    weight_format: WeightFormat | None = None
    """Number format of the checkpoint's weights, such as `NVFP4`; only `expert_placement` uses it.
    A `config.json` gives it by its `quantization_config`."""


class Transformer(Variants, _Dense):
    """The shape of a decoder-only transformer: dense, mixture-of-experts or hybrid."""

    @model_validator(mode="before")
    @classmethod
    def _biases_in_settings(cls, values: Any) -> Any:
        """Expand `biases: true` into defaults for `settings`, if that field is given.

        `settings` has the details of the architecture, from which launch files are written.
        """
        has_biases = isinstance(values, Mapping) and values.get("biases") is True
        if has_biases and isinstance(values.get("settings"), Mapping):
            return {**values, "settings": {**_WITH_BIASES, **values["settings"]}}
        return values

    @model_validator(mode="after")
    def _consistent(self) -> Self:
        """Check that the heads divide evenly, and that the optional fields fit together."""
        if self.head_size is None and self.hidden % self.heads:
            message = f"`hidden` ({self.hidden}) is not a multiple of `heads` ({self.heads})"
            raise field_error("model-shape", message, "Correct one of them, or give `head_size`.")

        for field in ("key_value_heads", "full_key_value_heads"):
            groups = getattr(self, field) or 1
            if self.heads % groups:
                message = f"`heads` ({self.heads}) is not a multiple of `{field}` ({groups})"
                raise field_error("model-shape", message, "Correct one of them.")

        check_variants(self, self.layers)
        return self

    @classmethod
    def named(cls, name: str) -> Self:
        """Return a model of the catalog, such as `llama-3-70b` or `Qwen/Qwen3-235B-A22B`."""
        return cls.model_validate(model_fields_of(name))

    @property
    def effective_key_value_heads(self) -> int:
        """`key_value_heads` or its default."""
        return self.key_value_heads or self.heads

    @property
    def effective_head_size(self) -> int:
        """`head_size` or its default."""
        return self.head_size or self.hidden // self.heads

    @property
    def effective_value_size(self) -> int:
        """`value_size` or its default."""
        return self.value_size or self.effective_head_size

    @property
    def effective_feed_forward(self) -> int:
        """`feed_forward` or its default."""
        return self.feed_forward or 4 * self.hidden

    @property
    def effective_expert_feed_forward(self) -> int:
        """`expert_feed_forward` or its default."""
        return self.expert_feed_forward or self.effective_feed_forward

    @property
    def effective_expert_latent(self) -> int:
        """`expert_latent` or its default: the width of a token that is sent to an expert."""
        return self.expert_latent or self.hidden

    def with_full_heads(self) -> Self:
        """Return a copy in which every layer has the heads of the full-attention layers.

        A model that mixes windowed and full attention may give the latter other heads, by
        `full_head_size` and `full_key_value_heads`. Any other model is returned as it is.
        """
        if not self.full_head_size:
            return self
        heads = self.full_key_value_heads or self.key_value_heads
        return self.model_copy(update={"head_size": self.full_head_size, "key_value_heads": heads})

    @property
    def moe_layers(self) -> tuple[int, ...]:
        """Indices of the layers with experts."""
        # A model without experts has no letter `E`, so this returns no layers for it.
        if self.blocks or not self.experts:
            return self._layers_with_letter("E")

        # Otherwise every layer has experts, unless `dense_layers` lists its index.
        return self._all_but(self.dense_layers or ())

    @property
    def feed_forward_layers(self) -> tuple[int, ...]:
        """Indices of the layers with a dense feed-forward block."""
        if self.blocks:
            return self._layers_with_letter("-")
        return self._all_but(self.moe_layers)

    @property
    def attention_layers(self) -> tuple[int, ...]:
        """Indices of the layers with softmax attention, windowed or not."""
        if self.blocks:
            return self._layers_with_letter("*")
        return self._all_but(self.linear_attention_layers)

    @property
    def window_layers(self) -> tuple[int, ...]:
        """Indices of the attention layers that see only a `window`."""
        return self._without_full_attention(self.attention_layers) if self.window else ()

    @property
    def linear_attention_layers(self) -> tuple[int, ...]:
        """Indices of the layers with Gated DeltaNet in place of attention."""
        if not self.linear_value_heads:
            return ()
        return self._without_full_attention(tuple(range(self.layers)))

    @property
    def mamba_layers(self) -> tuple[int, ...]:
        """Indices of the Mamba-2 layers."""
        return self._layers_with_letter("M")

    def _layers_with_letter(self, letter: str) -> tuple[int, ...]:
        """Return the layers that have this letter in `blocks`."""
        letters = (self.blocks or "")[: self.layers]
        return tuple(layer for layer, block in enumerate(letters) if block == letter)

    def _all_but(self, layers: tuple[int, ...]) -> tuple[int, ...]:
        return tuple(sorted(set(range(self.layers)).difference(layers)))

    def _without_full_attention(self, layers: tuple[int, ...]) -> tuple[int, ...]:
        """Return the `layers` without every n-th of the model, for n = `full_attention_every`."""
        period = self.full_attention_every
        if period is None:
            return layers
        return tuple(layer for layer in layers if (layer + 1) % period != 0)

    def summary(self) -> str:
        """Return one line: layers and parameters."""
        active = f", {self.active_parameters:,} of them active" if self.moe_layers else ""
        return f"transformer of {self.layers} layers with {self.parameters:,} parameters{active}"

    def tensors(self) -> tuple[Tensor, ...]:
        """Return every weight with its shape, its tensor-parallel dimension and its layers."""
        return tuple(tensors_of(self))

    @property
    def parameters(self) -> int:
        """All parameters; a tied matrix counts once, prediction layers do not count."""
        return sum(tensor.parameters for tensor in self.tensors())

    @property
    def routed_parameters(self) -> int:
        """The parameters of all routed experts."""
        return sum(tensor.parameters for tensor in self.tensors() if tensor.kind == "experts")

    @property
    def active_parameters(self) -> int:
        """The parameters that one token uses; embeddings count in full."""
        routed = self.routed_parameters
        used = routed * (self.experts_per_token or 1) // (self.experts or 1)
        return self.parameters - routed + used

    @property
    def features(self) -> dict[FeatureName, Feature]:
        """What the model has beyond a plain dense transformer, the most consequential first."""
        # `FEATURES` names for each feature the field that switches it on.
        present = {name: bool(getattr(self, feature.field)) for name, feature in FEATURES.items()}

        # For these features, the field may be set without any effect on the layers.
        present["experts"] = bool(self.moe_layers)
        present["window"] = bool(self.window_layers)
        has_unusual_heads = self.heads * self.effective_head_size != self.hidden
        # Latent attention (`key_value_rank`) has its own head size, which is no separate feature.
        present["head_size"] = has_unusual_heads and not self.key_value_rank
        return {name: feature for name, feature in FEATURES.items() if present[name]}


_NOT_SHAPE = (
    "kind",
    "schema_version",
    "name",
    "source",
    "settings",
    "weight_format",
    "vision_encoder",
)
"""The fields in which a model may differ from its checkpoint, whose weights then still fit."""
_BLOCK_SETTINGS = (
    "norm norm_placement qk_norm qkv_bias attention_output_bias feed_forward_bias attention_sinks "
    "activation activation_clamp attention_soft_cap logit_soft_cap rope_share "
    "bias shared_gate weights_input"
)
"""The `settings` that count as shape, because they add weights or change the priced operations."""


def changes_shape(model: Transformer, changes: Mapping[str, Any]) -> bool:
    """Return whether any of the `changes`, as a user writes them, gives a model another shape."""
    shape = model.model_dump(mode="json", exclude=set(_NOT_SHAPE))
    for field in shape.keys() & changes.keys():
        # Writing out a default changes nothing, nor does `false` in place of an unset field.
        same_values = (shape[field] or None, getattr(model, f"effective_{field}", shape[field]))
        if (changes[field] or None) not in same_values:
            return True

    settings = (model.settings or ModelSettings()).model_dump(mode="json")
    return _changes_blocks(settings, changes.get("settings"))


def _changes_blocks(settings: Mapping[str, Any], changes: object) -> bool:
    """Return whether `changes` alter one of the `_BLOCK_SETTINGS`, also those of the router."""
    if not isinstance(changes, Mapping):
        return False
    if "router" in settings and _changes_blocks(settings["router"], changes.get("router")):
        return True

    stated = settings.keys() & changes.keys() & set(_BLOCK_SETTINGS.split())
    return any(changes[field] != settings[field] for field in stated)
