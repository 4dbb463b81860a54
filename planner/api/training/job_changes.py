"""The changes of a training job that may give it a launch file.

A *change* holds new values for some fields of the job, such as `{"precision": "bf16"}`. This module
lists and words the candidates; its callers solve them in order, until one has a launch file.

- If the framework's export lacks the model or its LoRA adapters, `launchable_jobs` proposes
  frameworks that have them.
- If it only lacks a feature, such as FP8, `nearest_jobs` first proposes what the export suggests.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import yaml

from planner.api.training.launching import (
    PRETRAINING_FRAMEWORKS,
    export_refusal,
    has_exportable_plan,
    unbuildable_parts,
)
from planner.api.training.summary.words import FRAMEWORK_NAMES
from planner.formats.applicable import Refusal
from planner.models.descriptions.job import Recipe
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.result import Result

_PRETRAINING_OPTIONS = (
    "precision",
    "overlap_tensor",
    "overlap_experts",
    "dispatcher",
    "cuda_graphs",
    "recompute_modules",
)
"""The fields of a job that must have their defaults in Hugging Face's Trainer."""
_FEATURE_FIELDS = {
    f"training.{name}": name for name in (*_PRETRAINING_OPTIONS, "flash_attention", "framework")
}
"""The fields of a job that ask for a feature of the GPU or of a library, by their paths."""
_SHORT_NAMES = FRAMEWORK_NAMES | {"transformers": "Trainer", "deepspeed": "DeepSpeed"}


def launchable_jobs(instance: HeterogeneousTraining) -> Iterator[dict[str, Any]]:
    """Yield the changes that move a job to a framework whose export can build its model."""
    training = instance.view.training
    resets = _option_resets(training)
    for framework in _capable_pretraining_frameworks(instance):
        yield {"framework": framework}
        if resets:  # That export may lack one of the job's options, so also try without them.
            yield {"framework": framework} | resets

    # Trainer runs a model's own code. It comes last, as it is planned with data parallelism alone.
    if not training.uses_trainer:
        yield to_trainer(training)


def _option_resets(training: Recipe) -> dict[str, Any]:
    """Return the change that restores the defaults of `_PRETRAINING_OPTIONS`; empty in Trainer."""
    if training.uses_trainer:
        return {}
    defaults = {name: Recipe.model_fields[name].default for name in _PRETRAINING_OPTIONS}
    return {name: value for name, value in defaults.items() if getattr(training, name) != value}


def _capable_pretraining_frameworks(instance: HeterogeneousTraining) -> list[str]:
    if instance.view.training.adapter:  # Only Trainer's export has LoRA adapters.
        return []
    return [name for name in PRETRAINING_FRAMEWORKS if not unbuildable_parts(instance, name)]


def to_trainer(training: Recipe) -> dict[str, Any]:
    """Return the change that moves a job to Trainer; empty if it already runs there."""
    if training.uses_trainer:
        return {}
    return {"framework": "transformers"} | _option_resets(training)


def nearest_jobs(instance: HeterogeneousTraining, result: Result) -> list[dict[str, Any]]:
    """Return the changes that avoid a feature for which the export refuses the plan, if any."""
    refusal = export_refusal(result) if has_exportable_plan(result) else None
    if refusal is None:
        return []

    # An export suggests its own framework if the plan's layout breaks that framework's rules. If
    # that is all it suggests, the job needs another layout, but no feature is missing.
    suggested = _suggested_change(refusal)
    framework = instance.view.training.effective_framework
    if not suggested or suggested == {"framework": framework}:
        return []

    to_other_frameworks = [
        change for change in launchable_jobs(instance) if change["framework"] != framework
    ]
    return [suggested, *to_other_frameworks]


def _suggested_change(refusal: Refusal) -> dict[str, Any]:
    """Merge the export's suggestions for `_FEATURE_FIELDS` into one change."""
    change = {}
    for obstacle in refusal.obstacles:
        for assignment in obstacle.changes:  # A text such as `training.precision=bf16`.
            path, _, value = assignment.partition("=")
            if path in _FEATURE_FIELDS:
                change[_FEATURE_FIELDS[path]] = yaml.safe_load(value)
    return change


def settings_words(change: Mapping[str, Any]) -> str:
    """Return a change as in a file: `precision: fp8, overlap_tensor: false`."""
    return ", ".join(f"{name}: {str(value).lower()}" for name, value in change.items())


def new_framework_label(training: Recipe, change: Mapping[str, Any]) -> str | None:
    """Return words such as `Trainer (bf16)` for a job's new framework; `None` if it stays."""
    framework = change.get("framework", training.effective_framework)
    if framework == training.effective_framework:
        return None

    name = _SHORT_NAMES[framework]
    return f"{name} ({change['precision']})" if "precision" in change else name


def no_launchable_plan(training: Recipe, change: Mapping[str, Any]) -> str:
    """Return the sentence for a change of framework that gave no launch file either."""
    return (
        f"{new_framework_label(training, change)} can train the model, but no plan with a "
        "launch file was found for this job on these GPUs."
    )
