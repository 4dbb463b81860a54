"""The plans that are ranked beside a result's own: the fastest, the simplest and the runners-up."""

from dataclasses import replace
from typing import Any

from planner.api.training.narrowed import is_narrowed
from planner.api.training.summary.records import RunnerUp
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.proofs.layouts.table import table_of
from planner.results.judge import Circumstances, judge
from planner.results.result import Result
from planner.solvers.contract import Run
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    Alternatives,
    TimedPlan,
)
from planner.solvers.heterogeneous_training.search.layouts.narrowing import narrowed
from planner.solvers.heterogeneous_training.search.layouts.simplicity import Complexity
from planner.solvers.heterogeneous_training.search.pipeline import chain

_TIE = 0.001
"""Share of the step time below which a faster plan of the result's own kind is not listed."""


def ranking_fields(instance: HeterogeneousTraining, result: Result, run: Run) -> dict[str, Any]:
    """Return `fastest`, `simplest` and `runners_up` of a summary; raises `StoppedError`."""
    if not isinstance(result.plan, PipelinePlan) or result.value is None or result.violations:
        return {}
    run = run.part()
    run.budget = replace(run.budget, is_default_effort=run.remaining() is None)
    fields: dict[str, Any] = {}
    best, is_optimal = TimedPlan(result.value, result.plan), result.is_optimal
    if instance.search.simplest_within and not is_optimal:
        answer = chain(narrowed(instance, {"simplest_within": None}), run.part())
        run.check()
        fastest = judge(instance, answer, Circumstances(method="chain"))
        if isinstance(fastest.plan, PipelinePlan) and fastest.value and fastest.plan != best.plan:
            fields["fastest"] = fastest
            best, is_optimal = TimedPlan(fastest.value, fastest.plan), fastest.is_optimal
    others = Alternatives(instance, best, run, is_optimal=is_optimal and not is_narrowed(result))
    # First, so that it is the plan which the search chooses for `simplest_within`.
    simplest = others.simplest()
    if Complexity.of(instance, simplest.plan) < Complexity.of(instance, result.plan):
        fields["simplest"] = RunnerUp(plan=simplest.plan, step_time=simplest.time)
    if result.method != "chain" or is_narrowed(result):
        others.runners_up()  # No search has ruled out a faster plan of its own kind.
    found = others.runners_up(result.plan, best.plan)
    if others.fastest.time < best.time * (1 - _TIE) and others.fastest not in found:
        found.insert(0, others.fastest)
    table_of(instance.view).release_costs()  # Further advice searches other instances.
    return fields | {"runners_up": tuple(RunnerUp(plan=x.plan, step_time=x.time) for x in found)}
