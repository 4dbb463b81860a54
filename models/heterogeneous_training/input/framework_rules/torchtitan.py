"""The rules of TorchTitan on parallel layouts, as read in the source of version 0.5.0.

The degrees may be numpy arrays, which is why conditions on them are joined by `&`.
"""

from collections.abc import Iterator

from planner.models.costs.layout import Layout
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.framework_rules.general import Rule


def torchtitan_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules of TorchTitan on pipelines, sharding, TP and experts."""
    has_stages = layout.pipeline > 1
    text = "TorchTitan cannot tie the embeddings of several stages"
    yield Rule(model.tied and has_stages, "model.tied", text)
    text = "TorchTitan does not support multi-token prediction layers with several stages"
    yield Rule(bool(model.prediction_layers) and has_stages, "model.prediction_layers", text)

    # Only the exported recipe gives "optimizer" a meaning in TorchTitan; see `offered_shardings`.
    if layout.sharding == "optimizer" and not layout.follows_torchtitan:
        text = "TorchTitan cannot shard the optimizer state alone"
        yield Rule(layout.replicas > 1, "search.sharding", text)
    text = "TorchTitan always shards over the CP ranks"
    yield Rule((layout.sharding == "none") & (layout.context > 1), "search.sharding", text)

    text = f"in TorchTitan, TP must divide the vocabulary ({model.vocabulary})"
    yield Rule(model.vocabulary % layout.tensor != 0, "model.vocabulary", text)
    if not model.key_value_rank:  # The model has no latent attention (MLA).
        groups = model.effective_key_value_heads
        text = f"in TorchTitan, TP must divide the key-value heads ({groups})"
        yield Rule(groups % layout.tensor != 0, "search.tensor", text)

    if model.moe_layers:
        text = "TorchTitan has no tensor parallelism inside routed experts"
        yield Rule(layout.expert_tensor > 1, "search.expert_tensor", text)
        text = "in TorchTitan, EP must be at least TP"
        yield Rule(layout.expert < layout.tensor, "search.expert", text)
        if layout.sharding == "none":
            text = "in TorchTitan, EP above TP needs FSDP"
            yield Rule(layout.expert > layout.tensor, "search.sharding", text)
