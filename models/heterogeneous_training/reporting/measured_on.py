"""Completes the measurements of an instance with the record `measured_on`.

A measurement is a plan with the step time that a real run took. Its `measured_on` stores the system
on which it ran, and the time and memory that were predicted for it there. The ratio of measured to
predicted time thus stays valid when the user later changes the cluster or the model.

The ratio must not survive a correction of a formula, since it already includes what that adds. So a
record also has a `reference`: the prediction on the instance that holds it, with a digest of that
instance. If the digest is the same and the prediction is not, the formulas have changed.
"""

import math
from collections.abc import Mapping
from typing import Any, cast

from planner.models.base.errors import Issue
from planner.models.base.evaluation import Evaluation, Violation
from planner.models.base.instance import digest
from planner.models.descriptions.job import Recipe
from planner.models.descriptions.shipped import SHIPPED
from planner.models.heterogeneous_training.costs.measured.corrections import at_speeds
from planner.models.heterogeneous_training.costs.measured.trials import (
    ROUNDING,
    applicable_trials,
    system_of,
)
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.evaluation.conditions import conditions_of
from planner.models.heterogeneous_training.evaluation.plausible_mfu import mfu_at_peak
from planner.models.heterogeneous_training.input.machines import Cluster
from planner.models.heterogeneous_training.input.measurement_fields import (
    MeasuredOn,
    Measurement,
    Reference,
)
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.validation.errors import issue
from planner.models.heterogeneous_training.view import View

HIGHEST_RATIO = 100
"""Measured over predicted time above which a step time must have the wrong unit."""
LINK_BOUND_SHARE = 2 / 3
"""A run with a smaller `compute_share` is link-bound."""
_CANNOT_START = ("stages-malformed", "gpus-unavailable", "fabric-missing")
"""The violations with which a plan could not even have been launched."""
_NOT_PRICED = ("hosts", "price", "mtbf")
"""The fields of a cluster on which no step time or memory depends."""
LARGEST_CORRECTION = math.sqrt(2)
"""A prediction that has changed by more than this factor is nearer to that for twice or half the
tokens than to the recorded one."""
_USUAL_SEQUENCES = tuple(multiple << power for power in range(6, 19) for multiple in (4, 5, 6, 7))
"""The lengths that a run may have had before its instance was edited, such as 4096 and 5120."""
_LARGEST_SEQUENCE_CHANGE = 4
"""The factor by which such a length may differ from the present one."""


def measured_on(view: View, plan: PipelinePlan) -> MeasuredOn:
    """Return the record of a run of a well-formed plan on an instance."""
    # The `uncorrected` view predicts without the measurements and without safety margins.
    iteration = Iteration(view.uncorrected, plan)
    stages = zip(iteration.stages, iteration.places, strict=True)
    return MeasuredOn.model_construct(
        # A system identifies a cluster's GPU type, its efficiency constants and the framework.
        systems=tuple(sorted({system_of(view, view.index[name]) for name in plan.clusters})),
        gpus=view.gpus,
        parameters=view.transformer.parameters,
        conditions=conditions_of(iteration),  # A digest of the precision and hardware in use.
        predicted_time=float(iteration.time),
        # The share of its GPUs' memory that the fullest stage uses.
        predicted_memory=max(float(stage.memory) / view.capacity(place) for stage, place in stages),
        link_bound=iteration.compute_share() < LINK_BOUND_SHARE,
    )


