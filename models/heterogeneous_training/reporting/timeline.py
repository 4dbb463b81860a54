"""Gantt chart of a simulated iteration: passes, transfers, gradient sync and optimizer steps."""

from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.timeline import Timeline
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.plan import AnyPlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration

GROUPS = ("forward", "backward", "transfer", "gradients", "update")
_FORWARD, _BACKWARD, _TRANSFER, _GRADIENTS, _UPDATE = range(len(GROUPS))


class _Bar(NamedTuple):
    """An activity in the chart, from `start` to `end` in seconds."""

    lane: int
    """The row of the chart."""
    group: int
    """The kind of activity, as an index into `GROUPS`."""
    start: float
    end: float
    label: str


def timeline(instance: HeterogeneousTraining, plan: AnyPlan) -> Timeline:
    """Return a lane per stage, and one per boundary between stages that takes time.

    Raises `CapabilityError` where the time comes from a closed formula, and not from a schedule.
    """
    # With `sailor_network`, even a pipeline is timed by a formula, that of the Sailor simulator.
    if not isinstance(plan, PipelinePlan) or instance.sailor_network:
        raise CapabilityError(
            "this instance is evaluated by a closed form and has no schedule; export `table`"
        )
    iteration = Iteration(instance.view, plan)
    stages = len(plan.stages)

    # Lane 2 s is stage s, and lane 2 s + 1 the boundary after it. The last boundary leads back to
    # stage 0. Only interleaving uses it, where each stage has several chunks of layers.
    names = []
    bars: list[_Bar] = []
    for index in range(stages):
        names.append(f"{index}: {cluster_names(iteration.view, iteration.places[index])}")
        names.append(f"{index} to {(index + 1) % stages}")
        bars += _bars_of_stage(iteration, index)

    lane, group, starts, ends, labels = zip(*bars, strict=True)
    # Drop the lanes without bars, and number the others consecutively.
    used_lanes, renumbered = np.unique(lane, return_inverse=True)
    return Timeline(
        lanes=[names[number] for number in used_lanes],
        groups=GROUPS,
        lane=renumbered,
        group=np.array(group),
        start=np.array(starts),
        end=np.array(ends),
        lane_kind="stage",
        group_kind="activity",
        labels=labels,
    )


def _bars_of_stage(iteration: Iteration, index: int) -> Iterator[_Bar]:
    """Yield a stage's passes and their transfers, then its gradient sync and optimizer step."""
    stage = iteration.stages[index]
    stages = len(iteration.stages)
    lane = 2 * index

    # A pass computes micro-batch number `batch` from `start` to `end`. Its result leaves for the
    # neighbouring stage at the time `sent`, and is there at `arrival`.
    for each in stage.passes:
        # Activations cross the boundary after the stage, and gradients the one before it.
        if each.is_forward:
            label = f"F{each.batch}"
            group = _FORWARD
            boundary = lane + 1
        else:
            label = f"B{each.batch}"
            group = _BACKWARD
            boundary = lane - 1
        if iteration.plan.interleave > 1:
            # Chunks go to the stages in turn, so this numbers the chunk within its stage.
            label += f".{each.chunk // stages}"

        yield _Bar(lane, group, each.start, each.end, label)
        if each.arrival > each.sent:
            # With interleaving, the boundary before stage 0 wraps around to the last lane.
            yield _Bar(boundary % (2 * stages), _TRANSFER, each.sent, each.arrival, label)

    start = stage.passes[-1].end
    for group, seconds in (_GRADIENTS, stage.sync), (_UPDATE, stage.update):
        end = start + seconds
        if end > start:
            yield _Bar(lane, group, start, end, GROUPS[group])
        start = end
