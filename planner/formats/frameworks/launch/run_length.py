"""The length of a training run and its checkpoint interval, counted as training programs do."""

import math
from typing import TYPE_CHECKING, NamedTuple, cast

from planner.models.base.readable import counted

if TYPE_CHECKING:
    from planner.models.heterogeneous_training.instance import HeterogeneousTraining
    from planner.models.heterogeneous_training.view import View
    from planner.results.result import Result


class PlannedRun(NamedTuple):
    """The run that a plan is for; a field is `None` if the instance does not imply it."""

    steps: int | None = None
    """Optimizer steps of the whole run."""
    epochs: float | None = None
    """Passes over the data, unless the job's `tokens` or `steps` decide the length."""
    checkpoint_steps: int | None = None
    """Optimizer steps between two checkpoints."""

    def notes(self, where: str = "which you must set") -> list[str]:
        """Return a sentence with the numbers, if there are any; it ends on `where` they are set."""
        assumed = []
        if self.steps:
            assumed.append(counted(self.steps, "step"))
        elif self.epochs:
            assumed.append("1 epoch" if self.epochs == 1 else f"{self.epochs:g} epochs")
        if self.checkpoint_steps:
            assumed.append(f"a checkpoint every {counted(self.checkpoint_steps, 'step')}")

        if not assumed:
            return []
        return [f"The plan assumes {' and '.join(assumed)}, {where}."]


def planned_run(result: "Result", instance: "HeterogeneousTraining") -> PlannedRun:
    """Return the run of a feasible pipeline plan."""
    job = instance.view.training

    # A stored instance omits the default of one epoch, even if the user has stated it.
    states_epochs = instance._is_written("job.epochs") or instance._is_written("training.epochs")
    epochs = None
    if (job.samples or states_epochs) and not (job.tokens or job.steps):
        epochs = job.epochs

    checkpoint_steps = None
    interval = cast("float | None", result.metrics.get("checkpoint_interval"))
    if interval and result.value:
        checkpoint_steps = max(round(interval / result.value), 1)
    return PlannedRun(_steps(instance.view), epochs, checkpoint_steps)


def _steps(view: "View") -> int | None:
    """Return the optimizer steps of the run, of which the last may have a partial batch."""
    job = view.training
    if view.model and view.run_tokens:
        steps = view.run_tokens / (job.global_batch * view.sample_tokens)
    elif job.steps:
        steps = job.steps
    elif job.samples and not job.packing:  # Profiles do not say how many tokens a sample has.
        steps = job.samples * job.epochs / job.global_batch
    else:
        return None

    # Rounding keeps the error of a product such as 100 x 1.1 from adding a step.
    return math.ceil(round(steps, 6))
