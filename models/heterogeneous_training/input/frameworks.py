"""Constraints that training frameworks put on parallel layouts, such as divisibility rules.

`broken_rules` yields every rule that applies to a layout, with a flag for whether it is broken. The
degrees may be numpy arrays, so that a search can test many layouts at once.

The rules were read in the source of Megatron-Core 0.21.0 and TorchTitan 0.5.0, and `tests/peers`
compares them with those programs. Those of Hugging Face's Trainer follow the `trl` export. Other
frameworks get the general rules only.
"""

from collections.abc import Iterator

from planner.models.costs.layout import FSDP, ZERO_STAGES, Layout, Sharding
from planner.models.descriptions.job import Framework, Recipe
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.input.framework_rules.general import (
    Rule,
    general_rules,
    kernel_rules,
)
from planner.models.heterogeneous_training.input.framework_rules.megatron import (
    megatron_hybrid_rules,
    megatron_rules,
)
from planner.models.heterogeneous_training.input.framework_rules.torchtitan import torchtitan_rules
from planner.models.heterogeneous_training.input.framework_rules.trainer import trainer_rules

_SHARDINGS: dict[Framework, tuple[Sharding, ...]] = {
    "torchtitan": FSDP,
    "transformers": ("none", *FSDP),
    "deepspeed": ZERO_STAGES,
    "composer": FSDP,
    "automodel": FSDP,
    "nanotron": ("optimizer",),
}


def offered_shardings(recipe: Recipe) -> tuple[Sharding, ...]:
    """Return the shardings that a search tries by default for the framework of a recipe."""
    layout = Layout(recipe=recipe)
    if layout.follows_torchtitan:
        # The job is priced as the exported recipe of TorchTitan 0.5 runs it. In that recipe,
        # "optimizer" stands for FSDP with `fsdp_defer_gradient_reduction`.
        return (*FSDP, "optimizer")
    return _SHARDINGS.get(layout.framework, ("optimizer", *FSDP))


def broken_rules(model: Transformer, sequence: int, layout: Layout) -> Iterator[Rule]:
    """Yield the rules that apply to a layout, each with whether it is broken.

    The degrees `tensor`, `data`, `context`, `expert`, `expert_tensor` and `shard_group`, and
    `micro_batch`, may be integer arrays of one shape. `pipeline` and `interleave` matter only in
    whether they exceed 1.
    """
    yield from general_rules(model, sequence, layout)

    if layout.framework == "megatron":
        yield from kernel_rules("Megatron-LM", model, sequence, layout)
        yield from megatron_rules(model, layout)
        yield from megatron_hybrid_rules(model, layout)
    if layout.framework == "torchtitan":
        yield from kernel_rules("TorchTitan", model, sequence, layout)
        yield from torchtitan_rules(model, layout)
    if layout.recipe.uses_trainer:
        yield from trainer_rules(model, layout)
