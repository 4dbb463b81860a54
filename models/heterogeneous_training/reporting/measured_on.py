"""The record `measured_on` of a trial run: its system, and what was predicted for it there."""

from collections.abc import Mapping
from typing import Any, cast

from planner.models.base.errors import Issue
from planner.models.base.evaluation import Evaluation
from planner.models.heterogeneous_training.costs.corrections import at_speeds, system_of
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.evaluation.accuracy import conditions_of
from planner.models.heterogeneous_training.evaluation.warnings import mfu_at_peak
from planner.models.heterogeneous_training.input.fields import Training
from planner.models.heterogeneous_training.input.measurement_fields import MeasuredOn
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.validation.issues import issue
from planner.models.heterogeneous_training.view import View

HIGHEST_RATIO = 100
"""Measured over predicted time above which a step time must have the wrong unit."""
_CANNOT_START = ("stages-malformed", "gpus-unavailable", "fabric-missing")
_CORRECTIONS = ("shared_nics", "shared_ring_nics")
"""The fields of `training` that `MeasuredOn` records."""


def measured_on(view: View, plan: PipelinePlan) -> MeasuredOn:
    """Return the record of a run of a well-formed plan on an instance."""
    iteration = Iteration(view.uncorrected, plan)
    stages = zip(iteration.stages, iteration.places, strict=True)
    return MeasuredOn.model_construct(
        systems=tuple(sorted({system_of(view, view.index[name]) for name in plan.clusters})),
        gpus=view.gpus,
        parameters=view.transformer.parameters,
        conditions=conditions_of(iteration),
        predicted_time=float(iteration.time),
        predicted_memory=max(float(stage.memory) / view.capacity(place) for stage, place in stages),
        **_corrections(view.training),
    )


def _corrections(record: Training | MeasuredOn) -> dict[str, Any]:
    return {name: getattr(record, name) for name in _CORRECTIONS}


def _has_corrections_of(training: Training, on: MeasuredOn) -> bool:
    return all(bool(getattr(on, name)) == bool(getattr(training, name)) for name in _CORRECTIONS)


def anchored(instance: HeterogeneousTraining) -> tuple[HeterogeneousTraining, list[Issue]]:
    """Fill in or convert each `measured_on`; also return the runs that are impossible here."""
    runs, issues = list(instance.measurements), []
    unmeasured = instance.model_copy(update={"measurements": ()})
    for index, run in enumerate(runs):
        on = run.measured_on
        if on and _has_corrections_of(unmeasured.view.training, on):
            continue
        probe = next(unmeasured._preparations_for(run.plan))
        evaluation = evaluate(probe, run.plan)
        cause = next((x for x in evaluation.violations if x.code in _CANNOT_START), None)
        if on:
            # The run of another model or of a larger cluster cannot be predicted again.
            if cause is None and evaluation.objective.value is not None:
                on = _converted(probe.view, run.plan, on)
                runs[index] = run.model_copy(update={"measured_on": on})
        elif cause:
            message = f"this plan cannot have run on this instance: {cause.where} ({cause.code})"
            fix = "Add the run to the instance on which it was made, and change that with --set."
            issues.append(issue("measurement-mismatch", ("measurements", index), message, fix))
        elif run.step_time and (words := _impossible(probe.view, evaluation, run.step_time)):
            issues.append(issue("out-of-range", ("measurements", index, "step_time"), *words))
        else:
            runs[index] = run.model_copy(update={"measured_on": measured_on(probe.view, run.plan)})
    return instance.model_copy(update={"measurements": tuple(runs)}), issues


def _converted(view: View, plan: PipelinePlan, on: MeasuredOn) -> MeasuredOn:
    """Return a record whose predictions follow the corrections of the instance.

    They are scaled rather than replaced, because the instance may have changed since the run.
    """
    present = view.uncorrected
    former_training = present.training.model_copy(update=_corrections(on))

    def growth(speeds: Mapping[str, float]) -> float:
        new = present.with_fields(clusters=at_speeds(present.clusters, speeds))
        old = new.with_fields(training=former_training)
        return float(Iteration(new, plan).time / Iteration(old, plan).time)

    changes = {
        **_corrections(present.training),
        "predicted_time": on.predicted_time * growth({}),
        "fitted_time": on.fitted_time and on.fitted_time * growth(on.speeds),
    }
    return on.model_copy(update=changes)


def _impossible(view: View, evaluation: Evaluation, seconds: float) -> tuple[str, str] | None:
    """Return why a plan cannot have taken a time, and the fix."""
    ratio = seconds / cast("float", evaluation.objective.value)
    if (share := cast("float", evaluation.metrics["mfu"]) / ratio / mfu_at_peak(view)) > 1:
        message = f"a step of {seconds:g} s needs {100 * share:.0f} % of the GPUs' peak FLOP/s"
        return message, "Give the time of a whole optimizer step, at this batch and sequence."
    if ratio > HIGHEST_RATIO:
        message = f"a step of {seconds:g} s is {ratio:,.0f} times its prediction"
        return message, f"If these are milliseconds, as in Megatron's log, write `{seconds:g}ms`."
    return None
