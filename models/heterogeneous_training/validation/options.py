"""Validation of the fine-tuning options of a recipe against its framework and its model.

A recipe is the field `training`. "Trainer" is that of Hugging Face, which runs the frameworks
`transformers` and `deepspeed`; its adapters (LoRA) come from the library PEFT.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.costs.adapters import trainable_parameters
from planner.models.costs.layout import Layout
from planner.models.costs.widths import widths_of
from planner.models.descriptions.job import DATA_OPTIONS, Recipe
from planner.models.descriptions.transformer import Transformer

_ONLY_IN_PEFT = ("also_trained", "target_modules", "target_parameters", "modules_to_save")
"""The fields of an adapter that need Trainer."""
_NOT_IN_TRAINER = ("precision", "cuda_graphs", "recompute_modules", "dispatcher", "loss_chunks")
"""The fields of a recipe that are not priced for Trainer."""


def _conflict(field: str, message: str, fix: str, record: str = "training") -> Issue:
    return Issue(code="choice-unsupported", loc=(record, field), message=message, fix=fix)


def option_issues(recipe: Recipe, model: Transformer) -> Iterator[Issue]:
    """Yield the options that contradict each other, or that cannot be priced together."""
    framework = recipe.effective_framework  # The user's choice, or else the default.

    # Only the weights that an adapter freezes can be quantised; `bf16` means that they are not.
    if recipe.frozen_precision != "bf16" and recipe.adapter is None:
        fix = "Add `adapter: {rank: 16}`, or remove it."
        yield _conflict("frozen_precision", "no weights are frozen without an `adapter`", fix)
    elif recipe.frozen_precision != "bf16" and framework in ("megatron", "torchtitan"):
        fix = "Use the framework `transformers`, or LoRA on `bf16` weights."
        yield _conflict("frozen_precision", f"`{framework}` has no quantised weights", fix)
    if recipe.quantised_experts and not recipe.is_quantised:
        fix = "Set `frozen_precision` to `nf4` or `int8`, or remove it."
        yield _conflict("quantised_experts", "no weights are quantised", fix)

    if recipe.offloaded:
        yield from _offload_issues(recipe)

    if recipe.uses_trainer:
        for name in _NOT_IN_TRAINER:
            if getattr(recipe, name) != Recipe.model_fields[name].default:
                fix = "Remove it, or use the framework `megatron` or `torchtitan`."
                yield _conflict(name, f"this `{name}` is not planned for `{framework}`", fix)

    yield from _adapter_issues(recipe, model)

    # Multi-token prediction is not priced for adapters. Nor is it for other fine-tuning outside
    # Megatron-LM and TorchTitan, which is what `has_moving_peak` detects.
    if model.prediction_layers and (recipe.adapter or Layout(recipe=recipe).has_moving_peak):
        message = "fine-tuning is planned without multi-token prediction"
        yield _conflict("prediction_layers", message, "Set it to 0.", record="model")


def _adapter_issues(recipe: Recipe, model: Transformer) -> Iterator[Issue]:
    """Check that an adapter has matrices to train, and only fields that the framework supports."""
    adapter = recipe.adapter
    if adapter is None:
        return

    if not trainable_parameters(model, recipe):
        # A projection is a weight matrix of a kind of layer, and `path` is the name of its module.
        # Suggest those that have `targets`: short names, such as `q`, by which adapters select one.
        projections = [each for kind in widths_of(model).kinds for each in kind.projections]
        paths = dict.fromkeys(each.path for each in projections if each.targets)
        fix = f"Its modules include {', '.join(paths)}."
        if adapter.named_targets is None:  # The adapter selects by short names, not by modules.
            fix = "Add `q` or `v` to `targets`, which never select routed experts."
        yield _conflict("adapter", "the model has none of the targeted matrices", fix)

    if recipe.uses_trainer:
        return
    for name in _ONLY_IN_PEFT:
        if getattr(adapter, name):
            message = f"`{name}` is not planned for `{recipe.effective_framework}`"
            fix = "Remove it, or use the framework `transformers` or `deepspeed`."
            yield _conflict("adapter", message, fix)


def data_issues(recipe: Recipe, sequence: int) -> Iterator[Issue]:
    """Yield the errors in the options on training data, for samples of up to `sequence` tokens."""
    for name in DATA_OPTIONS:  # The fields for kinds of data that need Trainer.
        if getattr(recipe, name) and not recipe.uses_trainer:
            fix = "Remove it, or use the framework `transformers` or `deepspeed`."
            yield _conflict(name, f"it is not planned for `{recipe.effective_framework}`", fix)
    if (recipe.mean_sequence or 0) > sequence:
        message = f"the mean exceeds the longest sequence, which has {sequence:,} tokens"
        yield _conflict("mean_sequence", message, "Give the mean length after truncation.")
    if recipe.packing and recipe.preference:
        yield _conflict("packing", "preference pairs are not packed", "Remove it.")


def _offload_issues(recipe: Recipe) -> Iterator[Issue]:
    """Check the offload of optimizer state or weights to the host, by DeepSpeed or FSDP2."""
    framework = recipe.effective_framework
    offloads_state = recipe.offload != "none"

    # FSDP2, which the framework `transformers` uses, offloads state and weights only together.
    is_fsdp = framework == "transformers" and offloads_state and recipe.offload_weights
    if framework != "deepspeed" and not is_fsdp:
        fix = "Use the framework `deepspeed`; FSDP2 needs both `offload` and `offload_weights`."
        yield _conflict("offload", f"offload is not planned for `{framework}`", fix)

    if offloads_state and recipe.optimizer != "adamw":
        fix = "Use `adamw`, or remove `offload`."
        yield _conflict("optimizer", f"`{recipe.optimizer}` does not run on the host", fix)

    # Turning `master_weights` off asks for optimizer state in 16 bits, which DeepSpeed's offload
    # does not keep. The field has no effect on adapters, and FSDP2 is exempt.
    if offloads_state and not (recipe.master_weights or recipe.adapter or is_fsdp):
        fix = "Remove it, or remove `offload`."
        yield _conflict("master_weights", "the host keeps the optimizer state in 32 bits", fix)
