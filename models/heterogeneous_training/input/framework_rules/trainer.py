"""The rules of Hugging Face's Trainer, with FSDP2 or DeepSpeed, as the `trl` export runs it.

The degrees may be numpy arrays, which is why conditions on them are joined by `&`.
"""

from collections.abc import Iterator

from planner.models.costs.layout import Layout
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.framework_rules.general import Rule


def trainer_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules of Hugging Face's Trainer, which is planned with data parallelism alone."""
    for degree in ("tensor", "pipeline", "context", "expert", "expert_tensor"):
        text = f"`{layout.framework}` is planned without {degree.replace('_', ' ')} parallelism"
        yield Rule(getattr(layout, degree) > 1, f"search.{degree}", text)

    text = "Trainer recomputes whole layers or nothing"
    yield Rule(layout.recompute == "selective", "search.recompute", text)

    recipe = layout.recipe
    text = "only weights that are sharded by FSDP2 or ZeRO-3 can be offloaded"
    yield Rule(recipe.offload_weights and not layout.uses_fsdp, "search.sharding", text)

    text = "`int8` weights are sharded only by Axolotl, with `sharded_loading`"
    has_unshardable_weights = recipe.frozen_precision == "int8" and not recipe.sharded_loading
    yield Rule(has_unshardable_weights and layout.uses_trainer_fsdp, "search.sharding", text)

    if layout.framework == "transformers":
        yield from _trainer_fsdp_rules(model, layout)
    else:
        yield from _deepspeed_rules(layout)


def _trainer_fsdp_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules of Trainer with PyTorch's FSDP2, which implements ZeRO stages 2 and 3."""
    recipe = layout.recipe
    field = "search.sharding"
    uses_fsdp2 = layout.zero_stage > 1

    yield Rule(layout.zero_stage == 1, field, "FSDP2 cannot shard the optimizer state alone")
    yield Rule(uses_fsdp2 & (layout.shards == 1), field, "FSDP2 needs at least two GPUs")
    if model.tied and recipe.as_exported and recipe.adapter and recipe.adapter.also_trained:
        yield Rule(uses_fsdp2, field, "`also_trained` with tied embeddings fails under FSDP2")


def _deepspeed_rules(layout: Layout) -> Iterator[Rule]:
    """Yield the rules of Trainer with DeepSpeed ZeRO."""
    recipe = layout.recipe
    text = "DeepSpeed shards over all GPUs"
    yield Rule(layout.shards != layout.replicas, "search.shard_group", text)

    options_that_need_zero = {
        "offload": recipe.offload != "none",
        "a 16-bit optimizer state": recipe.moment_bytes == 2,
        "a gradient wider than its weight": recipe.gradient_bytes > recipe.parameter_bytes,
    }
    for option, is_used in options_that_need_zero.items():
        text = f"in DeepSpeed, {option} needs ZeRO-1 or higher"
        yield Rule(is_used and layout.zero_stage == 0, "search.sharding", text)

    # It divides the gradients by a scale that it never applied.
    text = "at ZeRO-0, DeepSpeed 0.20.3 does not scale the loss, and so does not learn in fp16"
    yield Rule(bool(recipe.loss_scaling) and layout.zero_stage == 0, "search.sharding", text)

    text = f"ZeRO-3 cannot shard `{recipe.frozen_precision}` weights"
    yield Rule(layout.zero_stage == 3 and recipe.is_quantised, "search.sharding", text)
