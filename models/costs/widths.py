"""The kinds of layer of any transformer, with the widths from which their costs follow."""

import functools
from typing import NamedTuple

import numpy as np

from planner.models.costs.layout import Values
from planner.models.descriptions.hf_modules import Projection, projections_of
from planner.models.descriptions.settings import ModelSettings
from planner.models.descriptions.tensors import COLUMNS
from planner.models.descriptions.transformer import Transformer

_KEY_AND_VALUE = ("attention.key", "attention.value", "full_attention.key", "full_attention.value")
_ATTENTION = {"attention", "full_attention"}
_WITH_COLLECTIVES = {*_ATTENTION, "linear_attention", "mamba", "feed_forward", "shared_experts"}


class Attention(NamedTuple):
    """Softmax attention; widths are elements per token, over all heads."""

    heads: int
    key_value_heads: int
    queries: int
    keys_and_values: int
    output: int
    """Of the core."""
    latents: int
    """Compressed queries and keys of latent attention; 0 for any other."""
    up_parameters: int
    """Of the matrices that expand the latents."""
    window: int | None
    is_chunked: bool
    has_sinks: bool

    def seen(self, sequence: Values) -> Values:
        """Return the mean number of keys that a query sees under the causal mask."""
        window = np.minimum(self.window, sequence) if self.window else sequence
        return window / 2 if self.is_chunked else window - window**2 / (2 * sequence)

    @property
    def flop_per_key(self) -> int:
        """Forward FLOP of a query for each key that it sees: the score and the weighted value."""
        return 2 * (self.queries + self.output)


class Experts(NamedTuple):
    """The routed experts of a layer."""

    total: int
    per_token: int
    width: int
    """Inner width of one."""
    parameters: int
    """Of one."""
    token: int
    """Elements of a token as it is sent to one."""


class Widths(NamedTuple):
    """One kind of layer. Parameters are those of its matrices."""

    hidden: int
    norms: int
    tensor_blocks: int
    """Blocks whose output a tensor group reduces; routed experts are not among them."""
    divided: int
    """Parameters that a tensor group divides, without `key_value`."""
    key_value: int
    """Parameters of the keys and values, which can be divided only by whole heads."""
    replicated: int
    """Parameters that every GPU of a tensor group has: the router, and what makes latents."""
    attention: Attention | None
    mixer: int
    """Elements per token between the matrices of DeltaNet or Mamba, and of a gate of attention."""
    is_gated: bool
    feed_forward: int
    """Inner width of the dense block, or of the shared experts; 0 without one."""
    experts: Experts | None
    projections: tuple[Projection, ...]
    model: Transformer
    layers: tuple[int, ...]
    """The layers of the model that are of this kind."""
    further_norms: int
    """Elements per token in the norms of queries and keys, and in those after a block."""

    @property
    def passed_parameters(self) -> int:
        """Parameters that one token is multiplied with; published counts omit the router."""
        dense = self.divided + self.key_value + self.replicated
        if self.experts is None:
            return dense
        router = self.experts.total * self.hidden
        return dense - router + self.experts.per_token * self.experts.parameters


class ModelWidths(NamedTuple):
    """The layers of a model."""

    kinds: tuple[Widths, ...]
    layers: tuple[int, ...]
    """The index in `kinds` of each layer."""

    @property
    def prediction_kind(self) -> int:
        """The kind of a multi-token prediction layer, which is built like the last layer."""
        return self.layers[-1]


@functools.lru_cache(maxsize=256)
def widths_of(model: Transformer) -> ModelWidths:
    """Return the kinds of layer of a model, numbered in the order in which they first occur."""
    matrices = [tensor for tensor in model.tensors() if tensor.is_matrix]
    members = [set(tensor.layers) for tensor in matrices]
    windowed = set(model.window_layers)
    keys = [(x in windowed, *(x in each for each in members)) for x in range(model.layers)]
    distinct = list(dict.fromkeys(keys))
    groups = [tuple(layer for layer, x in enumerate(keys) if x == key) for key in distinct]
    kinds = tuple(_widths(model, group, has_window=group[0] in windowed) for group in groups)
    return ModelWidths(kinds, tuple(map(distinct.index, keys)))


def _widths(model: Transformer, layers: tuple[int, ...], *, has_window: bool) -> Widths:
    matrices = [each for each in model.tensors() if each.is_matrix and layers[0] in each.layers]
    blocks = {tensor.kind for tensor in matrices}
    dense = [tensor for tensor in matrices if tensor.kind != "experts"]
    key_value = sum(tensor.size for tensor in dense if tensor.name in _KEY_AND_VALUE)
    mixer = sum(
        tensor.shape[COLUMNS if tensor.cut == COLUMNS else 0]
        for tensor in dense
        if tensor.kind in ("linear_attention", "mamba") or tensor.name.endswith("attention.gate")
    )
    feed_forward = 0
    if "feed_forward" in blocks:
        feed_forward = model.effective_feed_forward
    elif "shared_experts" in blocks:
        feed_forward = model.shared_feed_forward or 0
    attention = _attention(model, has_window=has_window) if blocks & _ATTENTION else None
    settings = model.settings or ModelSettings()
    further_norms = (settings.norm_placement == "sandwich") * 2 * model.hidden
    if attention and settings.qk_norm != "none":
        further_norms += attention.queries + attention.keys_and_values // 2
    return Widths(
        hidden=model.hidden,
        norms=len(blocks - {"experts", "shared_experts"}),
        tensor_blocks=len(blocks & _WITH_COLLECTIVES),
        divided=sum(tensor.size for tensor in dense if tensor.cut is not None) - key_value,
        key_value=key_value,
        replicated=sum(tensor.size for tensor in dense if tensor.cut is None),
        attention=attention,
        mixer=mixer,
        is_gated=model.gated,
        feed_forward=feed_forward,
        experts=_experts(model) if "experts" in blocks else None,
        projections=projections_of(model, matrices),
        model=model,
        layers=layers,
        further_norms=further_norms,
    )


def _attention(model: Transformer, *, has_window: bool) -> Attention:
    model = model if has_window else model.with_full_heads()
    key_size = model.effective_head_size + (model.rope_size or 0)
    key_value_heads = model.heads if model.key_value_rank else model.effective_key_value_heads
    queries = model.heads * key_size
    expanded = model.heads * (model.effective_head_size + model.effective_value_size)
    return Attention(
        heads=model.heads,
        key_value_heads=key_value_heads,
        queries=queries,
        keys_and_values=key_value_heads * (key_size + model.effective_value_size),
        output=model.heads * model.effective_value_size,
        latents=(model.query_rank or 0) + (model.key_value_rank or 0),
        up_parameters=(model.query_rank or 0) * queries + (model.key_value_rank or 0) * expanded,
        window=model.window if has_window else None,
        is_chunked=has_window and bool(model.chunked),
        has_sinks=bool(model.settings and model.settings.attention_sinks),
    )


def _experts(model: Transformer) -> Experts:
    width = model.effective_expert_feed_forward
    matrices = 3 if model.gated else 2
    return Experts(
        total=model.experts or 1,
        per_token=model.experts_per_token or 1,
        width=width,
        parameters=matrices * model.effective_expert_latent * width,
        token=model.effective_expert_latent,
    )
