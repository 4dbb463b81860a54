"""The weight tensors of a transformer, with their shapes. Every parameter count follows from them.

`tensors_of` goes through the blocks of a model (attention, feed-forward, experts and so on) and
yields each weight once, with the layers that have it and the dimension that tensor parallelism
divides.

Small vectors that only some model families have are left out: norms of queries and keys, biases of
only some matrices, and short convolutions. They are less than 0.1 % of a published model.

A size of a `Transformer` is `None` if the model lacks the feature, or leaves the size to its
default. The `effective_` properties fill in these defaults.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

Kind = Literal[
    "embedding",
    "attention",
    "full_attention",
    "linear_attention",
    "mamba",
    "feed_forward",
    "router",
    "experts",
    "shared_experts",
    "output",
]
"""The block that a tensor belongs to. A norm belongs to the block that follows it; before a mixture
of experts (MoE), that is `router`. `full_attention` occurs only in a model whose layers without a
sliding window have heads of another size (`full_head_size`) than those with one."""

# The dimensions of a matrix of shape (outputs, inputs).
ROWS = 0
COLUMNS = 1


@dataclass(frozen=True)
class Tensor:
    """A weight that occurs once in each of some layers, or once outside the layers."""

    name: str
    """Unique in a model: `embedding`, `attention.query`, `experts.down`, `attention.norm`."""
    shape: tuple[int, ...]
    """(outputs, inputs) for a matrix, as in PyTorch; routed experts are stacked in front."""
    cut: int | None
    """The dimension that tensor parallelism divides in Megatron-LM; None if it is replicated."""
    kind: Kind
    layers: tuple[int, ...] = ()
    """The layers that have it, counted from 0; empty for `embedding` and `output`."""
    is_matrix: bool = True
    """False for norms and biases."""

    @property
    def count(self) -> int:
        """How often the model has this tensor."""
        return len(self.layers) or 1

    @property
    def size(self) -> int:
        """Elements of one occurrence, with all routed experts of the layer."""
        return math.prod(self.shape)

    @property
    def parameters(self) -> int:
        """Elements of all occurrences."""
        return self.count * self.size


@dataclass(frozen=True)
class _Block:
    """Makes the tensors of one kind of block."""

    model: "Transformer"
    kind: Kind
    layers: tuple[int, ...] = ()

    def matrix(self, name: str, outputs: int, inputs: int, cut: int | None) -> Iterator[Tensor]:
        """Yield a matrix and any bias; tensor parallelism divides `cut`: ROWS, COLUMNS or None."""
        # Routed experts are stacked on a first axis, which shifts the other axes by one.
        stack = (self.model.experts or 1,) if self.kind == "experts" else ()
        name = f"{self.kind}.{name}"
        matrix_cut = None if cut is None else len(stack) + cut
        yield Tensor(name, (*stack, outputs, inputs), matrix_cut, self.kind, self.layers)

        if self.model.biases and self.kind != "router":
            # A matrix that is cut by columns adds its bias after the all-reduce.
            bias_cut = len(stack) if cut == ROWS else None
            shape = (*stack, outputs)
            yield Tensor(f"{name}_bias", shape, bias_cut, self.kind, self.layers, is_matrix=False)

    def norm(self) -> Iterator[Tensor]:
        """Yield the weight, and any bias, of the norm before the block."""
        shape = (self.model.hidden,)
        names = ("norm", "norm_bias") if self.model.biases else ("norm",)
        for name in names:
            yield Tensor(
                f"{self.kind}.{name}", shape, None, self.kind, self.layers, is_matrix=False
            )

    def feed_forward(self, width: int) -> Iterator[Tensor]:
        """Yield the matrices of a feed-forward network with this inner width."""
        # Some models compress a token to a latent width before it goes to the routed experts.
        outer = self.model.effective_expert_latent if self.kind == "experts" else self.model.hidden
        if self.model.gated:
            yield from self.matrix("gate", width, outer, ROWS)
        yield from self.matrix("up", width, outer, ROWS)
        yield from self.matrix("down", outer, width, COLUMNS)


def tensors_of(model: "Transformer") -> Iterator[Tensor]:
    """Yield the embeddings, the tensors of the layers, and those of the output."""
    table_shape = (model.vocabulary, model.hidden)
    yield Tensor("embedding", table_shape, ROWS, "embedding")
    if model.positions:  # The rows of a learned position embedding.
        yield Tensor("positions", (model.positions, model.hidden), None, "embedding")

    # If the layers without a sliding window have other heads, they form the block `full_attention`,
    # and `with_full_heads` gives the model with their heads. Otherwise `full_layers` is empty.
    usual_layers = model.window_layers if model.full_head_size else model.attention_layers
    full_layers = tuple(sorted(set(model.attention_layers).difference(usual_layers)))
    blocks = (
        (_Block(model, "attention", usual_layers), _attention),
        (_Block(model.with_full_heads(), "full_attention", full_layers), _attention),
        (_Block(model, "linear_attention", model.linear_attention_layers), _linear_attention),
        (_Block(model, "mamba", model.mamba_layers), _mamba),
        (_Block(model, "feed_forward", model.feed_forward_layers), _dense),
        (_Block(model, "router", model.moe_layers), _mixture_of_experts),
    )
    for block, matrices_of in blocks:
        if block.layers:
            yield from block.norm()
            yield from matrices_of(block, block.model)

    yield from _Block(model, "output").norm()
    if not model.tied:  # A tied output layer reuses the embedding's matrix.
        yield Tensor("output", table_shape, ROWS, "output")


def _attention(block: _Block, model: "Transformer") -> Iterator[Tensor]:
    """Yield the matrices of softmax attention: multi-head, grouped-query or latent."""
    values = model.heads * model.effective_value_size  # The width of all heads together.
    if model.key_value_rank:
        yield from _latent_projections(block, model, model.key_value_rank)
    else:
        # Here queries, keys and values have the same size per head. The queries are thus as wide as
        # `values`, while the key and value matrices may have fewer heads.
        keys = model.effective_key_value_heads * model.effective_head_size
        yield from block.matrix("query", values, model.hidden, ROWS)
        yield from block.matrix("key", keys, model.hidden, ROWS)
        keys_serve_as_values = block.kind == "full_attention" and model.full_keys_as_values
        if not keys_serve_as_values:
            yield from block.matrix("value", keys, model.hidden, ROWS)

    if model.attention_gate:
        yield from block.matrix("gate", values, model.hidden, ROWS)
    yield from block.matrix("output", model.hidden, values, COLUMNS)


def _latent_projections(block: _Block, model: "Transformer", rank: int) -> Iterator[Tensor]:
    """Yield the matrices of latent attention as in DeepSeek-V2 (arXiv 2405.04434).

    `rank` is the width of the compressed keys and values.
    """
    rope = model.rope_size or 0  # The extra width per head that carries the rotary embedding.
    queries = model.heads * (model.effective_head_size + rope)
    if model.query_rank:  # The queries are compressed too, to this width.
        yield from block.matrix("query_down", model.query_rank, model.hidden, None)
        yield from block.matrix("query_up", queries, model.query_rank, ROWS)
    else:
        yield from block.matrix("query", queries, model.hidden, ROWS)

    keys_and_values = model.heads * (model.effective_head_size + model.effective_value_size)
    yield from block.matrix("key_value_down", rank + rope, model.hidden, None)
    yield from block.matrix("key_value_up", keys_and_values, rank, ROWS)

    # The indexer of sparse attention.
    if model.index_heads and model.index_head_size and model.query_rank:
        index_queries = model.index_heads * model.index_head_size
        yield from block.matrix("index_query", index_queries, model.query_rank, None)
        yield from block.matrix("index_key", model.index_head_size, model.hidden, None)
        yield from block.matrix("index_weights", model.index_heads, model.hidden, None)


def _linear_attention(block: _Block, model: "Transformer") -> Iterator[Tensor]:
    """Yield the matrices of Gated DeltaNet."""
    value_heads = model.linear_value_heads or 0
    keys = (model.linear_key_heads or 0) * (model.linear_key_size or 0)
    values = value_heads * (model.linear_value_size or 0)
    yield from block.matrix("query", keys, model.hidden, ROWS)
    yield from block.matrix("key", keys, model.hidden, ROWS)
    yield from block.matrix("value", values, model.hidden, ROWS)
    yield from block.matrix("gate", values, model.hidden, ROWS)
    yield from block.matrix("decay", value_heads, model.hidden, ROWS)
    yield from block.matrix("step", value_heads, model.hidden, ROWS)
    yield from block.matrix("output", model.hidden, values, COLUMNS)


def _mamba(block: _Block, model: "Transformer") -> Iterator[Tensor]:
    """Yield the matrices of Mamba-2."""
    heads = model.mamba_heads or 0
    inner = heads * (model.mamba_head_size or 0)
    state = (model.mamba_groups or 0) * (model.mamba_state_size or 0)
    # One matrix makes the input and its gate, the state's B and C, and a time step per head.
    yield from block.matrix("input", 2 * inner + 2 * state + heads, model.hidden, ROWS)
    yield from block.matrix("output", model.hidden, inner, COLUMNS)


def _dense(block: _Block, model: "Transformer") -> Iterator[Tensor]:
    yield from block.feed_forward(model.effective_feed_forward)


def _mixture_of_experts(block: _Block, model: "Transformer") -> Iterator[Tensor]:
    """Yield the router, the routed experts and the shared experts of a mixture-of-experts layer."""
    yield from block.matrix("weight", model.experts or 1, model.hidden, None)
    if model.expert_latent:
        yield from block.matrix("latent_down", model.expert_latent, model.hidden, None)
        yield from block.matrix("latent_up", model.hidden, model.expert_latent, None)

    routed = _Block(model, "experts", block.layers)
    yield from routed.feed_forward(model.effective_expert_feed_forward)
    if model.shared_feed_forward:
        shared = _Block(model, "shared_experts", block.layers)
        yield from shared.feed_forward(model.shared_feed_forward)