def anchored(instance: HeterogeneousTraining) -> tuple[HeterogeneousTraining, list[Issue]]:
    """Return the instance with a current `measured_on` for each run, and the impossible runs.

    A run without the record is taken to be of this instance. A record that was predicted by other
    formulas is converted.
    """
    runs = list(instance.measurements)
    issues = []
    unmeasured = instance.model_copy(update={"measurements": ()})

    for index, run in enumerate(runs):
        # The first variant of the instance has FlashAttention on or off, as suits the plan's GPUs.
        variant = next(unmeasured._preparations_for(run.plan))
        evaluation = evaluate(variant, run.plan)

        record = run.measured_on
        if record is None:
            if error := _error_of_run(variant.view, evaluation, index, run.step_time):
                issues.append(error)
                continue
            record = measured_on(variant.view, run.plan)
        elif _launch_violation(evaluation) or evaluation.objective.value is None:
            continue  # A run of another model or of a larger cluster has no prediction here.

        record = _by_current_formulas(variant, run.plan, record)
        runs[index] = run.model_copy(update={"measured_on": record})

    return instance.model_copy(update={"measurements": tuple(runs)}), issues


def _by_current_formulas(
    instance: HeterogeneousTraining, plan: PipelinePlan, record: MeasuredOn
) -> MeasuredOn:
    """Return a record whose predictions follow today's formulas, with a current `reference`."""
    view = instance.view.uncorrected
    today = measured_on(view, plan)
    now = Reference.model_construct(
        setup=_setup_digest(instance), time=today.predicted_time, memory=today.predicted_memory
    )

    before = record.reference
    if before is None and _seems_of_this_instance(view, plan, record, today):
        before = Reference.model_construct(
            setup=now.setup, time=record.predicted_time, memory=record.predicted_memory
        )
    if before is None or before.setup != now.setup:  # The instance differs, so the ratio stays.
        return record.model_copy(update={"reference": now})

    time_factor = now.time / before.time
    memory_factor = now.memory / before.memory
    if all(math.isclose(factor, 1, rel_tol=ROUNDING) for factor in (time_factor, memory_factor)):
        return record.model_copy(update={"reference": before})

    changes = {
        "reference": now,
        "predicted_time": time_factor * record.predicted_time,
        "predicted_memory": memory_factor * record.predicted_memory,
        "fitted_time": record.fitted_time and time_factor * record.fitted_time,
    }
    is_own_run = math.isclose(record.predicted_time, before.time, rel_tol=ROUNDING)
    if is_own_run:
        changes["link_bound"] = today.link_bound
        if record.fitted_time:
            changes["fitted_time"] = _time_at_speeds(view, plan, record.speeds)
    return record.model_copy(update=changes)


def _setup_digest(instance: HeterogeneousTraining) -> str:
    """Return a digest of the input on which the plain prediction for any plan depends."""
    data = instance.expanded_data()
    clusters = [
        {name: value for name, value in cluster.items() if name not in _NOT_PRICED}
        for cluster in data["clusters"]
    ]
    priced_fields = {*Recipe.model_fields, "global_batch"} - {"megatron_fsdp_margin"}
    recipe = instance.view.training.model_dump(
        mode="json", include=priced_fields, exclude_defaults=True
    )
    blocks_sends = instance.view.blocks_sends(interleave=1)
    return digest([clusters, data.get("links"), data["model"], recipe, blocks_sends])[:12]


def _seems_of_this_instance(
    view: View, plan: PipelinePlan, record: MeasuredOn, today: MeasuredOn
) -> bool:
    """Return whether a record without a `reference` is taken to be of this very instance.

    Its digests do not cover the batch or the sequence, whose change shows only in the predictions.
    """
    described = ("systems", "gpus", "parameters", "conditions")
    if any(getattr(record, name) != getattr(today, name) for name in described):
        return False

    def is_near(recorded: float, predicted: float) -> bool:
        return recorded / LARGEST_CORRECTION < predicted < recorded * LARGEST_CORRECTION

    # The record may lack the exchange of a tied embedding, which can be most of a short step.
    exchange = Iteration(view, plan, simulate=False).exchange
    times = (today.predicted_time, today.predicted_time - exchange)
    has_near_time = any(is_near(record.predicted_time, time) for time in times)
    if not has_near_time or not is_near(record.predicted_memory, today.predicted_memory):
        return False

    if math.isclose(record.predicted_time, today.predicted_time, rel_tol=ROUNDING):
        return True
    return not _is_time_of_another_workload(view, plan, record.predicted_time)


