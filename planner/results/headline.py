"""The headline of a result: the decision, its objective, and the gain over the usual baseline."""

import re
from functools import partial
from itertools import groupby

from planner.models.base.performance import Figure, Performance, Practice
from planner.models.base.readable import counted
from planner.results import shown
from planner.results.gain import gain_words
from planner.results.messages import (
    is_outdated,
    range_remark,
    reasons_of,
    text_as_written,
    violations_of,
    warnings_of,
)
from planner.results.performance import headline_parts, performance_of
from planner.results.records import ResultRecord
from planner.results.wording import STOPS, no_plan
from planner.solvers.conflict import CONFLICT
from planner.solvers.headline import Headline


def headline(result: ResultRecord, seconds: float | None = None) -> str:
    """Return what a result says to do, or why it has no plan, in one or two sentences.

    `seconds` limits the processor time of its baselines, if they have not been run yet.
    """
    text = _without_decision(result) or _compose(result, performance_of(result, seconds))
    return text_as_written(result, text)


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


def _compose(result: ResultRecord, performance: Performance | None) -> str:
    objective, parts = result.objective, headline_parts(result)
    assert objective is not None
    is_predicted = shown.ERROR in result.metrics
    value = _objective_text(result, parts, objective.value)
    value = shown.predicted(objective, result.problem, result.metrics) if is_predicted else value
    if performance is None or parts is None:
        label = shown.label_in(result.problem, objective.name)
        label = f"predicted {label}" if is_predicted else label
        return f"The plan of `{result.method}` has {label} {value}."
    figure = shown.likely_figure(result.problem, performance.figure, result.metrics)
    outcome = parts.outcome.replace("{figure}", figure).replace("{}", value, 1)
    gain = gain_words(
        performance, parts, partial(_baseline_text, result, performance.figure, parts)
    )
    return f"{parts.decision}: {outcome}{gain}. {parts.remark}".strip() + range_remark(result)


def _objective_text(result: ResultRecord, parts: Headline | None, value: float | None) -> str:
    assert result.objective is not None
    is_share = parts is not None and parts.is_share
    if parts is not None and value is not None:
        value += parts.overhead
    return shown.brief(value, result.problem, result.objective, result.metrics, is_share=is_share)


def _baseline_text(result: ResultRecord, figure: Figure, parts: Headline, other: Practice) -> str:
    """Return the baseline's values in the quantities that the headline gives for the plan."""
    texts = []
    if "{}" in parts.outcome and other.objective is not None:
        texts.append(parts.baseline_words.format(_objective_text(result, parts, other.objective)))
    if "{figure}" in parts.outcome or not texts:
        texts.append(shown.figure_text(result.problem, figure, other.value))
    return ", ".join(texts)


def _conflict(result: ResultRecord) -> str | None:
    """Return the sentence on the added constraints that make a formulation infeasible."""
    return next((each.message for each in reasons_of(result) if each.code == CONFLICT), None)


def _infeasible(result: ResultRecord) -> str:
    claim = "exists" if result.is_extended else "satisfies the constraints"
    verdict = f"Infeasible: {no_plan(result.bound_scope)} {claim}."
    if conflict := _conflict(result):
        return f"{verdict} {conflict}"
    reasons = reasons_of(result)
    # A quantum network in `mode: auto` lists the reasons of one mode, then those of the other.
    by_mode = groupby(reasons, key=lambda reason: reason.code == "reservation-rejected")
    for label, (_, (cause, *_)) in zip(("First cause", "In the other mode"), by_mode, strict=False):
        sentence = re.split(r"(?<=\.) (?=[A-Z`])", cause.message)[0].removesuffix(".")
        verdict += f" {label} (`{cause.constraint}`, {cause.where}): {sentence}."
    return verdict


def _violating(result: ResultRecord) -> str:
    first, *others = violations_of(result)
    more = f", and has {counted(len(others), 'more violation')}" if others else ""
    violated = f"`{first.constraint}`{shown.excess(result.problem, first)} ({first.where})"
    return f"The plan is not feasible: it violates {violated}{more}."
