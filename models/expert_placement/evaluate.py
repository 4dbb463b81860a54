"""The evaluator: objective, metrics and constraint violations of an expert placement."""

from planner.models.base.evaluation import Evaluation, Objective
from planner.models.expert_placement.costs.objectives import total_cost
from planner.models.expert_placement.evaluation.metric_values import OBJECTIVES, measure
from planner.models.expert_placement.evaluation.violations import (
    constraint_violations,
    malformations,
)
from planner.models.expert_placement.evaluation.warnings import find_warnings
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, held_out_pair
from planner.models.expert_placement.view import View


def evaluate(instance: ExpertPlacement, plan: Placement) -> Evaluation:
    """Return a plan's objective, metrics, warnings, and the first place of each violation.

    The objective refers to the routing that is planned on, not to the held-out tokens. A malformed
    plan, such as one that lacks an expert, has no objective value and no metrics.
    """
    view = instance.view
    name = instance.objective

    malformation = next(malformations(view, plan), None)
    value = None if malformation else total_cost(view, plan.by_gpu(view), plan.shares)
    objectives = (Objective(name=name, value=value, unit=str(OBJECTIVES[name].unit)),)
    if malformation:
        return Evaluation(objectives=objectives, metrics={}, violations=(malformation,))

    metrics = measure(view, plan, scored_pair(view, plan))
    return Evaluation(
        objectives=objectives,
        metrics=metrics,
        violations=tuple(constraint_violations(view, plan.by_gpu(view))),
        notes=view.notes,
        warnings=tuple(find_warnings(view, plan, metrics)),
    )


def scored_pair(view: View, plan: Placement) -> tuple[View, Placement] | None:
    """Return the view with held-out tokens and the plan to score on them, unless malformed."""
    pair = held_out_pair(view, plan)
    if pair is None or any(malformations(*pair)):
        return None
    return pair
