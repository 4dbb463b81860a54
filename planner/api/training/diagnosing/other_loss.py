"""Sensitivity of a verdict to TRL's version: the same plans, priced with the other loss."""

from planner.api.evaluate import evaluate
from planner.api.training.diagnosing.result_values import training_instance
from planner.api.training.diagnosis_record import OtherLoss
from planner.formats.frameworks.configuration import TrlVersions
from planner.loading.validation.notes import without_notes
from planner.results.result import Result


def other_loss(versions: TrlVersions | None, current: Result, best: Result) -> OtherLoss | None:
    """Return the plan that fits with only one of the `versions`: the file's, or else the `best`."""
    if versions is None or not current.value:
        return None

    instance = training_instance(current)
    overrides = {
        "job.loss": "fused" if instance.view.training.loss == "full" else "full",
        "job.memory_share": instance.limits.memory_share,  # A lighter job has a further margin.
    }
    results = [current, best] if best.value else [current]
    for result in results:
        with without_notes():
            repriced = evaluate(training_instance(result), result, overrides=overrides)
        if bool(repriced.violations) != bool(result.violations):
            return OtherLoss(versions=versions, result=repriced, is_own_layout=result is current)
    return None
