"""The changes of a training job that may give it a launch file, and their wording.

Changes are new values for some fields of `job`, such as `{"framework": "torchtitan"}`. A file's
`job` is shorthand: loading *expands* it to `training`, and gives each pool the framework's shipped
calibration. A file may have either section, or both; `training` then takes precedence.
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
from planner.models.descriptions.expansion import given_at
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
    """Yield the fields that move a job to each framework whose export has its model and adapters.

    Trainer comes last, as it is planned with data parallelism alone. It runs a model's own code.
    """
    training = instance.view.training
    resets = _option_resets(training)
    for framework in PRETRAINING_FRAMEWORKS:
        if not training.adapter and not unbuildable_parts(instance, framework):
            yield {"framework": framework}
            if resets:  # The export may lack an option, such as FP8.
                yield {"framework": framework} | resets
    if not training.uses_trainer:
        yield to_trainer(training)


def nearest_jobs(instance: HeterogeneousTraining, result: Result) -> list[dict[str, Any]]:
    """Return changes of the job that avoid a missing feature, the smallest first.

    The list is empty unless the export refuses the plan for such a feature.
    """
    refusal = export_refusal(result) if has_exportable_plan(result) else None
    if refusal is None:
        return []

    # Each obstacle names its remedies as for `--set`, such as `training.precision=bf16`.
    settings = {}
    for obstacle in refusal.obstacles:
        for change in obstacle.changes:
            path, _, value = change.partition("=")
            if path in _FEATURE_FIELDS:
                settings[_FEATURE_FIELDS[path]] = yaml.safe_load(value)

    # Naming the present framework only confines the search to its layouts.
    present = instance.view.training.effective_framework
    if settings in ({}, {"framework": present}):
        return []

    moves = [move for move in launchable_jobs(instance) if move["framework"] != present]
    return [settings, *moves]


def job_overrides(written: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the overrides that apply the changes to a file with the fields `written`."""
    overrides = {}
    for name, value in changes.items():
        is_in_job = "job" in written and name not in (written.get("training") or {})
        section = "job" if is_in_job else "training"
        overrides[f"{section}.{name}"] = value
    return overrides | outdated_constants(written, changes)


def outdated_constants(written: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the overrides that remove the former framework's calibration, if expanded."""
    if "framework" not in changes:
        return {}
    return {
        f"clusters[{index}].calibration": None
        for index, pool in enumerate(written.get("clusters") or ())
        if given_at(pool, "calibration.name") == "shipped"
    }


def settings_words(changes: Mapping[str, Any]) -> str:
    """Return fields of a job as in a file: `precision: fp8, overlap_tensor: false`."""
    return ", ".join(f"{name}: {str(value).lower()}" for name, value in changes.items())


def to_trainer(training: Recipe) -> dict[str, Any]:
    """Return the fields that move a job to Hugging Face's Trainer; none if it runs there."""
    return {} if training.uses_trainer else {"framework": "transformers"} | _option_resets(training)


def _option_resets(training: Recipe) -> dict[str, Any]:
    """Return the changes that turn off the options of a job in a pretraining framework."""
    if training.uses_trainer:
        return {}
    defaults = {name: Recipe.model_fields[name].default for name in _PRETRAINING_OPTIONS}
    return {name: value for name, value in defaults.items() if getattr(training, name) != value}


def destination(training: Recipe, changes: Mapping[str, Any]) -> str | None:
    """Return words such as `Trainer (bf16)` for a job's new framework; `None` if it stays."""
    framework = changes.get("framework", training.effective_framework)
    if framework == training.effective_framework:
        return None

    name = _SHORT_NAMES[framework]
    return f"{name} ({changes['precision']})" if "precision" in changes else name


def no_launchable_plan(training: Recipe, changes: Mapping[str, Any]) -> str:
    """Return the sentence on one of the `launchable_jobs` whose search was in vain."""
    return (
        f"{destination(training, changes)} can train the model, but no plan with a launch file was "
        "found for this job on these GPUs."
    )
