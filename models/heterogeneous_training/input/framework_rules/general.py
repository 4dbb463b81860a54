"""The divisibility rules of parallel layouts that are not particular to one framework.

The degrees may be numpy arrays, so conditions on them are joined by `&`.
"""

from collections.abc import Iterator
from typing import NamedTuple

from planner.models.costs.layout import FSDP, Layout, Values
from planner.models.descriptions.job import Precision
from planner.models.descriptions.transformer import Transformer

_ALIGNMENT: dict[Precision, int] = {"fp8": 16, "mxfp8": 32, "nvfp4": 16}
"""What the widths of a quantised matrix on one GPU must be multiples of."""

_TORCHTITAN_NVFP4_ALIGNMENT = 128


class Rule(NamedTuple):
    """A condition that a layout must meet."""

    is_broken: Values
    """A bool, or an array of them if the degrees of the layout are arrays."""
    field: str
    """The path in the instance that a user would change."""
    text: str
    """The condition, as part of a sentence."""


def general_rules(model: Transformer, sequence: int, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that hold in every framework."""
    yield from _tensor_rules(model, layout)
    yield from _expert_rules(model, layout)
    yield from _sequence_rules(sequence, layout)
    yield from _sharding_rules(layout)


def _feed_forward_widths(model: Transformer) -> dict[str, int | None]:
    """Return the widths of the dense MLP and of the shared experts, if the model has them."""
    widths: dict[str, int | None] = {}
    if model.feed_forward_layers:
        widths["the feed-forward width"] = model.effective_feed_forward
    if model.moe_layers:
        widths["the width of the shared experts"] = model.shared_feed_forward
    return widths


def _tensor_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that TP divides the heads and widths of the model."""
    tensor = layout.tensor
    counts = {
        "the attention heads": model.heads,
        **_feed_forward_widths(model),
        "the heads of Mamba-2": model.mamba_heads if model.mamba_layers else None,
        "the key heads of linear attention": model.linear_key_heads,
        "the value heads of linear attention": model.linear_value_heads,
    }
    for name, count in counts.items():
        if count:  # It is `None` or 0 if the model lacks this part.
            text = f"TP must divide {name} ({count})"
            yield Rule(count % tensor != 0, "search.tensor", text)

    # The key-value heads are either divided among the ranks, or each is replicated on several.
    key_value_heads = model.effective_key_value_heads
    yield Rule(
        (key_value_heads % tensor != 0) & (tensor % key_value_heads != 0),
        "search.tensor",
        f"TP must be a divisor or a multiple of the key-value heads ({key_value_heads})",
    )


def _expert_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that EP and expert TP divide the experts and the GPUs of a stage."""
    if not (model.experts and model.moe_layers):
        text = "a model without experts needs EP 1"
        yield Rule(layout.expert > 1, "search.expert", text)
        text = "a model without experts needs expert TP 1"
        yield Rule(layout.expert_tensor > 1, "search.expert_tensor", text)
        return

    text = f"EP must divide the experts ({model.experts})"
    yield Rule(model.experts % layout.expert != 0, "search.expert", text)

    width = model.effective_expert_feed_forward
    text = f"expert TP must divide the width of an expert ({width})"
    yield Rule(width % layout.expert_tensor != 0, "search.expert_tensor", text)

    text = "EP x expert TP must divide the GPUs of a stage"
    yield Rule(layout.stage_gpus % layout.expert_gpus != 0, "search.expert", text)


def _sequence_rules(sequence: int, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that the tokens of a sample divide evenly among the ranks."""
    text = f"CP must divide the sequence ({sequence})"
    yield Rule(sequence % layout.context != 0, "model.sequence", text)

    if layout.recipe.sequence_parallel:
        yield Rule(
            (layout.tensor > 1) & (sequence % (layout.tensor * layout.context) != 0),
            "model.sequence",
            f"with sequence parallelism, TP x CP must divide the sequence ({sequence})",
        )


def _sharding_rules(layout: Layout) -> Iterator[Rule]:
    """Yield the rules of hybrid sharding (HSDP), in which a group of replicas shards one copy."""
    # There are DP x CP `replicas`. Without a `shard_group`, all of them form one group.
    if layout.shard_group is None:
        return

    field = "search.shard_group"
    group = layout.shard_group
    if layout.sharding not in FSDP:  # Below ZeRO-2, the only valid group is that of all replicas.
        text = "a shard group needs `sharding` of `gradients` or `parameters`"
        yield Rule(group != layout.replicas, field, text)
        return

    text = "the shard group must divide DP x CP"
    yield Rule(layout.replicas % group != 0, field, text)
    text = "CP must divide the shard group"
    yield Rule(group % layout.context != 0, field, text)
    text = "EP x expert TP must divide shard group x TP"
    yield Rule(group * layout.tensor % layout.expert_gpus != 0, field, text)


def kernel_rules(name: str, model: Transformer, sequence: int, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that Megatron-LM and TorchTitan share; `name` is that of the framework."""
    # Each context rank takes an early and a late piece, to even out causal attention.
    yield Rule(
        (layout.context > 1) & (sequence % (2 * layout.context) != 0),
        "model.sequence",
        f"in {name}, 2 x CP must divide the sequence ({sequence})",
    )
    if layout.recipe.precision == "bf16":
        return

    # Quantised matrix kernels need aligned widths.
    multiple = _ALIGNMENT[layout.recipe.precision]
    if layout.recipe.precision == "nvfp4" and layout.framework == "torchtitan":
        multiple = _TORCHTITAN_NVFP4_ALIGNMENT

    # The rows are the dense MLP, the shared experts and the routed experts, each with the degree
    # that splits its width.
    for layers, width, degree in (
        (model.feed_forward_layers, model.effective_feed_forward, layout.tensor),
        (model.moe_layers, model.shared_feed_forward, layout.tensor),
        (model.moe_layers, model.effective_expert_feed_forward, layout.expert_tensor),
    ):
        if layers and width:
            yield Rule(
                width % (degree * multiple) != 0,
                "training.precision",
                f"with `{layout.recipe.precision}` in {name}, a GPU's part of a feed-forward width "
                f"({width}) must be a multiple of {multiple}",
            )
