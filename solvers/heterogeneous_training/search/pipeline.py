"""The methods `chain` (the default) and `ilp` for pipelines; each selects one of two searches.

`layouts` serves a `model`, whose layers have additive costs and equal outputs. `profiles` serves
measured layers, for which neither holds.
"""

from dataclasses import replace

from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.reporting.hints import hints
from planner.solvers.contract import Answer, Run
from planner.solvers.heterogeneous_training.search.layouts import method as layout_method
from planner.solvers.heterogeneous_training.search.layouts.final_choice import (
    choose_plan,
    prefer_measured,
)
from planner.solvers.heterogeneous_training.search.layouts.search import LayoutSearch
from planner.solvers.heterogeneous_training.search.layouts.shrinking import prefer_fewer_gpus
from planner.solvers.heterogeneous_training.search.profiles import method as profile_method


def chain(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found and its bound, with notes on what the plan leaves unused."""
    if instance.view.costs.prices_layouts:
        return with_hints(instance, best_layout(LayoutSearch(instance, run)))
    return with_hints(instance, profile_method.solve(instance, run))


def best_layout(search: LayoutSearch) -> Answer:
    """Run the full search for a `model`, and return the plan that the user prefers."""
    layout_method.run_phases(search)
    prefer_fewer_gpus(search)

    # The user may prefer a simpler plan to the fastest, and otherwise a measured one.
    answer = choose_plan(search)
    return answer if search.view.search.simplest_within else prefer_measured(search, answer)


def with_hints(instance: HeterogeneousTraining, answer: Answer) -> Answer:
    """Return an answer with notes on what its plan leaves unused."""
    if not isinstance(answer.plan, PipelinePlan):
        return answer
    notes = (hint.message for hint in hints(instance, answer.plan))
    return replace(answer, notes=(*answer.notes, *notes))


def ilp(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan that an integer program finds for any configuration."""
    from planner.solvers.heterogeneous_training.search.layouts.ilp import IlpLayoutSearch
    from planner.solvers.heterogeneous_training.search.profiles import ilp as profile_ilp

    if instance.view.costs.prices_layouts:
        search = IlpLayoutSearch(instance, run)
        answer = layout_method.run_phases(search)
        version = search.version
    else:
        answer, version = profile_ilp.solve(instance, run)
    return replace(answer, backends={run.backend or "highs": version} if version else {})
