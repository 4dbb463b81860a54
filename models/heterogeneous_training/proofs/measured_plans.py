"""The feasible plans of `measurements`. Bounds do not cover them, so each is evaluated."""

from collections.abc import Iterator

from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining


def measured_plans(instance: HeterogeneousTraining) -> Iterator[tuple[float, PipelinePlan]]:
    """Yield the iteration time and the plan of each successful run that the instance allows."""
    if not instance.measurements:
        return

    for runs_of_one_plan in instance.view.corrections.ran.values():
        plan = runs_of_one_plan[0].plan
        if instance.view.rules and not instance.view.rules.allows(plan):
            continue
        evaluation = evaluate(instance, plan)
        if not evaluation.violations and evaluation.objective.value is not None:
            yield evaluation.objective.value, plan
