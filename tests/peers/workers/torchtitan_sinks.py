"""Compares the attention of a gpt-oss recipe, and its gradients, with the definition of a sink.

The recipe chooses the kernel, and all that autograd sees is PyTorch's and TorchTitan's own.
FlexAttention runs uncompiled.
"""

import runpy

import torch
from reports import report_each
from torch.nn.attention import flex_attention
from torchtitan.models.common.attention import FlexInnerAttention
from torchtitan.trainer import Trainer  # noqa: F401  (imported once, before the forks)

DOCUMENTS = (200, 56)
"""The lengths of the packed documents; the first exceeds the window of gpt-oss."""
POSITIONS = torch.cat([torch.arange(length) for length in DOCUMENTS])


def by_head(tensor, heads):
    """Turn (tokens, own heads, width) into (heads, tokens, width), repeating grouped heads."""
    return tensor.float().repeat_interleave(heads // tensor.shape[1], 1).transpose(0, 1)


def masked_scores(query, key, scale, window):
    """Return scores of (heads, queries, keys). A window counts the query; `None` has no limit."""
    places = torch.arange(len(query))
    distance = places[:, None] - places
    is_visible = (distance >= 0) & (distance <= POSITIONS[:, None])
    if window:
        is_visible &= distance < window

    heads = query.shape[1]
    scores = by_head(query, heads) @ by_head(key, heads).mT * scale
    return scores.masked_fill(~is_visible, -torch.inf)


def attend_with_sinks(query, key, value, sinks, scale, window):
    """A sink is one more score in the softmax of its head, and has no value."""
    scores = masked_scores(query, key, scale, window)
    sink_scores = sinks[:, None, None].expand(-1, len(query), 1)
    weights = torch.cat([scores, sink_scores], -1).softmax(-1)[..., :-1]
    return (weights @ by_head(value, len(sinks))).transpose(0, 1)


def relative_error(found, expected):
    return ((found - expected).norm() / expected.norm()).item()


def errors_of(config):
    """Return the relative errors of one layer's output, and of its four gradients."""
    attention = config.build()
    attention.init_states()
    torch.nn.init.normal_(attention.qkv_linear.wqkv.weight, std=config.dim**-0.5)
    torch.nn.init.uniform_(attention.sinks, 0, 4)

    # Both sides start from the same projected queries, keys and values.
    projected = []
    attention.qkv_linear.register_forward_hook(lambda _, __, output: projected.extend(output))
    metadata = config.inner_attention.build_attention_metadata(POSITIONS)
    found = attention(torch.randn(len(POSITIONS), config.dim), metadata, POSITIONS)

    query, key, value = projected
    rotated = attention.rope(query, key, POSITIONS)
    scale, window = config.softmax_scale, config.sliding_window_size
    attended = attend_with_sinks(*rotated, value, attention.sinks, scale, window)
    expected = attention.wo(attended.flatten(1))

    inputs = {"queries": query, "keys": key, "values": value, "sinks": attention.sinks}
    output_gradient = torch.randn_like(expected)
    found_gradients = torch.autograd.grad(found, [*inputs.values()], output_gradient)
    expected_gradients = torch.autograd.grad(expected, [*inputs.values()], output_gradient)
    errors = map(relative_error, found_gradients, expected_gradients)
    return {"output": relative_error(found, expected), **dict(zip(inputs, errors, strict=True))}


def report(path):
    torch.manual_seed(0)
    windowed, full, *_ = runpy.run_path(path)["plan"]().model.layers
    assert windowed.attention.sliding_window_size < max(DOCUMENTS)
    assert full.attention.sliding_window_size is None
    return {"windowed": errors_of(windowed.attention), "full": errors_of(full.attention)}


# Only the compiled FlexAttention lacks a backward pass on the CPU.
flex_attention._validate_device = lambda *_: None
FlexInnerAttention._compiled_flex_attn = flex_attention.flex_attention
torch.compiler.set_stance("default", force_backend="eager")
report_each(report)
