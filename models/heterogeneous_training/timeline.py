"""The passes, transfers and synchronisations of one pipeline as bars."""

import numpy as np

from planner.models.base.errors import CapabilityError
from planner.models.base.timeline import Timeline
from planner.models.heterogeneous_training.evaluate import named
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.plan import AnyPlan, PipelinePlan

GROUPS = ("forward", "backward", "transfer", "gradients", "update")


def timeline(instance: HeterogeneousTraining, plan: AnyPlan) -> Timeline:
    """Return a lane per stage, and one per boundary that takes time; a closed form has none."""
    if not isinstance(plan, PipelinePlan) or instance.sailor_network:
        raise CapabilityError(
            "this instance is evaluated by a closed form and has no schedule; export `table`"
        )
    played, count = Iteration(instance.view, plan), len(plan.stages)
    names, bars = [], []
    for at, stage in enumerate(played.stages):
        names += [f"{at}: {named(played.view, played.places[at])}", f"{at} to {(at + 1) % count}"]
        for chunk, batch, is_forward, start, end, sent, arrival in stage.passes:
            label = f"{'F' if is_forward else 'B'}{batch}" + f".{chunk // count}" * (
                plan.interleave > 1
            )
            wire = (2 * at + (1 if is_forward else -1)) % (2 * count)
            bars += [
                (2 * at, int(not is_forward), start, end, label),
                (wire, 2, sent, arrival, label),
            ]
        synced = end + stage.sync
        bars += [
            (2 * at, 3, end, synced, GROUPS[3]),
            (2 * at, 4, synced, synced + stage.update, GROUPS[4]),
        ]
    lane, group, starts, ends, labels = zip(
        *(x for x in bars if x[3] > x[2] or x[1] < 2), strict=True
    )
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
