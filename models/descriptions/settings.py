"""Input records for the settings of a transformer beyond its shape: RoPE, norms, biases, router.

They change what a model computes, but hardly its cost. They are independent of any framework, and
the defaults are those of Llama 2. An export of launch files writes each setting that differs from
its default, or refuses the model.
"""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, Self

from pydantic import Field, model_validator

from planner.models.base.field_errors import field_error
from planner.models.base.numbers import NUMBER, WHOLE
from planner.models.base.record import Count, Number, Record, Share, Text

Positive = Annotated[float, Field(gt=0), NUMBER]
Tokens = Annotated[int, Field(strict=True, ge=1, le=10**12), WHOLE]
Factors = Annotated[tuple[Positive, ...], Field(min_length=1, max_length=4096)]

LARGEST_LOSS_WEIGHT = 0.1
"""The largest usable weight of the router's auxiliary loss. gpt-oss has 0.9, which `transformers`
does not apply by default; in every layer, it would outweigh the language-model loss."""

_SCALING_NEEDS = {
    "llama3": ("original_context", "low_frequency_factor", "high_frequency_factor"),
    "yarn": ("original_context",),
    "longrope": ("original_context", "short_factors", "long_factors"),
}


class RopeScaling(Record):
    """How the RoPE frequencies are stretched to a longer context, as in `transformers`."""

    kind: Literal["linear", "dynamic", "llama3", "yarn", "longrope"]
    """The method; `dynamic` is NTK scaling beyond `context_length`."""
    factor: Positive
    """By how much the context is extended."""
    original_context: Tokens | None = None
    """Context length before the extension; needed by `llama3`, `yarn` and `longrope`."""
    low_frequency_factor: Positive | None = None
    """`llama3`: wavelengths above `original_context` / `low_frequency_factor` are fully scaled."""
    high_frequency_factor: Positive | None = None
    """`llama3`: wavelengths below `original_context` / `high_frequency_factor` are not scaled."""
    beta_fast: Positive = 32.0
    """`yarn`: frequencies with more rotations in the original context are not scaled."""
    beta_slow: Positive = 1.0
    """`yarn`: frequencies with fewer rotations in the original context are scaled in full."""
    truncate: bool = True
    """`yarn`: whether the ramp from `beta_fast` to `beta_slow` has its ends rounded to integers."""
    mscale: Number | None = None
    """`yarn`: with m(x) = 0.1 x ln(`factor`) + 1, cosines and sines are multiplied by m(`mscale`) /
    m(`mscale_all_dim`) if neither is 0 or omitted, and otherwise by m(1)."""
    mscale_all_dim: Number | None = None
    """`yarn`: latent attention also multiplies its scores by the square of m(`mscale_all_dim`)."""
    attention_factor: Positive | None = None
    """`yarn` and `longrope`: replaces the computed multiplier of cosines and sines."""
    short_factors: Factors | None = None
    """`longrope`: a divisor for each frequency, for sequences up to `original_context`."""
    long_factors: Factors | None = None
    """`longrope`: a divisor for each frequency, for longer sequences."""

    @model_validator(mode="after")
    def _complete(self) -> Self:
        for field in _SCALING_NEEDS.get(self.kind, ()):
            if getattr(self, field) is None:
                message = f"RoPE scaling of kind `{self.kind}` needs `{field}`"
                raise field_error("model-shape", message, f"Add `{field}`.")
        return self


class Router(Record):
    """How the experts of a token are chosen and weighted, and how their loads are balanced."""

    score: Literal["softmax", "sigmoid"] = "softmax"
    """The function that turns the logits of all experts into scores."""
    normalised: bool = True
    """Whether the chosen scores are divided by their sum. With `softmax`, that equals a softmax
    over the chosen logits."""
    groups_per_token: Count | None = None
    """Of the model's `expert_groups`, how many a token may use; all if omitted or larger. A group
    is ranked by its best score with `softmax`, and by the sum of its two best with `sigmoid`."""
    scale: Positive = 1.0
    """Multiplies the weights of the routed experts."""
    bias: bool = False
    """Whether the router's matrix has a trained bias."""
    expert_bias: bool = False
    """Whether a bias per expert is added to the scores for the choice, but not for the weights."""
    shared_gate: bool = False
    """Whether a sigmoid gate scales the output of the shared experts."""
    weights_input: bool = False
    """Whether the weight multiplies an expert's input (Llama 4) instead of its output."""
    balancing: Literal["none", "batch", "sequence", "global_batch"] = "none"
    """The tokens over which the auxiliary loss balances the loads; `batch` is a micro-batch."""
    balancing_coefficient: Number = 0.0
    """Weight of the auxiliary loss. Exports replace one above 0.1 by their usual one."""
    bias_update_rate: Number = 0.0
    """Step by which `expert_bias` follows the loads (balancing without an auxiliary loss)."""

    @property
    def has_usable_loss(self) -> bool:
        """Whether there is an auxiliary loss, with a weight that one can train with."""
        return self.balancing != "none" and 0 < self.balancing_coefficient <= LARGEST_LOSS_WEIGHT

    @property
    def is_balanced(self) -> bool:
        """Whether these settings balance the loads of the experts."""
        return self.has_usable_loss or (self.expert_bias and self.bias_update_rate > 0)


