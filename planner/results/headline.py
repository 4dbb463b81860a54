"""The first sentence of an answer: the decision and its gain, or why there is no plan."""

import re

from planner.models.base.evaluation import Reason
from planner.models.base.performance import SKIPPED, Performance
from planner.models.base.readable import counted
from planner.results import shown
from planner.results.gain import difference_words, gain_words, is_plan_better
from planner.results.messages import (
    is_outdated,
    reasons_of,
    text_as_written,
    violations_of,
    warnings_of,
)
from planner.results.performance import declares_figures, headline_parts, performance_of
from planner.results.records import ResultRecord
from planner.results.wording import STOPS, no_plan
from planner.solvers.conflict import CONFLICT
from planner.solvers.headline import Headline


def headline(result: ResultRecord, seconds: float | None = None) -> str:
    """Return what a result says to do, or why it has no plan.

    `seconds` limits the processor time of its baselines, if they have not been run yet.
    """
    if failure := _without_decision(result):
        return failure

    performance = performance_of(result, seconds)
    parts = headline_parts(result)
    if performance is None or parts is None:
        return _undescribed(result)
    if parts.outcome:
        return _with_values(result, performance, parts)

    reason = parts.reason or _gain(performance, parts)
    reason = reason and text_as_written(result, reason)
    return f"{parts.decision}: {reason}." if reason else f"{parts.decision}."


def _without_decision(result: ResultRecord) -> str | None:
    """Return the headline of a result that has no valid plan."""
    if result.is_infeasible:
        return _infeasible(result)
    if result.plan is None:
        # A model that covers only some plans does not show that the instance is infeasible.
        if conflict := _conflict(result):
            return f"No plan found: the model has none. {conflict}"
        if result.stopped_by is None:
            return f"No plan found: `{result.method}` ended without one."
        return f"No plan found: `{result.method}` was stopped by {STOPS[result.stopped_by]}."
    if result.objective is None:
        return f"The plan of `{result.method}` has not been verified; run `planner verify`."
    if is_outdated(warnings_of(result)):
        return "The stored plan is no longer valid: solve the instance again."
    return _violating(result) if result.violations else None


def _gain(performance: Performance, parts: Headline) -> str | None:
    """Return the gain over current practice, or why that is advised or cannot be used."""
    baseline, sense = performance.baseline, performance.figure.sense
    if baseline is None:
        return performance.infeasible_baseline
    if not baseline.is_advised:
        named = (x for x in performance.other_baselines if x.description == parts.against)
        return gain_words(next(named, baseline), parts, sense)

    # The decision names the advised baseline already.
    if baseline.is_tie:
        return "the plan is no better"
    difference = difference_words(baseline, parts, sense)
    if is_plan_better(baseline, sense):
        return f"the plan is only {difference.removeprefix('under ')}"
    return f"the plan is {difference}"


def _with_values(result: ResultRecord, performance: Performance, parts: Headline) -> str:
    """Return `<decision>: <outcome>, <gain> (<baseline's value>). <remark>`."""
    objective, figure = result.objective, performance.figure
    assert objective is not None
    value = shown.brief(objective.value, result.problem, objective, {}, is_share=parts.is_share)
    figure_value = shown.figure_text(result.problem, figure, figure.value)
    outcome = parts.outcome.replace("{figure}", figure_value).replace("{}", value, 1)

    baseline = performance.baseline
    if baseline and baseline.is_tie:
        outcome += f", the same as {baseline.description}"
    elif baseline:
        usual = shown.figure_text(result.problem, figure, baseline.value)
        outcome += f", {gain_words(baseline, parts, figure.sense)} ({usual})"
    if performance.infeasible_baseline:
        outcome += f"; {text_as_written(result, performance.infeasible_baseline)}"
    if performance.skipped:
        outcome += f"; {SKIPPED[performance.skipped]}"
    return f"{parts.decision}: {outcome}. {parts.remark}".strip()


def _undescribed(result: ResultRecord) -> str:
    """Return the headline of a plan that its problem does not describe."""
    assert result.objective is not None
    label = shown.label_in(result.problem, result.objective.name)
    if shown.ERROR in result.metrics:
        value = shown.predicted(result.objective, result.problem, result.metrics)
        return f"The plan of `{result.method}` has predicted {label} {value}."
    value = shown.brief(result.value, result.problem, result.objective, {})
    return f"The plan of `{result.method}` has {label} {value}."


def _conflict(result: ResultRecord) -> str | None:
    """Return the sentence on the added constraints that make a formulation infeasible."""
    return next((each.message for each in reasons_of(result) if each.code == CONFLICT), None)


def _infeasible(result: ResultRecord) -> str:
    claim = "exists" if result.is_extended else "satisfies the constraints"
    verdict = f"Infeasible: {no_plan(result.bound_scope)} {claim}"
    if conflict := _conflict(result):
        return f"{verdict}. {conflict}"

    reasons = reasons_of(result)
    if not reasons:
        return f"{verdict}."

    cause = reasons[0]
    sentence, _ = _split_message(cause)
    place = f"`{cause.constraint}`, {cause.where}"
    if not declares_figures(result.problem):
        return f"{verdict}. First cause ({place}): {sentence}."
    if result.bound_scope is None:
        return f"Infeasible: {sentence} ({place})."
    return f"Infeasible: {no_plan(result.bound_scope)} exists; {sentence} ({place})."


def further_reasons(result: ResultRecord) -> list[Reason]:
    """Return the causes of infeasibility without what a core problem's headline says of them."""
    reasons = list(reasons_of(result))
    is_quoted = result.is_infeasible and declares_figures(result.problem) and not _conflict(result)
    if not (reasons and is_quoted):
        return reasons

    first, *others = reasons
    _, rest = _split_message(first)
    return [first.model_copy(update={"message": rest}), *others] if rest else others


def _split_message(reason: Reason) -> tuple[str, str]:
    """Return the first sentence of a message without its full stop, and the rest."""
    sentence, *rest = re.split(r"(?<=\.) (?=[A-Z`])", reason.message, maxsplit=1)
    return sentence.removesuffix("."), "".join(rest)


def _violating(result: ResultRecord) -> str:
    first, *others = violations_of(result)
    more = f", and has {counted(len(others), 'more violation')}" if others else ""
    violated = f"`{first.constraint}`{shown.excess(result.problem, first)} ({first.where})"
    return f"The plan is not feasible: it violates {violated}{more}."
