"""Sensitivity of a verdict to TRL's version: the same plans, priced with the other loss."""

from planner.api.evaluate import evaluate
from planner.api.training.diagnosing.result_values import training_instance
from planner.api.training.diagnosis_record import OtherLoss
from planner.api.training.summary.words import figure
from planner.formats.frameworks.configuration import TrlVersions
from planner.loading.validation.notes import without_notes
from planner.results.result import Result


def other_loss(versions: TrlVersions | None, current: Result, best: Result) -> OtherLoss | None:
    """Return the plan that fits with only one of the `versions`: the file's, or else the `best`."""
    if versions is None or not current.value:
        return None

    is_full = training_instance(current).view.training.loss == "full"
    repriced = _with_loss(current, "fused" if is_full else "full")
    if bool(repriced.violations) != bool(current.violations):
        memory = figure(repriced, "peak_memory")
        return OtherLoss(versions=versions, is_own_layout=True, peak_memory=memory)

    # A plan that was found with full logits also fits without them.
    if is_full or not best.value:
        return None
    repriced = _with_loss(best, "full")
    if not repriced.violations:
        return None
    memory = figure(repriced, "peak_memory")
    return OtherLoss(versions=versions, is_own_layout=False, peak_memory=memory)


def _with_loss(result: Result, loss: str) -> Result:
    with without_notes():
        return evaluate(training_instance(result), result.plan, overrides={"job.loss": loss})