class ModelSettings(Record):
    """What a launch file needs beyond the shape in order to build the same model."""

    context_length: Tokens | None = None
    """The longest sequence that the model was made for (`max_position_embeddings`)."""
    rope_base: Positive = 10_000.0
    """Base of the rotary position embedding (`rope_theta`)."""
    rope_share: Share = 1.0
    """The leading share of a head that is rotated; 0 for a model without RoPE. Latent attention
    rotates its `rope_size` instead."""
    rope_interleaved: bool = False
    """Whether the published weights rotate adjacent elements together, instead of elements half the
    rotated width apart. The two differ by a permutation of the query and key weights."""
    rope_scaling: RopeScaling | None = None
    """Extension to a longer context."""
    index_rope_interleaved: bool = False
    """As `rope_interleaved`, for the indexer of sparse attention."""
    window_rope_base: Positive | None = None
    """If given, the layers with a `window` use this base and no `rope_scaling`."""
    no_rope_every: Count | None = None
    """Every n-th layer has no RoPE, starting with layer n - 1."""
    norm: Literal["rms", "layer"] = "rms"
    """RMSNorm, or LayerNorm with a bias."""
    norm_epsilon: Positive = 1e-5
    """Epsilon of the norms; those inside latent attention and its indexer have 1e-6."""
    norm_zero_centred: bool = False
    """Whether a norm multiplies by 1 plus its weight."""
    norm_placement: Literal["pre", "post", "sandwich"] = "pre"
    """Whether a block's input is normalised, its output before the residual is added, or both."""
    parallel_residual: bool = False
    """Whether attention and the feed-forward block both read the layer's input (GPT-NeoX)."""
    qk_norm: Literal["none", "head", "full", "l2"] = "none"
    """Norm of queries and keys: over each `head` or the `full` width before RoPE, or over each head
    without a weight after RoPE (`l2`). Latent attention always normalises its compressed vectors,
    and has `none`."""
    qkv_bias: bool = False
    """Whether the query, key and value projections have biases."""
    attention_output_bias: bool = False
    """Whether the output projection of attention has a bias."""
    feed_forward_bias: bool = False
    """Whether the matrices of feed-forward blocks and experts have biases."""
    activation: Literal["silu", "gelu", "gelu_tanh", "quick_gelu", "relu", "squared_relu"] = "silu"
    """The activation function f. A `gated` block computes f(gate) times its linear half, so `silu`
    gives SwiGLU. `quick_gelu` is f(x) = x sigmoid(1.702 x)."""
    activation_clamp: Positive | None = None
    """A limit c in a gated block: the gate is capped at c before the activation, and the linear
    half is clipped to [-c, c]."""
    activation_offset: Number = 0.0
    """Added to the linear half of a gated block."""
    attention_scale: Positive | None = None
    """Multiplies the attention scores; if omitted, 1 / sqrt(d) for queries of width d."""
    query_scaling_after: Tokens | None = None
    """After so many tokens, queries grow with the logarithm of their position (Llama 4, Ministral
    3). Sequences up to this length are unaffected."""
    attention_sinks: bool = False
    """Whether each head has a trained logit in the denominator of its softmax."""
    attention_soft_cap: Positive | None = None
    """A cap c that replaces each attention score x by c tanh(x / c)."""
    logit_soft_cap: Positive | None = None
    """A cap c that replaces each logit x by c tanh(x / c)."""
    embedding_multiplier: Positive = 1.0
    """Multiplies the embeddings."""
    residual_multiplier: Positive = 1.0
    """Multiplies the output of each block before the residual is added."""
    logit_multiplier: Positive = 1.0
    """Multiplies the logits."""
    attention_dropout: Share = 0.0
    """Dropout of the attention weights."""
    hidden_dropout: Share = 0.0
    """Dropout of the embeddings and of the output of each block."""
    router: Router = Router()
    """Applies to a model with `experts`."""
    unsupported: Annotated[tuple[Text, ...], Field(max_length=100)] = ()
    """Settings of the model that these fields cannot hold, by their names in `config.json`. A plan
    can be made, but no launch file."""


def merged(base: Mapping[str, Any], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` with `overrides`; nested mappings merge too, unless their `kind` differs."""
    fields = {**base, **overrides}
    for key, value in overrides.items():
        # The fields of one `kind` of RoPE scaling do not carry over to another.
        is_nested = isinstance(value, Mapping) and isinstance(base.get(key), Mapping)
        if is_nested and value.get("kind") in (None, base[key].get("kind")):
            fields[key] = merged(base[key], value)
    return fields
