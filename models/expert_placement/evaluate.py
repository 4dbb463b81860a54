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
    """Return the objective on the profile tokens, metrics, and the first place of each violation.

    A plan that no engine could run has no objective.
    """
    view, name = instance.view, instance.objective
    malformation = next(malformations(view, plan), None)
    value = None if malformation else total_cost(view, plan.by_gpu(view), plan.shares)
    objectives = (Objective(name=name, value=value, unit=str(OBJECTIVES[name].unit)),)
    if malformation:
        return Evaluation(objectives=objectives, metrics={}, violations=(malformation,))
    pair = scored_pair(view, plan)
    metrics = measure(view, plan, pair)
    return Evaluation(
        objectives=objectives,
        metrics=metrics,
        violations=tuple(constraint_violations(view, plan.by_gpu(view))),
        notes=view.notes,
        warnings=tuple(find_warnings(view, plan, metrics)),
    )


def scored_pair(view: View, plan: Placement) -> tuple[View, Placement] | None:
    """Return the `held_out_pair`, unless its plan is malformed."""
    pair = held_out_pair(view, plan)
    return None if pair is None or any(malformations(*pair)) else pair
