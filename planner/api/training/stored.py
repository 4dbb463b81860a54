"""The summary of a stored training result, whose runners-up and advice are searched again.

A result holds its instance and its plan, but not the arguments of `train`. Advice solves variants
of the job and prints their commands, so `question_of` first reconstructs those arguments. They form
a `Question`: an instance's `data`, `overrides` of its fields by path, and the `gpus` asked for.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, cast

from planner.api.advice import advice_of
from planner.api.advice_time import advice_run
from planner.api.training.advice.runners_up import ranking_fields
from planner.api.training.question import Question, text_of
from planner.api.training.summary.assumptions import assumptions
from planner.api.training.summary.key_metrics import summarised_instance
from planner.api.training.summary.records import TrainingSummary, launch_refusal
from planner.api.training.train import with_tuning
from planner.loading import load_instance
from planner.loading.changes.overrides import Overrides
from planner.loading.changes.written import for_change, refitted_fields, unabridged
from planner.loading.shared.gpus import read_gpus
from planner.loading.validation.notes import without_notes
from planner.models.base.errors import InputError, StoppedError
from planner.models.base.gains import NEGLIGIBLE
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.results.assessment import matches
from planner.results.result import Result
from planner.solvers.heterogeneous_training.search.layouts.alternatives import SIMPLICITY_MARGIN


def summary_of(result: Result) -> TrainingSummary | None:
    """Return what `train` would say of a result, within the time for advice.

    Returns `None` if `train` does not plan such instances, if the plan can no longer be timed or
    verified, or if the result is *extended*, which means that the user changed the solver's model.
    """
    instance = summarised_instance(result)
    if instance is None or result.is_extended:
        return None

    question = question_of(result, instance)

    run = advice_run(result)
    advice = advice_of(result)
    fields = dict(advice.summary)  # The fields of the summary that need a search.
    with suppress(StoppedError):
        fields |= ranking_fields(instance, result, run)

        # Tune nothing if a runner-up is clearly faster than the stored plan: each suggested
        # change would be credited with the gain of the better layout. The margin is the share
        # by which a plan may be slower for the sake of simplicity.
        cutoff = (result.value or 0) / (1 + SIMPLICITY_MARGIN)
        is_slow = any(other.step_time < cutoff for other in fields.get("runners_up", ()))
        if question and not result.violations and not is_slow:
            fields |= with_tuning(advice.summary, question, instance, result, run)

    return TrainingSummary(
        result=result,
        instance_text=text_of(instance, is_assumed=False),
        assumptions=assumptions(instance, result.plan),
        tokens=instance.view.run_tokens,
        launch_refusal=launch_refusal(result),
        is_cut_short=advice.is_cut_short or run.ended_by == "time",
        **fields,
    )


def question_of(result: Result, instance: HeterogeneousTraining) -> Question | None:
    """Return the question that led to a result.

    Returns `None` unless the user wrote `cluster`, `model` and `job`, and these still give the
    result's `instance`, apart from refitted constants.
    """
    # A result stores the user's input without its bulky fields. Restore them from the loaded data.
    written = unabridged(result.instance.written, result.instance.data) | refitted_fields(instance)
    if not {"cluster", "model", "job"} <= written.keys():
        return None
    today = _loaded(written, result)
    if today is None or not _still_answers(result, instance, today):
        return None
    question = _with_command_options(Question(written, overrides=(), gpus=()), result, today)
    return _with_sections_as_overrides(question)


def question_to_change(result: Result, instance: HeterogeneousTraining) -> Question | None:
    """Return the question that remedies change, even if no `planner train` command can ask it.

    Returns `None` if the user's input no longer loads.
    """
    if question := question_of(result, instance):
        return question

    written = for_change(instance)
    if _loaded(written, result) is None:
        return None
    return _with_sections_as_overrides(Question(written, overrides=(), gpus=()))


def _with_sections_as_overrides(question: Question) -> Question:
    """Move the sections that `train` gets as overrides."""
    data = dict(question.data)
    overrides: dict[str, Any] = {}
    for section in ("search", "limits", "training"):
        section_values = data.pop(section, None) or {}
        overrides |= {f"{section}.{name}": value for name, value in section_values.items()}
    return replace(question, data=data, overrides=overrides)


def _with_command_options(
    question: Question, result: Result, instance: HeterogeneousTraining
) -> Question:
    """Restate the question's cluster as `--gpus` and `--price`, if that gives the same instance.

    Advice can then be given as commands.
    """
    pools = instance.clusters
    prices = {pool.gpu.name: pool.price for pool in pools if pool.price is not None} or None
    entries = []  # Such as `H100:4x8` for four nodes of eight GPUs.
    for pool in pools:
        count = f"{pool.nodes}x{pool.gpus_per_node}" if pool.nodes > 1 else str(pool.gpus)
        entries.append(f"{pool.gpu.name}:{count}")

    with suppress(InputError):
        # `--gpus` gives only types and counts, so everything else about the nodes is a default.
        on_usual_nodes = question.on(read_gpus(",".join(entries)))
        restated = _loaded(on_usual_nodes.data, result, {"cluster.pools[*].price": prices})
        if restated is not None and restated.sha256() == instance.sha256():
            model = question.data["model"]
            model_name = model if isinstance(model, str) else None
            return replace(on_usual_nodes, price=prices, model_argument=model_name)
    return question


def _loaded(
    data: Mapping[str, Any], result: Result, overrides: Overrides = ()
) -> HeterogeneousTraining | None:
    """Return the instance that data give with today's catalogs and no file, if they are valid."""
    with suppress(InputError), without_notes():
        loaded = cast("HeterogeneousTraining", load_instance(data, overrides=overrides))
        # `solve` chooses some settings itself, such as the expert load. Take the result's.
        return loaded._prepared_as(result.instance.data)
    return None


def _still_answers(
    result: Result, stored: HeterogeneousTraining, today: HeterogeneousTraining
) -> bool:
    """Return whether the instances differ at most in constants that keep the plan's step time."""
    if today.sha256() == result.instance.sha256:
        return True
    if _without_constants(today) != _without_constants(stored):
        return False
    if not isinstance(result.plan, PipelinePlan):
        return True

    # Advice is priced with today's constants, so it would be credited with their effect.
    return matches(evaluate(today, result.plan).objective.value, result.value, NEGLIGIBLE)


def _without_constants(instance: HeterogeneousTraining) -> dict[str, Any]:
    """Return an instance's data without the fields that a refit changes."""
    data = instance.expanded_data()
    clusters = [cluster | {"calibration": None} for cluster in data["clusters"]]
    return data | {"clusters": clusters, "measurements": None}