def _is_time_of_another_workload(view: View, plan: PipelinePlan, seconds: float) -> bool:
    """Return whether today's formulas predict exactly this time at another batch or sequence."""
    assert view.model is not None
    present = view.model.sequence
    shortest, longest = present / _LARGEST_SEQUENCE_CHANGE, present * _LARGEST_SEQUENCE_CHANGE
    others = [length for length in _USUAL_SEQUENCES if shortest <= length <= longest]

    for sequence in dict.fromkeys([present, *others]):
        model = view.model.model_copy(update={"sequence": sequence})
        nearest = _nearest_time_by_batch(view.with_fields(model=model), plan, seconds)
        if math.isclose(nearest, seconds, rel_tol=ROUNDING):
            return True
    return False


def _nearest_time_by_batch(view: View, plan: PipelinePlan, seconds: float) -> float:
    """Return the plan's step time at the global batch that brings it nearest to `seconds`."""

    def time_with(micro_batches: int) -> float:
        global_batch = micro_batches * plan.data * plan.micro_batch
        training = view.training.model_copy(update={"global_batch": global_batch})
        return float(Iteration(view.with_fields(training=training), plan).time)

    # The time is nearly linear in the micro-batches, so one secant step finds their number.
    present = view.batches(plan.data, plan.micro_batch)
    present_time = time_with(present)
    slope = (time_with(2 * present) - present_time) / present
    estimate = present + (seconds - present_time) / slope

    # Interleaving runs one micro-batch per stage at a time.
    multiple = len(plan.stages) if plan.interleave > 1 else 1
    return time_with(multiple * max(round(estimate / multiple), 1))


def _time_at_speeds(view: View, plan: PipelinePlan, speeds: Mapping[str, float]) -> float:
    """Return the step time if the named clusters run at these multiples of their speed."""
    return float(Iteration(view.with_fields(clusters=at_speeds(view.clusters, speeds)), plan).time)


def without_own_records(instance: HeterogeneousTraining) -> HeterogeneousTraining:
    """Return the instance without the `measured_on` of the runs that were made on it.

    Loading then records them again. Runs of another job or system, whose recorded prediction
    differs from this instance's, keep their ratio.
    """
    unmeasured = instance.model_copy(update={"measurements": ()})
    trials, _ = applicable_trials(instance.view)
    own_records = []
    for trial in trials:
        variant = next(unmeasured._preparations_for(trial.plan))
        if _launch_violation(evaluate(variant, trial.plan)):
            continue
        if trial.is_current(measured_on(variant.view, trial.plan).predicted_time):
            own_records.append(trial.on)

    runs = tuple(
        run.model_copy(update={"measured_on": None}) if run.measured_on in own_records else run
        for run in instance.measurements
    )
    return instance.model_copy(update={"measurements": runs})


def after_refit(instance: HeterogeneousTraining) -> tuple[Measurement, ...]:
    """Return the runs of a stored instance, with predictions by the constants that ship today."""
    if instance._is_written("clusters[*].calibration.name"):
        return instance.measurements  # The input holds its constants, and so keeps them.

    clusters = []
    for cluster in instance.clusters:
        is_shipped = cluster.calibration is not None and cluster.calibration.name == SHIPPED
        clusters.append(cluster.model_copy(update={"calibration": None}) if is_shipped else cluster)
    old = instance.model_copy(update={"measurements": ()})
    new_view = old.view.with_fields(clusters=tuple(clusters))
    renamed = {system_of(old.view, i): system_of(new_view, i) for i in range(len(clusters))}

    runs = []
    for run in instance.measurements:
        record = run.measured_on
        if record and any(renamed.get(system, system) != system for system in record.systems):
            record = _refitted(next(old._preparations_for(run.plan)), clusters, run.plan, record)
            systems = sorted(renamed.get(system, system) for system in record.systems)
            record = record.model_copy(update={"systems": tuple(systems)})
        runs.append(run.model_copy(update={"measured_on": record}))
    return tuple(runs)


