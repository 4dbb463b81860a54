"""The plans that are ranked beside a result's own: the fastest, the simplest and runners-up.

Plans are of one *kind* if they have the same tensor, pipeline and expert parallelism and the same
use of FSDP. A runner-up is the best plan of another kind, so that it shows another strategy, and
not only another micro-batch size. `Alternatives` does the searching; this module decides what to
ask of it.
"""

from dataclasses import replace
from typing import Any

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
_OPTIMISING_METHOD = "chain"
"""The name of the method that optimises over all layouts, as opposed to the baselines."""


def ranking_fields(instance: HeterogeneousTraining, result: Result, run: Run) -> dict[str, Any]:
    """Return `fastest`, `simplest` and `runners_up` of a summary; raises `StoppedError`.

    The first two are left out unless they differ from the result's plan. Without a feasible plan,
    all three are.
    """
    if not isinstance(result.plan, PipelinePlan) or result.value is None or result.violations:
        return {}
    run = run.part()
    run.budget = replace(run.budget, is_default_effort=run.remaining() is None)
    fields: dict[str, Any] = {}

    # With `simplest_within`, the result may have given up some speed for a simpler layout.
    best = TimedPlan(result.value, result.plan)
    is_optimal = result.is_optimal
    if instance.search.simplest_within and not is_optimal:
        for_speed = _solve_for_speed(instance, run)
        is_other_plan = for_speed.plan != result.plan
        if isinstance(for_speed.plan, PipelinePlan) and for_speed.value and is_other_plan:
            fields["fastest"] = for_speed
            best = TimedPlan(for_speed.value, for_speed.plan)
            is_optimal = for_speed.is_optimal

    search = Alternatives(instance, best, run, is_optimal=is_optimal)

    # Ask for the simplest plan first, as `simplest_within` does, so that both find the same plan.
    simplest = search.simplest()
    if Complexity.of(instance, simplest.plan) < Complexity.of(instance, result.plan):
        fields["simplest"] = RunnerUp(plan=simplest.plan, step_time=simplest.time)

    # If no full search has run, the result's own kind may hold a faster plan. A call that excludes
    # no kind looks for that plan, and leaves it in `search.fastest`.
    if result.method != _OPTIMISING_METHOD:
        search.runners_up()

    runners_up = search.runners_up(result.plan, best.plan)  # These two kinds are excluded.
    if search.fastest.time < best.time * (1 - _TIE) and search.fastest not in runners_up:
        runners_up.insert(0, search.fastest)
    fields["runners_up"] = tuple(
        RunnerUp(plan=other.plan, step_time=other.time) for other in runners_up
    )

    table_of(search.view).release_costs()  # Free the cache: further advice uses other instances.
    return fields


def _solve_for_speed(instance: HeterogeneousTraining, run: Run) -> Result:
    """Return the verified result of the instance without its preference for simple plans."""
    answer = chain(narrowed(instance.ruled, {"simplest_within": None}), run.part())
    run.check()
    return judge(instance, answer, Circumstances(method=_OPTIMISING_METHOD))
