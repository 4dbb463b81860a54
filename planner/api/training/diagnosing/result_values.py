"""What a diagnosis reads from a training result: its instance, expected error and memory."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from planner.api.training.summary.words import figure
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.results import shown
from planner.results.instance import instance_of

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.heterogeneous_training.simulation.placed_plan import StageCosts
    from planner.results.result import Result

USUAL_ERROR = 0.1
"""The relative error of a step time that is assumed if a result states none."""
MEMORY_ERROR = 0.1
"""Share of a predicted memory within which a run may fit after all."""


def training_instance(result: Result) -> HeterogeneousTraining:
    """Return the instance that a result holds."""
    return cast("HeterogeneousTraining", instance_of(result))


def error_of(result: Result) -> float:
    """Return the expected relative error of a step time."""
    return shown.expected_error(result.metrics) or USUAL_ERROR


def state_bytes(result: Result) -> float:
    """Return the weights, gradients and optimizer state on the fullest GPU."""
    return sum(figure(result, f"memory_{part}") for part in ("weights", "gradients", "optimizer"))


def stage_costs(result: Result) -> list[StageCosts]:
    """Return the time and memory of each pipeline stage of a result's plan."""
    plan = cast("PipelinePlan", result.plan)
    return Iteration(training_instance(result).view, plan, simulate=False).stages