def _refitted(
    old: HeterogeneousTraining, clusters: list[Cluster], plan: PipelinePlan, record: MeasuredOn
) -> MeasuredOn:
    """Return a record for the constants of `clusters`; a run of another job keeps its ratio."""
    evaluation = evaluate(old, plan)
    if _launch_violation(evaluation) or evaluation.objective.value is None:
        return record

    old_view = old.view.uncorrected
    new_view = old_view.with_fields(clusters=tuple(clusters))
    changes = _rescaled_times(old_view, new_view, plan, record)
    if record.conditions == conditions_of(Iteration(old_view, plan, simulate=False)):
        changes["conditions"] = conditions_of(Iteration(new_view, plan, simulate=False))
    return record.model_copy(update=changes)


def _launch_violation(evaluation: Evaluation) -> Violation | None:
    """Return the first violation with which the plan could not have been launched, if any."""
    return next((each for each in evaluation.violations if each.code in _CANNOT_START), None)


def _error_of_run(
    view: View, evaluation: Evaluation, index: int, step_time: float | None
) -> Issue | None:
    """Return why measurement `index` cannot be a run of this instance; `None` if it can."""
    if cause := _launch_violation(evaluation):
        message = f"this plan cannot have run on this instance: {cause.where} ({cause.code})"
        fix = "Add the run to the instance on which it was made, and then override its fields."
        return issue("measurement-mismatch", ("measurements", index), message, fix)

    if objection := _impossible_time(view, evaluation, step_time):
        return issue("out-of-range", ("measurements", index, "step_time"), *objection)
    return None


def _rescaled_times(old: View, new: View, plan: PipelinePlan, record: MeasuredOn) -> dict[str, Any]:
    """Return the predicted times of a record, converted from one set of constants to another.

    They are scaled rather than replaced, because the instance may have changed since the run. If
    the plan now takes 11 s by the `new` constants and 10 s by the `old`, they grow by 10 %.
    """

    def growth(speeds: Mapping[str, float]) -> float:
        """Return that factor if the named clusters run at these multiples of their speed."""
        return _time_at_speeds(new, plan, speeds) / _time_at_speeds(old, plan, speeds)

    # `fitted_time` is a second prediction, at the cluster speeds that were fitted to the runs.
    times = {"predicted_time": record.predicted_time * growth(speeds={})}
    if record.fitted_time:
        times["fitted_time"] = record.fitted_time * growth(record.speeds)
    return times


def _impossible_time(
    view: View, evaluation: Evaluation, seconds: float | None
) -> tuple[str, str] | None:
    """Return why a plan cannot have had this step time, and the fix; `None` if it can."""
    if not seconds:  # The run ran out of memory.
        return None
    predicted_seconds = cast("float", evaluation.objective.value)
    ratio = seconds / predicted_seconds

    # The model FLOPs utilisation (MFU) is inversely proportional to the step time. `mfu_at_peak` is
    # the highest that the GPUs allow.
    measured_mfu = cast("float", evaluation.metrics["mfu"]) / ratio
    share_of_peak = measured_mfu / mfu_at_peak(view)
    if share_of_peak > 1:
        message = (
            f"a step of {seconds:g} s needs {100 * share_of_peak:.0f} % of the GPUs' peak FLOP/s"
        )
        return message, "Give the time of a whole optimizer step, at this batch and sequence."

    if ratio > HIGHEST_RATIO:
        message = f"a step of {seconds:g} s is {ratio:,.0f} times its prediction"
        return message, f"If these are milliseconds, as in Megatron's log, write `{seconds:g}ms`."
    return None
