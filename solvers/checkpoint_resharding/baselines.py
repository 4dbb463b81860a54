"""Baselines of checkpoint resharding: shards in rank order, sent directly or through storage."""

from planner.models.checkpoint_resharding.evaluate import storage_traffic
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.models.checkpoint_resharding.plan import StoragePlan
from planner.solvers.checkpoint_resharding.placement import (
    answer_for,
    certificate_for,
    rank_order,
    shortage_answer,
)
from planner.solvers.contract import Answer, Run


def in_place(instance: CheckpointResharding, run: Run) -> Answer:
    """Place new shard k on the k-th new device and send it what it lacks."""
    infeasible = shortage_answer(instance)
    if infeasible is not None:
        return infeasible

    placement = rank_order(instance.view.shard_count)
    return answer_for(instance, placement, certificate_for(instance), run)


def storage(instance: CheckpointResharding, run: Run) -> Answer:
    """Convert a universal checkpoint and load every shard from it (arXiv 2406.18820)."""
    infeasible = shortage_answer(instance)
    if infeasible is not None:
        return infeasible

    view = instance.view
    return Answer(
        plan=StoragePlan(device=view.new_devices[rank_order(view.shard_count)]),
        objective=storage_traffic(view) * view.weight,
        certificate=certificate_for(instance),
    )
