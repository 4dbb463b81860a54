"""The head sizes for which fused attention kernels exist."""

from typing import TYPE_CHECKING

from planner.models.descriptions.vendors import Generation, generation_of

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer

WIDEST_HEAD = 192
"""The limit of Transformer Engine 2.21 on compute capabilities 8.6 and 8.9, from its
`get_attention_backend`. Wider heads get unfused attention, which stores the scores."""


def head_sizes(model: "Transformer") -> tuple[int, int]:
    """Return the widths of a query head and of a value head, as the attention kernel gets them."""
    uses_latent_attention = bool(model.key_value_rank)  # It appends the RoPE part to each head.
    rope_size = model.rope_size if uses_latent_attention else 0
    return model.effective_head_size + (rope_size or 0), model.effective_value_size


def has_wide_heads(model: "Transformer") -> bool:
    """Return whether heads exceed `WIDEST_HEAD`. Sparse attention has kernels of its own."""
    uses_sparse_attention = bool(model.index_heads)
    return not uses_sparse_attention and max(head_sizes(model)) > WIDEST_HEAD


def has_head_limit(gpu_name: str) -> bool:
    """Return whether `WIDEST_HEAD` applies to a GPU."""
    return generation_of(gpu_name) in (Generation.RTX_AMPERE, Generation.ADA)
