"""Validation of the fine-tuning options of a recipe against its framework and its model."""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.costs.adapters import trainable_parameters
from planner.models.costs.layout import Layout
from planner.models.descriptions.job import DATA_OPTIONS, Recipe
from planner.models.descriptions.transformer import Transformer

_NOT_IN_TRAINER = ("precision", "cuda_graphs", "recompute_modules", "dispatcher", "loss_chunks")


def _conflict(field: str, message: str, fix: str, record: str = "training") -> Issue:
    return Issue(code="choice-unsupported", loc=(record, field), message=message, fix=fix)


def option_issues(recipe: Recipe, model: Transformer) -> Iterator[Issue]:
    """Yield the options that contradict each other, or that cannot be priced together."""
    framework = recipe.effective_framework
    if recipe.frozen_precision == "nf4" and recipe.adapter is None:
        fix = "Add `adapter: {rank: 16}`, or remove it."
        yield _conflict("frozen_precision", "no weights are frozen without an `adapter`", fix)
    elif recipe.frozen_precision == "nf4" and framework in ("megatron", "torchtitan"):
        fix = "Use the framework `transformers`, or LoRA on `bf16` weights."
        yield _conflict("frozen_precision", f"`{framework}` has no `nf4` weights", fix)
    if recipe.offload != "none":
        yield from _offload_issues(recipe)
    for name in _NOT_IN_TRAINER if recipe.uses_trainer else ():
        if getattr(recipe, name) != Recipe.model_fields[name].default:
            fix = "Remove it, or use the framework `megatron` or `torchtitan`."
            yield _conflict(name, f"this `{name}` is not planned for `{framework}`", fix)
    if recipe.adapter and not trainable_parameters(model, recipe):
        fix = "Add `q` or `v` to `targets`; routed experts get no adapters."
        yield _conflict("adapter", "the model has none of the targeted matrices", fix)
    if recipe.adapter and recipe.adapter.also_trained and not recipe.uses_trainer:
        fix = "Remove it, or use the framework `transformers` or `deepspeed`."
        yield _conflict("adapter", f"`also_trained` is not planned for `{framework}`", fix)
    if model.prediction_layers and (recipe.adapter or Layout(recipe=recipe).has_moving_peak):
        message = "fine-tuning is planned without multi-token prediction"
        yield _conflict("prediction_layers", message, "Set it to 0.", record="model")


def data_issues(recipe: Recipe, sequence: int) -> Iterator[Issue]:
    """Yield what contradicts the description of the samples."""
    for name in DATA_OPTIONS:
        if getattr(recipe, name) and not recipe.uses_trainer:
            fix = "Remove it, or use the framework `transformers` or `deepspeed`."
            yield _conflict(name, f"it is not planned for `{recipe.effective_framework}`", fix)
    if (recipe.mean_sequence or 0) > sequence:
        message = f"the mean exceeds the longest sequence, which has {sequence:,} tokens"
        yield _conflict("mean_sequence", message, "Give the mean length after truncation.")
    if recipe.packing and recipe.preference:
        yield _conflict("packing", "preference pairs are not packed", "Remove it.")


def _offload_issues(recipe: Recipe) -> Iterator[Issue]:
    if (framework := recipe.effective_framework) != "deepspeed":
        fix = "Use the framework `deepspeed`, or remove `offload`."
        yield _conflict("offload", f"offload is not planned for `{framework}`", fix)
    if recipe.optimizer != "adamw":
        fix = "Use `adamw`, or remove `offload`."
        yield _conflict("optimizer", f"`{recipe.optimizer}` does not run on the host", fix)
    if not (recipe.master_weights or recipe.adapter):
        fix = "Remove it, or remove `offload`."
        yield _conflict("master_weights", "the host keeps the optimizer state in 32 bits", fix)
