"""Chooses the plan that a finished layout search returns, which need not be its fastest.

The user may prefer a simpler plan that is nearly as fast (`search.simplest_within`), or a plan that
has already run (`search.untried_margin`).
"""

from dataclasses import replace

from planner.models.base.errors import StoppedError
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.solvers.contract import Answer
from planner.solvers.heterogeneous_training.search.layouts.alternatives import (
    Alternatives,
    TimedPlan,
)
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch

KEPT_MEASURED = "This plan has run, and no untried one is clearly faster (`search.untried_margin`)."
_TIME_SHARE = 0.5
"""Share of the remaining time for finding the simplest plan; verification needs the rest."""


def choose_plan(search: LayoutSearch) -> Answer:
    """Return a finished search's answer, with the simplest plan if the instance asks for that."""
    margin = search.view.search.simplest_within
    if search.solution is None or not margin:
        return search.answer()

    fastest = TimedPlan(search.objective, search.solution)
    run = search.run.part(_TIME_SHARE)
    try:
        time, plan = Alternatives(search.instance, fastest, run, is_optimal=False).simplest(margin)
    except StoppedError:
        search.stopped_by = search.run.stopping() or "time"
        return search.answer()
    return replace(search.answer(), plan=plan, objective=time)


def prefer_measured(search: LayoutSearch, answer: Answer) -> Answer:
    """Replace an answer's untried plan by a measured one, unless it is clearly faster than that."""
    if not isinstance(answer.plan, PipelinePlan) or answer.objective is None:
        return answer

    # `preferred` chooses a (time, plan) pair: the answer's, or that of the fastest measured plan.
    # As a rule, a plan that has never run must win by a margin.
    time, plan = search.view.corrections.preferred((answer.objective, answer.plan), search.measured)
    notes = list(answer.notes)
    if time > answer.objective:
        notes.append(KEPT_MEASURED)
    return replace(answer, plan=plan, objective=time, notes=tuple(notes))
