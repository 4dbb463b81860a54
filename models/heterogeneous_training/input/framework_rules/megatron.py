"""The rules of Megatron-LM on parallel layouts, as read in the source of Megatron-Core 0.21.0.

The degrees may be numpy arrays, which is why conditions on them are joined by `&`.
"""

from collections.abc import Iterator

from planner.models.costs.layout import FSDP, Layout
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.framework_rules.general import Rule


def megatron_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the combinations of features that Megatron-LM does not support."""
    # The device mesh of Megatron-FSDP has no axis for stages. Its experimental second version
    # has, but lacks tensor parallelism and most number formats.
    text = "Megatron-FSDP does not run with several stages"
    yield Rule(layout.sharding in FSDP and layout.pipeline > 1, "search.sharding", text)
    if layout.recipe.optimizer == "muon":
        yield Rule(layout.sharding in FSDP, "search.sharding", "Megatron-FSDP does not run Muon")

    if layout.recipe.cuda_graphs == "partial":
        text = "in Megatron-LM, `partial` CUDA graphs exclude full recomputation"
        yield Rule(layout.recompute == "full", "training.cuda_graphs", text)
    if not layout.recipe.flash_attention:
        text = "in Megatron-LM, context parallelism needs FlashAttention"
        yield Rule(layout.context > 1, "training.flash_attention", text)

    if model.moe_layers and not layout.recipe.sequence_parallel:
        text = "in Megatron-LM, experts with TP above 1 need sequence parallelism"
        yield Rule(layout.tensor > 1, "training.sequence_parallel", text)
    has_biases = model.biases or (model.settings and model.settings.feed_forward_bias)
    if model.moe_layers and has_biases:
        text = "in Megatron-LM, experts with biases need expert TP 1"
        yield Rule(layout.expert_tensor > 1, "search.expert_tensor", text)


def megatron_hybrid_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules of layers whose heads, not tokens, are divided among the context ranks."""
    ranks = layout.tensor * layout.context
    counts = {
        "the key heads of linear attention": model.linear_key_heads,
        "the value heads of linear attention": model.linear_value_heads,
        "the heads of Mamba-2": model.mamba_heads if model.mamba_layers else None,
    }
    for name, count in counts.items():
        if count:
            text = f"in Megatron-LM, TP x CP must divide {name} ({count})"
            yield Rule(count % ranks != 0, "search.context", text)

    if model.settings and model.settings.attention_sinks:
        heads = model.effective_key_value_heads
        text = f"in Megatron-LM with attention sinks, TP x CP must divide the KV heads ({heads})"
        yield Rule((layout.context > 1) & (heads % ranks != 0), "search.context", text)

    groups = model.mamba_groups
    if groups and model.mamba_layers:
        text = f"in Megatron-LM, TP must divide the groups of Mamba-2 ({groups})"
        yield Rule(groups % layout.tensor != 0, "search.tensor", text)
        yield Rule(
            (groups % ranks != 0) & (ranks % groups != 0),
            "search.context",
            "in Megatron-LM, TP x CP must be a divisor or a multiple of the groups of Mamba-2 "
            f"({groups})",
        )
