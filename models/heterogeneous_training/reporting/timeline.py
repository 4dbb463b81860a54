"""Gantt chart of a simulated iteration: passes, transfers, gradient sync and optimizer steps."""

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


def timeline(instance: HeterogeneousTraining, plan: AnyPlan) -> Timeline:
    """Return a lane per stage, and one per boundary that takes time; a closed form has none."""
    if not isinstance(plan, PipelinePlan) or instance.sailor_network:
        raise CapabilityError(
            "this instance is evaluated by a closed form and has no schedule; export `table`"
        )
    iteration, count = Iteration(instance.view, plan), len(plan.stages)
    names, bars = [], []
    for index, stage in enumerate(iteration.stages):
        names += [
            f"{index}: {cluster_names(iteration.view, iteration.places[index])}",
            f"{index} to {(index + 1) % count}",
        ]
        for chunk, batch, is_forward, start, end, sent, arrival in stage.passes:
            label = f"{'F' if is_forward else 'B'}{batch}"
            if plan.interleave > 1:
                label += f".{chunk // count}"
            bars.append((2 * index, _FORWARD if is_forward else _BACKWARD, start, end, label))
            if arrival > sent:
                boundary_lane = (2 * index + (1 if is_forward else -1)) % (2 * count)
                bars.append((boundary_lane, _TRANSFER, sent, arrival, label))
        for activity, seconds in (_GRADIENTS, stage.sync), (_UPDATE, stage.update):
            start, end = end, end + seconds
            if end > start:
                bars.append((2 * index, activity, start, end, GROUPS[activity]))
    lane, group, starts, ends, labels = zip(*bars, strict=True)
    used, lanes = np.unique(lane, return_inverse=True)
    return Timeline(
        lanes=[names[x] for x in used],
        groups=GROUPS,
        lane=lanes,
        group=np.array(group),
        start=np.array(starts),
        end=np.array(ends),
        lane_kind="stage",
        group_kind="activity",
        labels=labels,
    )
