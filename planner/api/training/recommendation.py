"""From the result of the whole search to the plan that `train` recommends, and its runners-up."""

from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from planner.api.request import Request
from planner.api.solve import solve_loaded
from planner.api.training.question import without_notes
from planner.api.training.summary.records import RunnerUp
from planner.loading import load_instance
from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.hints import hints
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.placements import has_consecutive_ranks
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.results.judge import Circumstances, judge
from planner.results.result import Result
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.layouts.alternatives import (
    SIMPLICITY_MARGIN,
    Alternatives,
    Complexity,
    TimedPlan,
)
from planner.solvers.heterogeneous_training.layouts.narrowing import pinned_fields

_SEARCH_METHOD = "chain"
_ROUNDING = 1e-9


class Recommendation(NamedTuple):
    """The fields of `TrainingSummary` with the same names."""

    result: Result
    fastest: Result | None = None
    runners_up: tuple[RunnerUp, ...] | None = None


def recommend(
    instance: HeterogeneousTraining,
    solved: Result,
    asked: Request,
    run: Run,
    *,
    prefers_fastest: bool,
    with_runners_up: bool = True,
) -> Recommendation:
    """Return the recommended plan; if the run ends early, the best one by then.

    The plan of a baseline, or a previous plan that was kept, is what the user asked for, and stays.
    """
    chosen = Recommendation(solved)
    if not isinstance(solved.plan, PipelinePlan) or solved.value is None or solved.violations:
        return chosen
    is_searched = solved.method == _SEARCH_METHOD and solved.metrics.get("changed_parts") != 0
    with suppress(StoppedError):
        given = TimedPlan(solved.value, solved.plan)
        others = Alternatives(instance, given, run, is_optimal=solved.is_optimal)
        if is_searched:
            # The search may have stopped at a gap, so that another kind has a faster plan.
            with suppress(StoppedError):
                others.runners_up()
            simplest = others.fastest if prefers_fastest else others.simplest()
            chosen = Recommendation(_with_plan(instance, solved, others.fastest))
            chosen = _simplified(instance, chosen.result, simplest.plan, asked, run)
            if not prefers_fastest and (again := _launchable(instance, chosen.result, asked, run)):
                return recommend(
                    *again, asked, run, prefers_fastest=False, with_runners_up=with_runners_up
                )
        if not with_runners_up:
            return chosen
        shown = (each.plan for each in (chosen.result, chosen.fastest) if each is not None)
        found = others.runners_up(*(plan for plan in shown if isinstance(plan, PipelinePlan)))
        runners_up = tuple(RunnerUp(plan=each.plan, step_time=each.time) for each in found)
        chosen = chosen._replace(runners_up=runners_up)
    return chosen


def _launchable(
    instance: HeterogeneousTraining, result: Result, asked: Request, run: Run
) -> tuple[HeterogeneousTraining, Result] | None:
    """Solve again if no launcher can number the ranks of a plan; `None` if that plan stays."""
    assert isinstance(result.plan, PipelinePlan)
    if instance.search.consecutive_ranks or run.stopping():
        return None
    places = Iteration(instance.view, result.plan, simulate=False).places
    if has_consecutive_ranks(instance.view, places):
        return None
    narrow, other = _solved_with(instance, {"search.consecutive_ranks": True}, asked, run)
    return None if other.value is None else (narrow, other)


def _solved_with(
    instance: HeterogeneousTraining, overrides: dict[str, Any], asked: Request, run: Run
) -> tuple[HeterogeneousTraining, Result]:
    """Return a narrowed instance and its result, in the time that is left."""
    with without_notes():
        narrow = load_instance(instance, overrides=overrides)
    # With the user's gap, the search might stop at a plan outside the margin.
    budget = replace(asked.budget, time_limit=run.remaining(), gap=min(asked.budget.gap, 0.001))
    result = solve_loaded(narrow, _SEARCH_METHOD, replace(asked, budget=budget, progress=None))
    if result.stopped_by == "interrupt":
        run.stop()
    return narrow, result


def _simplified(
    instance: HeterogeneousTraining, fastest: Result, plan: PipelinePlan, asked: Request, run: Run
) -> Recommendation:
    """Return the result of a search that is narrowed to the degrees of a simpler plan."""
    assert isinstance(fastest.plan, PipelinePlan)
    assert fastest.value is not None
    complexity = Complexity.of(instance, plan)
    if complexity >= Complexity.of(instance, fastest.plan) or run.stopping():
        return Recommendation(fastest)
    overrides = {f"search.{name}": values for name, values in pinned_fields(plan).items()}
    if len(instance.view.alive) > 1 and len(plan.stages) > 1:
        # The order of the pools in the pipeline decides how full their GPUs get.
        share = min(complexity.memory_percent / 100, instance.limits.memory_share)
        overrides["limits.memory_share"] = share
    if plan.loss_chunks is not None:
        overrides["training.loss_chunks"] = plan.loss_chunks
    if instance.search.sharded_optimizer is not None:
        overrides["search.sharded_optimizer"] = None
    _, result = _solved_with(instance, overrides, asked, run)
    if not isinstance(result.plan, PipelinePlan) or result.value is None:
        return Recommendation(fastest)
    if result.value < fastest.value * (1 - _ROUNDING):
        return Recommendation(_with_plan(instance, fastest, TimedPlan(result.value, result.plan)))
    is_simpler = Complexity.of(instance, result.plan) < Complexity.of(instance, fastest.plan)
    is_close = result.value <= fastest.value * (1 + SIMPLICITY_MARGIN)
    return Recommendation(result, fastest) if is_simpler and is_close else Recommendation(fastest)


def _with_plan(instance: HeterogeneousTraining, result: Result, other: TimedPlan) -> Result:
    """Return a result with another plan if that is faster; the certificate holds for all plans."""
    assert isinstance(result.plan, PipelinePlan)
    if result.value is not None and other.time >= result.value * (1 - _ROUNDING):
        return result
    provenance = result.provenance
    outdated = {*instance.origin.notes, *(x.message for x in hints(instance, result.plan))}
    answer = Answer(
        plan=other.plan,
        certificate=result.certificate,
        stopped_by=result.stopped_by,
        notes=tuple(hint.message for hint in hints(instance, other.plan)),
    )
    about = Circumstances(
        method=result.method,
        gap=result.gap_tolerance,
        seed=provenance.seed,
        options=provenance.options,
        notes=tuple(note for note in provenance.notes if note not in outdated),
        timing=provenance.timing,
    )
    return judge(instance, answer, about)
