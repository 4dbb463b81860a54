"""Constraints that training frameworks put on parallel layouts, such as divisibility rules.

A `Layout` gives the degrees of tensor, data, context and expert parallelism (TP, DP, CP, EP), and
the sharding of the model state. `broken_rules` yields every rule that applies to a layout, with a
flag for whether it is broken. The degrees may be numpy arrays, so that a search can test many
layouts at once; that is why conditions on them are joined by `&`.

The rules were read in the source of Megatron-Core 0.21.0 and TorchTitan 0.4.0, and `tests/peers`
compares them with those programs. Those of Hugging Face's Trainer follow the `trl` export. Other
frameworks get the general rules only.
"""

from collections.abc import Iterator
from typing import NamedTuple

from planner.models.costs.layout import FSDP, ZERO_STAGES, Layout, Sharding, Values
from planner.models.descriptions.job import Framework, Precision, Recipe
from planner.models.descriptions.transformer import Transformer

_SHARDINGS: dict[Framework, tuple[Sharding, ...]] = {
    "torchtitan": FSDP,
    "transformers": ("none", *FSDP),
    "deepspeed": ZERO_STAGES,
    "composer": FSDP,
    "automodel": FSDP,
    "nanotron": ("optimizer",),
}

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


def offered_shardings(recipe: Recipe) -> tuple[Sharding, ...]:
    """Return the shardings that a search tries by default for the framework of a recipe."""
    layout = Layout(recipe=recipe)
    if layout.follows_torchtitan:
        # The job is priced as the exported recipe of TorchTitan 0.4 runs it. In that recipe,
        # "optimizer" stands for FSDP with `fsdp_defer_gradient_reduction`.
        return (*FSDP, "optimizer")
    return _SHARDINGS.get(layout.framework, ("optimizer", *FSDP))


def broken_rules(model: Transformer, sequence: int, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that apply to a layout, each with whether it is broken.

    The degrees `tensor`, `data`, `context`, `expert`, `expert_tensor` and `shard_group`, and
    `micro_batch`, may be integer arrays of one shape. `pipeline` and `interleave` matter only in
    whether they exceed 1.
    """
    yield from _tensor_rules(model, layout)
    yield from _expert_rules(model, layout)
    yield from _sequence_rules(sequence, layout)
    yield from _sharding_rules(layout)

    if layout.framework == "megatron":
        yield from _kernel_rules("Megatron-LM", model, sequence, layout)
        yield from _megatron_rules(model, layout)
        yield from _megatron_hybrid_rules(model, layout)
    if layout.framework == "torchtitan":
        yield from _kernel_rules("TorchTitan", model, sequence, layout)
        yield from _torchtitan_rules(model, layout)
        if layout.recipe.even_shards:
            yield from even_shard_rules(model, layout)
    if layout.recipe.uses_trainer:
        yield from _trainer_rules(model, layout)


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
        if count:
            text = f"TP must divide {name} ({count})"
            yield Rule(count % tensor != 0, "search.tensor", text)

    groups = model.effective_key_value_heads
    yield Rule(
        (groups % tensor != 0) & (tensor % groups != 0),
        "search.tensor",
        f"TP must be a divisor or a multiple of the key-value heads ({groups})",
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
    if layout.shard_group is None:
        return

    field = "search.shard_group"
    group = layout.shard_group
    if layout.sharding not in FSDP:
        text = "a shard group needs `sharding` of `gradients` or `parameters`"
        yield Rule(group != layout.replicas, field, text)
        return

    text = "the shard group must divide DP x CP"
    yield Rule(layout.replicas % group != 0, field, text)
    text = "CP must divide the shard group"
    yield Rule(group % layout.context != 0, field, text)
    text = "EP x expert TP must divide shard group x TP"
    yield Rule(group * layout.tensor % layout.expert_gpus != 0, field, text)


def _kernel_rules(name: str, model: Transformer, sequence: int, layout: Layout) -> Iterator[Rule]:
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


def _megatron_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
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


def _megatron_hybrid_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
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


def _trainer_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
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

    text = f"ZeRO-3 cannot shard `{recipe.frozen_precision}` weights"
    yield Rule(layout.zero_stage == 3 and recipe.is_quantised, "search.sharding", text)


def _torchtitan_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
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


def even_shard_rules(model: Transformer, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that the weights of TorchTitan 0.4 divide into equal shards.

    FSDP pads only the first dimension of a weight. TorchTitan stacks the gate and up projections,
    or the experts, along that dimension and shards along another, which must thus divide evenly.
    """
    if layout.sharding == "none":
        return

    field = "search.shard_group"
    gpus = layout.shards * layout.tensor
    for name, width in _feed_forward_widths(model).items():
        if width:
            text = f"in TorchTitan, shard group x TP must divide {name} ({width})"
            yield Rule(width % gpus != 0, field, text)

    if model.experts and model.moe_layers:
        for width in (model.effective_expert_feed_forward, model.hidden):
            yield Rule(
                (gpus > model.experts) & (width * layout.expert % gpus != 0),
                field,
                "in TorchTitan with more shards than experts, shard group x TP / EP must divide "
                f"each dimension of an expert ({width})",
            )
