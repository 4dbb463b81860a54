"""The headline of a result: the decision, its objective, and the gain over the usual baseline."""

import importlib
import importlib.util
import logging
import re
import weakref
from collections.abc import Callable
from itertools import groupby

from planner.catalog import get
from planner.models.base.artefacts import Plan
from planner.models.base.instance import Instance
from planner.models.base.readable import counted
from planner.results import shown
from planner.results.gain import cpu_time_limit, gain_words
from planner.results.instance import known_instance
from planner.results.messages import (
    is_outdated,
    range_remark,
    reasons_of,
    violations_of,
    warnings_of,
)
from planner.results.records import ResultRecord
from planner.results.wording import STOPS, no_plan
from planner.solvers.headline import Headline, Outcome

log = logging.getLogger(__name__)

Hook = Callable[[Instance, Plan, Outcome], Headline]

_CACHE: dict[int, tuple[str, Headline | None]] = {}
"""Headlines and parts by the `id` of a living result. A field would be copied and compared."""


def headline(result: ResultRecord, seconds: float | None = None) -> str:
    """Return what a result says to do, or why it has no plan, in one or two sentences.

    It is computed once per result. `seconds` limits the processor time of its baselines.
    """
    return _cached(result, seconds)[0]


def headline_parts(result: ResultRecord) -> Headline | None:
    """Return what the headline of a feasible plan was made from, if its problem has a hook."""
    return _cached(result, None)[1]


def keep_headline(result: ResultRecord, copy: ResultRecord) -> None:
    """Give a copy with the same plan the result's headline, so that no baseline is solved twice."""
    if id(result) in _CACHE:
        _CACHE[id(copy)] = _CACHE[id(result)]
        weakref.finalize(copy, _CACHE.pop, id(copy), None)


def _cached(result: ResultRecord, seconds: float | None) -> tuple[str, Headline | None]:
    if id(result) not in _CACHE:
        failure = _without_decision(result)
        _CACHE[id(result)] = (failure, None) if failure else _compose(result, seconds)
        weakref.finalize(result, _CACHE.pop, id(result), None)
    return _CACHE[id(result)]


def _without_decision(result: ResultRecord) -> str | None:
    """Return the headline of a result that has no valid plan."""
    if result.is_infeasible:
        return _infeasible(result)
    if result.plan is None:
        if result.stopped_by is None:
            return f"No plan found: `{result.method}` ended without one."
        return f"No plan found: `{result.method}` was stopped by {STOPS[result.stopped_by]}."
    if result.objective is None:
        return f"The plan of `{result.method}` has not been verified; run `planner verify`."
    if is_outdated(warnings_of(result)):
        return "The stored plan is no longer valid: solve the instance again."
    return _violating(result) if result.violations else None


def _compose(result: ResultRecord, seconds: float | None) -> tuple[str, Headline | None]:
    objective = result.objective
    assert objective is not None
    instance = known_instance(result)
    parts = None if instance is None else parts_of(result, instance)
    is_share = parts is not None and parts.is_share

    def text_of(value: float | None) -> str:
        return shown.brief(value, result.problem, objective, result.metrics, is_share=is_share)

    is_predicted = shown.ERROR in result.metrics
    value = text_of(objective.value)
    value = shown.predicted(objective, result.problem, result.metrics) if is_predicted else value
    if instance is None or parts is None:
        label = shown.label_in(result.problem, objective.name)
        label = f"predicted {label}" if is_predicted else label
        return f"The plan of `{result.method}` has {label} {value}.", None
    try:
        with cpu_time_limit(seconds):
            parts = parts.refined() if parts.refined else parts
            gain = gain_words(instance, parts, objective, result.method, text_of)
    except TimeoutError:
        gain = "; the time limit left no time to compare with baselines (`planner explain` does)"
    text = f"{parts.decision}: {parts.outcome.replace('{}', value, 1)}{gain}. {parts.remark}"
    return text.strip() + range_remark(result), parts


def parts_of(result: ResultRecord, instance: Instance) -> Headline | None:
    """Return what the problem's hook says of a feasible plan; `None` where it has none."""
    hook = _hook(result.problem)
    if hook is None or result.plan is None or result.objective is None or result.value is None:
        return None
    outcome = Outcome(
        method=result.method,
        objective=result.objective.name,
        value=result.value,
        metrics={**result.metrics, **{each.name: each.value for each in result.objectives}},
        baselines={name: each.objective.value for name, each in result.baselines.items()},
        bound_scope=result.bound_scope,
        options=result.provenance.options,
    )
    try:
        return hook(instance, result.plan, outcome)
    except (LookupError, ValueError):
        # A result file is read without verification, so its plan need not fit its instance.
        log.debug("the plan has no headline of its problem", exc_info=True)
        return None


def _hook(name: str) -> Hook | None:
    """Return the `headline` that a package of the problem exports or has in `headline.py`."""
    problem = get(name)
    for package in (problem.solver_package(), problem.model_package()):
        hook: Hook | None = getattr(package, "headline", None)
        module = f"{package.__name__}.headline"
        if not callable(hook) and hasattr(package, "__path__") and importlib.util.find_spec(module):
            hook = importlib.import_module(module).headline
        if callable(hook):
            return hook
    return None


def _infeasible(result: ResultRecord) -> str:
    verdict = f"Infeasible: {no_plan(result.bound_scope)} satisfies the constraints."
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
