"""The input fields in which a model departs from a plain dense transformer, and their validation.

`Variants` has the optional fields for experts, other kinds of attention, and hybrid layers.
`check_variants` checks that they are complete and do not contradict each other. `FEATURES` names
these departures, so that a problem can say which of them it does not support.
"""

from typing import Annotated, Literal, NamedTuple

from pydantic import Field, StringConstraints

from planner.models.base.field_errors import field_error
from planner.models.base.numbers import WHOLE
from planner.models.base.record import Count, Record, Text
from planner.models.descriptions.settings import ModelSettings

INPUT_ERRORS = {
    "model-shape": (
        "The fields of a model are incomplete or contradict each other.",
        "`experts: 8` without `experts_per_token`",
        "Add or correct the field that the message names.",
    ),
}
"""For each error code: its meaning, an example, and the fix."""

MAX_LAYERS = 100_000

LayerCount = Annotated[int, Field(strict=True, ge=1, le=MAX_LAYERS), WHOLE]
LayerIndex = Annotated[int, Field(strict=True, ge=0, le=MAX_LAYERS), WHOLE]
Pattern = Annotated[str, StringConstraints(strict=True, pattern=r"^[*EM-]+$", max_length=10_000)]
"""One letter per layer; `Variants.blocks` explains the letters."""

FeatureName = Literal[
    "experts",
    "latent_experts",
    "latent_attention",
    "sparse_attention",
    "linear_attention",
    "mamba",
    "single_blocks",
    "attention_gate",
    "window",
    "full_attention_heads",
    "head_size",
    "prediction_layers",
]


class Feature(NamedTuple):
    """Something beyond a plain dense transformer, which a problem may be unable to price."""

    field: str
    """The field that switches it on."""
    phrase: str
    """What to call it in a message."""


FEATURES: dict[FeatureName, Feature] = {
    "experts": Feature("experts", "mixture-of-experts layers"),
    "latent_experts": Feature("expert_latent", "experts on compressed tokens"),
    "latent_attention": Feature("key_value_rank", "latent attention"),
    "sparse_attention": Feature("index_heads", "sparse attention"),
    "linear_attention": Feature("linear_value_heads", "Gated DeltaNet layers"),
    "mamba": Feature("mamba_heads", "Mamba-2 layers"),
    "single_blocks": Feature("blocks", "layers of a single block"),
    "attention_gate": Feature("attention_gate", "gated attention"),
    "window": Feature("window", "windowed attention"),
    "full_attention_heads": Feature("full_head_size", "other heads in full attention"),
    "head_size": Feature("head_size", "a head size other than hidden / heads"),
    "prediction_layers": Feature("prediction_layers", "multi-token prediction layers"),
}


class Variants(Record):
    """Optional fields for experts, other kinds of attention, and hybrid models."""

    head_size: Count | None = None
    """Head dimension, without `rope_size`; `hidden` / `heads` if omitted."""
    experts: Count | None = None
    """Routed experts of a mixture-of-experts (MoE) layer."""
    experts_per_token: Count | None = None
    """Routed experts per token and layer (top-k)."""
    expert_feed_forward: Count | None = None
    """Intermediate size of a routed expert; `feed_forward` if omitted."""
    shared_feed_forward: Annotated[int, Field(strict=True, ge=0, le=10**7), WHOLE] | None = None
    """Total intermediate size of the shared experts."""
    expert_groups: Count | None = None
    """Groups of consecutive experts in group-limited routing."""
    expert_latent: Count | None = None
    """Width to which tokens are compressed before they are sent to the routed experts (Nemotron 3
    Super); not compressed if not given."""
    dense_layers: Annotated[tuple[LayerIndex, ...], Field(max_length=MAX_LAYERS)] | None = None
    """Layers without experts, counted from 0. Indices from `layers` on have no effect, so that a
    model can be shortened."""
    query_rank: Count | None = None
    """Latent attention (MLA): width of the compressed queries; not compressed if not given."""
    key_value_rank: Count | None = None
    """Latent attention: width of the compressed keys and values."""
    rope_size: Count | None = None
    """Latent attention: the rotary part of a query or key, in addition to `head_size`."""
    value_size: Count | None = None
    """Latent attention: width of a value; `head_size` if not given."""
    window: Count | None = None
    """Attention window, in tokens, of the layers without full attention."""
    chunked: bool | None = None
    """Whether the `window` is a fixed chunk of the sequence (Llama 4) instead of sliding."""
    full_attention_every: LayerCount | None = None
    """With a `window` or linear attention: every n-th layer has full attention, starting with layer
    n - 1. If omitted, no layer does."""
    full_head_size: Count | None = None
    """With a `window`: head dimension of the layers with full attention, if their heads differ from
    the others (Gemma 4)."""
    full_key_value_heads: Count | None = None
    """With `full_head_size`: key and value heads of those layers; `key_value_heads` if omitted."""
    full_keys_as_values: bool | None = None
    """With `full_head_size`: whether one matrix makes both the keys and the values there."""
    prediction_layers: LayerIndex | None = None
    """Multi-token prediction layers beyond `layers`; not part of the parameter count."""
    attention_gate: bool | None = None
    """Whether a further matrix gates the output of attention (Qwen3-Next)."""
    index_heads: Count | None = None
    """Sparse attention (DeepSeek-V3.2): heads of the indexer that selects tokens."""
    index_head_size: Count | None = None
    """Sparse attention: width of a head of the indexer."""
    index_tokens: Count | None = None
    """Sparse attention: tokens that a query sees."""
    linear_key_heads: Count | None = None
    """Linear attention (Gated DeltaNet): heads of queries and keys."""
    linear_key_size: Count | None = None
    """Linear attention: width of a query or key."""
    linear_value_heads: Count | None = None
    """Linear attention: heads of values."""
    linear_value_size: Count | None = None
    """Linear attention: width of a value."""
    blocks: Pattern | None = None
    """For layers that are one block each (Nemotron-H), a letter per layer: `*` attention,
    `-` feed-forward, `E` experts, `M` Mamba-2. The first `layers` letters count."""
    mamba_heads: Count | None = None
    """Mamba-2: heads."""
    mamba_head_size: Count | None = None
    """Mamba-2: width of a head."""
    mamba_groups: Count | None = None
    """Mamba-2: groups of heads that share the projections of the state."""
    mamba_state_size: Count | None = None
    """Mamba-2: size of the state."""
    fused_projections: bool | None = None
    """Whether queries, keys and values come from one matrix, and likewise gate and up (Phi-3). Such
    a matrix has a single LoRA adapter. Implied for layers like those of GPT-2."""
    model_type: Text | None = None
    """The `model_type` in Hugging Face's `transformers`, such as `phi` or `qwen3_next`. Give it if
    the names of the model's modules do not follow from the other fields."""
    settings: ModelSettings | None = None
    """RoPE, norms, biases, activation and router, for launch files. The catalog and a `config.json`
    supply them; without them, a launch file has only the model's shape."""


