"""The feasible plans of `measurements`, which bounds do not cover: each is evaluated."""

from collections.abc import Iterator

from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining


def measured_plans(instance: HeterogeneousTraining) -> Iterator[tuple[float, PipelinePlan]]:
    """Yield the plans that ran and that the instance allows, each after its seconds."""
    for trial, *_ in instance.view.corrections.ran.values() if instance.measurements else ():
        evaluation = evaluate(instance, trial.plan)
        if not evaluation.violations and evaluation.objective.value is not None:
            yield evaluation.objective.value, trial.plan