_TOGETHER = (
    ("experts", "experts_per_token"),
    ("key_value_rank", "rope_size"),
    ("index_heads", "index_head_size"),
    ("linear_key_heads", "linear_key_size", "linear_value_heads", "linear_value_size"),
    ("mamba_heads", "mamba_head_size", "mamba_groups", "mamba_state_size"),
)
"""Fields that are given all or not at all."""

_NEEDS = {
    "expert_feed_forward": "experts",
    "shared_feed_forward": "experts",
    "expert_groups": "experts",
    "expert_latent": "experts",
    "dense_layers": "experts",
    "query_rank": "key_value_rank",
    "value_size": "key_value_rank",
    "chunked": "window",
    "full_head_size": "window",
    "full_key_value_heads": "full_head_size",
    "full_keys_as_values": "full_head_size",
    "index_heads": "query_rank",
    "index_tokens": "index_heads",
    "mamba_heads": "blocks",
}
"""A field, and the field without which it has no meaning."""

_EXCLUSIVE = (
    ("window", "linear_value_heads"),
    ("full_head_size", "key_value_rank"),
    ("blocks", "linear_value_heads"),
    ("blocks", "dense_layers"),
    ("blocks", "full_attention_every"),
)
"""Pairs of fields that cannot be combined."""


def check_variants(model: Variants, layers: int) -> None:
    """Raise a validation error if the fields of a model of `layers` layers are inconsistent."""
    # A field that is 0, false or empty counts as not given.
    given = {field for field in Variants.model_fields if getattr(model, field)}

    # In each pair, the first field needs the second.
    requirements = [(field, other) for group in _TOGETHER for field in group for other in group]
    requirements += _NEEDS.items()
    for field, other in requirements:
        if field in given and other not in given:
            fix = f"Add `{other}`, or remove `{field}`."
            raise field_error("model-shape", f"`{field}` needs `{other}`", fix)

    for field, other in _EXCLUSIVE:
        if field in given and other in given:
            message = f"`{field}` and `{other}` cannot be combined"
            raise field_error("model-shape", message, "Remove one of them.")

    if model.full_attention_every and not (model.window or model.linear_value_heads):
        message = "`full_attention_every` needs a `window` or linear attention"
        raise field_error("model-shape", message, "Add `window`, or remove `full_attention_every`.")

    if model.experts:
        _check_experts(model, model.experts)
    if model.blocks:
        _check_blocks(model, model.blocks, layers)


def _check_experts(model: Variants, experts: int) -> None:
    if (model.experts_per_token or 1) > experts:
        message = f"`experts_per_token` is {model.experts_per_token}, of {experts} experts"
        raise field_error("model-shape", message, f"Write at most {experts}.")
    if experts % (model.expert_groups or 1):
        message = f"{experts} experts do not form {model.expert_groups} equal groups"
        raise field_error("model-shape", message, "Make `expert_groups` a divisor of `experts`.")


def _check_blocks(model: Variants, blocks: str, layers: int) -> None:
    if len(blocks) < layers:
        message = f"`blocks` has {len(blocks)} letters for {layers} layers"
        raise field_error("model-shape", message, "Write one letter per layer.")
    for letter, field in (("E", "experts"), ("M", "mamba_heads")):
        if letter in blocks and not getattr(model, field):
            message = f"`{letter}` in `blocks` needs `{field}`"
            raise field_error("model-shape", message, f"Add `{field}`.")
